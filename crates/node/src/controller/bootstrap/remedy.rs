//! Suggests the settings that match a refused data directory.

use kvorum_cluster::bootstrap::Membership;
use kvorum_core::NodeId;

use super::addresses::Addresses;
use crate::options::Options;
use crate::start_error::Remedy;

/// The fix for a data directory whose cluster, node id or peers differ from the settings; `None` if
/// they agree.
pub(super) fn for_directory(
    options: &Options,
    found: &Membership,
    addresses: &Addresses,
) -> Option<Remedy> {
    if found.cluster != options.cluster {
        return Some(Remedy::set("start it in that cluster", "cluster", &found.cluster));
    }
    if found.node != options.id {
        return Some(Remedy::set("start it with its own node id", "node_num", &found.node));
    }
    let nodes = found.bootstrapped.layout.nodes();
    let mut listed: Vec<NodeId> = options.peers.iter().filter_map(|peer| peer.id).collect();
    listed.push(options.id);
    listed.sort_unstable();
    listed.dedup();
    if listed == nodes {
        return None;
    }
    let address = |&id: &NodeId| {
        let grpc = match id == options.id {
            true => options.advertised.grpc(),
            false => addresses.of(id, &options.peers).1.grpc(),
        };
        (!grpc.is_empty()).then(|| format!("{id}={grpc}"))
    };
    let peers: Option<Vec<String>> = nodes.iter().map(address).collect();
    Some(Remedy::set("start it with its original peers", "peers", &peers?.join(",")))
}
