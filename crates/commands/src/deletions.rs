//! History of recent deletions, by which WATCH notices a key that was created and deleted again.
//!
//! Strong keyspaces have no tombstones, so each replica remembers the versions of the values it has
//! removed. Eviction, a restart or a hash collision can abort a transaction needlessly, but never
//! hide a write.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};

use kvorum_core::{BatchOp, BatchOpKind, Hlc, KeyspaceId, Version, WriteBatch, Writer};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Versions of removed values, by key hash.
type Generation = HashMap<u64, Version, BuildHasherDefault<DefaultHasher>>;

/// The deletions that one replica has applied.
#[derive(Clone, Debug)]
pub struct Deletions {
    young: Generation,
    old: Generation,
    capacity: usize,
    seed: u64,
    /// Values up to this version may have been removed without a trace.
    horizon: Version,
    newest_put: Version,
    /// The same two for the records besides keys, of which only flushes are noted.
    flushed_pages: Hlc,
    newest_page: Hlc,
}

impl Deletions {
    /// A history that starts after the entry stamped `applied` and keeps at least `capacity` keys.
    #[must_use]
    pub fn new(applied: Hlc, capacity: usize, seed: u64) -> Deletions {
        let horizon = Version { hlc: applied, writer: Writer(u32::MAX) };
        let (young, old) = Default::default();
        Deletions {
            young,
            old,
            capacity,
            seed,
            horizon,
            newest_put: horizon,
            flushed_pages: applied,
            newest_page: applied,
        }
    }

    /// Records the effects of a committed entry.
    pub fn record(&mut self, effects: &WriteBatch) {
        for BatchOp { keyspace, kind, .. } in effects.ops().filter(|op| !op.keyspace.is_local()) {
            match kind {
                BatchOpKind::Put { header, .. } if keyspace.holds_pages() => {
                    self.newest_page = self.newest_page.max(header.version.hlc);
                }
                BatchOpKind::Clear { .. } if keyspace.holds_pages() => {
                    self.flushed_pages = self.newest_page;
                }
                _ if keyspace.holds_pages() => {}
                BatchOpKind::Put { header, .. } => {
                    self.newest_put = self.newest_put.max(header.version);
                }
                BatchOpKind::Delete { key, version, .. } => self.insert(keyspace, key, version),
                BatchOpKind::DeleteRange { .. } | BatchOpKind::Clear { .. } => {
                    self.horizon = self.horizon.max(self.newest_put);
                }
            }
        }
    }

    /// Upper bound on the versions of the values removed from a key.
    pub(crate) fn newest(&self, keyspace: KeyspaceId, key: &[u8]) -> Version {
        let hash = self.hash(keyspace, key);
        let known = self.young.get(&hash).into_iter().chain(self.old.get(&hash));
        known.copied().fold(self.horizon, Version::max)
    }

    /// Upper bound on the timestamps of the pages, and receipts of moves, that flushes have removed.
    pub(crate) const fn flushed_pages(&self) -> Hlc {
        self.flushed_pages
    }

    fn insert(&mut self, keyspace: KeyspaceId, key: &[u8], version: Version) {
        if version <= self.horizon {
            return;
        }
        if self.young.len() >= self.capacity {
            let evicted = self.old.drain().map(|(_, version)| version);
            self.horizon = evicted.fold(self.horizon, Version::max);
            std::mem::swap(&mut self.young, &mut self.old);
        }
        let known = self.young.entry(self.hash(keyspace, key)).or_default();
        *known = version.max(*known);
    }

    fn hash(&self, keyspace: KeyspaceId, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, self.seed ^ u64::from(keyspace.0))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::Slot;

    use super::*;

    #[test]
    fn eviction_bounds_the_history_and_hides_no_deletion() {
        let keyspace = KeyspaceId(1);
        let version = |key: u8| Version { hlc: Hlc(key.into()), writer: Writer(0) };
        let mut deletions = Deletions::new(Hlc(0), 4, 7);
        for key in 1..=50 {
            let kind = BatchOpKind::Delete { key: &[key], version: version(key), expired: false };
            deletions.record(&WriteBatch::from_iter([BatchOp {
                keyspace,
                slot: Slot::default(),
                kind,
            }]));
            assert!((1..=key).all(|key| deletions.newest(keyspace, &[key]) >= version(key)));
            assert!(deletions.newest(keyspace, b"other").hlc <= Hlc(key.saturating_sub(4).into()));
            assert!(deletions.young.len() + deletions.old.len() <= 8);
        }
    }
}
