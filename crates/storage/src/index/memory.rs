//! The in-memory index.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

use foldhash::fast::FixedState;
use kvorum_core::digest::Seed;
use kvorum_core::{Cursor, KeyspaceId, Lookups, PREFETCHED, Slot};

use super::{Address, Entry, IndexKey, Row, SlotId, SlotIndex, Tally};
use crate::log::record::{Kind, RecordRef};
use crate::log::segment::Segment;
use crate::parallel::Parallel;

/// What a key takes in memory beside a long key's own bytes: a row of 64 bytes and two buckets of
/// two, in leaves that are four fifths full.
const KEY_BYTES: u64 = 85;

/// How many slots a thread takes at once.
pub(super) const CHUNK_SLOTS: usize = 256;

/// All keys of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryIndex {
    pub(super) keyspaces: BTreeMap<KeyspaceId, Vec<SlotIndex>>,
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
    key_bytes: u64,
    heap_bytes: u64,
    longest_value: u32,
}

impl LoadedSlot {
    /// A slot of rows in ascending order, in runs of at most [`super::MAX_BUILT`].
    pub(crate) fn new(id: SlotId, runs: Vec<Vec<Row>>) -> LoadedSlot {
        let mut key_bytes = 0;
        let mut heap_bytes = 0;
        let mut longest_value = 0;
        for (key, entry) in runs.iter().flatten().filter_map(Row::occupied) {
            longest_value = entry.header().read_len_hint().max(longest_value);
            key_bytes += key.as_slice().len() as u64;
            heap_bytes += IndexKey::heap_bytes(key.as_slice().len()) as u64;
        }
        LoadedSlot { id, index: SlotIndex::new(runs), key_bytes, heap_bytes, longest_value }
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
        let slots = self.keyspaces.get(&keyspace).map(Vec::as_slice).unwrap_or_default();
        let leaves = keys.map(|key| {
            let (slot, key) = key?;
            Some((slots.get(usize::from(slot.get()))?.leaf(key)?, key))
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
        self.present_mut(keyspace, slot)?.get_mut(key)
    }

    pub(crate) fn slot(&self, keyspace: KeyspaceId, slot: Slot) -> Option<&SlotIndex> {
        self.keyspaces.get(&keyspace)?.get(usize::from(slot.get()))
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
        let slot = self.slot_mut(keyspace, slot)?;
        let sums_before = slot.sums().heap_bytes();
        let old = slot.insert(key, entry, hashing);
        let sums_after = slot.sums().heap_bytes();
        self.heap_bytes = self.heap_bytes + sums_after - sums_before;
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
        let slots = self.keyspaces.get_mut(&keyspace);
        let Some(slot) = slots.and_then(|slots| slots.get_mut(usize::from(slot.get()))) else {
            return;
        };
        let sums_before = slot.sums().heap_bytes();
        let mut count = |len: usize, entry: &Entry| {
            self.keys -= 1;
            self.key_bytes -= len as u64;
            self.heap_bytes -= IndexKey::heap_bytes(len) as u64;
            removed(len, entry);
        };
        if removal.kind == Kind::Removed {
            slot.remove(from, to, hashing, |key, entry| count(key.as_slice().len(), entry));
        } else if let Some(entry) = slot.delete(from, hashing) {
            count(from.len(), &entry);
        }
        self.heap_bytes -= sums_before - slot.sums().heap_bytes();
    }

    /// See [`Index::clear`](super::Index::clear).
    pub(super) fn clear(&mut self, (keyspace, slot): SlotId) {
        let Some(slot) = self.present_mut(keyspace, slot).map(std::mem::take) else { return };
        self.keys -= slot.len() as u64;
        self.heap_bytes -= slot.sums().heap_bytes();
        if !slot.is_empty() {
            self.cleared.push(slot);
        }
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
        self.key_bytes += loaded.key_bytes;
        self.heap_bytes += loaded.heap_bytes;
        self.note_value(keyspace, loaded.longest_value);
        if let Some(place) = self.slot_mut(keyspace, slot) {
            *place = loaded.index;
        }
    }

    /// A slot, if there ever was anything in it or behind it.
    pub(super) fn present_mut(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
    ) -> Option<&mut SlotIndex> {
        self.keyspaces.get_mut(&keyspace)?.get_mut(usize::from(slot.get()))
    }

    fn slot_mut(&mut self, keyspace: KeyspaceId, slot: Slot) -> Option<&mut SlotIndex> {
        let place = usize::from(slot.get());
        let slots = self.keyspaces.entry(keyspace).or_default();
        if slots.len() <= place {
            slots.resize_with(place + 1, SlotIndex::default);
        }
        slots.get_mut(place)
    }

    /// How many keys of the slots are not tombstones.
    pub(crate) fn live(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.range(keyspace, first, last).iter().map(SlotIndex::live).sum()
    }

    /// How many values of the slots have an expiry.
    pub(crate) fn expiring(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.range(keyspace, first, last).iter().map(SlotIndex::expiring).sum()
    }

    /// The slots `first..=last`, without those at the end that never held anything.
    pub(super) fn range(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> &[SlotIndex] {
        let slots = self.keyspaces.get(&keyspace).map(Vec::as_slice).unwrap_or_default();
        let behind = slots.len().min(usize::from(last.get()) + 1);
        slots.get(usize::from(first.get())..behind).unwrap_or_default()
    }

    /// All slots in (keyspace, slot) order, from `first` on.
    pub(crate) fn slots(
        &self,
        first: (KeyspaceId, Slot),
    ) -> impl Iterator<Item = (KeyspaceId, Slot, &SlotIndex)> {
        self.keyspaces.range(first.0..).flat_map(move |(keyspace, slots)| {
            let from = if *keyspace == first.0 { first.1.get() } else { 0 };
            let rest = slots.get(usize::from(from)..).unwrap_or_default();
            let numbered = (from..).zip(rest);
            numbered.filter_map(|(n, slot)| Some((*keyspace, Slot::new(n)?, slot)))
        })
    }

    /// See [`Index::settle`](super::Index::settle).
    pub(super) fn settle(&mut self, segments: &mut BTreeMap<u32, Segment>) -> Option<u32> {
        let chunks = self.keyspaces.values_mut().flat_map(|slots| slots.chunks_mut(CHUNK_SLOTS));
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
        for (at, slot, keys) in self.slots((keyspace, from.slot)) {
            if at != keyspace || slot > last {
                return;
            }
            if keys.is_empty() {
                continue;
            }
            let from_key = if slot == from.slot { from.key.as_ref() } else { &[] };
            for (key, entry) in keys.range(from_key.max(prefix), end.as_deref()) {
                if visit(slot, key.as_slice(), entry).is_break() {
                    return;
                }
            }
        }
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
