//! The progress and safety of the cluster, for operators.

use std::sync::Arc;

use kvorum_core::NodeId;
use kvorum_core::layout::MoveStage;

use crate::command::PlannedMove;
use crate::metadata::Metadata;
use crate::view::ClusterView;

/// The cluster as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterState {
    /// Its copy of the metadata.
    pub metadata: Arc<Metadata>,
    /// The reports of the nodes.
    pub view: ClusterView,
}

/// How far the cluster is from its target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Why it is not settled; empty once the layout equals its target and nothing is under-replicated.
    pub waiting_for: Vec<String>,
    /// The running and the queued moves.
    pub moves: Vec<MoveStatus>,
    /// Partitions with a replica that is unreachable or rebuilding.
    pub under_replicated: usize,
    /// Advice, such as the command that spreads an unsharded keyspace over unused nodes.
    pub advice: Vec<String>,
}

/// The progress of a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveStatus {
    /// The move.
    pub planned: PlannedMove,
    /// `Stable` while it is queued.
    pub stage: MoveStage,
    /// An estimate of the bytes copied.
    pub copied_bytes: u64,
    /// Why it cannot proceed.
    pub blocked: Option<String>,
}

impl ClusterState {
    /// Compares the cluster with its target.
    #[must_use]
    pub fn summary(&self) -> Summary {
        todo!()
    }

    /// Checks that every partition keeps its quorum without a node.
    ///
    /// # Errors
    /// Why a stop is unsafe.
    pub fn can_stop(&self, node: NodeId) -> Result<(), String> {
        todo!()
    }
}
