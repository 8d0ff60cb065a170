//! The steps of one operation within the open entry: its checks, its evaluation and its admission.

use kvorum_commands::{CommandError, Environment, Evaluation, Savepoint, Task, command_version};
use kvorum_core::{Error, Executed, Intent, KeyspaceId, Op, Queue, Reply, Slot, Store, mutated};

use super::{Attempt, EntryContext, Evaluator, Extent, TaskStage, blocked_args};
use crate::Context;
use crate::raft::Mutation;
use crate::raft::admission::{
    admit_effects, check_entry_size, check_size, check_spanning_size, draining_intent, max_write,
    spans,
};
use crate::raft::eviction::SizeLimit;
use crate::raft::spanning::{Cause, reserve_stamps};

/// An operation that has been evaluated. The overlay has its effects since the savepoint.
struct Evaluated<'a> {
    op: &'a Op,
    savepoint: Savepoint,
    reply_bytes: usize,
    /// It may have changed the variables of a library, and so must not be rolled back to be repeated.
    runs_once: bool,
    /// Its effects may take several entries.
    may_span: bool,
}

impl Evaluator {
    /// Evaluates one operation, and keeps its effects if the store has room for them. The slot of
    /// its key is given if that is known.
    pub(super) fn run(
        &mut self,
        place: (KeyspaceId, Option<Slot>),
        op: &Op,
        entry: &mut EntryContext<'_>,
        ctx: &mut Context<'_>,
    ) -> Result<Reply, CommandError> {
        check_clock(op, entry, ctx)?;
        check_size(op, entry.options)?;
        let is_write = op.is_write();

        // A function that runs as a task may change its library's variables. So it waits for eviction
        // beforehand, instead of being rolled back and repeated.
        let begins_task = matches!(entry.task, TaskStage::Permitted(_));
        let runs_once = is_write && !matches!(entry.task, TaskStage::Inline) && op.calls_function();
        let awaits_eviction = entry.in_flight.size_limit.is_some_and(SizeLimit::awaits_eviction);
        if runs_once && begins_task && awaits_eviction {
            entry.task = TaskStage::Inline;
            return Err(Error::Overloaded { what: Queue::Eviction, executed: Executed::No }.into());
        }

        // Its effects carry the entry's timestamp, so that must be final now. Only a task has an entry to
        // itself, and may need further timestamps for parts.
        let may_span = ctx.pace.runtime.stopwatch.is_some()
            && matches!(op, Op::Txn(_) | Op::Put { .. })
            && !entry.options.is_metadata();
        if may_span && begins_task {
            self.next.stamp = reserve_stamps(self.next.stamp);
            self.extent = Extent::MaySpan;
        }
        if let Op::Load(load) = op {
            if !entry.options.is_staging {
                return Err(Error::invalid("only a staging keyspace can be loaded").into());
            }
            let floor = load.floor.next().with_mark(ctx.peers.stamp_epoch());
            self.next.stamp = self.next.stamp.max(floor);
        }

        let (savepoint, reply) = self.execute(place, op, entry, ctx)?;
        if is_write {
            // What a write costs is known only now, and a committed entry can no longer be refused.
            let evaluated =
                Evaluated { op, savepoint, reply_bytes: reply.weight(), runs_once, may_span };
            self.admit(&evaluated, entry, ctx.store)
                .inspect_err(|_| self.overlay.roll_back(savepoint))?;
            if !entry.waiters.is_empty() && blocked_args(&reply).is_none() {
                entry.waiters.signal(self.overlay.signals_since(savepoint));
            }
        }
        self.next.ordinal += 1;
        Ok(reply)
    }

