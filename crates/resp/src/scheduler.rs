//! Ordering and backpressure for the requests of one connection.
//!
//! The shard executes requests concurrently and in no fixed order. The scheduler starts them in
//! command order and holds one back while it could overtake an earlier one:
//!
//! | request | waits for |
//! |---|---|
//! | strong read, scan, count | all writes |
//! | any write | all strong reads, scans and counts |
//! | strong write | writes to its slot, except small ones of the same batch, which travel together |
//! | eventual write | reads and writes of its key: restamping can reorder concurrent writes |
//! | eventual read | writes of its key |
//!
//! A request that the shard refuses for overload is retried after a backoff, and no later request
//! starts before it.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;
use std::time::Duration;

use kvorum_core::limits::{DEFAULT_DEADLINE, DEFAULT_MAX_VALUE, MAX_TXN_ANSWER};
use kvorum_core::{
    Action, Answer, Error, Executed, KeyspaceId, Mode, Op, Outcome, Output, Reply, Request, Slot,
    Txn, Want,
};
use kvorum_node::{CallId, NodeView, Port};

/// Values that may be read concurrently, however small recent ones were.
pub(crate) const MAX_VALUES: usize = 64;
/// Bytes of values that may be read concurrently, estimated from recent ones.
const MAX_VALUE_BYTES: usize = 4 << 20;
/// The same while the node's client buffers are full.
const MIN_VALUE_BYTES: usize = 256 << 10;
/// Larger writes may be forwarded on the bulk stream (the shard's `bulk_bytes`, less an envelope),
/// which has no order with the data stream.
pub(crate) const SMALL_WRITE: usize = 63 << 10;
/// The backoff grows by this much with each round of retries in which nothing got through.
const BACKOFF_STEP: Duration = Duration::from_millis(10);
/// After so many such rounds, about two seconds, the client is told of the overload.
const MAX_RETRY_ROUNDS: u32 = 20;

/// The command that a request belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner {
    /// The sequence number of the command.
    pub(crate) command: u64,
    /// Which of the command's requests it is.
    pub(crate) part: u32,
}

/// The scheduling state of one request.
pub(crate) struct Task {
    pub(crate) owner: Owner,
    /// Owners of later puts that replaced its value before it started. They share its outcome.
    pub(crate) coalesced: Vec<Owner>,
    pub(crate) keyspace: KeyspaceId,
    access: Access,
    /// The hash of its key or slot. A collision only makes a request wait.
    lock: Option<u64>,
    /// How many values its reply may hold.
    values: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// A strong read, a scan or a count.
    OrderedRead,
    EventualRead,
    SmallStrongWrite,
    /// An eventual write, or a large strong one.
    ExclusiveWrite,
}

/// The started requests on one key or slot.
struct Lock {
    access: Access,
    batch: u64,
    holders: usize,
}

struct InFlight {
    task: Task,
    /// A copy of the request, unless a retry could reorder it.
    retry: Option<Request>,
}

/// The unanswered requests of a connection.
#[derive(Default)]
pub(crate) struct Scheduler {
    waiting: VecDeque<(Task, Request)>,
    /// How many requests have left `waiting`.
    dispatched: usize,
    /// For the run of eventual puts at the end of `waiting`: index plus `dispatched`, by key hash.
    trailing_puts: HashMap<u64, usize>,
    /// By ascending id. Answered ones leave a gap until they reach the front.
    in_flight: VecDeque<(CallId, Option<InFlight>)>,
    /// Refused for overload. They keep their locks.
    retries: Vec<(Task, Request)>,
    retry_rounds: u32,
    locks: HashMap<u64, Lock>,
    /// Counts the calls of [`Scheduler::dispatch`].
    batch: u64,
    unanswered: usize,
    writes: usize,
    ordered_reads: usize,
    values: usize,
    /// The size of recent values: jumps to the largest, then decays by a quarter per reply.
    value_bytes: Option<usize>,
    /// The mode of the keyspace used last.
    mode: Option<(KeyspaceId, Mode)>,
}

impl Scheduler {
    /// How many requests have no final outcome yet.
    pub(crate) const fn unanswered(&self) -> usize {
        self.unanswered
    }

