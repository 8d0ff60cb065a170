//! Errors for read-modify-write commands in eventual keyspaces. A quorum read followed by a write
//! is not atomic, so a lock built on them would be unsafe.

use std::sync::atomic::{AtomicU32, Ordering};

use kvorum_core::Mode;

use crate::call::Call;
use crate::database::DATABASES;
use crate::error::ErrorReply;

/// Refuses a command, with advice on what to use instead.
pub(crate) fn command(call: &Call<'_, '_>) -> ErrorReply {
    let advice = match (call.command.name, call.command.group) {
        ("incr" | "decr" | "incrby" | "decrby" | "incrbyfloat", _) => {
            "without atomicity use GET key and then SET key value, where no other client writes \
             the key"
        }
        ("getdel", _) => "use GET key and then DEL key, where no other client writes the key",
        ("getex", _) => "use GET key and then SET key value EX seconds",
        ("setnx", _) => "without the condition SET key value works here",
        ("msetnx", _) => "without the condition MSET key value works here",
        ("expire" | "pexpire" | "expireat" | "pexpireat", _) => "use SET key value EX seconds",
        ("persist", _) => "SET key value without EX stores a value that does not expire",
        ("lcs", _) => "use GET of both keys and compare the values yourself",
        ("watch", _) => "send the commands one by one (MSET writes several keys, each on its own)",
        ("copy" | "rename" | "renamenx", _) | (_, "string" | "bitmap") => {
            "use GET key and then SET key value, where no other client writes the key"
        }
        _ => "store strings with SET key value",
    };
    not_strong(call, "", advice)
}

/// Refuses an option of a command.
pub(crate) fn option(call: &Call<'_, '_>, option: &str) -> ErrorReply {
    let advice = match option {
        "NX" | "XX" | "a comparison" => "without the condition SET key value works here",
        "GET" => "use GET key and then SET key value where no other client writes the key",
        _ => "give the time to live again with SET key value EX seconds",
    };
    not_strong(call, &format!(" with {option}"), advice)
}

/// Refuses a command inside a transaction.
pub(crate) fn in_transaction(call: &Call<'_, '_>) -> ErrorReply {
    let advice = "send it without MULTI (MSET writes several keys, each on its own)";
    not_strong(call, " inside MULTI", advice)
}

fn not_strong(call: &Call<'_, '_>, how: &str, advice: &str) -> ErrorReply {
    note_refusal(call);
    let command = call.command.name.to_ascii_uppercase().replace('|', " ");
    let text = format!(
        "{command}{how} needs a strong keyspace; this keyspace is eventual: {}{advice}; nothing \
         was executed",
        selection(call),
    );
    ErrorReply { code: "NOTSTRONG", text: text.into() }
}

/// The command that selects a strong keyspace.
pub(crate) fn selection(call: &Call<'_, '_>) -> String {
    let Some(layout) = call.calls.node().layout() else { return String::new() };
    let strong = layout.keyspaces().iter().filter(|keyspace| keyspace.mode == Mode::Strong);
    let existing = strong.filter_map(|keyspace| Some((keyspace.database?, &keyspace.name))).min();
    match (existing, (0..DATABASES).find(|number| layout.database(*number).is_none())) {
        (Some((number, name)), _) => {
            format!("SELECT {number} selects the strong keyspace {name}; otherwise ")
        }
        (None, Some(number)) => {
            format!("SELECT {number} selects a new strong keyspace; otherwise ")
        }
        (None, None) => "create one with kvorum keyspace create; otherwise ".to_owned(),
    }
}

/// Logs the first refusal in each database, because some libraries swallow the error.
fn note_refusal(call: &Call<'_, '_>) {
    static LOGGED: AtomicU32 = AtomicU32::new(0);
    let Ok(database @ ..32) = u8::try_from(call.client.entry.profile().database) else { return };
    if LOGGED.fetch_or(1 << database, Ordering::Relaxed) & (1 << database) == 0 {
        let command = call.command.name;
        tracing::info!("database {database} answered NOTSTRONG to {command}: it is eventual");
    }
}
