//! Queues writes, proposes their effects as entries, and holds the replies until those are applied.

mod kills;
mod spanning;
mod suspension;

use std::collections::VecDeque;

use kvorum_commands::{CommandError, CorruptValue, Deletions, FullKey, Place, TimeOffset};
use kvorum_core::{
    Change, Error, Executed, Mono, NodeId, Op, Outcome, Queue, Reply, Request, RequestId, mutated,
};

use self::kills::Kills;
use self::spanning::{SpanningWrite, discard_abandoned_parts};
use self::suspension::SuspendedWrite;
use crate::raft::Mutation;
use crate::raft::admission::{InFlight, entry_bytes};
use crate::raft::apply::Applier;
use crate::raft::blocking::{self, Evaluated};
use crate::raft::consensus::Consensus;
use crate::raft::error::Corrupted;
use crate::raft::evaluator::{Attempt, Closed, EntryContext, Evaluator, TaskStage, blocked_args};
use crate::raft::eviction::{SizeLimit, Victim};
use crate::raft::group_commit::{self, GroupCommit};
use crate::raft::log::{Milestone, Position};
use crate::raft::message::Shortage;
use crate::raft::options::Options;
use crate::raft::read::PendingRead;
use crate::raft::repair::Blocked;
use crate::raft::waiters::{QueuedWrite, Waiters};
use crate::{Context, Event, Outbox, Ticket};

/// The write path of a leader.
#[derive(Debug, Default)]
pub(crate) struct Proposals {
    evaluator: Option<Box<Evaluator>>,
    queued: VecDeque<QueuedWrite>,
    queued_bytes: usize,
    waiters: Waiters,
    /// The write whose evaluation goes on in later turns. Its entry stays open until then.
    suspended: Option<Box<SuspendedWrite>>,
    /// The last write that is logged as several entries. No other is evaluated until all are proposed.
    spanning: Option<Box<SpanningWrite>>,
    kills: Kills,
    /// Until when the queue waits for evaluation time.
    resumes_at: Option<Mono>,
    place: Place,
    /// One page of keys to delete if they are still expired, the last one first.
    expired: Vec<FullKey>,
    victims: Vec<Victim>,
    /// What the size limit lets a write add.
    size_limit: Option<SizeLimit>,
    /// Reads that need log time to advance.
    late: Vec<PendingRead>,
    /// An entry is wanted even without effects.
    renews: bool,
    /// The entries in flight, in log order.
    proposed: VecDeque<Proposed>,
    /// Their effects and replies, which bounds the overlay too.
    proposed_bytes: usize,
    /// The writes that no majority has room for.
    shortage: Option<Shortage>,
    /// Some follower is short of space.
    has_full_follower: bool,
    group_commit: GroupCommit,
    /// Why a write was last rejected.
    rejection: Option<Error>,
    /// The writes of this turn that met a corrupt value.
    blocked: Vec<Blocked>,
}

/// An entry in flight, with the requests that wait for it.
#[derive(Debug)]
struct Proposed {
    position: Position,
    replies: Vec<HeldReply>,
    reads: Vec<PendingRead>,
    bytes: usize,
}

#[derive(Debug)]
struct HeldReply {
    ticket: Ticket,
    /// The session and number of its request.
    id: Option<(u64, u64)>,
    deadline: Mono,
    /// What a timeout means: a slow read takes this path too.
    executed: Executed,
    outcome: Outcome<Reply>,
}

impl HeldReply {
    fn is_unserved_round(&self) -> bool {
        self.outcome.as_ref().is_ok_and(|reply| blocked_args(reply).is_some())
    }
}

