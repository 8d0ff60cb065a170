//! The EXPIRE and TTL families, for keys of any type.

use bytes::Bytes;
use kvorum_core::{Action, Expiry, ExpiryIs, Frame, Header, Step, Txn};

use super::parse::{TimeUnit, args, key};
use super::steps::{Planned, check, first, output, range_step, step};
use crate::args::is;
use crate::error::ErrorReply;
use crate::plan::{Invocation, Plan};

/// `EXPIRE key time [NX | XX | GT | LT]`, `PEXPIRE`, `EXPIREAT` and `PEXPIREAT`
pub(super) fn expire(call: &Invocation, unit: TimeUnit) -> Planned {
    let args = args(call);
    let only = conditions(args.rest(3))?;
    let expiry = unit.any_expiry(args.integer(2)?, args.at(0), call.now_ms)?;
    step(Step::new(key(call, 1)?, Action::Expire { expiry, only }), output)
}

fn conditions(words: &[Bytes]) -> Result<Vec<ExpiryIs>, ErrorReply> {
    let mut only = Vec::new();
    for word in words {
        let known = [
            ("NX", ExpiryIs::Absent),
            ("XX", ExpiryIs::Present),
            ("GT", ExpiryIs::Earlier),
            ("LT", ExpiryIs::Later),
        ];
        let condition = known.into_iter().find(|(name, _)| is(word, name));
        let (_, condition) = condition.ok_or_else(|| {
            ErrorReply::err(format!("Unsupported option {}", String::from_utf8_lossy(word)))
        })?;
        if !only.contains(&condition) {
            only.push(condition);
        }
    }
    if only.contains(&ExpiryIs::Absent) && only.len() > 1 {
        let text = "NX and XX, GT or LT options at the same time are not compatible";
        return Err(ErrorReply::err(text));
    }
    if only.contains(&ExpiryIs::Earlier) && only.contains(&ExpiryIs::Later) {
        let text = "GT and LT options at the same time are not compatible";
        return Err(ErrorReply::err(text));
    }
    Ok(only)
}

/// `PERSIST key`
pub(super) fn persist(call: &Invocation) -> Planned {
    step(Step::new(key(call, 1)?, persistent()), output)
}

/// The action that removes an expiry.
pub(super) fn persistent() -> Action {
    Action::Expire { expiry: Expiry::Never, only: vec![ExpiryIs::Present] }
}

/// `TTL key`, `PTTL`, `EXPIRETIME` and `PEXPIRETIME`
pub(super) fn ttl(call: &Invocation, unit: TimeUnit) -> Planned {
    let render = move |answer, now_ms| {
        let done = first(answer)?;
        check(&done)?;
        let header = done.previous.map(|item| item.header);
        Ok(Frame::Integer(time_to_live(header.as_ref(), unit, now_ms)))
    };
    Ok(Plan {
        txn: Txn::always(range_step(call, key(call, 1)?, Action::INSPECTED)),
        render: Box::new(render),
    })
}

/// The reply of the TTL family: -2 without a key, -1 without an expiry, else the rounded time.
#[must_use]
pub fn time_to_live(header: Option<&Header>, unit: TimeUnit, now_ms: u64) -> i64 {
    match header {
        None => -2,
        Some(Header { expire_ms: 0, .. }) => -1,
        Some(header) => unit.express(header.expire_ms, now_ms),
    }
}
