//! Background removal of expired values, to reclaim memory and disk.
//!
//! The leader tracks the earliest expiry of each slot or range of one, scans those that are due and proposes
//! deletes. Evaluation checks each key again, since an unapplied write may have replaced the value.
//! The pages of a deleted collection go the same way, found by their garbage marker or by an [`Audit`].
//! So do those of the subtrees that a trim has unlinked.

mod schedule;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kvorum_commands::{
    FullKey, GARBAGE, ImportMode, is_retained, is_timer, is_unlink_marker, pages_of_garbage,
    unlinked_keys,
};
use kvorum_core::{
    BatchOpKind, Cursor, Intent, KeyspaceId, Mono, Page, ScanLimit, Slot, Store, Want, WriteBatch,
    mutated,
};

use self::schedule::{Schedule, SlotId};
use crate::Context;
use crate::background_scan::BackgroundScan;
use crate::raft::Mutation;
use crate::raft::consensus::Consensus;
use crate::raft::options::Options;
use crate::raft::orphans::{Audit, Progress};

/// The records and key bytes that one step examines.
const STEP: ScanLimit = ScanLimit { items: 2048, bytes: 128 << 10 };
/// The keys that one turn deletes, beside one for each that has got an expiry since the last. A deletion
/// costs several times as much as a look.
const DELETED_PER_TURN: usize = 512;
/// The unlinked pages that one step lists. It reads them.
const UNLINKED_STEP: usize = 512;
/// The pause after a step in which at least one record in [`DENSE`] had expired.
const SHORT_PAUSE: Duration = Duration::from_millis(1);
const DENSE: usize = 16;
/// The pause between two purges of a hash that has more expired fields.
const FIELDS_PAUSE: Duration = Duration::from_millis(2);
/// The pause after any other step while the store is under pressure; otherwise it is a tick.
const PRESSURE_PAUSE: Duration = Duration::from_millis(20);
/// A step has leaves of an on-disk index read for at most this many slots, and pauses for them.
const MAX_COLD_SLOTS: usize = 64;
const COLD_PAUSE: Duration = Duration::from_millis(5);
/// With this many uncommitted entries, steps follow at the pace of ticks.
const MAX_UNCOMMITTED: u64 = 16;
/// When a slot is scanned again, in case its deletes were not proposed.
const RECHECK_MS: u64 = 2000;
/// When a slot is scanned again after an audit has met unreadable metadata.
const REAUDIT_MS: u64 = 30_000;

/// Whether import mode keeps a record that is due. The pages of deleted collections go regardless.
pub(crate) fn is_suspended(
    keyspace: KeyspaceId,
    key: &[u8],
    time_ms: u64,
    mode: &ImportMode,
) -> bool {
    mode.is_on(keyspace.owner(), time_ms) && (!keyspace.holds_pages() || is_timer(key))
}

/// A leader's schedule of the slots with expiring values.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    /// The term in which this replica leads and tracks expiries.
    term: Option<u64>,
    schedule: Schedule,
    due: VecDeque<Scan>,
    steps: BackgroundScan,
    /// The keys of the last step that are left for later turns.
    found: Vec<FullKey>,
    /// The expiries that were set since keys were last deleted.
    owed: usize,
    /// One at a time; other audit markers are met again by later scans.
    audit: Option<Audit>,
    /// The unlink markers that scans have found.
    unlinked: VecDeque<FullKey>,
    /// The last step has listed unlinked pages.
    has_unlinked: bool,
    /// The log index that must be applied before more are listed, or they would be the same.
    barrier: u64,
    /// The start and the log time of the last step that has purged a hash.
    purged: (Mono, u64),
    /// A hash has set its timer to a time before that, so it has more expired fields.
    has_expired_fields: bool,
    next: Mono,
}

/// The rest of a range that is due.
#[derive(Debug)]
struct Scan {
    keyspace: KeyspaceId,
    from: Cursor,
    /// In a companion keyspace: that of the markers, or of the pages that one stands for.
    prefix: Bytes,
}

