//! The ACL command, on the cluster's users. This file has the subcommands that change none.
//!
//! SETUSER stores a user's [`rules`] in a role of its own, together with the [`grants`] that follow
//! from them. The [`filter`] denies the single commands that grants cannot tell apart.

mod denial;
mod filter;
mod grants;
mod manage;
mod rules;
mod setuser;

pub(crate) use denial::DenialRecorder;
pub(crate) use filter::{CommandFilter, check, check_name};
pub(crate) use manage::{deluser, setuser};

use kvorum_auth::{Policy, RoleGrant, User};
use kvorum_core::{Grant, Verbs};

use crate::call::{Call, Handled, Step};
use crate::error::ErrorReply;
use crate::introspection::{categories, every_command};
use rules::Rules;

/// redis-server's categories.
const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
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

/// The most bits of a generated password.
const MAX_PASSWORD_BITS: usize = 4096;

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

/// `ACL LIST`: a line for each user, in redis-server's form, without password hashes.
pub(crate) fn list(call: &mut Call<'_, '_>) -> Handled {
    let policy = call.calls.principal.authenticator.policy();
    let line = |(name, user): (&str, &User)| {
        let (rules, grants) = describe(&policy, name, user);
        let rules = rules.map(|rules| format!(" {rules}")).unwrap_or_default();
        format!("user {name} {}{rules}{grants}", state(user))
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
    let (rules, grants) = describe(&policy, &name, user);
    let text = |part: fn(&Rules) -> String| rules.as_ref().map(part).unwrap_or_default();
    let reply = &mut *call.reply;
    reply.map(7);
    reply.bulk(b"flags");
    reply.array(1);
    reply.bulk(state(user).as_bytes());
    // Not even their hashes.
    reply.bulk(b"passwords");
    reply.array(0);
    reply.bulk(b"commands");
    reply.bulk((text(Rules::commands_text) + &grants).trim_start().as_bytes());
    reply.bulk(b"keys");
    reply.bulk(text(Rules::keys_text).as_bytes());
    reply.bulk(b"channels");
    reply.bulk(text(Rules::channels_text).as_bytes());
    reply.bulk(b"selectors");
    reply.array(0);
    reply.bulk(b"roles");
    reply.array(user.roles.len());
    user.roles.iter().for_each(|role| reply.bulk(role.as_bytes()));
    Ok(Step::Replied)
}

/// `ACL GENPASS [bits]`
pub(crate) fn genpass(call: &mut Call<'_, '_>) -> Handled {
    let bits = match call.args.len() {
        2 => 256,
        3 => usize::try_from(call.integer(2)?).unwrap_or(0),
        _ => return Err(ErrorReply::syntax()),
    };
    if !(1..=MAX_PASSWORD_BITS).contains(&bits) {
        return Err(ErrorReply::err(format!(
            "ACL GENPASS argument must be the number of bits for the output password, a positive \
             number up to {MAX_PASSWORD_BITS}"
        )));
    }
    let mut random = vec![0; bits.div_ceil(4)];
    getrandom::fill(&mut random).map_err(|error| {
        ErrorReply::err(format!(
            "the random number generator failed: {error}; nothing was executed"
        ))
    })?;
    let digits = random.iter().filter_map(|byte| char::from_digit(u32::from(byte % 16), 16));
    call.reply.bulk(String::from_iter(digits).as_bytes());
    Ok(Step::Replied)
}

/// `ACL LOG [count | RESET]`: this node's denials and failed logins, the latest first.
pub(crate) fn log(call: &mut Call<'_, '_>) -> Handled {
    require_users(call)?;
    let denials = call.server.authenticator.denials();
    let count = match call.args_from(2) {
        [] => 10,
        [word] if word.is("RESET") => {
            call.calls.principal.note_administration("ACL LOG RESET");
            denials.clear();
            return call.simple("OK");
        }
        [_] => usize::try_from(call.integer(2)?).unwrap_or(0),
        _ => return Err(ErrorReply::syntax()),
    };
    let groups = denials.latest(count);
    let reply = &mut *call.reply;
    reply.array(groups.len());
    for group in groups {
        let denial = &group.denial;
        reply.map(7);
        reply.bulk(b"count");
        reply.count(group.count);
        for (field, value) in [
            ("reason", denial.reason.name()),
            ("context", denial.context),
            ("object", &denial.object),
            ("username", &denial.user),
        ] {
            reply.bulk(field.as_bytes());
            reply.bulk(value.as_bytes());
        }
        reply.bulk(b"age-seconds");
        reply.double(&format!("{:.3}", group.last.elapsed().as_secs_f64()));
        reply.bulk(b"client-info");
        reply.bulk(denial.client.as_bytes());
    }
    Ok(Step::Replied)
}

fn require_users(call: &Call<'_, '_>) -> Result<(), ErrorReply> {
    if call.server.authenticator.is_required() {
        return Ok(());
    }
    Err(ErrorReply::err(
        "this node runs with auth=off, so it admits everyone and has no users; start it with \
         auth=required; nothing was executed",
    ))
}

const fn state(user: &User) -> &'static str {
    if user.disabled { "off" } else { "on" }
}

/// The role that stores a user's rules. Removing the user removes it too.
fn acl_role(user: &str) -> String {
    format!("acl:{user}")
}

/// The rules that a role stores.
fn stored_rules(policy: &Policy, role: &str) -> Option<Rules> {
    policy.role(role)?.grants().iter().find_map(Rules::stored_in)
}

/// Whether a role has exactly the grants that follow from these rules.
fn is_unedited(policy: &Policy, role: &str, rules: &Rules) -> bool {
    let grants = policy.role(role).into_iter().flat_map(|role| role.grants());
    let actual: Vec<RoleGrant> = grants.map(RoleGrant::from).collect();
    grants::of(rules).is_ok_and(|implied| {
        implied.len() == actual.len() && implied.iter().all(|grant| actual.contains(grant))
    })
}

/// A user's rules, and the grants that they do not describe, each after a space.
fn describe(policy: &Policy, name: &str, user: &User) -> (Option<Rules>, String) {
    let own = acl_role(name);
    let rules = stored_rules(policy, &own)
        .filter(|rules| user.roles.contains(&own) && is_unedited(policy, &own, rules));
    let roles = user.roles.iter().filter(|role| rules.is_none() || **role != own);
    let others = roles.filter_map(|role| policy.role(role)).flat_map(|role| role.grants());
    let text = others.map(|Grant { keyspaces, prefix, verbs }| {
        let allowed =
            if verbs.contains(Verbs::ALL) { "+@all".to_owned() } else { verbs.to_string() };
        format!(" ({keyspaces} ~{}* {allowed})", prefix.escape_ascii())
    });
    let text = text.collect();
    (rules.or_else(|| user.roles.is_empty().then(Rules::default)), text)
}
