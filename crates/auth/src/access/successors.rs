//! Keeps the tokens and certificates of a removed user from working on, or passing to a new user of the
//! same name.
//!
//! Commands revoke them when they remove the user. Deleting its lines from a file may be undone, so that
//! revocation is provisional until the name is used again.

use toml::Table;

use super::{Access, CREATED, MAX_TOMBSTONES, credential};
use crate::entries::USER;
use crate::user_revocation::{self, FLOOR, IMPLIED_S, PROVISIONAL_S, id, next_id, of_user};

/// A `created` before 2020 is a counter, not a time.
const EARLIEST_S: u64 = 1_577_836_800;

impl Access {
    /// Revokes the credentials of each user that is gone since `before`, or has a successor here.
    pub fn revoke_predecessors(&mut self, before: &Access, now_s: u64) {
        let users = &self.entries.users;
        let revoked = &mut self.entries.revoked;
        let unchanged = revoked.clone();
        for name in before.entries.users.keys().filter(|name| !users.contains_key(*name)) {
            let known = of_user(&before.entries.revoked, name);
            let is_new_removal =
                |entry: &(u64, u64)| entry.1 == IMPLIED_S && !known.contains(entry);
            if !of_user(revoked, name).iter().any(is_new_removal) {
                revoked.insert(next_id(revoked, name, now_s), PROVISIONAL_S);
            }
        }
        for (name, row) in users {
            let has_predecessor = if let Some(old) = before.entries.users.get(name) {
                row.contains_key(CREATED) && row.get(CREATED) != old.get(CREATED)
            } else {
                let offered = credential(name, row);
                let mut tombstones = before.tombstones.iter();
                let is_undo = tombstones.any(|old| old.credential == offered && old.file.is_some());
                for (until_s, expiry_s) in of_user(revoked, name) {
                    if expiry_s == PROVISIONAL_S {
                        revoked.remove(&id(name, until_s));
                        revoked.extend((!is_undo).then(|| (id(name, until_s), IMPLIED_S)));
                    }
                }
                !is_undo && before.has_tombstone(USER, name)
            };
            if has_predecessor {
                // A token of the same second may be the new user's own.
                let created_s = created_s(row).filter(|s| (EARLIEST_S..=now_s).contains(s));
                let until_s = created_s.unwrap_or(now_s).saturating_sub(1);
                revoked.entry(id(name, until_s)).or_insert(IMPLIED_S);
            }
        }
        self.pass_on_floor(before);
        let users = &self.entries.users;
        if self.entries.revoked != unchanged {
            user_revocation::compact(&mut self.entries.revoked, |user| users.contains_key(user));
        }
    }

    /// The floor covers only absent users, so a new one whose name it may stand for gets a copy.
    pub fn pass_on_floor(&mut self, before: &Access) {
        let Some((floor_s, _)) = of_user(&before.entries.revoked, FLOOR).into_iter().max() else {
            return;
        };
        for name in self.entries.users.keys() {
            if !before.entries.users.contains_key(name) && before.may_have_removed(USER, name) {
                self.entries.revoked.entry(id(name, floor_s)).or_insert(IMPLIED_S);
            }
        }
    }

    /// Whether an absent user was created before a removal of its name whose tombstone may have been dropped.
    pub(super) fn predates_forgotten_removal(&self, name: &str, row: &Table) -> bool {
        if self.tombstones.len() < MAX_TOMBSTONES || self.entries.users.contains_key(name) {
            return false;
        }
        let mut removals =
            [name, FLOOR].into_iter().flat_map(|one| of_user(&self.entries.revoked, one));
        removals.any(|(until_s, _)| created_s(row).is_none_or(|created_s| created_s < until_s))
    }
}

fn created_s(row: &Table) -> Option<u64> {
    Some(u64::try_from(row.get(CREATED)?.as_integer()?).ok()? / 1000)
}
