//! Per-slot counts and digests of the on-disk index. They are kept in memory; keys are read only
//! when replicas differ.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use kvorum_core::digest::{self, Seed};
use kvorum_core::{KeyspaceId, Slot};

use super::{SlotStats, Table};
use crate::engine::corrupted;
use crate::index::check::{Hashed, PIECE, PartialSlot};
use crate::index::slots::Content;
use crate::index::sums::{Hashing, Sums};
use crate::index::{Entry, IndexKey, SlotId};

impl Content for SlotStats {
    fn is_blank(&self) -> bool {
        *self == SlotStats::default()
    }
}

impl Table {
    pub(super) fn stats(&self, (keyspace, slot): SlotId) -> SlotStats {
        let slots = self.keyspaces.get(&keyspace);
        let stats = slots.and_then(|slots| slots.get(slot));
        stats.copied().unwrap_or_default()
    }

    /// The number of keys in a slot, tombstones included.
    pub(crate) fn keys_in(&self, unit: SlotId) -> usize {
        self.stats(unit).keys as usize
    }

    pub(super) fn change_stats(&mut self, unit: SlotId, change: impl FnOnce(&mut SlotStats)) {
        let (keyspace, slot) = unit;
        let slots = self.keyspaces.entry(keyspace).or_default();
        let Some(stats) = slots.allocate(slot) else { return };
        let others = self.totals.stats_sum.wrapping_sub(stats.hash(unit));
        change(stats);
        self.totals.stats_sum = others.wrapping_add(stats.hash(unit));
        if stats.is_blank() && slots.release(slot) {
            self.keyspaces.remove(&keyspace);
        }
    }

    /// The statistics of the slots `first..=last`, without some blank ones.
    pub(super) fn range(
        &self,
        keyspace: KeyspaceId,
        first: Slot,
        last: Slot,
    ) -> impl Iterator<Item = (Slot, &SlotStats)> {
        self.keyspaces.get(&keyspace).into_iter().flat_map(move |slots| slots.range(first, last))
    }

    pub(crate) fn live(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        let slots = self.range(keyspace, first, last);
        slots.map(|(_, it)| u64::from(it.keys.saturating_sub(it.tombstones))).sum()
    }

    pub(crate) fn tombstones(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.range(keyspace, first, last).map(|(_, it)| u64::from(it.tombstones)).sum()
    }

    pub(crate) fn expiring(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        let slots = self.range(keyspace, first, last);
        slots.map(|(_, it)| u64::from(it.purgeable.saturating_sub(it.tombstones))).sum()
    }

    pub(crate) fn next_purgeable(
        &self,
        keyspace: KeyspaceId,
        from: Slot,
        last: Slot,
    ) -> Option<Slot> {
        self.range(keyspace, from, last).find(|(_, it)| it.purgeable > 0).map(|(slot, _)| slot)
    }

    pub(crate) const fn digest_seed(&self) -> Option<Seed> {
        self.totals.seed
    }

    /// How records of a keyspace are hashed, if they are.
    pub(super) fn hashing(&self, keyspace: KeyspaceId) -> Option<Hashing> {
        let keeps_replaced = self.keeps_replaced;
        let seed = self.totals.seed.filter(|_| !keyspace.is_local())?;
        Some(Hashing { seed, keyspace, keeps_replaced })
    }

    /// Hashes everything. That is much only if a large store gets another seed: a node learns its
    /// cluster's before it holds anything of it, but a table that is made again has lost it.
    pub(crate) fn seed_digests(&mut self, seed: Seed, keeps_replaced: bool) {
        self.totals.seed = Some(seed);
        self.keeps_replaced = keeps_replaced;
        let mut sums = BTreeMap::<SlotId, u64>::new();
        self.partial = None;
        for (keyspace, slots) in &self.keyspaces {
            let slots =
                slots.range(*Slot::ALL.start(), *Slot::ALL.end()).filter(|(_, it)| !it.is_blank());
            sums.extend(slots.map(|(slot, _)| ((*keyspace, slot), 0)));
        }
        self.scan_all(|(unit, key), entry| {
            if let Some(hashing) = self.hashing(unit.0) {
                let sum = sums.entry(unit).or_default();
                *sum = sum.wrapping_add(hashing.hash(digest::key_hash(seed, key), entry));
            }
        });
        for (unit, sum) in sums {
            self.change_stats(unit, |stats| stats.sum = sum);
            self.recounted.insert(unit);
        }
    }

    pub(crate) fn sum(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        let sums = self.range(keyspace, first, last).map(|(_, stats)| stats.sum);
        sums.fold(0, u64::wrapping_add)
    }

    pub(crate) fn bucket_bits(&self, keyspace: KeyspaceId, slot: Slot) -> u8 {
        match self.hashing(keyspace) {
            Some(_) => digest::bits_for(self.stats((keyspace, slot)).keys as usize),
            None => 0,
        }
    }

    pub(crate) fn bucket_sums(&self, keyspace: KeyspaceId, slot: Slot, bits: u8) -> Vec<u64> {
        let unit = (keyspace, slot);
        let bits = bits.min(self.bucket_bits(keyspace, slot));
        let Some(hashing) = self.hashing(keyspace).filter(|_| bits > 0) else {
            return vec![self.stats(unit).sum];
        };
        let mut sums = vec![0_u64; 1 << bits];
        self.scan((unit, &[]), |(_, key), entry| {
            let key_hash = digest::key_hash(hashing.seed, key);
            if let Some(sum) = sums.get_mut(digest::bucket(key_hash, bits)) {
                *sum = sum.wrapping_add(hashing.hash(key_hash, entry));
            }
            ControlFlow::Continue(())
        });
        sums
    }
}

impl Hashed for Table {
    fn next_hashed(&self, (keyspace, slot): SlotId) -> Option<SlotId> {
        self.keyspaces.range(keyspace..).find_map(|(at, slots)| {
            self.hashing(*at)?;
            let from = if *at == keyspace { slot } else { Slot::default() };
            let (found, _) = slots.range(from, *Slot::ALL.end()).find(|(_, it)| !it.is_blank())?;
            Some((*at, found))
        })
    }

    fn partial(&mut self) -> &mut Option<PartialSlot> {
        &mut self.partial
    }

    fn begin(&self, unit: SlotId) -> Option<PartialSlot> {
        Some(PartialSlot::new(unit, self.hashing(unit.0)?, Sums::default()))
    }

    fn hash(&self, unit: SlotId, begun: &mut PartialSlot) -> usize {
        let from = begun.last.take();
        let from = from.as_ref().map(IndexKey::as_slice);
        let mut hashed = 0;
        self.scan((unit, from.unwrap_or_default()), |(_, key), entry: &Entry| {
            if hashed == PIECE {
                return ControlFlow::Break(());
            }
            if from != Some(key) {
                begun.add(key, entry);
                begun.last = Some(IndexKey::new(key));
                hashed += 1;
            }
            ControlFlow::Continue(())
        });
        hashed
    }

    fn correct(&mut self, unit: SlotId, sums: Sums) -> bool {
        // What could not be read says nothing of the sums.
        let wrong = self.failure().is_none() && sums.total() != self.stats(unit).sum;
        if wrong {
            // The rows may be what is wrong. The journal restores both them and the sums.
            self.fail(corrupted("a slot of the index"));
        }
        wrong
    }
}
