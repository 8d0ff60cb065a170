//! Creation and teardown of strong replicas.

use kvorum_core::{Change, Layout, PartitionId, Store};
use kvorum_replication::{Group, raft};

use super::hosted::Hosted;
use crate::Options;

/// The Raft replica of a partition.
pub(super) fn create(
    options: &Options,
    layout: &Layout,
    partition: PartitionId,
) -> Option<Box<dyn Group>> {
    let place = u64::from(partition.placement) << 16 | u64::from(partition.number);
    let seed = options.seed ^ place.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let limits = options.raft.for_slots(&layout.slots(partition)?);
    let options =
        raft::Options::new(layout, partition, options.me, seed, limits, options.raft_mutation)?;
    Some(Box::new(raft::Replica::new(options)))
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
    raft::teardown(old.partition, &old.slots, old.keyspace, (options.me, old.since), layout, store)
}
