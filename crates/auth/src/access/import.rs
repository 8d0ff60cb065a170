//! The import of a users file into the cluster's users. Nothing ever goes the other way.
//!
//! The cluster keeps fingerprints of each member's file as last imported, its *baseline*, and applies
//! only the difference between the two. A file without a baseline seeds: it adds the entries that the
//! cluster has never had.

use std::sync::Arc;

use kvorum_core::NodeId;
use toml::{Table, Value};

use super::{
    Access, Baseline, CREATED, FileId, MAX_TOMBSTONES, OLD_PASSWORD, PASSWORD, credential,
    passwords,
};
use crate::entries::{
    Entries, Fingerprint, REVOCATION, ROLE, USER, fingerprint, value_fingerprint,
};

/// A node's users file.
#[derive(Clone, Debug, Default)]
pub(crate) struct UsersFile {
    pub id: FileId,
    /// Its absolute path. A member's baseline counts only for the path that it was made from.
    pub path: String,
    pub entries: Entries,
    /// Its entries at startup or when last imported. They stand in for a missing baseline.
    pub previous: Entries,
    /// Whether an import of it has been committed since startup.
    pub is_imported: bool,
    /// It has been blank since the last import. What it lacks now was lost with that, not removed.
    pub was_emptied: bool,
}

/// Marks a baseline that has the fingerprint of its path. One that an earlier release has stored does not.
const PATH: &str = "path";

impl UsersFile {
    fn baseline_of(&self, entries: &Entries) -> Baseline {
        let mut baseline = entries.fingerprints();
        baseline.extend([fingerprint(&[PATH]), fingerprint(&[PATH, &self.path])]);
        baseline.extend(entries.rows().flat_map(|(kind, name, row)| permissions(kind, name, row)));
        baseline
    }

    /// The empty baseline is that of a member without a file.
    fn continues(&self, baseline: &Baseline) -> bool {
        let has_own_path = baseline.contains(&fingerprint(&[PATH, &self.path]));
        !baseline.is_empty() && (has_own_path || !has_path(baseline))
    }
}

impl Access {
    /// Applies the edits of a file. A gateway has no lasting `node` id, and so no baseline of its own.
    /// A new revocation drops those of tokens that expired before `expired_s`.
    pub fn import(&mut self, file: &UsersFile, node: Option<NodeId>, expired_s: u64) {
        let shared = self.files.values().find(|(id, _)| *id == file.id);
        let known = shared
            .or_else(|| self.files.get(&node?))
            .filter(|(_, baseline)| file.continues(baseline));
        let baseline = match known {
            Some((_, baseline))
                if file.is_imported || !self.is_old_copy(&file.previous, baseline) =>
            {
                Arc::clone(baseline)
            }
            _ => {
                self.replace(self.seeded(&file.previous), Some(file.id));
                Arc::new(file.baseline_of(&file.previous))
            }
        };
        self.replace(self.with_edits(file, &baseline, expired_s), Some(file.id));
        let imported = (file.id, Arc::new(file.baseline_of(&file.entries)));
        for known in self.files.values_mut().filter(|(id, _)| *id == file.id) {
            known.clone_from(&imported);
        }
        self.files.extend(node.map(|node| (node, imported)));
    }

    /// The entries, and those of a file that the cluster has never had.
    fn seeded(&self, file: &Entries) -> Entries {
        let mut entries = self.entries.clone();
        for (kind, name, row) in file.rows() {
            if entries.row(kind, name).is_none() && !self.may_have_removed(kind, name) {
                entries.section(kind).insert(name.to_owned(), row.clone());
            }
        }
        for (id, until_s) in &file.revoked {
            entries.revoked.entry(id.clone()).or_insert(*until_s);
        }
        entries.drop_unknown_roles();
        entries
    }

