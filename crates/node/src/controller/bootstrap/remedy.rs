//! Which settings go with a data directory that was refused.

use kvorum_cluster::bootstrap::Membership;
use kvorum_core::NodeId;

use super::addresses::Addresses;
use crate::options::Options;
use crate::refusal::Remedy;

/// What lets a node start whose data directory names another cluster, another node or other peers than
/// its settings do; nothing if they agree.
pub(super) fn for_directory(
    options: &Options,
    found: &Membership,
    addresses: &Addresses,
) -> Option<Remedy> {
    if found.cluster != options.cluster {
        return Some(Remedy::set("start it in that cluster", "cluster", &found.cluster));
    }
    if found.node != options.id {
        return Some(Remedy::set("start it as the node that it is", "node_num", &found.node));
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
    Some(Remedy::set("give it the nodes that it knows", "peers", &peers?.join(",")))
}
