//! Decides which lookups and scans of an on-disk index are misses, and prefetches those of a staged batch.

use bytes::Bytes;
use kvorum_core::{BatchOpKind, Cursor, KeyspaceId, ScanLimit, Slot, Want, WriteBatch};

use super::warm_keys::Tag;
use super::{ColdReads, MAX_JOBS, MAX_MISSES, Target};
use crate::index::KeyRange;
use crate::store::Store;

/// The most keys that are prefetched for a scan of headers.
const MAX_HEADERS: usize = 4096;

/// A lookup or scan of an on-disk index.
#[derive(Debug)]
pub(super) struct Lookup {
    pub(super) range: KeyRange,
    /// How many bytes of its values the request will read.
    pub(super) value_bytes: usize,
}

impl ColdReads {
    /// Whether a lookup may read the index now. If not, it is a miss.
    fn admit(&mut self, tag: Tag, lookup: impl FnOnce() -> Lookup) -> bool {
        let lookups = &mut self.misses.lookups;
        if lookups.contains_key(&tag) {
            return false;
        }
        if self.warm_keys.admit(tag) {
            return true;
        }
        if lookups.len() < MAX_MISSES {
            lookups.insert(tag, lookup());
        }
        false
    }
}

impl Store {
    /// See [`kvorum_core::Store::locate`].
    pub(in crate::store) fn may_look_up(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
        want: Want,
    ) -> bool {
        let Some(table) = self.index.table() else { return true };
        if !self.defers_lookups(keyspace) || !table.needs_engine((keyspace, slot), key) {
            return true;
        }
        self.cold.admit(Tag::of_key(keyspace, slot, key), || Lookup {
            range: KeyRange::of_key(keyspace, slot, key),
            value_bytes: usize::from(want == Want::Value),
        })
    }

    /// Whether a lookup might wait for the disk.
    pub(in crate::store) fn is_cold(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> bool {
        self.index.table().is_some_and(|table| table.needs_engine((keyspace, slot), key))
            && !self.cold.warm_keys.contains(Tag::of_key(keyspace, slot, key))
    }

    /// As [`Store::may_look_up`], for a page of a scan.
    pub(in crate::store) fn may_scan(
        &mut self,
        keyspace: KeyspaceId,
        (from, last): (&Cursor, Slot),
        prefix: &[u8],
        limit: ScanLimit,
        want: Want,
    ) -> bool {
        let is_stored = self.index.table().is_some_and(|table| !table.is_blank());
        if !is_stored || !self.defers_lookups(keyspace) {
            return true;
        }
        self.cold.admit(Tag::of_key(keyspace, from.slot, &from.key).of_scan(prefix), || {
            let prefix = Bytes::copy_from_slice(prefix);
            let most = if want == Want::Value { MAX_MISSES } else { MAX_HEADERS };
            // A page also looks at the key behind it.
            let items = limit.items.min(most) + 1;
            let range = KeyRange { keyspace, from: from.clone(), last, prefix, items };
            Lookup { range, value_bytes: if want == Want::Value { limit.bytes } else { 0 } }
        })
    }

    /// The node's own records are read by code that expects no miss.
    const fn defers_lookups(&self, keyspace: KeyspaceId) -> bool {
        self.cold.misses.is_deferring && !keyspace.is_local()
    }

    /// Has the leaves read that applying a staged batch will need. Nobody waits for that: the jobs run
    /// while the batch is synced and committed.
    pub(in crate::store) fn prefetch_leaves(&mut self, batch: &WriteBatch) {
        let Some(table) = self.index.table() else { return };
        let mut targets = Vec::new();
        for op in batch.ops() {
            let (BatchOpKind::Put { key, .. } | BatchOpKind::Delete { key, .. }) = op.kind else {
                continue;
            };
            if self.cold.queued + targets.len() >= MAX_JOBS / 4 {
                break;
            }
            // History and the node's own records are appended to leaves that are in use.
            let is_data = !op.keyspace.is_local() && !op.keyspace.holds_history();
            let tag = Tag::of_key(op.keyspace, op.slot, key);
            if is_data
                && table.needs_engine((op.keyspace, op.slot), key)
                && !self.cold.warm_keys.admit(tag)
            {
                let prefetch = table.prefetch(KeyRange::of_key(op.keyspace, op.slot, key));
                targets.push(Target::Leaves { tag, prefetch, value_bytes: 0 });
            }
        }
        if !targets.is_empty() {
            let read = self.cold.next_id();
            self.cold.enqueue(read, targets);
        }
    }
}
