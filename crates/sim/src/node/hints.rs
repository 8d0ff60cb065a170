//! Checks a node's hints against their limits.

use std::collections::BTreeSet;

use kvorum_core::{Mode, SLOTS};

use super::Node;

impl Node {
    /// What the node remembers for others beyond its limits; nothing if all is well.
    #[must_use]
    pub fn too_many_hints(&self) -> Option<String> {
        let limits = &self.driver.config().shard.leaderless;
        let (keys, bytes) =
            if limits.hints { (limits.hint_keys, limits.hint_bytes) } else { (0, 0) };
        let pending = self.shard()?.stats().hints;
        // Every eventual placement has slots of its own.
        let keyspaces = self.shard()?.layout().keyspaces().iter();
        let eventual = keyspaces.filter(|keyspace| keyspace.mode == Mode::Eventual);
        let placements: BTreeSet<u16> = eventual.map(|keyspace| keyspace.placement).collect();
        let over = pending.iter().find(|hints| {
            hints.keys > keys
                || hints.bytes > bytes
                || hints.in_flight > limits.hints_in_flight
                || hints.dirty_slots > placements.len() * usize::from(SLOTS)
        })?;
        Some(format!("{over:?} of {keys} keys and {bytes} bytes"))
    }
}
