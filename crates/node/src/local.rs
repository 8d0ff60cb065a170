//! Node-local metadata, stored as mirrored records of [`KeyspaceId::LOCAL`] in the node's log.
//!
//! | key | value |
//! |---|---|
//! | `membership` | the cluster this node belongs to (`kvorum_cluster::bootstrap`) |
//! | `watermarks` | how far the other nodes' logs were durable (the same) |
//! | `address/{id}` | what another node said last of its name and addresses (`bootstrap::addresses`) |

use bytes::Bytes;
use kvorum_cluster::bootstrap::{MEMBERSHIP_KEY, WATERMARKS_KEY};
use kvorum_core::format::{self, UnknownFormat};
use kvorum_core::{
    Hlc, KeyspaceId, Lsn, ReadError, Record, Refused, Slot, Store, ValueType, Version, Writer,
    mirror,
};
use kvorum_replication::raft;

/// Checks the format version of a record in one of the node's own keyspaces.
pub(crate) fn check_format(
    keyspace: KeyspaceId,
    key: &[u8],
    value: &[u8],
) -> Result<(), UnknownFormat> {
    let format = match (keyspace, key) {
        (KeyspaceId::RAFT, _) => return raft::format::check_record(key, value),
        (KeyspaceId::QUARANTINE, _) => format::QUARANTINE,
        (_, MEMBERSHIP_KEY) => format::MEMBERSHIP,
        (_, WATERMARKS_KEY) => format::WATERMARKS,
        _ if key.starts_with(b"floor/") => format::GC_HORIZON,
        _ if key.starts_with(b"dirty/") => format::DIRTY_SLOTS,
        _ => return Ok(()),
    };
    format.check_record(value)
}

/// Reads a local record.
///
/// # Errors
/// The record is corrupted.
pub(crate) fn get(store: &mut dyn Store, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
    let found = mirror::read(store, KeyspaceId::LOCAL, Slot::default(), key)?;
    Ok(found.filter(|(stored, _)| !stored.header.tombstone).map(|(_, value)| value))
}

/// Writes a local record; durable with the LSN returned.
///
/// # Errors
/// The frame of this turn is full.
pub(crate) fn put(store: &mut dyn Store, key: &[u8], value: Bytes) -> Result<Lsn, Refused> {
    let slot = Slot::default();
    let stored = store.header(KeyspaceId::LOCAL, slot, key);
    // Local records have no clock: their versions only count.
    let hlc = stored.map_or(Hlc(1), |stored| stored.header.version.hlc.next());
    store.commit(&mirror::changes(Record {
        keyspace: KeyspaceId::LOCAL,
        slot,
        key: Bytes::copy_from_slice(key),
        version: Version { hlc, writer: Writer::default() },
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value: Some(value),
    }))
}
