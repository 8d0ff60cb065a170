//! The entries that a replaced replica had not applied.
//!
//! The records that its store has lost may have applied and acknowledged them. So they stay in the
//! store, outside the new replica's log, until a snapshot supersedes them or a forced recovery applies
//! them. There may be gaps between them. See [`State::retains_entries`].

use kvorum_core::{Change, Cursor, ScanLimit, Store, Want};
use raft::eraftpb::Entry;

use super::entry::{Position, get_entry};
use super::keys::{LogKeys, PAGE};
use super::state::State;
use super::storage::{Log, index_of};

/// The changes of [`Log::create`], except that the entries after `state.replaced` stay.
pub(crate) fn create_retaining(keys: LogKeys, state: State) -> Vec<Change> {
    let applied = keys.remove(0, state.replaced.1 + 1);
    let all = keys.remove_kind(b'e');
    let narrow = |change| if change == all { applied.clone() } else { change };
    Log::create(keys, state).into_iter().map(narrow).collect()
}

/// The last stored entry whose index is at most `limit`.
pub(crate) fn last_stored(keys: LogKeys, limit: u64, store: &mut dyn Store) -> Option<Position> {
    let mut last = None;
    let mut from = None;
    loop {
        let page = keys.page(b'e', from, PAGE, Want::Header, store);
        let positions = page.items.iter().map(|(record, _)| Position {
            term: record.version.hlc.0,
            index: index_of(&record.key),
        });
        last = positions.rev().find(|position| position.index <= limit).or(last);
        from = page.next;
        if from.is_none() {
            return last;
        }
    }
}

/// The index of the first retained entry from `least` on, and the entry unless it is damaged beyond salvage.
pub(crate) fn first_retained(
    keys: LogKeys,
    least: u64,
    store: &mut dyn Store,
) -> Option<(u64, Option<Entry>)> {
    let mut from = Some(Cursor { slot: keys.slot, key: keys.key(b'e', Some(least)) });
    let (record, stored) = loop {
        let mut page = keys.page(b'e', from, ScanLimit { items: 1, ..PAGE }, Want::Value, store);
        if let Some(item) = page.items.pop() {
            break item;
        }
        from = Some(page.next?);
    };
    let value = if stored.corrupt { store.salvage(keys.slot, &record.key) } else { record.value };
    Some((index_of(&record.key), value.and_then(|mut value| get_entry(&mut value).ok())))
}
