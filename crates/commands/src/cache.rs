//! What a node remembers about the use of keys, to choose which to evict and to tell their idle time.
//!
//! Accesses are not logged, but replicas tell each other of those that decide an eviction. A key without a record ranks by its last write, unless it may have been used since.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, PoisonError};

use kvorum_core::{CachePolicy, Eviction, EvictionOrder, Header};
use xxhash_rust::xxh3::xxh3_64;

/// A key has its record in one bucket of so many, and replaces the least recently used.
const WAYS: usize = 4;
const MIN_BUCKETS: usize = 1 << 10;
/// The table then takes 64 MiB.
const MAX_BUCKETS: usize = 1 << 20;

/// The table of a keyspace that does not evict by it takes 4 KiB to 4 MiB.
const IDLE_BUCKETS: RangeInclusive<usize> = 1 << 6..=1 << 16;
/// Redis's logarithmic counter, with the default `lfu-log-factor` and `lfu-decay-time`.
const INITIAL_FREQUENCY: u8 = 5;
const LOG_FACTOR: u64 = 10;
const DECAY_MS: u64 = 60_000;

/// The other replicas are told of one use of a key in each such period.
const SHARING_PERIOD_MS: u64 = 100;

/// A keyspace that has a size limit or an eviction policy. Clones share the table of accesses.
#[derive(Clone, Debug, Default)]
pub struct Cache {
    /// Its settings.
    pub policy: CachePolicy,
    /// Their number is zero or a power of two.
    buckets: Arc<Mutex<Vec<[Access; WAYS]>>>,
    /// The keys that the table is meant for.
    keys: u64,
    touches: u64,
    /// The records that were replaced since the table has last grown by itself.
    displaced: usize,
    /// Uses before this time may have gone to another leader.
    complete_since_ms: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Access {
    fingerprint: u32,
    at_ms: u64,
    frequency: u8,
}

impl Access {
    fn frequency_at(self, now_ms: u64) -> u8 {
        let periods = (now_ms / DECAY_MS).saturating_sub(self.at_ms / DECAY_MS);
        self.frequency.saturating_sub(u8::try_from(periods).unwrap_or(u8::MAX))
    }
}

impl Cache {
    /// Whether its policy needs to know the uses of keys.
    #[must_use]
    pub const fn evicts_by_use(&self) -> bool {
        matches!(self.policy.eviction.order(), Some(EvictionOrder::Lru | EvictionOrder::Lfu))
    }

    /// Notes that this node has begun to lead a partition, and knows nothing of its earlier uses.
    pub const fn begin_term(&mut self, now_ms: u64) {
        self.complete_since_ms = now_ms;
    }

    /// Grows the table towards a size that suits so many keys.
    pub fn reserve(&mut self, keys: u64) {
        self.keys = keys;
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.evicts_by_use() {
            *buckets = Vec::new();
        } else if buckets.is_empty() {
            buckets.resize(MIN_BUCKETS, Default::default());
        } else if buckets.len() < MAX_BUCKETS && ((buckets.len() * WAYS) as u64) < 2 * keys {
            // A key's new bucket is one of the two copies of its old one.
            buckets.extend_from_within(..);
        }
    }

    /// The number of keys in the last call of [`Cache::reserve`].
    #[must_use]
    pub const fn reserved_keys(&self) -> u64 {
        self.keys
    }

    /// Notes an access. Returns the hash of the key if the other replicas should learn of it.
    pub fn touch(&mut self, key: &[u8], now_ms: u64) -> Option<u64> {
        let hash = xxh3_64(key);
        let before_ms = self.touch_hash(hash, now_ms);
        (before_ms / SHARING_PERIOD_MS != now_ms / SHARING_PERIOD_MS && self.evicts_by_use())
            .then_some(hash)
    }

    /// Notes an access by the hash of its key. Returns the time of the one before, or zero.
    pub fn touch_hash(&mut self, hash: u64, now_ms: u64) -> u64 {
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        let grows = !self.evicts_by_use() && buckets.len() < *IDLE_BUCKETS.end();
        if grows && buckets.is_empty() {
            buckets.resize(*IDLE_BUCKETS.start(), Default::default());
        }
        let (index, fingerprint) = locate(hash, buckets.len());
        let bucket = buckets.get_mut(index).into_iter().flatten();
        let Some(access) = bucket.min_by_key(|one| (one.fingerprint != fingerprint, one.at_ms))
        else {
            return 0;
        };
        let before_ms = if access.fingerprint == fingerprint { access.at_ms } else { 0 };
        let mut frequency = INITIAL_FREQUENCY;
        let displaces = access.fingerprint != fingerprint && access.at_ms != 0;
        if access.fingerprint == fingerprint && self.evicts_by_use() {
            self.touches += 1;
            frequency = access.frequency_at(now_ms);
            let odds = u64::from(frequency.saturating_sub(INITIAL_FREQUENCY)) * LOG_FACTOR + 1;
            frequency = frequency
                .saturating_add(xxh3_64(&self.touches.to_le_bytes()).is_multiple_of(odds).into());
        }
        *access = Access { fingerprint, at_ms: now_ms, frequency };
        self.displaced += usize::from(grows && displaces);
        if grows && self.displaced > buckets.len() / 4 {
            self.displaced = 0;
            buckets.extend_from_within(..);
        }
        before_ms
    }

    /// A time after which a key has not been used. It is later than its last use if that is forgotten.
    pub(crate) fn unused_since_ms(&self, key: &[u8], header: &Header) -> u64 {
        self.usage(key, header, 0).1.max(self.complete_since_ms)
    }

    /// The frequency counter of a key, and the latest time of its last access. Times are log times.
    pub(crate) fn usage(&self, key: &[u8], header: &Header, now_ms: u64) -> (u8, u64) {
        let buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        let (index, fingerprint) = locate(xxh3_64(key), buckets.len());
        let written = Access {
            fingerprint,
            at_ms: header.version.hlc.wall_ms(),
            frequency: INITIAL_FREQUENCY,
        };
        // A record is replaced only if it is the oldest of its bucket. So a key without one may have
        // been used as recently as the oldest that is there.
        let bucket = buckets.get(index).into_iter().flatten();
        let access = bucket.min_by_key(|one| (one.fingerprint != fingerprint, one.at_ms));
        let own = access.filter(|one| one.fingerprint == fingerprint).unwrap_or(&written);
        (own.frequency_at(now_ms), access.map_or(0, |one| one.at_ms).max(written.at_ms))
    }

    /// The place of a key in the order of eviction, lowest first; `None` if it must stay.
    #[must_use]
    pub fn rank(&self, key: &[u8], header: &Header, now_ms: u64) -> Option<(u8, u64)> {
        if matches!(self.policy.eviction, Eviction::Volatile(_)) && header.expire_ms == 0 {
            return None;
        }
        Some(match self.policy.eviction.order()? {
            _ if !header.live_at(now_ms) => (0, 0),
            EvictionOrder::Lru => (0, self.usage(key, header, now_ms).1),
            EvictionOrder::Lfu => self.usage(key, header, now_ms),
            EvictionOrder::Lrm => (0, header.version.hlc.0),
            EvictionOrder::Random => (0, xxh3_64(&(xxh3_64(key) ^ now_ms).to_le_bytes())),
            EvictionOrder::Ttl => (0, header.expire_ms),
        })
    }
}

const fn locate(hash: u64, buckets: usize) -> (usize, u32) {
    (hash as usize & buckets.wrapping_sub(1), (hash >> 32) as u32)
}
