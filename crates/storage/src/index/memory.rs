//! The in-memory index.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use kvorum_core::digest::Seed;
use kvorum_core::{Cursor, KeyspaceId, Slot};

use super::{Address, Entry, IndexKey, SlotId, SlotIndex, Tally};
use crate::log::record::{Kind, RecordRef};
use crate::log::segment::Segment;

/// What a key takes in memory beside a long key's own bytes: key and entry of 64 bytes in B-trees
/// of some dozens of keys, whose nodes are little more than half full. Measured with a million
/// keys.
const KEY_BYTES: u64 = 120;

/// All keys of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryIndex {
    pub(super) keyspaces: BTreeMap<KeyspaceId, Vec<SlotIndex>>,
    /// Slots that were cleared and are not yet freed.
    cleared: Vec<SlotIndex>,
    keys: u64,
    key_bytes: u64,
    pub(super) heap_bytes: u64,
    /// What the hashes are keyed with, once that is known.
    pub(super) seed: Option<Seed>,
    /// Leaves out that the hash of what is replaced is subtracted; see
    /// [`MemoryIndex::seed_digests`].
    pub(super) keeps_replaced: bool,
}

impl MemoryIndex {
    pub(crate) fn get(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> Option<&Entry> {
        self.slot(keyspace, slot)?.get(key)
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
        self.keys -= slot.iter().len() as u64;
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
    pub(crate) fn corrupt_slots(&self) -> impl Iterator<Item = SlotId> {
        let slots = self.slots((KeyspaceId(0), Slot::default()));
        let corrupt = slots.filter(|(_, _, keys)| keys.iter().any(|(_, entry)| entry.corrupt()));
        corrupt.map(|(keyspace, slot, _)| (keyspace, slot))
    }

    /// Adds the keys of a slot that has none, in their order, before anything is hashed.
    pub(crate) fn add_sorted(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        entries: Vec<(IndexKey, Entry)>,
    ) {
        self.keys += entries.len() as u64;
        for (key, _) in &entries {
            self.key_bytes += key.as_slice().len() as u64;
            self.heap_bytes += IndexKey::heap_bytes(key.as_slice().len()) as u64;
        }
        if let Some(place) = self.slot_mut(keyspace, slot) {
            *place = SlotIndex::new(entries);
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

    /// How many values of a keyspace have an expiry.
    pub(crate) fn expiring(&self, keyspace: KeyspaceId) -> u64 {
        self.keyspaces.get(&keyspace).into_iter().flatten().map(SlotIndex::expiring).sum()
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

    /// All entries, to be changed in anything but their headers.
    fn entries_mut(&mut self) -> impl Iterator<Item = (&IndexKey, &mut Entry)> {
        self.keyspaces.values_mut().flatten().flat_map(SlotIndex::iter_mut)
    }

    /// See [`Index::settle`](super::Index::settle).
    pub(super) fn settle(&mut self, segments: &mut BTreeMap<u32, Segment>) -> Option<u32> {
        let mut missing = None;
        for (key, entry) in self.entries_mut() {
            let address = entry.address();
            let len = entry.stored_len(key.as_slice().len()) as u64;
            if address == Address::NOWHERE {
                continue;
            }
            match segments.get_mut(&address.segment) {
                Some(segment) if segment.holds(address.offset, len) => {
                    segment.live += 1;
                    segment.live_bytes += len;
                }
                _ => {
                    entry.lose(Address::NOWHERE);
                    missing = Some(address.segment);
                }
            }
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
        for (at, slot, keys) in self.slots((keyspace, from.slot)) {
            if at != keyspace || slot > last {
                return;
            }
            let from_key = if slot == from.slot { from.key.as_ref() } else { &[] };
            for (key, entry) in keys.from(from_key.max(prefix)) {
                let key = key.as_slice();
                if !key.starts_with(prefix) {
                    break;
                }
                if visit(slot, key, entry).is_break() {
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
