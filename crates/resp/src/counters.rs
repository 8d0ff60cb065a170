//! Counter commands: the INCR family.

use kvorum_core::{Action, Output, Step};

use crate::call::Call;
use crate::error::ErrorReply;
use crate::plan::{Plan, Planned, incomplete, number, refused};

/// `INCR key`
pub(crate) fn incr(call: &mut Call<'_, '_>) -> Planned {
    add(call, 1)
}

/// `DECR key`
pub(crate) fn decr(call: &mut Call<'_, '_>) -> Planned {
    add(call, -1)
}

/// `INCRBY key number`
pub(crate) fn incrby(call: &mut Call<'_, '_>) -> Planned {
    let by = call.integer(2)?;
    add(call, by)
}

/// `DECRBY key number`
pub(crate) fn decrby(call: &mut Call<'_, '_>) -> Planned {
    let by = call.integer(2)?.checked_neg();
    let by = by.ok_or_else(|| ErrorReply::err("decrement would overflow"))?;
    add(call, by)
}

/// `INCRBYFLOAT key number`
pub(crate) fn incrbyfloat(call: &mut Call<'_, '_>) -> Planned {
    let (key, by) = (call.key(1)?, call.value(2)?);
    Plan::step(Step::new(key, Action::AddDecimal(by)), |done, finish| {
        refused(done)?;
        match &done.output {
            Output::Value(sum) => finish.out.bulk(sum),
            _ => return Err(incomplete()),
        }
        Ok(())
    })
}

fn add(call: &mut Call<'_, '_>, by: i64) -> Planned {
    let key = call.key(1)?;
    Plan::step(Step::new(key, Action::Add(by)), number)
}
