//! Commands on keys of any type.

use bytes::Bytes;
use kvorum_core::{Action, Frame, Step, Txn};

use super::parse::{args, key};
use super::steps::{Planned, absent, check, conditional, plan, present, step};
use crate::args::{integer, is};
use crate::error::ErrorReply;
use crate::plan::Invocation;

/// `TYPE key`
pub(super) fn type_of(call: &Invocation) -> Planned {
    step(Step::new(key(call, 1)?, Action::Read), |done| {
        // Only a collection is returned unasked.
        let other = if done.existed { "string" } else { "none" };
        Ok(Frame::simple(done.previous.map_or(other, |item| item.header.value_type.name())))
    })
}

/// `DEL key [key …]` and `UNLINK`
pub(super) fn del(call: &Invocation) -> Planned {
    count_existing(call, &Action::Delete)
}

/// `TOUCH key [key …]`
pub(super) fn touch(call: &Invocation) -> Planned {
    count_existing(call, &Action::TOUCH)
}

/// `EXISTS key [key …]`
pub(super) fn exists(call: &Invocation) -> Planned {
    count_existing(call, &Action::Read)
}

fn count_existing(call: &Invocation, action: &Action) -> Planned {
    let then =
        (1..call.args.len()).map(|at| key(call, at).map(|key| Step::new(key, action.clone())));
    plan(Txn { then: then.collect::<Result<_, _>>()?, ..Txn::default() }, |answer| {
        Ok(Frame::count(answer.steps.iter().filter(|done| done.existed).count()))
    })
}

/// `COPY source destination [DB number] [REPLACE]`. The front end removes a `DB` option that names
/// the selected database.
pub(super) fn copy(call: &Invocation) -> Planned {
    let mut replace = false;
    let mut words = args(call).rest(3).iter();
    while let Some(word) = words.next() {
        if is(word, "REPLACE") {
            replace = true;
        } else if is(word, "DB") {
            integer(words.next().ok_or_else(ErrorReply::syntax)?)?;
            return Err(ErrorReply::err(
                "COPY to another database is not allowed in scripts or MULTI",
            ));
        } else {
            return Err(ErrorReply::syntax());
        }
    }
    if args(call).at(1) == args(call).at(2) {
        return Err(ErrorReply::err("source and destination objects are the same"));
    }
    let from = key(call, 1)?;
    let to = key(call, 2)?;
    let free = (!replace).then(|| absent(to.clone()));
    let compare = std::iter::once(present(from.clone())).chain(free).collect();
    conditional(compare, vec![Step::new(to, Action::Copy { from })])
}

/// `RENAME key newkey`
pub(super) fn rename(call: &Invocation) -> Planned {
    let from = key(call, 1)?;
    let to = key(call, 2)?;
    let compare = vec![present(from.clone())];
    plan(Txn { compare, then: moved(from, to), atomic: true, ..Txn::default() }, |answer| {
        answer.steps.iter().try_for_each(check)?;
        if answer.held { Ok(Frame::OK) } else { Err(no_such_key()) }
    })
}

/// `RENAMENX key newkey`
pub(super) fn renamenx(call: &Invocation) -> Planned {
    let from = key(call, 1)?;
    let to = key(call, 2)?;
    let compare = vec![present(from.clone()), absent(to.clone())];
    let otherwise = vec![Step::new(from.clone(), Action::Read)];
    let txn = Txn { compare, then: moved(from, to), otherwise, atomic: true, large_reply: false };
    plan(txn, |answer| {
        let source = answer.steps.first().ok_or_else(ErrorReply::incomplete)?;
        if !answer.held && !source.existed {
            return Err(no_such_key());
        }
        answer.steps.iter().try_for_each(check)?;
        Ok(Frame::Integer(answer.held.into()))
    })
}

/// A copy directly followed by a deletion, which moves a collection in constant time. They must be
/// atomic, since the copy can be refused.
fn moved(from: Bytes, to: Bytes) -> Vec<Step> {
    if from == to {
        return Vec::new();
    }
    vec![Step::new(to, Action::Copy { from: from.clone() }), Step::new(from, Action::Delete)]
}

fn no_such_key() -> ErrorReply {
    ErrorReply::err("no such key")
}