    /// Whether the shard owes this connection an answer.
    pub(crate) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Queues a request. Its deadline is set when it starts.
    pub(crate) fn push(&mut self, owner: Owner, request: Request, node: &dyn NodeView) {
        let keyspace = request.keyspace;
        let strong = self.is_strong(keyspace, node);
        let op = &request.op;
        let key = match op {
            Op::Get { key, .. } | Op::Put { key, .. } | Op::Delete { key } => Some(key),
            Op::Txn(txn) => txn.then.iter().chain(&txn.otherwise).next().map(|step| &step.key),
            Op::Scan { .. } | Op::Count { .. } | Op::Flush { .. } | Op::Batch(_) => None,
        };
        let access = match op.is_write() {
            true if strong && op.weight() <= SMALL_WRITE => Access::SmallStrongWrite,
            true => Access::ExclusiveWrite,
            false if strong || key.is_none() => Access::OrderedRead,
            false => Access::EventualRead,
        };
        let lock = key.filter(|_| access != Access::OrderedRead).map(|key| match strong {
            true => Slot::of(key).get().into(),
            false => self.locks.hasher().hash_one(key),
        });
        // Repeated SETs of an eventual key would otherwise cost one sync each.
        if let (Op::Put { .. }, false, Some(hash)) = (op, strong, lock) {
            let end = self.dispatched.wrapping_add(self.waiting.len());
            let position = self.trailing_puts.entry(hash).or_insert(end);
            if let Some((task, earlier)) =
                self.waiting.get_mut(position.wrapping_sub(self.dispatched))
                && overwrites(&request, earlier)
            {
                task.coalesced.push(owner);
                *earlier = request;
                return;
            }
            *position = end;
        } else {
            self.trailing_puts.clear();
        }
        let values = match op {
            Op::Get { want: Want::Value, .. } => 1,
            Op::Txn(txn) => values_of(txn).min(MAX_TXN_ANSWER / DEFAULT_MAX_VALUE),
            _ => 0,
        };
        let task = Task { owner, coalesced: Vec::new(), keyspace, access, lock, values };
        self.unanswered += 1;
        self.waiting.push_back((task, request));
    }

    /// Starts waiting requests, as one batch, up to the first that must wait on.
    pub(crate) fn dispatch(&mut self, port: &mut Port<'_>) {
        self.batch += 1;
        while self.retries.is_empty()
            && self.waiting.front().is_some_and(|(task, _)| self.may_start(task, port.node()))
            && let Some((task, request)) = self.waiting.pop_front()
        {
            self.dispatched = self.dispatched.wrapping_add(1);
            if let (Access::ExclusiveWrite, Some(hash)) = (task.access, task.lock) {
                self.trailing_puts.remove(&hash);
            }
            self.acquire(&task);
            self.submit(task, request, port);
        }
    }

    /// Takes the outcome of a call and returns its task; `None` if it will be retried.
    pub(crate) fn complete(&mut self, call: CallId, outcome: &Outcome<Reply>) -> Option<Task> {
        let at = self.in_flight.binary_search_by_key(&call, |(id, _)| *id).ok()?;
        let InFlight { task, retry } = self.in_flight.get_mut(at)?.1.take()?;
        while self.in_flight.pop_front_if(|(_, call)| call.is_none()).is_some() {}
        self.values -= task.values;
        if !matches!(outcome, Err(Error::Overloaded { executed: Executed::No, .. })) {
            self.retry_rounds = 0;
        } else if let Some(request) = retry.filter(|_| self.retry_rounds < MAX_RETRY_ROUNDS) {
            self.retries.push((task, request));
            return None;
        }
        if let Some(bytes) = value_bytes(outcome).checked_div(task.values) {
            self.value_bytes = Some(bytes.max(self.expected_value_bytes() / 4 * 3));
        }
        self.release(&task);
        self.unanswered -= 1;
        Some(task)
    }

    /// How long to sleep before [`Scheduler::retry`], if only retries are left.
    pub(crate) fn backoff(&self) -> Option<Duration> {
        let due = !self.retries.is_empty() && !self.has_in_flight();
        due.then(|| BACKOFF_STEP * self.retry_rounds)
    }

    /// Submits the refused requests again, as many as the read window takes.
    pub(crate) fn retry(&mut self, port: &mut Port<'_>) {
        self.retry_rounds += 1;
        self.retries.sort_by_key(|(task, _)| Reverse(task.owner));
        while self.retries.last().is_some_and(|(task, _)| self.fits_read_window(task, port.node()))
            && let Some((task, request)) = self.retries.pop()
        {
            self.submit(task, request, port);
        }
    }

