//! Makes the data of an incomplete survivor consistent before it leads.
//!
//! An interrupted snapshot leaves records from two points in time, and so does a lost entry. A string
//! is one record, but a collection's metadata may then not fit its pages. The salvage first applies
//! the rest of the log, which would otherwise undo its work. Then it deletes the torn collections
//! and the pages that nothing reaches. The replica stays incomplete meanwhile, so a crash repeats it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use kvorum_commands::{
    Defect, FullKey, page_prefix, pages_of_collection, pages_of_garbage, verify_collection,
};
use kvorum_core::{
    BatchOp, BatchOpKind, Change, Cursor, Hlc, KeyspaceId, Record, ScanLimit, Slot, Store, Want,
    WriteBatch,
};

use crate::raft::error::Corrupted;
use crate::raft::log::{Log, LogKeys, PAGE, Payload, Position, first_retained};
use crate::raft::options::Options;

/// A step ends with the slot in which it has examined this many records.
const STEP_RECORDS: usize = 4096;

/// The progress of a salvage.
#[derive(Debug)]
pub(in crate::raft::replica) struct Salvage {
    is_replayed: bool,
    /// The keyspaces that are left, each with its next slot.
    cursors: Vec<(KeyspaceId, Slot)>,
    removals: VecDeque<Change>,
}

impl Salvage {
    pub(in crate::raft::replica) fn new(options: &Options) -> Salvage {
        let owners =
            options.keyspaces.iter().filter(|one| one.holds_pages()).map(|one| one.owner());
        let cursors = owners.map(|keyspace| (keyspace, *options.slots.start())).collect();
        Salvage { is_replayed: false, cursors, removals: VecDeque::new() }
    }

    /// Takes a step, and returns whether the salvage has ended.
    pub(in crate::raft::replica) fn advance(
        &mut self,
        load: impl FnOnce(&mut dyn Store) -> Result<Log, Corrupted>,
        options: &Options,
        store: &mut dyn Store,
    ) -> Result<bool, Corrupted> {
        if !self.is_replayed {
            let log = load(store)?;
            if !log.state().incomplete {
                return Ok(true);
            }
            self.is_replayed = if log.state().retains_entries() {
                replay_retained(LogKeys::of(options), store)
            } else {
                replay(log, store)?
            };
        }
        let mut examined = 0;
        while self.is_replayed && examined < STEP_RECORDS {
            if let Some(removal) = self.removals.front() {
                if store.commit(std::slice::from_ref(removal)).is_err() {
                    break;
                }
                self.removals.pop_front();
                examined += 1;
                continue;
            }
            let Some((keyspace, from)) = self.cursors.pop() else { return Ok(true) };
            let last = *options.slots.end();
            let used = keyspace.with_pages().filter_map(|one| first_used(store, one, from, last));
            let Some(slot) = used.min() else { continue };
            examined += self.check_slot(keyspace, slot, store);
            let next = Slot::new(slot.get() + 1).filter(|next| *next <= last);
            self.cursors.extend(next.map(|next| (keyspace, next)));
        }
        Ok(false)
    }

    /// Queues the removals that a slot needs. Returns the number of records that it has.
    fn check_slot(&mut self, keyspace: KeyspaceId, slot: Slot, store: &mut dyn Store) -> usize {
        let mut collections = Vec::new();
        let keys = for_each_record(store, keyspace, slot, |record| {
            if record.value_type.is_collection() {
                collections.push((record.version, record.key));
            }
        });
        // Both names of a renamed collection may be present. The newer one keeps the pages.
        collections.sort_unstable_by(|one, other| other.cmp(one));

        // By page prefix, the pages to keep; `None` stands for all.
        let mut owned: BTreeMap<Bytes, Option<BTreeSet<Bytes>>> = BTreeMap::new();
        let mut has_unknown_owner = false;
        for (_, key) in collections {
            let key: FullKey = (keyspace, slot, key);
            let metadata = store.value(keyspace, slot, &key.2).ok().flatten();
            let Some(prefix) = metadata.and_then(|(_, metadata)| pages_of_collection(&metadata))
            else {
                has_unknown_owner = true;
                continue;
            };
            let verified = if owned.contains_key(&prefix) {
                Err(Defect::Torn)
            } else {
                verify_collection(store, &key)
            };
            if verified == Err(Defect::Torn) {
                self.removals.push_back(Change::remove(keyspace, slot, key.2));
            } else {
                owned.insert(prefix, verified.ok());
            }
        }

        let pages = for_each_record(store, keyspace.pages(), slot, |Record { key, .. }| {
            let is_kept = match page_prefix(&key).map(|prefix| owned.get(&prefix)) {
                Some(Some(reached)) => reached.as_ref().is_none_or(|pages| pages.contains(&key)),
                Some(None) => has_unknown_owner,
                // A garbage marker must not hand the pages of a live collection to the sweep.
                None => !pages_of_garbage(&key).is_some_and(|prefix| owned.contains_key(&prefix)),
            };
            if !is_kept {
                self.removals.push_back(Change::remove(keyspace.pages(), slot, key));
            }
        });
        keys + pages
    }
}

