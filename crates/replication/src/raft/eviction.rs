//! Eviction from a partition of a cache.
//!
//! The leader samples the keys behind a rotating cursor, and proposes to delete those that rank lowest.
//! Followers only apply the deletes. A partition's limit is its slots' share of the keyspace's.

mod threshold;
mod usage;
mod uses;

use std::time::Duration;

use kvorum_commands::{Cache, FullKey, Growth};
use kvorum_core::{
    BatchOpKind, Cursor, Intent, Mono, Queue, Record, SLOTS, ScanLimit, Store, Stored, Version,
    Want, WriteBatch,
};

use self::threshold::Threshold;
use self::usage::Usage;
pub(crate) use self::uses::{MAX_SHARED_USES, Uses};
use crate::Context;
use crate::background_scan::BackgroundScan;
use crate::raft::admission::draining_intent;
use crate::raft::consensus::Consensus;
use crate::raft::options::Options;

/// The keys that are examined for each one that must go, and the bounds on a sample.
const SAMPLES_PER_VICTIM: u64 = 16;
const MIN_SAMPLE: u64 = 256;
const MAX_SAMPLE: u64 = 4096;
/// One step evicts at most this share of the keys that it could.
const MAX_VICTIM_SHARE: usize = 4;
/// A step frees this share of the partition beyond what it must, so that steps are not too frequent.
const HEADROOM_SHARE: u64 = 128;
/// Writes wait while the partition exceeds its limit by this share.
const OVERSHOOT_SHARE: u64 = 4;
/// Up to this share of excess, a new leader looks at all keys once before it evicts any.
const CALIBRATION_SHARE: u64 = 8;
const PAUSE: Duration = Duration::from_millis(1);
/// The pause after a search without a result. Also that between evictions for followers, which report
/// room only once they have compacted.
const LONG_PAUSE: Duration = Duration::from_millis(200);

/// A cache with fewer keys, and less than this share of the store, is not what fills a node.
const NEGLIGIBLE_KEYS: u64 = 4096;
const NEGLIGIBLE_SHARE: u64 = 32;
/// Consumers may exceed a limit by as much again, and at least by this.
const MIN_CONSUMER_BYTES: u64 = 1 << 20;

/// What the size limit of a partition lets a write add.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SizeLimit {
    bytes: u64,
    excess: u64,
    refusal: Option<Queue>,
}

impl SizeLimit {
    /// Whether writes must wait until eviction has caught up.
    pub(crate) fn awaits_eviction(self) -> bool {
        self.refusal == Some(Queue::Eviction)
    }

    /// Why a write of so many bytes is refused, if it is.
    pub(crate) fn refusal(
        self,
        bytes: usize,
        reply_bytes: usize,
        growth: impl FnOnce() -> Growth,
    ) -> Option<Queue> {
        if self.refusal.is_none() && bytes as u64 <= self.bytes {
            return None;
        }
        let growth = growth();
        let added = u64::try_from(growth.bytes).ok().filter(|added| *added > 0)?;
        if self.excess <= self.bytes.max(MIN_CONSUMER_BYTES)
            && draining_intent(growth, reply_bytes).is_some()
        {
            return None;
        }
        // It would evict every other key, and then itself.
        if added > self.bytes { Some(Queue::Keyspace) } else { self.refusal }
    }
}

/// A key to evict if it still has this version.
pub(crate) type Victim = (FullKey, Version);

/// A leader's eviction in one term.
#[derive(Debug)]
pub(crate) struct Evictor {
    term: u64,
    usage: Usage,
    cursor: Cursor,
    threshold: Threshold,
    /// The last sample had no victim.
    is_searching: bool,
    /// The keys that were examined since one could be evicted.
    fruitless: u64,
    steps: BackgroundScan,
    /// The log index that must be applied before the size reflects the last victims; `None` until they
    /// are proposed.
    barrier: Option<u64>,
    next: Option<Mono>,
    limit: Option<SizeLimit>,
}

