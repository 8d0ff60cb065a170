//! Discovery of further endpoints, so that a transfer outlasts the node that it began with.

use std::time::Duration;

use futures::future::join_all;
use kvorum_client::{Client, Options};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A client that also uses those members of the cluster that answer at their advertised addresses.
///
/// # Errors
/// If the cluster does not answer.
pub async fn with_members(client: &Client) -> Result<Client, crate::Error> {
    let status = client.cluster_status(false).await?;
    let mut options = client.options().clone();
    // An explicit scheme holds for the members too.
    let scheme = options.endpoints.first().and_then(|first| first.split_once("://"));
    let scheme = scheme.map(|(scheme, _)| format!("{scheme}://")).unwrap_or_default();
    let probe = async |address: String| {
        let endpoints = vec![address.clone()];
        let options =
            Options { endpoints, timeout: PROBE_TIMEOUT, retries_per_ten: 0, ..options.clone() };
        let answer = Client::new(options).ok()?.cluster_status(false).await.ok()?;
        // Behind a NAT the address may belong to another cluster.
        (answer.cluster_id == status.cluster_id).then_some(address)
    };
    let members = status.nodes.iter().filter(|node| node.up && !node.address.is_empty());
    let addresses = members.map(|node| format!("{scheme}{}", node.address));
    let unknown = addresses.filter(|address| !options.endpoints.contains(address));
    let reachable = join_all(unknown.map(&probe)).await;
    options.endpoints.extend(reachable.into_iter().flatten());
    Ok(Client::new(options)?)
}
