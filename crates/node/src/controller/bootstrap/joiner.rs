//! Compares a blank node that asks to join with the members.

use kvorum_cluster::bootstrap::{JoinRequest, Refusal, RefusalKind};
use kvorum_control::{Metadata, NodeState};
use kvorum_core::NodeId;

use crate::announcement::Announcement;
use crate::options::Options;

/// A segment of this size takes the largest Raft entry.
const AMPLE_SEGMENT: u64 = 64 << 20;

/// Refuses a node that would bypass authentication, could not gossip, or could not store what this
/// one commits.
pub(super) fn check_settings(
    own: &Options,
    said: &Announcement,
    request: &JoinRequest,
) -> Result<(), Refusal> {
    let needed = own.segment_bytes.min(AMPLE_SEGMENT.max(8 * own.max_value as u64));
    let reason = if own.requires_auth && !request.requires_auth {
        "the cluster requires authentication: start this node with auth=required; it receives the \
         users from the cluster"
            .to_owned()
    } else if said.has_other_secret(own) {
        format!(
            "the cluster_secret of this node differs from that of node {}: set the same on all",
            own.id
        )
    } else if request.segment_bytes < needed {
        format!(
            "this node could not store the cluster's largest writes: set segment_size to at least \
             {}KiB",
            needed.div_ceil(1024)
        )
    } else {
        return Ok(());
    };
    Err(Refusal { kind: RefusalKind::OtherSettings, reason })
}

/// The member that the node was before it lost its disk: the one with its address and name.
pub(super) fn predecessor(
    metadata: &Metadata,
    said: &Announcement,
    request: &JoinRequest,
) -> Option<NodeId> {
    if metadata.nodes.values().any(|record| record.info.log_id == request.log_id) {
        return None;
    }
    let address = said.advertised.grpc();
    let found = metadata.nodes.iter().rev().find(|(node, record)| {
        let name = &record.info.name;
        !matches!(record.state, NodeState::Removing | NodeState::Removed)
            && record.info.address == address
            && (*name == request.name || request.name.is_empty() && *name == format!("node-{node}"))
    });
    found.map(|(node, _)| *node)
}
