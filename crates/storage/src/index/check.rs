//! Incremental verification of digests by rehashing the index.

use bytes::Bytes;
use kvorum_core::digest::{BUCKET_ITEMS, MAX_BITS};
use kvorum_core::{Cursor, KeyspaceId, Slot};

use super::sums::{Hashing, Sums};
use super::{Entry, IndexKey, KeyRange, MemoryIndex, SlotId, Table};

/// A slot is hashed in pieces of at most so many keys. One piece takes a millisecond or two, and
/// few slots have more than one.
pub(super) const PIECE: usize = BUCKET_ITEMS << MAX_BITS;

/// A pass over all slots.
#[derive(Clone, Debug)]
pub(crate) struct Check {
    /// The next slot, in (keyspace, slot) order; nothing at the end.
    next: Option<SlotId>,
    /// What of it has been hashed.
    begun: Option<PartialSlot>,
}

impl Default for Check {
    fn default() -> Check {
        Check { next: Some((KeyspaceId(0), Slot::default())), begun: None }
    }
}

/// A partly rehashed slot.
#[derive(Clone, Debug)]
pub(super) struct PartialSlot {
    pub(super) last: Option<IndexKey>,
    sums: Sums,
    /// The slot's sum when it was begun: with another one it has changed since.
    total: u64,
}

impl Check {
    /// Whether the pass is through.
    pub(crate) const fn is_complete(&self) -> bool {
        self.next.is_none()
    }

    /// The ranges of the next pieces in a table: at most `pieces`, and no more once they have `keys`.
    pub(crate) fn upcoming(&self, table: &Table, pieces: usize, keys: usize) -> Vec<KeyRange> {
        let mut ranges = Vec::new();
        let mut next = self.next;
        let mut covered = 0;
        while ranges.len() < pieces
            && covered < keys
            && let Some(unit) = next.and_then(|from| table.next_hashed(from))
        {
            let (keyspace, slot) = unit;
            let begun = self.begun.as_ref().filter(|_| self.next == Some(unit));
            let key = begun.and_then(|begun| begun.last.as_ref()).map(IndexKey::as_slice);
            let from = Cursor { slot, key: Bytes::copy_from_slice(key.unwrap_or_default()) };
            let prefix = Bytes::new();
            // A piece also reads the last key of the one before, and the first of the next.
            ranges.push(KeyRange { keyspace, from, last: slot, prefix, items: PIECE + 2 });
            covered += table.keys_in(unit);
            next = behind(unit);
        }
        ranges
    }
}

impl PartialSlot {
    pub(super) fn add(&mut self, hashing: Hashing, key: &[u8], entry: &Entry) {
        self.sums.replace(hashing, key, None, Some(entry));
    }
}

/// An index that can be hashed again, slot by slot.
pub(super) trait Hashed {
    /// The first slot from `from` on that has sums of anything.
    fn next_hashed(&self, from: SlotId) -> Option<SlotId>;

    /// The sum of a slot.
    fn total(&self, unit: SlotId) -> u64;

    /// Sums as a slot has them, of no records.
    fn cleared(&self, unit: SlotId) -> Sums;

    /// Hashes the next [`PIECE`] of a slot and returns how many keys it had.
    fn hash(&self, unit: SlotId, begun: &mut PartialSlot) -> usize;

    /// Puts the sums of a slot right, and tells whether they were wrong.
    fn correct(&mut self, unit: SlotId, sums: Sums) -> bool;
}

/// Hashes the next piece; see [`Index::check`](super::Index::check).
pub(super) fn step(index: &mut impl Hashed, check: &mut Check) -> (usize, Option<SlotId>) {
    let place = check.next.and_then(|from| index.next_hashed(from));
    let begun = check.begun.take().filter(|_| place == check.next);
    check.next = place;
    let Some(unit) = place else { return (0, None) };
    let total = index.total(unit);
    let mut begun =
        begun.unwrap_or_else(|| PartialSlot { last: None, sums: index.cleared(unit), total });
    let unchanged = begun.total == total;
    let hashed = if unchanged { index.hash(unit, &mut begun) } else { 0 };
    if hashed == PIECE {
        check.begun = Some(begun);
        return (hashed, None);
    }
    check.next = behind(unit);
    let wrong = unchanged && index.correct(unit, begun.sums);
    (hashed, wrong.then_some(unit))
}

impl Hashed for MemoryIndex {
    fn next_hashed(&self, from: SlotId) -> Option<SlotId> {
        let mut slots = self.slots(from);
        let found = slots
            .find(|(keyspace, _, slot)| self.hashing(*keyspace).is_some() && !slot.is_blank())?;
        Some((found.0, found.1))
    }

    fn total(&self, (keyspace, slot): SlotId) -> u64 {
        self.slot(keyspace, slot).map_or(0, |slot| slot.sums().total())
    }

    fn cleared(&self, (keyspace, slot): SlotId) -> Sums {
        self.slot(keyspace, slot).map_or_else(Sums::default, |slot| slot.sums().cleared())
    }

    fn hash(&self, (keyspace, slot): SlotId, begun: &mut PartialSlot) -> usize {
        let (Some(hashing), Some(slot)) = (self.hashing(keyspace), self.slot(keyspace, slot))
        else {
            return 0;
        };
        let mut hashed = 0;
        let mut last = None;
        let from = begun.last.as_ref().map(|last| [last.as_slice(), &[0]].concat());
        for (key, entry) in slot.range(&from.unwrap_or_default(), None).take(PIECE) {
            begun.add(hashing, key.as_slice(), entry);
            hashed += 1;
            last = Some(key);
        }
        begun.last = last.cloned();
        hashed
    }

    fn correct(&mut self, (keyspace, slot): SlotId, sums: Sums) -> bool {
        let Some(slot) = self.present_mut(keyspace, slot) else { return false };
        let wrong = sums != *slot.sums();
        if wrong {
            slot.correct(sums);
        }
        wrong
    }
}

/// The place behind a slot.
fn behind((keyspace, slot): SlotId) -> Option<SlotId> {
    match Slot::new(slot.get() + 1) {
        Some(next) => Some((keyspace, next)),
        None => Some((KeyspaceId(keyspace.0.checked_add(1)?), Slot::default())),
    }
}
