//! A store that tells the journal which entries are logged and applied.

use std::borrow::{Borrow, BorrowMut};
use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use kvorum_core::digest::Seed;
use kvorum_core::{
    Change, ColdRead, Cursor, Hlc, Intent, KeyspaceId, LookupError, Lsn, NodeId, Page, ReadError,
    Record, Refused, ScanLimit, Slot, Store, Stored, Want,
};

use super::Journal;

/// A node's store, as its shard uses it.
pub(crate) struct Recorder {
    pub(crate) store: kvorum_storage::Store,
    pub(crate) journal: Rc<RefCell<Journal>>,
    pub(crate) node: NodeId,
}

impl Borrow<kvorum_storage::Store> for Recorder {
    fn borrow(&self) -> &kvorum_storage::Store {
        &self.store
    }
}

impl BorrowMut<kvorum_storage::Store> for Recorder {
    fn borrow_mut(&mut self) -> &mut kvorum_storage::Store {
        &mut self.store
    }
}

impl Recorder {
    fn journal(&self) -> std::cell::RefMut<'_, Journal> {
        RefCell::borrow_mut(&self.journal)
    }

    fn record(&self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Stage { record, .. } => {
                    let stamps = stamps(record.value.as_deref().unwrap_or_default());
                    self.journal().logged.insert((record.key.clone(), record.version.hlc), stamps);
                }
                Change::Apply { slot, key, batch, .. } => {
                    if let Some(logged) = self.store.header(KeyspaceId::RAFT, *slot, key) {
                        self.journal().apply(key, logged.header.version.hlc, batch);
                    }
                }
                Change::Put(_)
                | Change::Remove { .. }
                | Change::Clear { .. }
                | Change::Share { .. } => {}
            }
        }
    }

    fn note_shortage(&self, is_short: bool) {
        if is_short {
            let mut journal = self.journal();
            journal.short_of_space = Some(journal.now);
        }
    }
}

/// The timestamps of an entry and of its versions, from the bytes that precede its batch.
fn stamps(header: &[u8]) -> (Hlc, Hlc) {
    let Some((before, stamp)) = header.split_last_chunk() else { return Default::default() };
    let stamp = u64::from_le_bytes(*stamp);
    // Format 6 ends with the parts that follow, which are fewer than 512. Format 5 ends with its number.
    let following = match *before {
        [.., 6, _, _, low, high @ 0..=1] => u16::from_le_bytes([low, high]),
        _ => 0,
    };
    (Hlc(stamp), Hlc(stamp + u64::from(following)))
}

impl Store for Recorder {
    fn copied_value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, LookupError> {
        self.store.copied_value(keyspace, slot, key)
    }
    fn is_crowded(&self, garbage_bytes: u64) -> bool {
        self.store.is_crowded(garbage_bytes)
    }

    fn commit(&mut self, changes: &[Change]) -> Result<Lsn, Refused> {
        self.store.commit(changes).inspect(|_| self.record(changes))
    }

    fn commit_unawaited(&mut self, changes: &[Change]) -> Result<Lsn, Refused> {
        self.store.commit_unawaited(changes).inspect(|_| self.record(changes))
    }

    fn room_for(&self, intent: Intent, commits: usize, bytes: usize) -> Result<(), Refused> {
        self.store.room_for(intent, commits, bytes).inspect_err(|_| self.note_shortage(true))
    }

    fn is_under_pressure(&self) -> bool {
        let is_short = self.store.is_under_pressure();
        self.note_shortage(is_short);
        is_short
    }

    fn longest_value(&self) -> usize {
        self.store.longest_value()
    }

    fn header(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> Option<Stored> {
        self.store.header(keyspace, slot, key)
    }

    fn value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, ReadError> {
        self.store.value(keyspace, slot, key).inspect_err(|ReadError::Corrupt(header)| {
            if keyspace.holds_history() {
                let record = (keyspace.owner(), header.version.hlc);
                self.journal().damaged.entry(record).or_default().insert(self.node);
            }
        })
    }

    fn cached_value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, LookupError> {
        self.store.cached_value(keyspace, slot, key)
    }

    fn defer_misses(&mut self) {
        self.store.defer_misses();
    }

    fn has_index_on_disk(&self) -> bool {
        self.store.has_index_on_disk()
    }

    fn locate(&mut self, keyspace: KeyspaceId, slot: Slot, key: &[u8], want: Want) -> bool {
        self.store.locate(keyspace, slot, key, want)
    }

    fn value_len_hint(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> usize {
        self.store.value_len_hint(keyspace, slot, key)
    }

    fn has_missed(&self) -> bool {
        self.store.has_missed()
    }

    fn read_misses(&mut self) -> Option<ColdRead> {
        self.store.read_misses()
    }

    fn is_reading(&self, read: ColdRead) -> bool {
        self.store.is_reading(read)
    }

    fn cancel_read(&mut self, read: ColdRead) {
        self.store.cancel_read(read);
    }

    fn salvage(&mut self, slot: Slot, key: &[u8]) -> Option<Bytes> {
        self.store.salvage(slot, key)
    }

    fn has_ambiguous_tail(&self) -> bool {
        self.store.has_ambiguous_tail()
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
        self.store.page(keyspace, from, last, prefix, limit, want)
    }

    fn live(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.store.live(keyspace, first, last)
    }

    fn tombstones(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.store.tombstones(keyspace, first, last)
    }

    fn expiring_in(&self, keyspace: KeyspaceId, slot: Slot) -> u64 {
        self.store.expiring_in(keyspace, slot)
    }

    fn next_purgeable(&self, keyspace: KeyspaceId, from: Slot, last: Slot) -> Option<Slot> {
        self.store.next_purgeable(keyspace, from, last)
    }

    fn digest_seed(&self) -> Seed {
        self.store.digest_seed()
    }

    fn sum(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        self.store.sum(keyspace, first, last)
    }

    fn bucket_bits(&self, keyspace: KeyspaceId, slot: Slot) -> u8 {
        self.store.bucket_bits(keyspace, slot)
    }

    fn bucket_sums(&self, keyspace: KeyspaceId, slot: Slot, bits: u8) -> Vec<u64> {
        self.store.bucket_sums(keyspace, slot, bits)
    }

    fn put(&mut self, record: Record) -> Result<Lsn, Refused> {
        self.store.put(record)
    }

    fn fits_in_frame(&mut self, record: &Record) -> bool {
        self.store.fits_in_frame(record)
    }

    fn live_bytes(&self) -> u64 {
        self.store.live_bytes()
    }

    fn max_commit_bytes(&self) -> usize {
        self.store.max_commit_bytes()
    }
}