impl Proposals {
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_work() && self.proposed.is_empty()
    }

    /// Whether a new leader needs another turn to load its dedup tables.
    pub(crate) fn is_loading(&self) -> bool {
        self.evaluator.as_ref().is_some_and(|evaluator| evaluator.is_loading())
    }

    /// Whether this replica leads and has applied all entries of earlier leaders.
    pub(crate) const fn is_evaluating(&self) -> bool {
        self.evaluator.is_some()
    }

    /// The time up to which queued work may wait for more.
    pub(crate) fn gathers_until(&self, now: Mono) -> Option<Mono> {
        let until =
            self.group_commit.waits_until(now, !self.proposed.is_empty(), self.queued.len());
        until.filter(|_| self.has_work() && self.held_since().is_none())
    }

    /// When a blocked command is due, or evaluation goes on.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.waiters.deadline().into_iter().chain(self.resumes_at).min()
    }

    /// Drops the blocked commands of a node, so that nothing is popped for clients that died with it.
    pub(crate) fn peer_lost(&mut self, node: NodeId, out: &mut Outbox) {
        let is_lost =
            |write: &QueuedWrite| write.blocking().is_some_and(|it| it.1.waiter.node == node);
        let mut lost = self.waiters.take_of(node);
        if self.suspended.as_ref().is_some_and(|suspended| is_lost(&suspended.write)) {
            lost.extend(self.drop_suspended().map(|write| write.ticket));
        }
        self.queued.retain(|write| {
            if is_lost(write) {
                self.queued_bytes -= write.bytes;
                lost.push(write.ticket);
            }
            !is_lost(write)
        });
        for ticket in lost {
            out.reply(ticket, Err(Error::NotLeader { leader: None }));
        }
    }

    /// Entries in flight.
    pub(crate) fn entries(&self) -> usize {
        self.proposed.len()
    }

    /// Queues a write, unless the queue is full.
    pub(crate) fn push(
        &mut self,
        ticket: Ticket,
        request: Request,
        id: Option<RequestId>,
        options: &Options,
        ctx: &Context<'_>,
    ) -> Outcome<()> {
        if self.queued_bytes >= options.limits.max_queued_bytes {
            return Err(Error::Overloaded { what: Queue::RaftLog, executed: Executed::No });
        }
        let bytes = request.op.weight() + Change::OVERHEAD;
        // A large write begins as a task, and so never waits among the parked requests.
        let runtime = &ctx.pace.runtime;
        let is_slow = bytes > options.limits.max_write_bytes
            && matches!(request.op.parts().first(), Some(Op::Txn(_) | Op::Put { .. }))
            && runtime.stopwatch.is_some();
        // The router has reserved its memory, and it must not shut out the short writes.
        let bytes = if is_slow { Change::OVERHEAD } else { bytes };
        self.queued_bytes += bytes;
        let may_park = ctx.may_park && !is_slow;
        let write = QueuedWrite { ticket, request, id, bytes, may_park, is_slow };
        // The writes before it may take seconds, and must not serve a client that has gone.
        if let Some(waiter) = write.unblocks() {
            self.waiters.unblock(waiter, ctx.now.mono);
        }
        self.queued.push_back(write);
        Ok(())
    }

    /// Adds a read that can be answered when an entry of the current time is applied.
    pub(crate) fn push_deferred_read(&mut self, read: PendingRead) {
        self.late.push(read);
    }

    /// Takes the deferred reads whose deadline is not after `now`.
    pub(crate) fn take_overdue_deferred_reads(&mut self, now: Mono) -> Vec<PendingRead> {
        self.late.extract_if(.., |read| read.request.deadline <= now).collect()
    }

    /// Whether the keys of the last [`Self::expire`] or [`Self::evict`] are still queued.
    pub(crate) const fn is_expiring(&self) -> bool {
        !self.expired.is_empty() || !self.victims.is_empty()
    }

    /// Queues the deletion of expired keys.
    pub(crate) fn expire(&mut self, keys: Vec<FullKey>) {
        self.expired = keys;
    }

    pub(crate) fn evict(&mut self, victims: Vec<Victim>) {
        self.victims.extend(victims);
    }

    pub(crate) const fn set_size_limit(&mut self, limit: Option<SizeLimit>) {
        self.size_limit = limit;
    }

    /// Asks for an entry, even an empty one.
    pub(crate) const fn renew(&mut self) {
        self.renews = true;
    }

    /// Asks for an entry if overdue replies should be deleted.
    pub(crate) fn tick(&mut self, time_ms: u64) {
        self.renews |=
            self.evaluator.as_ref().is_some_and(|evaluator| evaluator.has_garbage(time_ms));
    }

    pub(crate) const fn set_shortage(
        &mut self,
        shortage: Option<Shortage>,
        has_full_follower: bool,
    ) {
        self.shortage = shortage;
        self.has_full_follower = has_full_follower;
    }

    /// Why a write was last rejected, if another leader might have accepted it.
    pub(crate) fn take_rejection(&mut self) -> Option<Error> {
        self.rejection.take().filter(|_| self.shortage.is_none())
    }

    pub(crate) fn take_blocked(&mut self) -> Vec<Blocked> {
        std::mem::take(&mut self.blocked)
    }

    /// Evaluates and proposes queued writes, up to the limit on bytes in flight.
    pub(crate) fn propose(
        &mut self,
        consensus: &mut Consensus,
        applier: &Applier,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Result<(), Corrupted> {
        self.waiters.advance(ctx.now.mono);
        self.resumes_at = None;
        self.propose_parts(consensus, options, ctx);
        self.supervise_spanning(consensus, ctx);
        if consensus.log().state().is_sealed() {
            for ticket in self.take_queued(ctx.out) {
                ctx.out.reply(ticket, Err(Error::StaleLayout));
            }
            return Ok(());
        }
        let drops = mutated!(options, Mutation::KeepDroppedEffects) && consensus.leads();
        if !consensus.takes_proposals() && !drops {
            for ticket in self.take_queued(ctx.out) {
                ctx.out.reply(ticket, Err(Error::NotLeader { leader: consensus.leader() }));
            }
            return Ok(());
        }
        if self.spanning.as_ref().is_some_and(|write| write.is_open()) {
            return Ok(());
        }
        discard_abandoned_parts(consensus, applier);
        self.drop_suspended_if_outdated(consensus, options, ctx);
        let state = consensus.log().state();
        let caught_up = applier.is_done() && state.applied == consensus.last_and_committed().0;
        let mut evaluator = match self.evaluator.take() {
            Some(evaluator) => evaluator,
            None if caught_up || mutated!(options, Mutation::EvaluateBeforeCatchUp) => {
                Box::new(Evaluator::new(state, options))
            }
            None => return Ok(()),
        };
        evaluator.reload_if_repaired(state, options, ctx);
        evaluator.load(ctx.store)?;
        if applier.is_done() && self.suspended.is_none() {
            evaluator.release(state);
        }
        if self.suspended.is_none() {
            evaluator.sweep(consensus.log().clock_ms(ctx), options, ctx.store);
        }
        let mut splits = options.children.is_some() && consensus.may_change_members();
        // An entry just before the split trims the reply cache. It is empty only if no write waits:
        // behind one that waits for time, every pass would log another.
        let mut needs_entry = splits;
        // An entry costs every replica a sync, so a few writes wait for more.
        let gathers = !splits
            && self.gathers_until(ctx.now.mono).is_some()
            && self.queued_bytes < options.limits.entry_bytes / 8;
        while (self.has_work() || needs_entry)
            && evaluator.is_ready()
            && !gathers
            && self.resumes_at.is_none()
            && (self.proposed_bytes as u64) < options.limits.max_uncommitted_bytes
        {
            self.renews |= !self.has_work();
            let queued = self.queued.len();
            let deletions = applier.deletions();
            let built = if self.suspended.is_some() {
                self.resume_entry(&mut evaluator, consensus, deletions, options, ctx)
            } else {
                self.build_entry(&mut evaluator, consensus, deletions, options, ctx)
            };
            let Some(entry) = built else { continue };
            needs_entry = false;
            splits = splits && evaluator.hand_down_intents(options, ctx.store);
            let payload = match evaluator.finish(options, ctx.store) {
                Closed::Entry(payload) => payload,
                Closed::Parts(parts) => {
                    self.evaluator = Some(evaluator);
                    self.begin_spanning(entry, parts, options, ctx);
                    self.propose_parts(consensus, options, ctx);
                    return Ok(());
                }
            };
            if consensus.propose(payload).is_some() {
                ctx.out.count(Event::Proposed);
                self.proposed_bytes += entry.bytes;
                self.proposed.push_back(entry);
                let window = group_commit::window(options.limits.group_commit, ctx.sync_time);
                self.group_commit.proposed(ctx.now.mono, queued, window);
            } else {
                entry.fail(ctx.out);
                // Unlinked pages must be deleted in order, and the entry may have had the first.
                self.expired.clear();
                self.victims.clear();
                if !drops {
                    // The evaluator is dropped with the entry, whose effects it holds.
                    return Ok(());
                }
            }
        }
        if splits && !needs_entry && !self.has_work() {
            // No effects follow: the next evaluator would start after this entry is applied.
            consensus.propose_members(&[], Milestone::Split);
        } else {
            self.evaluator = Some(evaluator);
        }
        Ok(())
    }

    /// Evaluates the work for one entry; `None` if none is needed after all.
    fn build_entry(
        &mut self,
        evaluator: &mut Evaluator,
        consensus: &Consensus,
        deletions: &Deletions,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Option<Proposed> {
        // The leader evaluates before it proposes: the entry holds effects, which followers only
        // apply.
        let position =
            Position { term: consensus.term(), index: consensus.last_and_committed().0 + 1 };
        let reads = std::mem::take(&mut self.late);
        // The clock may have gone back since they arrived.
        let time_ms =
            reads.iter().map(|read| read.arrived_ms).fold(consensus.log().clock_ms(ctx), u64::max);
        evaluator.begin(position.index, time_ms, options, ctx);
        // Every entry takes at least one item, whatever its own overhead.
        let most = entry_bytes(&options.limits, ctx.store).max(evaluator.weight() + 1);
        let offset = consensus.log().clock().offset();
        let waiters = &mut std::mem::take(&mut self.waiters);
        let entry = &mut self.entry_context(consensus, deletions, offset, waiters, options, ctx);
        // Expired and evicted keys are deleted first, in the same entry as the writes.
        while evaluator.weight() < most
            && let Some(key) = self.expired.pop()
        {
            evaluator.expire(key, entry, ctx);
        }
        while evaluator.weight() < most
            && let Some(victim) = self.victims.pop()
        {
            evaluator.evict(victim, ctx.store);
        }
        let replies = Vec::with_capacity(self.queued.len().min(256));
        let mut proposed = Proposed { position, replies, reads, bytes: 0 };
        let has_kills = !self.kills.is_empty();
        self.kills.record(&mut proposed, evaluator);
        // Replies count towards the size, because they are held in memory until the entry commits.
        while evaluator.weight() + proposed.bytes < most
            && let Some(evaluated) = self.evaluate_next(evaluator, entry, ctx)
        {
            self.conclude(evaluated, &mut proposed, evaluator, options, ctx);
        }
        // A slow request gets an entry of its own, so that no other reply waits for it.
        let is_awaited = has_kills || !proposed.replies.is_empty() || !proposed.reads.is_empty();
        self.renews |= has_kills;
        if !is_awaited && evaluator.weight() < most {
            self.start_task(&mut proposed, evaluator, entry, ctx);
        }
        self.waiters = std::mem::take(entry.waiters);
        ctx.pace.runtime.stats += evaluator.take_stats();
        if self.suspended.is_some() { None } else { self.close_entry(proposed, evaluator) }
    }

    fn entry_context<'a>(
        &self,
        consensus: &Consensus,
        deletions: &'a Deletions,
        offset: TimeOffset,
        waiters: &'a mut Waiters,
        options: &'a Options,
        ctx: &Context<'_>,
    ) -> EntryContext<'a> {
        let in_flight = InFlight {
            entries: self.proposed.len(),
            bytes: self.proposed_bytes,
            shortage: self.shortage,
            size_limit: self.size_limit,
            is_under_pressure: self.has_full_follower || ctx.store.is_under_pressure(),
        };
        EntryContext {
            options,
            deletions,
            in_flight,
            majority: consensus.majority(),
            offset,
            waiters,
            attempt: Attempt::First,
            task: TaskStage::Inline,
        }
    }

    /// Adds the reply of an evaluated write to its entry, or handles its error.
    fn conclude(
        &mut self,
        (write, outcome): Evaluated,
        proposed: &mut Proposed,
        evaluator: &Evaluator,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        match outcome {
            Ok(outcome)
                if mutated!(options, Mutation::ReplyBeforeCommit) && !evaluator.has_effects() =>
            {
                ctx.out.reply(write.ticket, outcome);
                self.renews = true;
            }
            Ok(outcome) => {
                // The outcome may depend on uncommitted writes, so even a refusal waits for the commit.
                let QueuedWrite { ticket, request, id, is_slow, .. } = write;
                let is_read = is_slow && !request.op.is_write();
                let executed = if is_read { Executed::No } else { Executed::Unknown };
                proposed.bytes += outcome.as_ref().map_or(0, Reply::weight);
                proposed.replies.push(HeldReply {
                    ticket,
                    id: id.map(|id| (id.session, id.seq)),
                    deadline: request.deadline,
                    executed,
                    outcome,
                });
            }
            Err(CommandError::Slow) => self.requeue_slow(write),
            Err(CommandError::Corrupt(CorruptValue { key, .. })) => {
                // The write waits until a peer has supplied an intact copy of the value.
                let QueuedWrite { ticket, request, id, .. } = write;
                self.blocked.push(Blocked { ticket, request, id, key });
            }
            Err(error) => {
                // The write has left nothing in the entry, so the client can be told at once.
                ctx.out.reply(write.ticket, Err(self.rejection.insert(error.into()).clone()));
            }
        }
    }

    /// An entry without effects is still needed if replies, reads or the lease wait for its commit.
    fn close_entry(&mut self, mut proposed: Proposed, evaluator: &Evaluator) -> Option<Proposed> {
        let is_awaited = !proposed.replies.is_empty() || !proposed.reads.is_empty();
        let renews = std::mem::take(&mut self.renews);
        proposed.bytes += evaluator.weight();
        (is_awaited || renews || evaluator.has_effects()).then_some(proposed)
    }

    /// Evaluates requests until one has an outcome. Blocked commands that are due go first.
    fn evaluate_next(
        &mut self,
        evaluator: &mut Evaluator,
        entry: &mut EntryContext<'_>,
        ctx: &mut Context<'_>,
    ) -> Option<Evaluated> {
        loop {
            if let Some(write) = entry.waiters.next_ended() {
                let reply = evaluator.time_out(&write, entry.options, ctx);
                return Some((write, Ok(Ok(reply))));
            }
            // Commands share the time of a turn, so that they cannot delay heartbeats. The queue stops
            // at the first that must wait, which keeps the order of the writes.
            let is_timed = |write: &QueuedWrite| write.request.op.may_be_slow();
            if entry.waiters.has_work() || self.queued.front().is_some_and(is_timed) {
                self.resumes_at = ctx.pace.runtime.time_share.wait(&mut self.place, ctx.now.mono);
            }
            if self.resumes_at.is_some() {
                return None;
            }
            let evaluated = match entry.waiters.next_retry() {
                Some(retry) => blocking::retry(retry, evaluator, entry, ctx),
                None => {
                    let write = self.queued.pop_front_if(|write| !write.is_slow)?;
                    self.queued_bytes -= write.bytes;
                    blocking::arrive(write, evaluator, entry, ctx)
                }
            };
            // A command that blocks or is parked has no outcome yet.
            if evaluated.is_some() {
                return evaluated;
            }
        }
    }

    /// Answers the writes of applied entries. Returns the reads that waited for them.
    pub(crate) fn settle(
        &mut self,
        applied: impl Iterator<Item = Position>,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Vec<PendingRead> {
        let mut reads = Vec::new();
        let mut answered = 0;
        for position in applied {
            // A later entry of an older term is in no log that can still win an election.
            let decided = |entry: &mut Proposed| {
                entry.position.index <= position.index || entry.position.term < position.term
            };
            while let Some(entry) = self.proposed.pop_front_if(decided) {
                self.proposed_bytes -= entry.bytes;
                if entry.position != position {
                    entry.fail(ctx.out);
                    continue;
                }
                answered += entry.replies.len();
                for HeldReply { ticket, outcome, .. } in entry.replies {
                    ctx.out.reply(ticket, outcome);
                }
                reads.extend(entry.reads);
            }
        }
        if answered > 0 && self.proposed.is_empty() {
            let queued = self.queued.len();
            let window = group_commit::window(options.limits.group_commit, ctx.sync_time);
            self.group_commit.answered(ctx.now.mono, answered, queued, window);
        }
        reads
    }

    /// Takes the reads: another leader may have committed more than they may see.
    pub(crate) fn take_reads(&mut self) -> Vec<PendingRead> {
        let proposed = self.proposed.iter_mut().flat_map(|proposed| proposed.reads.drain(..));
        proposed.chain(self.late.drain(..)).collect()
    }

    /// Takes the requests whose deadline has passed, and whether they may have been executed.
    pub(crate) fn take_overdue(&mut self, now: Mono) -> Vec<(Ticket, Executed)> {
        let mut overdue = Vec::new();
        if self.suspended.as_ref().is_some_and(|it| it.write.request.deadline <= now) {
            overdue.extend(self.drop_suspended().map(|write| (write.ticket, Executed::No)));
        }
        self.queued.retain(|write| {
            if write.request.deadline <= now {
                self.queued_bytes -= write.bytes;
                overdue.push((write.ticket, Executed::No));
            }
            write.request.deadline > now
        });
        let held = self.proposed.iter_mut().map(|entry| &mut entry.replies);
        for replies in held.chain([&mut self.kills.replies]) {
            let replies = replies.extract_if(.., |reply| reply.deadline <= now);
            overdue.extend(replies.map(|reply| (reply.ticket, reply.executed)));
        }
        for reads in self.proposed.iter_mut().map(|entry| &mut entry.reads).chain([&mut self.late])
        {
            let reads = reads.extract_if(.., |read| read.request.deadline <= now);
            overdue.extend(reads.map(|read| (read.ticket, Executed::No)));
        }
        overdue
    }

    /// Handles a change of leader or term. Proposed entries may still commit, so they stay pending.
    pub(crate) fn deposed(&mut self, options: &Options, leader: Option<NodeId>, out: &mut Outbox) {
        if !mutated!(options, Mutation::KeepOverlay) {
            self.evaluator = None;
        }
        self.expired.clear();
        self.victims.clear();
        self.abandon_spanning(out);
        self.spanning = None;
        let suspended = self.interrupt_suspended(out).map(|write| write.ticket);
        for ticket in self.waiters.take_all().chain(suspended) {
            out.reply(ticket, Err(Error::NotLeader { leader }));
        }
        if mutated!(options, Mutation::RefuseProposed) {
            for (ticket, _) in self.take_all() {
                out.reply(ticket, Err(Error::NotLeader { leader }));
            }
        }
    }

    /// Fails the queued writes other than unblocks, and the blocked commands whose round has ended,
    /// since their replies need an entry too.
    pub(crate) fn refuse_queued(&mut self, error: &Error, ctx: &mut Context<'_>) {
        self.waiters.advance(ctx.now.mono);
        while let Some(write) = self.waiters.next_ended() {
            ctx.out.reply(write.ticket, Err(error.clone()));
        }
        self.queued.retain(|write| {
            // Its entry fences delayed rounds, which could pop for a client that has gone.
            if write.unblocks().is_some() {
                return true;
            }
            self.queued_bytes -= write.bytes;
            ctx.out.reply(write.ticket, Err(error.clone()));
            false
        });
    }

    /// Fails the rounds in proposed entries that have taken nothing. "Not executed" holds whether
    /// or not the entry commits, and the router withholds it if another attempt may be executed.
    pub(crate) fn refuse_unserved_rounds(&mut self, error: &Error, out: &mut Outbox) {
        for entry in &mut self.proposed {
            for reply in entry.replies.extract_if(.., |reply| reply.is_unserved_round()) {
                out.reply(reply.ticket, Err(error.clone()));
            }
        }
    }

    /// Takes all requests, and whether they may have been executed.
    pub(crate) fn take_all(&mut self) -> Vec<(Ticket, Executed)> {
        let mut all = self.take_overdue(Mono(u64::MAX));
        all.extend(self.waiters.take_all().map(|ticket| (ticket, Executed::No)));
        *self = Proposals::default();
        all
    }

    fn has_work(&self) -> bool {
        self.renews
            || !self.kills.is_empty()
            || self.suspended.is_some()
            || !self.queued.is_empty()
            || !self.late.is_empty()
            || self.is_expiring()
            || self.waiters.has_work()
    }

    fn take_queued(&mut self, out: &mut Outbox) -> Vec<Ticket> {
        (self.renews, self.queued_bytes) = (false, 0);
        self.expired.clear();
        self.victims.clear();
        let writes = self.interrupt_suspended(out).into_iter().chain(self.queued.drain(..));
        let writes = writes.map(|write| write.ticket).chain(self.waiters.take_all());
        let kills = std::mem::take(&mut self.kills).replies.into_iter().map(|reply| reply.ticket);
        writes.chain(kills).chain(self.late.drain(..).map(|read| read.ticket)).collect()
    }
}

impl Proposed {
    /// Redirects the requests of an entry that will never commit. The next leader evaluates them
    /// again.
    fn fail(self, out: &mut Outbox) {
        let writes = self.replies.into_iter().map(|reply| reply.ticket);
        for ticket in writes.chain(self.reads.into_iter().map(|read| read.ticket)) {
            out.reply(ticket, Err(Error::NotLeader { leader: None }));
        }
    }
}
