//! A node's recent denials and failed logins, in memory, for Redis's `ACL LOG`.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The oldest group is dropped beyond this many.
const MAX_GROUPS: usize = 128;
/// Each text is cut after this many bytes, which bounds the log at 192 KiB.
const MAX_TEXT: usize = 512;
/// A denial joins a group of equal ones whose last is younger than this.
const GROUPING: Duration = Duration::from_secs(60);

/// A denied request or a failed login. It never holds a password or a token.
#[derive(Clone, Debug)]
pub struct DenialEntry {
    /// What kind of thing was denied.
    pub reason: DenialReason,
    /// `toplevel`, `multi` or `lua`.
    pub context: &'static str,
    /// The command, route, key or channel.
    pub object: String,
    /// The user, or the name that a failed login gave.
    pub user: String,
    /// The connection, as `name=value` pairs.
    pub client: String,
}

/// The kind of a [`DenialEntry`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialReason {
    /// A login.
    Auth,
    /// A command, or a request over gRPC or HTTP.
    Command,
    /// Access to a key.
    Key,
    /// Access to a channel.
    Channel,
}

impl DenialReason {
    /// Its name in Redis.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            DenialReason::Auth => "auth",
            DenialReason::Command => "command",
            DenialReason::Key => "key",
            DenialReason::Channel => "channel",
        }
    }
}

/// Denials that differ at most in their client.
#[derive(Clone, Debug)]
pub struct DenialGroup {
    /// The last of them.
    pub denial: DenialEntry,
    /// How many there were.
    pub count: u64,
    /// The time of the last.
    pub last: Instant,
}

/// The groups, the latest first.
#[derive(Debug, Default)]
pub struct Denials(Mutex<VecDeque<DenialGroup>>);

impl Denials {
    /// Adds a denial that happened at `now`.
    pub fn record(&self, mut denial: DenialEntry, now: Instant) {
        for text in [&mut denial.object, &mut denial.user] {
            text.truncate(text.floor_char_boundary(MAX_TEXT));
            text.shrink_to_fit();
        }
        // Clients parse the pairs, so none is cut in the middle.
        while denial.client.len() > MAX_TEXT {
            denial.client.truncate(denial.client.rfind(' ').unwrap_or(0));
        }
        denial.client.shrink_to_fit();
        let mut groups = self.lock();
        let equal = groups.iter().position(|DenialGroup { denial: other, last, .. }| {
            (other.reason, other.context, &other.object, &other.user)
                == (denial.reason, denial.context, &denial.object, &denial.user)
                && now.saturating_duration_since(*last) < GROUPING
        });
        let earlier = equal.and_then(|index| groups.remove(index)).map_or(0, |group| group.count);
        groups.push_front(DenialGroup { denial, count: earlier + 1, last: now });
        groups.truncate(MAX_GROUPS);
    }

    /// Up to `count` groups, the latest first.
    #[must_use]
    pub fn latest(&self, count: usize) -> Vec<DenialGroup> {
        self.lock().iter().take(count).cloned().collect()
    }

    /// Forgets all denials.
    pub fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<DenialGroup>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(object: &str, client: &str) -> DenialEntry {
        DenialEntry {
            reason: DenialReason::Key,
            context: "toplevel",
            object: object.to_owned(),
            user: "ann".to_owned(),
            client: client.to_owned(),
        }
    }

    #[test]
    fn equal_denials_group_until_idle_for_minute() {
        let denials = Denials::default();
        let start = Instant::now();
        for (object, client, second) in
            [("a", "1", 0), ("b", "2", 1), ("a", "3", 59), ("b", "4", 61)]
        {
            denials.record(denial(object, client), start + Duration::from_secs(second));
        }
        let groups = denials.latest(10).into_iter();
        let groups =
            groups.map(|one| one.denial.object + &one.denial.client + &one.count.to_string());
        assert_eq!(Vec::from_iter(groups), ["b41", "a32", "b21"]);
    }

    #[test]
    fn the_log_is_bounded_in_entries_and_bytes() {
        let denials = Denials::default();
        let long = "é".repeat(MAX_TEXT);
        for number in 0..2 * MAX_GROUPS {
            let denial = denial(&format!("{number}{long}"), &format!("id=1 name={long} db=0"));
            denials.record(denial, Instant::now());
        }
        let groups = denials.latest(usize::MAX);
        assert_eq!(groups.len(), MAX_GROUPS);
        assert!(groups[0].denial.object.starts_with("255é"));
        for DenialGroup { denial, .. } in groups {
            assert!(denial.object.capacity() <= MAX_TEXT);
            assert_eq!(denial.client, "id=1");
        }
    }
}
