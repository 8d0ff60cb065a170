//! Building blocks of plans that consist of ordinary transaction steps.

use bytes::Bytes;
use kvorum_core::{
    Action, Answer, Compare, Condition, Done, Expiry, Frame, Output, Refusal, Step, Txn,
};

use crate::error::ErrorReply;
use crate::plan::{Invocation, Plan};
use crate::strings::selected;

pub(super) type Planned = Result<Plan, ErrorReply>;
pub(super) type Rendered = Result<Frame, ErrorReply>;

/// A command that is a whole transaction.
pub(super) fn plan(txn: Txn, render: impl FnOnce(Answer) -> Rendered + 'static) -> Planned {
    Ok(Plan { txn, render: Box::new(|answer, _| render(answer)) })
}

/// A command that is one step.
pub(super) fn step(step: Step, render: impl FnOnce(Done) -> Rendered + 'static) -> Planned {
    plan(Txn::always(step), |answer| render(first(answer)?))
}

/// A command that reads a string.
pub(super) fn read(
    key: Bytes,
    render: impl FnOnce(Option<Bytes>) -> Rendered + 'static,
) -> Planned {
    step(Step::read(key), |done| render(string(done)?))
}

/// A part of a string.
#[derive(Default)]
pub(super) struct Window {
    /// The length of the whole string.
    pub(super) len: usize,
    /// The index of the first of `bytes`.
    pub(super) offset: usize,
    pub(super) bytes: Bytes,
}

impl Window {
    /// The bytes with these indexes in the whole string, as far as it has them.
    pub(super) fn slice(&self, range: std::ops::Range<usize>) -> Bytes {
        let within = |index: usize| index.saturating_sub(self.offset).min(self.bytes.len());
        self.bytes.slice(within(range.start)..within(range.end))
    }
}

/// Indexes that select no byte.
pub(super) const NO_BYTES: (i64, i64) = (1, 0);

/// The step that reads the header of a key, and at least the bytes between two inclusive indexes.
pub(super) fn range_step(call: &Invocation, key: Bytes, (start, end): (i64, i64)) -> Step {
    let action = if call.reads_ranges { Action::ReadRange { start, end } } else { Action::Read };
    Step { key, action, previous: true }
}

/// A command that needs the length of a string, and its bytes between two inclusive indexes.
pub(super) fn read_range(
    call: &Invocation,
    key: Bytes,
    (start, end): (i64, i64),
    render: impl FnOnce(Option<Window>) -> Rendered + 'static,
) -> Planned {
    let is_range = call.reads_ranges;
    step(range_step(call, key, (start, end)), move |done| {
        let len = done.previous.as_ref().map_or(0, |item| item.header.value_len as usize);
        let offset = if is_range { selected(start, end, len).start } else { 0 };
        render(string(done)?.map(|bytes| Window { len, offset, bytes }))
    })
}

/// A command that replies whether its comparisons held.
pub(super) fn conditional(compare: Vec<Compare>, then: Vec<Step>) -> Planned {
    plan(Txn { compare, then, ..Txn::default() }, |answer| {
        answer.steps.iter().try_for_each(check)?;
        Ok(Frame::Integer(answer.held.into()))
    })
}

pub(super) fn first(answer: Answer) -> Result<Done, ErrorReply> {
    answer.steps.into_iter().next().ok_or_else(ErrorReply::incomplete)
}

/// Fails if a step was refused.
pub(super) fn check(done: &Done) -> Result<(), ErrorReply> {
    match done.output {
        Output::Refused(Refusal::WrongType) => Err(ErrorReply::wrong_type()),
        Output::Refused(Refusal::TooLong) => Err(too_long()),
        Output::Refused(refusal) => Err(ErrorReply::err(refusal.to_string())),
        _ => Ok(()),
    }
}

pub(super) fn too_long() -> ErrorReply {
    ErrorReply::err("string exceeds maximum allowed size (proto-max-bulk-len)")
}

/// The value before a step; WRONGTYPE if it was a collection.
pub(super) fn string(done: Done) -> Result<Option<Bytes>, ErrorReply> {
    check(&done)?;
    match done.previous {
        Some(item) if item.header.value_type.is_collection() => Err(ErrorReply::wrong_type()),
        item => Ok(item.map(|item| item.value)),
    }
}

/// Replies with the value before a step.
pub(super) fn previous(done: Done) -> Rendered {
    string(done).map(Frame::optional)
}

/// Replies with the return value of a step.
pub(super) fn output(done: Done) -> Rendered {
    check(&done)?;
    match done.output {
        Output::Done => Ok(Frame::OK),
        Output::Integer(number) => Ok(Frame::Integer(number)),
        Output::Value(value) => Ok(Frame::Bulk(value)),
        _ => Err(ErrorReply::incomplete()),
    }
}

pub(super) const fn put(value: Bytes, expiry: Expiry) -> Action {
    Action::Put { value, expiry: Some(expiry), tag: 0 }
}

pub(super) const fn absent(key: Bytes) -> Compare {
    Compare { key, condition: Condition::Absent }
}

pub(super) const fn present(key: Bytes) -> Compare {
    Compare { key, condition: Condition::Present }
}
