//! The in-memory index.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

use foldhash::fast::FixedState;
use kvorum_core::digest::Seed;
use kvorum_core::{Cursor, KeyspaceId, Lookups, PREFETCHED, SLOTS, Slot};

use super::check::PartialSlot;
use super::slot_copy::SlotCopy;
use super::slots::Slots;
use super::{Address, Entry, IndexKey, Row, SlotId, SlotIndex, Tally};
use crate::log::record::{Kind, RecordRef};
use crate::log::segment::Segment;
use crate::parallel::Parallel;

/// What a key takes in memory beside a long key's own bytes: a row of 64 bytes and two buckets of
/// two, in leaves that are four fifths full.
pub(super) const KEY_BYTES: u64 = 85;

/// All keys of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryIndex {
    pub(super) keyspaces: BTreeMap<KeyspaceId, Slots<SlotIndex>>,
    /// The slot that a checkpoint is copying.
    copy: Option<Box<SlotCopy>>,
    /// The slot that scrub is hashing again.
    pub(super) partial: Option<PartialSlot>,
    /// Slots that were cleared and are not yet freed.
    cleared: Vec<SlotIndex>,
    keys: u64,
    key_bytes: u64,
    longest_value: u32,
    pub(super) heap_bytes: u64,
    /// What the hashes are keyed with, once that is known.
    pub(super) seed: Option<Seed>,
    /// Leaves out that the hash of what is replaced is subtracted; see
    /// [`MemoryIndex::seed_digests`].
    pub(super) keeps_replaced: bool,
    /// Runs the passes over all keys at startup.
    pub(super) parallel: Parallel,
}

/// A slot of a checkpoint, with what it adds to the counts of the index.
pub(crate) struct LoadedSlot {
    id: SlotId,
    index: SlotIndex,
    heap_bytes: u64,
    longest_value: u32,
}

impl LoadedSlot {
    /// A slot of rows in ascending order, in runs of at most [`super::MAX_BUILT`].
    pub(crate) fn new(id: SlotId, runs: Vec<Vec<Row>>) -> LoadedSlot {
        let mut heap_bytes = 0;
        let mut longest_value = 0;
        for (key, entry) in runs.iter().flatten().filter_map(Row::occupied) {
            longest_value = entry.header().read_len_hint().max(longest_value);
            heap_bytes += IndexKey::heap_bytes(key.as_slice().len()) as u64;
        }
        LoadedSlot { id, index: SlotIndex::new(runs), heap_bytes, longest_value }
    }
}

impl MemoryIndex {
    pub(crate) fn new(parallel: Parallel) -> MemoryIndex {
        MemoryIndex { parallel, ..MemoryIndex::default() }
    }

