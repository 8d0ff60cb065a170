//! Commands about the connection itself: PING, ECHO, SELECT, RESET, QUIT, WAIT, KV.CONSISTENCY.

use kvorum_core::Consistency;

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::client::{Client, Replies};
use crate::database::name_of;
use crate::encoder::Version;
use crate::error::{ErrorReply, layout_unknown};
use crate::pause::timeout_ms;
use crate::pubsub;

/// The version of redis-server whose behaviour clients may expect; they look at it to decide
/// which commands exist.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

/// `PING [message]`
pub(crate) fn ping(call: &mut Call<'_, '_>) -> Handled {
    match &*call.args {
        [_] | [_, _] if pubsub::is_restricted(call) => {
            call.reply.array(2);
            call.reply.bulk(b"pong");
            call.reply.bulk(call.args.get(1).map_or(&[], Arg::as_slice));
        }
        [_] => call.reply.simple("PONG"),
        [_, message] => call.reply.bulk(message.as_slice()),
        _ => return Err(ErrorReply::arity("ping")),
    }
    Ok(Step::Replied)
}

/// `ECHO message`
pub(crate) fn echo(call: &mut Call<'_, '_>) -> Handled {
    call.reply.bulk(call.args.get(1).map_or(&[], Arg::as_slice));
    Ok(Step::Replied)
}

/// `QUIT`
pub(crate) fn quit(call: &mut Call<'_, '_>) -> Handled {
    call.reply.simple("OK");
    Ok(Step::Quit)
}

/// `RESET`
pub(crate) fn reset(call: &mut Call<'_, '_>) -> Handled {
    call.client.reset();
    call.client.follow(call.calls.node().layout().as_deref());
    call.calls.principal.leave();
    call.reply.version = Version::Resp2;
    call.simple("RESET")
}

/// `SELECT number`
pub(crate) fn select(call: &mut Call<'_, '_>) -> Handled {
    let number = call.integer(1)?;
    call.client.select(number, call.calls.node())?;
    call.simple("OK")
}

/// Checks a connection's name: no spaces, line ends or other special characters.
pub(crate) fn valid_name(name: Arg) -> Result<Arg, ErrorReply> {
    if name.as_slice().iter().all(u8::is_ascii_graphic) {
        Ok(name)
    } else {
        let text = "Client names cannot contain spaces, newlines or special characters.";
        Err(ErrorReply::err(text))
    }
}

/// `WAITAOF local replicas timeout`: a replica acknowledges a write only after it has synced it.
pub(crate) fn waitaof(call: &mut Call<'_, '_>) -> Handled {
    if !(0..=1).contains(&call.integer(1)?) {
        return Err(ErrorReply::err("value is out of range, value must between 0 and 1"));
    }
    if call.integer(2)? < 0 {
        return Err(ErrorReply::err("value is out of range, must be positive"));
    }
    timeout_ms(call.args.get(3))?;
    Ok(Step::Late(|finish| {
        finish.out.array(2);
        finish.out.count(1);
        let replicas = finish.client.acknowledgements().map(|(_, acked)| acked).min();
        finish.out.count(replicas.unwrap_or(0) as u64);
    }))
}

/// `KV.CONSISTENCY [READ level] [WRITE level]`: chooses what the commands of this connection
/// promise; `DEFAULT` goes back to the keyspace's own. Without arguments it
/// tells what is in force.
pub(crate) fn consistency(call: &mut Call<'_, '_>) -> Handled {
    if call.args.len() == 1 {
        return tell_consistency(call);
    }
    let mut read = call.client.read;
    let mut write = call.client.write;
    for pair in call.args_from(1).chunks(2) {
        let [word, level] = pair else { return Err(ErrorReply::syntax()) };
        let place = match word {
            word if word.is("READ") => &mut read,
            word if word.is("WRITE") => &mut write,
            _ => return Err(ErrorReply::syntax()),
        };
        *place = if level.is("DEFAULT") {
            None
        } else {
            let level = level.text().parse::<Consistency>();
            let level = level.map_err(|error| ErrorReply::err(error.to_string()))?;
            if word.is("WRITE") && level.is_of_reads() {
                let known =
                    "the levels of writes are one, quorum and all, and local_one and local_quorum";
                return Err(ErrorReply::err(format!("{level} is a read level; {known}")));
            }
            Some(level)
        };
    }
    (call.client.read, call.client.write) = (read, write);
    call.simple("OK")
}

