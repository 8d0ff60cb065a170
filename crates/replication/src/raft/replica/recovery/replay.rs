//! Applies the entries that an incomplete survivor has not applied.
//!
//! An interrupted snapshot may have brought keys that are newer than those entries. They stay as they
//! are: an older effect would lose their writes, or tear a collection that was copied completely.
//!
//! An entry takes many commits, and counts as applied with the last. Retained entries are removed only
//! at the end. Repeating any of them after a crash gives the same result.

use std::collections::VecDeque;

use bytes::Bytes;
use kvorum_core::{
    BatchOpKind, Change, Cursor, Hlc, KeyspaceId, Record, Slot, Store, Want, WriteBatch,
};
use raft::eraftpb::Entry;

use super::STEP_RECORDS;
use crate::raft::error::Corrupted;
use crate::raft::log::{Log, LogKeys, PAGE, Payload, Position, first_retained};

/// The progress of a replay.
#[derive(Debug)]
pub(super) struct Replay {
    log: Log,
    keys: LogKeys,
    /// The newest timestamp of the current entry. Records above it came with a snapshot.
    horizon: Hlc,
    /// What is left to do for the current entry.
    steps: VecDeque<Step>,
    /// The lowest index of the next retained entry; `None` once their removal is queued.
    next_retained: Option<u64>,
    /// The last write that spans entries, by its last index, and whether its parts are applied.
    verdict: Option<(u64, bool)>,
}

#[derive(Debug)]
enum Step {
    Commit(Vec<Change>),
    /// Removes the records of a range that are not above the horizon.
    RemoveOlder(Range),
}

/// The keys from a cursor to the end of slot `last`, or to its key `end`.
#[derive(Debug)]
struct Range {
    keyspace: KeyspaceId,
    from: Cursor,
    last: Slot,
    end: Option<Bytes>,
}

impl Replay {
    pub(super) fn new(log: Log, keys: LogKeys) -> Replay {
        Replay {
            log,
            keys,
            horizon: Hlc::default(),
            steps: VecDeque::new(),
            next_retained: Some(0),
            verdict: None,
        }
    }