impl Evictor {
    /// Creates or drops the evictor of a replica, as its role and its keyspace's policy change.
    pub(crate) fn update(
        evictor: &mut Option<Evictor>,
        consensus: &Consensus,
        options: &Options,
        ctx: &Context<'_>,
    ) {
        let keyspace =
            options.keyspaces.iter().find(|one| ctx.pace.runtime.caches.contains_key(one));
        let is_active = || consensus.leads() && options.children.is_none() && !options.is_staging;
        let Some(keyspace) = keyspace.filter(|_| is_active()) else {
            *evictor = None;
            return;
        };
        if evictor.as_ref().is_none_or(|old| old.term != consensus.term()) {
            *evictor = Some(Evictor {
                term: consensus.term(),
                usage: Usage::new(*keyspace, options.slots.clone()),
                cursor: Cursor::start_of(*options.slots.start()),
                threshold: Threshold::default(),
                is_searching: false,
                fruitless: 0,
                steps: BackgroundScan::default(),
                barrier: None,
                next: None,
                limit: None,
            });
        }
    }

    pub(crate) const fn deadline(&self) -> Option<Mono> {
        self.next
    }

    pub(crate) const fn limit(&self) -> Option<SizeLimit> {
        self.limit
    }

    /// Follows a batch that is about to be applied.
    pub(crate) fn record(&mut self, batch: &WriteBatch, store: &dyn Store) {
        self.usage.record(batch, store);
        // A key that gets an expiry may be evictable now.
        let mut own = batch.ops().filter(|op| op.keyspace == self.usage.keyspace);
        if self.fruitless > 0
            && own.any(|op| match op.kind {
                BatchOpKind::Put { header, .. } => header.expire_ms != 0,
                _ => false,
            })
        {
            self.fruitless = 0;
        }
    }

    /// Takes a step if one is due. It is `ready` when the store has all recorded batches and the last
    /// victims are proposed.
    pub(crate) fn run(
        &mut self,
        consensus: &Consensus,
        ready: bool,
        followers_are_full: bool,
        ctx: &mut Context<'_>,
    ) -> Vec<Victim> {
        let now = ctx.now.mono;
        let time_ms = consensus.log().clock_ms(ctx);
        self.next.take_if(|next| *next <= now);
        let Some(cache) = ctx.pace.runtime.caches.get_mut(&self.usage.keyspace) else {
            return Vec::new();
        };
        let slots = &self.usage.slots;
        let partitions = u64::from(SLOTS / (slots.end().get() - slots.start().get() + 1));
        cache.reserve(self.usage.keys * partitions);
        let limit = match cache.policy.max_bytes {
            0 => u64::MAX,
            bytes => bytes / partitions,
        };
        let excess = self.usage.bytes.saturating_sub(limit);
        let evicts = cache.policy.eviction.order().is_some();
        let is_stuck = !evicts || self.fruitless >= self.usage.keys.max(1);
        let refusal = match excess {
            1.. if is_stuck => Some(Queue::Keyspace),
            _ => (excess > limit / OVERSHOOT_SHARE).then_some(Queue::Eviction),
        };
        self.limit = Some(SizeLimit { bytes: limit, excess, refusal });
        if !ready {
            return Vec::new();
        }
        self.usage.settle();
        let barrier = *self.barrier.get_or_insert(consensus.last_and_committed().0);
        if self.next.is_some() || consensus.log().state().applied < barrier {
            return Vec::new();
        }
        let is_negligible = self.usage.keys * partitions < NEGLIGIBLE_KEYS
            && self.usage.bytes * partitions < ctx.store.live_bytes() / NEGLIGIBLE_SHARE;
        // The pages of earlier victims may yet free enough.
        let makes_room =
            !is_negligible && self.usage.garbage_bytes <= self.usage.bytes / OVERSHOOT_SHARE;
        // A full store drops the history. If it counted here, a burst of writes would evict every key.
        let transient_bytes = self.usage.garbage_bytes + ctx.pace.histories.bytes() as u64;
        let is_full = excess > 0 || makes_room && ctx.store.is_crowded(transient_bytes);
        let must_evict =
            evicts && self.usage.keys > 0 && (is_full || makes_room && followers_are_full);
        if !must_evict {
            self.fruitless = 0;
            if self.usage.is_known() {
                return Vec::new();
            }
        }
        let is_urgent = !self.usage.is_known() || is_full && !is_stuck;
        self.next = Some(now + if is_urgent { PAUSE } else { LONG_PAUSE });
        if !self.steps.begin_step(ctx.store) {
            return Vec::new();
        }
        let mut victims = Vec::new();
        if self.usage.is_known() {
            let may_wait = 0 < excess && excess <= limit / CALIBRATION_SHARE;
            victims = self.choose(
                excess + self.usage.bytes / HEADROOM_SHARE,
                may_wait,
                cache,
                time_ms,
                ctx.store,
            );
        } else {
            self.usage.scan(ctx.store);
        }
        self.steps.end_step(ctx.store);
        self.barrier.take_if(|_| !victims.is_empty());
        victims
    }

