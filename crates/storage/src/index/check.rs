//! Incremental verification of digests by rehashing the index.

use bytes::Bytes;
use kvorum_core::digest::{BUCKET_ITEMS, MAX_BITS};
use kvorum_core::{Cursor, KeyspaceId, Slot};

use super::slots::Content;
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
}

impl Default for Check {
    fn default() -> Check {
        Check { next: Some((KeyspaceId(0), Slot::default())) }
    }
}

/// A partly rehashed slot. Its index keeps it, and tells it of every change.
#[derive(Clone, Debug)]
pub(super) struct PartialSlot {
    pub(super) unit: SlotId,
    hashing: Hashing,
    pub(super) last: Option<IndexKey>,
    /// The sums of the keys up to the last, as they are now.
    sums: Sums,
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
            let begun = table.partial.as_ref().filter(|begun| begun.unit == unit);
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
    pub(super) const fn new(unit: SlotId, hashing: Hashing, sums: Sums) -> PartialSlot {
        PartialSlot { unit, hashing, last: None, sums }
    }

    pub(super) fn add(&mut self, key: &[u8], entry: &Entry) {
        self.sums.replace(self.hashing, key, None, Some(entry));
    }

    /// Notes that a key of some slot has the entry `new` instead of `old`.
    pub(super) fn follow(
        &mut self,
        unit: SlotId,
        key: &[u8],
        old: Option<&Entry>,
        new: Option<&Entry>,
    ) {
        if unit == self.unit && self.last.as_ref().is_some_and(|last| key <= last.as_slice()) {
            self.sums.replace(self.hashing, key, old, new);
        }
    }
}

/// An index that can be hashed again, slot by slot.
pub(super) trait Hashed {
    /// The first slot from `from` on that has sums of anything.
    fn next_hashed(&self, from: SlotId) -> Option<SlotId>;

    /// The slot that is partly hashed.
    fn partial(&mut self) -> &mut Option<PartialSlot>;

    /// A slot of which nothing is hashed yet, with sums of the shape that it has.
    fn begin(&self, unit: SlotId) -> Option<PartialSlot>;

    /// Hashes the next [`PIECE`] of a slot and returns how many keys it had.
    fn hash(&self, unit: SlotId, begun: &mut PartialSlot) -> usize;

    /// Puts the sums of a slot right, and tells whether they were wrong.
    fn correct(&mut self, unit: SlotId, sums: Sums) -> bool;
}

/// Hashes the next piece; see [`Index::check`](super::Index::check).
pub(super) fn step(index: &mut impl Hashed, check: &mut Check) -> (usize, Option<SlotId>) {
    check.next = check.next.and_then(|from| index.next_hashed(from));
    let begun = index.partial().take().filter(|begun| Some(begun.unit) == check.next);
    let Some(unit) = check.next else { return (0, None) };
    check.next = behind(unit);
    let Some(mut begun) = begun.or_else(|| index.begin(unit)) else { return (0, None) };
    let hashed = index.hash(unit, &mut begun);
    if hashed == PIECE {
        check.next = Some(unit);
        *index.partial() = Some(begun);
        return (hashed, None);
    }
    (hashed, index.correct(unit, begun.sums).then_some(unit))
}

impl Hashed for MemoryIndex {
    fn next_hashed(&self, from: SlotId) -> Option<SlotId> {
        let mut slots = self.slots(from);
        let found = slots
            .find(|(keyspace, _, slot)| self.hashing(*keyspace).is_some() && !slot.is_blank())?;
        Some((found.0, found.1))
    }

    fn partial(&mut self) -> &mut Option<PartialSlot> {
        &mut self.partial
    }

    fn begin(&self, (keyspace, slot): SlotId) -> Option<PartialSlot> {
        let sums = self.slot(keyspace, slot)?.sums().cleared();
        Some(PartialSlot::new((keyspace, slot), self.hashing(keyspace)?, sums))
    }

    fn hash(&self, (keyspace, slot): SlotId, begun: &mut PartialSlot) -> usize {
        let Some(slot) = self.slot(keyspace, slot) else { return 0 };
        let mut hashed = 0;
        let mut last = None;
        let from = begun.last.as_ref().map(|last| [last.as_slice(), &[0]].concat());
        for (key, entry) in slot.range(&from.unwrap_or_default(), None).take(PIECE) {
            begun.add(key.as_slice(), entry);
            hashed += 1;
            last = Some(key);
        }
        begun.last = last.cloned();
        hashed
    }

    fn correct(&mut self, (keyspace, slot): SlotId, sums: Sums) -> bool {
        let Some(slot) = self.present_mut(keyspace, slot) else { return false };
        // A slot that has shrunk meanwhile may have dropped its buckets.
        let wrong = sums.heap_bytes() == slot.sums().heap_bytes() && sums != *slot.sums();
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