    pub(crate) fn get(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> Option<&Entry> {
        self.slot(keyspace, slot)?.get(key)
    }

    /// Loads the rows of these keys into the CPU cache. A lookup is a chain of three cache misses;
    /// taking each step for all keys before the next lets their misses overlap. Returns the entries
    /// that were loaded, most of which are those of the keys.
    pub(super) fn prefetch(
        &self,
        keyspace: KeyspaceId,
        keys: &Lookups<'_>,
    ) -> [Option<&Entry>; PREFETCHED] {
        let slots = self.keyspaces.get(&keyspace);
        let leaves = keys.map(|key| {
            let (slot, key) = key?;
            Some((slots?.get(slot)?.leaf(key)?, key))
        });
        let buckets = leaves.map(|leaf| leaf.and_then(|(leaf, key)| Some((leaf, leaf.home(key)?))));
        let rows = buckets.map(|bucket| bucket.and_then(|(leaf, bucket)| leaf.row(*bucket)));
        std::hint::black_box(rows.map(|row| row?.touch()))
    }

    /// The longest value that a client has stored since the start, or found then.
    pub(crate) const fn longest_value(&self) -> u32 {
        self.longest_value
    }

    fn note_value(&mut self, keyspace: KeyspaceId, len: u32) {
        let is_internal = || {
            keyspace.is_local() || keyspace.owner() != keyspace || keyspace == KeyspaceId::METADATA
        };
        if len > self.longest_value && !is_internal() {
            self.longest_value = len;
        }
    }

    /// The entry of a key, to be changed in anything but its header.
    pub(crate) fn get_mut(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Option<&mut Entry> {
        let entry = self.keyspaces.get_mut(&keyspace)?.get_mut(slot)?.get_mut(key)?;
        if let Some(copy) = self.copy.as_mut().filter(|copy| copy.reads((keyspace, slot))) {
            copy.note(key, Some(entry));
        }
        Some(entry)
    }

    pub(crate) fn slot(&self, keyspace: KeyspaceId, slot: Slot) -> Option<&SlotIndex> {
        self.keyspaces.get(&keyspace)?.get(slot)
    }

    /// Sets the entry of a key and returns the one it had.
    pub(crate) fn insert(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
        entry: Entry,
    ) -> Option<Entry> {
        self.note_value(keyspace, entry.header().read_len_hint());
        let hashing = self.hashing(keyspace);
        let id = (keyspace, slot);
        let slot = self.slot_mut(keyspace, slot)?;
        let sums_before = slot.sums().heap_bytes();
        let old = slot.insert(key, entry, hashing);
        let sums_after = slot.sums().heap_bytes();
        self.heap_bytes = self.heap_bytes + sums_after - sums_before;
        if let Some(copy) = self.copy.as_mut().filter(|copy| copy.reads(id)) {
            copy.note(key, old.as_ref());
        }
        if let Some(partial) = &mut self.partial {
            partial.follow(id, key, old.as_ref(), Some(&entry));
        }
        if old.is_none() {
            self.keys += 1;
            self.key_bytes += key.len() as u64;
            self.heap_bytes += IndexKey::heap_bytes(key.len()) as u64;
        }
        old
    }

    /// Takes out the keys that a removal names, and tells of each its length and its entry.
    pub(crate) fn remove(
        &mut self,
        removal: &RecordRef<'_>,
        mut removed: impl FnMut(usize, &Entry),
    ) {
        let RecordRef { keyspace, slot, key: from, value: to, .. } = *removal;
        let hashing = self.hashing(keyspace);
        let id = (keyspace, slot);
        let Some(slot) = self.keyspaces.get_mut(&keyspace).and_then(|slots| slots.get_mut(slot))
        else {
            return;
        };
        let sums_before = slot.sums().heap_bytes();
        let mut copy = self.copy.as_mut().filter(|copy| copy.reads(id));
        let mut count = |key: &[u8], entry: &Entry| {
            self.keys -= 1;
            self.key_bytes -= key.len() as u64;
            self.heap_bytes -= IndexKey::heap_bytes(key.len()) as u64;
            if let Some(copy) = &mut copy {
                copy.note(key, Some(entry));
            }
            if let Some(partial) = &mut self.partial {
                partial.follow(id, key, Some(entry), None);
            }
            removed(key.len(), entry);
        };
        if removal.kind == Kind::Removed {
            slot.remove(from, to, hashing, |key, entry| count(key.as_slice(), entry));
        } else if let Some(entry) = slot.delete(from, hashing) {
            count(from, &entry);
        }
        self.heap_bytes -= sums_before - slot.sums().heap_bytes();
        if slot.is_empty() {
            self.release(id);
        }
    }

    /// Frees what an emptied slot was the last to use.
    fn release(&mut self, (keyspace, slot): SlotId) {
        if self.keyspaces.get_mut(&keyspace).is_some_and(|slots| slots.release(slot)) {
            self.keyspaces.remove(&keyspace);
        }
    }

    /// Begins to copy a slot as it is now, for [`MemoryIndex::copy_piece`].
    pub(crate) fn begin_copy(&mut self, id: SlotId) {
        self.copy = Some(Box::new(SlotCopy::new(id)));
    }

    /// Shows about `most` more keys of that copy in order. Returns whether it is complete.
    pub(crate) fn copy_piece(&mut self, most: usize, visit: impl FnMut(&[u8], &Entry)) -> bool {
        let Some(mut copy) = self.copy.take() else { return true };
        let is_done = copy.advance(self.slot(copy.id.0, copy.id.1), most, visit);
        self.copy = Some(copy);
        if is_done {
            self.end_copy();
        }
        is_done
    }

    /// Ends the copy, complete or not.
    pub(crate) fn end_copy(&mut self) {
        self.cleared.extend(self.copy.take().and_then(|copy| copy.cleared));
    }

    /// See [`Index::clear`](super::Index::clear).
    pub(super) fn clear(&mut self, id: SlotId) {
        self.partial.take_if(|partial| partial.unit == id);
        let Some(slot) = self.present_mut(id.0, id.1).map(std::mem::take) else { return };
        self.keys -= slot.len() as u64;
        self.heap_bytes -= slot.sums().heap_bytes();
        match self.copy.as_mut().filter(|copy| copy.reads(id)) {
            Some(copy) => copy.cleared = Some(slot),
            None if slot.is_empty() => {}
            None => self.cleared.push(slot),
        }
        self.release(id);
    }

    pub(super) fn take_cleared(&mut self) -> Vec<SlotIndex> {
        std::mem::take(&mut self.cleared)
    }

    pub(super) const fn reclaimed(&mut self, tally: &Tally) {
        self.key_bytes -= tally.key_bytes;
        self.heap_bytes -= tally.heap_bytes;
    }

    /// The slots that hold a corrupt record.
    pub(crate) fn corrupt_slots(&self) -> Vec<SlotId> {
        let slots = self.slots((KeyspaceId(0), Slot::default()));
        let found = self.parallel.map(slots, |(keyspace, slot, keys)| {
            keys.unordered().any(|(_, entry)| entry.corrupt()).then_some((keyspace, slot))
        });
        found.into_iter().flatten().collect()
    }

    /// Adds a slot that has no keys yet, before anything is hashed.
    pub(crate) fn add_loaded(&mut self, loaded: LoadedSlot) {
        let (keyspace, slot) = loaded.id;
        self.keys += loaded.index.len() as u64;
        self.key_bytes += loaded.index.key_bytes() as u64;
        self.heap_bytes += loaded.heap_bytes;
        self.note_value(keyspace, loaded.longest_value);
        if let Some(place) = self.slot_mut(keyspace, slot) {
            *place = loaded.index;
        }
    }

    /// A slot, unless it has no memory because it is empty.
    pub(super) fn present_mut(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
    ) -> Option<&mut SlotIndex> {
        self.keyspaces.get_mut(&keyspace)?.get_mut(slot)
    }

    fn slot_mut(&mut self, keyspace: KeyspaceId, slot: Slot) -> Option<&mut SlotIndex> {
        self.keyspaces.entry(keyspace).or_default().allocate(slot)
    }

    /// How many keys of the slots are not tombstones.
    pub(crate) fn live(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.range(keyspace, first, last).map(|(_, slot)| slot.live()).sum()
    }

    /// How many values of the slots have an expiry.
    pub(crate) fn expiring(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.range(keyspace, first, last).map(|(_, slot)| slot.expiring()).sum()
    }

    /// The slots `first..=last`, without some empty ones.
    pub(super) fn range(
        &self,
        keyspace: KeyspaceId,
        first: Slot,
        last: Slot,
    ) -> impl Iterator<Item = (Slot, &SlotIndex)> {
        self.keyspaces.get(&keyspace).into_iter().flat_map(move |slots| slots.range(first, last))
    }

    /// The slots in (keyspace, slot) order from `first` on, without some empty ones.
    pub(crate) fn slots(
        &self,
        first: (KeyspaceId, Slot),
    ) -> impl Iterator<Item = (KeyspaceId, Slot, &SlotIndex)> {
        let last = Slot::new(SLOTS - 1).unwrap_or_default();
        self.keyspaces.range(first.0..).flat_map(move |(keyspace, slots)| {
            let from = if *keyspace == first.0 { first.1 } else { Slot::default() };
            slots.range(from, last).map(|(slot, keys)| (*keyspace, slot, keys))
        })
    }

    /// See [`Index::settle`](super::Index::settle).
    pub(super) fn settle(&mut self, segments: &mut BTreeMap<u32, Segment>) -> Option<u32> {
        let chunks = self.keyspaces.values_mut().flat_map(Slots::chunks_mut);
        let mut missing = None;
        for (usage, lacked) in self.parallel.map(chunks, |slots| count_live(slots, segments)) {
            for (number, records, bytes) in usage {
                if let Some(segment) = segments.get_mut(&number) {
                    segment.live += records;
                    segment.live_bytes += bytes;
                }
            }
            missing = lacked.or(missing);
        }
        missing
    }

    /// See [`Index::walk`](super::Index::walk).
    pub(super) fn walk(
        &self,
        keyspace: KeyspaceId,
        from: &Cursor,
        last: Slot,
        prefix: &[u8],
        mut visit: impl FnMut(Slot, &[u8], &Entry) -> ControlFlow<()>,
    ) {
        let end = prefix_end(prefix);
        // A `for` loop would reenter the nested iterators at each slot and key.
        let _ = self.range(keyspace, from.slot, last).try_for_each(|(slot, keys)| {
            if keys.is_empty() {
                return ControlFlow::Continue(());
            }
            let from_key = if slot == from.slot { from.key.as_ref() } else { &[] };
            let mut keys = keys.range(from_key.max(prefix), end.as_deref());
            keys.try_for_each(|(key, entry)| visit(slot, key.as_slice(), entry))
        });
    }

    /// How many keys there are, tombstones included.
    pub(crate) const fn keys(&self) -> u64 {
        self.keys
    }

    /// The lengths of all keys together.
    pub(crate) const fn key_bytes(&self) -> u64 {
        self.key_bytes
    }

    /// The memory the index takes, sums included, in bytes.
    pub(crate) const fn bytes(&self) -> u64 {
        self.keys * KEY_BYTES + self.heap_bytes
    }
}

/// The live records and bytes of slots by segment. Entries that point outside the log are marked as
/// lost, and the segment of the last one is returned.
fn count_live(
    slots: &mut [SlotIndex],
    segments: &BTreeMap<u32, Segment>,
) -> (Vec<(u32, u64, u64)>, Option<u32>) {
    let mut usage = HashMap::with_hasher(FixedState::default());
    let mut missing = None;
    for (key, entry) in slots.iter_mut().flat_map(SlotIndex::unordered_mut) {
        let address = entry.address();
        let len = entry.stored_len(key.as_slice().len()) as u64;
        if address == Address::NOWHERE {
            continue;
        }
        let unseen = || (segments.get(&address.segment), 0, 0);
        match usage.entry(address.segment).or_insert_with(unseen) {
            (Some(segment), records, bytes) if segment.holds(address.offset, len) => {
                *records += 1;
                *bytes += len;
            }
            _ => {
                entry.lose(Address::NOWHERE);
                missing = Some(address.segment);
            }
        }
    }
    let usage = usage.into_iter().map(|(number, (_, records, bytes))| (number, records, bytes));
    (usage.collect(), missing)
}

/// The least key above all keys with a prefix, if there is one.
fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.get(..=prefix.iter().rposition(|byte| *byte != u8::MAX)?)?.to_vec();
    *end.last_mut()? += 1;
    Some(end)
}
