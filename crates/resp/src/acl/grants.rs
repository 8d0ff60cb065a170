//! The translation of ACL rules into grants.
//!
//! Grants hold on every protocol, while single commands can be denied only on the Redis port. So a
//! verb is granted only if the rules allow the commands that do what it allows over gRPC and REST.
//!
//! **Invariant:** the grants allow nothing that the rules forbid in Redis.

use kvorum_auth::{Privilege, RoleGrant};
use kvorum_core::{CHANNELS, KEYS_ONLY, Verbs};

use super::rules::{Refusal, Rules, key_rule};
use crate::introspection::{categories, every_command};
use crate::permission::need;
use crate::table::Command;

/// The commands that return what `read` does: values of every type, and their metadata.
const READS: &[&str] =
    &["get", "hgetall", "lrange", "smembers", "zrange", "xrange", "type", "pttl"];
/// `write` replaces any value, as SET does.
const WRITES: &[&str] = &["set"];
const DELETES: &[&str] = &["del", "unlink"];
/// `admin` can drop every keyspace and, together with the other verbs, change users.
const ADMINISTERS: &[&str] =
    &["flushall", "flushdb", "select", "config|get", "config|set", "acl|setuser"];

/// The grants of the role that stores these rules.
pub(super) fn of(rules: &Rules) -> Result<Vec<RoleGrant>, Refusal> {
    check_overlaps(rules)?;
    let any = |names: &[&str]| named(names).any(|command| rules.allow(command));
    let when = |condition: bool, verbs: Verbs| if condition { verbs } else { Verbs::NONE };
    let reads = allows_class(rules, "@read", READS)?;
    let writes = allows_class(rules, "@write", WRITES)?;
    let for_reading = when(reads, Verbs::READ);
    let for_writing = when(writes, Verbs::WRITE)
        | when(any(DELETES), Verbs::DELETE)
        | when(writes && any(&["exec", "eval", "evalsha", "fcall"]), Verbs::TXN);
    let for_both = when(any(&["scan", "keys"]), Verbs::SCAN);
    let for_channels = when(any(&["subscribe", "psubscribe", "ssubscribe"]), Verbs::READ)
        | when(any(&["publish", "spublish"]), Verbs::WRITE);
    let for_cluster =
        when(administers(rules)?, Verbs::ADMIN) | when(any(&["info"]), Verbs::METRICS);

    // Without SELECT, a Redis user never leaves database 0.
    let keyspaces = format!("{KEYS_ONLY}{}", if any(&["select"]) { "*" } else { "default" });
    let on_keys = rules.keys.iter().map(|(prefix, flags)| {
        let verbs = when(flags.contains(Verbs::READ), for_reading)
            | when(flags.contains(Verbs::WRITE), for_writing);
        grant(&keyspaces, prefix, verbs | for_both)
    });
    let on_channels = rules.channels.iter().map(|prefix| grant(CHANNELS, prefix, for_channels));
    let on_cluster = grant(&format!("{KEYS_ONLY}*"), "", for_cluster);
    let grants = on_keys.chain(on_channels).chain([on_cluster]);
    let text = grant(RoleGrant::ACL_RULES, &rules.to_string(), Verbs::NONE);
    Ok([text].into_iter().chain(grants.filter(|grant| !grant.verbs.is_empty())).collect())
}

/// Whether the rules allow a category's verb: they must allow all of its `equivalents`, or none of its
/// commands on keys.
fn allows_class(rules: &Rules, category: &str, equivalents: &[&str]) -> Result<bool, Refusal> {
    let Some(missing) = named(equivalents).find(|command| !rules.allow(command)) else {
        return Ok(true);
    };
    let is_member = |command: &&Command| {
        !command.keys.is_empty()
            && !DELETES.contains(&command.name)
            && categories(command).any(|name| name == category)
    };
    let Some(allowed) = every_command().filter(is_member).find(|command| rules.allow(command))
    else {
        return Ok(false);
    };
    let rule = rules.deciding(missing).or_else(|| rules.deciding(allowed));
    let why = format!(
        "'{}' cannot be allowed without '{}', because one permission covers both; allow \
         +{category}, or at least +{}",
        allowed.name,
        missing.name,
        equivalents.join(" +")
    );
    Err(Refusal::new(rule.map(ToString::to_string).unwrap_or_default(), why))
}

/// Whether the rules make an administrator. If not, they must not ask for an administrator's command
/// by name.
fn administers(rules: &Rules) -> Result<bool, Refusal> {
    let has_all_keys = rules.keys.get("") == Some(&(Verbs::READ | Verbs::WRITE));
    if has_all_keys && named(ADMINISTERS).all(|command| rules.allow(command)) {
        return Ok(true);
    }
    let needs_admin = |command: &&Command| {
        matches!(
            command.name,
            "flushall" | "flushdb" | "config" | "slowlog" | "commandlog" | "debug"
        ) || matches!(need(command), Privilege::Insight | Privilege::Admin | Privilege::Everything)
    };
    let asking = every_command().filter(needs_admin).find_map(|command| {
        let rule = rules.deciding(command)?;
        (rule.allows && [command.name, "@admin"].contains(&&*rule.name)).then_some(rule)
    });
    let Some(rule) = asking else { return Ok(false) };
    let why = format!(
        "it needs the admin permission, which is granted only with ~* +{}",
        ADMINISTERS.join(" +")
    );
    Err(Refusal::new(rule, why))
}

/// Redis lets a command read and write a key only if one pattern allows both, while grants add up.
fn check_overlaps(rules: &Rules) -> Result<(), Refusal> {
    let with = |wanted: Verbs| {
        rules.keys.iter().filter(move |(_, flags)| **flags == wanted).map(|(prefix, _)| prefix)
    };
    for read in with(Verbs::READ) {
        for written in with(Verbs::WRITE) {
            let shorter = read.min(written);
            let longer = read.max(written);
            if longer.starts_with(shorter)
                && !with(Verbs::READ | Verbs::WRITE).any(|both| longer.starts_with(both))
            {
                let why = format!(
                    "it overlaps {}, and permissions add up; allow ~{longer}* if that is meant",
                    key_rule(read, Verbs::READ)
                );
                return Err(Refusal::new(key_rule(written, Verbs::WRITE), why));
            }
        }
    }
    Ok(())
}

fn named(names: &[&str]) -> impl Iterator<Item = &'static Command> {
    every_command().filter(|command| names.contains(&command.name))
}

fn grant(keyspaces: &str, prefix: &str, verbs: Verbs) -> RoleGrant {
    let verbs = verbs.to_string().split_whitespace().map(str::to_owned).collect();
    RoleGrant { keyspaces: keyspaces.to_owned(), prefix: prefix.to_owned(), verbs }
}
