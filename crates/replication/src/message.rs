//! The messages between the replicas of a group.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Cursor, Header, Hlc, KeyspaceId, Record, ScanLimit, Slot, Version, Want};

use crate::leaderless::{CatchUpMessage, HorizonMessage, SyncMessage};

/// Identifies a coordinator's pending operation within its group. Never reused, even after a
/// restart, when old responses may still arrive. A re-stamped write gets a new id, so responses to
/// the earlier attempt are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u64);

impl OpId {
    /// No operation: whoever sends this wants no answer.
    pub const NONE: OpId = OpId(0);
}

/// A message between two replicas of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Store this record unless you hold a newer one.
    Write {
        /// The operation to answer.
        op: OpId,
        /// The version of the sender's assignment, which the receiver checks against its fence.
        epoch: u64,
        /// The record.
        record: Record,
        /// The origin of the write.
        kind: WriteKind,
        /// How long the coordinator still waits; expired work is dropped.
        timeout: Duration,
    },
    /// The answer to [`Message::Write`].
    Written {
        /// The operation answered.
        op: OpId,
        /// The result.
        status: Status,
    },
    /// Reads one key.
    Read {
        /// The operation to answer.
        op: OpId,
        /// The version of the sender's assignment, which the receiver checks against its fence.
        epoch: u64,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The slot of the key.
        slot: Slot,
        /// The key.
        key: Bytes,
        /// Whether the value is wanted.
        want: Want,
        /// How long the coordinator still waits.
        timeout: Duration,
    },
    /// The answer to [`Message::Read`]; with [`Found::NotReplica`] also to [`Message::Scan`].
    Held {
        /// The operation answered.
        op: OpId,
        /// The result.
        found: Found,
    },
    /// One page of everything you hold, tombstones included.
    Scan {
        /// The operation to answer.
        op: OpId,
        /// The version of the sender's assignment, which the receiver checks against its fence.
        epoch: u64,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The start of the page.
        from: Cursor,
        /// Only keys that begin with this.
        prefix: Bytes,
        /// How much the page may hold.
        limit: ScanLimit,
        /// Whether values are wanted.
        want: Want,
        /// If present, the page may leave out the leading records that are not live at this time.
        skip_dead_at_ms: Option<u64>,
        /// How long the coordinator still waits.
        timeout: Duration,
    },
    /// The answer to [`Message::Scan`].
    Scanned {
        /// The operation answered.
        op: OpId,
        /// The page, or nothing if the replica cannot answer (it is rebuilding).
        page: Option<ScannedPage>,
    },
    /// Asks for the digest of a keyspace's records in the partition. From feature level 6 on.
    Digest {
        /// The operation that asks.
        op: OpId,
        /// The keyspace.
        keyspace: KeyspaceId,
    },
    /// The answer to [`Message::Digest`].
    Digested {
        /// The operation answered.
        op: OpId,
        /// The digest, or nothing if the replica cannot answer.
        digest: Option<u64>,
    },
    /// A message of a session in which two replicas find and repair what they hold differently.
    Sync {
        /// The name of the session, given by the replica that has begun it.
        session: OpId,
        /// The number of the question, or of the one that is answered.
        step: u32,
        /// The message.
        body: SyncMessage,
    },
    /// A question about GC horizons, or the answer to one.
    Horizon {
        /// The id that pairs request and response.
        op: OpId,
        /// The question or the answer.
        body: HorizonMessage,
    },
    /// A request or response of a replica's catch-up during a move.
    CatchUp {
        /// The id that pairs request and response.
        op: OpId,
        /// The version of the sender's assignment.
        epoch: u64,
        /// The request or response.
        body: CatchUpMessage,
    },
    /// A message of a Raft group, which only such a group can read.
    Raft(Bytes),
    /// The same in two pieces, so that a long entry is sent from its own buffer. It arrives as [`Message::Raft`].
    RaftAppend {
        /// The encoding up to the data of the last entry.
        head: Bytes,
        /// That data.
        tail: Bytes,
    },
}

