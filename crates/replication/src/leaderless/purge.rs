//! Tombstone GC: purges tombstones and expired records at or below the GC horizon.
//!
//! After each advance of the horizon, the replica scans the slots with purgeable records in small
//! batches. It does not wait for removals to be durable: records that reappear after a crash are
//! purged again.
//!
//! **Invariant:** nothing is removed above the durable GC horizon, and nothing while the replica is
//! rebuilt.

use std::time::Duration;

use kvorum_core::{
    Change, Cursor, Hlc, Intent, KeyspaceId, Mono, Page, ScanLimit, Store, Want, mutated,
};

use super::Options;
use crate::background_scan::BackgroundScan;
use crate::leaderless::Mutation;
use crate::{Context, Report};

/// How many records are examined in one step ...
pub(super) const PAGE_ITEMS: usize = 512;
/// ... and by all partitions of a keyspace, whose steps may fall into the same turn.
const KEYSPACE_ITEMS: usize = 8192;
/// How many bytes of keys are examined in one step.
const PAGE_BYTES: usize = 64 << 10;
/// The pause after a step that found little to remove.
const PAUSE: Duration = Duration::from_millis(40);
/// The pause after a step that found much, and while writes are rejected for lack of space.
const SHORT_PAUSE: Duration = Duration::from_millis(4);

/// The progress of a purge pass.
#[derive(Debug, Default)]
pub(super) struct Purge {
    /// Which of the partition's keyspaces, and where in it; nothing when the walk is over.
    at: Option<(usize, Cursor)>,
    steps: BackgroundScan,
    /// When to go on.
    next: Mono,
    /// What this walk has removed.
    removed: usize,
    /// The horizon rose during this pass, so another one follows.
    again: bool,
}

impl Purge {
    /// The GC horizon has risen, or what is stored here has become complete: begins again.
    pub(super) fn begin(&mut self, options: &Options, now: Mono) {
        // Frequent rounds must not keep a pass from reaching the last slots.
        self.again = self.at.is_some();
        self.at.get_or_insert_with(|| (0, Cursor::start_of(*options.slots.start())));
        self.next = now;
    }

    /// Forgets the walk.
    pub(super) fn stop(&mut self) {
        self.at = None;
    }

    /// When this wants to be woken.
    pub(super) fn wake(&self) -> Option<Mono> {
        self.at.as_ref().map(|_| self.next)
    }

    /// Looks at the next records if it is time.
    pub(super) fn advance(&mut self, options: &Options, ctx: &mut Context<'_>, horizon: Hlc) {
        if self.wake().is_none_or(|next| next > ctx.now.mono) {
            return;
        }
        let Some((number, from)) = self.at.take() else { return };
        let Some(&(keyspace, ..)) = options.keyspaces.get(number) else {
            return self.end(options, ctx);
        };
        let page = candidates(options, ctx.store, &mut self.steps, keyspace, &from, PAGE_ITEMS);
        let Some(page) = page else {
            self.next = ctx.now.mono + PAUSE;
            self.at = Some((number, from));
            return;
        };
        let over = page.items.iter().filter(|(_, stored)| {
            let early = mutated!(options, Mutation::PurgeAboveHorizon) && stored.header.tombstone;
            stored.header.may_be_purged(horizon) || early
        });
        let over: Vec<Change> = over
            .map(|(record, _)| Change::remove(keyspace, record.slot, record.key.clone()))
            .collect();
        let removed = over.is_empty()
            || (has_room_for(ctx.store, &over) && ctx.store.commit_unawaited(&over).is_ok());
        let hurry = removed && (over.len() * 8 >= page.items.len() || is_full(ctx.store));
        self.next = ctx.now.mono + if hurry { SHORT_PAUSE } else { PAUSE };
        if !removed {
            self.at = Some((number, from));
            return;
        }
        self.removed += over.len();
        let behind = (number + 1, Cursor::start_of(*options.slots.start()));
        self.at = Some(page.next.map_or(behind, |next| (number, next)));
    }

    fn end(&mut self, options: &Options, ctx: &mut Context<'_>) {
        if self.again {
            self.begin(options, ctx.now.mono);
        }
        let items = std::mem::take(&mut self.removed);
        if items > 0 {
            ctx.out.report(Report::Purged { items });
        }
    }
}

/// Up to `items` headers, from the first slot at or after `from` that has a tombstone or an expiry.
/// `None` while their leaves are being read.
pub(super) fn candidates(
    options: &Options,
    store: &mut dyn Store,
    steps: &mut BackgroundScan,
    keyspace: KeyspaceId,
    from: &Cursor,
    items: usize,
) -> Option<Page> {
    let last = *options.slots.end();
    let Some(slot) = store.next_purgeable(keyspace, from.slot, last) else {
        return Some(Page::default());
    };
    let from = from.clone().max(Cursor::start_of(slot));
    let items = items.min(KEYSPACE_ITEMS.div_ceil(options.partitions().into()));
    // One change for each record, naming its key twice, must fit into a commit.
    let budget = store.max_commit_bytes() / 8;
    let limit =
        ScanLimit { items: items.min(budget / Change::OVERHEAD), bytes: PAGE_BYTES.min(budget) };
    if !steps.begin_step(store) {
        return None;
    }
    let page = store.page(keyspace, &from, last, b"", limit, Want::Header);
    (!steps.end_step(store)).then_some(page)
}

/// Whether the reserve for deletes can take these changes.
pub(super) fn has_room_for(store: &dyn Store, changes: &[Change]) -> bool {
    store.room_for(Intent::Delete, 1, changes.iter().map(Change::weight).sum()).is_ok()
}

/// Whether the store rejects new keys.
pub(super) fn is_full(store: &dyn Store) -> bool {
    store.is_under_pressure() && store.room_for(Intent::NewKey, 0, 0).is_err()
}
