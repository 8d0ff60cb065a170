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
}

impl Roles {
    pub(super) fn reported(cluster: &ClusterState) -> Roles {
        let (mut roles, visible) = (Roles::default(), placements(&cluster.metadata.layout));
        for (&node, report) in &cluster.view.reports {
            for (&partition, replica) in
                report.replicas.iter().filter(|(id, _)| visible.contains(&id.placement))
            {
                if let Some(term) = replica.leads {
                    let claim = roles.leaders.entry(partition).or_insert((term, node));
                    *claim = (term, node).max(*claim);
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

    /// The replicas that have lost data. The children of a running split only wait for their parent.
    pub(super) fn rebuilding(&self, me: NodeId, shard: &Shard) -> Vec<(PartitionId, NodeId)> {
        let (layout, visible) = (shard.layout(), placements(shard.layout()));
        let parent = |id: &PartitionId| layout.placement(layout.placement(id.placement)?.parent?);
        let others = self.rebuilding.iter().copied().filter(|(_, node)| *node != me);
        let mut all: Vec<_> =
            others.chain(shard.rebuilding().into_iter().map(|id| (id, me))).collect();
        all.retain(|(id, _)| visible.contains(&id.placement) && parent(id).is_none());
        all.sort_unstable();
        all
    }
}

fn placements(layout: &Layout) -> BTreeSet<u16> {
    layout.keyspaces().iter().map(|keyspace| keyspace.placement).collect()
}

/// The replicas per key of the first keyspace, `default`.
pub(super) fn replication(layout: &Layout) -> usize {
    let first =
        layout.keyspaces().first().and_then(|keyspace| layout.partitions(keyspace.id).next());
    first.map_or(0, |partition| layout.replicas(partition).len())
}
