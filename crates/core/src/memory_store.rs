//! An in-memory [`Store`] for the tests of the pure crates.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Change, ColdRead, Cursor, Header, Hlc, Intent, KeyspaceId, LookupError, Lsn, Page, ReadError,
    Record, Refused, ScanLimit, Slot, Store, Stored, Want, digest,
};
use bytes::Bytes;

type Place = (KeyspaceId, Slot, Bytes);

/// A log and an index over it. What is not synced is lost in a crash.
#[derive(Clone, Debug)]
pub struct MemoryStore {
    log: Vec<Change>,
    index: BTreeMap<Place, Lsn>,
    corrupted: BTreeSet<Lsn>,
    durable: Lsn,
    /// Every put is refused.
    pub full: bool,
    ambiguous_tail: bool,
    /// The store is under pressure and has no room for this intent and the earlier ones.
    pub rejects: Option<Intent>,
    /// It claims to have an on-disk index.
    pub index_on_disk: bool,
    /// How many more commits it has room for.
    pub room_for_commits: usize,
    /// What a commit may weigh.
    pub max_commit: usize,
    /// How many records were looked at, one by one or in pages.
    pub looked: usize,
    /// How many values were read by key.
    pub reads: usize,
    /// How many puts a log frame takes, if that is limited. A sync begins the next frame.
    pub frame_records: Option<u64>,
    /// The records that are only on disk.
    cold: BTreeSet<Lsn>,
    /// Those that were missed, while misses are deferred.
    misses: Option<BTreeSet<Lsn>>,
    /// The misses of each cold read, until it is finished.
    cold_reads: Vec<BTreeSet<Lsn>>,
}

impl Default for MemoryStore {
    fn default() -> MemoryStore {
        MemoryStore {
            log: Vec::new(),
            index: BTreeMap::new(),
            corrupted: BTreeSet::new(),
            durable: Lsn(0),
            full: false,
            ambiguous_tail: false,
            rejects: None,
            index_on_disk: false,
            room_for_commits: usize::MAX,
            max_commit: 16 << 20,
            looked: 0,
            reads: 0,
            frame_records: None,
            cold: BTreeSet::new(),
            misses: None,
            cold_reads: Vec::new(),
        }
    }
}

impl MemoryStore {
    /// The newest durable record.
    pub fn durable(&self) -> Lsn {
        self.durable
    }

    /// Makes everything durable.
    pub fn sync(&mut self) {
        self.durable = Lsn(self.log.len() as u64);
    }

    /// Makes every record cold.
    pub fn evict(&mut self) {
        self.cold = self.index.values().copied().collect();
    }

    /// Finishes the cold reads that are in progress, and returns them.
    pub fn finish_reads(&mut self) -> Vec<ColdRead> {
        let mut finished = Vec::new();
        for (number, misses) in (0..).zip(&mut self.cold_reads) {
            finished.extend((!misses.is_empty()).then_some(ColdRead(number)));
            for lsn in std::mem::take(misses) {
                self.cold.remove(&lsn);
            }
        }
        finished
    }

    /// The newest record.
    pub fn last(&self) -> Lsn {
        Lsn(self.log.len() as u64)
    }

    /// The changes behind `lsn`.
    pub fn since(&self, lsn: Lsn) -> &[Change] {
        &self.log[lsn.0 as usize..]
    }

    /// What was written up to `lsn` is durable.
    pub fn sync_to(&mut self, lsn: Lsn) {
        self.durable = self.durable.max(lsn);
    }

    /// Loses what is not durable.
    pub fn crash(&mut self) {
        self.log.truncate(self.durable.0 as usize);
        self.index.clear();
        for (lsn, change) in (1..).map(Lsn).zip(&self.log) {
            index(&mut self.index, lsn, change);
        }
    }

