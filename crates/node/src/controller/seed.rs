//! The member's side of `--join`: commits the new node, logs and audits the outcome.

use std::net::IpAddr;
use std::sync::Arc;

use kvorum_cluster::bootstrap::{Greeting, JoinRequest, JoinResponse, Refusal, RefusalKind};
use kvorum_control::{ClusterState, Command, NodeInfo};
use kvorum_core::{Error, NodeId};

use crate::announcement::Announcement;
use crate::handle::{Node, Shared};
use crate::protocol::NodeView;

/// Answers a request to join, given the result of checking it: the node's id if it has one already.
pub(super) async fn answer(
    shared: &Arc<Shared>,
    said: &Announcement,
    from: Option<IpAddr>,
    request: JoinRequest,
    checked: Result<Option<NodeId>, Refusal>,
) -> Greeting {
    let JoinRequest { node, name, log_id, zone, weight, bootstrapped, .. } = request;
    let address = said.advertised.grpc();
    let info = NodeInfo {
        name,
        address: address.clone(),
        // Its first report names it.
        region: String::new(),
        zone,
        weight,
        log_id,
        feature_levels: said.feature_levels,
    };
    let audit = |detail| {
        if let Some(record) = shared.join_audit.get() {
            record(from, detail);
        }
    };
    match admit(shared, checked, Command::Join(node, info)).await {
        Ok(response) => {
            if bootstrapped.is_none() {
                let detail = format!("node {} at {address} joined the cluster", response.node);
                tracing::info!("[CLUSTER] {detail}{}", response.notes);
                audit(detail);
            }
            Greeting::Joined(response)
        }
        Err(refusal) => {
            if refusal.kind.is_fatal() {
                let detail = format!("refused the join of {address}: {refusal}");
                tracing::warn!("[CLUSTER] {detail}");
                audit(detail);
            }
            Greeting::Refused(refusal)
        }
    }
}

async fn admit(
    shared: &Arc<Shared>,
    checked: Result<Option<NodeId>, Refusal>,
    command: Command,
) -> Result<JoinResponse, Refusal> {
    let mut node = checked?;
    let mut notes = Vec::new();
    if node.is_none() {
        let plan =
            Node::new(Arc::clone(shared)).administer(command, false).await.map_err(|error| {
                let kind = if matches!(error, Error::Invalid(_)) {
                    RefusalKind::OtherNode
                } else {
                    RefusalKind::Busy
                };
                Refusal { kind, reason: error.to_string() }
            })?;
        (node, notes) = (plan.node, plan.notes);
    }
    let listed = node
        .zip(shared.cluster())
        .filter(|(node, cluster)| cluster.metadata.nodes.contains_key(node));
    let (node, cluster) = listed.ok_or_else(|| Refusal {
        kind: RefusalKind::Behind,
        reason: "it does not serve yet".to_owned(),
    })?;
    Ok(JoinResponse {
        seed: shared.status().id,
        node,
        metadata: Arc::clone(&cluster.metadata),
        notes: with_advice(notes, &cluster),
    })
}

/// A repeated request has no plan, but needs the advice too.
fn with_advice(mut notes: Vec<String>, cluster: &ClusterState) -> String {
    if notes.is_empty() {
        notes = cluster.summary().advice;
    }
    notes.iter().flat_map(|note| ["; ", note]).collect()
}
