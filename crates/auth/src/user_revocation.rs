//! The revocation of all credentials that were issued to a user up to some time.
//!
//! It is stored among the revoked token ids, as `tokens of NAME until SECONDS`, and its expiry tells its
//! kind. So it is merged, backed up and restored like them, and no edit of a file takes it back.

use std::collections::{BTreeMap, BTreeSet};

/// The expiry of a revocation that is never dropped for its age. That of a user covers only tokens.
pub(crate) const FOREVER_S: u64 = i64::MAX.unsigned_abs();
/// The expiry that marks a revocation which came with a user's removal. It covers certificates too.
pub(crate) const IMPLIED_S: u64 = FOREVER_S - 1;
/// The same for a deletion from a file, which may be undone. It applies while the user is absent.
pub(crate) const PROVISIONAL_S: u64 = FOREVER_S - 2;
/// The name in the floor: the revocation for all absent users, which replaces the evicted ones. No user
/// can have it.
pub(crate) const FLOOR: &str = "all absent users";
/// How many removals of absent users are kept, so that they cannot fill the replicated value.
const MAX_USERS: usize = 1024;

/// Ids and their expiry in seconds since 1970.
pub(crate) type Revoked = BTreeMap<String, u64>;

/// The entry that revokes a user's credentials up to and including a second.
pub(crate) fn id(user: &str, until_s: u64) -> String {
    format!("tokens of {user} until {until_s}")
}

/// The inverse of [`id`]; `None` for the id of a single token.
pub(crate) fn parse(id: &str) -> Option<(&str, u64)> {
    let (user, until_s) = id.strip_prefix("tokens of ")?.split_once(" until ")?;
    Some((user, until_s.parse().ok()?))
}

/// The revocations of one user: the last second that each covers, and its expiry.
pub(crate) fn of_user(revoked: &Revoked, user: &str) -> Vec<(u64, u64)> {
    let prefix = format!("tokens of {user} until ");
    let entries = revoked.range(prefix.clone()..);
    let entries = entries.map_while(|(id, expiry_s)| Some((id.strip_prefix(&prefix)?, *expiry_s)));
    entries.filter_map(|(until_s, expiry_s)| Some((until_s.parse().ok()?, expiry_s))).collect()
}

/// The id of a new revocation. It is later than the user's others whatever the clocks say, because a
/// token may be dated one second after those.
pub(crate) fn next_id(revoked: &Revoked, user: &str, now_s: u64) -> String {
    let earlier = of_user(revoked, user).into_iter().map(|(until_s, _)| until_s.saturating_add(1));
    id(user, earlier.fold(now_s, u64::max))
}

/// Keeps the latest revocation of each user and kind, and folds the oldest removals of absent users
/// into the [`FLOOR`].
pub(crate) fn compact(revoked: &mut Revoked, exists: impl Fn(&str) -> bool) {
    let parsed = revoked.iter().filter_map(|(id, expiry_s)| {
        parse(id).map(|(user, until_s)| (until_s, user, id, *expiry_s))
    });
    let mut covered = BTreeSet::new();
    let mut absent = 0;
    let mut floor_s = None;
    let mut dropped = BTreeSet::new();
    for (until_s, user, id, expiry_s) in BTreeSet::from_iter(parsed).into_iter().rev() {
        let is_latest = covered.insert((user, expiry_s));
        let is_absent = is_latest && user != FLOOR && is_removal(expiry_s) && !exists(user);
        absent += usize::from(is_absent);
        let is_folded = user == FLOOR || is_absent && absent > MAX_USERS;
        if is_folded {
            floor_s.get_or_insert(until_s);
        }
        if is_folded || !is_latest {
            dropped.insert(id.clone());
        }
    }
    revoked.retain(|id, _| !dropped.contains(id));
    revoked.extend(floor_s.map(|floor_s| (id(FLOOR, floor_s), IMPLIED_S)));
}

pub(crate) const fn is_removal(expiry_s: u64) -> bool {
    matches!(expiry_s, IMPLIED_S | PROVISIONAL_S)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_folds_old_absent_users_into_horizon() {
        let removed = (0..MAX_USERS).map(|n| (id(&format!("u{n}"), 100 + n as u64), IMPLIED_S));
        let mut revoked = Revoked::from_iter(removed);
        revoked.extend([
            ("an ordinary id".to_owned(), 5),
            (id("asked", 1), FOREVER_S),
            (id("u9", 1), FOREVER_S),
            (id("present", 1), IMPLIED_S),
            (id("present", 2), FOREVER_S),
            (id(FLOOR, 50), IMPLIED_S),
        ]);
        let compacted = |revoked: &Revoked| {
            let mut revoked = revoked.clone();
            compact(&mut revoked, |user| user == "present");
            revoked
        };
        assert_eq!(compacted(&revoked), revoked);
        revoked.extend([
            (id("u7", 9000), IMPLIED_S),
            (id("new", 9000), PROVISIONAL_S),
            (id("asked", 2), FOREVER_S),
        ]);
        let mut expected = revoked.clone();
        for dropped in [id("u0", 100), id("u7", 107), id("asked", 1), id(FLOOR, 50)] {
            expected.remove(&dropped).unwrap();
        }
        expected.insert(id(FLOOR, 100), IMPLIED_S);
        assert_eq!(compacted(&revoked), expected);
    }
}
