//! The INCR family.

use kvorum_core::{Action, Step};

use super::parse::{args, key, value};
use super::steps::{Planned, output, step};
use crate::error::ErrorReply;
use crate::plan::Invocation;

/// `INCR key` and `DECR key`
pub(super) fn by<const BY: i64>(call: &Invocation) -> Planned {
    add(call, BY)
}

/// `INCRBY key number`
pub(super) fn incrby(call: &Invocation) -> Planned {
    add(call, args(call).integer(2)?)
}

/// `DECRBY key number`
pub(super) fn decrby(call: &Invocation) -> Planned {
    let by = args(call).integer(2)?.checked_neg();
    add(call, by.ok_or_else(|| ErrorReply::err("decrement would overflow"))?)
}

/// `INCRBYFLOAT key number`
pub(super) fn incrbyfloat(call: &Invocation) -> Planned {
    step(Step::new(key(call, 1)?, Action::AddDecimal(value(call, 2)?)), output)
}

fn add(call: &Invocation, by: i64) -> Planned {
    step(Step::new(key(call, 1)?, Action::Add(by)), output)
}
