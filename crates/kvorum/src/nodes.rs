//! Clients for every node of a cluster, for commands that query each one.

use kvorum_client::{Client, ClusterStatus, Error, NodeInfo};

/// The nodes that the cluster of `client` has, each with a client of its own; nothing for a node
/// whose address nobody knows.
///
/// # Errors
/// If no node answers.
pub async fn each(client: &Client) -> Result<Vec<(NodeInfo, Option<Client>)>, Error> {
    let own_client = |node: NodeInfo| {
        let mut options = client.options().clone();
        options.endpoints = vec![node.grpc.clone()];
        options.retries_per_ten = 0;
        let own = Client::new(options).ok();
        (node, own)
    };
    Ok(client.nodes().await?.into_iter().map(own_client).collect())
}

/// [`each`], without the drained and evicted nodes that are down.
///
/// # Errors
/// If no node answers.
pub async fn in_service(client: &Client) -> Result<Vec<(NodeInfo, Option<Client>)>, Error> {
    let mut nodes = each(client).await?;
    let members = cluster_status(client).await.unwrap_or_default().nodes;
    nodes.retain(|(node, _)| node.up || !members.iter().any(|one| one.id == node.id && one.vacant));
    Ok(nodes)
}

/// The answer of the first endpoint that has metadata. Retries would only delay the command.
pub async fn cluster_status(client: &Client) -> Option<ClusterStatus> {
    for endpoint in &client.options().endpoints {
        let mut options = client.options().clone();
        (options.endpoints, options.retries_per_ten) = (vec![endpoint.clone()], 0);
        if let Ok(status) = Client::new(options).ok()?.cluster_status(false).await {
            return Some(status);
        }
    }
    None
}
