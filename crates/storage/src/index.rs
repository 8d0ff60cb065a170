//! The ordered index: maps each key to the log address and header of its newest record.
//!
//! It is either fully in memory, or in an engine's table with recent changes in memory.

mod check;
mod digests;
mod entry;
mod key;
mod leaf;
mod map;
mod memory;
mod remains;
mod slot;
mod slot_copy;
mod slots;
mod sums;
mod table;
mod tally;

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;

use kvorum_core::digest::Seed;
use kvorum_core::{Cursor, Header, KeyspaceId, Lookups, Lsn, PREFETCHED, Slot};

use crate::checkpoint::SegmentEnd;
pub(crate) use crate::log::Address;
use crate::log::record::{Kind, RecordRef};
use crate::log::segment::Segment;
pub(crate) use check::Check;
pub(crate) use entry::Entry;
pub(crate) use key::IndexKey;
pub(crate) use leaf::{MAX_BUILT, Row};
pub(crate) use memory::{LoadedSlot, MemoryIndex};
pub(crate) use remains::Remains;
pub(crate) use slot::SlotIndex;
pub(crate) use slot_copy::PIECE_KEY_BYTES;
pub(crate) use table::{
    Frozen, Head, Journal, KeyRange, Prefetch, Search, Table, UNFINISHED, UNFINISHED_JOURNAL,
    Verified,
};
pub(crate) use tally::Tally;

/// A slot of a keyspace.
pub(crate) type SlotId = (KeyspaceId, Slot);

/// All keys of a store.
#[derive(Debug)]
pub(crate) enum Index {
    Memory(MemoryIndex),
    Table(Box<Table>),
}

impl Default for Index {
    fn default() -> Index {
        Index::Memory(MemoryIndex::default())
    }
}

/// Asks whichever index there is.
macro_rules! ask {
    ($index:expr, $it:ident => $answer:expr) => {
        match $index {
            Index::Memory($it) => $answer,
            Index::Table($it) => $answer,
        }
    };
}