impl Message {
    /// The epoch of a read that counts in no quorum, and so passes every fence.
    pub(crate) const ANY_EPOCH: u64 = u64::MAX;

    /// Whether the receiver must do something for the sender, and not only learn something.
    #[must_use]
    pub const fn asks(&self) -> bool {
        match self {
            Message::Write { .. } | Message::Read { .. } | Message::Scan { .. } => true,
            Message::Sync { body, .. } => body.asks(),
            Message::CatchUp { body, .. } => body.asks(),
            Message::Horizon { body, .. } => body.asks(),
            Message::Digest { .. } => true,
            Message::Written { .. }
            | Message::Held { .. }
            | Message::Scanned { .. }
            | Message::Digested { .. }
            | Message::Raft(_)
            | Message::RaftAppend { .. } => false,
        }
    }

    /// The message as it arrives.
    #[cfg(test)]
    pub(crate) fn joined(self) -> Message {
        match self {
            Message::RaftAppend { head, tail } => Message::Raft([head, tail].concat().into()),
            other => other,
        }
    }

    /// Takes the time a message has waited before it was looked at from the timeout of whoever
    /// has sent it.
    pub fn age(&mut self, waited: Duration) {
        match self {
            Message::Write { timeout, .. }
            | Message::Read { timeout, .. }
            | Message::Scan { timeout, .. } => *timeout = timeout.saturating_sub(waited),
            Message::Written { .. }
            | Message::Held { .. }
            | Message::Scanned { .. }
            | Message::Digest { .. }
            | Message::Digested { .. }
            | Message::Sync { .. }
            | Message::Horizon { .. }
            | Message::CatchUp { .. }
            | Message::Raft(_)
            | Message::RaftAppend { .. } => {}
        }
    }
}

/// The origin of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// A client's, stamped just now: refused if its version is too far in the future.
    Client,
    /// A copy of what another replica holds already: never refused for its version.
    Repair,
}

/// The result of a write on one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The replica holds exactly this version, durably.
    Applied {
        /// Whether the key was live on the replica before.
        was_live: bool,
        /// The version that it held before, if any. Only clients' writes learn it.
        previous: Option<Version>,
    },
    /// The replica durably holds this newer version.
    Superseded(Version),
    /// The replica is rebuilding: the write is stored but does not count.
    Rebuilding,
    /// Refused: the version lies at or below this reading, up to which the replica takes nothing new:
    /// its write fence for a client's write, its GC horizon for a repair.
    Late(Hlc),
    /// Refused: the version lies too far in the future of the replica's clock.
    ClockSkew,
    /// Refused: no disk space.
    DiskFull,
    /// Refused: no index memory.
    IndexFull,
    /// Refused: too much work.
    Overloaded,
    /// Refused: the receiver does not hold this partition in the sender's epoch.
    NotReplica,
}

/// The result of a read on one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// Nothing, not even a tombstone.
    Absent {
        /// The GC horizon of the replica: whatever there was for the key up to here is deleted, and
        /// that is settled.
        horizon: Hlc,
    },
    /// A record; only its header was asked for.
    Header(Header),
    /// A record with its value (empty for a tombstone).
    Record(Header, Bytes),
    /// A record whose stored bytes are corrupted: it exists, but not here.
    Corrupt(Header),
    /// No answer: the replica is rebuilding.
    Rebuilding,
    /// No answer: the receiver does not hold this partition in the sender's epoch.
    NotReplica,
}

/// The result of a scan on one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScannedPage {
    /// The items, tombstones included, in the order of slots and keys.
    pub items: Vec<PageItem>,
    /// The start of the next page; `None` at the end.
    pub next: Option<Cursor>,
    /// The replica's GC horizon when it made the page: whatever it has removed lies at or below.
    pub horizon: Hlc,
    /// Its write fence.
    pub fence: Hlc,
}

/// An item of a [`ScannedPage`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageItem {
    /// The slot of the key.
    pub slot: Slot,
    /// The key.
    pub key: Bytes,
    /// Version, flags and sizes.
    pub header: Header,
    /// The value (empty for a tombstone), if it was wanted and could be read.
    pub value: Option<Bytes>,
}
