//! Waits for the other nodes to adopt a change of the metadata.

use std::time::Duration;

use kvorum_control::{ClusterState, Fence};
use kvorum_core::{Error, Outcome};
use tokio::time::{Instant, sleep};

use crate::protocol::NodeView;

/// How long a reply waits for the other nodes to adopt a change, and how often it looks.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(2);

/// Waits until no node can execute a request that was built before one of these fences.
///
/// # Errors
/// [`Error::Unconfirmed`] if that takes too long.
pub async fn await_fences(node: &(dyn NodeView + Sync), fences: &[Fence]) -> Outcome<()> {
    propagate(node).await;
    let are_established = |cluster: &ClusterState| {
        fences.iter().all(|fence| fence.is_established(&cluster.metadata, &cluster.view))
    };
    if !wait_for(node, are_established).await {
        return Err(Error::Unconfirmed(
            "a partition has no leader and majority that know of it".to_owned(),
        ));
    }
    sleep(Fence::GRACE).await;
    Ok(())
}

/// Waits until the reachable nodes run this node's metadata, since the client may use any of them next.
pub async fn propagate(node: &(dyn NodeView + Sync)) {
    let version = node.layout().map_or(0, |layout| layout.version());
    wait_for(node, |cluster| cluster.view.reports.values().all(|report| report.version >= version))
        .await;
}

/// Returns false if the reports do not meet a condition in time.
async fn wait_for(node: &(dyn NodeView + Sync), holds: impl Fn(&ClusterState) -> bool) -> bool {
    let deadline = Instant::now() + PROPAGATION_TIMEOUT;
    while node.cluster().is_some_and(|cluster| !holds(&cluster)) {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL).await;
    }
    true
}
