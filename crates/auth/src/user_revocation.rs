//! The revocation of all tokens that were issued to a user up to some time.
//!
//! It is stored among the revoked token ids, as `tokens of NAME until SECONDS`. So it is merged, backed
//! up and restored like them, and no edit of a file takes it back.

use std::collections::BTreeSet;

/// The expiry of a revocation that is never dropped for its age.
pub(crate) const FOREVER_S: u64 = i64::MAX.unsigned_abs();
/// How many users' revocations are kept, so that they cannot fill the replicated value.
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

/// The entries to drop: those that a later one of the same user covers, and the oldest beyond the limit.
pub(crate) fn obsolete<'a>(ids: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let parsed = ids.filter_map(|id| parse(id).map(|(user, until_s)| (until_s, user, id)));
    let mut kept = BTreeSet::new();
    let newest_first = BTreeSet::from_iter(parsed).into_iter().rev();
    let dropped =
        newest_first.filter(|(_, user, _)| kept.len() >= MAX_USERS || !kept.insert(*user));
    dropped.map(|(_, _, id)| id.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_revocation_of_each_of_the_latest_users_is_kept() {
        let mut ids = Vec::from_iter((0..MAX_USERS).map(|n| id(&format!("u{n}"), 100 + n as u64)));
        ids.push("an ordinary id".to_owned());
        assert!(obsolete(ids.iter().map(String::as_str)).is_empty());
        ids.extend([id("u7", 9000), id("new", 9000)]);
        let dropped = obsolete(ids.iter().map(String::as_str));
        assert_eq!(dropped, BTreeSet::from([id("u0", 100), id("u7", 107)]));
    }
}
