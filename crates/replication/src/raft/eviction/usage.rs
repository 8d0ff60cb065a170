//! The size of a partition of a cache. A new leader scans it once, and then follows the applied batches.
//!
//! The pages of a deleted value count as free at once, although the sweep removes them later.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_commands::{FullKey, page_prefix, pages_of_collection, pages_of_garbage};
use kvorum_core::{
    BatchOpKind, Change, Cursor, Header, KeyspaceId, ScanLimit, Slot, Store, Want, WriteBatch,
};

/// What one step of the scan examines.
const STEP: ScanLimit = ScanLimit { items: 4096, bytes: 256 << 10 };

#[derive(Debug)]
pub(super) struct Usage {
    pub(super) keyspace: KeyspaceId,
    pub(super) slots: RangeInclusive<Slot>,
    pub(super) keys: u64,
    pub(super) bytes: u64,
    pub(super) garbage_bytes: u64,
    /// The records before this one are counted; `None` once all are.
    uncounted: Option<FullKey>,
    /// By slot and key prefix.
    owners: BTreeMap<(Slot, Bytes), PageOwner>,
    /// The sizes in the recorded batches that the store may not have yet.
    staged: BTreeMap<FullKey, u64>,
}

/// A collection or string that has pages.
#[derive(Debug, Default)]
struct PageOwner {
    bytes: u64,
    is_deleted: bool,
}

impl Usage {
    pub(super) fn new(keyspace: KeyspaceId, slots: RangeInclusive<Slot>) -> Usage {
        Usage {
            keyspace,
            uncounted: Some((keyspace, *slots.start(), Bytes::new())),
            slots,
            keys: 0,
            bytes: 0,
            garbage_bytes: 0,
            owners: BTreeMap::new(),
            staged: BTreeMap::new(),
        }
    }

    pub(super) const fn is_known(&self) -> bool {
        self.uncounted.is_none()
    }

    /// Notes that the store has all recorded batches.
    pub(super) fn settle(&mut self) {
        self.staged.clear();
    }

    /// Counts some more records.
    pub(super) fn scan(&mut self, store: &mut dyn Store) {
        let Some((keyspace, slot, key)) = self.uncounted.clone() else { return };
        let page =
            store.page(keyspace, &Cursor { slot, key }, *self.slots.end(), b"", STEP, Want::Header);
        if store.has_missed() {
            return;
        }
        for (record, stored) in page.items {
            let size = record_size(&record.key, &stored.header);
            self.resize(&(keyspace, record.slot, record.key), 0, size);
        }
        self.uncounted = match page.next {
            Some(next) => Some((keyspace, next.slot, next.key)),
            None => (!keyspace.holds_pages())
                .then(|| (keyspace.pages(), *self.slots.start(), Bytes::new())),
        };
    }

    /// Follows a batch that is about to be applied.
    pub(super) fn record(&mut self, batch: &WriteBatch, store: &dyn Store) {
        let own = [self.keyspace, self.keyspace.pages()];
        for op in batch.ops().filter(|op| own.contains(&op.keyspace)) {
            let (key, new) = match op.kind {
                BatchOpKind::Put { key, header, .. } => (key, record_size(key, &header)),
                BatchOpKind::Delete { key, .. } => (key, 0),
                BatchOpKind::Clear { .. } | BatchOpKind::DeleteRange { .. } => {
                    *self = Usage::new(self.keyspace, self.slots.clone());
                    return;
                }
            };
            let full = (op.keyspace, op.slot, batch.bytes().slice_ref(key));
            if self.uncounted.as_ref().is_none_or(|first| full < *first) {
                let stored = || {
                    store
                        .header(op.keyspace, op.slot, key)
                        .map_or(0, |old| record_size(key, &old.header))
                };
                let old = self.staged.insert(full.clone(), new).unwrap_or_else(stored);
                self.resize(&full, old, new);
            }
        }
    }

    /// The bytes that the deletion of a key frees.
    pub(super) fn size_of(
        &self,
        (keyspace, slot, key): &FullKey,
        header: &Header,
        store: &mut dyn Store,
    ) -> u64 {
        let mut pages = || {
            let (_, metadata) = store.cached_value(*keyspace, *slot, key).ok()??;
            Some(self.owners.get(&(*slot, pages_of_collection(&metadata)?))?.bytes)
        };
        record_size(key, header)
            + if header.value_type.has_pages() { pages().unwrap_or(0) } else { 0 }
    }

    /// Notes that the size of a record changes. Zero means that it does not exist.
    fn resize(&mut self, (keyspace, slot, key): &FullKey, old: u64, new: u64) {
        if !keyspace.holds_pages() {
            self.keys = (self.keys + u64::from(new > 0)).saturating_sub((old > 0).into());
            self.bytes = (self.bytes + new).saturating_sub(old);
            return;
        }
        let deleted = pages_of_garbage(key);
        let is_marker = deleted.is_some();
        let Some(prefix) = deleted.or_else(|| page_prefix(key)) else { return };
        let id = (*slot, prefix);
        let mut owner = self.owners.remove(&id).unwrap_or_default();
        *self.total_of(&owner) -= owner.bytes.min(*self.total_of(&owner));
        if is_marker {
            owner.is_deleted = new > 0;
        } else {
            owner.bytes = (owner.bytes + new).saturating_sub(old);
        }
        *self.total_of(&owner) += owner.bytes;
        if owner.is_deleted || owner.bytes > 0 {
            self.owners.insert(id, owner);
        }
    }

    const fn total_of(&mut self, owner: &PageOwner) -> &mut u64 {
        if owner.is_deleted { &mut self.garbage_bytes } else { &mut self.bytes }
    }
}

/// As MEMORY USAGE counts it.
fn record_size(key: &[u8], header: &Header) -> u64 {
    (key.len() + Change::OVERHEAD) as u64 + u64::from(header.value_len)
}
