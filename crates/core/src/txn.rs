//! Transactions: atomic operations on the keys of a strong keyspace.
//!
//! Every read-modify-write is a transaction: `INCR` is a transaction of one step, compare-and-set
//! one with a comparison, MULTI/EXEC one with many steps. The form is etcd's: if all comparisons
//! hold, the steps of `then` run, else those of `otherwise`.

mod keys;

use std::sync::Arc;

use bytes::Bytes;

use self::keys::Keys;
use crate::limits::{MAX_TXN_ANSWER, MAX_TXN_OPS};
use crate::{Command, CommandReply, Expiry, Hlc, Item, Version, WaiterId};

/// A transaction. In a sharded keyspace its keys must share a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// All of these must hold.
    pub compare: Vec<Compare>,
    /// The steps to run if all comparisons hold.
    pub then: Vec<Step>,
    /// The steps to run otherwise.
    pub otherwise: Vec<Step>,
    /// Whether a failed step rolls back the steps before it. The answer then ends with that step;
    /// see [`Answer::first_refusal`]. Otherwise the other steps take effect, as in Redis.
    pub atomic: bool,
    /// Whether the values in its answer may exceed [`MAX_TXN_ANSWER`], because the front end counts them
    /// against the request memory.
    pub large_reply: bool,
}

impl Txn {
    /// The transaction that does one step whatever is stored.
    #[must_use]
    pub fn always(step: Step) -> Txn {
        Txn { then: vec![step], ..Txn::default() }
    }

    /// How deep transactions may lie in each other: one that is a step holds none itself.
    pub const MAX_DEPTH: usize = 2;

    /// The keys it names, in the order it names them.
    #[inline]
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        Keys::new(self, false)
    }

    /// The same without those that it only inspects, as `EXISTS`, `TYPE`, `TTL` and `OBJECT` do.
    #[inline]
    pub fn used_keys(&self) -> impl Iterator<Item = &Bytes> {
        Keys::new(self, true)
    }

    /// Whether it may change anything.
    #[must_use]
    #[inline]
    pub fn is_write(&self) -> bool {
        match (&*self.then, &*self.otherwise) {
            ([Step { action: Action::Command(command), .. }], []) => command.writes,
            _ => self.has_writing_step(),
        }
    }

    fn has_writing_step(&self) -> bool {
        self.any_step(|step| match &step.action {
            Action::Read | Action::ReadRange { .. } | Action::Recall { .. } | Action::Watch => {
                false
            }
            Action::Command(command) => command.writes,
            Action::Txn(inner) => inner.is_write(),
            _ => true,
        })
    }

    /// Whether it gives a value an expiry time.
    #[must_use]
    pub fn sets_expiry(&self) -> bool {
        let sets = |step: &Step| match &step.action {
            Action::Put { expiry: Some(expiry), .. } | Action::Expire { expiry, .. } => {
                *expiry != Expiry::Never
            }
            Action::Txn(inner) => inner.sets_expiry(),
            Action::Command(command) => command.may_set_expiry(),
            _ => false,
        };
        self.steps().any(sets)
    }

    /// Bytes of keys and values.
    #[must_use]
    pub fn weight(&self) -> usize {
        let compared = self.compare.iter().map(|compare| {
            let value =
                if let Condition::Value(value) = &compare.condition { value.len() } else { 0 };
            compare.key.len() + value
        });
        compared.chain(self.steps().map(|step| step.key.len() + step.action.weight())).sum()
    }

    /// How many comparisons and steps it has, those of the transactions in it included.
    #[must_use]
    pub fn operations(&self) -> usize {
        let inner = self.inner().map(Txn::operations).sum::<usize>();
        self.compare.len() + self.then.len() + self.otherwise.len() + inner
    }

    /// How deep transactions lie in each other: 1 if none lies in this one.
    #[must_use]
    pub fn depth(&self) -> usize {
        1 + self.inner().map(Txn::depth).max().unwrap_or(0)
    }

    /// The command that is its only step.
    #[must_use]
    pub fn command(&self) -> Option<&Arc<Command>> {
        match (&*self.compare, &*self.then) {
            ([], [Step { action: Action::Command(command), .. }]) => Some(command),
            _ => None,
        }
    }

    /// The waiter that it unblocks, if that is all it does.
    #[must_use]
    pub fn unblocks(&self) -> Option<WaiterId> {
        let [Step { action: Action::Unblock(waiter), .. }] = *self.then else { return None };
        Some(waiter)
    }

    /// Whether any of its steps is a [`Command`].
    #[must_use]
    pub fn has_commands(&self) -> bool {
        self.any_step(|step| match &step.action {
            Action::Txn(inner) => inner.has_commands(),
            action => matches!(action, Action::Command(_)),
        })
    }

    /// Whether any of its steps is an FCALL.
    #[must_use]
    pub fn calls_function(&self) -> bool {
        self.steps()
            .any(|step| matches!(&step.action, Action::Command(command) if command.is_function()))
    }

    /// Whether its reply may hold stored values.
    #[must_use]
    pub fn may_return_values(&self) -> bool {
        let returns = |step: &Step| {
            step.previous || matches!(step.action, Action::ReadRange { .. } | Action::Command(_))
        };
        self.steps().any(returns) || self.inner().any(Txn::may_return_values)
    }

    /// Whether its evaluation is timed, and may be suspended.
    #[must_use]
    pub fn may_be_slow(&self) -> bool {
        let is_slow = |step: &Step| match &step.action {
            Action::Txn(inner) => inner.may_be_slow(),
            action => matches!(action, Action::Command(_) | Action::Copy { .. }),
        };
        self.any_step(is_slow) || self.operations() > MAX_TXN_OPS
    }

    #[inline]
    fn any_step(&self, holds: impl Fn(&Step) -> bool) -> bool {
        for steps in [&self.then, &self.otherwise] {
            for step in steps {
                if holds(step) {
                    return true;
                }
            }
        }
        false
    }

    fn steps(&self) -> impl Iterator<Item = &Step> {
        self.then.iter().chain(&self.otherwise)
    }

    fn inner(&self) -> impl Iterator<Item = &Txn> {
        self.steps().filter_map(|step| match &step.action {
            Action::Txn(inner) => Some(&**inner),
            _ => None,
        })
    }
}

