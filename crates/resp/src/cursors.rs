//! The cursors of SCAN.
//!
//! A Redis cursor is an integer and cannot hold a key. It is `slot << 39 | id`: a slot (14 bits) and
//! a hash of the last key examined in it, or 0 for the start of the slot. Every node computes the
//! same hash, so any node can resume a scan by searching the slot for that key. A bounded cache
//! saves the search on the node that issued the cursor. Used and unused cursors each get half of it,
//! so that a fast scan does not push out the cursors of slow ones, nor abandoned scans those that a
//! retry or a second scan needs. Cursors stay below 2^53 because some clients keep
//! them in a floating-point number.
//!
//! A scan on the cluster port keeps the slots that the node had at its start, so a change of masters
//! makes it miss nothing. They are cached with the cursor; without them it continues over all slots.

use std::collections::BTreeMap;

use kvorum_core::{Cursor, KeyspaceId, Slot};
use sha2::{Digest, Sha256};

use crate::slot_set::SlotSet;

/// Bits of an id.
const ID_BITS: u32 = 39;
/// The most resume points kept.
const MAX_POINTS: usize = 4096;
/// The most bytes their keys and slots may take.
const MAX_BYTES: usize = 4 << 20;

/// The cursors that a node has issued recently.
#[derive(Default)]
pub(crate) struct Cursors {
    points: BTreeMap<(KeyspaceId, u64), Point>,
    /// The points by their [`Point::time`], the oldest first.
    unused: BTreeMap<u64, (KeyspaceId, u64)>,
    used: BTreeMap<u64, (KeyspaceId, u64)>,
    /// Counts issues and uses.
    time: u64,
    bytes: usize,
}

struct Point {
    place: Cursor,
    slots: SlotSet,
    /// When it was last issued or used.
    time: u64,
}

impl Point {
    fn weight(&self) -> usize {
        self.place.key.len() + size_of_val(self.slots.ranges())
    }
}

/// Where a scan resumes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Resume {
    At(Cursor, SlotSet),
    /// After the key of this slot that has this [`key_id`].
    Search(Slot, u64),
}

/// The id of a key in a cursor; never zero.
pub(crate) fn key_id(key: &[u8]) -> u64 {
    let hash = Sha256::digest(key).first_chunk().copied().map_or(0, u64::from_be_bytes);
    (hash >> (u64::BITS - ID_BITS)).max(1)
}

impl Cursors {
    /// The cursor that resumes after a key of a slot, or at the start of the slot.
    pub(crate) fn issue(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        after: Option<&[u8]>,
        slots: &SlotSet,
    ) -> u64 {
        let start = u64::from(slot.get()) << ID_BITS;
        let id = match (slots.is_all(), after) {
            (true, None) => return start,
            (true, Some(key)) => key_id(key),
            (false, _) => {
                let bounds = slots.ranges().iter().flat_map(|range| [*range.start(), *range.end()]);
                let mut bytes: Vec<u8> = bounds.flat_map(u16::to_be_bytes).collect();
                bytes.extend_from_slice(after.unwrap_or_default());
                key_id(&bytes)
            }
        };
        let place = after.map_or(Cursor::start_of(slot), |key| Cursor::after(slot, key));
        let number = start | id;
        self.time += 1;
        let point = Point { place, slots: slots.clone(), time: self.time };
        self.bytes += point.weight();
        self.unused.insert(self.time, (keyspace, number));
        if let Some(replaced) = self.points.insert((keyspace, number), point) {
            self.bytes -= replaced.weight();
            self.unused.remove(&replaced.time);
            self.used.remove(&replaced.time);
        }
        while self.points.len() > MAX_POINTS || self.bytes > MAX_BYTES {
            let longer = if self.used.len() >= self.unused.len() {
                &mut self.used
            } else {
                &mut self.unused
            };
            let Some((_, first)) = longer.pop_first() else { break };
            if let Some(point) = self.points.remove(&first) {
                self.bytes -= point.weight();
            }
        }
        number
    }

