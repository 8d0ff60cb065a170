//! The merge of a backup's users into those of a cluster.
//!
//! **Invariant:** unless the operator asks for it, a restore adds only users and roles that the cluster
//! has never had. Whatever the cluster has, or has removed, is a later word than the backup.

use bytes::Bytes;
use kvorum_core::{Error, Outcome};

use crate::access::Access;
use crate::entries::{Entries, USER};
use crate::user_revocation;

/// What a restore does to users and roles. Each is named with its kind: `user ann`. It holds password
/// hashes, and so has no `Debug`.
#[derive(Default)]
pub struct UsersRestore {
    /// The cluster's users afterwards, in the stored format; `None` if they stay as they are.
    pub merged: Option<Bytes>,
    /// The backup without the entries that are left out, in the stored format.
    pub selection: Bytes,
    /// New to the cluster.
    pub added: Vec<String>,
    /// Changed or removed in the cluster, and restored on request.
    pub reverted: Vec<String>,
    /// Changed or removed in the cluster, and left so.
    skipped: Vec<String>,
    /// Left alone, so that a restore cannot lock its operator out.
    own: Vec<String>,
}

impl UsersRestore {
    /// Merges the users, roles and revocations of `backup` into `current`, both in the stored format.
    /// With `overwrite`, the backup wins over later changes, except for `caller` and its roles.
    ///
    /// # Errors
    /// [`Error::Invalid`] if either is unreadable, or the result too large.
    pub fn plan(
        current: &Bytes,
        backup: &Bytes,
        overwrite: bool,
        caller: Option<&str>,
    ) -> Outcome<UsersRestore> {
        let mut plan = UsersRestore::default();
        if backup.is_empty() {
            return Ok(plan);
        }
        let cluster = decode("cluster's", current)?;
        let backup = decode("backup's", backup)?;
        let present = cluster.entries();
        let own_roles = caller.and_then(|name| present.users.get(name)?.get("roles")?.as_array());
        let is_own = |kind, name| match kind {
            USER => caller == Some(name),
            _ => own_roles.into_iter().flatten().any(|role| role.as_str() == Some(name)),
        };
        let mut merged = present.clone();
        let mut selection = backup.entries().clone();
        for (kind, name, row) in backup.entries().rows() {
            let existing = present.row(kind, name);
            if existing == Some(row) {
                continue;
            }
            let is_new = existing.is_none() && !cluster.may_have_removed(kind, name);
            let (names, is_restored) = if is_new {
                (&mut plan.added, true)
            } else if !overwrite {
                (&mut plan.skipped, false)
            } else if existing.is_some() && is_own(kind, name) {
                (&mut plan.own, false)
            } else {
                (&mut plan.reverted, true)
            };
            names.push(format!("{kind} {name}"));
            match (is_restored, existing) {
                (true, _) => merged.section(kind).insert(name.to_owned(), row.clone()),
                // Restored users may have this role.
                (false, Some(row)) if kind != USER => {
                    selection.section(kind).insert(name.to_owned(), row.clone())
                }
                (false, _) => selection.section(kind).remove(name),
            };
        }
        // The backup's cluster may have removed a namesake of the caller after the caller's token was issued.
        selection.revoked.retain(|id, _| {
            user_revocation::parse(id).is_none_or(|(user, _)| caller != Some(user))
        });
        for (id, until_s) in &selection.revoked {
            let known_s = merged.revoked.entry(id.clone()).or_default();
            *known_s = (*known_s).max(*until_s);
        }
        let mut selected = Access::default();
        selected.replace(validated(selection)?, None);
        if selected.has_old_passwords() {
            selected.upgrade();
        }
        selected.inherit_tombstones(&backup);
        plan.selection = selected.encode()?;
        let mut access = cluster.clone();
        access.replace(validated(merged)?, None);
        if access.has_old_passwords() {
            // A cluster below feature level 6 refuses the result.
            access.upgrade();
        }
        access.pass_on_floor(&cluster);
        access.inherit_tombstones(&backup);
        plan.merged = (access != cluster).then(|| access.encode()).transpose()?;
        Ok(plan)
    }

    /// Notes for the operator on what is restored.
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let own = "kept unchanged, because you are logged in with them";
        let lists = [
            note("restored", &self.added),
            note("set back to the backup", &self.reverted),
            note(own, &self.own),
            self.note_on_skipped(),
        ];
        lists.into_iter().flatten().collect()
    }

    /// The note on the users and roles that the cluster has a later word on, if there are any.
    #[must_use]
    pub fn note_on_skipped(&self) -> Option<String> {
        let what = "not restored, because the cluster has changed or removed them (--users overrides that)";
        note(what, &self.skipped)
    }
}

fn decode(whose: &str, bytes: &Bytes) -> Outcome<Access> {
    Access::decode(bytes.clone())
        .map_err(|error| Error::invalid(format!("the {whose} users are unreadable: {error}")))
}

/// A node that cannot read the users stops.
fn validated(mut entries: Entries) -> Outcome<Entries> {
    entries.drop_unknown_roles();
    Entries::parse(&entries.text()).map_err(|fault| Error::invalid(fault.why))
}