/// Applies the unapplied entries. Returns false if the store must sync before it takes more.
fn replay(mut log: Log, store: &mut dyn Store) -> Result<bool, Corrupted> {
    let unapplied: Vec<Position> =
        log.unapplied().map(|entry| Position { term: entry.term, index: entry.index }).collect();
    for position in unapplied {
        let entry =
            log.intact_entry(position).cloned().or_else(|| log.salvage(position.index, store));
        let mut changes = Vec::new();
        let stamp = match entry.as_ref().map(Payload::decode).transpose()? {
            Some(Payload::Effects { stamp, batch }) => {
                changes = effects_beneath_snapshot(stamp, &batch, store);
                stamp
            }
            // These precede all collections, and only a running replica can execute them.
            Some(Payload::Legacy(_)) => break,
            // Configuration entries are void, and the recovery accepts the loss of a damaged one.
            Some(Payload::Membership | Payload::NoOp) | None => Hlc::default(),
        };
        log.begin_entry(stamp);
        log.entry_applied(position.index);
        changes.extend(log.state_record());
        if store.commit(&changes).is_err() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Applies and removes the retained entries. Returns false if some are left for another step.
fn replay_retained(keys: LogKeys, store: &mut dyn Store) -> bool {
    for _ in 0..STEP_RECORDS {
        let Some((index, entry)) = first_retained(keys, store) else { return true };
        // Configuration entries are void, and the recovery accepts the loss of a damaged one.
        let mut changes = match entry.as_ref().map(Payload::decode) {
            Some(Ok(Payload::Effects { stamp, batch })) => {
                effects_beneath_snapshot(stamp, &batch, store)
            }
            _ => Vec::new(),
        };
        changes.push(keys.remove(index, index + 1));
        if store.commit(&changes).is_err() {
            break;
        }
    }
    false
}

/// The effects of an entry, without those on keys of which the snapshot has brought a later version.
/// They would tear a collection that it has copied completely.
fn effects_beneath_snapshot(stamp: Hlc, batch: &WriteBatch, store: &dyn Store) -> Vec<Change> {
    let is_outdated = |op: &BatchOp<'_>| {
        let (key, version) = match op.kind {
            BatchOpKind::Put { key, header, .. } => (key, header.version),
            BatchOpKind::Delete { key, version, .. } => (key, version),
            BatchOpKind::DeleteRange { .. } | BatchOpKind::Clear { .. } => return false,
        };
        let stored = store.header(op.keyspace, op.slot, key);
        op.keyspace != KeyspaceId::RAFT
            && stored.is_some_and(|stored| stored.header.version.hlc > stamp.max(version.hlc))
    };
    let apply = Change::Apply { slot: Slot::default(), key: Bytes::new(), batch: batch.clone() };
    let changes = batch.ops().zip(apply.flatten());
    changes.filter(|(op, _)| !is_outdated(op)).map(|(_, change)| change).collect()
}

fn first_used(store: &mut dyn Store, keyspace: KeyspaceId, from: Slot, last: Slot) -> Option<Slot> {
    let limit = ScanLimit { items: 1, ..PAGE };
    let page = store.page(keyspace, &Cursor::start_of(from), last, b"", limit, Want::Header);
    page.items.first().map(|(record, _)| record.slot).or(page.next.map(|next| next.slot))
}

/// Visits the records of a slot, without their values, and returns their number.
fn for_each_record(
    store: &mut dyn Store,
    keyspace: KeyspaceId,
    slot: Slot,
    mut visit: impl FnMut(Record),
) -> usize {
    let mut count = 0;
    let mut next = Some(Cursor::start_of(slot));
    while let Some(from) = next {
        let page = store.page(keyspace, &from, slot, b"", PAGE, Want::Header);
        count += page.items.len();
        page.items.into_iter().for_each(|(record, _)| visit(record));
        next = page.next;
    }
    count
}
