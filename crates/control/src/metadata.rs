//! The replicated description of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::codec::DecodeError;
use kvorum_core::{Layout, NodeId, PartitionId};

/// The key of the metadata in its Raft group, and of each node's local copy.
pub const METADATA_KEY: &[u8] = b"metadata";

/// One version of the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// A random id; zero until the first leader has assigned it.
    pub cluster_id: u128,
    /// The newest formats and messages that nodes may use.
    pub feature_level: u16,
    /// Keyspaces and partitions. Its version is that of the metadata.
    pub layout: Arc<Layout>,
    /// All nodes, including removed ones, whose ids are never reused.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// The planned replica sets of the partitions that have not reached them.
    pub targets: BTreeMap<PartitionId, Vec<NodeId>>,
    /// The replication factor of a new keyspace.
    pub default_replication: u8,
    /// The next keyspace id.
    pub next_keyspace: u32,
    /// The next placement id.
    pub next_placement: u16,
    /// The nodes and log ids that the last recovery kept.
    pub survivors: Vec<(NodeId, u128)>,
    /// Users, roles and revocations, in the encoding of the auth crate.
    pub access: Bytes,
}

/// A node of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeRecord {
    /// Its place in the life cycle.
    pub state: NodeState,
    /// Its settings as last reported.
    pub info: NodeInfo,
}

/// The life cycle of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeState {
    /// Admitted, but it has not reported yet.
    Joining,
    /// Takes its share of the replicas.
    #[default]
    Active,
    /// Gives up its replicas and takes no new ones.
    Draining,
    /// Down for longer than `evict_after`. It becomes active again when it returns.
    Evicted,
    /// As `Draining`, and is removed once it has no replica.
    Removing,
    /// No longer a member; refused if it returns.
    Removed,
}

/// The settings of a node that the cluster needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeInfo {
    /// Its name.
    pub name: String,
    /// Its gRPC address, `host:port`; empty until it has reported.
    pub address: String,
    /// Its failure domain; empty if none is set.
    pub zone: String,
    /// Its relative share of the replicas.
    pub weight: u32,
    /// The id of its log.
    pub log_id: u128,
    /// The lowest and highest feature level that its release supports.
    pub feature_levels: (u16, u16),
}

impl Metadata {
    /// The first version, which every node derives from the bootstrap layout.
    #[must_use]
    pub fn genesis(bootstrap: &Layout) -> Metadata {
        todo!()
    }

    /// Rises with every change. The upper bits are the recovery epoch.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.layout.version()
    }

    /// How often the cluster was recovered from a lost majority.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.version() >> 40
    }

    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        todo!()
    }

    /// Reads [`Metadata::encode`].
    pub fn decode(bytes: Bytes) -> Result<Metadata, DecodeError> {
        drop(bytes);
        todo!()
    }
}
