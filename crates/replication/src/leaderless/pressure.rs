//! Detects when tombstones and expired values should not wait for `gc_lag`: the store is short of
//! disk space or index memory, or they make up most of what a scan reads.
//!
//! A full replica lacks the writes that it rejected, and no GC round completes until it has them.
//! So it first reduces its expired values to tombstones with the same version and expiry. These
//! hash, compare and read like the values, so that needs no agreement.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::{
    Change, Cursor, Header, Hlc, KeyspaceId, Mono, Now, Page, Record, limits, mutated,
};

use super::Options;
use super::purge::{PAGE_ITEMS, candidates, has_room_for, is_full};
use crate::Context;
use crate::background_scan::BackgroundScan;
use crate::leaderless::Mutation;

/// The pause between samples, between passes, and between requests for an early round.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause between the pages of a pass under pressure ...
const PAUSE: Duration = Duration::from_millis(100);
/// ... and while the pass frees space or the store is full.
const SHORT_PAUSE: Duration = Duration::from_millis(20);
/// The records of one sample.
const SAMPLE_ITEMS: usize = 16;
/// A scan of a keyspace with fewer records than this is fast however many are dead.
const MIN_RECORDS: u64 = 4096;
/// For how many samples ongoing writes postpone a round that only scans need.
const MAX_POSTPONED: u32 = 8;
/// Shorter values are not worth the write of a tombstone.
const MIN_VALUE_BYTES: u32 = 64;

/// Looks for dead records: all of them under pressure, otherwise in samples.
#[derive(Debug, Default)]
pub(super) struct Probe {
    cursors: BTreeMap<KeyspaceId, Cursor>,
    steps: BTreeMap<KeyspaceId, BackgroundScan>,
    /// The replica has no tombstone and no expiring value.
    idle: bool,
    next: Mono,
    next_request: Mono,
    /// The digest of the mostly dead keyspaces at the last sample.
    digest: u64,
    postponed: u32,
}

impl Probe {
    /// When the next step is due.
    pub(super) fn wake(&self) -> Option<Mono> {
        (!self.idle).then_some(self.next)
    }

    /// A tombstone or an expiring value may have been stored.
    pub(super) const fn resume(&mut self) {
        self.idle = false;
    }

    /// Takes a step if one is due, and returns whether to request an early round.
    pub(super) fn advance(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        paused: bool,
    ) -> bool {
        let now = ctx.now.mono;
        if self.idle || now < self.next {
            return false;
        }
        // Aligned, so that one turn serves all partitions.
        self.next = now.next_multiple(INTERVAL);
        self.idle = !paused && !options.holds_purgeable(ctx.store);
        if paused || self.idle || mutated!(options, Mutation::IgnorePressure) {
            return false;
        }
        let found = if ctx.store.is_under_pressure() {
            self.sweep(options, ctx)
        } else {
            self.sample(options, ctx)
        };
        let request = found && now >= self.next_request;
        if request {
            self.next_request = now.next_multiple(INTERVAL);
        }
        request
    }

    /// Drops the expired values of one page per keyspace, and returns whether any record is dead.
    fn sweep(&mut self, options: &Options, ctx: &mut Context<'_>) -> bool {
        let mut found = false;
        let mut freed = false;
        for &(keyspace, ..) in &options.keyspaces {
            let page = self.page(options, ctx, keyspace, PAGE_ITEMS);
            found |= count_dead(&page, ctx.now) > 0;
            let expired = page
                .items
                .into_iter()
                .filter(|(_, stored)| may_drop_value(options, ctx, &stored.header));
            let tombstones: Vec<Change> =
                expired.map(|(record, _)| Change::Put(Record { value: None, ..record })).collect();
            // What does not fit now is found by the next pass.
            freed |= !tombstones.is_empty()
                && has_room_for(ctx.store, &tombstones)
                && ctx.store.commit(&tombstones).is_ok();
        }
        if !self.cursors.is_empty() {
            self.next =
                ctx.now.mono + if freed || is_full(ctx.store) { SHORT_PAUSE } else { PAUSE };
        }
        found
    }

    /// Whether a keyspace is mostly dead, and has either stopped changing or been so for a while.
    fn sample(&mut self, options: &Options, ctx: &mut Context<'_>) -> bool {
        let first = *options.slots.start();
        let last = *options.slots.end();
        let least = MIN_RECORDS / u64::from(options.partitions().max(16));
        let mut digest = None;
        for &(keyspace, ..) in &options.keyspaces {
            let page = self.page(options, ctx, keyspace, SAMPLE_ITEMS);
            let records = || {
                ctx.store.live(keyspace, first, last) + ctx.store.tombstones(keyspace, first, last)
            };
            if count_dead(&page, ctx.now) > page.items.len() / 2 && records() >= least {
                *digest.get_or_insert(0) ^= ctx.store.sum(keyspace, first, last);
            }
        }
        let Some(digest) = digest else { return false };
        let due = std::mem::replace(&mut self.digest, digest) == digest
            || self.postponed >= MAX_POSTPONED;
        self.postponed = if due { 0 } else { self.postponed + 1 };
        due
    }

    fn page(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        keyspace: KeyspaceId,
        items: usize,
    ) -> Page {
        let from =
            self.cursors.remove(&keyspace).unwrap_or(Cursor::start_of(*options.slots.start()));
        let steps = self.steps.entry(keyspace).or_default();
        let page = candidates(options, ctx.store, steps, keyspace, &from, items);
        // A cold page is read by the next step.
        let mut page = page.unwrap_or(Page { next: Some(from), ..Page::default() });
        self.cursors.extend(page.next.take().map(|next| (keyspace, next)));
        page
    }
}

/// The GC horizon of an early round: a time that every correct clock has passed.
pub(super) fn early_horizon(now: Now) -> Hlc {
    Hlc::from_wall_ms(now.wall_ms.saturating_sub(2 * limits::MAX_SKEW_MS))
}

/// Whether a replica under pressure stores this record without its value.
pub(super) fn may_drop_value(options: &Options, ctx: &Context<'_>, header: &Header) -> bool {
    let expired = match mutated!(options, Mutation::DropValuesByOwnClock) {
        true => !header.live_at(ctx.now.wall_ms),
        false => has_expired_everywhere(ctx, header),
    };
    header.value_len >= MIN_VALUE_BYTES && expired
}

/// Whether a record has expired by every correct clock.
pub(super) fn has_expired_everywhere(ctx: &Context<'_>, header: &Header) -> bool {
    !ctx.clock_suspect && !header.live_at(early_horizon(ctx.now).wall_ms())
}

fn count_dead(page: &Page, now: Now) -> usize {
    let horizon = early_horizon(now);
    page.items.iter().filter(|(_, stored)| stored.header.may_be_purged(horizon)).count()
}
