//! Creation and teardown of eventual replicas.

use kvorum_core::{Change, Layout, PartitionId, Slot, Store};
use kvorum_replication::{Group, leaderless};

use super::hosted::{Hosted, survives};
use crate::Options;

/// The leaderless replica of a partition.
pub(super) fn create(
    options: &Options,
    layout: &Layout,
    partition: PartitionId,
) -> Option<Box<dyn Group>> {
    let options = leaderless::Options::new(
        layout,
        partition,
        options.me,
        options.leaderless,
        options.leaderless_mutation,
    )?;
    Some(Box::new(leaderless::Replica::new(options)))
}

/// The changes that remove the state of a replica that `layout` has dropped, split or replaced. They
/// are committed in order but not atomically, and computed again after a crash. The caller clears
/// the slots that this node no longer hosts.
pub(super) fn teardown(
    options: &Options,
    old: &Hosted,
    layout: &Layout,
    store: &mut dyn Store,
) -> Vec<Change> {
    let keyspace = old.keyspace;
    let mut changes = Vec::new();
    let mut children = Vec::new();
    let mut next = Some(*old.slots.start());
    while let Some(first) = next.filter(|slot| old.slots.contains(slot))
        && let Some(partition) = layout.partition_of(keyspace, first)
        && let Some(slots) = layout.slots(partition)
    {
        let last = *slots.end();
        if survives(layout, partition, options.me, old.since) {
            children.push((partition, slots));
        } else {
            if partition != old.partition {
                // An interrupted teardown may have made it a child already.
                changes.extend(leaderless::teardown(store, partition, &[]));
            }
            if layout.assignment(partition).is_some_and(|one| one.is_on(options.me)) {
                // Removed and added again: the others may have purged tombstones in between.
                changes.push(Change::Clear { keyspace, first, last });
            }
        }
        next = Slot::new(last.get() + 1);
    }
    changes.extend(leaderless::teardown(store, old.partition, &children));
    changes
}
