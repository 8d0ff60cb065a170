//! The losses that a recovery from a lost majority has announced. The checkers excuse no others.

use std::ops::RangeInclusive;

use kvorum_control::Plan;
use kvorum_core::{KeyspaceId, Mono, Slot};

use crate::journal::overlap;

/// One recovery.
#[derive(Debug)]
pub struct Recovery {
    at: Mono,
    losses: Vec<(KeyspaceId, RangeInclusive<Slot>)>,
}

impl Recovery {
    /// A plan that took effect at a time.
    pub fn new(at: Mono, plan: &Plan) -> Recovery {
        let layout = &plan.metadata.layout;
        let losses = plan.losses.iter().filter_map(|loss| {
            Some((layout.keyspace_named(&loss.keyspace)?.id, layout.slots(loss.partition)?))
        });
        Recovery { at, losses: losses.collect() }
    }

    /// One that has announced no loss yet.
    pub const fn without_losses(at: Mono) -> Recovery {
        Recovery { at, losses: Vec::new() }
    }

    /// When the first node adopted it.
    pub const fn at(&self) -> Mono {
        self.at
    }

    /// Whether the plan names the partition of a slot.
    pub fn may_lose(&self, keyspace: KeyspaceId, slot: Slot) -> bool {
        self.may_lose_any(keyspace, &(slot..=slot))
    }

    /// Whether the plan names the partition of any of these slots.
    pub fn may_lose_any(&self, keyspace: KeyspaceId, slots: &RangeInclusive<Slot>) -> bool {
        self.losses.iter().any(|(id, lost)| *id == keyspace && overlap(lost, slots).is_some())
    }
}
