//! The RBAC check for Redis commands. Keys are checked again when requests are submitted, so an
//! omission here grants no access to them. Channels are checked only here.

use kvorum_auth::Privilege;
use kvorum_commands::{FindKeys, KeySpec};
use kvorum_core::Verbs;

use crate::arg::Arg;
use crate::call::Call;
use crate::error::ErrorReply;
use crate::principal::Principal;
use crate::table::{Command, Run};
use crate::{acl, pubsub};

/// What a command needs. One that touches no keys and is not named here is for administrators.
pub(crate) fn need(command: &Command) -> Privilege {
    match (command.name, command.group) {
        ("auth" | "hello" | "quit" | "reset", _) => Privilege::Nothing,
        ("acl|setuser" | "acl|deluser" | "acl|genpass" | "acl|log", _) => Privilege::Everything,
        // A function runs with the permissions of whoever calls it.
        ("function|load" | "function|restore" | "swapdb", _) => Privilege::Everything,
        // Only who could load a library again may destroy it.
        ("function|delete" | "function|flush", _) => Privilege::Everything,
        ("pfselftest", _) => Privilege::Admin,
        ("info" | "lastsave" | "memory|stats" | "memory|doctor", _) => Privilege::Metrics,
        (name, _) if name.starts_with("latency|") && name != "latency|reset" => Privilege::Metrics,
        (
            "function|list" | "function|dump" | "function|stats" | "role" | "lolwut" | "save"
            | "bgsave" | "shutdown" | "module|list",
            _,
        )
        | (_, "sentinel") => Privilege::User,
        (
            "client|list" | "config|get" | "slowlog|get" | "slowlog|len" | "commandlog|get"
            | "commandlog|len" | "acl|list",
            _,
        ) => Privilege::Insight,
        ("time" | "acl|whoami" | "acl|cat", _) => Privilege::User,
        ("script|load" | "script|exists", _) | (_, "pubsub") => Privilege::User,
        ("client|kill" | "client|unblock" | "client|pause" | "client|unpause", _) => {
            Privilege::Admin
        }
        _ if command.top_name() == "command" => Privilege::User,
        (_, "connection" | "transactions" | "cluster") => Privilege::User,
        _ if command.touches_data() || matches!(command.run, Run::Subcommands(_)) => {
            Privilege::User
        }
        _ => Privilege::Admin,
    }
}

/// Lets a command pass, or names the missing permission.
pub(crate) fn check(call: &mut Call<'_, '_>) -> Result<(), ErrorReply> {
    let principal = &*call.calls.principal;
    // Without users this is all that a command pays for them.
    if !principal.is_unauthenticated() && principal.identity().permissions().is_none() {
        return Ok(());
    }
    let command = call.command;
    let need = need(command);
    if need == Privilege::Nothing {
        return Ok(());
    }
    if principal.is_unauthenticated() {
        return Err(no_login(principal));
    }
    acl::check(call)?;
    call.calls.principal.authorize(need, command.name)?;
    check_flush(call)?;
    pubsub::check_channels(call)?;
    check_keys(call)
}

/// Emptying a keyspace is more than deleting its keys one by one.
fn check_flush(call: &mut Call<'_, '_>) -> Result<(), ErrorReply> {
    let name = call.command.name;
    if !matches!(name, "flushall" | "flushdb") {
        return Ok(());
    }
    call.calls.check(call.client.keyspace, |permissions, selected| {
        let keyspace = if name == "flushall" { "*" } else { selected };
        permissions.check_prefix(keyspace, b"", Verbs::ADMIN | Verbs::DELETE | Verbs::SCAN)
    })?;
    call.calls.principal.note_administration(name);
    Ok(())
}

/// Checks keys ahead of their requests where a command has several requests, or may fill the
/// script cache.
fn check_keys(call: &mut Call<'_, '_>) -> Result<(), ErrorReply> {
    let command = call.command;
    let is_variadic = |keys: &&KeySpec| matches!(keys.find, FindKeys::Range { last: ..0, .. });
    // The plan of a GETEX that sets no expiry only reads, but Redis's rules treat every GETEX as a write.
    let by_key_spec = command.is_interpreted()
        || command.name == "getex" && call.calls.principal.filter.has_rules();
    let checked = command.keys.iter().filter(|keys| by_key_spec || is_variadic(keys));
    for spec in checked.filter(|keys| !keys.flags.contains(&"not_key")) {
        let mut keys =
            spec.indexes(call.args).filter_map(|at| call.args.get(at)).map(Arg::as_slice);
        call.calls.check(call.client.keyspace, |permissions, keyspace| {
            keys.try_for_each(|key| permissions.check_key(keyspace, key, spec.verbs()))
        })?;
    }
    Ok(())
}

/// The error for a client that is not logged in: its suspension, or else redis-server's text.
pub(crate) fn no_login(principal: &Principal) -> ErrorReply {
    let no_auth = || ErrorReply { code: "NOAUTH", text: "Authentication required.".into() };
    principal.suspension().map_or_else(no_auth, ErrorReply::from)
}

/// Whether a command changes what later commands of its connection do.
pub(crate) fn affects_later_commands(command: &Command) -> bool {
    command.group == "transactions"
        || matches!(
            command.name,
            "hello"
                | "select"
                | "kv.consistency"
                | "client|reply"
                | "client|tracking"
                | "client|caching"
        )
}
