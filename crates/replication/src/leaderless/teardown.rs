//! The stored state of a replica that is dropped or split.

use std::ops::RangeInclusive;

use kvorum_core::{Change, PartitionId, Slot, Store};

use super::hint::dirty;
use super::horizon::watermarks;

/// The changes that remove a replica's local records. The `children` of its split inherit its GC
/// horizon, write fence, incompleteness and dirty slots.
///
/// A parent's GC horizon record stays: after a crash, the teardown may be repeated for the children
/// of a later split.
pub fn teardown(
    store: &mut dyn Store,
    partition: PartitionId,
    children: &[(PartitionId, RangeInclusive<Slot>)],
) -> Vec<Change> {
    let mut changes = dirty::teardown(store, partition, children);
    for (child, _) in children {
        changes.extend(watermarks::inherit(store, partition, *child));
    }
    if children.is_empty() {
        changes.push(watermarks::removal(partition));
    }
    changes
}