    /// Does a bounded amount of work, and returns whether all entries are applied.
    pub(super) fn advance(&mut self, store: &mut dyn Store) -> Result<bool, Corrupted> {
        let mut examined = 0;
        while examined < STEP_RECORDS {
            examined += 1;
            match self.steps.pop_front() {
                Some(Step::Commit(changes)) => {
                    if store.commit(&changes).is_err() {
                        self.steps.push_front(Step::Commit(changes));
                        break;
                    }
                }
                Some(Step::RemoveOlder(range)) => examined += self.remove_older(range, store),
                None if self.log.state().retains_entries() => {
                    if !self.queue_retained(store) {
                        return Ok(true);
                    }
                }
                None => {
                    if !self.queue_unapplied(store)? {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    /// Queues the next entry of the log. Returns false if there is none to replay.
    fn queue_unapplied(&mut self, store: &mut dyn Store) -> Result<bool, Corrupted> {
        let Some(next) = self.log.unapplied().next() else { return Ok(false) };
        let index = next.index;
        let entry = self.entry(index, store).filter(|entry| self.is_applied(entry, store));
        if let Some(parts) = entry.as_ref().and_then(Payload::parts) {
            self.log.begin_parts(*parts.end());
        }
        let stamp = match entry.as_ref().map(Payload::decode).transpose()? {
            Some(Payload::Effects { stamp, batch }) => {
                self.queue_effects(stamp, &batch, store);
                stamp
            }
            // These precede all collections, and only a running replica can execute them.
            Some(Payload::Legacy(_)) => return Ok(false),
            // Configuration entries are void, and the recovery accepts the loss of a damaged one.
            Some(Payload::Membership | Payload::NoOp) | None => Hlc::default(),
        };
        self.log.begin_entry(stamp);
        self.log.entry_applied(index);
        self.steps.push_back(Step::Commit(self.log.state_record().into()));
        Ok(true)
    }

    /// Queues the next retained entry, or the removal of all. Returns false when that is done.
    fn queue_retained(&mut self, store: &mut dyn Store) -> bool {
        let Some(least) = self.next_retained.take() else { return false };
        let Some((index, entry)) = first_retained(self.keys, least, store) else {
            self.steps.push_back(Step::Commit(vec![self.keys.remove_kind(b'e')]));
            return true;
        };
        self.next_retained = Some(index + 1);
        let entry = entry.filter(|entry| self.is_applied(entry, store));
        if let Some(Ok(Payload::Effects { stamp, batch })) = entry.as_ref().map(Payload::decode) {
            self.queue_effects(stamp, &batch, store);
        }
        true
    }

    /// The stored entry at an index, unless it is damaged beyond salvage.
    fn entry(&self, index: u64, store: &mut dyn Store) -> Option<Entry> {
        if self.log.state().retains_entries() {
            return first_retained(self.keys, index, store)?.1.filter(|entry| entry.index == index);
        }
        let position = Position { term: self.log.entry(index)?.term, index };
        self.log.intact_entry(position).cloned().or_else(|| self.log.salvage(index, store))
    }

    /// A part is applied only if all parts of its write are stored, or some are applied already.
    fn is_applied(&mut self, entry: &Entry, store: &mut dyn Store) -> bool {
        let Some(mut parts) = Payload::parts(entry) else { return true };
        let last = *parts.end();
        if let Some((_, verdict)) =
            self.verdict.filter(|(of, _)| *of == last && entry.index > *parts.start())
        {
            return verdict;
        }
        let state = self.log.state();
        let has_begun = if state.retains_entries() {
            *parts.start() <= state.replaced.1
        } else {
            last == state.applying_until
        };
        let is_stored =
            |index| self.entry(index, store).is_some_and(|it| Payload::are_same_write(entry, &it));
        let verdict = has_begun || parts.all(is_stored);
        self.verdict = Some((last, verdict));
        verdict
    }

    fn queue_effects(&mut self, stamp: Hlc, batch: &WriteBatch, store: &dyn Store) {
        let stamps = batch.ops().filter_map(|op| match op.kind {
            BatchOpKind::Put { header, .. } => Some(header.version.hlc),
            BatchOpKind::Delete { version, .. } => Some(version.hlc),
            BatchOpKind::DeleteRange { .. } | BatchOpKind::Clear { .. } => None,
        });
        self.horizon = stamps.fold(stamp, Hlc::max);
        let apply = Change::apply(batch.clone());
        for (op, change) in batch.ops().zip(apply.flatten()) {
            let keyspace = op.keyspace;
            let step = match op.kind {
                // The versions of dedup records are no timestamps.
                _ if keyspace == KeyspaceId::RAFT => Step::Commit(vec![change]),
                BatchOpKind::Put { key, .. } | BatchOpKind::Delete { key, .. } => {
                    let stored = store.header(keyspace, op.slot, key);
                    if stored.is_some_and(|stored| stored.header.version.hlc > self.horizon) {
                        continue;
                    }
                    Step::Commit(vec![change])
                }
                BatchOpKind::DeleteRange { from, to } => {
                    let from = Cursor { slot: op.slot, key: Bytes::copy_from_slice(from) };
                    let end = Some(Bytes::copy_from_slice(to));
                    Step::RemoveOlder(Range { keyspace, from, last: op.slot, end })
                }
                BatchOpKind::Clear { last } => {
                    let from = Cursor::start_of(op.slot);
                    Step::RemoveOlder(Range { keyspace, from, last, end: None })
                }
            };
            self.steps.push_back(step);
        }
    }

    /// Queues the removals for one page of a range, ahead of its rest. Returns the page's length.
    fn remove_older(&mut self, range: Range, store: &mut dyn Store) -> usize {
        let keyspace = range.keyspace;
        let page = store.page(keyspace, &range.from, range.last, b"", PAGE, Want::Header);
        let is_inside = |key: &Bytes| range.end.as_ref().is_none_or(|end| key < end);
        let records = page.items.into_iter().map(|(record, _)| record);
        let records: Vec<_> = records.filter(|record| is_inside(&record.key)).collect();
        if let Some(from) = page.next.filter(|next| is_inside(&next.key)) {
            self.steps.push_front(Step::RemoveOlder(Range { from, ..range }));
        }
        let horizon = self.horizon;
        let is_older = |record: &Record| record.version.hlc <= horizon;
        let runs =
            records.chunk_by(|one, next| one.slot == next.slot && is_older(one) == is_older(next));
        for run in runs {
            if let (Some(first), Some(last)) = (run.first(), run.last())
                && is_older(first)
            {
                let to = Cursor::after(last.slot, &last.key).key;
                let removal =
                    Change::Remove { keyspace, slot: first.slot, from: first.key.clone(), to };
                self.steps.push_front(Step::Commit(vec![removal]));
            }
        }
        records.len()
    }
}
