//! CLIENT INFO, LIST, KILL and UNBLOCK, on the connections of this port.

use std::mem::take;
use std::sync::Arc;

use crate::blocking::Unblock;
use crate::call::{Call, Handled, Step};
use crate::client_filter::Filter;
use crate::clients::{Entry, Interrupt};
use crate::confirmation::when_interrupted;
use crate::encoder::Encoder;
use crate::error::ErrorReply;

/// `CLIENT INFO`
pub(crate) fn info(call: &mut Call<'_, '_>) -> Handled {
    describe(call, &[Arc::clone(&call.client.entry)])
}

/// `CLIENT LIST [filter …]`
pub(crate) fn list(call: &mut Call<'_, '_>) -> Handled {
    let filter = Filter::parse(call.args_from(2), false, "Invalid client ID", call)?;
    let mut entries = connections(call);
    entries.retain(|entry| filter.matches(entry));
    describe(call, &entries)
}

/// `CLIENT KILL address`, or `CLIENT KILL filter [filter …]`
pub(crate) fn kill(call: &mut Call<'_, '_>) -> Handled {
    let is_old_form = call.args.len() == 3;
    let me = call.client.entry.id;
    let mut victims = connections(call);
    if let [address] = call.args_from(2) {
        victims.retain(|entry| entry.address.to_string() == address.text());
    } else {
        let invalid_id = "client-id should be greater than 0";
        let filter = Filter::parse(call.args_from(2), true, invalid_id, call)?;
        victims.retain(|entry| filter.matches(entry));
    }
    let killed = victims.len() as u64;
    if killed == 0 && is_old_form {
        return Err(ErrorReply::err("No such client"));
    }
    let mut blocked = Vec::new();
    for victim in victims.iter().filter(|victim| victim.id != me) {
        call.server.clients.close(victim.id);
        let is_blocked = victim.activity().blocked;
        let handled = victim.interrupt(Interrupt::Kill);
        blocked.extend(is_blocked.then_some(handled));
    }
    let reply =
        move |out: &mut Encoder| if is_old_form { out.simple("OK") } else { out.count(killed) };
    let kills_caller = victims.iter().any(|victim| victim.id == me);
    Ok(match when_interrupted(call, blocked, reply) {
        Step::Barrier(job) if kills_caller => Step::QuitAfter(job),
        _ if kills_caller => Step::Quit,
        step => step,
    })
}

/// `CLIENT UNBLOCK id [TIMEOUT | ERROR]`
pub(crate) fn unblock(call: &mut Call<'_, '_>) -> Handled {
    let reason = match call.args_from(3) {
        [] => Unblock::Timeout,
        [word] if word.is("TIMEOUT") => Unblock::Timeout,
        [word] if word.is("ERROR") => Unblock::Error,
        [_] => return Err(ErrorReply::err("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
        _ => return Err(ErrorReply::syntax()),
    };
    let id = u64::try_from(call.integer(2)?).unwrap_or(0);
    let blocked = call.server.clients.get(id).filter(|entry| take(&mut entry.activity().blocked));
    let blocked = Vec::from_iter(blocked.map(|entry| entry.interrupt(Interrupt::Unblock(reason))));
    let count = blocked.len() as u64;
    Ok(when_interrupted(call, blocked, move |out| out.count(count)))
}

/// All connections, the caller's being up to date.
fn connections(call: &Call<'_, '_>) -> Vec<Arc<Entry>> {
    call.client.note_activity(|_| {});
    call.server.clients.list()
}

fn describe(call: &mut Call<'_, '_>, entries: &[Arc<Entry>]) -> Handled {
    call.client.note_activity(|_| {});
    let wall_ms = call.calls.now().wall_ms;
    let mut text = String::new();
    entries.iter().for_each(|entry| entry.describe(wall_ms, &mut text));
    call.reply.text(&text);
    Ok(Step::Replied)
}
