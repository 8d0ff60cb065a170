//! The last values that a lagging watcher has sent, from which its next ones are replayed.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::{RequestMemory, Reservation, Slot};

use crate::collection::pages::ID_BYTES;

/// What each watcher may cache without drawing on the shared budget.
const OWN_BYTES: usize = 2 << 20;
/// What each string costs beside its value.
const ENTRY_BYTES: usize = 256;

pub(super) type StringId = (Slot, [u8; ID_BYTES]);

/// The last value that a watcher has sent of each paged string. If every response were rewound from the
/// present, a watcher would get slower the further it is behind.
#[derive(Debug, Default)]
pub struct ValueCache {
    strings: BTreeMap<StringId, Cached>,
    bytes: usize,
    /// The values that have found no room since the last eviction.
    refused: usize,
    memory: Reservation,
}

#[derive(Debug)]
pub(super) struct Cached {
    pub(super) metadata: Bytes,
    pub(super) value: Bytes,
    /// It was inserted after the last eviction.
    is_recent: bool,
}

impl ValueCache {
    /// An empty cache, which draws on a budget that all watchers share.
    #[must_use]
    pub fn new(budget: &RequestMemory) -> ValueCache {
        ValueCache { memory: budget.reservation(), ..ValueCache::default() }
    }

    /// Whether it has no value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.strings.is_empty()
    }

    pub(super) fn take(&mut self, id: StringId) -> Option<Cached> {
        let cached = self.strings.remove(&id)?;
        self.bytes -= cached.value.len() + ENTRY_BYTES;
        self.memory.force(self.bytes.saturating_sub(OWN_BYTES));
        Some(cached)
    }

    /// Copies both, since they may be slices of larger buffers that count as request memory.
    pub(super) fn insert(&mut self, id: StringId, metadata: &[u8], value: &[u8]) {
        let bytes = self.bytes + value.len() + ENTRY_BYTES;
        if self.memory.resize(bytes.saturating_sub(OWN_BYTES)).is_err() {
            // Evicting at once would leave no hits at all when many strings change in turn.
            self.refused += 1;
            if self.refused > 4 * self.strings.len() {
                self.evict_unused();
            }
            return;
        }
        self.bytes = bytes;
        let metadata = Bytes::copy_from_slice(metadata);
        self.strings
            .insert(id, Cached { metadata, value: Bytes::copy_from_slice(value), is_recent: true });
    }

    fn evict_unused(&mut self) {
        self.refused = 0;
        self.strings.retain(|_, cached| std::mem::take(&mut cached.is_recent));
        self.bytes = self.strings.values().map(|cached| cached.value.len() + ENTRY_BYTES).sum();
        self.memory.force(self.bytes.saturating_sub(OWN_BYTES));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_that_no_longer_change_make_room() {
        let mut cache = ValueCache::new(&RequestMemory::new(0));
        let value = vec![0; OWN_BYTES / 3];
        let mut hits = |string: u8| {
            let id = (Slot::default(), [string; ID_BYTES]);
            let is_cached = cache.take(id).is_some();
            cache.insert(id, b"", &value);
            is_cached
        };
        assert_eq!([0, 1, 2, 0, 1, 2].map(&mut hits), [false, false, false, true, true, false]);
        assert!((0..30).any(|_| hits(1) && hits(2)));
    }
}
