//! The read-only ACL subcommands. Users are changed in the users file.

use kvorum_auth::User;
use kvorum_core::{Grant, Permissions, Verbs};

use crate::call::{Call, Handled, Step};
use crate::error::ErrorReply;
use crate::introspection::{categories, every_command};

/// redis-server's categories, as far as commands here have them.
const CATEGORIES: [&str; 19] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// `ACL WHOAMI`
pub(crate) fn whoami(call: &mut Call<'_, '_>) -> Handled {
    call.reply.bulk(call.calls.principal.name().as_bytes());
    Ok(Step::Replied)
}

/// `ACL CAT [category]`
pub(crate) fn cat(call: &mut Call<'_, '_>) -> Handled {
    let names: Vec<&str> = match call.args_from(2) {
        [] => CATEGORIES.to_vec(),
        [wanted] => {
            if !CATEGORIES.iter().any(|known| wanted.is(known)) {
                let text = format!("Unknown category '{}'", wanted.text());
                return Err(ErrorReply::err(text));
            }
            let has = |name: &str| wanted.is(name.trim_start_matches('@'));
            let commands = every_command();
            commands.filter(|row| categories(row).any(has)).map(|row| row.name).collect()
        }
        _ => return Err(ErrorReply::syntax()),
    };
    call.reply.array(names.len());
    names.iter().for_each(|name| call.reply.bulk(name.as_bytes()));
    Ok(Step::Replied)
}

/// `ACL USERS`
pub(crate) fn users(call: &mut Call<'_, '_>) -> Handled {
    let policy = call.calls.principal.authenticator.policy();
    let mut names: Vec<&str> = policy.users().map(|(name, _)| name).collect();
    if !call.calls.principal.authenticator.is_required() {
        names = vec!["default"];
    }
    call.reply.array(names.len());
    names.iter().for_each(|name| call.reply.bulk(name.as_bytes()));
    Ok(Step::Replied)
}

/// `ACL LIST`: a line for each user, in redis-server's form. Hashes of passwords are not told.
pub(crate) fn list(call: &mut Call<'_, '_>) -> Handled {
    let policy = call.calls.principal.authenticator.policy();
    let line = |(name, user): (&str, &User)| {
        let login = policy.log_in(name);
        let permissions = login.as_ref().ok().and_then(|login| login.identity.permissions());
        let state = if user.disabled { "off" } else { "on" };
        format!("user {name} {state} {}", permissions.map(told).unwrap_or_default())
            .trim()
            .to_owned()
    };
    let mut lines: Vec<String> = policy.users().map(line).collect();
    if !call.calls.principal.authenticator.is_required() {
        lines = vec!["user default on nopass ~* &* +@all".to_owned()];
    }
    call.reply.array(lines.len());
    lines.iter().for_each(|line| call.reply.bulk(line.as_bytes()));
    Ok(Step::Replied)
}

/// `ACL GETUSER name`
pub(crate) fn getuser(call: &mut Call<'_, '_>) -> Handled {
    let policy = call.calls.principal.authenticator.policy();
    let name = String::from_utf8_lossy(call.arg(2)).into_owned();
    let Some(user) = policy.user(&name) else {
        call.reply.null();
        return Ok(Step::Replied);
    };
    let login = policy.log_in(&name);
    let permissions = login.as_ref().ok().and_then(|login| login.identity.permissions());
    let reply = &mut *call.reply;
    reply.map(4);
    reply.bulk(b"flags");
    reply.array(1);
    reply.bulk(if user.disabled { &b"off"[..] } else { b"on" });
    // Not even their hashes.
    reply.bulk(b"passwords");
    reply.array(0);
    reply.bulk(b"commands");
    reply.bulk(permissions.map(told).unwrap_or_default().as_bytes());
    reply.bulk(b"roles");
    reply.array(user.roles.len());
    user.roles.iter().for_each(|role| reply.bulk(role.as_bytes()));
    Ok(Step::Replied)
}

/// Permissions in the words of redis-server: keys by pattern, kinds of commands.
fn told(permissions: &Permissions) -> String {
    let grant = |Grant { keyspaces, prefix, verbs }: &Grant| {
        let allowed =
            if verbs.contains(Verbs::ALL) { "+@all".to_owned() } else { verbs.to_string() };
        format!("({keyspaces} ~{}* {allowed})", prefix.escape_ascii())
    };
    permissions.grants().iter().map(grant).collect::<Vec<_>>().join(" ")
}
