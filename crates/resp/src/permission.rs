//! The RBAC check for Redis commands. Keys are checked again when requests are submitted, so an
//! omission here grants no access.

use kvorum_auth::Privilege;
use kvorum_commands::{FindKeys, KeySpec};
use kvorum_core::Verbs;

use crate::arg::Arg;
use crate::call::Call;
use crate::error::ErrorReply;
use crate::table::{Command, Run};

/// What a command needs. One that touches no keys and is not named here is for administrators.
fn need(command: &Command) -> Privilege {
    match (command.name, command.group) {
        ("auth" | "hello" | "quit" | "reset", _) => Privilege::Nothing,
        ("info", _) => Privilege::Metrics,
        ("client|list" | "config|get" | "slowlog|get" | "slowlog|len" | "acl|list", _) => {
            Privilege::Insight
        }
        ("time" | "acl|whoami" | "acl|cat", _) => Privilege::User,
        ("script|load" | "script|exists", _) | (_, "pubsub") => Privilege::User,
        ("client|kill" | "client|unblock", _) => Privilege::Admin,
        (name, _) if name.starts_with("command") => Privilege::User,
        (_, "connection" | "transactions" | "cluster") => Privilege::User,
        _ if command.touches_data() || matches!(command.run, Run::Subcommands(_)) => {
            Privilege::User
        }
        _ => Privilege::Admin,
    }
}

/// Lets a command pass, or says in redis-server's words why not.
pub(crate) fn check(call: &mut Call<'_, '_>) -> Result<(), ErrorReply> {
    let principal = &*call.calls.principal;
    // Without users this is all that a command pays for them.
    if !principal.is_stranger() && principal.identity().permissions().is_none() {
        return Ok(());
    }
    let command = call.command;
    let need = need(command);
    if need == Privilege::Nothing {
        return Ok(());
    }
    if principal.is_stranger() {
        return Err(principal.suspension().map_or_else(no_login, ErrorReply::from));
    }
    if principal.authorize(need, command.name).is_err() || !may_flush(call) {
        let text = format!(
            "this user has no permissions to run the '{}' command; nothing was executed",
            command.name
        );
        return Err(ErrorReply { code: "NOPERM", text: text.into() });
    }
    if is_flush(call.command.name) {
        call.calls.principal.note_administration(call.command.name);
    }
    check_keys(call)
}

fn is_flush(command: &str) -> bool {
    matches!(command, "flushall" | "flushdb")
}

/// Emptying a keyspace is more than deleting its keys one by one.
fn may_flush(call: &mut Call<'_, '_>) -> bool {
    let needed = Verbs::ADMIN | Verbs::DELETE | Verbs::SCAN;
    match call.command.name {
        "flushall" => {
            let permissions = call.calls.principal.identity().permissions();
            permissions.is_none_or(|permissions| permissions.all_of("*", needed))
        }
        "flushdb" => call.calls.allow(call.client.keyspace, needed, std::iter::once(&b""[..])),
        _ => true,
    }
}

/// Checks keys ahead of their requests where a command has several requests, or may raise the
/// feature level or fill the script cache.
fn check_keys(call: &mut Call<'_, '_>) -> Result<(), ErrorReply> {
    let command = call.command;
    let is_variadic = |keys: &&KeySpec| matches!(keys.find, FindKeys::Range { last: ..0, .. });
    let checked = command.keys.iter().filter(|keys| command.is_interpreted() || is_variadic(keys));
    for spec in checked.filter(|keys| !keys.flags.contains(&"not_key")) {
        let keys = spec.indexes(call.args).filter_map(|at| call.args.get(at)).map(Arg::as_slice);
        if !call.calls.allow(call.client.keyspace, spec.verbs(), keys) {
            let principal = &*call.calls.principal;
            let what = format!("user {} may not {} this key", principal.name(), command.name);
            principal.authenticator.refused(principal.identity(), Some(principal.address()), &what);
            return Err(ErrorReply::no_key());
        }
    }
    Ok(())
}

/// redis-server's text for a client that has to log in first.
pub(crate) fn no_login() -> ErrorReply {
    ErrorReply { code: "NOAUTH", text: "Authentication required.".into() }
}
