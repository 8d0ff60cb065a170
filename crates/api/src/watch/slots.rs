//! Slot ranges, and the part of an event that lies in one.

use std::ops::RangeInclusive;

use kvorum_core::{EventKind, KeyEvent, Slot};

/// A range of slots.
pub type Slots = RangeInclusive<Slot>;

/// The slots that are in both ranges, if any.
pub fn overlap(one: &Slots, other: &Slots) -> Option<Slots> {
    let both = *one.start().max(other.start())..=*one.end().min(other.end());
    (!both.is_empty()).then_some(both)
}

/// The event, if it concerns these slots. A flush is narrowed to them.
pub fn clip(event: KeyEvent, slots: &Slots) -> Option<KeyEvent> {
    let EventKind::Flush { last } = event.kind else {
        return slots.contains(&event.slot).then_some(event);
    };
    let (slot, last) = overlap(&(event.slot..=last), slots)?.into_inner();
    Some(KeyEvent { slot, kind: EventKind::Flush { last }, ..event })
}
