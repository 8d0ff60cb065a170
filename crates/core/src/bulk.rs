//! Bulk transfer of a strong keyspace's records, for backup and restore.

use bytes::Bytes;

use crate::{Cursor, Hlc, Slot, Version, WriteBatch};

/// A linearizable read of one page of stored records ([`Op::Dump`](crate::Op::Dump)).
///
/// Expired records are included: without them, the pages of a collection would lose their owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dump {
    /// The start of the page; its slot selects the partition.
    pub from: Cursor,
    /// Reads the [pages of collections](crate::KeyspaceId::pages) instead of the keys.
    pub pages: bool,
}

/// The reply to a [`Dump`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DumpPage {
    /// The records as puts, with expiry in cluster time.
    pub batch: WriteBatch,
    /// The start of the next page, which may be in the next partition; `None` after the last slot.
    pub next: Option<Cursor>,
}

/// Writes records to one partition of a [staging keyspace](crate::Keyspace::is_staging), in order
/// and under a new version ([`Op::Load`](crate::Op::Load)).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load {
    /// Any slot of the partition.
    pub slot: Slot,
    /// The partition's next entry, and so every later version, lies above this reading.
    pub floor: Hlc,
    /// Puts, deletes and clears of the partition's slots. Of their keyspace it only matters which
    /// companion it is; operations on a history are ignored.
    pub batch: WriteBatch,
}

/// The key of a record in the companion keyspace that asks the sweep to delete the pages of its slot that
/// have no owner, and were created up to this version.
#[must_use]
pub fn audit_marker(version: Version) -> Bytes {
    [&[0][..], &version.hlc.0.to_be_bytes(), &version.writer.0.to_be_bytes(), &[0xff]]
        .concat()
        .into()
}
