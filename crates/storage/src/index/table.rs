//! The on-disk index: an engine's table with in-memory layers of recent changes.
//!
//! A lookup takes the first match in three layers: the active delta, the frozen delta being
//! flushed, and the table. During a transaction the table may show the old or new state; the frozen
//! layer covers the difference. Counts and digests are kept in memory and written with each
//! transaction.
//!
//! **Invariant:** a failed table read is never mistaken for an absent key: [`Table::failure`]
//! reports it from then on, and no result of the store may be trusted.

mod checked;
mod delta;
mod digests;
mod frozen;
mod journal;
mod leaf;
mod load;
mod manifest;
mod prefetch;
mod removal;
mod row;
mod search;
mod verified;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use kvorum_core::{Cursor, KeyspaceId, Lsn, Slot, digest};

use super::check::PartialSlot;
use super::slots::Slots;
use super::{Address, Entry, IndexKey, SlotId};
use crate::checkpoint::SegmentEnd;
use crate::log::segment::Segment;
use checked::Rows;
use delta::{Delta, SlotDelta, over};
pub(crate) use frozen::{Frozen, Head, UNFINISHED};
use frozen::{SlotStats, Totals};
pub(crate) use journal::{Journal, UNFINISHED_JOURNAL};
pub(crate) use prefetch::{KeyRange, Prefetch};
use row::RowKey;
pub(crate) use search::Search;
pub(crate) use verified::Verified;

/// A cache of the last table lookup, since writers read a key before writing it.
type Recent = Option<(SlotId, Vec<u8>, Option<Entry>)>;

/// All keys of a store with an engine.
pub(crate) struct Table {
    engine: Arc<Verified>,
    /// There was no transaction yet: everything is in memory.
    blank: bool,
    delta: Delta,
    frozen: Option<Arc<Frozen>>,
    keyspaces: BTreeMap<KeyspaceId, Slots<SlotStats>>,
    totals: Totals,
    /// Slots whose statistics have changed though their keys have not.
    recounted: BTreeSet<SlotId>,
    keeps_replaced: bool,
    /// The slot that scrub is hashing again.
    pub(super) partial: Option<PartialSlot>,
    recent: Mutex<Recent>,
    failure: OnceLock<io::Error>,
}

impl Table {
    /// A blank table.
    fn new(engine: Arc<Verified>) -> Table {
        Table {
            engine,
            blank: true,
            delta: Delta::default(),
            frozen: None,
            keyspaces: BTreeMap::new(),
            totals: Totals::default(),
            recounted: BTreeSet::new(),
            keeps_replaced: false,
            partial: None,
            recent: Mutex::default(),
            failure: OnceLock::new(),
        }
    }

    /// Why some of the table could not be read.
    pub(crate) fn failure(&self) -> Option<&io::Error> {
        self.failure.get()
    }

    /// From now on nothing that the index says may be believed.
    pub(crate) fn fail(&self, error: io::Error) {
        // The first one says it all.
        let _ = self.failure.set(error);
    }

    pub(crate) fn get(&self, unit: SlotId, key: &[u8]) -> Option<Entry> {
        let frozen = || self.frozen.as_ref().and_then(|frozen| frozen.delta.get(unit, key));
        if let Some(changed) = self.delta.get(unit, key).or_else(frozen) {
            return changed;
        }
        if self.blank || self.stats(unit).keys == 0 {
            return None;
        }
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        match &*recent {
            Some((at, known, entry)) if *at == unit && known == key => return *entry,
            _ => {}
        }
        match leaf::find(&*self.engine, (unit, key)) {
            Ok(entry) => {
                *recent = Some((unit, key.to_vec(), entry));
                entry
            }
            Err(error) => {
                self.fail(error);
                None
            }
        }
    }

    /// Whether a lookup of this key would read the engine's table.
    pub(crate) fn needs_engine(&self, unit: SlotId, key: &[u8]) -> bool {
        let frozen = || self.frozen.as_ref().and_then(|frozen| frozen.delta.get(unit, key));
        !self.blank
            && self.stats(unit).keys > 0
            && self.delta.get(unit, key).or_else(frozen).is_none()
    }

    /// A job that reads the leaves of a range.
    pub(crate) fn prefetch(&self, range: KeyRange) -> Prefetch {
        Prefetch::new(self.engine(), range)
    }

    /// Whether a key has changed since the last transaction began.
    pub(crate) fn has_changed(&self, unit: SlotId, key: &[u8]) -> bool {
        self.delta.contains(unit, key)
    }

    /// Sets the entry of a key, or takes it out, and returns the one it had.
    pub(crate) fn set(&mut self, unit: SlotId, key: &[u8], entry: Option<Entry>) -> Option<Entry> {
        let old = self.get(unit, key);
        self.replace(unit, key, old, entry);
        old
    }