/// `READONLY` and `READWRITE`: whether reads of strong keyspaces may be answered by any replica. They
/// are linearizable all the same, so nothing old is ever read.
pub(crate) fn by_any_replica<const MAY: bool>(call: &mut Call<'_, '_>) -> Handled {
    call.client.by_any_replica = MAY;
    call.simple("OK")
}

fn tell_consistency(call: &mut Call<'_, '_>) -> Handled {
    let Client { keyspace, write, .. } = &*call.client;
    let read = call.client.aim(call.calls.node()).read;
    if let Some(error) = call.client.missing_keyspace() {
        return Err(error.into());
    }
    let layout = call.calls.node().layout().ok_or_else(layout_unknown)?;
    let name = name_of(*keyspace, Some(&layout)).ok_or_else(layout_unknown)?;
    let own = layout.keyspace(*keyspace);
    let defaults =
        own.map_or((Consistency::Lease, Consistency::Quorum), |own| (own.read, own.write));
    call.reply.map(3);
    call.reply.bulk(b"keyspace");
    call.reply.bulk(name.as_bytes());
    call.reply.bulk(b"read");
    call.reply.bulk(read.unwrap_or(defaults.0).to_string().as_bytes());
    call.reply.bulk(b"write");
    call.reply.bulk(write.unwrap_or(defaults.1).to_string().as_bytes());
    Ok(Step::Replied)
}

/// `CLIENT ID`
pub(crate) fn client_id(call: &mut Call<'_, '_>) -> Handled {
    call.reply.count(call.client.entry.id);
    Ok(Step::Replied)
}

/// `CLIENT GETNAME`
pub(crate) fn client_getname(call: &mut Call<'_, '_>) -> Handled {
    match call.client.entry.profile().name.as_slice() {
        [] => call.reply.null(),
        name => call.reply.bulk(name),
    }
    Ok(Step::Replied)
}

/// `CLIENT SETNAME name`
pub(crate) fn client_setname(call: &mut Call<'_, '_>) -> Handled {
    let name = call.args.get(2).cloned().map(valid_name).transpose()?;
    call.client.entry.edit(|profile| profile.name = name.unwrap_or_else(|| Arg::copy(b"")));
    call.simple("OK")
}

/// `CLIENT SETINFO LIB-NAME|LIB-VER text`
pub(crate) fn client_setinfo(call: &mut Call<'_, '_>) -> Handled {
    let [attribute, value] = call.args_from(2) else { return Err(ErrorReply::syntax()) };
    let what = attribute.text();
    if !attribute.is("LIB-NAME") && !attribute.is("LIB-VER") {
        return Err(ErrorReply::err(format!("Unrecognized option '{what}'")));
    }
    if !value.as_slice().iter().all(u8::is_ascii_graphic) {
        let what = what.to_ascii_lowercase();
        let text = format!("{what} cannot contain spaces, newlines or special characters.");
        return Err(ErrorReply::err(text));
    }
    let name = attribute.is("LIB-NAME");
    let value = value.clone();
    call.client.entry.edit(|profile| {
        *(if name { &mut profile.library } else { &mut profile.library_version }) = value;
    });
    call.simple("OK")
}

/// `CLIENT CAPA capability [capability …]`: they are only listed, because no node has to redirect.
pub(crate) fn client_capa(call: &mut Call<'_, '_>) -> Handled {
    if call.args_from(2).iter().any(|capability| capability.is("REDIRECT")) {
        call.client.entry.edit(|profile| profile.capabilities = "r");
    }
    call.simple("OK")
}

/// `CLIENT REPLY ON|OFF|SKIP`
pub(crate) fn client_reply(call: &mut Call<'_, '_>) -> Handled {
    match call.args.get(2) {
        Some(mode) if mode.is("ON") => {
            call.client.replies = Replies::On;
            call.simple("OK")
        }
        Some(mode) if mode.is("OFF") => {
            call.client.replies = Replies::Off;
            Ok(Step::Silent)
        }
        Some(mode) if mode.is("SKIP") => {
            if call.client.replies == Replies::On {
                call.client.replies = Replies::SkipNext;
            }
            Ok(Step::Silent)
        }
        _ => Err(ErrorReply::syntax()),
    }
}

/// `CLIENT NO-EVICT ON|OFF`, `CLIENT NO-TOUCH ON|OFF`: accepted, to no effect.
pub(crate) fn client_on_off(call: &mut Call<'_, '_>) -> Handled {
    match call.args.get(2) {
        Some(mode) if mode.is("ON") || mode.is("OFF") => call.simple("OK"),
        _ => Err(ErrorReply::syntax()),
    }
}
