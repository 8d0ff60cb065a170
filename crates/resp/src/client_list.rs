//! CLIENT INFO, LIST, KILL and UNBLOCK, on the connections of this port.

use std::mem::take;
use std::sync::Arc;

use crate::arg::Arg;
use crate::blocking::Unblock;
use crate::call::{Call, Handled, Step};
use crate::clients::{Entry, Interrupt};
use crate::confirmation::when_interrupted;
use crate::encoder::Encoder;
use crate::error::ErrorReply;

/// A condition on connections.
type Filter = Box<dyn Fn(&Entry) -> bool>;

/// `CLIENT INFO`
pub(crate) fn info(call: &mut Call<'_, '_>) -> Handled {
    describe(call, &[Arc::clone(&call.client.entry)])
}

/// `CLIENT LIST [TYPE normal|master|replica|pubsub] [ID id [id …]]`
pub(crate) fn list(call: &mut Call<'_, '_>) -> Handled {
    let mut entries = connections(call);
    match call.args_from(2) {
        [] => {}
        [word, kind] if word.is("TYPE") => {
            let is_of_type = of_type(kind)?;
            entries.retain(|entry| is_of_type(entry));
        }
        [word, ids @ ..] if word.is("ID") && !ids.is_empty() => {
            let ids: Option<Vec<u64>> = ids.iter().map(id).collect();
            let ids = ids.ok_or_else(|| ErrorReply::err("Invalid client ID"))?;
            entries.retain(|entry| ids.contains(&entry.id));
        }
        _ => return Err(ErrorReply::syntax()),
    }
    describe(call, &entries)
}

/// `CLIENT KILL address`, or `CLIENT KILL` with `ID`, `TYPE`, `USER`, `ADDR`, `LADDR`, `MAXAGE` and `SKIPME`
pub(crate) fn kill(call: &mut Call<'_, '_>) -> Handled {
    let is_old_form = call.args.len() == 3;
    let (filters, skip_me) = match call.args_from(2) {
        [address] => (vec![from_address(address.text())], false),
        options => filters(options, call)?,
    };
    let me = call.client.entry.id;
    let mut victims = connections(call);
    victims.retain(|one| !(skip_me && one.id == me) && filters.iter().all(|filter| filter(one)));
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

/// The conditions of CLIENT KILL, and whether it spares the caller.
fn filters(options: &[Arg], call: &Call<'_, '_>) -> Result<(Vec<Filter>, bool), ErrorReply> {
    let mut filters = Vec::<Filter>::new();
    let mut skip_me = true;
    for pair in options.chunks(2) {
        let [word, value] = pair else { return Err(ErrorReply::syntax()) };
        let text = value.text();
        if word.is("ID") {
            let id =
                id(value).ok_or_else(|| ErrorReply::err("client-id should be greater than 0"))?;
            filters.push(Box::new(move |entry| entry.id == id));
        } else if word.is("TYPE") {
            filters.push(of_type(value)?);
        } else if word.is("ADDR") {
            filters.push(from_address(text));
        } else if word.is("LADDR") {
            filters.push(Box::new(move |entry| entry.local_address() == text));
        } else if word.is("USER") {
            if text != "default" && call.server.authenticator.policy().user(&text).is_none() {
                return Err(ErrorReply::err(format!("No such user '{text}'")));
            }
            filters.push(Box::new(move |entry| entry.profile().user.as_slice() == text.as_bytes()));
        } else if word.is("MAXAGE") {
            let seconds = value
                .integer()
                .ok_or_else(|| ErrorReply::err("maxage is not an integer or out of range"))?;
            if seconds <= 0 {
                return Err(ErrorReply::err("maxage should be greater than 0"));
            }
            let wall_ms = call.calls.now().wall_ms;
            filters.push(Box::new(move |entry| entry.age(wall_ms) >= seconds.unsigned_abs()));
        } else if word.is("SKIPME") && (value.is("YES") || value.is("NO")) {
            skip_me = value.is("YES");
        } else {
            return Err(ErrorReply::syntax());
        }
    }
    Ok((filters, skip_me))
}

fn from_address(address: String) -> Filter {
    Box::new(move |entry| entry.address.to_string() == address)
}

fn of_type(kind: &Arg) -> Result<Filter, ErrorReply> {
    if kind.is("normal") || kind.is("pubsub") {
        let subscribes = kind.is("pubsub");
        Ok(Box::new(move |entry| entry.activity().subscriptions.any() == subscribes))
    } else if ["master", "slave", "replica"].iter().any(|name| kind.is(name)) {
        Ok(Box::new(|_| false))
    } else {
        Err(ErrorReply::err(format!("Unknown client type '{}'", kind.text())))
    }
}

fn id(arg: &Arg) -> Option<u64> {
    u64::try_from(arg.integer()?).ok().filter(|id| *id > 0)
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