/// A precondition on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// The key.
    pub key: Bytes,
    /// The predicate.
    pub condition: Condition,
}

/// The predicate of a comparison. An expired value counts as absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It has no value.
    Absent,
    /// It has a value.
    Present,
    /// It has a value of exactly this version.
    Version(Version),
    /// It has exactly this value.
    Value(Bytes),
    /// Its tag is below this one, or it is absent.
    TagBelow(u32),
    /// It has had no value since [`Action::Watch`] returned this version. Also fails if the replica's
    /// history of deletions does not reach back that far.
    AbsentSince(Version),
}

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The key.
    pub key: Bytes,
    /// The operation on the key.
    pub action: Action,
    /// Whether the answer shall contain what was stored before.
    pub previous: bool,
}

impl Step {
    /// The step that does something to a key and does not tell what was there before.
    #[must_use]
    pub const fn new(key: Bytes, action: Action) -> Step {
        Step { key, action, previous: false }
    }

    /// The step that tells what is stored.
    #[must_use]
    pub const fn read(key: Bytes) -> Step {
        Step { key, action: Action::Read, previous: true }
    }
}

/// The operation of a step. Time comes from the log, never from a replica's own clock.
///
/// What builds on the present value keeps its expiry and its tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Nothing.
    Read,
    /// As `Read`, but for an absent key [`Done::version`] is the current position of the log.
    Watch,
    /// As `Read`, but the previous item has only the bytes between two inclusive indexes. Its header
    /// tells the whole length.
    ReadRange {
        /// The first index; negative from the end.
        start: i64,
        /// The last index; negative from the end.
        end: i64,
    },
    /// Reads what a watcher's node needs to find the value of a paged string in an event of the feed.
    ///
    Recall {
        /// The value of the event's record.
        metadata: Bytes,
        /// What to read.
        source: RecallSource,
    },
    /// Stores a value.
    Put {
        /// The value.
        value: Bytes,
        /// When it stops being visible; absent to keep what the present value says.
        expiry: Option<Expiry>,
        /// The client's own integer.
        tag: u32,
    },
    /// Removes the value.
    Delete,
    /// Adds to the decimal integer that the value is; an absent one counts as zero. Refused if the
    /// value is no 64-bit integer or the sum is none.
    Add(i64),
    /// Adds this number, written in decimal, to the number that the value is; an absent one counts
    /// as zero. Refused if one of them is no number or the sum is too large.
    AddDecimal(Bytes),
    /// Appends to the value; an absent one counts as empty.
    Append(Bytes),
    /// Writes into the value from an offset on, after zeros if it is shorter. Nothing is written
    /// if `bytes` is empty.
    SetRange {
        /// The first byte that is written.
        offset: u64,
        /// The bytes to write.
        bytes: Bytes,
    },
    /// Sets or clears a bit of the value, which grows by zeros if it is too short.
    SetBit {
        /// The bit offset; 0 is the most significant bit of the first byte.
        offset: u64,
        /// Whether it is set.
        on: bool,
    },
    /// Changes when the value stops being visible, and nothing else; at once if that has passed.
    Expire {
        /// When.
        expiry: Expiry,
        /// Preconditions on the current expiry; nothing changes unless all hold.
        only: Vec<ExpiryIs>,
    },
    /// Takes over the value, the expiry and the tag of another key. Refused if it has none. Followed
    /// by the deletion of that key, it moves a collection within a slot in constant time.
    Copy {
        /// The other key.
        from: Bytes,
    },
    /// Another transaction, with comparisons of its own. The key of the step is one of its keys.
    Txn(Box<Txn>),
    /// A command that the leader interprets. The key of the step is its first key.
    Command(Arc<Command>),
    /// Ends the wait of a blocked command, which then replies as on timeout. The key of the step is
    /// that of the command. It must be alone in its request.
    Unblock(WaiterId),
}

