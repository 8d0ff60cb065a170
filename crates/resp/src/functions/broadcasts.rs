//! Lets each master accept a change of the libraries once.
//!
//! In Redis Cluster every master has its own libraries, so clients send `FUNCTION LOAD` and `DELETE` to all of
//! them, and fail if one refuses. Here the first master makes the change for the whole cluster. The others
//! answer as if they had not heard of it, until they get the command too or [`BROADCAST_TIME`] has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_core::Mono;

const BROADCAST_TIME: Duration = Duration::from_secs(10);

/// The libraries as the clients of one port know them.
#[derive(Default)]
pub(super) struct Broadcasts {
    /// The version of the metadata that `present` is from.
    version: Option<u64>,
    present: BTreeSet<String>,
    /// The libraries that were loaded or deleted elsewhere, and when that was noticed.
    awaited: BTreeMap<String, Mono>,
}

impl Broadcasts {
    /// Takes note of the cluster's libraries.
    pub(super) fn observe<'a>(
        &mut self,
        version: u64,
        names: impl Iterator<Item = &'a str>,
        now: Mono,
    ) {
        self.awaited.retain(|_, noticed| now.since(*noticed) < BROADCAST_TIME);
        let seen = self.version.replace(version);
        if seen == Some(version) {
            return;
        }
        let before = std::mem::replace(&mut self.present, names.map(str::to_owned).collect());
        if seen.is_some() {
            let changed = before.symmetric_difference(&self.present);
            self.awaited.extend(changed.map(|name| (name.clone(), now)));
        }
    }

    /// Notes that this port has answered the command that loaded or deleted a library.
    pub(super) fn accept(&mut self, name: String, exists: bool) {
        self.awaited.remove(&name);
        if exists {
            self.present.insert(name);
        } else {
            self.present.remove(&name);
        }
    }

    /// Notes that this port has answered a command that deleted all libraries.
    pub(super) fn accept_flush(&mut self) {
        self.present.clear();
        self.awaited.clear();
    }

    /// Whether a deletion that finds no library may be part of a broadcast.
    pub(super) fn awaits_deletion(&self, name: &str) -> bool {
        self.present.contains(name) || self.awaited.contains_key(name)
    }

    /// The libraries that are too old for a load to be part of their broadcast.
    pub(super) fn known(&self) -> BTreeSet<String> {
        self.present.iter().filter(|name| !self.awaited.contains_key(*name)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_is_awaited_for_a_limited_time() {
        let mut broadcasts = Broadcasts::default();
        broadcasts.observe(1, ["old"].into_iter(), Mono(0));
        assert!(broadcasts.known().contains("old"));
        broadcasts.observe(2, ["new"].into_iter(), Mono(0));
        assert!(broadcasts.awaits_deletion("old") && broadcasts.known().is_empty());
        broadcasts.observe(2, ["new"].into_iter(), Mono(0) + BROADCAST_TIME);
        assert!(!broadcasts.awaits_deletion("old") && broadcasts.known().contains("new"));
    }
}
