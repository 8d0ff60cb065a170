//! A lane: the FIFO queue of a connection's operations for one strong partition.
//!
//! A lane has at most one request in flight, so neither a retry nor a failover can reorder it. That
//! request is an [`Op::Batch`] of everything that waits, within limits. What the leader did not
//! execute returns to the front.

use std::collections::VecDeque;

use kvorum_control::Fence;
use kvorum_core::limits::MAX_BATCH_OPS;
use kvorum_core::{Consistency, Error, Op, Outcome, Reply};
use kvorum_node::CallId;

use super::context::{Context, Owner};
use super::read_window::{ReadWindow, Reservation, Values, values_of};

/// Bytes of keys and values in a batch. A larger operation travels alone.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// An idle lane keeps memory for this many operations.
const IDLE_CAPACITY: usize = 128;

/// The unanswered operations for one partition.
pub(super) struct Lane {
    /// One for each operation in flight, then one for each of `unsent`.
    tasks: VecDeque<Task>,
    unsent: VecDeque<Op>,
    in_flight: Option<InFlight>,
    /// The most operations in the next batch. It falls to what the leader took and doubles from
    /// there, so the total of operations sent stays linear.
    batch_limit: usize,
}

struct Task {
    owner: Owner,
    consistency: Option<Consistency>,
    is_write: bool,
    values: Values,
}

struct InFlight {
    call: CallId,
    op: Op,
    reservation: Reservation,
}

impl Lane {
    pub(super) const fn new() -> Lane {
        Lane {
            tasks: VecDeque::new(),
            unsent: VecDeque::new(),
            in_flight: None,
            batch_limit: MAX_BATCH_OPS,
        }
    }

    /// The owner of its oldest unanswered operation.
    pub(super) fn oldest(&self) -> Option<Owner> {
        self.tasks.front().map(|task| task.owner)
    }

    pub(super) fn awaits(&self, call: CallId) -> bool {
        self.in_flight.as_ref().is_some_and(|in_flight| in_flight.call == call)
    }

    /// Queues an operation behind those of its own and earlier commands.
    pub(super) fn push(&mut self, owner: Owner, op: Op, consistency: Option<Consistency>) {
        let task = Task { owner, consistency, is_write: op.is_write(), values: values_of(&op) };
        let precedes = |task: &Task| task.owner.command <= owner.command;
        if self.tasks.back().is_none_or(precedes) {
            self.tasks.push_back(task);
            self.unsent.push_back(op);
        } else {
            let sent = self.tasks.len() - self.unsent.len();
            let at = self.tasks.partition_point(precedes).max(sent);
            self.tasks.insert(at, task);
            self.unsent.insert(at - sent, op);
        }
    }

    /// Submits the next request; false if the read window has no room for it.
    pub(super) fn start(
        &mut self,
        window: &mut ReadWindow,
        submit: impl FnOnce(Op, Option<Consistency>) -> CallId,
    ) -> bool {
        let mut count = 0;
        let mut bytes = 0;
        let mut levels = Levels::default();
        let mut reservation = Reservation::default();
        let last =
            self.oldest().map_or(0, |first| first.command.saturating_add(window.lookahead()));
        let tasks = self.tasks.iter().take_while(|task| task.owner.command <= last);
        for (task, op) in tasks.zip(&self.unsent).take(self.batch_limit) {
            bytes += op.weight();
            let extended = levels.with(task).zip(window.extend(reservation, task.values));
            let Some(extended) = extended.filter(|_| count == 0 || bytes <= MAX_BATCH_BYTES) else {
                break;
            };
            (levels, reservation) = extended;
            count += 1;
        }
        let op = match count {
            0 => None,
            1 => self.unsent.pop_front(),
            _ => Some(Op::Batch(self.unsent.drain(..count).collect())),
        };
        let Some(op) = op else { return false };
        window.reserve(reservation);
        let call = submit(op.clone(), levels.read.or(levels.write).flatten());
        self.in_flight = Some(InFlight { call, op, reservation });
        true
    }