/// A precondition of [`Action::Expire`] on the current expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryIs {
    /// There is none.
    Absent,
    /// There is one.
    Present,
    /// It is earlier than the new one. None is later than any.
    Earlier,
    /// It is later than the new one. None is later than any.
    Later,
}

/// What an [`Action::Recall`] reads. One that needs a write which the partition's history lacks fails
/// with [`Error::Compacted`](crate::Error::Compacted).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecallSource {
    /// The present pages up to the event's length, followed by the timestamp of their last change as a `u64`.
    Pages,
    /// Undo records of changes after the event, from the write with this timestamp backwards, each after
    /// its length as a `u32`. The reply may end after any write.
    Undo(Hlc),
    /// The pages as the write that created the string has logged them.
    Creation,
}

impl Step {
    fn only_inspects(&self) -> bool {
        match &self.action {
            Action::Read => !self.previous,
            Action::ReadRange { start, end } => (*start, *end) == Action::INSPECTED,
            Action::Txn(inner) => inner.used_keys().next().is_none(),
            Action::Command(command) => {
                command.args.first().is_some_and(|name| name == "object" || name == "memory")
            }
            _ => false,
        }
    }
}

impl Action {
    /// The empty range of a [`Action::ReadRange`] that needs only the header, and is no use of its key.
    pub const INSPECTED: (i64, i64) = (2, 1);
    /// Reads no byte, but counts as a use of its key.
    pub const TOUCH: Action = Action::ReadRange { start: 1, end: 0 };

    /// Whether it changes a part of a string.
    #[must_use]
    pub const fn is_partial(&self) -> bool {
        matches!(self, Action::Append(_) | Action::SetRange { .. } | Action::SetBit { .. })
    }

