//! The rows of the table: their keys, and the checksum that each of them carries.
//!
//! The first byte of a key says what the row is. A checksum covers key and value, so no row can
//! pass for another one.

use bytes::BufMut;
use kvorum_core::codec::{Reader, set_u32};
use kvorum_core::{KeyspaceId, Slot};

use crate::index::Unit;

/// The key of the row that says what the table is.
pub(super) const HEAD: &[u8] = &[0];
/// What is counted of a slot; its keyspace and number follow.
pub(super) const SLOTS: &[u8] = &[1];
/// The least place in the order of keys: the first leaf begins here.
pub(super) const BEGIN: &[u8] = &[2];
/// What lies behind all places: the key of the last leaf.
pub(super) const END: &[u8] = &[3];

/// A key with its slot: compares as the rows do.
pub(super) type Place<'a> = (Unit, &'a [u8]);

/// The place before all others.
pub(super) fn first() -> Place<'static> {
    ((KeyspaceId(0), Slot::default()), &[])
}

/// The row key of a slot's figures.
pub(super) fn of_slot(unit: Unit) -> Vec<u8> {
    key(SLOTS, (unit, &[]))
}

/// The slot of such a key; nothing if it is none.
pub(super) fn slot_of(key: &[u8]) -> Option<Unit> {
    parse(SLOTS, key).map(|(unit, _)| unit)
}

/// The row key of a place: that of the leaf which ends there.
pub(super) fn of_place(place: Place<'_>) -> Vec<u8> {
    key(BEGIN, place)
}

/// The place that a leaf ends at; nothing if it is the last one.
pub(super) fn place_of(key: &[u8]) -> Option<Place<'_>> {
    parse(BEGIN, key)
}

/// Big-endian, because rows are ordered by their bytes.
fn key(kind: &[u8], ((keyspace, slot), key): Place<'_>) -> Vec<u8> {
    let (keyspace, slot) = (keyspace.0.to_be_bytes(), slot.get().to_be_bytes());
    [kind, &keyspace, &slot, key].concat()
}

fn parse<'a>(kind: &[u8], key: &'a [u8]) -> Option<Place<'a>> {
    let mut take = Reader::new(key.strip_prefix(kind)?);
    let (keyspace, slot) = (take.u32().ok()?.swap_bytes(), take.u16().ok()?.swap_bytes());
    Some(((KeyspaceId(keyspace), Slot::new(slot)?), take.0))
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
    let mut take = Reader::new(value);
    (take.u32().ok()? == sum(key, value)).then_some(take)
}

fn sum(key: &[u8], value: &[u8]) -> u32 {
    let sum = crc32c::crc32c(value.get(4..).unwrap_or_default());
    crc32c::crc32c_append(sum, key)
}

/// Puts a slot into a value.
pub(super) fn put_unit(value: &mut Vec<u8>, (keyspace, slot): Unit) {
    value.put_u32_le(keyspace.0);
    value.put_u16_le(slot.get());
}

/// Takes a slot out of a value.
pub(super) fn take_unit(take: &mut Reader<&[u8]>) -> Option<Unit> {
    Some((KeyspaceId(take.u32().ok()?), Slot::new(take.u16().ok()?)?))
}
