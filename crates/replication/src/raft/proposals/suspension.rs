//! A write whose evaluation is suspended.
//!
//! **Invariant:** its entry is the next of the log. Nothing else is proposed meanwhile, not even an
//! expiry or the time, so the state that it reads stands still. Reads go on against the applied state,
//! and are ordered before it.

use std::borrow::Cow;
use std::time::Duration;

use kvorum_commands::{CommandError, Deletions, Finished, TaskPermit, TimeOffset};
use kvorum_core::{Change, Error, Executed, Mono, Outcome, Queue, Reply, Request, RequestId};

use super::{Proposals, Proposed};
use crate::raft::blocking;
use crate::raft::consensus::Consensus;
use crate::raft::evaluator::{EntryContext, Evaluator, TaskStage};
use crate::raft::log::Position;
use crate::raft::options::Options;
use crate::raft::read::PendingRead;
use crate::raft::suspended::{BRIEF_HOLD, HELD_TOO_LONG, PERMIT_POLL, Suspended, is_held_too_long};
use crate::raft::waiters::QueuedWrite;
use crate::{Context, Outbox, Ticket};

/// The error of a write that would have to start again, but [may not](kvorum_commands::Task::is_repeatable).
const INTERRUPTED: Error = Error::ScriptAborted(Cow::Borrowed(
    "the function was interrupted by a change of its partition, a lack of memory or room, or a damaged value; \
     it was not executed, but its library keeps what it had done to the variables",
));

/// A write with its task and its open entry.
#[derive(Debug)]
pub(super) struct SuspendedWrite {
    pub(super) write: QueuedWrite,
    evaluation: Suspended,
    position: Position,
    offset: TimeOffset,
}

impl Proposals {
    /// Queues a read that writes have disturbed. It holds them like a suspended write.
    pub(crate) fn push_slow_read(&mut self, read: PendingRead) {
        let PendingRead { ticket, mut request, .. } = read;
        request.key = None;
        let bytes = request.op.weight() + Change::OVERHEAD;
        self.queued_bytes += bytes;
        let write =
            QueuedWrite { ticket, request, id: None, bytes, may_park: false, is_slow: true };
        self.queued.push_back(write);
    }

    /// Lets another attempt of a long write take its place, so that the work is not lost with a
    /// connection. Returns false if it is none.
    pub(crate) fn adopt_attempt(
        &mut self,
        ticket: Ticket,
        id: RequestId,
        ctx: &mut Context<'_>,
    ) -> bool {
        let is_same = |own: RequestId| (own.session, own.seq) == (id.session, id.seq);
        let suspended = self.suspended.as_mut().filter(|it| it.write.id.is_some_and(is_same));
        let replaced = match suspended {
            Some(suspended) => {
                suspended.evaluation.report_at_once(ctx.now.mono);
                Some(std::mem::replace(&mut suspended.write.ticket, ticket))
            }
            None => self.adopt_spanning(ticket, id, ctx.now.mono),
        };
        let Some(replaced) = replaced else { return false };
        ctx.out.reply(replaced, Err(Error::CoordinatorLost { executed: Executed::Unknown }));
        true
    }

    /// Since when a long write has kept the others from being evaluated.
    pub(super) fn held_since(&self) -> Option<Mono> {
        let suspended = self.suspended.as_ref().map(|write| write.evaluation.started());
        suspended.or(self.spanning.as_ref().and_then(|write| write.holds_since()))
    }

    /// Refuses the requests that can wait no longer behind a slow one, or all if that has run too long.
    pub(crate) fn refuse_held(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.now.mono;
        let held_for = self.held_since().map(|since| now.since(since));
        let awaits_permit = self.queued.front().is_some_and(|write| write.is_slow);
        if held_for.map_or(!awaits_permit, |held_for| held_for < BRIEF_HOLD) {
            return;
        }
        let threshold = ctx.peers.busy_reply_threshold();
        let is_busy = self.suspended.is_some()
            && !threshold.is_zero()
            && held_for.is_some_and(|held_for| held_for > threshold);
        let refusal = |request: &Request, may_be_busy: bool| {
            if is_busy && may_be_busy {
                return Some(Error::Overloaded { what: Queue::Busy, executed: Executed::No });
            }
            is_held_too_long(request, now).then_some(HELD_TOO_LONG)
        };
        self.queued.retain(|write| {
            let may_be_busy = !write.is_of_blocked_client();
            let Some(error) = refusal(&write.request, may_be_busy) else { return true };
            self.queued_bytes -= write.bytes;
            ctx.out.reply(write.ticket, Err(error));
            false
        });
        self.late.retain(|read| {
            let Some(error) = refusal(&read.request, true) else { return true };
            ctx.out.reply(read.ticket, Err(error));
            false
        });
        for ticket in self.waiters.take_ended_if(|request| is_held_too_long(request, now)) {
            ctx.out.reply(ticket, Err(HELD_TOO_LONG));
        }
    }

    /// Puts a write back that must start again as a task.
    pub(super) fn requeue_slow(&mut self, write: QueuedWrite) {
        self.queued_bytes += write.bytes;
        self.queued.push_front(QueuedWrite { is_slow: true, may_park: false, ..write });
    }