    /// Damages the stored bytes of a key, if they are on disk; tells whether they are.
    pub fn corrupt(&mut self, keyspace: KeyspaceId, key: &[u8]) -> bool {
        let place = (keyspace, Slot::of(key), Bytes::copy_from_slice(key));
        let on_disk = self.index.get(&place).filter(|&&lsn| lsn <= self.durable);
        on_disk.is_some_and(|&lsn| self.corrupted.insert(lsn))
    }

    /// Damages the Raft records whose keys match.
    pub fn corrupt_raft(&mut self, matches: impl Fn(&[u8]) -> bool) {
        let found =
            self.index.iter().filter(|((ks, _, key), _)| *ks == KeyspaceId::RAFT && matches(key));
        self.corrupted.extend(found.map(|(_, lsn)| *lsn));
    }

    /// The number of current records that are corrupt.
    pub fn corrupt_records(&self) -> usize {
        self.index.values().filter(|lsn| self.corrupted.contains(lsn)).count()
    }

    /// Drops the durable changes after `lsn`, as recovery does with a rotten last frame.
    pub fn drop_tail(&mut self, lsn: Lsn) {
        self.durable = lsn;
        self.ambiguous_tail = true;
        self.crash();
    }

    /// Damages everything of a keyspace that is on disk.
    pub fn corrupt_all(&mut self, keyspace: KeyspaceId) {
        let there = self.index.iter().filter(|((ks, ..), _)| *ks == keyspace);
        let on_disk = there.map(|(_, lsn)| *lsn).filter(|lsn| *lsn <= self.durable);
        self.corrupted.extend(on_disk);
    }

    /// The current records, in key order.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.index.values().map(|lsn| self.record(*lsn))
    }

    /// How many current records belong to clients.
    pub fn client_records(&self) -> usize {
        self.records().filter(|record| !record.keyspace.is_local()).count()
    }

    /// Loses all records, as a wiped disk does. LSNs keep rising.
    pub fn wipe(&mut self) {
        let slots: BTreeSet<_> = self.records().map(|it| (it.keyspace, it.slot)).collect();
        for (keyspace, slot) in slots {
            self.append(Change::Clear { keyspace, first: slot, last: slot });
        }
    }

    /// The highest timestamp in the log.
    pub fn highest(&self) -> Hlc {
        let version = |change: &Change| match change {
            Change::Put(record) => Some(record.version.hlc),
            _ => None,
        };
        self.log.iter().filter_map(version).max().unwrap_or_default()
    }

    fn record(&self, lsn: Lsn) -> &Record {
        match &self.log[lsn.0 as usize - 1] {
            Change::Put(record) => record,
            _ => panic!("the index points to a removal"),
        }
    }

    fn append(&mut self, mut change: Change) -> Lsn {
        let lsn = Lsn(self.log.len() as u64 + 1);
        // A record that took this number before a crash is forgotten with its corruption.
        self.corrupted.remove(&lsn);
        if let Change::Put(record) = &mut change
            && record.value_type.is_lost()
        {
            record.value_type = record.value_type.intact();
            self.corrupted.insert(lsn);
        }
        index(&mut self.index, lsn, &change);
        self.log.push(change);
        lsn
    }

    /// What is known of the records of the slots.
    fn headers(
        &self,
        keyspace: KeyspaceId,
        first: Slot,
        last: Slot,
    ) -> impl Iterator<Item = (&Place, Header)> {
        let here = self.index.range((keyspace, first, Bytes::new())..);
        here.take_while(move |((ks, slot, _), _)| *ks == keyspace && *slot <= last)
            .map(|(place, lsn)| (place, self.record(*lsn).header()))
    }

    fn sums(&self, keyspace: KeyspaceId, first: Slot, last: Slot, bits: u8) -> Vec<u64> {
        let hashed = self.headers(keyspace, first, last).filter(|_| !keyspace.is_local());
        let items = hashed.map(|((_, _, key), header)| (key.as_ref(), header));
        digest::sums(self.digest_seed(), keyspace, items, bits)
    }

    fn stored(&self, lsn: Lsn) -> Stored {
        Stored {
            header: self.record(lsn).header(),
            pending: (lsn > self.durable).then_some(lsn),
            corrupt: self.corrupted.contains(&lsn),
        }
    }
}

