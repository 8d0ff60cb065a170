//! The rules by which the metadata excludes a node for good.

use kvorum_control::{Metadata, NodeState};
use kvorum_core::NodeId;

use super::hello::{Refusal, RefusalKind};

const ADVICE: &str =
    "to use this machine again, start it with --join, an empty data directory and no node_num";

/// Checks that a release supports the cluster's feature level.
///
/// # Errors
/// [`RefusalKind::OtherRelease`] if it does not.
pub fn check_feature_level(
    metadata: &Metadata,
    (lowest, highest): (u16, u16),
) -> Result<(), Refusal> {
    let level = metadata.feature_level;
    let advice = if highest < level {
        "install a newer release"
    } else if level < lowest {
        "run `kvorum cluster upgrade` on the previous release first"
    } else {
        return Ok(());
    };
    let reason = format!(
        "the cluster has feature level {level}, but this release supports {lowest} to {highest}: {advice}"
    );
    Err(Refusal { kind: RefusalKind::OtherRelease, reason })
}

pub(super) fn check_not_removed(metadata: &Metadata, node: NodeId) -> Result<(), Refusal> {
    if metadata.nodes.get(&node).is_none_or(|record| record.state != NodeState::Removed) {
        return Ok(());
    }
    let reason = format!("node {node} was removed from the cluster; {ADVICE}");
    Err(Refusal { kind: RefusalKind::Removed, reason })
}

/// A log from before a recovery that did not include it may hold a diverged history.
pub(super) fn check_survivor(
    metadata: &Metadata,
    node: NodeId,
    log_id: u128,
    epoch: u64,
) -> Result<(), Refusal> {
    if epoch >= metadata.epoch() || metadata.survivors.contains(&(node, log_id)) {
        return Ok(());
    }
    let reason = format!(
        "this data directory of node {node} was removed from the cluster by a recovery; it is kept but cannot \
         rejoin; {ADVICE}"
    );
    Err(Refusal { kind: RefusalKind::Removed, reason })
}
