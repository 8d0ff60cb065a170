//! The replicas of one partition, and the state of a move between two replica sets.

use crate::NodeId;

/// The nodes of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The layout version of the last change, other than a reordering; zero if there was none.
    pub version: u64,
    /// The replicas, preferred leader first.
    pub current: Vec<NodeId>,
    /// The replicas after the move in progress; empty without one.
    pub next: Vec<NodeId>,
    /// Nodes in neither set that must keep their replica until the move ends.
    pub leaving: Vec<NodeId>,
    /// The progress of the move.
    pub stage: MoveStage,
    /// Eventual replicas refuse coordinators whose assignment is older than this version. Of a strong
    /// partition: the version of the last completed move.
    pub fence: u64,
    /// The layout version at which each node was added. Initial replicas are not listed.
    pub joined: Vec<(NodeId, u64)>,
    /// The layout version at which a recovery last forced the replica set; zero if none did.
    pub forced: u64,
}

/// The stages of a move, in order. A strong partition only uses `Joint`; its log does the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MoveStage {
    /// No move.
    #[default]
    Stable,
    /// Reads and writes need a quorum of both sets.
    Joint,
    /// Coordinators from before `Joint` are fenced, and the next set copies from the current one.
    CatchUp,
    /// The next set has caught up, and scans use both sets.
    Swap,
    /// Coordinators from before `Swap` are fenced.
    Fenced,
    /// The next set has become current. Leaving nodes hand over what only they hold.
    Cleanup,
}

/// What a replica tells the control plane. It is sent only once it is durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The newest [`Assignment::version`] whose work is complete. Strong: the group has committed
    /// exactly its target as voters. Eventual: this replica has done its part of the stage.
    pub done: u64,
    /// Term and index of the last Raft entry, to rank the survivors of a lost majority.
    pub last: (u64, u64),
}

impl Assignment {
    /// The initial replicas of a new partition.
    #[must_use]
    pub fn initial(current: Vec<NodeId>) -> Assignment {
        Assignment { current, ..Assignment::default() }
    }

    /// The replicas once the move in progress, if any, has ended.
    #[must_use]
    pub fn target(&self) -> &[NodeId] {
        if self.next.is_empty() { &self.current } else { &self.next }
    }

    /// Every node that runs a replica, each once, the current ones first.
    pub fn hosts(&self) -> impl Iterator<Item = NodeId> + Clone {
        let added = self.next.iter().filter(|node| !self.current.contains(node));
        self.current.iter().chain(added).chain(&self.leaving).copied()
    }

    /// Whether a node runs a replica.
    #[must_use]
    pub fn is_on(&self, node: NodeId) -> bool {
        self.hosts().any(|host| host == node)
    }

    /// The layout version at which a node was added; zero for an initial replica. If it changes, the
    /// node was removed and added again, and its old replica must not be used.
    #[must_use]
    pub fn since(&self, node: NodeId) -> u64 {
        self.joined.iter().find(|(one, _)| *one == node).map_or(0, |(_, version)| *version)
    }
}
