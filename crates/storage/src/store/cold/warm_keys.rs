//! Guesses which lookups of an on-disk index would wait for the disk.
//!
//! An engine cannot be asked without waiting. So a key counts as cold unless it was looked up lately.
//! While jobs find the table cached anyway, only a sample of the cold keys is left to them.

use std::collections::BTreeSet;

use kvorum_core::{KeyspaceId, Slot};

/// A key counts as warm until at least this many others have been looked up.
const WARM_KEYS: usize = 1 << 15;
/// After this many jobs in a row have found their leaves cached, only one in this many cold keys gets a job.
const SAMPLE: u32 = 64;

/// The hash of a key, or of the start of a scan. A collision costs one lookup on the shard thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tag(u32);

impl Tag {
    pub(super) fn of_key(keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> Tag {
        let unit = u64::from(keyspace.0) << 16 | u64::from(slot.get());
        Tag(crc32c::crc32c_append(crc32c::crc32c(&unit.to_le_bytes()), key))
    }

    /// The tag of a scan from this key.
    pub(super) fn of_scan(self, prefix: &[u8]) -> Tag {
        Tag(crc32c::crc32c_append(!self.0, prefix))
    }
}

/// The keys whose leaves are probably cached.
#[derive(Debug, Default)]
pub(super) struct WarmKeys {
    /// The current generation, and the one before.
    tags: [BTreeSet<Tag>; 2],
    /// How many of the last jobs have not waited for a disk.
    cached_jobs: u32,
    /// The cold keys since the last sample.
    unsampled: u32,
}

impl WarmKeys {
    pub(super) fn contains(&self, tag: Tag) -> bool {
        self.tags.iter().any(|tags| tags.contains(&tag))
    }

    /// Whether a lookup is made at once, which keeps its key warm. Otherwise it needs a job.
    pub(super) fn admit(&mut self, tag: Tag) -> bool {
        if !self.contains(tag) {
            self.unsampled += 1;
            if self.cached_jobs < SAMPLE || self.unsampled >= SAMPLE {
                self.unsampled = 0;
                return false;
            }
        }
        self.insert(tag);
        true
    }

    /// Takes the end of a job.
    pub(super) fn prefetched(&mut self, tag: Tag, was_cached: bool) {
        self.cached_jobs = if was_cached { self.cached_jobs.saturating_add(1) } else { 0 };
        self.insert(tag);
    }

    fn insert(&mut self, tag: Tag) {
        let [current, previous] = &mut self.tags;
        if current.len() >= WARM_KEYS {
            *previous = std::mem::take(current);
        }
        current.insert(tag);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jobs_for(keys: &mut WarmKeys, tags: std::ops::Range<u32>, was_cached: bool) -> usize {
        let needs_job = |tag: &Tag| {
            let is_cold = !keys.admit(*tag);
            if is_cold {
                keys.prefetched(*tag, was_cached);
            }
            is_cold
        };
        tags.map(Tag).filter(needs_job).count()
    }

    #[test]
    fn cached_table_is_only_sampled() {
        let mut keys = WarmKeys::default();
        assert_eq!(jobs_for(&mut keys, 0..64, true), 64);
        assert_eq!(jobs_for(&mut keys, 1000..1640, true), 10);
        // The first sample that waits for the disk ends the sampling.
        assert_eq!(jobs_for(&mut keys, 2000..2640, false), 640 - 63);
    }

    #[test]
    fn keys_in_use_stay_warm() {
        let mut keys = WarmKeys::default();
        assert_eq!(jobs_for(&mut keys, 0..2, false), 2);
        for round in 1..=8 {
            jobs_for(&mut keys, round * 10_000..(round + 1) * 10_000, false);
            assert!(keys.admit(Tag(0)));
        }
        assert!(!keys.admit(Tag(1)));
    }
}
