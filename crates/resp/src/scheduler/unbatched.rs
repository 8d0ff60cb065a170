//! Requests that travel alone: those for eventual keys and for whole partitions.
//!
//! The shard executes them concurrently and in no fixed order, so one is held back while it could
//! overtake an earlier one:
//!
//! | request | waits for |
//! |---|---|
//! | scan, count | all writes |
//! | any write | all scans and counts |
//! | eventual write | reads and writes of its key: restamping can reorder concurrent writes |
//! | eventual read | writes of its key |

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use kvorum_core::{Op, Outcome, Reply, Request};
use kvorum_node::{CallId, Port};

use super::backoff::timeout;
use super::context::{Context, Owner};
use super::read_window::{Reservation, Values, values_of};
use super::shared_window::Place;

/// The started requests of a connection.
#[derive(Default)]
pub(super) struct Unbatched {
    /// By ascending id. Answered ones leave a gap until they reach the front.
    in_flight: VecDeque<(CallId, Option<InFlight>)>,
    /// Refused for overload. They keep their locks.
    retries: Vec<(Task, Request)>,
    locks: ByKeyHash<Lock>,
    unanswered: usize,
    writes: usize,
    range_reads: usize,
}

/// The scheduling state of one request.
pub(super) struct Task {
    owner: Owner,
    /// Owners of later puts that replaced its value before it started. They share its outcome.
    coalesced: Vec<Owner>,
    access: Access,
    /// The hash of its key. A collision only makes a request wait.
    lock: Option<u64>,
    /// How many values its reply may hold.
    values: Values,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    RangeRead,
    KeyRead,
    Write,
}

/// The started requests on one key.
struct Lock {
    access: Access,
    holders: usize,
}

struct InFlight {
    task: Task,
    retry: Request,
    reservation: Reservation,
    _place: Place,
}

impl Task {
    pub(super) fn new(owner: Owner, op: &Op, key_hash: Option<u64>) -> Task {
        let access = match key_hash {
            _ if op.is_write() => Access::Write,
            Some(_) => Access::KeyRead,
            None => Access::RangeRead,
        };
        Task { owner, coalesced: Vec::new(), access, lock: key_hash, values: values_of(op) }
    }

    /// Lets a later put share the outcome of this one.
    pub(super) fn coalesce(&mut self, owner: Owner) {
        self.coalesced.push(owner);
    }

    /// The hash of the key that it writes.
    pub(super) fn written_key(&self) -> Option<u64> {
        self.lock.filter(|_| self.access == Access::Write)
    }
}

impl Unbatched {
    /// How many requests have no final outcome yet.
    pub(super) const fn unanswered(&self) -> usize {
        self.unanswered
    }

    pub(super) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    pub(super) fn request_of(&self, call: CallId) -> Option<&Request> {
        Some(&self.in_flight.get(self.position(call)?)?.1.as_ref()?.retry)
    }

    /// Whether a task can overtake no earlier one and fits the windows.
    pub(super) fn may_start(&self, task: &Task, context: &Context) -> bool {
        if !self.retries.is_empty() {
            return false;
        }
        let Some((_, Some(oldest))) = self.in_flight.front() else { return true };
        let opposed = match task.access {
            Access::RangeRead => self.writes,
            Access::KeyRead => 0,
            Access::Write => self.range_reads,
        };
        // A command that both reads and writes, such as FLUSHDB, orders its own requests.
        if opposed > 0 && oldest.task.owner.command != task.owner.command {
            return false;
        }
        let lock = task.lock.and_then(|hash| self.locks.get(&hash));
        lock.is_none_or(|lock| lock.access == Access::KeyRead && task.access == Access::KeyRead)
            && reservation(task, context).is_some()
            && context.places.has_room(self.unanswered)
    }

    /// Starts a task that [may start](Unbatched::may_start).
    pub(super) fn start(
        &mut self,
        task: Task,
        request: Request,
        context: &mut Context,
        port: &mut Port<'_>,
    ) {
        self.unanswered += 1;
        self.writes += usize::from(task.access == Access::Write);
        self.range_reads += usize::from(task.access == Access::RangeRead);
        if let Some(hash) = task.lock {
            self.locks.entry(hash).or_insert(Lock { access: task.access, holders: 0 }).holders += 1;
        }
        self.submit(task, request, context, port);
    }

    /// Submits the refused requests again, as many as the read window takes.
    pub(super) fn retry(&mut self, context: &mut Context, port: &mut Port<'_>) {
        self.retries.sort_by_key(|(task, _)| Reverse(task.owner));
        while let Some((task, request)) =
            self.retries.pop_if(|(task, _)| reservation(task, context).is_some())
        {
            self.submit(task, request, context, port);
        }
    }

    /// Takes the outcome of a call.
    pub(super) fn complete(
        &mut self,
        call: CallId,
        outcome: Outcome<Reply>,
        context: &mut Context,
    ) {
        let in_flight = self.position(call).and_then(|at| self.in_flight.get_mut(at)?.1.take());
        let Some(InFlight { task, retry, reservation, .. }) = in_flight else { return };
        while self.in_flight.pop_front_if(|(_, call)| call.is_none()).is_some() {}
        context.window.release(reservation);
        if context.backoff.retries(&retry.op, &outcome) {
            self.retries.push((task, retry));
            return;
        }
        self.unanswered -= 1;
        self.writes -= usize::from(task.access == Access::Write);
        self.range_reads -= usize::from(task.access == Access::RangeRead);
        if let Some(Entry::Occupied(mut lock)) = task.lock.map(|hash| self.locks.entry(hash)) {
            lock.get_mut().holders -= 1;
            if lock.get().holders == 0 {
                lock.remove();
            }
        }
        for owner in task.coalesced {
            context.finish(owner, Values::NONE, outcome.clone());
        }
        context.finish(task.owner, task.values, outcome);
    }

    fn position(&self, call: CallId) -> Option<usize> {
        self.in_flight.binary_search_by_key(&call, |(id, _)| *id).ok()
    }

    fn submit(
        &mut self,
        task: Task,
        mut request: Request,
        context: &mut Context,
        port: &mut Port<'_>,
    ) {
        let reservation = reservation(&task, context).unwrap_or_default();
        context.window.reserve(reservation);
        request.deadline = port.node().now().mono + timeout(&request.op);
        let retry = request.clone();
        let call = InFlight { task, retry, reservation, _place: context.places.take() };
        self.in_flight.push_back((port.submit(request), Some(call)));
    }
}

fn reservation(task: &Task, context: &Context) -> Option<Reservation> {
    context.window.extend(Reservation::default(), task.values)
}

/// A map whose keys are randomly seeded hashes, which need no second hashing.
pub(super) type ByKeyHash<T> = HashMap<u64, T, BuildHasherDefault<IdentityHasher>>;

/// The hasher of [`ByKeyHash`].
#[derive(Default)]
pub(super) struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |hash, byte| hash.rotate_left(8) ^ u64::from(*byte));
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}
