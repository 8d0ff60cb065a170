//! Store keys of a group's records.
//!
//! They are in [`KeyspaceId::RAFT`], in the partition's first slot. A key is `placement u16 |
//! partition u16 | kind u8`, big endian, plus a suffix such as the entry index.
//!
//! | kind | record | version |
//! |---|---|---|
//! | `e` | log entry | its term, so that index and term identify its bytes, as in Raft |
//! | `h` | hard state: term and vote | a counter |
//! | `s` | start of the log, members, and the applied index | applied index and commands |
//! | `c` | cached replies of a client session, by session id | that of its last write |
//! | `a` | legacy snapshot pre-image, removed at startup | constant |
//! | `d` | cached replies of an entry, by index | the entry's timestamp |
//! | `n` | a node's session, by session id | the timestamp of its last change |
//! | `r` | legacy dedup ring: applied index and recent replies | applied index and commands |
//! | `<`, `=` | never stored: deleting one marks an entry that drains a full store | |

use std::ops::RangeInclusive;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::{
    BatchOp, BatchOpKind, Change, Cursor, KeyspaceId, Page, PartitionId, Record, ScanLimit, Slot,
    Store, ValueType, Version, Want,
};

use crate::raft::options::Options;

/// How much of the log is read at a time when a replica starts.
pub(crate) const PAGE: ScanLimit = ScanLimit { items: 1024, bytes: 4 << 20 };

/// Builds the keys and records of one group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogKeys {
    pub(crate) slot: Slot,
    pub(crate) partition: PartitionId,
}

impl LogKeys {
    /// Length of a key up to and including its kind.
    pub(crate) const PREFIX: usize = 5;

    pub(crate) const fn new(partition: PartitionId, slots: &RangeInclusive<Slot>) -> LogKeys {
        LogKeys { slot: *slots.start(), partition }
    }

    pub(crate) const fn of(options: &Options) -> LogKeys {
        LogKeys::new(options.partition, &options.slots)
    }

    pub(crate) fn key(self, kind: u8, index: Option<u64>) -> Bytes {
        let mut key = BytesMut::with_capacity(13);
        key.put_u16(self.partition.placement);
        key.put_u16(self.partition.number);
        key.put_u8(kind);
        if let Some(index) = index {
            key.put_u64(index);
        }
        key.freeze()
    }

    pub(crate) fn record(self, key: Bytes, version: Version, value: Bytes) -> Record {
        let keyspace = KeyspaceId::RAFT;
        let slot = self.slot;
        let value = Some(value);
        Record {
            keyspace,
            slot,
            key,
            version,
            value_type: ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value,
        }
    }

    /// An effect on the group's records.
    pub(crate) const fn op(self, kind: BatchOpKind<'_>) -> BatchOp<'_> {
        BatchOp { keyspace: KeyspaceId::RAFT, slot: self.slot, kind }
    }

    /// A page of the records of one kind, from the start or from a cursor.
    pub(crate) fn page(
        self,
        kind: u8,
        from: Option<Cursor>,
        limit: ScanLimit,
        want: Want,
        store: &mut dyn Store,
    ) -> Page {
        let prefix = self.key(kind, None);
        let from = from.unwrap_or_else(|| Cursor { slot: self.slot, key: prefix.clone() });
        store.page(KeyspaceId::RAFT, &from, self.slot, &prefix, limit, want)
    }

    /// Removes all records of one kind.
    pub(crate) fn remove_kind(self, kind: u8) -> Change {
        let from = self.key(kind, None);
        let to = self.key(kind + 1, None);
        Change::Remove { keyspace: KeyspaceId::RAFT, slot: self.slot, from, to }
    }

    /// Removes the replica's own records, the state last. Dedup records stay: children may share them.
    pub(crate) fn remove_replica(self) -> [Change; 5] {
        b"aehrs".map(|kind| self.remove_kind(kind))
    }

    /// Removes the entries `from..to`.
    pub(crate) fn remove(self, from: u64, to: u64) -> Change {
        let from = self.key(b'e', Some(from));
        let to = self.key(b'e', Some(to));
        Change::Remove { keyspace: KeyspaceId::RAFT, slot: self.slot, from, to }
    }
}
