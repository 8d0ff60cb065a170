//! Deltas: in-memory layers of changes not yet in the engine's table.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;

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
    slots: BTreeMap<SlotId, SlotDelta>,
    /// The state of each cleared slot before it was cleared.
    cleared: Vec<(SlotId, SlotDelta)>,
    bytes: u64,
}

/// The changes to one slot.
#[derive(Debug, Default)]
pub(super) struct SlotDelta {
    changes: BTreeMap<IndexKey, Change>,
    /// The slot was cleared first, which hides its keys in lower layers.
    opaque: bool,
}

impl SlotDelta {
    pub(super) const fn is_opaque(&self) -> bool {
        self.opaque
    }

    /// The changes from a key on, in order.
    pub(super) fn from(
        &self,
        (unit, first): RowKey<'_>,
    ) -> impl Iterator<Item = (RowKey<'_>, Option<Entry>)> + Clone + use<'_> {
        let changes = self.changes.range::<[u8], _>((Bound::Included(first), Bound::Unbounded));
        changes.map(move |(key, change)| ((unit, key.as_slice()), change.entry()))
    }
}

impl Delta {
    /// What has become of a key, if it has changed or its slot was cleared.
    pub(super) fn get(&self, unit: SlotId, key: &[u8]) -> Option<Option<Entry>> {
        let slot = self.slot(unit)?;
        slot.changes.get(key).map(Change::entry).or(slot.opaque.then_some(None))
    }

    pub(super) fn contains(&self, unit: SlotId, key: &[u8]) -> bool {
        self.slot(unit).is_some_and(|slot| slot.changes.contains_key(key))
    }

    pub(super) fn slot(&self, unit: SlotId) -> Option<&SlotDelta> {
        self.slots.get(&unit)
    }

    pub(super) fn is_opaque(&self, unit: SlotId) -> bool {
        !self.cleared.is_empty() && self.slot(unit).is_some_and(SlotDelta::is_opaque)
    }

    pub(super) fn clear(&mut self, unit: SlotId) {
        let old = self.slots.insert(unit, SlotDelta { changes: BTreeMap::new(), opaque: true });
        self.cleared.push((unit, old.unwrap_or_default()));
    }

    pub(super) fn cleared(&self) -> &[(SlotId, SlotDelta)] {
        &self.cleared
    }

    /// Notes what has become of a key. `was` tells whether it was there before: what never was
    /// below leaves no trace when it goes.
    pub(super) fn set(&mut self, unit: SlotId, key: &[u8], entry: Option<Entry>, was: bool) {
        let slot = self.slots.entry(unit).or_default();
        let bytes = KEY_BYTES + IndexKey::heap_bytes(key.len()) as u64;
        let (place, is_below) = match slot.changes.entry(IndexKey::new(key)) {
            btree_map::Entry::Vacant(_) if entry.is_none() && !was => return,
            btree_map::Entry::Vacant(place) => {
                self.bytes += bytes;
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
                self.bytes -= bytes;
                return;
            }
        };
        *place.into_mut() = change;
    }

    /// The slots in which something has changed.
    pub(super) fn units(&self) -> impl Iterator<Item = SlotId> {
        self.slots.keys().copied()
    }

    /// All changes in order. A cleared slot always has one for the empty key, which leads a merge to
    /// its first leaf.
    pub(super) fn changes(&self) -> impl Iterator<Item = (RowKey<'_>, Option<Entry>)> + Clone {
        self.slots.iter().flat_map(|(unit, slot)| {
            let first: RowKey<'_> = (*unit, &[]);
            let start =
                (slot.opaque && !slot.changes.contains_key(first.1)).then_some((first, None));
            start.into_iter().chain(slot.from(first))
        })
    }

    /// The memory that it takes, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// What two layers say together: where both name a key, the upper one is right.
pub(super) fn over<'a>(
    upper: impl Iterator<Item = (RowKey<'a>, Option<Entry>)>,
    lower: impl Iterator<Item = (RowKey<'a>, Option<Entry>)>,
) -> impl Iterator<Item = (RowKey<'a>, Option<Entry>)> {
    let mut upper = upper.peekable();
    let mut lower = lower.peekable();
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
