//! Keeps the tokens of a removed user from passing to a new user of the same name.
//!
//! Commands revoke them when they remove the user. Deleting its lines from a file does not, because that
//! edit may be undone; then they are revoked when the name is used again.

use super::{Access, CREATED, credential};
use crate::entries::USER;
use crate::user_revocation::{self, IMPLIED_S};

/// A `created` before 2020 is a counter, not a time.
const EARLIEST_S: u64 = 1_577_836_800;

impl Access {
    /// Revokes the earlier tokens of each user that `before` had removed and that is here anew.
    pub fn revoke_predecessors(&mut self, before: &Access, now_s: u64) {
        for (name, row) in &self.entries.users {
            if before.entries.users.contains_key(name) || !before.has_tombstone(USER, name) {
                continue;
            }
            let offered = credential(name, row);
            if before.tombstones.iter().any(|old| old.credential == offered && old.file.is_some()) {
                continue;
            }
            let created_ms = row.get(CREATED).and_then(|ms| u64::try_from(ms.as_integer()?).ok());
            let created_s =
                created_ms.map(|ms| ms / 1000).filter(|s| (EARLIEST_S..=now_s).contains(s));
            // A token of the same second may be the new user's own.
            let id = user_revocation::id(name, created_s.unwrap_or(now_s).saturating_sub(1));
            let revoked = &mut self.entries.revoked;
            revoked.entry(id).or_insert(IMPLIED_S);
            let entries = revoked.iter().map(|(id, expiry_s)| (id.as_str(), *expiry_s));
            let obsolete =
                user_revocation::obsolete(entries, |user| self.entries.users.contains_key(user));
            revoked.retain(|id, _| !obsolete.contains(id));
        }
    }
}
