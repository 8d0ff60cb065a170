//! Counts the keys of a replica without the expired ones, which stay stored until the GC horizon passes.
//!
//! The index knows how many values a slot has, and how many of them have an expiry. Only a walk finds
//! those that have expired. It goes on in steps, and its result holds until the slot changes or the next
//! value expires. If there is no time for all slots, those that were walked recently are a sample for the rest.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kvorum_core::{Cursor, KeyspaceId, Mono, Reply, ScanLimit, Slot, Store, Want};

use super::Options;
use crate::background_scan::BackgroundScan;
use crate::{Context, Ticket};

/// The records that one step examines, for all partitions of a keyspace.
const STEP_RECORDS: usize = 8192;
const PAUSE: Duration = Duration::from_millis(1);
/// The records that all partitions may examine in a burst, and for each second that passes. So a client
/// that polls a large keyspace takes a small share of the node's time.
const BURST_RECORDS: u64 = 8_000_000;
const RECORDS_PER_SECOND: u64 = 500_000;
/// The age up to which a slot's own tally says more about it than the sample of the other slots.
const RECENT_MS: u64 = 30_000;

/// The counts that a replica has been asked for. The router limits their number.
#[derive(Debug, Default)]
pub(super) struct Counts {
    requests: VecDeque<Count>,
    tallies: BTreeMap<(KeyspaceId, Slot), Tally>,
    /// The records examined, less the allowance up to `debt_at`.
    debt: u64,
    debt_at: Mono,
    steps: BackgroundScan,
    next: Mono,
}

#[derive(Debug)]
struct Count {
    ticket: Ticket,
    keyspace: KeyspaceId,
    time_ms: u64,
    answer_by: Mono,
    /// The slots to walk, the last one first. Absent until its turn.
    stale: Option<Vec<Slot>>,
    /// The progress in that slot.
    partial: Option<(Cursor, Tally)>,
}

/// What a walk of a slot has found.
#[derive(Clone, Copy, Debug)]
struct Tally {
    /// The slot's digest when it began.
    sum: u64,
    time_ms: u64,
    expired: u64,
    /// The values with an expiry that it has seen.
    expiring: u64,
    next_expiry_ms: u64,
}

/// How many of the values with an expiry have expired, in some slots.
#[derive(Default)]
struct Share {
    expired: u64,
    expiring: u64,
}

impl Share {
    fn add(&mut self, tally: &Tally, expiring: u64) {
        self.expired += tally.expired.min(expiring);
        self.expiring += expiring;
    }

    /// The same share of other values. Keys are hashed to slots, so these are a random sample.
    fn expired_of(&self, expiring: u64) -> u64 {
        let product = u128::from(self.expired) * u128::from(expiring);
        product.checked_div(self.expiring.into()).map_or(0, |expired| expired as u64)
    }
}

impl Counts {
    pub(super) fn wake(&self) -> Option<Mono> {
        self.requests.front().map(|_| self.next)
    }

    pub(super) fn push(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        (ticket, keyspace): (Ticket, KeyspaceId),
        deadline: Mono,
    ) {
        let now = ctx.now.mono;
        let answer_by = now + deadline.since(now) / 4 * 3;
        // A clock that is not confirmed must not decide what has expired.
        let time_ms = if ctx.clock_synchronized { ctx.now.wall_ms } else { 0 };
        self.requests.push_back(Count {
            ticket,
            keyspace,
            time_ms,
            answer_by,
            stale: None,
            partial: None,
        });
        if self.requests.len() == 1 {
            self.next = now;
            self.advance(options, ctx);
        }
    }

    /// Takes a step if one is due, and answers the counts that are complete or out of time.
    pub(super) fn advance(&mut self, options: &Options, ctx: &mut Context<'_>) {
        let now = ctx.now.mono;
        if self.wake().is_none_or(|next| next > now) {
            return;
        }
        self.next = now + PAUSE;
        let partitions = u64::from(options.partitions()).max(1);
        let elapsed_ms = now.since(self.debt_at).as_millis() as u64;
        self.debt = self.debt.saturating_sub(elapsed_ms * RECORDS_PER_SECOND / 1000 / partitions);
        self.debt_at = self.debt_at + Duration::from_millis(elapsed_ms);
        let mut left = (STEP_RECORDS / partitions as usize).max(256);
        while left > 0
            && let Some(mut count) = self.requests.pop_front()
        {
            // Every count gets a first step, so that it has a sample.
            let may_walk = count.stale.is_none()
                || count.answer_by > now && self.debt < BURST_RECORDS / partitions;
            if may_walk && !self.walk(&mut count, &mut left, options, ctx.store) {
                return self.requests.push_front(count);
            }
            let live = self.live(&mut count, options, ctx.store);
            ctx.out.reply(count.ticket, Ok(Reply::Count(live)));
            left = left.saturating_sub(1 + self.tallies.len() / 4);
        }
    }