fn index(index: &mut BTreeMap<Place, Lsn>, lsn: Lsn, change: &Change) {
    match change {
        Change::Put(record) => {
            index.insert((record.keyspace, record.slot, record.key.clone()), lsn);
        }
        Change::Stage { .. } | Change::Share { .. } | Change::Apply { .. } => {
            panic!("changes are flattened first")
        }
        Change::Clear { keyspace, first, last } => {
            index.retain(|(ks, slot, _), _| ks != keyspace || slot < first || slot > last);
        }
        Change::Remove { keyspace, slot, from, to } => {
            let rest = index.range((*keyspace, *slot, from.clone())..).map(|(place, _)| place);
            let end = (*keyspace, *slot, to.clone());
            let removed: Vec<Place> = rest.take_while(|place| **place < end).cloned().collect();
            for place in &removed {
                index.remove(place);
            }
        }
    }
}

impl Store for MemoryStore {
    fn header(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> Option<Stored> {
        let lsn = self.index.get(&(keyspace, slot, Bytes::copy_from_slice(key)))?;
        Some(self.stored(*lsn))
    }

    fn value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, ReadError> {
        self.looked += 1;
        self.reads += 1;
        let place = (keyspace, slot, Bytes::copy_from_slice(key));
        let Some(&lsn) = self.index.get(&place) else { return Ok(None) };
        let stored = self.stored(lsn);
        if stored.corrupt {
            return Err(ReadError::Corrupt(stored.header));
        }
        Ok(Some((stored, self.record(lsn).value.clone().unwrap_or_default())))
    }

    fn cached_value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, LookupError> {
        if let Some(misses) = &mut self.misses
            && let Some(lsn) = self.index.get(&(keyspace, slot, Bytes::copy_from_slice(key)))
            && self.cold.contains(lsn)
        {
            misses.insert(*lsn);
            return Err(LookupError::Cold);
        }
        Ok(self.value(keyspace, slot, key)?)
    }

    fn defer_misses(&mut self) {
        self.misses = Some(BTreeSet::new());
    }

    fn has_index_on_disk(&self) -> bool {
        self.index_on_disk
    }

    fn locate(&mut self, keyspace: KeyspaceId, slot: Slot, key: &[u8], _: Want) -> bool {
        !self.index_on_disk || self.cached_value(keyspace, slot, key) != Err(LookupError::Cold)
    }

    fn is_reading(&self, read: ColdRead) -> bool {
        self.cold_reads.get(read.0 as usize).is_some_and(|misses| !misses.is_empty())
    }

    fn has_missed(&self) -> bool {
        self.misses.as_ref().is_some_and(|misses| !misses.is_empty())
    }

    fn read_misses(&mut self) -> Option<ColdRead> {
        self.cold_reads.push(self.misses.take().filter(|misses| !misses.is_empty())?);
        Some(ColdRead(self.cold_reads.len() as u64 - 1))
    }

    fn page(
        &mut self,
        keyspace: KeyspaceId,
        from: &Cursor,
        last: Slot,
        prefix: &[u8],
        limit: ScanLimit,
        want: Want,
    ) -> Page {
        let mut page = Page::default();
        let mut bytes = 0;
        for ((_, slot, key), &lsn) in self.index.range((keyspace, from.slot, from.key.clone())..) {
            let mut record = self.record(lsn).clone();
            if record.keyspace != keyspace || *slot > last {
                break;
            }
            if !key.starts_with(prefix) {
                continue;
            }
            let stored = self.stored(lsn);
            let is_cold = (want == Want::Value || self.index_on_disk) && self.cold.contains(&lsn);
            let misses = self.misses.as_mut().filter(|_| is_cold);
            let is_missed = misses.map(|misses| misses.insert(lsn)).is_some();
            if want == Want::Header || stored.corrupt || is_missed {
                record.value = record.value.map(|_| Bytes::new());
            }
            bytes += record.weight();
            if !page.items.is_empty() && (page.items.len() == limit.items || bytes > limit.bytes) {
                page.next = Some(Cursor { slot: *slot, key: key.clone() });
                break;
            }
            page.items.push((record, stored));
        }
        self.looked += page.items.len();
        page
    }

    fn live(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        let here = |(ks, slot, _): &Place| *ks == keyspace && (first..=last).contains(slot);
        let records = self.index.iter().filter(|(place, _)| here(place));
        records.filter(|&(_, &lsn)| self.record(lsn).value.is_some()).count() as u64
    }

    fn tombstones(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        let headers = self.headers(keyspace, first, last);
        headers.filter(|(_, header)| header.tombstone).count() as u64
    }

    fn next_purgeable(&self, keyspace: KeyspaceId, from: Slot, last: Slot) -> Option<Slot> {
        let mut headers = self.headers(keyspace, from, last);
        let purgeable = headers.find(|(_, header)| header.tombstone || header.expire_ms != 0);
        purgeable.map(|((_, slot, _), _)| *slot)
    }

    fn digest_seed(&self) -> digest::Seed {
        digest::Seed(7)
    }

    fn sum(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.sums(keyspace, first, last, 0).into_iter().fold(0, u64::wrapping_add)
    }

    fn bucket_bits(&self, keyspace: KeyspaceId, slot: Slot) -> u8 {
        digest::bits_for(self.headers(keyspace, slot, slot).count())
    }

    fn bucket_sums(&self, keyspace: KeyspaceId, slot: Slot, bits: u8) -> Vec<u64> {
        self.sums(keyspace, slot, slot, bits.min(self.bucket_bits(keyspace, slot)))
    }

    fn fits_in_frame(&mut self, _: &Record) -> bool {
        self.frame_records.is_none_or(|most| self.last().0 - self.durable.0 < most)
    }

    fn live_bytes(&self) -> u64 {
        self.records().map(|record| record.weight() as u64).sum()
    }

    fn put(&mut self, record: Record) -> Result<Lsn, Refused> {
        let is_value = record.value.is_some() && !record.keyspace.is_local();
        if self.full || (is_value && self.rejects >= Some(Intent::Value)) {
            return Err(Refused::DiskFull);
        }
        if !record.keyspace.is_local() && !self.fits_in_frame(&record) {
            return Err(Refused::FrameFull);
        }
        if let Some(stored) = self.header(record.keyspace, record.slot, &record.key) {
            let version = stored.header.version;
            let repairs = stored.corrupt && record.version == version;
            assert!(record.version > version || repairs, "put something old over {version}");
        }
        Ok(self.append(Change::Put(record)))
    }

    fn commit(&mut self, changes: &[Change]) -> Result<Lsn, Refused> {
        if changes.iter().map(Change::weight).sum::<usize>() > self.max_commit {
            return Err(Refused::TooLarge);
        }
        for change in changes.iter().flat_map(Change::flatten) {
            self.append(change);
        }
        Ok(Lsn(self.log.len() as u64))
    }

    fn commit_unawaited(&mut self, changes: &[Change]) -> Result<Lsn, Refused> {
        self.commit(changes)
    }

    fn has_ambiguous_tail(&self) -> bool {
        self.ambiguous_tail
    }

    fn max_commit_bytes(&self) -> usize {
        self.max_commit
    }

    fn room_for(&self, intent: Intent, commits: usize, _: usize) -> Result<(), Refused> {
        let is_full = self.full || self.rejects >= Some(intent) || commits > self.room_for_commits;
        if is_full { Err(Refused::DiskFull) } else { Ok(()) }
    }
}