    fn may_start(&self, task: &Task, node: &dyn NodeView) -> bool {
        let Some((_, Some(oldest))) = self.in_flight.front() else { return true };
        let opposed = match task.access {
            Access::OrderedRead => self.writes,
            Access::EventualRead => 0,
            Access::SmallStrongWrite | Access::ExclusiveWrite => self.ordered_reads,
        };
        // A command that both reads and writes, such as FLUSHDB, orders its own requests.
        if opposed > 0 && oldest.task.owner.command != task.owner.command {
            return false;
        }
        if !self.fits_read_window(task, node) {
            return false;
        }
        let Some(lock) = task.lock.and_then(|hash| self.locks.get(&hash)) else { return true };
        match (lock.access, task.access) {
            (Access::EventualRead, Access::EventualRead) => true,
            (Access::SmallStrongWrite, Access::SmallStrongWrite) => lock.batch == self.batch,
            _ => false,
        }
    }

    fn fits_read_window(&self, task: &Task, node: &dyn NodeView) -> bool {
        if task.values == 0 || self.values == 0 {
            return true;
        }
        let values = self.values + task.values;
        let limit = if node.client_buffers_are_full() { MIN_VALUE_BYTES } else { MAX_VALUE_BYTES };
        values <= MAX_VALUES && values * self.expected_value_bytes() <= limit
    }

    fn submit(&mut self, task: Task, mut request: Request, port: &mut Port<'_>) {
        self.values += task.values;
        request.deadline = port.node().now().mono + DEFAULT_DEADLINE;
        let retry = (task.access != Access::SmallStrongWrite).then(|| request.clone());
        self.in_flight.push_back((port.submit(request), Some(InFlight { task, retry })));
    }

    fn acquire(&mut self, task: &Task) {
        if let Some(started) = self.started(task.access) {
            *started += 1;
        }
        if let Some(hash) = task.lock {
            let free = Lock { access: task.access, batch: self.batch, holders: 0 };
            self.locks.entry(hash).or_insert(free).holders += 1;
        }
    }

    fn release(&mut self, task: &Task) {
        if let Some(started) = self.started(task.access) {
            *started -= 1;
        }
        if let Some(Entry::Occupied(mut lock)) = task.lock.map(|hash| self.locks.entry(hash)) {
            lock.get_mut().holders -= 1;
            if lock.get().holders == 0 {
                lock.remove();
            }
        }
    }

    /// The counter of started requests of a kind, if they are counted.
    const fn started(&mut self, access: Access) -> Option<&mut usize> {
        match access {
            Access::OrderedRead => Some(&mut self.ordered_reads),
            Access::EventualRead => None,
            Access::SmallStrongWrite | Access::ExclusiveWrite => Some(&mut self.writes),
        }
    }

    fn expected_value_bytes(&self) -> usize {
        self.value_bytes.unwrap_or(DEFAULT_MAX_VALUE)
    }

    fn is_strong(&mut self, keyspace: KeyspaceId, node: &dyn NodeView) -> bool {
        if self.mode.is_none_or(|(cached, _)| cached != keyspace) {
            let layout = node.layout();
            self.mode = layout.and_then(|layout| Some((keyspace, layout.keyspace(keyspace)?.mode)));
        }
        self.mode == Some((keyspace, Mode::Strong))
    }
}

/// Whether `later` leaves nothing of `earlier`, and is acknowledged on the same terms.
fn overwrites(later: &Request, earlier: &Request) -> bool {
    matches!((&later.op, &earlier.op), (Op::Put { key: a, .. }, Op::Put { key: b, .. }) if a == b)
        && (later.keyspace, later.consistency) == (earlier.keyspace, earlier.consistency)
}

/// How many values a transaction may return.
fn values_of(txn: &Txn) -> usize {
    let values = txn.then.iter().chain(&txn.otherwise).map(|step| match &step.action {
        Action::Txn(inner) => values_of(inner),
        _ => usize::from(step.previous),
    });
    values.sum()
}

/// Bytes of the values in a reply.
pub(crate) fn value_bytes(outcome: &Outcome<Reply>) -> usize {
    fn of_txn(answer: &Answer) -> usize {
        let bytes = answer.steps.iter().map(|done| match &done.output {
            Output::Txn(inner) => of_txn(inner),
            _ => done.previous.as_ref().map_or(0, |item| item.value.len()),
        });
        bytes.sum()
    }
    match outcome {
        Ok(Reply::Found(item)) => item.value.len(),
        Ok(Reply::Txn(answer)) => of_txn(answer),
        _ => 0,
    }
}
