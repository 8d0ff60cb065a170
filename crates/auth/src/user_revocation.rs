//! The revocation of all tokens that were issued to a user up to some time.
//!
//! It is stored among the revoked token ids, as `tokens of NAME until SECONDS`. So it is merged, backed
//! up and restored like them, and no edit of a file takes it back.

use std::collections::BTreeSet;

/// The expiry of a revocation that is never dropped for its age.
pub(crate) const FOREVER_S: u64 = i64::MAX.unsigned_abs();
/// The expiry that marks a revocation which came with a user's removal, and was not asked for by name.
pub(crate) const IMPLIED_S: u64 = FOREVER_S - 1;
/// How many implied revocations of absent users are kept, so that they cannot fill the replicated value.
const MAX_USERS: usize = 1024;

/// The entry that revokes a user's tokens up to and including a second.
pub(crate) fn id(user: &str, until_s: u64) -> String {
    format!("tokens of {user} until {until_s}")
}

/// The inverse of [`id`]; `None` for the id of a single token.
pub(crate) fn parse(id: &str) -> Option<(&str, u64)> {
    let (user, until_s) = id.strip_prefix("tokens of ")?.split_once(" until ")?;
    Some((user, until_s.parse().ok()?))
}

/// The entries to drop, given each with its expiry: those that a later one covers, and the oldest implied
/// ones of absent users. If such a name is used again, its tombstone renews the revocation.
pub(crate) fn obsolete<'a>(
    entries: impl Iterator<Item = (&'a str, u64)>,
    exists: impl Fn(&str) -> bool,
) -> BTreeSet<String> {
    let parsed = entries.filter_map(|(id, expiry_s)| {
        parse(id).map(|(user, until_s)| (until_s, user, id, expiry_s == IMPLIED_S))
    });
    let mut covered = BTreeSet::new();
    let mut covered_for_good = BTreeSet::new();
    let mut absent = 0;
    let mut dropped = BTreeSet::new();
    for (_, user, id, is_implied) in BTreeSet::from_iter(parsed).into_iter().rev() {
        let is_latest = covered.insert(user);
        let is_kept = if !is_implied {
            covered_for_good.insert(user)
        } else if is_latest && !exists(user) {
            absent += 1;
            absent <= MAX_USERS
        } else {
            is_latest
        };
        if !is_kept {
            dropped.insert(id.to_owned());
        }
    }
    dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_implied_revocations_of_absent_users_make_room() {
        let removed = (0..MAX_USERS).map(|n| (id(&format!("u{n}"), 100 + n as u64), IMPLIED_S));
        let mut entries = Vec::from_iter(removed);
        entries.extend([
            ("an ordinary id".to_owned(), 5),
            (id("asked", 1), FOREVER_S),
            (id("u9", 1), FOREVER_S),
            (id("present", 1), IMPLIED_S),
        ]);
        let dropped = |entries: &[(String, u64)]| {
            let entries = entries.iter().map(|(id, expiry_s)| (id.as_str(), *expiry_s));
            obsolete(entries, |user| user == "present")
        };
        assert!(dropped(&entries).is_empty());
        entries.extend([
            (id("u7", 9000), IMPLIED_S),
            (id("new", 9000), IMPLIED_S),
            (id("asked", 2), FOREVER_S),
        ]);
        assert_eq!(dropped(&entries), [id("u0", 100), id("u7", 107), id("asked", 1)].into());
    }
}
