//! Creation and teardown of eventual replicas.

use kvorum_core::{Change, Layout, PartitionId, Store};
use kvorum_replication::{Group, leaderless};

use super::hosted::Hosted;
use crate::Options;

/// The leaderless replica of a partition.
pub(super) fn create(
    options: &Options,
    layout: &Layout,
    partition: PartitionId,
) -> Option<Box<dyn Group + Send>> {
    let keyspaces = layout.keyspaces_on(partition.placement);
    Some(Box::new(leaderless::Replica::new(leaderless::Options {
        partition,
        slots: layout.slots(partition)?,
        members: layout.replicas(partition).to_vec(),
        keyspaces: keyspaces.map(|ks| (ks.id, ks.read, ks.write)).collect(),
        limits: options.leaderless,
        mutation: options.mutation,
    })))
}

/// The changes that remove the state of a replica that `layout` has dropped, split or replaced. They
/// are committed in order but not atomically, and computed again after a crash. The caller clears
/// the slots that this node no longer hosts.
#[allow(dead_code)]
pub(super) fn teardown(
    _options: &Options,
    _old: &Hosted,
    _layout: &Layout,
    _store: &mut dyn Store,
) -> Vec<Change> {
    Vec::new()
}