    /// Evaluates an operation, starts its task or takes that task's result. The savepoint precedes its effects.
    fn execute(
        &mut self,
        (keyspace, slot): (KeyspaceId, Option<Slot>),
        op: &Op,
        entry: &mut EntryContext<'_>,
        ctx: &mut Context<'_>,
    ) -> Result<(Savepoint, Reply), CommandError> {
        let runtime = &mut ctx.pace.runtime;
        runtime.is_under_pressure = entry.in_flight.is_under_pressure;
        runtime.has_new_formats = ctx.peers.has_new_formats();
        runtime.moves.ignores_order = mutated!(entry.options, Mutation::IgnoreOrderOfMove);
        let savepoint = self.overlay.savepoint();
        let peers = ctx.peers;
        let mut evaluation = Evaluation {
            store: ctx.store,
            overlay: &mut self.overlay,
            deletions: entry.deletions,
            slots: &entry.options.slots,
            version: command_version(self.next.stamp, self.next.ordinal),
            max_bytes: entry.options.limits.max_write_bytes,
            majority: entry.majority,
            wall_ms: 0,
            environment: Environment {
                runtime,
                now: ctx.now.mono,
                offset: entry.offset,
                inquire: &|inquiry| peers.inquire(inquiry),
                woken: entry.attempt != Attempt::First,
                signalled: entry.attempt.signalled(),
                suspender: None,
            },
        };
        // Clients state expiries in cluster time, and the store keeps them in log time.
        let translated = entry.offset.translate_op(op);
        let (savepoint, mut reply) = match std::mem::take(&mut entry.task) {
            TaskStage::Permitted(permit) => {
                let op = translated.unwrap_or_else(|| op.clone());
                entry.task =
                    TaskStage::Started(Box::new(Task::new(&mut evaluation, keyspace, op, permit)));
                return Err(CommandError::Slow);
            }
            TaskStage::Finished(before, result) => (before, result?),
            TaskStage::Inline | TaskStage::Started(_) => {
                (savepoint, evaluation.run_in(keyspace, slot, translated.as_ref().unwrap_or(op))?)
            }
        };
        entry.offset.translate_reply(&mut reply);
        Ok((savepoint, reply))
    }

    /// Checks the effects of a write against the limits of its keyspace, the log and the store.
    fn admit(
        &mut self,
        &Evaluated { op, savepoint, reply_bytes, runs_once, may_span }: &Evaluated<'_>,
        entry: &EntryContext<'_>,
        store: &dyn Store,
    ) -> Result<(), CommandError> {
        let (intent, bytes) = self.overlay.cost_since(savepoint);
        let has_values = intent != Intent::Delete;
        let growth = || self.overlay.growth_since(savepoint, store);
        if let Some(limit) = entry.in_flight.size_limit.filter(|_| has_values)
            && let Some(what) = limit.refusal(bytes, reply_bytes, growth)
            && !(runs_once && what == Queue::Eviction)
        {
            return Err(Error::Overloaded { what, executed: Executed::No }.into());
        }
        let intent = if matches!(op, Op::Load(_)) && bytes > 0 {
            Intent::NewKey
        } else if has_values && entry.in_flight.is_under_pressure {
            // A full store still takes the writes that drain it.
            draining_intent(growth(), reply_bytes).unwrap_or(intent)
        } else {
            intent
        };
        let cause = spans(bytes, self.overlay.count_since(savepoint), &entry.options.limits, store);
        if let Some(cause) = cause.filter(|_| may_span) {
            self.admit_parts(cause, intent, reply_bytes, entry, store)?;
        } else {
            // The reply is logged too, so that a retry can return what was popped. A large
            // request may have one that is too long for that.
            let has_reply = bytes > 0 && !may_span && op.has_commands();
            check_entry_size(bytes + if has_reply { reply_bytes } else { 0 }, store)?;
            let weight = self.weight() + reply_bytes.min(max_write(store));
            admit_effects(intent, weight, entry.in_flight, entry.options, store)?;
        }
        if has_values || intent != Intent::Delete {
            self.intent = Some(self.intent.map_or(intent, |lowest| lowest.min(intent)));
        }
        Ok(())
    }

    /// Checks that there is room for the bytes of the open entry, and lets it span.
    fn admit_parts(
        &mut self,
        cause: Cause,
        intent: Intent,
        reply_bytes: usize,
        entry: &EntryContext<'_>,
        store: &dyn Store,
    ) -> Result<(), CommandError> {
        if self.extent == Extent::One {
            return Err(CommandError::Slow);
        }
        let EntryContext { options, in_flight, .. } = *entry;
        check_spanning_size(self.weight(), self.overlay.heaviest(), store)?;
        let weight = self.weight() + reply_bytes.min(max_write(store));
        admit_effects(intent, weight, in_flight, options, store)?;
        self.extent = Extent::Spans(cause);
        Ok(())
    }
}

/// Refuses to set an expiry while log time may be far behind: the value would expire when it catches up.
fn check_clock(op: &Op, entry: &EntryContext<'_>, ctx: &Context<'_>) -> Result<(), Error> {
    let is_refused = ctx.clock_suspect
        && op.sets_expiry()
        && !mutated!(entry.options, Mutation::GrantTtlWhileBehind);
    match (is_refused, ctx.clock_synchronized) {
        (false, _) => Ok(()),
        // The confirmation is one round trip away, so the requesting node retries.
        (true, true) => Err(Error::NotLeader { leader: None }),
        (true, false) => Err(Error::ClockSkew { executed: Executed::No }),
    }
}
