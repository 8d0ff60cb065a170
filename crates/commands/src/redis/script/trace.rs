//! The calls of a script, for MONITOR. They travel with its reply.
//!
//! ```text
//! traced reply: [[words of a call]*, the encoded reply of the script]
//! ```

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_core::{Action, Frame};

use super::{WRITE, WRITTEN};
use crate::args::Args;
use crate::db::Db;
use crate::error::{ErrorReply, Result};
use crate::plan::Plan;
use crate::spec::{Spec, row};

/// The calls of one request beyond so many bytes are left out.
const MAX_BYTES: usize = 64 << 10;
/// Of a longer word only the length is told, and of further words nothing.
const MAX_WORD_BYTES: usize = 1024;
const MAX_WORDS: usize = 256;

pub(in crate::redis) const TRACED_SCRIPT: Spec =
    row(("evalsha_traced", -3), WRITE, WRITTEN, traced, "Runs a script, and lists its calls.");
pub(in crate::redis) const TRACED_FUNCTION: Spec =
    row(("fcall_traced", -3), WRITE, WRITTEN, traced, "Calls a function, and lists its calls.");

/// Adds a call to the trace of the running script.
pub(super) fn record(db: &mut Db<'_, '_>, words: &[Bytes]) {
    let Some(calls) = db.trace.as_mut().filter(|_| db.budget.traced <= MAX_BYTES) else { return };
    let call = Frame::bulks(words.iter().take(MAX_WORDS).map(|word| match word.len() {
        ..=MAX_WORD_BYTES => word.clone(),
        len => format!("... ({len} bytes)").into(),
    }));
    db.budget.traced += call.weight();
    calls.extend((db.budget.traced <= MAX_BYTES).then_some(call));
}

fn traced(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    db.trace = Some(Vec::new());
    let reply =
        if db.command.is_function() { super::fcall(db, args) } else { super::evalsha(db, args) };
    // Encoded, because the reply may be nested as deeply as any frame can be.
    let mut encoded = BytesMut::new();
    reply?.encode(&mut encoded);
    let calls = db.trace.take().unwrap_or_default();
    Ok(Frame::Array(vec![Frame::Array(calls), Frame::Bulk(encoded.freeze())]))
}

/// Makes the plan of a script pass the words of each of its calls to `show`. Needs feature level 6.
#[must_use]
pub fn trace_calls(Plan { mut txn, render }: Plan, show: impl Fn(Vec<Bytes>) + 'static) -> Plan {
    let Some(Action::Command(command)) = txn.then.first_mut().map(|step| &mut step.action) else {
        return Plan { txn, render };
    };
    let spec = if command.is_function() { &TRACED_FUNCTION } else { &TRACED_SCRIPT };
    if let Some(name) = Arc::make_mut(command).args.first_mut() {
        *name = spec.name.into();
    }
    let render = move |answer, now_ms| {
        let frame = render(answer, now_ms)?;
        // An error from before the script began is not wrapped.
        let Frame::Array(parts) = &frame else { return Ok(frame) };
        let [Frame::Array(calls), Frame::Bulk(reply)] = &**parts else {
            return Err(ErrorReply::incomplete());
        };
        for call in calls {
            let Frame::Array(words) = call else { continue };
            let words = words.iter().filter_map(|word| match word {
                // A slice would keep the whole reply in a monitor's queue.
                Frame::Bulk(word) => Some(Bytes::copy_from_slice(word)),
                _ => None,
            });
            show(words.collect());
        }
        Frame::decode(&mut reply.clone()).map_err(|_| ErrorReply::incomplete())
    };
    Plan { txn, render: Box::new(render) }
}
