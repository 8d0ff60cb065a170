//! Keyspaces: named sets of keys that share a mode and defaults.

use std::fmt;

use crate::Consistency;

/// The log target of flushes, drops and restores of a keyspace, which the log filter always enables.
pub const ERASURE_TARGET: &str = "kvorum::erasure";

/// Identifies a keyspace; never reused within a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyspaceId(pub u32);

impl KeyspaceId {
    /// Records that belong to one node alone (verdicts, watermarks, the bootstrap set): durable
    /// with everything else in its log, never replicated, never served to a client.
    pub const LOCAL: KeyspaceId = KeyspaceId(0);
    /// The keyspace `default` of a new cluster. A restore gives it another id.
    pub const DEFAULT: KeyspaceId = KeyspaceId(1);
    /// Log entries and state of this node's Raft groups: local as well. The key is the group and
    /// the index of the entry; the slot follows from the group, so that no slot holds many groups.
    pub const RAFT: KeyspaceId = KeyspaceId(u32::MAX);

    /// Records that replicas of this node refused or gave up because everything up to them is
    /// settled, kept for the operator: local as well.
    pub const QUARANTINE: KeyspaceId = KeyspaceId(u32::MAX - 1);

    /// The cluster's metadata: a strong keyspace that no client can name.
    pub const METADATA: KeyspaceId = KeyspaceId(u32::MAX - 2);

    const PAGES: u32 = 0b10 << 30;
    const HISTORY: u32 = 0b11 << 30;

    /// The companion that holds the pages of this keyspace's collections, in the slots of their
    /// keys. It is replicated with its owner, and no client can name it.
    #[must_use]
    pub const fn pages(self) -> KeyspaceId {
        KeyspaceId(self.0 | Self::PAGES)
    }

    /// Whether this is the [companion](KeyspaceId::pages) of a keyspace.
    #[must_use]
    pub const fn holds_pages(self) -> bool {
        self.0 & Self::HISTORY == Self::PAGES
    }

    /// The companion that holds the recent changes of a strong keyspace, in the first slot of each
    /// partition. Every replica writes its own, and snapshots carry it.
    #[must_use]
    pub const fn history(self) -> KeyspaceId {
        KeyspaceId(self.0 | Self::HISTORY)
    }

    /// Whether this is the [history](KeyspaceId::history) of a keyspace.
    #[must_use]
    pub const fn holds_history(self) -> bool {
        self.0 >= Self::HISTORY && self.0 < Self::METADATA.0
    }

    /// The keyspace of a companion; any other is its own.
    #[must_use]
    pub const fn owner(self) -> KeyspaceId {
        if self.0 < Self::METADATA.0 { KeyspaceId(self.0 & !Self::HISTORY) } else { self }
    }

    /// This keyspace and all its companions.
    pub fn with_companions(self) -> impl Iterator<Item = KeyspaceId> {
        self.with_pages().chain(Some(self.history()).filter(|history| history.holds_history()))
    }

    /// This keyspace and that of its pages, if it can have one.
    pub fn with_pages(self) -> impl Iterator<Item = KeyspaceId> {
        std::iter::once(self).chain(Some(self.pages()).filter(|pages| *pages != self))
    }

    /// Whether the keyspace belongs to one node alone. Its records are never replicated as records
    /// and never served to a client, no layout names it, and their versions only tell them apart:
    /// they are no clock readings.
    #[must_use]
    pub const fn is_local(self) -> bool {
        self.0 == Self::LOCAL.0 || self.0 >= Self::QUARANTINE.0
    }
}

/// The replication mode of a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    /// Leaderless quorums, last write wins by server-side versions.
    Eventual,
    /// One Raft group per partition, linearizable.
    Strong,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mode::Eventual => "eventual",
            Mode::Strong => "strong",
        })
    }
}

/// A keyspace and its defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyspace {
    /// Its id.
    pub id: KeyspaceId,
    /// Its name, as clients say it.
    pub name: String,
    /// How its copies agree.
    pub mode: Mode,
    /// The id of its placement.
    pub placement: u16,
    /// Its Redis database number.
    pub database: Option<u16>,
    /// Consistency of a read that does not name one.
    pub read: Consistency,
    /// Consistency of a write that does not name one.
    pub write: Consistency,
}

impl Keyspace {
    /// The name prefix of staging keyspaces. A user's keyspace starts with a letter or digit.
    pub const STAGING: &str = "_restore.";

    /// The name prefix of a keyspace that a restore has replaced, until it is known to be empty.
    /// It counts as staging, and takes no writes from clients.
    pub const RETIRED: &str = "_restore.replaced-by-";

    /// Whether it is the keyspace `default`, which is always database 0.
    #[must_use]
    pub fn is_default(&self) -> bool {
        self.database == Some(0)
    }

    /// Whether it is [retired](Keyspace::RETIRED).
    #[must_use]
    pub fn is_retired(&self) -> bool {
        self.name.starts_with(Self::RETIRED)
    }

    /// Whether a restore is filling it. It keeps no history, and its expired keys stay.
    #[must_use]
    pub fn is_staging(&self) -> bool {
        self.name.starts_with(Self::STAGING)
    }
}
