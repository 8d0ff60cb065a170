//! What a command does, for the operator.

use std::sync::Arc;

use kvorum_core::layout::MoveStage;
use kvorum_core::{Layout, NodeId, PartitionId};

use crate::health::Health;
use crate::metadata::{Metadata, NodeState};
use crate::split;
use crate::view::ClusterView;

/// The result of a command, or of its dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The resulting metadata. Its version is unchanged if there is nothing to do.
    pub metadata: Arc<Metadata>,
    /// The id of a node that joins.
    pub node: Option<NodeId>,
    /// All moves that are left afterwards.
    pub moves: Vec<PlannedMove>,
    /// What a recovery may lose.
    pub losses: Vec<Loss>,
    /// What the command does, warnings and advice, one sentence each.
    pub notes: Vec<String>,
}

impl Plan {
    /// A plan that only installs `metadata`.
    #[must_use]
    pub const fn bare(metadata: Arc<Metadata>) -> Plan {
        Plan { metadata, node: None, moves: Vec::new(), losses: Vec::new(), notes: Vec::new() }
    }
}

/// A change of the replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The partition.
    pub partition: PartitionId,
    /// Its replicas now.
    pub from: Vec<NodeId>,
    /// Its replicas afterwards.
    pub to: Vec<NodeId>,
    /// An estimate of the bytes to copy.
    pub bytes: u64,
}

/// A partition that has lost its majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The partition.
    pub partition: PartitionId,
    /// The replicas that it continues from; none if all of its data is lost.
    pub sources: Vec<NodeId>,
    /// The keys on the best of them.
    pub keys: u64,
}

/// The running and the queued moves. `before` is the layout that the reports describe.
pub(crate) fn planned_moves(
    metadata: &Metadata,
    before: &Layout,
    view: &ClusterView,
) -> Vec<PlannedMove> {
    let mut moves = Vec::new();
    for (keyspace, partition, assignment) in metadata.partitions() {
        let to = match metadata.targets.get(&partition) {
            Some(target) => target.clone(),
            None if assignment.stage == MoveStage::Stable => continue,
            None => assignment.target().to_vec(),
        };
        let health = Health::new(view, partition, assignment);
        let placement = metadata.layout.placement(partition.placement);
        let size = placement.map_or(0, |own| health.estimated_bytes(before, own));
        let bytes = size.saturating_mul(health.added(&to).count() as u64);
        let keyspace = keyspace.name.clone();
        let from = assignment.current.clone();
        moves.push(PlannedMove { keyspace, partition, from, to, bytes });
    }
    moves
}

/// The commands that spread unsharded keyspaces over the nodes that they cannot use.
pub(crate) fn split_advice(metadata: &Metadata) -> Vec<String> {
    const NAMED: usize = 3;
    let nodes = metadata.nodes_in(&[NodeState::Joining, NodeState::Active]).count();
    let layout = &metadata.layout;
    let mut advice = layout.keyspaces().iter().filter_map(|keyspace| {
        let replication = usize::from(layout.placement(keyspace.placement)?.replication);
        let sharded =
            layout.is_sharded(keyspace.id) || metadata.splits.contains_key(&keyspace.placement);
        let name = &keyspace.name;
        let count = split::initial_partitions(keyspace.mode, nodes);
        (!sharded && replication < nodes && !keyspace.is_staging()).then(|| {
            format!(
                "keyspace {name} is unsharded and uses {replication} of {nodes} nodes; to spread \
                 it, run `kvorum keyspace split {name} --partitions {count}`"
            )
        })
    });
    let mut lines: Vec<String> = advice.by_ref().take(NAMED).collect();
    let others = advice.count();
    if others > 0 {
        lines.push(format!("further keyspaces that are unsharded: {others}"));
    }
    lines
}
