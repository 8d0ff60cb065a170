//! The content of a users file without its formatting, and fingerprints to detect edits of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use toml::{Table, Value};

use crate::policy::{Fault, Policy, is_built_in};

/// Users, roles and revocations. `Debug` shows none of them.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entries {
    pub users: BTreeMap<String, Table>,
    pub roles: BTreeMap<String, Table>,
    /// Token ids, and their expiry in seconds since 1970.
    pub revoked: BTreeMap<String, u64>,
}

/// A truncated SHA-256. Fingerprints are stored, so their inputs are part of the format.
pub(crate) type Fingerprint = u64;

/// The kind of an entry, in fingerprints and messages.
pub(crate) const USER: &str = "user";
pub(crate) const ROLE: &str = "role";
pub(crate) const REVOCATION: &str = "revocation";

impl Entries {
    /// Parses and validates the text of a users file.
    pub fn parse(text: &str) -> Result<Entries, Fault> {
        Policy::parse(text)?;
        toml::from_str(text).map_err(|error| Fault { line: 1, why: error.message().to_owned() })
    }

    /// The canonical text.
    pub fn text(&self) -> String {
        let text = toml::to_string(self);
        assert!(text.is_ok(), "values that were read from TOML can be written as TOML");
        text.unwrap_or_default()
    }

    /// All users and roles: kind, name and fields.
    pub fn rows(&self) -> impl Iterator<Item = (&'static str, &str, &Table)> {
        let users = self.users.iter().map(|(name, row)| (USER, name.as_str(), row));
        users.chain(self.roles.iter().map(|(name, row)| (ROLE, name.as_str(), row)))
    }

    /// The fields of a user or role.
    pub fn row(&self, kind: &str, name: &str) -> Option<&Table> {
        if kind == USER { self.users.get(name) } else { self.roles.get(name) }
    }

    /// The users or the roles.
    pub fn section(&mut self, kind: &str) -> &mut BTreeMap<String, Table> {
        if kind == USER { &mut self.users } else { &mut self.roles }
    }

    /// The fingerprints of every entry, field name and field value.
    pub fn fingerprints(&self) -> BTreeSet<Fingerprint> {
        let mut all: BTreeSet<_> =
            self.revoked.keys().map(|id| fingerprint(&[REVOCATION, id])).collect();
        for (kind, name, row) in self.rows() {
            all.insert(fingerprint(&[kind, name]));
            for (field, value) in row {
                all.insert(fingerprint(&[kind, name, field]));
                all.insert(value_fingerprint(kind, name, field, Some(value)));
            }
        }
        all
    }

    /// Whether some user has two passwords.
    pub fn has_old_passwords(&self) -> bool {
        self.users.values().any(|row| row.contains_key(crate::access::OLD_PASSWORD))
    }

    /// Takes roles that do not exist away from their users.
    pub fn drop_unknown_roles(&mut self) {
        let exists = |role: &str| is_built_in(role) || self.roles.contains_key(role);
        for roles in self.users.values_mut().filter_map(|row| row.get_mut("roles")?.as_array_mut())
        {
            roles.retain(|role| role.as_str().is_some_and(exists));
        }
    }

    /// Whether both have a user, and it was not created anew in between.
    pub fn is_same_user(&self, other: &Entries, name: &str) -> bool {
        let rows = self.users.get(name).zip(other.users.get(name));
        rows.is_some_and(|(one, other)| one.get("created") == other.get("created"))
    }

    /// Names the users and roles that `other` lacks or defines differently.
    pub fn differences(&self, other: &Entries) -> BTreeSet<String> {
        let rows = self.rows().filter(|(kind, name, row)| other.row(kind, name) != Some(row));
        rows.map(|(kind, name, _)| format!("{kind} {name}")).collect()
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entries").finish_non_exhaustive()
    }
}

pub(crate) fn fingerprint(parts: &[&str]) -> Fingerprint {
    let digest = Sha256::digest(parts.join("\0"));
    digest.iter().take(8).fold(0, |high, byte| high << 8 | u64::from(*byte))
}

pub(crate) fn value_fingerprint(
    kind: &str,
    name: &str,
    field: &str,
    value: Option<&Value>,
) -> Fingerprint {
    // Compact JSON has one spelling per value; that of TOML may change with the library.
    fingerprint(&[kind, name, field, &serde_json::to_string(&value).unwrap_or_default()])
}
