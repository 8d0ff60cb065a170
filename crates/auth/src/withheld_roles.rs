//! Keeps a file's roles with Redis ACL rules from old nodes, which would honour the grants and ignore
//! the rules.
//!
//! The cluster gets a placeholder that allows nothing and names the definition that it stands for. Only
//! that placeholder is replaced when the feature level rises, so a removal or change of the role lasts.

use toml::{Table, Value};

use crate::editor::RoleGrant;
use crate::entries::{Entries, ROLE, value_fingerprint};

/// The only field of a role.
const GRANTS: &str = "grants";
/// The pseudo keyspace of a placeholder's only grant, which has no verbs.
const WITHHELD: &str = "@withheld";

/// Puts placeholders in place of the roles with rules that are not `committed` already.
pub(crate) fn withhold(merged: &mut Entries, committed: &Entries) {
    for (name, role) in &mut merged.roles {
        if has_acl_rules(role) && committed.roles.get(name) != Some(role) {
            *role = placeholder(name, role);
        }
    }
}

/// Replaces the placeholders that stand for roles of the file.
pub(crate) fn release(merged: &mut Entries, file: &Entries) {
    let released = withheld(merged, file).map(|(name, role)| (name.clone(), role.clone()));
    let released = Vec::from_iter(released);
    merged.roles.extend(released);
}

/// The roles of the file for which `merged` has a placeholder.
pub(crate) fn withheld<'a>(
    merged: &'a Entries,
    file: &'a Entries,
) -> impl Iterator<Item = (&'a String, &'a Table)> {
    file.roles.iter().filter(|(name, role)| {
        has_acl_rules(role) && merged.roles.get(*name) == Some(&placeholder(name, role))
    })
}

fn placeholder(name: &str, role: &Table) -> Table {
    let definition = value_fingerprint(ROLE, name, GRANTS, role.get(GRANTS));
    let grant = Table::from_iter([
        ("keyspaces".to_owned(), WITHHELD.into()),
        ("prefix".to_owned(), format!("{definition:016x}").into()),
        ("verbs".to_owned(), Value::Array(Vec::new())),
    ]);
    Table::from_iter([(GRANTS.to_owned(), vec![grant].into())])
}

fn has_acl_rules(role: &Table) -> bool {
    let mut grants = role.get(GRANTS).and_then(Value::as_array).into_iter().flatten();
    grants.any(|grant| grant.get("keyspaces").and_then(Value::as_str) == Some(RoleGrant::ACL_RULES))
}
