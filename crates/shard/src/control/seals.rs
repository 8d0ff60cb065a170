//! The sealed keyspaces, as this node enforces them.
//!
//! A replica takes no new request once it has adopted a seal. It gives the requests in flight a
//! moment to finish, and then ignores its peers too, so that it counts in none of their quorums.
//!
//! **Invariant:** a report confirms a seal only after that moment.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_control::{Metadata, seals};
use kvorum_core::{KeyspaceId, Layout, Mono, PartitionId};
use kvorum_replication::Message;

/// How long a sealed replica still answers its peers.
const DRAIN: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct Seals(BTreeMap<KeyspaceId, Seal>);

#[derive(Clone, Copy, Debug)]
struct Seal {
    /// The metadata version that set it.
    version: u64,
    drained: Mono,
}

impl Seals {
    /// The seals at startup. They may have been confirmed already, so nothing drains.
    pub(super) fn new(metadata: &Metadata) -> Seals {
        Seals(
            seals(metadata).map(|(id, version)| (id, Seal { version, drained: Mono(0) })).collect(),
        )
    }

    pub(super) fn adopt(&mut self, metadata: &Metadata, now: Mono) {
        let seal = |(id, version)| {
            (id, self.0.get(&id).copied().unwrap_or(Seal { version, drained: now + DRAIN }))
        };
        self.0 = seals(metadata).map(seal).collect();
    }

    pub(super) fn contains(&self, keyspace: KeyspaceId) -> bool {
        self.0.contains_key(&keyspace)
    }

    /// Whether a report of this metadata version may be sent.
    pub(super) fn are_drained(&self, version: u64, now: Mono) -> bool {
        self.0.values().all(|seal| seal.version > version || seal.drained <= now)
    }

    pub(super) fn deadline(&self, now: Mono) -> Option<Mono> {
        self.0.values().map(|seal| seal.drained).filter(|at| *at > now).min()
    }

    /// Whether a peer's message is kept from its replica. Two eventual keyspaces may share a
    /// partition, so their messages are told apart by keyspace.
    pub(super) fn blocks(
        &self,
        layout: &Layout,
        partition: PartitionId,
        message: &Message,
        now: Mono,
    ) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let is_closed = |id| self.0.get(&id).is_some_and(|seal| seal.drained <= now);
        match message {
            Message::Write { record, .. } => is_closed(record.keyspace),
            Message::Read { keyspace, .. } | Message::Scan { keyspace, .. } => is_closed(*keyspace),
            Message::Raft(_) => {
                layout.keyspaces_on(partition.placement).any(|one| is_closed(one.id))
            }
            _ => false,
        }
    }
}
