//! Migrates the placeholders that a cluster below feature level 5 stored for a file's roles with Redis
//! ACL rules.
//!
//! A placeholder allows nothing and names the definition that it stands for. Only that placeholder is
//! replaced, so a removal or change of the role lasts.

use toml::{Table, Value};

use crate::editor::RoleGrant;
use crate::entries::{Entries, ROLE, value_fingerprint};

/// The only field of a role.
const GRANTS: &str = "grants";
/// The pseudo keyspace of a placeholder's only grant, which has no verbs.
const WITHHELD: &str = "@withheld";

/// Replaces the placeholders that stand for roles of the file.
pub(crate) fn release(merged: &mut Entries, file: &Entries) {
    for (name, role) in file.roles.iter().filter(|(_, role)| has_acl_rules(role)) {
        if merged.roles.get(name) == Some(&placeholder(name, role)) {
            merged.roles.insert(name.clone(), role.clone());
        }
    }
}

pub(crate) fn placeholder(name: &str, role: &Table) -> Table {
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
