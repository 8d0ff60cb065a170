//! What the nodes report about themselves. None of it is stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_core::codec::DecodeError;
use kvorum_core::layout::{Assignment, ReplicaProgress};
use kvorum_core::{KeyspaceId, NodeId, PartitionId};

use crate::codec::{Codec, struct_codec};
use crate::metadata::NodeInfo;

/// One node's view of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    /// The latest report of each connected member, including this node.
    pub reports: BTreeMap<NodeId, Arc<NodeReport>>,
}

/// The state of one node. It is sent once everything that it describes is durable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// The metadata version that it runs.
    pub version: u64,
    /// Its settings.
    pub info: NodeInfo,
    /// The members that it is not connected to.
    pub unreachable: Vec<NodeId>,
    /// The size of its live records.
    pub used_bytes: u64,
    /// How much more it can store.
    pub free_bytes: u64,
    /// The largest commit that its log takes, which limits the metadata; zero if unknown.
    pub max_commit_bytes: u64,
    /// Not used; the wire format has it.
    pub reserved: Vec<(KeyspaceId, u64)>,
    /// Its replicas.
    pub replicas: BTreeMap<PartitionId, ReplicaReport>,
    /// Whether it encrypts its data at rest.
    pub encrypted: bool,
    /// The unreachable members to which this process has never been connected. They may not know it.
    pub never_met: Vec<NodeId>,
}

/// The state of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    /// How far it has carried out its assignment.
    pub progress: ReplicaProgress,
    /// It lacks data or a vote, and counts in no quorum.
    pub rebuilding: bool,
    /// It acknowledges no Raft entries until it has a snapshot, although it may vote.
    pub awaits_snapshot: bool,
    /// Its term, if it leads.
    pub leads: Option<u64>,
    /// Its live keys.
    pub keys: u64,
    /// An estimate of their size.
    pub bytes: u64,
    /// Requests per second, if it leads.
    pub load: u64,
}

impl ClusterView {
    /// The node that claims to lead a partition in the highest term.
    #[must_use]
    pub fn leader(&self, partition: PartitionId) -> Option<NodeId> {
        let claims = self
            .reports
            .iter()
            .filter_map(|(node, report)| Some((report.replicas.get(&partition)?.leads?, *node)));
        claims.max().map(|(_, node)| node)
    }

    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        self.reports.contains_key(&node)
    }

    /// The report of a replica, unless it describes an earlier replica on the same node.
    pub(crate) fn replica(
        &self,
        partition: PartitionId,
        assignment: &Assignment,
        node: NodeId,
    ) -> Option<&ReplicaReport> {
        let report = self.reports.get(&node).filter(|one| one.version >= assignment.since(node))?;
        report.replicas.get(&partition)
    }
}

impl NodeReport {
    /// The wire format.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.put(&mut out);
        self.info.region.put(&mut out);
        self.encrypted.put(&mut out);
        let awaiting = self.replicas.iter().filter(|(_, replica)| replica.awaits_snapshot);
        awaiting.map(|(partition, _)| *partition).collect::<Vec<_>>().put(&mut out);
        // Reserved.
        0_u16.put(&mut out);
        self.never_met.put(&mut out);
        out.freeze()
    }

    /// Reads [`NodeReport::encode`]. Ignores fields that later releases append.
    pub fn decode(mut bytes: Bytes) -> Result<NodeReport, DecodeError> {
        let mut report = NodeReport::get(&mut bytes)?;
        report.info.region = String::get(&mut bytes)?;
        report.encrypted = bool::get(&mut bytes)?;
        for partition in Vec::<PartitionId>::get(&mut bytes)? {
            report.replicas.entry(partition).and_modify(|one| one.awaits_snapshot = true);
        }
        let _reserved = u16::get(&mut bytes)?;
        report.never_met = Vec::get(&mut bytes)?;
        Ok(report)
    }

    /// Whether it refuses new data, or is about to.
    pub(crate) const fn is_full(&self) -> bool {
        self.used_bytes > 0 && self.free_bytes == 0
    }

    /// The bytes that it can take and still keep `reserve_percent` of its capacity free; none if it
    /// has less than that reserve.
    pub(crate) fn room(&self, reserve_percent: u64) -> Option<u64> {
        match self.used_bytes.saturating_add(self.free_bytes) {
            // Not measured yet.
            0 => Some(u64::MAX),
            capacity => self.free_bytes.checked_sub(capacity.div_ceil(100) * reserve_percent),
        }
    }
}

struct_codec!(NodeReport: version, info, unreachable, used_bytes, free_bytes, max_commit_bytes,
    reserved, replicas; encrypted, never_met);
struct_codec!(ReplicaReport: progress, rebuilding, leads, keys, bytes, load; awaits_snapshot);