    /// Begins the task of the next write in the open entry, if that is slow and its turn has come.
    pub(super) fn start_task(
        &mut self,
        proposed: &mut Proposed,
        evaluator: &mut Evaluator,
        entry: &mut EntryContext<'_>,
        ctx: &mut Context<'_>,
    ) {
        if self.resumes_at.is_some() {
            return;
        }
        let Some(write) = self.queued.pop_front_if(|write| write.is_slow) else { return };
        self.queued_bytes -= write.bytes;
        // No request is served during a split, so it does not wait for this one.
        if entry.options.children.is_some() {
            return ctx.out.reply(write.ticket, Err(Error::StaleLayout));
        }
        let Some(permit) = TaskPermit::for_write(&ctx.pace.runtime) else {
            // Short writes pass it. No two queued writes are ordered by a client.
            if self.queued.iter().all(|other| other.is_slow) {
                // It takes no place in the line for time, where the next short write would wait too.
                self.resumes_at = Some(ctx.now.mono + PERMIT_POLL);
                return self.requeue_slow(write);
            }
            self.queued_bytes += write.bytes;
            return self.queued.push_back(write);
        };
        entry.task = TaskStage::Permitted(permit);
        let Some(evaluated) = blocking::arrive(write, evaluator, entry, ctx) else { return };
        if let TaskStage::Started(task) = std::mem::take(&mut entry.task) {
            self.suspended = Some(Box::new(SuspendedWrite {
                write: evaluated.0,
                evaluation: Suspended::new(*task, ctx.now.mono),
                position: proposed.position,
                offset: entry.offset,
            }));
        } else {
            self.conclude(evaluated, proposed, evaluator, entry.options, ctx);
        }
    }

    /// Runs a slice of the suspended write. Returns its entry once it has finished, if one is needed.
    pub(super) fn resume_entry(
        &mut self,
        evaluator: &mut Evaluator,
        consensus: &Consensus,
        deletions: &Deletions,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Option<Proposed> {
        let Finished { overlay, savepoint, result } = self.run_slice(options, ctx)?;
        let SuspendedWrite { mut write, position, offset, mut evaluation } =
            *self.suspended.take()?;
        let is_repeatable = evaluation.task().is_repeatable();
        write.may_park &= is_repeatable;
        evaluator.restore(overlay);
        let waiters = &mut std::mem::take(&mut self.waiters);
        let entry = &mut self.entry_context(consensus, deletions, offset, waiters, options, ctx);
        entry.task = TaskStage::Finished(savepoint, result);
        let evaluated = blocking::arrive(write, evaluator, entry, ctx);
        // A check that precedes the evaluation may fail this time.
        if matches!(entry.task, TaskStage::Finished(..)) {
            evaluator.roll_back(savepoint);
        }
        self.waiters = std::mem::take(entry.waiters);
        let mut proposed = Proposed { position, replies: Vec::new(), reads: Vec::new(), bytes: 0 };
        if let Some(mut evaluated) = evaluated {
            if !is_repeatable && would_start_again(&evaluated.1) {
                // The store has noted a corrupt value, so it is repaired all the same.
                evaluated.1 = Err(INTERRUPTED.into());
            }
            self.conclude(evaluated, &mut proposed, evaluator, options, ctx);
        }
        self.close_entry(proposed, evaluator)
    }

    fn run_slice(&mut self, options: &Options, ctx: &mut Context<'_>) -> Option<Finished> {
        let SuspendedWrite { write, evaluation, .. } = &mut **self.suspended.as_mut()?;
        if let Err(error) = evaluation.supervise(write.ticket, &mut write.request, options, ctx) {
            return evaluation.task().abort(error);
        }
        self.resumes_at = ctx.pace.runtime.time_share.wait(&mut self.place, ctx.now.mono);
        if self.resumes_at.is_some() {
            return None;
        }
        let finished = evaluation.resume(ctx);
        if finished.is_none() {
            self.resumes_at =
                Some(ctx.pace.runtime.time_share.defer(&mut self.place, Duration::ZERO));
        }
        finished
    }

    /// Has the suspended write start again if a change of members has taken its place in the log, or
    /// the partition is being split.
    pub(super) fn drop_suspended_if_outdated(
        &mut self,
        consensus: &Consensus,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        let Some(suspended) = &self.suspended else { return };
        let next = Position { term: consensus.term(), index: consensus.last_and_committed().0 + 1 };
        if (suspended.position != next || options.children.is_some())
            && let Some(write) = self.interrupt_suspended(ctx.out)
        {
            self.requeue_slow(write);
            self.resumes_at = Some(ctx.now.mono);
        }
    }

    /// Takes the suspended write so that it starts again, here or on another leader. Fails one that may not.
    pub(super) fn interrupt_suspended(&mut self, out: &mut Outbox) -> Option<QueuedWrite> {
        let is_repeatable = self.suspended.as_mut()?.evaluation.task().is_repeatable();
        let write = self.drop_suspended()?;
        if !is_repeatable {
            out.reply(write.ticket, Err(INTERRUPTED));
        }
        is_repeatable.then_some(write)
    }

    /// Takes the suspended write, which has had no effect. The evaluator goes with its open entry.
    pub(super) fn drop_suspended(&mut self) -> Option<QueuedWrite> {
        let suspended = self.suspended.take()?;
        self.evaluator = None;
        Some(suspended.write)
    }
}

/// Whether a write with this result is tried again, here or by the node that has sent it.
const fn would_start_again(result: &Result<Outcome<Reply>, CommandError>) -> bool {
    match result {
        Ok(Ok(_)) => false,
        Ok(Err(error)) | Err(CommandError::Refused(error)) => match error {
            Error::Overloaded { what, .. } => what.drains_soon(),
            Error::NotLeader { .. } | Error::StaleLayout => true,
            _ => false,
        },
        Err(_) => true,
    }
}
