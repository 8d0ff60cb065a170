//! The limit on the values that one connection reads concurrently.

use kvorum_core::limits::{DEFAULT_MAX_VALUE, MAX_BATCH_REPLY, MAX_TXN_ANSWER};
use kvorum_core::{Action, Answer, Op, Outcome, Output, Reply, Txn, Want};

/// Values that may be read concurrently, however small recent ones were.
pub(crate) const MAX_VALUES: usize = 64;
/// Bytes of values that may be read concurrently, estimated from recent ones.
const MAX_VALUE_BYTES: usize = 4 << 20;
/// The same while the node's client buffers are full.
const MIN_VALUE_BYTES: usize = 256 << 10;

/// The replies that a connection expects.
#[derive(Default)]
pub(super) struct ReadWindow {
    reserved: Reservation,
    /// The size of recent values: jumps to the largest, then decays by a quarter per reply.
    value_bytes: Option<usize>,
    /// The node's client buffers are full.
    narrow: bool,
    /// Many replies are buffered behind the oldest command.
    congested: bool,
}

/// The share of the window that one request takes.
#[derive(Clone, Copy, Default)]
pub(super) struct Reservation {
    /// The worst case, in values of maximum size.
    values: usize,
    /// The estimate.
    bytes: usize,
}

impl ReadWindow {
    pub(super) const fn update(&mut self, narrow: bool, congested: bool) {
        (self.narrow, self.congested) = (narrow, congested);
    }

    /// How many commands a batch may span. Otherwise every lane could buffer a full batch of replies
    /// far ahead of their turn.
    pub(super) fn lookahead(&self) -> u64 {
        if self.congested {
            (MAX_VALUE_BYTES / self.expected_value_bytes().max(1)) as u64
        } else {
            u64::MAX
        }
    }

    /// Extends a request's reservation by an operation that returns `values`, if that fits. The
    /// first read of a connection always does.
    pub(super) fn extend(&self, so_far: Reservation, values: usize) -> Option<Reservation> {
        if values == 0 {
            return Some(so_far);
        }
        // The leader runs an operation only if the replies before it are below `MAX_BATCH_REPLY`.
        let bytes = so_far.bytes.min(MAX_BATCH_REPLY) + values * self.expected_value_bytes();
        let (values, bytes) =
            (so_far.values.max(so_far.values.min(1) + values), so_far.bytes.max(bytes));
        let limit = if self.narrow { MIN_VALUE_BYTES } else { MAX_VALUE_BYTES };
        let first = self.reserved.values + so_far.values == 0;
        let fits =
            self.reserved.values + values <= MAX_VALUES && self.reserved.bytes + bytes <= limit;
        (first || fits).then_some(Reservation { values, bytes })
    }

    pub(super) const fn reserve(&mut self, reservation: Reservation) {
        self.reserved.values += reservation.values;
        self.reserved.bytes += reservation.bytes;
    }

    pub(super) const fn release(&mut self, reservation: Reservation) {
        self.reserved.values -= reservation.values;
        self.reserved.bytes -= reservation.bytes;
    }

    /// Learns from the outcome of an operation that could return `values`.
    pub(super) fn observe(&mut self, values: usize, outcome: &Outcome<Reply>) {
        if let Some(bytes) = value_bytes(outcome).checked_div(values) {
            self.value_bytes = Some(bytes.max(self.expected_value_bytes() / 4 * 3));
        }
    }

    fn expected_value_bytes(&self) -> usize {
        self.value_bytes.unwrap_or(DEFAULT_MAX_VALUE)
    }
}

/// How many values of maximum size an operation may return.
pub(super) fn values_of(op: &Op) -> usize {
    fn of_txn(txn: &Txn) -> usize {
        let values = txn.then.iter().chain(&txn.otherwise).map(|step| match &step.action {
            Action::Txn(inner) => of_txn(inner),
            _ => usize::from(step.previous),
        });
        values.sum()
    }
    match op {
        Op::Get { want: Want::Value, .. } => 1,
        Op::Txn(txn) => of_txn(txn).min(MAX_TXN_ANSWER / DEFAULT_MAX_VALUE),
        _ => 0,
    }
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