    /// A key has the entry `new` instead of `old`.
    fn replace(&mut self, unit: SlotId, key: &[u8], old: Option<Entry>, new: Option<Entry>) {
        self.delta.set(unit, key, new, old.is_some());
        self.count(unit, key, old.as_ref(), new.as_ref());
    }

    fn count(&mut self, unit: SlotId, key: &[u8], old: Option<&Entry>, new: Option<&Entry>) {
        let difference = self
            .hashing(unit.0)
            .map_or(0, |hashing| hashing.difference(digest::key_hash(hashing.seed, key), old, new));
        if let Some(partial) = &mut self.partial {
            partial.follow(unit, key, old, new);
        }
        self.change_stats(unit, |stats| {
            let change = |figure: &mut u32, counts: fn(&Entry) -> bool| {
                let count = |entry: Option<&Entry>| u32::from(entry.is_some_and(counts));
                *figure = (*figure + count(new)).saturating_sub(count(old));
            };
            change(&mut stats.keys, |_| true);
            change(&mut stats.tombstones, Entry::tombstone);
            change(&mut stats.purgeable, Entry::purgeable);
            stats.sum = stats.sum.wrapping_add(difference);
        });
        let Totals { keys, key_bytes, segments, .. } = &mut self.totals;
        if let Some(entry) = new {
            (*keys, *key_bytes) = (*keys + 1, *key_bytes + key.len() as u64);
            let live = segments.entry(entry.address().segment).or_default();
            live.records += 1;
            live.bytes += entry.stored_len(key.len()) as u64;
        }
        if let Some(entry) = old {
            *keys = keys.saturating_sub(1);
            *key_bytes = key_bytes.saturating_sub(key.len() as u64);
            let segment = entry.address().segment;
            let live = segments.entry(segment).or_default();
            live.records = live.records.saturating_sub(1);
            live.bytes = live.bytes.saturating_sub(entry.stored_len(key.len()) as u64);
            if live.records == 0 {
                segments.remove(&segment);
            }
        }
    }

    pub(crate) fn update(&mut self, unit: SlotId, key: &[u8], change: impl FnOnce(&mut Entry)) {
        let old = self.get(unit, key);
        let new = old.map(|mut entry| {
            change(&mut entry);
            entry
        });
        if new.is_some() {
            self.replace(unit, key, old, new);
        }
    }

    /// See [`Index::settle`](super::Index::settle). Looks at every key only if a segment that
    /// records should lie in is not there, or lacks what it had.
    pub(super) fn settle(
        &mut self,
        segments: &mut BTreeMap<u32, Segment>,
        known: &BTreeMap<u32, SegmentEnd>,
        covered: Lsn,
    ) -> Option<u32> {
        // What came after the transaction may have been carried into another segment.
        let is_whole = |number: &u32, segment: &Segment| {
            known.get(number).is_none_or(|known| segment.last >= known.last.min(covered))
        };
        let suspects: BTreeSet<u32> = self.totals.segments.keys().copied().collect();
        let is_suspect = |number: &u32| {
            *number != 0 && !segments.get(number).is_some_and(|it| is_whole(number, it))
        };
        let suspects: BTreeSet<u32> = suspects.into_iter().filter(is_suspect).collect();
        let mut lost = Vec::new();
        if !suspects.is_empty() {
            self.scan_all(|(unit, key), entry| {
                let address = entry.address();
                let len = entry.stored_len(key.len()) as u64;
                let segment = segments.get(&address.segment);
                let is_there = segment.is_some_and(|it| it.holds(address.offset, len));
                if suspects.contains(&address.segment) && !is_there {
                    lost.push((unit, IndexKey::new(key), address.segment));
                }
            });
        }
        for (unit, key, _) in &lost {
            self.update(*unit, key.as_slice(), |entry| entry.lose(Address::NOWHERE));
        }
        for (number, live) in &self.totals.segments {
            if let Some(segment) = segments.get_mut(number) {
                (segment.live, segment.live_bytes) = (live.records, live.bytes);
            }
        }
        lost.last().map(|(_, _, segment)| *segment)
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
        for (slot, _) in self.range(keyspace, from.slot, last).filter(|(_, stats)| stats.keys > 0) {
            let unit = (keyspace, slot);
            let from_key = if slot == from.slot { from.key.as_ref() } else { &[] };
            let mut is_over = false;
            self.scan((unit, from_key.max(prefix)), |(_, key), entry| {
                if !key.starts_with(prefix) {
                    return ControlFlow::Break(());
                }
                let flow = visit(slot, key, entry);
                is_over = flow.is_break();
                flow
            });
            if is_over || self.failure().is_some() {
                return;
            }
        }
    }