    /// Examines up to `left` records. Returns whether all slots are done.
    fn walk(
        &mut self,
        count: &mut Count,
        left: &mut usize,
        options: &Options,
        store: &mut dyn Store,
    ) -> bool {
        let Count { keyspace, time_ms, .. } = *count;
        let stale =
            count.stale.get_or_insert_with(|| self.stale_slots(keyspace, time_ms, options, store));
        while let Some(&slot) = stale.last() {
            if *left == 0 || !self.steps.begin_step(store) {
                return false;
            }
            let (from, tally) = count.partial.get_or_insert_with(|| {
                let sum = store.sum(keyspace, slot, slot);
                (
                    Cursor::start_of(slot),
                    Tally { sum, time_ms, expired: 0, expiring: 0, next_expiry_ms: u64::MAX },
                )
            });
            let limit = ScanLimit { items: *left, bytes: 256 << 10 };
            let page = store.page(keyspace, from, slot, b"", limit, Want::Header);
            if self.steps.end_step(store) {
                return false;
            }
            *left = left.saturating_sub(page.items.len() + 1);
            self.debt += page.items.len() as u64;
            let headers = page.items.iter().map(|(_, stored)| stored.header);
            for header in headers.filter(|header| !header.tombstone && header.expire_ms != 0) {
                tally.expiring += 1;
                if header.live_at(time_ms) {
                    tally.next_expiry_ms = tally.next_expiry_ms.min(header.expire_ms);
                } else {
                    tally.expired += 1;
                }
            }
            if let Some(next) = page.next {
                *from = next;
            } else {
                self.tallies.insert((keyspace, slot), *tally);
                count.partial = None;
                stale.pop();
            }
        }
        true
    }

    /// The slots whose tally does not hold at this time, the oldest last.
    fn stale_slots(
        &mut self,
        keyspace: KeyspaceId,
        time_ms: u64,
        options: &Options,
        store: &dyn Store,
    ) -> Vec<Slot> {
        self.tallies.retain(|(keyspace, slot), _| store.expiring_in(*keyspace, *slot) > 0);
        let last = *options.slots.end();
        let mut stale = Vec::new();
        let mut from = Some(*options.slots.start());
        while let Some(slot) = from.and_then(|from| store.next_purgeable(keyspace, from, last)) {
            from = Slot::new(slot.get() + 1).filter(|next| *next <= last);
            let tally = self.tallies.get(&(keyspace, slot));
            // All sums are zero until the digests have their seed.
            let holds = tally.is_some_and(|tally| {
                (tally.time_ms..tally.next_expiry_ms).contains(&time_ms)
                    && tally.sum != 0
                    && tally.sum == store.sum(keyspace, slot, slot)
            });
            if !holds && store.expiring_in(keyspace, slot) > 0 {
                stale.push((Reverse(tally.map(|tally| tally.time_ms)), slot));
            }
        }
        stale.sort_unstable();
        stale.into_iter().map(|(_, slot)| slot).collect()
    }

    fn live(&mut self, count: &mut Count, options: &Options, store: &dyn Store) -> u64 {
        let Count { keyspace, time_ms, .. } = *count;
        let first = *options.slots.start();
        let last = *options.slots.end();
        let unwalked = count.stale.take().unwrap_or_default();
        // An unfinished walk is a sample of its slot, which must not take the time of every later count.
        if let Some((&slot, (_, tally))) = unwalked.last().zip(count.partial.take())
            && tally.expiring > 0
        {
            let sample = Share { expired: tally.expired, expiring: tally.expiring };
            let expired = sample.expired_of(store.expiring_in(keyspace, slot));
            self.tallies.insert((keyspace, slot), Tally { sum: 0, expired, ..tally });
        }
        let mut unwalked: BTreeSet<Slot> = unwalked.into_iter().collect();
        let tallies = self.tallies.range((keyspace, first)..=(keyspace, last));
        let is_recent = |tally: &Tally| time_ms.abs_diff(tally.time_ms) <= RECENT_MS;
        let has_sample = tallies.clone().any(|(_, tally)| is_recent(tally));
        let mut known = Share::default();
        for (&(_, slot), tally) in tallies {
            if !has_sample || is_recent(tally) || !unwalked.contains(&slot) {
                unwalked.remove(&slot);
                known.add(tally, store.expiring_in(keyspace, slot));
            }
        }
        let unknown = unwalked.iter().map(|slot| store.expiring_in(keyspace, *slot)).sum();
        store.live(keyspace, first, last).saturating_sub(known.expired + known.expired_of(unknown))
    }
}
