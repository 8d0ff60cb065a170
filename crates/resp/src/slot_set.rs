//! Sets of slots. Unlike partitions, slots keep their meaning across splits.

use std::ops::RangeInclusive;
use std::sync::Arc;

use kvorum_core::{Cursor, SLOTS, Slot};

/// Ascending ranges of slots that do not touch each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotSet(Arc<Vec<RangeInclusive<u16>>>);

impl SlotSet {
    pub(crate) fn all() -> SlotSet {
        SlotSet(Arc::new(vec![0..=SLOTS - 1]))
    }

    pub(crate) fn is_all(&self) -> bool {
        self.0.first() == Some(&(0..=SLOTS - 1))
    }

    pub(crate) fn ranges(&self) -> &[RangeInclusive<u16>] {
        &self.0
    }

    /// Adds slots above all present ones.
    pub(crate) fn push(&mut self, slots: RangeInclusive<Slot>) {
        let first = slots.start().get();
        let last = slots.end().get();
        let ranges = Arc::make_mut(&mut self.0);
        let adjacent = ranges.pop_if(|range| range.end() + 1 == first);
        ranges.push(adjacent.map_or(first, |range| *range.start())..=last);
    }

    pub(crate) fn contains(&self, slot: Slot) -> bool {
        self.first_from(slot) == Some(slot)
    }

    /// The first position in the set that is not before `from`.
    pub(crate) fn seek(&self, from: Cursor) -> Option<Cursor> {
        let slot = self.first_from(from.slot)?;
        Some(if slot == from.slot { from } else { Cursor::start_of(slot) })
    }

    fn first_from(&self, slot: Slot) -> Option<Slot> {
        let range = self.0.get(self.0.partition_point(|range| *range.end() < slot.get()))?;
        Slot::new(slot.get().max(*range.start()))
    }
}
