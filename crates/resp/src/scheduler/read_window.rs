//! The limit on the values that one connection reads concurrently.

use kvorum_core::limits::{DEFAULT_MAX_VALUE, MAX_BATCH_REPLY, MAX_TXN_ANSWER};
use kvorum_core::{Action, Answer, Command, Op, Outcome, Output, Reply, RequestLimits, Txn, Want};

/// Values that may be read concurrently, however small recent ones were.
pub(crate) const MAX_VALUES: usize = 64;
/// The largest reply of interpreted commands that no budget covers, in values of maximum size.
const COMMAND_VALUES: usize = RequestLimits::SMALL.reply / DEFAULT_MAX_VALUE;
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

/// What an operation may return.
#[derive(Clone, Copy)]
pub(super) struct Values {
    /// The worst case, in values of maximum size.
    most: usize,
    /// The number for estimates, in which the reply of a command is one value.
    count: usize,
}

impl Values {
    pub(super) const NONE: Values = Values { most: 0, count: 0 };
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
    pub(super) fn extend(&self, so_far: Reservation, values: Values) -> Option<Reservation> {
        if values.most == 0 {
            return Some(so_far);
        }
        // The leader runs an operation only if the replies before it are below `MAX_BATCH_REPLY`.
        let bytes = so_far.bytes.min(MAX_BATCH_REPLY) + values.count * self.expected_value_bytes();
        let values = so_far.values.max(so_far.values.min(1) + values.most);
        let bytes = so_far.bytes.max(bytes);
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
    pub(super) fn observe(&mut self, values: Values, outcome: &Outcome<Reply>) {
        if let Some(bytes) = value_bytes(outcome).checked_div(values.count) {
            self.observe_value(bytes);
        }
    }

    pub(super) fn observe_value(&mut self, bytes: usize) {
        self.value_bytes = Some(bytes.max(self.expected_value_bytes() / 4 * 3));
    }

    fn expected_value_bytes(&self) -> usize {
        self.value_bytes.unwrap_or(DEFAULT_MAX_VALUE)
    }
}

/// What an operation may return.
pub(super) fn values_of(op: &Op) -> Values {
    /// Adds the strings that a transaction returns, and the values in its commands' replies.
    fn add(txn: &Txn, strings: &mut usize, replies: &mut Values) {
        for step in txn.then.iter().chain(&txn.otherwise) {
            match &step.action {
                Action::Txn(inner) => add(inner, strings, replies),
                Action::Command(command) => {
                    let most = values_in_reply(command);
                    replies.most = (replies.most + most).min(COMMAND_VALUES);
                    replies.count = replies.count.max(most.min(1));
                }
                _ => *strings += usize::from(step.previous),
            }
        }
    }
    let mut strings = 0;
    let mut replies = Values::NONE;
    match op {
        Op::Get { want: Want::Value, .. } => strings = 1,
        Op::Txn(txn) => add(txn, &mut strings, &mut replies),
        _ => {}
    }
    let strings = strings.min(MAX_TXN_ANSWER / DEFAULT_MAX_VALUE);
    Values { most: strings + replies.most, count: strings + replies.count }
}

/// How many values of maximum size the reply to a command may hold.
fn values_in_reply(command: &Command) -> usize {
    let Some(spec) = kvorum_commands::find(&command.args) else { return COMMAND_VALUES };
    let returns_data = spec.keys.is_empty()
        || spec.group == "scripting"
        || spec.keys.iter().any(|keys| keys.flags.contains(&"access"));
    match (spec.name, command.args.len()) {
        _ if !returns_data => 0,
        ("hget" | "hincrby" | "lindex" | "lmove" | "rpoplpush" | "zincrby" | "zscore", _) => 1,
        (_, 2) if spec.has("fast") => 1,
        _ => COMMAND_VALUES,
    }
}

/// Bytes of the values in a reply.
pub(crate) fn value_bytes(outcome: &Outcome<Reply>) -> usize {
    fn of_txn(answer: &Answer) -> usize {
        let bytes = answer.steps.iter().map(|done| match &done.output {
            Output::Txn(inner) => of_txn(inner),
            Output::Command(reply) => reply.weight(),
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
