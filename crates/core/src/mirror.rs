//! Mirrored records: small metadata that no other node can restore, such as term and vote.
//!
//! Each is stored twice in one commit, the second time under its key followed by a suffix.

use bytes::Bytes;

use crate::{
    Change, Cursor, Hlc, KeyspaceId, Lsn, ReadError, Record, Refused, ScanLimit, Slot, Store,
    Stored, ValueType, Version, Want, Writer,
};

const SUFFIX: &[u8] = b"/mirror";

/// The changes that store a record and its mirror.
#[must_use]
pub fn changes(record: Record) -> [Change; 2] {
    let mirror = Record { key: twin(&record.key), ..record.clone() };
    [Change::Put(record), Change::Put(mirror)]
}

/// As [`Store::value`], falling back on the mirror.
///
/// # Errors
/// The record is corrupt and has no intact mirror of the same version.
pub fn read(
    store: &mut dyn Store,
    keyspace: KeyspaceId,
    slot: Slot,
    key: &[u8],
) -> Result<Option<(Stored, Bytes)>, ReadError> {
    store.value(keyspace, slot, key).or_else(|error @ ReadError::Corrupt(header)| {
        read_twin(store, keyspace, slot, key, header.version).map(Some).ok_or(error)
    })
}

/// Rewrites the corrupt records under a key prefix from their intact twins. Returns false if the
/// store's frame is full and the call should be repeated.
pub fn repair(store: &mut dyn Store, keyspace: KeyspaceId, slot: Slot, prefix: &[u8]) -> bool {
    let limit = ScanLimit { items: 1024, bytes: 1 << 20 };
    let mut next = Some(Cursor { slot, key: Bytes::copy_from_slice(prefix) });
    while let Some(from) = next {
        let page = store.page(keyspace, &from, slot, prefix, limit, Want::Header);
        for (record, _) in page.items.into_iter().filter(|(_, stored)| stored.corrupt) {
            if let Some((_, value)) = read_twin(store, keyspace, slot, &record.key, record.version)
                && store.commit(&[Change::Put(Record { value: Some(value), ..record })]).is_err()
            {
                return false;
            }
        }
        next = page.next;
    }
    true
}

fn read_twin(
    store: &mut dyn Store,
    keyspace: KeyspaceId,
    slot: Slot,
    key: &[u8],
    version: Version,
) -> Option<(Stored, Bytes)> {
    let found = store.value(keyspace, slot, &twin(key)).ok()?;
    found.filter(|(stored, _)| stored.header.version == version)
}

fn twin(key: &[u8]) -> Bytes {
    key.strip_suffix(SUFFIX).map_or_else(|| [key, SUFFIX].concat(), <[u8]>::to_vec).into()
}

/// Reads a local record.
///
/// # Errors
/// The record is corrupted.
pub fn get_local(store: &mut dyn Store, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
    let found = read(store, KeyspaceId::LOCAL, Slot::default(), key)?;
    Ok(found.filter(|(stored, _)| !stored.header.tombstone).map(|(_, value)| value))
}

/// Writes a local record; durable with the LSN returned.
///
/// # Errors
/// The frame of this turn is full.
pub fn put_local(store: &mut dyn Store, key: &[u8], value: Bytes) -> Result<Lsn, Refused> {
    let slot = Slot::default();
    let stored = store.header(KeyspaceId::LOCAL, slot, key);
    // Local records have no clock: their versions only count.
    let hlc = stored.map_or(Hlc(1), |stored| stored.header.version.hlc.next());
    store.commit(&changes(Record {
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
