//! Administrative commands and their plans.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{Consistency, Mode, NodeId, Outcome, PartitionId};

use crate::metadata::{Metadata, NodeInfo};
use crate::policy::Policy;
use crate::view::ClusterView;

/// A change of the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Changes nothing, and returns the committed metadata.
    Read,
    /// Adds a node under the given or the next free id. A repeat with the same log id changes nothing.
    Join(Option<NodeId>, NodeInfo),
    /// Moves all replicas off a node.
    Drain(NodeId),
    /// Lets a drained node take replicas again.
    Undrain(NodeId),
    /// Drains a node, running or not, and removes it for good.
    Remove(NodeId),
    /// Removes the first node and gives its replicas to the second, or else to the emptiest.
    Replace(NodeId, Option<NodeId>),
    /// Plans the placement again.
    Rebalance,
    /// Creates a keyspace with a name.
    CreateKeyspace(String, KeyspaceSpec),
    /// Creates an unsharded strong keyspace for a Redis database, unless the number is assigned.
    CreateDatabase(u16),
    /// Changes the given settings of a keyspace.
    AlterKeyspace(String, KeyspaceSpec),
    /// Splits a keyspace into this many partitions.
    SplitKeyspace(String, u16),
    /// Deletes a keyspace and its data.
    DropKeyspace(String),
    /// Raises the feature level to the highest that all nodes support.
    Upgrade,
    /// Replaces [`Metadata::access`] if it is unchanged; [`Plan::metadata`] shows the outcome.
    SetAccess {
        /// The value that was edited.
        expected: Bytes,
        /// Its replacement.
        new: Bytes,
    },
    /// Continues with the reachable nodes after the loss of a majority. It needs no quorum.
    Recover,
}

/// Settings of a keyspace; absent ones take their default or stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceSpec {
    /// The replication mode.
    pub mode: Option<Mode>,
    /// The replication factor.
    pub replication: Option<u8>,
    /// The number of partitions.
    pub partitions: Option<u16>,
    /// The default level of reads.
    pub read: Option<Consistency>,
    /// The default level of writes.
    pub write: Option<Consistency>,
    /// The Redis database number, or none.
    pub database: Option<Option<u16>>,
}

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

/// Plans a command.
///
/// # Errors
/// Why it is impossible.
pub fn apply(
    metadata: &Arc<Metadata>,
    view: &ClusterView,
    policy: &Policy,
    command: &Command,
) -> Outcome<Plan> {
    todo!()
}
