//! Reads leaves on another thread, so that the lookups of a parked request find them cached.
//!
//! The rows are not checked against the manifest. What is found here serves only as a hint for
//! further prefetching, and the request looks its keys up again.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{Cursor, KeyspaceId, Slot};

use super::row::{self, RowKey};
use super::{Verified, leaf};
use crate::index::Entry;

/// The keys with a prefix that a lookup or a page of a scan would visit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyRange {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) from: Cursor,
    pub(crate) last: Slot,
    pub(crate) prefix: Bytes,
    /// The most keys.
    pub(crate) items: usize,
}

impl KeyRange {
    /// The range of a lookup.
    pub(crate) fn of_key(keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> KeyRange {
        let key = Bytes::copy_from_slice(key);
        let from = Cursor { slot, key: key.clone() };
        KeyRange { keyspace, from, last: slot, prefix: key, items: 1 }
    }

    /// The row key of the first place at or after this one that the range can hold.
    fn seek(&self, ((keyspace, slot), key): RowKey<'_>) -> Option<Vec<u8>> {
        let prefix = &self.prefix[..];
        let (slot, key) = if key < prefix || key.starts_with(prefix) {
            (slot, key.max(prefix))
        } else {
            (Slot::new(slot.get() + 1)?, prefix)
        };
        let is_within = keyspace == self.keyspace && slot <= self.last;
        is_within.then(|| row::of_place(((keyspace, slot), key)))
    }

    fn contains(&self, ((keyspace, slot), key): RowKey<'_>) -> bool {
        keyspace == self.keyspace
            && (slot, key) >= (self.from.slot, &self.from.key[..])
            && slot <= self.last
            && key.starts_with(&self.prefix)
    }
}

/// A range with the table that holds it.
pub(crate) struct Prefetch {
    engine: Arc<Verified>,
    range: KeyRange,
}

impl Prefetch {
    pub(super) const fn new(engine: Arc<Verified>, range: KeyRange) -> Prefetch {
        Prefetch { engine, range }
    }

    /// Reads the leaves, and returns the entries of the range with the lengths of their keys. An error
    /// only ends it: the request will meet that by itself.
    pub(crate) fn run(&self) -> Vec<(Entry, usize)> {
        let range = &self.range;
        let rows = self.engine.unverified().prefetching();
        let mut found = Vec::new();
        let mut next = range.seek(((range.keyspace, range.from.slot), &range.from.key));
        // Each leaf ends behind the place that was sought, so this advances.
        while let Some(at) = next.take().filter(|_| found.len() < range.items) {
            let _ = leaf::each(&rows, &at, |to, leaf| {
                let entries = leaf.entries().filter(|(place, _)| range.contains(*place));
                found.extend(entries.map(|((_, key), entry)| (entry, key.len())));
                next = row::place_of(to).and_then(|end| range.seek(end));
                ControlFlow::Break(())
            });
        }
        found.truncate(range.items);
        found
    }
}
