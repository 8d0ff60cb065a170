//! Detects that this node runs at the address of a member of another cluster.
//!
//! Members keep greeting a member that is down. Such a Hello proves little, since its sender may only
//! have a wrong list of peers. So the sender is asked for its metadata: it has a *claim* if that
//! lists a member at this node's address.

use std::collections::BTreeMap;

use kvorum_cluster::bootstrap::Hello;
use kvorum_control::Metadata;
use kvorum_core::NodeId;

use crate::options::{Advertised, Options};
use crate::start_error::{Refusal, Remedy};

/// The last check of each caller, by its node id.
#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<NodeId, Check>);

#[derive(Debug)]
struct Check {
    process: u64,
    metadata_version: u64,
    /// The id of the caller's cluster, if it has a claim.
    claimed_for: Option<u128>,
}

/// The kinds of cluster that claims can stop. An established one of several nodes is not among them.
#[derive(Clone, Copy, Debug)]
pub(super) enum OwnCluster {
    /// A single node that this process bootstrapped.
    NewNode,
    /// A single node that started on its data.
    EstablishedNode,
    /// Several nodes, bootstrapped while this process ran.
    NewCluster,
    /// A single node that was given another cluster name, which suggests that it is meant to be apart.
    NamedNode,
}

impl Claims {
    /// Whether asking the sender for its metadata again would show nothing new.
    pub(super) fn is_checked(&self, hello: &Hello) -> bool {
        self.0.get(&hello.node).is_some_and(|check| {
            check.process == hello.mark.nonce && check.metadata_version == hello.version
        })
    }

    /// Counts a caller's claim for the `member` at this address, if it has one. Returns that member
    /// if this node must stop.
    ///
    /// Addresses get reused and stale nodes get started, so how many claims it takes depends on how
    /// established the own cluster is.
    pub(super) fn check(
        &mut self,
        caller: &Hello,
        theirs: &Metadata,
        member: Option<NodeId>,
        own: OwnCluster,
    ) -> Option<NodeId> {
        let claimed_for = member.map(|_| theirs.cluster_id);
        let check =
            Check { process: caller.mark.nonce, metadata_version: caller.version, claimed_for };
        self.0.insert(caller.node, check);
        let callers = self.0.values().filter(|check| check.claimed_for == claimed_for).count();
        let members = theirs.layout.nodes().len();
        member.filter(|_| match own {
            OwnCluster::NewNode => true,
            OwnCluster::EstablishedNode => 2 * callers >= members,
            OwnCluster::NewCluster | OwnCluster::NamedNode => 2 * callers > members,
        })
    }
}

/// The member that the metadata lists at an address.
pub(super) fn member_at(metadata: &Metadata, address: &Advertised) -> Option<NodeId> {
    let address = address.grpc();
    let is_there = |node: &NodeId| {
        metadata.nodes.get(node).is_some_and(|record| record.info.address == address)
    };
    metadata.layout.nodes().iter().copied().find(is_there)
}

/// Describes a caller's claim.
pub(super) fn describe(caller: &Hello, from: &Advertised, member: NodeId) -> String {
    format!(
        "node {} of the cluster {:?} at {} expects its member {member} at this address",
        caller.node,
        caller.cluster,
        from.grpc()
    )
}

/// The refusal of a blank node whose id or cluster name is not the member's.
pub(super) fn refuse_blank(
    options: &Options,
    caller: &Hello,
    from: &Advertised,
    member: NodeId,
) -> Refusal {
    let reason = format!(
        "{}, so this node does not bootstrap a new cluster here; for a new one, choose other ports \
         or remove node {member} from that cluster",
        describe(caller, from, member)
    );
    let mut remedy = Remedy::set("or rejoin as that member", "join", &from.grpc());
    if caller.cluster != options.cluster {
        remedy.instead.push(("cluster", caller.cluster.clone()));
    }
    // Without a configured id, the join finds it by the address, and `data_dir` has its old default.
    if !options.id_is_default {
        remedy.instead.push(("node_num", member.to_string()));
    }
    if !options.peers.is_empty() {
        remedy.instead.push(("peers", String::new()));
    }
    Refusal::from(reason).with(remedy)
}

/// Why a node with a cluster of its own stops.
pub(super) fn displaces(caller: &Hello, from: &Advertised, member: NodeId) -> String {
    format!(
        "{}, but this data directory holds another cluster, and what was written to it is not in \
         that one; to rejoin, start this node on the member's data directory, or on an empty one \
         with --join {} --node-num {member}",
        describe(caller, from, member),
        from.grpc()
    )
}