impl Index {
    pub(crate) fn get(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> Option<Entry> {
        match self {
            Index::Memory(index) => index.get(keyspace, slot, key).copied(),
            Index::Table(table) => table.get((keyspace, slot), key),
        }
    }

    /// See [`MemoryIndex::prefetch`]. Nothing happens with a table.
    pub(crate) fn prefetch(
        &self,
        keyspace: KeyspaceId,
        keys: &Lookups<'_>,
    ) -> [Option<&Entry>; PREFETCHED] {
        self.memory().map_or([None; PREFETCHED], |index| index.prefetch(keyspace, keys))
    }

    /// Whether another entry for this key takes no more memory.
    pub(crate) fn has_room_for(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> bool {
        match self {
            Index::Memory(index) => index.get(keyspace, slot, key).is_some(),
            Index::Table(table) => table.has_changed((keyspace, slot), key),
        }
    }

    /// Sets the entry of a key and returns the one it had.
    pub(crate) fn insert(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
        entry: Entry,
    ) -> Option<Entry> {
        match self {
            Index::Memory(index) => index.insert(keyspace, slot, key, entry),
            Index::Table(table) => table.set((keyspace, slot), key, Some(entry)),
        }
    }

    /// Changes the entry of a key, if it has one, in anything but its header.
    pub(crate) fn update(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
        change: impl FnOnce(&mut Entry),
    ) {
        match self {
            Index::Memory(index) => {
                if let Some(entry) = index.get_mut(keyspace, slot, key) {
                    change(entry);
                }
            }
            Index::Table(table) => table.update((keyspace, slot), key, change),
        }
    }

    /// Takes out the keys that a removal names, and tells of each its length and its entry.
    pub(crate) fn remove(&mut self, removal: &RecordRef<'_>, removed: impl FnMut(usize, &Entry)) {
        ask!(self, index => index.remove(removal, removed));
    }

    /// Empties a slot in constant time. Its records still count as live until their [`Tally`] is
    /// subtracted: see [`Index::take_cleared`] and [`Frozen::tally`].
    pub(crate) fn clear(&mut self, unit: SlotId) {
        ask!(self, index => index.clear(unit));
    }

    /// The cleared slots of an index in memory. Pass their tally to [`Index::reclaimed`].
    pub(crate) fn take_cleared(&mut self) -> Vec<SlotIndex> {
        match self {
            Index::Memory(index) => index.take_cleared(),
            Index::Table(_) => Vec::new(),
        }
    }

    pub(crate) fn reclaimed(&mut self, tally: &Tally) {
        if let Index::Memory(index) = self {
            index.reclaimed(tally);
        }
    }

    /// Does what a record of the log says. A moved record changes only where an entry of exactly
    /// its version lies: it never creates, because its key may have changed since.
    pub(crate) fn replay(
        &mut self,
        record: &RecordRef<'_>,
        header: &Header,
        address: Address,
        moved_creates: bool,
    ) {
        let RecordRef { keyspace, slot, key, .. } = *record;
        let new = || Entry::new(header, address).with_layout(record.layout);
        match record.kind {
            // Recovery resolves these.
            Kind::Rebuilt | Kind::Cleared | Kind::Applied | Kind::Alias => {}
            Kind::Removed | Kind::Deleted => self.remove(record, |_, _| {}),
            Kind::Value | Kind::Tombstone if !record.moved => {
                self.insert(keyspace, slot, key, new());
            }
            Kind::Value | Kind::Tombstone | Kind::Lost => match self.get(keyspace, slot, key) {
                Some(entry) if entry.version() == record.version => {
                    self.update(keyspace, slot, key, |entry| entry.move_to(record, address));
                }
                None if moved_creates && record.kind != Kind::Lost => {
                    self.insert(keyspace, slot, key, new());
                }
                _ => {}
            },
        }
    }

    /// While a table is made again: writes what has gathered, if it takes as much memory as this.
    pub(crate) fn relieve(&mut self, most: u64) {
        if let Index::Table(table) = self
            && table.bytes() >= most
            && table.failure().is_none()
        {
            table.write_part();
        }
    }

    /// When everything is replayed: tells the segments what lies in them. Every address must lie in
    /// a segment that exists; what does not is lost, never absent, and the segment is returned.
    /// `known` says how far the segments reached when the index was written, as of `covered`.
    pub(crate) fn settle(
        &mut self,
        segments: &mut BTreeMap<u32, Segment>,
        known: &BTreeMap<u32, SegmentEnd>,
        covered: Lsn,
    ) -> Option<u32> {
        match self {
            Index::Memory(index) => index.settle(segments),
            Index::Table(table) => table.settle(segments, known, covered),
        }
    }

    /// Shows the keys of the slots `from.slot..=last` that begin with `prefix`, in order, from
    /// `from` on, until told to break.
    pub(crate) fn walk(
        &self,
        keyspace: KeyspaceId,
        from: &Cursor,
        last: Slot,
        prefix: &[u8],
        visit: impl FnMut(Slot, &[u8], &Entry) -> ControlFlow<()>,
    ) {
        ask!(self, index => index.walk(keyspace, from, last, prefix, visit));
    }

    /// How many keys of the slots are not tombstones.
    pub(crate) fn live(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        ask!(self, index => index.live(keyspace, first, last))
    }

    /// How many keys of the slots are tombstones.
    pub(crate) fn tombstones(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        ask!(self, index => index.tombstones(keyspace, first, last))
    }

    /// How many values of the slots have an expiry.
    pub(crate) fn expiring(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        ask!(self, index => index.expiring(keyspace, first, last))
    }

    /// The first of the slots that holds a tombstone or a record that expires.
    pub(crate) fn next_purgeable(
        &self,
        keyspace: KeyspaceId,
        from: Slot,
        last: Slot,
    ) -> Option<Slot> {
        ask!(self, index => index.next_purgeable(keyspace, from, last))
    }

    /// Hashes everything with this seed, and every change from now on.
    pub(crate) fn seed_digests(&mut self, seed: Seed, keeps_replaced: bool) {
        ask!(self, index => index.seed_digests(seed, keeps_replaced));
    }

    /// What the hashes are keyed with, once that is known.
    pub(crate) fn digest_seed(&self) -> Option<Seed> {
        ask!(self, index => index.digest_seed())
    }

    /// The sum of the item hashes of the slots.
    pub(crate) fn sum(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        ask!(self, index => index.sum(keyspace, first, last))
    }

    /// How finely a slot is divided: in 2^bits buckets.
    pub(crate) fn bucket_bits(&self, keyspace: KeyspaceId, slot: Slot) -> u8 {
        ask!(self, index => index.bucket_bits(keyspace, slot))
    }

    /// The sums of 2^`bits` buckets of a slot, or of as many as it has if they are fewer.
    pub(crate) fn bucket_sums(&self, keyspace: KeyspaceId, slot: Slot, bits: u8) -> Vec<u64> {
        ask!(self, index => index.bucket_sums(keyspace, slot, bits))
    }

    /// Hashes the next piece. Returns how many keys that were, and the slot if its sums were found
    /// wrong; they are right now.
    pub(crate) fn check(&mut self, check: &mut Check) -> (usize, Option<SlotId>) {
        match self {
            Index::Memory(index) => check::step(index, check),
            Index::Table(table) => check::step(&mut **table, check),
        }
    }

    /// How many keys there are, tombstones included.
    pub(crate) fn keys(&self) -> u64 {
        ask!(self, index => index.keys())
    }

    /// The lengths of all keys together.
    pub(crate) fn key_bytes(&self) -> u64 {
        ask!(self, index => index.key_bytes())
    }

    /// The memory that grows with keys, or with changes if the keys are in a table, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        ask!(self, index => index.bytes())
    }

    /// All of it, if it is in memory.
    pub(crate) const fn memory(&self) -> Option<&MemoryIndex> {
        match self {
            Index::Memory(index) => Some(index),
            Index::Table(_) => None,
        }
    }

    /// The same, to be copied.
    pub(crate) const fn memory_mut(&mut self) -> Option<&mut MemoryIndex> {
        match self {
            Index::Memory(index) => Some(index),
            Index::Table(_) => None,
        }
    }

    /// The table, if it is in one.
    pub(crate) const fn table(&self) -> Option<&Table> {
        match self {
            Index::Memory(_) => None,
            Index::Table(table) => Some(table),
        }
    }

    /// Why some of it could not be read: what was said of it since may be wrong.
    pub(crate) fn failure(&self) -> Option<&io::Error> {
        self.table().and_then(Table::failure)
    }
}

#[cfg(test)]
mod tests;
