//! Per-slot counts and digests of the on-disk index. They are kept in memory; keys are read only
//! when replicas differ.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use kvorum_core::digest::{self, Seed};
use kvorum_core::{KeyspaceId, Slot};

use super::{SlotStats, Table};
use crate::engine::corrupted;
use crate::index::check::{Hashed, PIECE, PartialSlot};
use crate::index::sums::{Hashing, Sums};
use crate::index::{Entry, IndexKey, SlotId};

impl Table {
    pub(super) fn stats(&self, (keyspace, slot): SlotId) -> SlotStats {
        let slots = self.keyspaces.get(&keyspace);
        let stats = slots.and_then(|slots| slots.get(usize::from(slot.get())));
        stats.copied().unwrap_or_default()
    }

    /// The number of keys in a slot, tombstones included.
    pub(crate) fn keys_in(&self, unit: SlotId) -> usize {
        self.stats(unit).keys as usize
    }

    pub(super) fn change_stats(&mut self, unit: SlotId, change: impl FnOnce(&mut SlotStats)) {
        let (keyspace, slot) = unit;
        let place = usize::from(slot.get());
        let slots = self.keyspaces.entry(keyspace).or_default();
        if slots.len() <= place {
            slots.resize(place + 1, SlotStats::default());
        }
        if let Some(stats) = slots.get_mut(place) {
            let others = self.totals.stats_sum.wrapping_sub(stats.hash(unit));
            change(stats);
            self.totals.stats_sum = others.wrapping_add(stats.hash(unit));
        }
    }

    /// The statistics of the slots `first..=last`, without those at the end that never held
    /// anything.
    fn range(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> &[SlotStats] {
        let slots = self.keyspaces.get(&keyspace).map(Vec::as_slice).unwrap_or_default();
        let behind = slots.len().min(usize::from(last.get()) + 1);
        slots.get(usize::from(first.get())..behind).unwrap_or_default()
    }

    pub(crate) fn live(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        let live = |it: &SlotStats| u64::from(it.keys.saturating_sub(it.tombstones));
        self.range(keyspace, first, last).iter().map(live).sum()
    }

    pub(crate) fn tombstones(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.range(keyspace, first, last).iter().map(|it| u64::from(it.tombstones)).sum()
    }

    pub(crate) fn expiring(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        let slots = self.range(keyspace, first, last).iter();
        slots.map(|it| u64::from(it.purgeable.saturating_sub(it.tombstones))).sum()
    }

    pub(crate) fn next_purgeable(
        &self,
        keyspace: KeyspaceId,
        from: Slot,
        last: Slot,
    ) -> Option<Slot> {
        let mut slots = (from.get()..).zip(self.range(keyspace, from, last));
        let (number, _) = slots.find(|(_, stats)| stats.purgeable > 0)?;
        Slot::new(number)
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
        for (keyspace, slots) in &self.keyspaces {
            let slots = (0..).map_while(Slot::new).take(slots.len());
            sums.extend(slots.map(|slot| ((*keyspace, slot), 0)));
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
        let sums = self.range(keyspace, first, last).iter().map(|stats| stats.sum);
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
            let from = if *at == keyspace { slot.get() } else { 0 };
            let rest = slots.get(usize::from(from)..).unwrap_or_default();
            let mut rest = (from..).zip(rest);
            let (number, _) = rest.find(|(_, stats)| **stats != SlotStats::default())?;
            Some((*at, Slot::new(number)?))
        })
    }

    fn total(&self, unit: SlotId) -> u64 {
        self.stats(unit).sum
    }

    fn cleared(&self, _: SlotId) -> Sums {
        Sums::default()
    }

    fn hash(&self, unit: SlotId, begun: &mut PartialSlot) -> usize {
        let Some(hashing) = self.hashing(unit.0) else { return 0 };
        let from = begun.last.take();
        let from = from.as_ref().map(IndexKey::as_slice);
        let mut hashed = 0;
        self.scan((unit, from.unwrap_or_default()), |(_, key), entry: &Entry| {
            if hashed == PIECE {
                return ControlFlow::Break(());
            }
            if from != Some(key) {
                begun.add(hashing, key, entry);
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
