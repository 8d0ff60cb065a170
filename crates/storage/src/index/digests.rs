//! Index queries for anti-entropy digests and purgeable records.

use kvorum_core::digest::Seed;
use kvorum_core::{KeyspaceId, Slot};

use super::sums::Hashing;
use super::{MemoryIndex, SlotIndex};

impl MemoryIndex {
    /// Hashes everything with this seed, and every change from now on.
    pub(crate) fn seed_digests(&mut self, seed: Seed, keeps_replaced: bool) {
        self.seed = Some(seed);
        self.keeps_replaced = keeps_replaced;
        self.partial = None;
        let hashed = self.keyspaces.iter_mut().filter(|(keyspace, _)| !keyspace.is_local());
        let chunks = hashed.flat_map(|(keyspace, slots)| {
            let hashing = Hashing { seed, keyspace: *keyspace, keeps_replaced };
            slots.chunks_mut().map(move |slots| (hashing, slots))
        });
        let heap_bytes = |slots: &[SlotIndex]| slots.iter().map(|it| it.sums().heap_bytes()).sum();
        let sizes: Vec<(u64, u64)> = self.parallel.map(chunks, |(hashing, slots)| {
            let before = heap_bytes(slots);
            slots.iter_mut().filter(|slot| !slot.is_empty()).for_each(|slot| slot.hash(hashing));
            (before, heap_bytes(slots))
        });
        for (before, after) in sizes {
            self.heap_bytes = self.heap_bytes + after - before;
        }
    }

    /// What the hashes are keyed with, once that is known.
    pub(crate) const fn digest_seed(&self) -> Option<Seed> {
        self.seed
    }

    /// How records of a keyspace are hashed, if they are.
    pub(super) fn hashing(&self, keyspace: KeyspaceId) -> Option<Hashing> {
        let keeps_replaced = self.keeps_replaced;
        let seed = self.seed.filter(|_| !keyspace.is_local())?;
        Some(Hashing { seed, keyspace, keeps_replaced })
    }

    /// The sum of the item hashes of the slots.
    pub(crate) fn sum(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        let totals = self.range(keyspace, first, last).map(|(_, slot)| slot.sums().total());
        totals.fold(0, u64::wrapping_add)
    }

    /// How finely a slot is divided: in 2^bits buckets.
    pub(crate) fn bucket_bits(&self, keyspace: KeyspaceId, slot: Slot) -> u8 {
        let slot = self.slot(keyspace, slot).filter(|_| self.hashing(keyspace).is_some());
        slot.map_or(0, SlotIndex::bits)
    }

    /// The sums of 2^`bits` buckets of a slot, or of as many as it has if they are fewer.
    pub(crate) fn bucket_sums(&self, keyspace: KeyspaceId, slot: Slot, bits: u8) -> Vec<u64> {
        match (self.slot(keyspace, slot), self.hashing(keyspace)) {
            (Some(slot), Some(hashing)) => slot.bucket_sums(hashing, bits),
            _ => vec![0],
        }
    }

    /// The first of the slots that holds a tombstone or a record that expires.
    pub(crate) fn next_purgeable(
        &self,
        keyspace: KeyspaceId,
        from: Slot,
        last: Slot,
    ) -> Option<Slot> {
        self.range(keyspace, from, last).find(|(_, keys)| keys.is_purgeable()).map(|(slot, _)| slot)
    }

    /// How many keys of the slots are tombstones.
    pub(crate) fn tombstones(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.range(keyspace, first, last).map(|(_, slot)| slot.tombstones()).sum()
    }
}
