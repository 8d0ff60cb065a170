//! The leaders and rebuilding replicas of the users' partitions, from the nodes' reports.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_control::ClusterState;
use kvorum_core::{Layout, NodeId, PartitionId};
use kvorum_shard::{Shard, Stats};

/// The roles of replicas. Neither the metadata group nor the parent of a split is included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Roles {
    /// The term and node of each leader.
    leaders: BTreeMap<PartitionId, (u64, NodeId)>,
    rebuilding: BTreeSet<(PartitionId, NodeId)>,
    awaiting_snapshot: BTreeSet<(PartitionId, NodeId)>,
}

impl Roles {
    pub(super) fn reported(cluster: &ClusterState) -> Roles {
        let mut roles = Roles::default();
        let visible = placements(&cluster.metadata.layout);
        for (&node, report) in &cluster.view.reports {
            for (&partition, replica) in
                report.replicas.iter().filter(|(id, _)| visible.contains(&id.placement))
            {
                if let Some(term) = replica.leads {
                    let claim = roles.leaders.entry(partition).or_insert((term, node));
                    *claim = (term, node).max(*claim);
                }
                if replica.awaits_snapshot {
                    roles.awaiting_snapshot.insert((partition, node));
                }
                if replica.rebuilding && cluster.metadata.layout.replicas(partition).contains(&node)
                {
                    roles.rebuilding.insert((partition, node));
                }
            }
        }
        roles
    }

    /// The leaders. A local voter knows of a change before any report does.
    pub(super) fn leaders(
        &self,
        me: NodeId,
        layout: &Layout,
        stats: &Stats,
    ) -> Vec<(PartitionId, NodeId)> {
        let visible = placements(layout);
        let mut leaders: BTreeMap<_, _> =
            self.leaders.iter().map(|(id, (_, node))| (*id, Some(*node))).collect();
        let local = stats.groups.leaders.iter().filter(|(id, _)| {
            visible.contains(&id.placement) && layout.replicas(*id).contains(&me)
        });
        leaders.extend(local.copied());
        leaders.into_iter().filter_map(|(id, leader)| Some((id, leader?))).collect()
    }

    pub(super) fn awaiting_snapshot(&self) -> Vec<(PartitionId, NodeId)> {
        self.awaiting_snapshot.iter().copied().collect()
    }

    /// The replicas that have lost data.
    pub(super) fn rebuilding(&self, me: NodeId, shard: &Shard) -> Vec<(PartitionId, NodeId)> {
        let layout = shard.layout();
        let visible = placements(shard.layout());
        let others = self.rebuilding.iter().copied().filter(|(_, node)| *node != me);
        let mut all: Vec<_> =
            others.chain(shard.rebuilding().into_iter().map(|id| (id, me))).collect();
        all.retain(|(id, _)| visible.contains(&id.placement) && !is_splitting(layout, *id));
        all.sort_unstable();
        all
    }
}

/// The partitions that this node has left to rebuild. The metadata group counts only as the last one.
pub(super) fn left_to_rebuild(shard: &Shard) -> usize {
    let mut left = shard.rebuilding();
    left.retain(|id| !is_splitting(shard.layout(), *id));
    left.iter().filter(|id| **id != PartitionId::METADATA).count().max(left.len().min(1))
}

/// The children of a running split wait for their parent on all nodes at once, and have lost nothing.
fn is_splitting(layout: &Layout, partition: PartitionId) -> bool {
    layout.placement(partition.placement).and_then(|own| layout.placement(own.parent?)).is_some()
}

fn placements(layout: &Layout) -> BTreeSet<u16> {
    layout.keyspaces().iter().map(|keyspace| keyspace.placement).collect()
}

/// The replicas per key of the keyspace `default`.
pub(super) fn replication(layout: &Layout) -> usize {
    let first = layout.database(0).and_then(|keyspace| layout.partitions(keyspace.id).next());
    first.map_or(0, |partition| layout.replicas(partition).len())
}