    /// The entries with each field in which a file differs from its baseline.
    fn with_edits(&self, file: &UsersFile, baseline: &Baseline, expired_s: u64) -> Entries {
        let had = |parts: &[&str]| baseline.contains(&fingerprint(parts));
        let mut entries = self.entries.clone();
        // A bare `[users]` is the way to say that the file was emptied on purpose.
        if !file.was_emptied || file.entries == Entries::default() {
            for kind in [USER, ROLE] {
                entries.section(kind).retain(|name, _| {
                    file.entries.row(kind, name).is_some() || !had(&[kind, name])
                });
            }
        }
        for (kind, name, row) in file.entries.rows() {
            let mut edits = row.clone();
            edits.retain(|field, value| {
                !baseline.contains(&value_fingerprint(kind, name, field, Some(value)))
            });
            let is_fresh = || {
                has_new_credential(name, row, baseline)
                    && !self.is_retired(name, row, Some(file.id))
            };
            if let Some(current) = entries.section(kind).get_mut(name) {
                let password = current.get(PASSWORD).cloned();
                edits.retain(|field, _| field != PASSWORD || is_fresh());
                // An edit replaces a whole list, but what it merely repeats may have been revoked since.
                let held = permissions(kind, name, current);
                retain_permissions(kind, name, &mut edits, |one| {
                    held.contains(&one) || !baseline.contains(&one)
                });
                current.retain(|field, _| row.contains_key(field) || !had(&[kind, name, field]));
                current.extend(edits);
                // As through the cluster, a new password ends a rotation.
                if current.get(PASSWORD) != password.as_ref() && !row.contains_key(OLD_PASSWORD) {
                    current.remove(OLD_PASSWORD);
                }
            } else if (kind == USER && is_fresh()) || (kind == ROLE && !edits.is_empty()) {
                entries.section(kind).insert(name.to_owned(), row.clone());
            }
        }
        for (name, row) in &mut entries.users {
            if self.has_retired_old_password(name, row) {
                // The password to keep is the one that the user's clients have now.
                let in_force = self.entries.users.get(name).and_then(|row| row.get(PASSWORD));
                match in_force.filter(|hash| row.get(PASSWORD) != Some(hash)) {
                    Some(hash) => row.insert(OLD_PASSWORD.to_owned(), hash.clone()),
                    None => row.remove(OLD_PASSWORD),
                };
            }
        }
        let revoked = &file.entries.revoked;
        if revoked.keys().any(|id| !had(&[REVOCATION, id])) {
            entries.revoked.retain(|_, until_s| *until_s >= expired_s);
            for (id, until_s) in revoked {
                let known_s = entries.revoked.entry(id.clone()).or_default();
                *known_s = (*known_s).max(*until_s);
            }
        }
        entries.drop_unknown_roles();
        entries
    }

    /// Whether a file has gone back to a retired credential, as one from a backup or an image does.
    fn is_old_copy(&self, file: &Entries, baseline: &Baseline) -> bool {
        let mut users = file.users.iter();
        users.any(|(name, row)| {
            has_new_credential(name, row, baseline) && self.is_retired(name, row, None)
        })
    }

    /// The tombstones made by the file `undoing` do not count.
    fn is_retired(&self, name: &str, row: &Table, undoing: Option<FileId>) -> bool {
        let offered = credential(name, row);
        if self.entries.users.get(name).is_some_and(|row| credential(name, row) == offered) {
            return false;
        }
        if let Some(tombstone) = self.tombstones.iter().find(|old| old.credential == offered) {
            return undoing.is_none() || tombstone.file != undoing;
        }
        if self.may_be_forgotten_password(name, row) || self.predates_forgotten_removal(name, row) {
            return true;
        }
        // Another node's file may hold the old password under a salt that was never in force.
        self.has_tombstone(USER, name)
            && self.files.values().any(|(_, baseline)| baseline.contains(&offered))
    }

    /// A rotation that begins in an outdated file would keep a password that is no longer in force.
    fn has_retired_old_password(&self, name: &str, row: &Table) -> bool {
        let Some(hash) = row.get(OLD_PASSWORD) else { return false };
        let mut in_force = self.entries.users.get(name).into_iter().flat_map(passwords);
        let as_password = Table::from_iter([(PASSWORD.to_owned(), hash.clone())]);
        !in_force.any(|own| own == hash) && self.is_retired(name, &as_password, None)
    }

    /// A hash carries no time. So once tombstones have been dropped, one that is offered for an existing
    /// user cannot be told from a password that the user has replaced.
    fn may_be_forgotten_password(&self, name: &str, row: &Table) -> bool {
        self.tombstones.len() >= MAX_TOMBSTONES
            && row.contains_key(PASSWORD)
            && self.entries.users.contains_key(name)
    }
}

pub(super) fn has_path(baseline: &Baseline) -> bool {
    baseline.contains(&fingerprint(&[PATH]))
}

fn has_new_credential(name: &str, row: &Table, baseline: &Baseline) -> bool {
    let has_one = row.contains_key(PASSWORD) || row.contains_key(CREATED);
    !baseline.contains(&if has_one { credential(name, row) } else { fingerprint(&[USER, name]) })
}

/// The fingerprint of each role of a user, or of each verb in each grant of a role.
fn permissions(kind: &str, name: &str, row: &Table) -> Baseline {
    let mut all = Baseline::new();
    retain_permissions(kind, name, &mut row.clone(), |one| all.insert(one));
    all
}

fn retain_permissions(
    kind: &str,
    name: &str,
    row: &mut Table,
    mut keeps: impl FnMut(Fingerprint) -> bool,
) {
    let text = |value: Option<&Value>| value.and_then(Value::as_str).unwrap_or_default().to_owned();
    let mut retain = |list: Option<&mut Value>, keyspaces: &str, prefix: &str| {
        if let Some(list) = list.and_then(Value::as_array_mut) {
            list.retain(|one| {
                keeps(fingerprint(&[kind, name, keyspaces, prefix, &text(Some(one))]))
            });
        }
    };
    retain(row.get_mut("roles"), "", "");
    for grant in row.get_mut("grants").and_then(Value::as_array_mut).into_iter().flatten() {
        let keyspaces = text(grant.get("keyspaces"));
        let prefix = text(grant.get("prefix"));
        retain(grant.get_mut("verbs"), &keyspaces, &prefix);
    }
}