    /// Bytes of values.
    #[must_use]
    pub fn weight(&self) -> usize {
        match self {
            Action::Put { value, .. }
            | Action::Append(value)
            | Action::AddDecimal(value)
            | Action::Recall { metadata: value, .. }
            | Action::SetRange { bytes: value, .. } => value.len(),
            Action::Copy { from } => from.len(),
            Action::Txn(inner) => inner.weight(),
            Action::Command(command) => command.weight(),
            Action::Read
            | Action::ReadRange { .. }
            | Action::Watch
            | Action::Unblock(_)
            | Action::Delete
            | Action::Add(_)
            | Action::SetBit { .. }
            | Action::Expire { .. } => 0,
        }
    }
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Whether all comparisons held.
    pub held: bool,
    /// The result of each step, in order.
    pub steps: Vec<Done>,
}

impl Answer {
    /// Bytes of keys and values.
    #[must_use]
    pub fn weight(&self) -> usize {
        let weights = self.steps.iter().map(|done| match &done.output {
            Output::Txn(inner) => inner.weight(),
            Output::Value(value) => value.len(),
            Output::Command(reply) => reply.weight(),
            Output::Done | Output::Integer(_) | Output::Refused(_) => 0,
        });
        let previous = self.steps.iter().filter_map(|done| done.previous.as_ref());
        weights.chain(previous.map(Item::weight)).sum()
    }

    /// The index of the first step that failed, and why. An atomic transaction with such a step
    /// was rolled back: the results of its earlier steps describe nothing that is stored.
    #[must_use]
    pub fn first_refusal(&self) -> Option<(usize, Refusal)> {
        self.steps.iter().enumerate().find_map(|(index, done)| Some((index, done.refusal()?)))
    }
}

impl Done {
    /// Why this step, or a step nested in it, failed.
    #[must_use]
    pub fn refusal(&self) -> Option<Refusal> {
        match &self.output {
            Output::Refused(refusal) => Some(*refusal),
            Output::Txn(inner) => inner.first_refusal().map(|(_, refusal)| refusal),
            Output::Done | Output::Integer(_) | Output::Value(_) | Output::Command(_) => None,
        }
    }
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done {
    /// Whether the key had a value before; false for a command or a nested transaction.
    pub existed: bool,
    /// The previous item, if it was requested and existed. A collection has an empty value, and
    /// [`Action::Read`] always returns it; an atomic transaction refuses to read its value.
    pub previous: Option<Item>,
    /// The version of the key now; nothing if it has no value. For a command that may write, the version
    /// of its writes; for any other, that of the first key that it has read.
    pub version: Option<Version>,
    /// The return value.
    pub output: Output,
}

/// The return value of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Nothing beyond having been done.
    Done,
    /// A number: the sum of [`Action::Add`]; the new length after [`Action::Append`] and
    /// [`Action::SetRange`]; of [`Action::SetBit`] what the bit was; of [`Action::Expire`] 1 if it
    /// changed something, else 0.
    Integer(i64),
    /// The value after [`Action::AddDecimal`], or what an [`Action::Recall`] has read.
    Value(Bytes),
    /// The answer of [`Action::Txn`].
    Txn(Box<Answer>),
    /// The result of [`Action::Command`].
    Command(Box<CommandReply>),
    /// It was not done, because what is stored does not allow it; the other steps were.
    Refused(Refusal),
}

/// The reason a step failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The value is not a decimal integer of 64 bits.
    #[error("value is not an integer or out of range")]
    NotAnInteger,
    /// The sum is no integer of 64 bits.
    #[error("increment or decrement would overflow")]
    Overflow,
    /// The value would be longer than values may be.
    #[error("value would exceed the maximum allowed size (see max_strong_value)")]
    TooLong,
    /// The value is not a number.
    #[error("value is not a valid float")]
    NotANumber,
    /// The sum is not finite.
    #[error("increment would produce NaN or Infinity")]
    NotFinite,
    /// The key whose value is wanted has none.
    #[error("no such key")]
    NoSuchKey,
    /// Returning the previous value would exceed the reply size limit.
    #[error(
        "the values that one transaction answers are larger than {MAX_TXN_ANSWER} bytes together; \
         this one is not told and nothing was done to it"
    )]
    AnswerTooLong,
    /// The step needs a string, and the key holds a collection.
    #[error("the key holds a collection, not a string")]
    WrongType,
}
