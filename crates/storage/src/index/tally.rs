//! The accounting of cleared slots, which visits every key and so runs in the background.

use std::collections::BTreeMap;

use super::{Entry, IndexKey, SlotIndex};

/// Records that the index points to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Live {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
}

/// What removed index entries occupied.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) segments: BTreeMap<u32, Live>,
    pub(super) key_bytes: u64,
    pub(super) heap_bytes: u64,
}

impl Tally {
    pub(crate) fn of(slots: &[SlotIndex]) -> Tally {
        let mut tally = Tally::default();
        for slot in slots {
            slot.unordered().for_each(|(key, entry)| tally.add(key.as_slice().len(), entry));
        }
        tally
    }

    pub(super) fn add(&mut self, key_len: usize, entry: &Entry) {
        self.key_bytes += key_len as u64;
        self.heap_bytes += IndexKey::heap_bytes(key_len) as u64;
        let live = self.segments.entry(entry.address().segment).or_default();
        live.records += 1;
        live.bytes += entry.stored_len(key_len) as u64;
    }
}
