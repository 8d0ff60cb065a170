//! Compares the settings with the data directory, and suggests those that match it.

use kvorum_cluster::bootstrap::Membership;
use kvorum_control::Metadata;
use kvorum_core::{Layout, counted};

use crate::controller::replicas;
use crate::options::{Options, PeerAddress};
use crate::start_error::{Refusal, Remedy};

/// The fix for a data directory whose cluster or node id differs from the settings.
pub(super) fn for_directory(options: &Options, found: &Membership) -> Option<Remedy> {
    if found.cluster != options.cluster {
        return Some(Remedy::set("start it in that cluster", "cluster", &found.cluster));
    }
    (found.node != options.id)
        .then(|| Remedy::set("start it with its own node id", "node_num", &found.node))
}

/// Refuses a list of peers that names nodes which never were members: editing it adds no node.
pub(super) fn check_peers(peers: &[PeerAddress], metadata: &Metadata) -> Result<(), Refusal> {
    let is_member = |peer: &&PeerAddress| peer.id.is_none_or(|id| metadata.nodes.contains_key(&id));
    let advice = "add nodes with --join";
    if let Some(unknown) = peers.iter().find(|peer| !is_member(peer)) {
        let members: Vec<String> =
            peers.iter().filter(is_member).map(ToString::to_string).collect();
        let reason = format!(
            "the list of peers has {unknown}, which is not a member of the cluster; {advice}"
        );
        return Err(Refusal::from(reason).with(Remedy::set(
            "list only members",
            "peers",
            &members.join(","),
        )));
    }
    let listed = peers.len();
    let count = metadata.nodes.len();
    if listed <= count {
        return Ok(());
    }
    Err(format!(
        "the cluster has {}, but the list of peers has {listed}; {advice}",
        counted(count, "node")
    )
    .into())
}

/// The bootstrap-only settings that differ from a layout.
pub(super) fn differing(options: &Options, layout: &Layout) -> Vec<String> {
    let mut texts = Vec::new();
    let replication = replicas::replication(layout);
    if let Some(asked) =
        options.replication_factor.filter(|asked| usize::from(*asked) != replication)
    {
        texts.push(format!("a replication factor of {asked}; the cluster has {replication}"));
    }
    let default = layout.database(0);
    let mode = default.map(|keyspace| keyspace.mode);
    if let Some(asked) = options.default_mode.filter(|asked| Some(*asked) != mode) {
        texts.push(format!("a keyspace `default` that is {asked}; the cluster's is not"));
    }
    let partitions = default.map_or(0, |keyspace| layout.partitions(keyspace.id).count());
    if let Some(asked) =
        options.default_partitions.filter(|asked| usize::from(*asked) != partitions)
    {
        texts.push(format!("default_partitions is {asked}; `default` has {partitions}"));
    }
    texts
}
