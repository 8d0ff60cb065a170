//! Makes the data of an incomplete survivor consistent before it leads.
//!
//! An interrupted snapshot leaves records from two points in time, and so does a lost entry. A short
//! string is one record, but a collection's metadata may then not fit its pages. The salvage first
//! [replays](super::replay) the rest of the log, which would otherwise undo its work. Then it deletes
//! the torn collections and the pages that nothing reaches. The replica stays incomplete meanwhile, so a
//! crash repeats it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use kvorum_commands::{
    Defect, FullKey, is_unlink_marker, page_prefix, pages_of_collection, pages_of_garbage,
    verify_collection,
};
use kvorum_core::{Change, Cursor, KeyspaceId, Record, ScanLimit, Slot, Store, Want};

use super::STEP_RECORDS;
use super::replay::Replay;
use crate::raft::error::Corrupted;
use crate::raft::log::{Log, LogKeys, PAGE};
use crate::raft::options::Options;

/// The progress of a salvage.
#[derive(Debug)]
pub(in crate::raft::replica) struct Salvage {
    replay: Option<Replay>,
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
        Salvage { replay: None, is_replayed: false, cursors, removals: VecDeque::new() }
    }

    /// Takes a step, and returns whether the salvage has ended.
    pub(in crate::raft::replica) fn advance(
        &mut self,
        load: impl FnOnce(&mut dyn Store) -> Result<Log, Corrupted>,
        options: &Options,
        store: &mut dyn Store,
    ) -> Result<bool, Corrupted> {
        if !self.is_replayed {
            let replay = match &mut self.replay {
                Some(replay) => replay,
                none => {
                    let log = load(store)?;
                    if !log.state().incomplete {
                        return Ok(true);
                    }
                    none.insert(Replay::new(log, LogKeys::of(options)))
                }
            };
            self.is_replayed = replay.advance(store)?;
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
            if record.value_type.has_pages() {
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
                // Its subtrees may be part of the surviving version. If not, nothing reaches them.
                None if is_unlink_marker(&key) => false,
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
