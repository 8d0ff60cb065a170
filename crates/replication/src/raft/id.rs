//! Replica ids and their mapping to Raft ids.

use kvorum_core::NodeId;

/// A replica's node and its generation on that node.
///
/// **Invariant:** the id of a replica that lost durable state is never reused. Its replacement has
/// another generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ReplicaId {
    node: NodeId,
    generation: u32,
}

impl ReplicaId {
    /// The replica of generation `generation` on a node; zero is the one the group began with.
    pub(crate) const fn new(node: NodeId, generation: u32) -> ReplicaId {
        ReplicaId { node, generation }
    }

    /// Decodes a Raft id; `None` if it is invalid.
    pub(crate) fn from_raft(raft: u64) -> Option<ReplicaId> {
        let node = u32::try_from(raft & u64::from(u32::MAX)).ok().and_then(NodeId::new)?;
        Some(ReplicaId { node, generation: u32::try_from(raft >> 32).ok()? })
    }

    /// The node of a Raft id.
    pub(crate) fn node_of(raft: u64) -> Option<NodeId> {
        ReplicaId::from_raft(raft).map(ReplicaId::node)
    }

    /// The Raft id; never zero.
    pub(crate) fn raft(self) -> u64 {
        u64::from(self.generation) << 32 | u64::from(self.node.get())
    }

    /// Its node.
    pub(crate) const fn node(self) -> NodeId {
        self.node
    }

    /// Its generation.
    pub(crate) const fn generation(self) -> u32 {
        self.generation
    }
}