    /// Decodes a cursor; `None` if no node could have issued it.
    pub(crate) fn resume(&mut self, keyspace: KeyspaceId, number: u64) -> Option<Resume> {
        let slot = Slot::new(u16::try_from(number >> ID_BITS).ok()?)?;
        Some(match (self.points.get_mut(&(keyspace, number)), number & ((1 << ID_BITS) - 1)) {
            (Some(point), _) => {
                self.unused.remove(&point.time);
                self.used.remove(&point.time);
                self.time += 1;
                point.time = self.time;
                self.used.insert(point.time, (keyspace, number));
                Resume::At(point.place.clone(), point.slots.clone())
            }
            (None, 0) => Resume::At(Cursor::start_of(slot), SlotSet::all()),
            (None, id) => Resume::Search(slot, id),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYSPACE: KeyspaceId = KeyspaceId::DEFAULT;

    fn slot(number: u16) -> Slot {
        Slot::new(number).unwrap()
    }

    #[test]
    fn resumes_after_key_or_at_slot_start() {
        let mut cursors = Cursors::default();
        for slot in [slot(0), slot(16383)] {
            let number = cursors.issue(KEYSPACE, slot, Some(b"k"), &SlotSet::all());
            assert!((1..1 << 53).contains(&number));
            assert_eq!(
                cursors.resume(KEYSPACE, number),
                Some(Resume::At(Cursor::after(slot, b"k"), SlotSet::all()))
            );
            let number = cursors.issue(KEYSPACE, slot, None, &SlotSet::all());
            assert_eq!(
                cursors.resume(KEYSPACE, number),
                Some(Resume::At(Cursor::start_of(slot), SlotSet::all()))
            );
        }
    }

    #[test]
    fn resume_searches_unknown_and_rejects_invalid() {
        let mut cursors = Cursors::default();
        let number = cursors.issue(KEYSPACE, slot(7), Some(b"key"), &SlotSet::all());
        let search = Some(Resume::Search(slot(7), key_id(b"key")));
        assert_eq!(cursors.resume(KeyspaceId(9), number), search);
        assert_eq!(Cursors::default().resume(KEYSPACE, number), search);
        assert_eq!(cursors.resume(KEYSPACE, 16384 << ID_BITS), None);
        assert_eq!(cursors.resume(KEYSPACE, u64::MAX), None);
    }

    #[test]
    fn a_fast_scan_keeps_the_cursor_of_a_slow_one() {
        let mut cursors = Cursors::default();
        let slow = cursors.issue(KEYSPACE, slot(1), Some(b"slow"), &SlotSet::all());
        for n in 0..2 * MAX_POINTS {
            let fast = cursors.issue(KEYSPACE, slot(2), Some(&n.to_be_bytes()), &SlotSet::all());
            assert!(matches!(cursors.resume(KEYSPACE, fast), Some(Resume::At(..))));
        }
        assert!(matches!(cursors.resume(KEYSPACE, slow), Some(Resume::At(..))));
    }

    #[test]
    fn abandoned_scans_keep_a_used_cursor() {
        let mut cursors = Cursors::default();
        let used = cursors.issue(KEYSPACE, slot(1), Some(b"used"), &SlotSet::all());
        cursors.resume(KEYSPACE, used);
        for n in 0..2 * MAX_POINTS {
            cursors.issue(KEYSPACE, slot(2), Some(&n.to_be_bytes()), &SlotSet::all());
        }
        assert!(matches!(cursors.resume(KEYSPACE, used), Some(Resume::At(..))));
    }

    #[test]
    fn the_cache_stays_bounded_and_evicts_the_oldest() {
        let mut cursors = Cursors::default();
        let first = cursors.issue(KEYSPACE, slot(1), Some(b"first"), &SlotSet::all());
        for n in 0..MAX_POINTS {
            cursors.issue(KEYSPACE, slot(2), Some(format!("{n}").as_bytes()), &SlotSet::all());
        }
        assert!(matches!(cursors.resume(KEYSPACE, first), Some(Resume::Search(..))));
        assert!(cursors.unused.len() <= MAX_POINTS && cursors.points.len() <= MAX_POINTS);
        for n in 0..2 * MAX_BYTES / 4096 {
            cursors.issue(KEYSPACE, slot(3), Some(format!("{n:4096}").as_bytes()), &SlotSet::all());
        }
        assert!(cursors.bytes <= MAX_BYTES);
    }
}