    /// Marks all its operations as being in flight in `call`.
    pub(super) fn adopt(&mut self, call: CallId, op: Op, window: &mut ReadWindow) {
        let extend = |so_far, task: &Task| window.extend(so_far, task.values).unwrap_or(so_far);
        let reservation = self.tasks.iter().fold(Reservation::default(), extend);
        window.reserve(reservation);
        self.unsent.clear();
        self.in_flight = Some(InFlight { call, op, reservation });
    }

    /// Takes the outcome of the request in flight and returns how many operations it finishes.
    pub(super) fn complete(&mut self, outcome: Outcome<Reply>, context: &mut Context) -> usize {
        let Some(InFlight { op, reservation, .. }) = self.in_flight.take() else { return 0 };
        context.window.release(reservation);
        let sent = op.parts().len();
        let doubled = 2 * self.batch_limit;
        let (finished, batch_limit) = match outcome {
            _ if context.backoff.retries(&op, &outcome) => (0, sent / 2),
            Ok(Reply::Batch(replies)) => {
                let executed = replies.len().min(sent);
                for (task, reply) in self.tasks.drain(..executed).zip(replies) {
                    context.finish(task.owner, task.values, Ok(reply));
                }
                (executed, if executed < sent { executed } else { doubled })
            }
            Err(error) if error == Fence::ERROR => {
                context.is_fenced = true;
                (0, sent)
            }
            Err(error @ Error::ScriptAborted(_)) => {
                if let Some(task) = self.tasks.pop_front() {
                    context.finish(task.owner, Values::NONE, Err(error));
                }
                (1, doubled)
            }
            // Validation may have objected to any operation, so only a lone one is blamed.
            Err(error) if error.is_specific_to_op() && sent > 1 => (0, 1),
            Err(error) => {
                for task in self.tasks.drain(..sent) {
                    let error = if task.is_write { error.clone() } else { error.for_read() };
                    context.finish(task.owner, Values::NONE, Err(error));
                }
                // Small batches would each wait for their own timeout.
                (sent, if error.is_specific_to_op() { 1 } else { MAX_BATCH_OPS })
            }
            Ok(reply) => {
                if let Some(task) = self.tasks.pop_front() {
                    context.finish(task.owner, task.values, Ok(reply));
                }
                (1, doubled)
            }
        };
        self.batch_limit = batch_limit.clamp(1, MAX_BATCH_OPS);
        for op in op.parts().iter().skip(finished).rev() {
            self.unsent.push_front(op.clone());
        }
        finished
    }

    /// The operations of a lane with nothing in flight.
    pub(super) fn into_unsent(self) -> impl Iterator<Item = (Owner, Op, Option<Consistency>)> {
        self.tasks.into_iter().zip(self.unsent).map(|(task, op)| (task.owner, op, task.consistency))
    }

    /// Prepares an empty lane for reuse.
    pub(super) fn reset(&mut self) {
        self.tasks.shrink_to(IDLE_CAPACITY);
        self.unsent.shrink_to(IDLE_CAPACITY);
        self.batch_limit = MAX_BATCH_OPS;
    }
}

/// The level of a batch's reads and that of its writes, where it has any.
#[derive(Clone, Copy, Default)]
struct Levels {
    read: Option<Level>,
    write: Option<Level>,
}

/// `None` is the keyspace's default.
type Level = Option<Consistency>;

impl Levels {
    /// Adds a task, if one request can still express all levels.
    fn with(mut self, task: &Task) -> Option<Levels> {
        use Consistency::{Follower, Lease, Quorum, Safe};
        let own = if task.is_write { &mut self.write } else { &mut self.read };
        let same = *own.get_or_insert(task.consistency) == task.consistency;
        // Stale reads stay apart from writes: they must succeed without a leader.
        let compatible = matches!(
            self.read.zip(self.write),
            None | Some((None | Some(Lease | Safe | Follower | Quorum), None | Some(Quorum)))
        );
        (same && compatible).then_some(self)
    }
}
