//! Takes a write through the evaluator and, if it blocks, in and out of the queues of waiters.

use bytes::Bytes;
use kvorum_commands::{CommandError, collect_misses, defer_misses};
use kvorum_core::{Error, Executed, Outcome, Queue, Reply, Slot, WaiterId, mutated};

use crate::raft::Mutation;
use crate::raft::evaluator::{Attempt, EntryContext, Evaluator, blocked_args};
use crate::raft::waiters::{Arrival, QueuedWrite};
use crate::{Context, Input};

/// A write with the result of [`Evaluator::evaluate`].
pub(crate) type Evaluated = (QueuedWrite, Result<Outcome<Reply>, CommandError>);

/// Evaluates a write that has arrived; `None` if it now waits, for a key or for the disk.
pub(crate) fn arrive(
    write: QueuedWrite,
    evaluator: &mut Evaluator,
    entry: &mut EntryContext<'_>,
    ctx: &mut Context<'_>,
) -> Option<Evaluated> {
    if let Some(waiter) = write.unblocks() {
        entry.waiters.unblock(waiter, ctx.now.mono);
    }
    let wait = write.blocking().map(|(_, wait)| wait);
    let waiter = wait.map(|wait| wait.waiter);
    let (mut arrival, replaced) = waiter.map_or((Arrival::New, None), |waiter| {
        entry.waiters.arrive(waiter, write.id, ctx.now.mono)
    });
    if let Some(cancelled) = wait.filter(|wait| wait.duration.is_zero()) {
        entry.waiters.unblock(cancelled.waiter, ctx.now.mono);
        arrival = Arrival::Over;
    }
    if let Some(replaced) = replaced {
        // This attempt may be executed in its place.
        ctx.out.reply(replaced.ticket, Err(Error::CoordinatorLost { executed: Executed::Unknown }));
    }
    entry.attempt = match arrival {
        Arrival::New => Attempt::First,
        Arrival::Returning => Attempt::Renewal,
        Arrival::Over if mutated!(entry.options, Mutation::ExecuteUnblocked) => Attempt::Renewal,
        Arrival::HeldUp | Arrival::Over => Attempt::Withheld,
    };
    // A round that has a place in a queue of waiters would lose it while it is parked.
    if write.may_park && arrival == Arrival::New {
        defer_misses(write.request.keyspace, &write.request.op, ctx.store);
    }
    let result = if ctx.store.has_missed() {
        Err(CommandError::Cold)
    } else {
        let result = evaluator.evaluate(&write, entry, ctx);
        if ctx.store.has_missed() {
            collect_misses(write.request.keyspace, &write.request.op, ctx.store);
        }
        result
    };
    if let Some(read) = ctx.store.read_misses()
        && matches!(result, Err(CommandError::Cold))
    {
        let QueuedWrite { ticket, request, id, .. } = write;
        ctx.out.park(read, Input::Request { ticket, request, attempt: id });
        return None;
    }
    if let Some(result) = result.transpose() {
        if let (Some(waiter), Ok(Ok(reply))) = (waiter, &result)
            && blocked_args(reply).is_none()
        {
            entry.waiters.finish(waiter);
        }
        return Some((write, result));
    }
    if arrival == Arrival::Over {
        entry.waiters.end(write);
    } else if entry.waiters.bytes() < entry.options.limits.max_queued_bytes {
        entry.waiters.park(write, ctx.now);
    } else {
        let what = Queue::BlockedCommands;
        return Some((write, Err(Error::Overloaded { what, executed: Executed::No }.into())));
    }
    None
}

/// Evaluates a blocked command whose `key` was written; `None` if it goes on waiting.
pub(crate) fn retry(
    (waiter, key, write): (WaiterId, Bytes, QueuedWrite),
    evaluator: &mut Evaluator,
    entry: &mut EntryContext<'_>,
    ctx: &mut Context<'_>,
) -> Option<Evaluated> {
    entry.attempt = Attempt::Retry(key.clone());
    let result = evaluator.evaluate(&write, entry, ctx).map_err(|error| match error {
        // Its next round has the same turn, and can be suspended.
        CommandError::Slow => Error::NotLeader { leader: None }.into(),
        error => error,
    });
    let Some(result) = result.transpose() else {
        let gone = !evaluator.contains(&(write.request.keyspace, Slot::of(&key), key), ctx.store);
        entry.waiters.keep(waiter, write, gone);
        return None;
    };
    match result {
        // It comes back after a repair, or with its node's current epoch.
        Err(CommandError::Corrupt(_) | CommandError::Refused(Error::NotLeader { .. })) => {
            entry.waiters.postpone(waiter, ctx.now.mono);
        }
        _ => entry.waiters.finish(waiter),
    }
    Some((write, result))
}