    /// Picks the keys of the next sample that free about so many bytes. After a miss it picks none.
    fn choose(
        &mut self,
        wanted_bytes: u64,
        may_wait: bool,
        cache: &Cache,
        time_ms: u64,
        store: &mut dyn Store,
    ) -> Vec<Victim> {
        let Usage { keyspace, keys, bytes, .. } = self.usage;
        let wanted_keys = wanted_bytes / (bytes / keys).max(1);
        let is_searching = self.is_searching || !self.threshold.is_calibrated(keys);
        let size = if is_searching { MAX_SAMPLE } else { wanted_keys * SAMPLES_PER_VICTIM };
        let size = size.clamp(MIN_SAMPLE, MAX_SAMPLE).min(keys) as usize;
        // The deletes must fit into the store's reserve.
        let key_bytes = (store.max_commit_bytes() / 8).min(256 << 10);
        if store.room_for(Intent::Delete, 2, 2 * key_bytes).is_err() {
            return Vec::new();
        }
        let mut cursor = self.cursor.clone();
        let mut sample = Vec::new();
        // A second page continues from the start of the partition.
        for _ in 0..2 {
            if sample.len() < size {
                let limit = ScanLimit { items: size - sample.len(), bytes: key_bytes };
                let page = store.page(
                    keyspace,
                    &cursor,
                    *self.usage.slots.end(),
                    b"",
                    limit,
                    Want::Header,
                );
                cursor = page.next.unwrap_or(Cursor::start_of(*self.usage.slots.start()));
                sample.extend(page.items);
            }
        }
        if store.has_missed() {
            return Vec::new();
        }
        let rank =
            |(record, stored): &(Record, Stored)| cache.rank(&record.key, &stored.header, time_ms);
        let ranks = Vec::from_iter(sample.iter().map(rank));
        self.threshold.observe(ranks.iter().copied(), keys);
        let ranked = ranks
            .iter()
            .zip(&sample)
            .filter_map(|(rank, (record, stored))| Some(((*rank)?, record, &stored.header)));
        let mut ranked: Vec<_> = ranked.collect();
        let has_candidates = !ranked.is_empty();
        ranked.sort_unstable_by_key(|(rank, ..)| *rank);
        ranked.truncate(ranked.len().div_ceil(MAX_VICTIM_SHARE));
        let waits = may_wait && !self.threshold.is_calibrated(keys);
        let highest = self.threshold.highest();
        ranked.retain(|(rank, ..)| !waits && highest.is_none_or(|highest| *rank <= highest));

        let mut victims = Vec::new();
        let mut freed = 0;
        for (_, record, header) in ranked {
            let key = (keyspace, record.slot, record.key.clone());
            freed += self.usage.size_of(&key, header, store);
            victims.push((key, header.version));
            if freed >= wanted_bytes {
                break;
            }
        }
        if store.has_missed() {
            return Vec::new();
        }
        self.cursor = cursor;
        self.is_searching = victims.is_empty();
        self.fruitless = if has_candidates { 0 } else { self.fruitless + sample.len() as u64 };
        victims
    }
}