    /// Shows the keys of one slot from a key on, in order, until told to break.
    pub(super) fn scan(
        &self,
        from: RowKey<'_>,
        visit: impl FnMut(RowKey<'_>, &Entry) -> ControlFlow<()>,
    ) {
        let active = self.delta.slot(from.0);
        let frozen = self.frozen.as_ref().filter(|_| !self.delta.is_opaque(from.0));
        let layers = [active, frozen.and_then(|frozen| frozen.delta.slot(from.0))];
        let hidden = self.blank || layers.into_iter().flatten().any(SlotDelta::is_opaque);
        let [upper, lower] =
            layers.map(|layer| layer.map(|it| it.from(from)).into_iter().flatten());
        let engine: &dyn Rows = &*self.engine;
        if let Err(error) = leaf::scan((!hidden).then_some(engine), from, over(upper, lower), visit)
        {
            self.fail(error);
        }
    }

    /// Shows all keys in order.
    fn scan_all(&self, visit: impl FnMut(RowKey<'_>, &Entry)) {
        self.scan_keyspaces(|_| true, visit);
    }

    /// Shows all keys of the wanted keyspaces in order.
    fn scan_keyspaces(
        &self,
        is_wanted: fn(KeyspaceId) -> bool,
        mut visit: impl FnMut(RowKey<'_>, &Entry),
    ) {
        for keyspace in self.keyspaces.keys().filter(|id| is_wanted(**id)) {
            let slots = self.range(*keyspace, *Slot::ALL.start(), *Slot::ALL.end());
            for (slot, _) in slots.filter(|(_, stats)| stats.keys > 0) {
                self.scan(((*keyspace, slot), &[]), |place, entry| {
                    visit(place, entry);
                    ControlFlow::Continue(())
                });
            }
        }
    }

    /// See [`Index::clear`](super::Index::clear).
    pub(super) fn clear(&mut self, unit: SlotId) {
        self.partial.take_if(|partial| partial.unit == unit);
        let keys = self.stats(unit).keys;
        if keys > 0 {
            self.totals.keys = self.totals.keys.saturating_sub(keys.into());
            self.change_stats(unit, |stats| *stats = SlotStats::default());
            self.delta.clear(unit);
        }
    }

    /// Whether slots were cleared since the last transaction began.
    pub(crate) fn has_cleared(&self) -> bool {
        !self.delta.cleared().is_empty()
    }

    /// The number of rows corrected since the last call. The next transaction rewrites them.
    pub(crate) fn take_corrected(&self) -> u64 {
        self.engine.unverified().take_corrected()
    }

    /// Looks for the keys whose records lie in a segment that transactions cover.
    pub(crate) fn search(&self, segment: u32) -> Search {
        Search::new(self.engine(), segment)
    }

    /// Writes what has changed so far, while all of the table is made again: it need not fit into
    /// memory. Until a transaction follows, the table says that it is unfinished.
    pub(crate) fn write_part(&mut self) {
        self.freeze(UNFINISHED);
        let written = self.frozen.as_ref().map(|part| part.write(&self.engine, Head::default()));
        match written {
            Some(Err(error)) => self.fail(error),
            _ => drop(self.thaw()),
        }
    }

    /// Whether nothing was ever written.
    pub(crate) const fn is_blank(&self) -> bool {
        self.blank
    }

    /// Whether a start would have to read every leaf.
    pub(crate) fn lacks_manifest(&self) -> bool {
        !self.blank && !self.engine.stores_manifest()
    }

    pub(crate) fn engine(&self) -> Arc<Verified> {
        Arc::clone(&self.engine)
    }

    /// What is to be written, if anything.
    pub(crate) const fn frozen(&self) -> Option<&Arc<Frozen>> {
        self.frozen.as_ref()
    }

    /// Sets aside what has changed up to `lsn`, to be written: everything up to now.
    pub(crate) fn freeze(&mut self, lsn: Lsn) {
        let delta = std::mem::take(&mut self.delta);
        let mut units = std::mem::take(&mut self.recounted);
        units.extend(delta.units());
        let slots = units.into_iter().map(|unit| (unit, self.stats(unit))).collect();
        let totals = self.totals.clone();
        self.frozen = Some(Arc::new(Frozen { delta, slots, totals, lsn, tally: OnceLock::new() }));
    }

    /// What was frozen is in the engine's table now. It is returned, because to free its memory
    /// takes a while.
    pub(crate) fn thaw(&mut self) -> Option<Arc<Frozen>> {
        self.blank = false;
        *self.recent.get_mut().unwrap_or_else(PoisonError::into_inner) = None;
        if let Some(tally) = self.frozen.as_ref().and_then(|frozen| frozen.tally()) {
            self.totals.subtract(tally);
        }
        self.frozen.take()
    }

    pub(crate) const fn keys(&self) -> u64 {
        self.totals.keys
    }

    pub(crate) const fn key_bytes(&self) -> u64 {
        self.totals.key_bytes
    }

    /// The memory that what has changed takes, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.delta.bytes() + self.frozen.as_ref().map_or(0, |frozen| frozen.delta.bytes())
    }
}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table").field("totals", &self.totals).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
