//! The implementation of [`kvorum_core::Store`].

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use kvorum_core::{
    Change, ColdRead, Cursor, Intent, KeyspaceId, LookupError, Lookups, Lsn, Page, ReadError,
    Record, Refused, ScanLimit, Slot, Stored, Want, digest, mutated,
};

use super::Store;
use super::values::Cold;
use crate::error::Fatal;
use crate::index::Entry;
use crate::inventory::UNTRUSTED;
use crate::log::record::RecordRef;
use crate::log::{Address, BLOCK};
use crate::options::Mutation;

const MAX_CACHED_PAGE: usize = 8 << 10;
/// A page of a scan has room for so many items from the start.
const RESERVED_ITEMS: usize = 32;

impl kvorum_core::Store for Store {
    fn header(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> Option<Stored> {
        self.index.get(keyspace, slot, key).map(|entry| self.values().stored(&entry))
    }

    fn value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, ReadError> {
        let Some(entry) = self.index.get(keyspace, slot, key) else { return Ok(None) };
        self.value_or_mark(self.values().read(&entry, key), &entry, (keyspace, slot, key))
            .map(|value| Some((self.values().stored(&entry), value)))
    }

    fn cached_value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, LookupError> {
        if !self.may_look_up(keyspace, slot, key, Want::Value) {
            return Err(LookupError::Cold);
        }
        let Some(entry) = self.index.get(keyspace, slot, key) else { return Ok(None) };
        let address = entry.address();
        let len = entry.header().value_len as usize;
        let value = match self.cache.get(address, len).filter(|_| !entry.corrupt()) {
            Some(value) => value,
            None => {
                let value = self.try_value(&entry, (keyspace, slot, key))?;
                self.cache_value(keyspace, address, &value);
                value
            }
        };
        Ok(Some((self.values().stored(&entry), value)))
    }

    fn copied_value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, LookupError> {
        let Some(entry) = self.index.get(keyspace, slot, key) else { return Ok(None) };
        let value = self.try_value(&entry, (keyspace, slot, key))?;
        Ok(Some((self.values().stored(&entry), value)))
    }

    fn defer_misses(&mut self) {
        self.cold.defer();
    }

    fn has_index_on_disk(&self) -> bool {
        self.index.table().is_some()
    }

    fn locate(&mut self, keyspace: KeyspaceId, slot: Slot, key: &[u8], want: Want) -> bool {
        self.may_look_up(keyspace, slot, key, want)
    }

    fn value_len_hint(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> usize {
        if self.is_cold(keyspace, slot, key) {
            return BLOCK;
        }
        self.index
            .get(keyspace, slot, key)
            .map_or(0, |entry| entry.header().read_len_hint() as usize)
    }

    fn has_missed(&self) -> bool {
        self.cold.misses.any()
    }

    fn read_misses(&mut self) -> Option<ColdRead> {
        self.queue_misses()
    }

    fn is_reading(&self, read: ColdRead) -> bool {
        self.cold.is_unfinished(read)
    }

    fn cancel_read(&mut self, read: ColdRead) {
        self.cold.cancel(read);
    }

    fn prefetch(&self, keyspace: KeyspaceId, keys: &Lookups<'_>, want: Want) {
        let entries = self.index.prefetch(keyspace, keys);
        if want == Want::Value {
            self.cache.prefetch(entries.map(|entry| entry.map(Entry::address)));
        }
    }

    fn longest_value(&self) -> usize {
        self.index.memory().map_or(usize::MAX, |index| index.longest_value() as usize)
    }

    fn salvage(&mut self, slot: Slot, key: &[u8]) -> Option<Bytes> {
        self.values().load(&self.index.get(KeyspaceId::RAFT, slot, key)?, key, true)
    }

    fn has_ambiguous_tail(&self) -> bool {
        self.ambiguous_tail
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
        if !self.may_scan(keyspace, (from, last), prefix, limit, want) {
            return page;
        }
        let mut bytes = 0;
        page.items.reserve(limit.items.min(RESERVED_ITEMS));
        let (values, index, misses) = self.values_with_misses();
        index.walk(keyspace, from, last, prefix, |slot, key, entry| {
            let value_len = if want == Want::Value { entry.header().value_len } else { 0 };
            bytes += key.len() + value_len as usize;
            let full = page.items.len() >= limit.items || bytes > limit.bytes;
            if full && !page.items.is_empty() {
                page.next = Some(Cursor { slot, key: Bytes::copy_from_slice(key) });
                return ControlFlow::Break(());
            }
            page.items.push(values.item(keyspace, slot, key, entry, want, misses));
            ControlFlow::Continue(())
        });
        self.with_corrupt_marked(keyspace, page)
    }

    fn live(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.index.live(keyspace, first, last)
    }

    fn tombstones(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.index.tombstones(keyspace, first, last)
    }

    fn expiring_in(&self, keyspace: KeyspaceId, slot: Slot) -> u64 {
        self.index.expiring(keyspace, slot, slot)
    }

    fn next_purgeable(&self, keyspace: KeyspaceId, from: Slot, last: Slot) -> Option<Slot> {
        self.index.next_purgeable(keyspace, from, last)
    }

    /// [`digest::Seed::default`] before [`Store::seed_digests`]; all sums are zero then.
    fn digest_seed(&self) -> digest::Seed {
        self.index.digest_seed().unwrap_or_default()
    }

    fn sum(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.index.sum(keyspace, first, last)
    }

    fn bucket_bits(&self, keyspace: KeyspaceId, slot: Slot) -> u8 {
        self.index.bucket_bits(keyspace, slot)
    }

    fn bucket_sums(&self, keyspace: KeyspaceId, slot: Slot, bits: u8) -> Vec<u64> {
        self.index.bucket_sums(keyspace, slot, bits)
    }

    fn put(&mut self, record: Record) -> Result<Lsn, Refused> {
        self.capacity().admit(&record, || self.shrinks(&record))?;
        self.write(&RecordRef::of(&record))?;
        Ok(self.tail.last())
    }

    fn fits_in_frame(&mut self, record: &Record) -> bool {
        let need = RecordRef::of(record).len();
        // Waiting helps neither a record that is too large nor one that an empty frame refuses.
        let is_filled = self.tail.open.as_ref().is_some_and(|open| open.count > 0);
        !is_filled || need > self.options.frame_bytes() || self.open_frame(need).is_ok()
    }

    fn live_bytes(&self) -> u64 {
        self.segments.values().map(|segment| segment.live_bytes).sum()
    }

    fn commit(&mut self, changes: &[Change]) -> Result<Lsn, Refused> {
        self.make_all(changes)
    }

    fn commit_unawaited(&mut self, changes: &[Change]) -> Result<Lsn, Refused> {
        let awaited = self.tail.open.as_ref().is_some_and(|open| open.awaited);
        let made = self.make_all(changes);
        if let Some(open) = self.tail.open.as_mut().filter(|_| made.is_ok()) {
            open.awaited = awaited;
        }
        made
    }

    fn max_commit_bytes(&self) -> usize {
        self.options.frame_bytes()
    }

    fn room_for(&self, intent: Intent, commits: usize, bytes: usize) -> Result<(), Refused> {
        self.capacity().admit_later(intent, commits, bytes)
    }

    fn is_under_pressure(&self) -> bool {
        self.capacity().is_short_of_space()
    }

    fn is_crowded(&self, garbage_bytes: u64) -> bool {
        self.is_under_pressure()
            && self
                .capacity()
                .is_crowded(kvorum_core::Store::live_bytes(self).saturating_sub(garbage_bytes))
    }
}

impl Store {
    /// Whether a record replaces a longer value. Like a delete, it then leaves more dead bytes
    /// than it writes.
    fn shrinks(&self, record: &Record) -> bool {
        let length = record.value.as_ref().map_or(0, |value| value.len());
        let old = kvorum_core::Store::header(self, record.keyspace, record.slot, &record.key);
        old.is_some_and(|old| length < old.header.value_len as usize)
    }

    /// The cluster is known, and with it what the hashes that replicas compare are keyed with.
    /// Hashes everything in the index; from now on every change maintains the sums. Before this
    /// is called nothing is hashed. Nothing happens if the seed is the one there was.
    pub fn seed_digests(&mut self, seed: digest::Seed) {
        if self.index.digest_seed() != Some(seed) {
            self.index.seed_digests(seed, mutated!(self.options, Mutation::KeepReplaced));
        }
    }

    /// How many values of a keyspace have an expiry, counting expired ones not yet purged.
    #[must_use]
    pub fn expiring(&self, keyspace: KeyspaceId) -> u64 {
        self.index.expiring(keyspace, *Slot::ALL.start(), *Slot::ALL.end())
    }

    /// Whether all that was read of the index could be read. With an engine a lookup may fail, and
    /// what it says then means nothing: a key that is there may have looked absent.
    ///
    /// **Invariant:** the driver asks this at the end of every turn, before it carries out anything
    /// that the turn wants done; so nothing leaves the node that rests on such a lookup. Nothing of
    /// the turn gets into the log either: [`Store::seal`] returns nothing from then on.
    ///
    /// # Errors
    /// [`Fatal`]: the process must end. If the table of the engine is corrupted, the next start makes
    /// it again from the log, and what the log does not hold any more is corruption as any other.
    pub fn check_reads(&self) -> Result<(), Fatal> {
        let Some(failure) = self.index.failure() else { return Ok(()) };
        if failure.kind() == io::ErrorKind::InvalidData {
            // Without this file the next start finds the corruption as late as this one.
            let _ = self.disk.create(UNTRUSTED, 0).and_then(|_| self.disk.sync_dir());
        }
        let source = io::Error::new(failure.kind(), failure.to_string());
        Err(Fatal { doing: "read the index of", source })
    }

    /// Adds a value to the cache, unless it is a page of a long string, of which one read could evict
    /// everything else.
    pub(super) fn cache_value(&mut self, keyspace: KeyspaceId, address: Address, value: &[u8]) {
        if !keyspace.holds_pages() || value.len() <= MAX_CACHED_PAGE {
            self.cache.insert(address, value);
        }
    }

    pub(super) fn count_live(&mut self, entry: &Entry, key_len: usize) {
        if let Some(segment) = self.segments.get_mut(&entry.address().segment) {
            segment.enter(entry.address().offset, entry.stored_len(key_len));
        }
    }

    pub(super) fn count_dead(&mut self, entry: &Entry, key_len: usize) {
        if let Some(segment) = self.segments.get_mut(&entry.address().segment) {
            segment.leave(entry.address().offset, entry.stored_len(key_len), self.tail.last());
        }
    }

    /// Reads the value of an entry from the log, unless that is a miss.
    fn try_value(
        &mut self,
        entry: &Entry,
        place: (KeyspaceId, Slot, &[u8]),
    ) -> Result<Bytes, LookupError> {
        let (values, _, misses) = self.values_with_misses();
        let read = values.try_read(entry, place.2, misses).map_err(|Cold| LookupError::Cold)?;
        Ok(self.value_or_mark(read, entry, place)?)
    }

    /// The value that was read, or else marks its entry as corrupt.
    fn value_or_mark(
        &mut self,
        read: Option<Bytes>,
        entry: &Entry,
        (keyspace, slot, key): (KeyspaceId, Slot, &[u8]),
    ) -> Result<Bytes, ReadError> {
        read.ok_or_else(|| {
            self.mark_corrupt(keyspace, slot, key);
            ReadError::Corrupt(entry.header())
        })
    }

    pub(super) fn mark_corrupt(&mut self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) {
        if self.index.get(keyspace, slot, key).is_none_or(|entry| entry.corrupt()) {
            return;
        }
        self.index.update(keyspace, slot, key, Entry::mark_corrupt);
        self.maintenance.found_corrupt(keyspace, slot);
    }

    fn with_corrupt_marked(&mut self, keyspace: KeyspaceId, page: Page) -> Page {
        for (record, stored) in &page.items {
            if stored.corrupt {
                self.mark_corrupt(keyspace, record.slot, &record.key);
            }
        }
        page
    }
}
