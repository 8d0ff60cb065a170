//! Row keys of the index table. A key's first byte is the row type.

use bytes::BufMut;
use kvorum_core::codec::Reader;
use kvorum_core::{KeyspaceId, Slot};

use crate::index::SlotId;

/// The key of the row that says what the table is.
pub(super) const HEAD: &[u8] = &[0];
/// What is counted of a slot; its keyspace and number follow.
pub(super) const SLOTS: &[u8] = &[1];
/// The least place in the order of keys: the first leaf begins here.
pub(super) const BEGIN: &[u8] = &[2];
/// What lies behind all places: the key of the last leaf.
pub(super) const END: &[u8] = &[3];
/// A row of the manifest's log; its number follows.
const MANIFEST: &[u8] = &[4];
/// The checksum of the manifest.
pub(super) const MANIFEST_SUM: &[u8] = &[5];

/// A slot and key, in row order.
pub(super) type RowKey<'a> = (SlotId, &'a [u8]);

/// The row key of a slot's statistics.
pub(super) fn of_slot(unit: SlotId) -> Vec<u8> {
    key(SLOTS, (unit, &[]))
}

/// The slot of such a key; nothing if it is none.
pub(super) fn slot_of(key: &[u8]) -> Option<SlotId> {
    parse(SLOTS, key).map(|(unit, _)| unit)
}

/// The row key of a place: that of the leaf which ends there.
pub(super) fn of_place(place: RowKey<'_>) -> Vec<u8> {
    key(BEGIN, place)
}

/// The place that a leaf ends at; nothing if it is the last one.
pub(super) fn place_of(key: &[u8]) -> Option<RowKey<'_>> {
    parse(BEGIN, key)
}

/// The key of a row of the manifest's log.
pub(super) fn of_manifest(number: usize) -> Vec<u8> {
    [MANIFEST, &(number as u64).to_be_bytes()].concat()
}

/// Big-endian, because rows are ordered by their bytes.
fn key(kind: &[u8], ((keyspace, slot), key): RowKey<'_>) -> Vec<u8> {
    let keyspace = keyspace.0.to_be_bytes();
    let slot = slot.get().to_be_bytes();
    [kind, &keyspace, &slot, key].concat()
}

fn parse<'a>(kind: &[u8], key: &'a [u8]) -> Option<RowKey<'a>> {
    let mut reader = Reader::new(key.strip_prefix(kind)?);
    let keyspace = reader.u32().ok()?.swap_bytes();
    let slot = reader.u16().ok()?.swap_bytes();
    Some(((KeyspaceId(keyspace), Slot::new(slot)?), reader.0))
}

/// Puts a slot into a value.
pub(super) fn put_unit(value: &mut Vec<u8>, (keyspace, slot): SlotId) {
    value.put_u32_le(keyspace.0);
    value.put_u16_le(slot.get());
}

/// Takes a slot out of a value.
pub(super) fn take_unit(reader: &mut Reader<&[u8]>) -> Option<SlotId> {
    Some((KeyspaceId(reader.u32().ok()?), Slot::new(reader.u16().ok()?)?))
}
