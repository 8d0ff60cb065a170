//! Commands that read or replace strings, or parts of them.

use kvorum_core::{Action, Done, Expiry, Frame, Step, Txn};

use super::SET_IF;
use super::expiry::persistent;
use super::parse::{SetOptions, TimeUnit, args, key, range, value};
use super::steps::{
    NO_BYTES, Planned, absent, check, conditional, first, output, plan, present, previous, put,
    read, read_range, step,
};
use crate::args::{is, parse_integer};
use crate::error::ErrorReply;
use crate::plan::{Invocation, Plan};

/// `GET key`
pub(super) fn get(call: &Invocation) -> Planned {
    step(Step::read(key(call, 1)?), previous)
}

/// `SET key value [NX | XX] [GET] [EX | PX | EXAT | PXAT time | KEEPTTL]`
pub(super) fn set(call: &Invocation) -> Planned {
    let SetOptions { expiry, exists, get, comparison } =
        SetOptions::parse(args(call).rest(3), call.now_ms)?;
    if comparison.is_some() {
        let words = [&[SET_IF.name.into()], args(call).rest(1)].concat();
        return SET_IF.command(words, call.max_value).map(Plan::command);
    }
    let key = key(call, 1)?;
    let value = value(call, 2)?;
    let compare = exists.map(|exists| if exists { present } else { absent }(key.clone()));
    let read = exists.map(|_| Step { key: key.clone(), action: Action::Read, previous: get });
    let txn = Txn {
        compare: compare.into_iter().collect(),
        then: vec![Step { key, action: Action::Put { value, expiry, tag: 0 }, previous: get }],
        otherwise: read.into_iter().collect(),
        atomic: false,
        large_reply: false,
    };
    plan(txn, move |answer| match (get, answer.held) {
        (true, _) => previous(first(answer)?),
        (false, true) => output(first(answer)?),
        (false, false) => Ok(Frame::Null),
    })
}

/// `SETEX key seconds value`
pub(super) fn setex(call: &Invocation) -> Planned {
    set_expiring(call, TimeUnit::Seconds)
}

/// `PSETEX key milliseconds value`
pub(super) fn psetex(call: &Invocation) -> Planned {
    set_expiring(call, TimeUnit::Milliseconds)
}

fn set_expiring(call: &Invocation, unit: TimeUnit) -> Planned {
    let expiry = unit.expiry(args(call).at(2), args(call).at(0), call.now_ms)?;
    step(Step::new(key(call, 1)?, put(value(call, 3)?, expiry)), output)
}

/// `GETSET key value`
pub(super) fn getset(call: &Invocation) -> Planned {
    let key = key(call, 1)?;
    step(Step { key, action: put(value(call, 2)?, Expiry::Never), previous: true }, previous)
}

/// `GETDEL key`
pub(super) fn getdel(call: &Invocation) -> Planned {
    step(Step { key: key(call, 1)?, action: Action::Delete, previous: true }, previous)
}

/// `GETEX key [EX | PX | EXAT | PXAT time | PERSIST]`
pub(super) fn getex(call: &Invocation) -> Planned {
    let action = match args(call).rest(2) {
        [] => Action::Read,
        [word] if is(word, "PERSIST") => persistent(),
        [word, time] => {
            let unit = TimeUnit::named(word).ok_or_else(ErrorReply::syntax)?;
            match unit.expiry(time, b"getex", call.now_ms) {
                Ok(expiry) => Action::Expire { expiry, only: Vec::new() },
                // redis-server checks the time only if there is a string.
                Err(error) => {
                    return read(key(call, 1)?, |value| {
                        value.map_or(Ok(Frame::Null), |_| Err(error))
                    });
                }
            }
        }
        _ => return Err(ErrorReply::syntax()),
    };
    step(Step { key: key(call, 1)?, action, previous: true }, previous)
}

/// `APPEND key value`
pub(super) fn append(call: &Invocation) -> Planned {
    step(Step::new(key(call, 1)?, Action::Append(value(call, 2)?)), output)
}

/// `SETRANGE key offset value`
pub(super) fn setrange(call: &Invocation) -> Planned {
    let offset = u64::try_from(args(call).integer(2)?);
    let offset = offset.map_err(|_| ErrorReply::err("offset is out of range"))?;
    step(Step::new(key(call, 1)?, Action::SetRange { offset, bytes: value(call, 3)? }), output)
}

/// `GETRANGE key start end` and `SUBSTR`
pub(super) fn getrange(call: &Invocation) -> Planned {
    let start = args(call).integer(2)?;
    let end = args(call).integer(3)?;
    read_range(call, key(call, 1)?, (start, end), move |window| {
        let window = window.unwrap_or_default();
        Ok(Frame::Bulk(window.slice(range(start, end, window.len).unwrap_or(0..0))))
    })
}

/// `STRLEN key`
pub(super) fn strlen(call: &Invocation) -> Planned {
    read_range(call, key(call, 1)?, NO_BYTES, |window| {
        Ok(Frame::count(window.map_or(0, |it| it.len)))
    })
}

/// `MGET key [key …]`: a collection counts as absent.
pub(super) fn mget(call: &Invocation) -> Planned {
    let then = (1..call.args.len()).map(|index| key(call, index).map(Step::read));
    plan(Txn { then: then.collect::<Result<_, _>>()?, ..Txn::default() }, |answer| {
        answer.steps.iter().try_for_each(check)?;
        let value = |done: Done| previous(done).unwrap_or(Frame::Null);
        Ok(Frame::Array(answer.steps.into_iter().map(value).collect()))
    })
}

/// `MSET key value [key value …]`
pub(super) fn mset(call: &Invocation) -> Planned {
    plan(Txn { then: puts(call, "mset")?, ..Txn::default() }, |answer| {
        answer.steps.iter().try_for_each(check).map(|()| Frame::OK)
    })
}

/// `MSETNX key value [key value …]` and `SETNX key value`
pub(super) fn msetnx(call: &Invocation) -> Planned {
    let then = puts(call, "msetnx")?;
    conditional(then.iter().map(|step| absent(step.key.clone())).collect(), then)
}

/// `MSETEX count key value… [NX | XX] [EX | PX | EXAT | PXAT time | KEEPTTL]`
pub(super) fn msetex(call: &Invocation) -> Planned {
    let Some(count @ 1..=0x7fff_ffff) = parse_integer(args(call).at(1)) else {
        return Err(ErrorReply::err("invalid numkeys value or out of range"));
    };
    let end = 2 + 2 * count as usize;
    let options = call.args.get(end..).ok_or_else(ErrorReply::syntax)?;
    let SetOptions { expiry, exists, get: false, comparison: None } =
        SetOptions::parse_for(b"msetex", options, call.now_ms)?
    else {
        return Err(ErrorReply::syntax());
    };
    let mut compare = Vec::new();
    let mut then = Vec::new();
    for at in (2..end).step_by(2) {
        let key = key(call, at)?;
        compare.extend(exists.map(|exists| if exists { present } else { absent }(key.clone())));
        then.push(Step::new(key, Action::Put { value: value(call, at + 1)?, expiry, tag: 0 }));
    }
    conditional(compare, then)
}

fn puts(call: &Invocation, command: &str) -> Result<Vec<Step>, ErrorReply> {
    if call.args.len().is_multiple_of(2) {
        return Err(ErrorReply::arity(command));
    }
    let pair = |at| Ok(Step::new(key(call, at)?, put(value(call, at + 1)?, Expiry::Never)));
    (1..call.args.len()).step_by(2).map(pair).collect()
}
