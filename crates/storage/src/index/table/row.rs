//! Row keys and checksums of the index table.
//!
//! A key's first byte is the row type. The checksum covers key and value, so one row cannot be
//! mistaken for another.

use bytes::BufMut;
use kvorum_core::codec::{Reader, set_u32};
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

/// A slot and key, in row order.
pub(super) type RowKey<'a> = (SlotId, &'a [u8]);

/// The place before all others.
pub(super) fn first() -> RowKey<'static> {
    ((KeyspaceId(0), Slot::default()), &[])
}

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

/// Big-endian, because rows are ordered by their bytes.
fn key(kind: &[u8], ((keyspace, slot), key): RowKey<'_>) -> Vec<u8> {
    let (keyspace, slot) = (keyspace.0.to_be_bytes(), slot.get().to_be_bytes());
    [kind, &keyspace, &slot, key].concat()
}

fn parse<'a>(kind: &[u8], key: &'a [u8]) -> Option<RowKey<'a>> {
    let mut reader = Reader::new(key.strip_prefix(kind)?);
    let (keyspace, slot) = (reader.u32().ok()?.swap_bytes(), reader.u16().ok()?.swap_bytes());
    Some(((KeyspaceId(keyspace), Slot::new(slot)?), reader.0))
}

/// The beginning of a value, which leaves room for its checksum.
pub(super) fn begin(value: &mut Vec<u8>) {
    value.clear();
    value.put_u32_le(0);
}

/// Puts the checksum into a value that is complete.
pub(super) fn seal(key: &[u8], value: &mut [u8]) {
    let sum = sum(key, value);
    set_u32(value, 0, sum);
}

/// What stands behind the checksum of a value; nothing if that is wrong.
pub(super) fn open<'a>(key: &[u8], value: &'a [u8]) -> Option<Reader<&'a [u8]>> {
    let mut reader = Reader::new(value);
    (reader.u32().ok()? == sum(key, value)).then_some(reader)
}

fn sum(key: &[u8], value: &[u8]) -> u32 {
    let sum = crc32c::crc32c(value.get(4..).unwrap_or_default());
    crc32c::crc32c_append(sum, key)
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