impl Scan {
    fn of((keyspace, slot): SlotId, key: Bytes) -> Scan {
        let prefix = Bytes::from_static(if keyspace.holds_pages() { GARBAGE } else { b"" });
        Scan { keyspace, from: Cursor { slot, key }, prefix }
    }
}

impl Sweep {
    /// When the next step is due, if slots are waiting.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        (!self.due.is_empty()
            || !self.found.is_empty()
            || !self.unlinked.is_empty()
            || self.audit.is_some()
            || self.has_expired_fields)
            .then_some(self.next)
    }

    /// Notes the expiries of a batch that is being applied.
    pub(crate) fn record(&mut self, batch: &WriteBatch) {
        if self.term.is_none() {
            return;
        }
        for op in batch.ops().filter(|op| op.keyspace != KeyspaceId::RAFT) {
            if let Some(audit) = &mut self.audit {
                audit.record(&op);
            }
            if let BatchOpKind::Put { key, header, .. } = op.kind
                && header.expire_ms != 0
            {
                self.schedule.add((op.keyspace, op.slot), key, header.expire_ms);
                self.owed += 1;
                let (at, time_ms) = self.purged;
                if header.expire_ms <= time_ms && op.keyspace.holds_pages() && is_timer(key) {
                    self.has_expired_fields = true;
                    self.next = self.next.min(at + FIELDS_PAUSE);
                }
            }
        }
    }

    /// Takes a step if one is due, and returns the keys to delete. It is `ready` when the store has
    /// all recorded batches and the keys of the last step are proposed. Watchers may ask for the events
    /// after the log time `floor_ms`.
    pub(crate) fn run(
        &mut self,
        consensus: &Consensus,
        ready: bool,
        floor_ms: u64,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Option<Vec<FullKey>> {
        let now = ctx.now.mono;
        if now < self.next {
            return None;
        }
        let term = consensus.applied_position().map(|applied| applied.term);
        let term = term.filter(|term| consensus.leads() && *term == consensus.term());
        if ready && self.term != term {
            self.restart(term, options, ctx.store);
        }
        self.next = now.next_multiple(options.limits.tick);
        self.has_expired_fields &= !ready && term.is_some();
        if self.has_expired_fields {
            self.next = now + COLD_PAUSE;
        }
        if !ready || term.is_none() {
            return None;
        }
        let (last, committed) = consensus.last_and_committed();
        let followers_keep_up = last - committed < MAX_UNCOMMITTED;
        if !self.found.is_empty() {
            if followers_keep_up {
                self.next = now + SHORT_PAUSE;
            }
            return Some(self.take_found());
        }
        let time_ms = consensus.log().clock_ms(ctx);
        if let Some(marker) = self.advance_audit(time_ms, ctx.store) {
            return Some(vec![marker]);
        }
        if self.audit.is_some() {
            self.next = now + PRESSURE_PAUSE;
        }
        if self.due.is_empty() {
            self.due.extend(
                self.schedule.take_due(time_ms).into_iter().map(|(id, key)| Scan::of(id, key)),
            );
        }
        // The deletes of a step must fit into the reserve, however small the segments are.
        let bytes = STEP.bytes.min(ctx.store.max_commit_bytes() / 8);
        let limit = ScanLimit { items: STEP.items.min(bytes / 64).max(1), bytes };
        let is_idle = self.due.is_empty() && self.unlinked.is_empty();
        if is_idle || ctx.store.room_for(Intent::Delete, 2, 4 * bytes).is_err() {
            return None;
        }
        if !self.steps.begin_step(ctx.store) {
            self.next = now + COLD_PAUSE;
            return None;
        }
        if std::mem::take(&mut self.has_unlinked) {
            self.barrier = last;
        }
        let mut expired = Vec::new();
        if consensus.log().state().applied >= self.barrier {
            expired = self.list_unlinked(limit.items / 2, ctx.store);
        }
        let mut examined = 0;
        if expired.is_empty() {
            (expired, examined) = self.scan(limit, (floor_ms, time_ms), options, ctx.store);
            // Their slots are scanned again soon, as after any deletion that was not proposed.
            let mode = &ctx.pace.runtime.import_mode;
            expired.retain(|(keyspace, _, key)| !is_suspended(*keyspace, key, time_ms, mode));
        }
        let has_missed = self.steps.end_step(ctx.store);
        let has_more = !self.due.is_empty() || !self.unlinked.is_empty();
        // A hash with more expired fields sets its timer again, and the next step follows that write.
        if expired.iter().any(|(keyspace, _, key)| keyspace.holds_pages() && is_timer(key)) {
            self.purged = (now, time_ms);
        }
        if has_more && followers_keep_up {
            if has_missed {
                self.next = now + COLD_PAUSE;
            } else if expired.len() * DENSE >= examined {
                self.next = now + SHORT_PAUSE;
            } else if ctx.store.is_under_pressure() {
                self.next = now + PRESSURE_PAUSE;
            }
        }
        if self.has_unlinked {
            return Some(expired);
        }
        self.found = expired;
        if self.found.len() > DELETED_PER_TURN && followers_keep_up {
            self.next = now + SHORT_PAUSE;
        }
        Some(self.take_found())
    }

    /// The last keys, which are deleted first.
    fn take_found(&mut self) -> Vec<FullKey> {
        let most = DELETED_PER_TURN + std::mem::take(&mut self.owed);
        self.found.split_off(self.found.len().saturating_sub(most))
    }

    /// Lists up to about `most` keys under the first unlink markers, the first to delete last.
    fn list_unlinked(&mut self, most: usize, store: &mut dyn Store) -> Vec<FullKey> {
        let most = most.clamp(1, UNLINKED_STEP);
        let mut keys = Vec::new();
        for _ in 0..most {
            let Some(marker) = self.unlinked.pop_front() else { break };
            let listed = unlinked_keys(store, &marker, most - keys.len());
            let is_stuck = listed.is_empty() && !store.has_missed();
            let has_more = !is_stuck && listed.last() != Some(&marker);
            keys.extend(listed);
            if has_more {
                self.unlinked.push_front(marker);
            }
            if has_more || keys.len() >= most {
                break;
            }
        }
        self.has_unlinked = !keys.is_empty();
        keys.reverse();
        keys
    }

    /// Takes a step of the audit. Returns its marker once it finds no page left to delete.
    fn advance_audit(&mut self, time_ms: u64, store: &mut dyn Store) -> Option<FullKey> {
        let audit = self.audit.as_mut()?;
        let progress = audit.step(store);
        let (keyspace, slot, _) = *audit.marker();
        let orphans = match progress {
            Progress::Continues => return None,
            Progress::Inconclusive => None,
            Progress::Done(orphans) => Some(orphans),
        };
        let audit = self.audit.take()?;
        // The marker stays until a later audit confirms that the pages are gone.
        let pause = if orphans.is_some() { RECHECK_MS } else { REAUDIT_MS };
        self.schedule.add((keyspace, slot), &[], time_ms + pause);
        let orphans = orphans?;
        let marker = orphans.is_empty().then(|| audit.marker().clone());
        let scan = |prefix| Scan { keyspace, from: Cursor::start_of(slot), prefix };
        self.due.extend(orphans.into_iter().map(scan));
        marker
    }

    /// A new leader knows no expiries, so every slot that has one is due.
    fn restart(&mut self, term: Option<u64>, options: &Options, store: &dyn Store) {
        *self = Sweep { term, ..Sweep::default() };
        if term.is_none() {
            return;
        }
        let last = *options.slots.end();
        for &keyspace in &options.keyspaces {
            let mut from = Some(*options.slots.start());
            while let Some(slot) = from.and_then(|from| store.next_purgeable(keyspace, from, last))
            {
                self.due.push_back(Scan::of((keyspace, slot), Bytes::new()));
                from = Slot::new(slot.get() + 1).filter(|next| *next <= last);
            }
        }
    }

    /// Scans due slots and reschedules them. Returns the expired keys and the number examined.
    fn scan(
        &mut self,
        mut left: ScanLimit,
        (floor_ms, time_ms): (u64, u64),
        options: &Options,
        store: &mut dyn Store,
    ) -> (Vec<FullKey>, usize) {
        let mut expired = Vec::new();
        let mut examined = 0;
        let mut cold = Vec::new();
        while left.items > 0
            && left.bytes > 0
            && cold.len() < MAX_COLD_SLOTS
            && let Some(Scan { keyspace, from, prefix }) = self.due.pop_front()
        {
            let slot = from.slot;
            if store.next_purgeable(keyspace, slot, slot).is_none() {
                self.schedule.forget((keyspace, slot));
                continue;
            }
            let is_whole_step = examined == 0 && cold.is_empty();
            let mut page = store.page(keyspace, &from, slot, &prefix, left, Want::Header);
            left.items = left.items.saturating_sub(page.items.len().max(1));
            // After a miss, the step only collects more of them.
            if store.has_missed() {
                cold.push(Scan { keyspace, from, prefix });
                continue;
            }
            let is_garbage = keyspace.holds_pages() && prefix != GARBAGE;
            examined += page.items.len();
            // The markers of a companion keyspace stand for pages elsewhere in its slot.
            let is_sparse =
                !keyspace.holds_pages() && self.clip(keyspace, &from, &mut page, is_whole_step);
            let mut earliest_ms = u64::MAX;
            for (record, _) in page.items {
                left.bytes = left.bytes.saturating_sub(record.key.len());
                if let Some(audit) = Audit::new((keyspace, slot, record.key.clone())) {
                    if self.audit.is_some() {
                        earliest_ms = earliest_ms.min(time_ms + RECHECK_MS);
                    }
                    self.audit.get_or_insert(audit);
                    continue;
                }
                if keyspace.holds_pages() && is_unlink_marker(&record.key) {
                    let marker = (keyspace, slot, record.key);
                    // The next scan finds a marker that is left out, or whose deletion was not proposed.
                    if self.unlinked.len() < UNLINKED_STEP && !self.unlinked.contains(&marker) {
                        self.unlinked.push_back(marker);
                    }
                    earliest_ms = earliest_ms.min(time_ms + RECHECK_MS);
                    continue;
                }
                if is_retained(&record, floor_ms) {
                    earliest_ms = earliest_ms.min(time_ms + RECHECK_MS);
                    continue;
                }
                if let Some(prefix) =
                    pages_of_garbage(&record.key).filter(|_| keyspace.holds_pages())
                    && !mutated!(options, Mutation::LeakPages)
                {
                    self.due.push_back(Scan { keyspace, from: Cursor::start_of(slot), prefix });
                }
                if record.expire_ms > time_ms {
                    earliest_ms = earliest_ms.min(record.expire_ms);
                } else if record.expire_ms != 0 || is_garbage {
                    earliest_ms = earliest_ms.min(time_ms + RECHECK_MS);
                    expired.push((keyspace, slot, record.key));
                }
            }
            if earliest_ms < u64::MAX {
                self.schedule.add((keyspace, slot), &from.key, earliest_ms);
            }
            if is_sparse {
                self.schedule.merge((keyspace, slot), &from.key);
            }
            if let Some(next) = page.next {
                self.due.push_front(Scan { keyspace, from: next, prefix });
            }
        }
        cold.into_iter().rev().for_each(|scan| self.due.push_front(scan));
        (expired, examined)
    }

    /// Ends a page with its range, and divides a range that is longer than a whole step. Returns whether
    /// the range has become too short to keep.
    fn clip(
        &mut self,
        keyspace: KeyspaceId,
        from: &Cursor,
        page: &mut Page,
        is_whole_step: bool,
    ) -> bool {
        let id = (keyspace, from.slot);
        let read = page.items.len();
        if let Some(end) = self.schedule.end(id, &from.key) {
            page.items.retain(|(record, _)| record.key < end);
            page.next.take_if(|next| next.key >= end);
        }
        if let Some(next) = page.next.as_ref().filter(|_| is_whole_step) {
            self.schedule.divide(id, &next.key);
        }
        page.next.is_none() && page.items.len() <= read / 8
    }
}
