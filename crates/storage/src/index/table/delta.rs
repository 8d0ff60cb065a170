//! Deltas: in-memory layers of changes not yet in the engine's table.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use super::row::RowKey;
use crate::index::{Entry, IndexKey, SlotId};

/// What a changed key takes in memory beside a long key's own bytes: 80 bytes in a B-tree, in the
/// proportion that was measured of the index in memory.
const KEY_BYTES: u64 = 150;

/// The change to one key.
#[derive(Clone, Copy, Debug)]
enum Change {
    /// It is not there any more.
    Gone,
    /// It is there, and was not in the layers below.
    New(Entry),
    /// It has another entry than in the layers below.
    Changed(Entry),
}

impl Change {
    const fn entry(&self) -> Option<Entry> {
        match self {
            Change::Gone => None,
            Change::New(entry) | Change::Changed(entry) => Some(*entry),
        }
    }
}

/// A layer: the keys that have changed.
#[derive(Debug, Default)]
pub(super) struct Delta {
    changes: BTreeMap<(SlotId, IndexKey), Change>,
    /// The slots in which something has changed.
    units: BTreeSet<SlotId>,
    heap_bytes: u64,
}

impl Delta {
    /// What has become of a key, if it has changed.
    pub(super) fn get(&self, unit: SlotId, key: &[u8]) -> Option<Option<Entry>> {
        self.changes.get(&(unit, IndexKey::new(key))).map(Change::entry)
    }

    /// Notes what has become of a key. `was` tells whether it was there before: what never was
    /// below leaves no trace when it goes.
    pub(super) fn set(&mut self, unit: SlotId, key: &[u8], entry: Option<Entry>, was: bool) {
        self.units.insert(unit);
        let heap_bytes = IndexKey::heap_bytes(key.len()) as u64;
        let (place, is_below) = match self.changes.entry((unit, IndexKey::new(key))) {
            btree_map::Entry::Vacant(_) if entry.is_none() && !was => return,
            btree_map::Entry::Vacant(place) => {
                self.heap_bytes += heap_bytes;
                (place.insert_entry(Change::Gone), was)
            }
            btree_map::Entry::Occupied(place) => {
                let is_below = !matches!(place.get(), Change::New(_));
                (place, is_below)
            }
        };
        let change = match entry {
            Some(entry) if is_below => Change::Changed(entry),
            Some(entry) => Change::New(entry),
            None if is_below => Change::Gone,
            None => {
                place.remove();
                self.heap_bytes -= heap_bytes;
                return;
            }
        };
        *place.into_mut() = change;
    }

    /// The slots in which something has changed.
    pub(super) fn units(&self) -> impl Iterator<Item = SlotId> {
        self.units.iter().copied()
    }

    /// The changes from a place on, in order.
    pub(super) fn from(
        &self,
        (unit, first): RowKey<'_>,
    ) -> impl Iterator<Item = (RowKey<'_>, Option<Entry>)> + Clone + use<'_> {
        let changes = self.changes.range((unit, IndexKey::new(first))..);
        changes.map(|((unit, key), change)| ((*unit, key.as_slice()), change.entry()))
    }

    /// The memory that it takes, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.changes.len() as u64 * KEY_BYTES + self.heap_bytes
    }
}

/// What two layers say together: where both name a key, the upper one is right.
pub(super) fn over<'a>(
    upper: impl Iterator<Item = (RowKey<'a>, Option<Entry>)>,
    lower: impl Iterator<Item = (RowKey<'a>, Option<Entry>)>,
) -> impl Iterator<Item = (RowKey<'a>, Option<Entry>)> {
    let (mut upper, mut lower) = (upper.peekable(), lower.peekable());
    std::iter::from_fn(move || {
        let (Some((above, _)), Some((below, _))) = (upper.peek(), lower.peek()) else {
            return upper.next().or_else(|| lower.next());
        };
        if below < above {
            return lower.next();
        }
        if below == above {
            lower.next();
        }
        upper.next()
    })
}
