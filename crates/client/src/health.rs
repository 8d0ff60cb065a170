//! The state of a cluster's partitions.

use kvorum_proto::kvorum::v1;

use crate::error::Effect;
use crate::types::node_status;
use crate::{Client, Error, NodeStatus};

/// The state of all partitions of a cluster, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionHealth {
    /// All partitions.
    pub total: u32,
    /// Partitions with too few reachable voters for requests at the default consistency.
    pub unavailable: u32,
    /// Partitions with a replica that is unreachable or rebuilding, unavailable ones included.
    pub under_replicated: u32,
    /// Partitions that lost so many replicas that the survivors cannot rebuild them.
    pub quorum_lost: u32,
    /// Nodes that lost a replica of such a partition.
    pub unrecoverable_nodes: Vec<u32>,
    /// Nodes whose rebuild needs a node that is unreachable.
    pub stalled_nodes: Vec<u32>,
}

impl Client {
    /// [`Client::status`], with that node's view of the partitions once it has joined its cluster.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn health(&self) -> Result<(NodeStatus, Option<PartitionHealth>), Error> {
        let answer = self
            .run(Effect::Reads, async |attempt| attempt.admin().status(v1::StatusRequest {}).await);
        let mut status = answer.await?;
        let partitions = status.partitions.take().map(|health| PartitionHealth {
            total: health.total,
            unavailable: health.unavailable,
            under_replicated: health.under_replicated,
            quorum_lost: health.quorum_lost,
            unrecoverable_nodes: health.unrecoverable_nodes,
            stalled_nodes: health.stalled_nodes,
        });
        Ok((node_status(status), partitions))
    }

    /// The nodes that have no cluster secret in common with the node that happens to be asked.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn nodes_with_other_secret(&self) -> Result<Vec<u32>, Error> {
        let answer = self
            .run(Effect::Reads, async |attempt| attempt.admin().status(v1::StatusRequest {}).await);
        Ok(answer.await?.nodes_with_other_secret)
    }

    /// Whether the node that happens to be asked does not serve because a peer speaks another version
    /// of the peer protocol.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn has_protocol_mismatch(&self) -> Result<bool, Error> {
        let answer = self
            .run(Effect::Reads, async |attempt| attempt.admin().status(v1::StatusRequest {}).await);
        Ok(answer.await?.protocol_mismatch)
    }
}