fn note(what: &str, names: &[String]) -> Option<String> {
    Some(match names.split_at_checked(20) {
        _ if names.is_empty() => return None,
        Some((first, rest @ [_, ..])) => {
            format!("{what}: {} and {} more", first.join(", "), rest.len())
        }
        _ => format!("{what}: {}", names.join(", ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const CURRENT: &str = "users.me.roles = ['mine']\nusers.ann.roles = ['metrics']\n\
        users.eva.roles = []\nroles.mine.grants = []\nrevoked = { a = 5, b = 9 }";
    const BACKUP: &str = "users.me.roles = []\nusers.ann.roles = ['admin']\n\
        users.bob.roles = ['mine']\nrevoked = { b = 7, c = 8 }\n\
        roles.mine.grants = [{ keyspaces = '*', prefix = '', verbs = ['read'] }]";

    fn stored(text: &str) -> Bytes {
        let mut access = Access::default();
        access.replace(Entries::parse(text).unwrap(), None);
        access.encode().unwrap()
    }

    fn entries(stored: &Bytes) -> String {
        Access::decode(stored.clone()).unwrap().entries().text()
    }

    /// `BACKUP` after the removal of `bob` and of the role `mine`.
    fn after_removals() -> Bytes {
        let mut access = Access::decode(stored(BACKUP)).unwrap();
        access.replace(Entries::parse("users.me.roles = []").unwrap(), None);
        access.encode().unwrap()
    }

    #[test]
    fn removed_namesake_does_not_revoke_caller_tokens() {
        let revoked = |users: &[&str]| {
            let ids = users
                .iter()
                .map(|user| format!("revoked.'{}' = 1\n", user_revocation::id(user, 7)));
            ids.collect::<String>()
        };
        let current = "users.me.roles = []\n";
        let backup = stored(&revoked(&["me", "eve"]));
        let plan = UsersRestore::plan(&stored(current), &backup, true, Some("me")).unwrap();
        let expected = stored(&format!("{current}{}", revoked(&["eve"])));
        assert_eq!(entries(&plan.merged.unwrap()), entries(&expected));
    }

    #[test]
    fn overwrite_is_opt_in_and_spares_caller() {
        for (overwrite, ann, kept) in [
            (false, "metrics", "overrides that): user ann, user me, role mine"),
            (true, "admin", "logged in with them: user me, role mine"),
        ] {
            let restore =
                |to| UsersRestore::plan(to, &stored(BACKUP), overwrite, Some("me")).unwrap();
            let current = stored(CURRENT);
            let plan = restore(&current);
            let notes = plan.notes();
            let merged = plan.merged.unwrap();
            let expected = CURRENT.replace("metrics", ann).replace("b = 9", "b = 9, c = 8");
            let expected = Entries::parse(&format!("{expected}\nusers.bob.roles = ['mine']"));
            assert_eq!(entries(&merged), expected.unwrap().text());
            assert_eq!(plan.added, ["user bob"]);
            assert!(notes.last().unwrap().ends_with(kept), "{notes:?}");
            assert_eq!(restore(&merged).merged, None);
        }
    }

    #[test]
    fn removed_users_and_roles_return_only_on_request() {
        let plan = |overwrite| {
            UsersRestore::plan(&after_removals(), &stored(BACKUP), overwrite, None).unwrap()
        };
        let removed = ["user ann", "user bob", "role mine"];
        assert_eq!(plan(false).skipped, removed);
        assert!(!entries(&plan(false).merged.unwrap()).contains("ann"));
        assert_eq!(plan(true).reverted, removed);
        assert_eq!(entries(&plan(true).merged.unwrap()), entries(&stored(BACKUP)));
    }

    #[test]
    fn selection_revives_nothing_even_with_overwrite() {
        for current in [stored(CURRENT), after_removals()] {
            let plan = UsersRestore::plan(&current, &stored(BACKUP), false, None).unwrap();
            let forced = UsersRestore::plan(&current, &plan.selection, true, None).unwrap();
            assert_eq!(forced.merged, plan.merged);
        }
    }

    #[test]
    fn new_cluster_inherits_backup_tombstones() {
        let first = UsersRestore::plan(&Bytes::new(), &after_removals(), false, None).unwrap();
        let second = UsersRestore::plan(&first.merged.unwrap(), &stored(BACKUP), false, None);
        assert_eq!(second.unwrap().added, [""; 0]);
    }

    #[test]
    fn adds_nobody_by_default_after_tombstone_gc() {
        let mut access = Access::decode(after_removals()).unwrap();
        let many: Vec<_> = (0..8192).map(|number| format!("users.u{number}.roles = []")).collect();
        access.replace(Entries::parse(&many.join("\n")).unwrap(), None);
        access.replace(Entries::default(), None);
        let plan = UsersRestore::plan(&access.encode().unwrap(), &stored(BACKUP), false, None);
        assert_eq!(plan.unwrap().added, [""; 0]);
    }

    #[test]
    fn empty_backup_is_noop_and_corrupt_is_rejected() {
        let restore = |backup| UsersRestore::plan(&stored(CURRENT), &backup, true, None);
        let plan = restore(Bytes::new()).unwrap();
        assert_eq!((plan.notes(), plan.merged), (Vec::new(), None));
        assert!(
            restore(stored(BACKUP).slice(..20)).err().unwrap().to_string().contains("backup's")
        );
    }
}
