//! When the sweep must look at which keys.
//!
//! The unit is a slot. A slot that takes several steps to scan is divided into ranges of about one step,
//! so that one due key among millions under the same hash tag does not cost a scan of them all.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use kvorum_core::{KeyspaceId, Slot};

pub(super) type SlotId = (KeyspaceId, Slot);

const NEVER: u64 = u64::MAX;

/// Lower bounds on the expiries that no queued scan will see.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// That of each slot, or of its first range.
    slots: BTreeMap<SlotId, u64>,
    /// Those of the later ranges, by their first key.
    ranges: BTreeMap<SlotId, BTreeMap<Bytes, u64>>,
    /// A lower bound on all of them.
    earliest_ms: u64,
}

impl Schedule {
    /// Makes the range of a key due no later than `at_ms`.
    pub(super) fn add(&mut self, id: SlotId, key: &[u8], at_ms: u64) {
        let ranges = self.ranges.get_mut(&id);
        let range =
            ranges.and_then(|it| it.range_mut::<[u8], _>((Unbounded, Included(key))).next_back());
        let bound = range.map_or_else(|| self.slots.entry(id).or_insert(at_ms), |(_, bound)| bound);
        *bound = at_ms.min(*bound);
        self.earliest_ms = self.earliest_ms.min(at_ms);
    }

    /// Takes the ranges that are due, each as its slot and first key.
    pub(super) fn take_due(&mut self, time_ms: u64) -> Vec<(SlotId, Bytes)> {
        if self.earliest_ms > time_ms {
            return Vec::new();
        }
        let slots = self.slots.extract_if(.., |_, at| *at <= time_ms);
        let mut due: Vec<_> = slots.map(|(id, _)| (id, Bytes::new())).collect();
        self.earliest_ms = self.slots.values().copied().min().unwrap_or(NEVER);
        for (id, ranges) in &mut self.ranges {
            for (start, at) in ranges {
                if *at <= time_ms {
                    due.push((*id, start.clone()));
                    *at = NEVER;
                }
                self.earliest_ms = self.earliest_ms.min(*at);
            }
        }
        due
    }

    /// The key at which the range of a key ends, unless it is the last of its slot.
    pub(super) fn end(&self, id: SlotId, key: &[u8]) -> Option<Bytes> {
        let (end, _) = self.ranges.get(&id)?.range::<[u8], _>((Excluded(key), Unbounded)).next()?;
        Some(end.clone())
    }

    /// Begins a new range at a key. Both parts keep the bound of the whole.
    pub(super) fn divide(&mut self, id: SlotId, key: &Bytes) {
        let ranges = self.ranges.entry(id).or_default();
        let before = ranges.range::<Bytes, _>(..=key).next_back().map(|(_, at)| at);
        let at = before.or_else(|| self.slots.get(&id)).copied().unwrap_or(NEVER);
        ranges.insert(key.clone(), at);
    }

    /// Merges the range that begins at a key, if there is one, into the one before.
    pub(super) fn merge(&mut self, id: SlotId, key: &[u8]) {
        let at = self.ranges.get_mut(&id).and_then(|ranges| ranges.remove(key));
        if let Some(at) = at.filter(|at| *at != NEVER) {
            self.add(id, key, at);
        }
    }

    /// Forgets the ranges of a slot in which nothing expires.
    pub(super) fn forget(&mut self, id: SlotId) {
        self.ranges.remove(&id);
    }
}
