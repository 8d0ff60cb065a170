//! Address conflicts: this node runs at the address of a member of a cluster that it does not belong to,
//! or not yet. An empty node then rejoins as that member, and one with a new cluster of its own stops.
//!
//! Members keep greeting a member that is down. Such a Hello proves little, since its sender may only
//! have a wrong list of peers. So the sender is asked for its metadata, which must list a member at this
//! node's address.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_cluster::bootstrap::{Greeting, Hello, Name};
use kvorum_control::Metadata;
use kvorum_core::{Mono, NodeId};

use super::Discovery;
use crate::announcement::Announcement;
use crate::options::{Advertised, Options, PeerAddress};
use crate::removal;
use crate::start_error::{Refusal, Remedy, StartError};

/// What the senders of such Hellos have shown.
#[derive(Debug)]
pub(super) struct Conflicts {
    /// The last check of each sender, by its node id.
    checks: BTreeMap<NodeId, Check>,
    /// The data directory had no membership when this process started.
    started_blank: bool,
}

#[derive(Debug)]
struct Check {
    process: u64,
    metadata_version: u64,
    /// The id of the sender's cluster, if that has a member at this address.
    cluster: Option<u128>,
}

/// How many members of the other cluster it takes to stop this node. Addresses get reused and stale
/// nodes get started, so that depends on how established its own cluster is.
#[derive(Clone, Copy, Debug)]
enum Threshold {
    One,
    Half,
    Majority,
}

impl Conflicts {
    pub(super) const fn new(started_blank: bool) -> Conflicts {
        Conflicts { checks: BTreeMap::new(), started_blank }
    }

    /// Whether asking the sender for its metadata again would show nothing new.
    fn is_checked(&self, hello: &Hello) -> bool {
        self.checks.get(&hello.node).is_some_and(|check| {
            check.process == hello.mark.nonce && check.metadata_version == hello.version
        })
    }

    /// Counts a sender, and returns whether this node must stop.
    fn note(
        &mut self,
        sender: &Hello,
        theirs: &Metadata,
        is_listed: bool,
        threshold: Threshold,
    ) -> bool {
        let cluster = is_listed.then_some(theirs.cluster_id);
        let check = Check { process: sender.mark.nonce, metadata_version: sender.version, cluster };
        self.checks.insert(sender.node, check);
        let senders = self.checks.values().filter(|check| check.cluster == cluster).count();
        let members = theirs.layout.nodes().len();
        is_listed
            && match threshold {
                Threshold::One => true,
                Threshold::Half => 2 * senders >= members,
                Threshold::Majority => 2 * senders > members,
            }
    }
}

impl Discovery {
    /// The greeting that asks a member of another cluster for its metadata, if that could make this
    /// node rejoin or stop. A name changes nothing at its receiver.
    pub(crate) fn inquiry(&self, hello: &Hello) -> Option<Greeting> {
        let may_stop = self.threshold(hello).is_some() && !self.conflicts.is_checked(hello);
        // Any id will do but the receiver's, which it would refuse as a duplicate.
        let node = NodeId::new(hello.node.get() % 2 + 1)?;
        let name = Name { cluster: hello.cluster.clone(), node, nonce: self.candidate().nonce };
        (self.is_empty_node() || may_stop).then_some(Greeting::Name(name))
    }

    /// The address that the response to [`Discovery::inquiry`] lists for the member that was greeted,
    /// if it is spelled differently from this node's. It may still lead here, under another host name.
    pub(crate) fn possible_alias(&self, hello: &Hello, said: &Announcement) -> Option<PeerAddress> {
        let theirs = hello_in(said)?.metadata?;
        let listed = &theirs.nodes.get(&hello.to?)?.info.address;
        let differs = *listed != self.options.advertised.grpc() && !self.is_empty_node();
        PeerAddress::parse_list(listed).ok()?.pop().filter(|_| differs)
    }

    /// The greeting by which this process recognizes itself at another address.
    pub(crate) fn self_greeting(&self) -> Greeting {
        Greeting::Name(self.name())
    }

    /// Whether a response is this process's own.
    pub(crate) fn is_own(&self, said: &Announcement) -> bool {
        hello_in(said).is_some_and(|hello| hello.mark.nonce == self.candidate().nonce)
    }

    /// Handles the response to [`Discovery::inquiry`]. `is_alias` says that this process has answered
    /// at the [`Discovery::possible_alias`].
    pub(crate) fn inquired(
        &mut self,
        hello: &Hello,
        said: &Announcement,
        is_alias: bool,
        now: Mono,
    ) {
        let response = hello_in(said).filter(|response| response.mark.nonce == hello.mark.nonce);
        let Some(theirs) = response.and_then(|response| response.metadata) else { return };
        let listed = member_at(&theirs, &self.options.advertised).or(hello.to.filter(|_| is_alias));
        if self.is_empty_node() {
            if let Some(member) = hello.to.or(listed) {
                self.take_place_of(member, hello, said, theirs, now);
            }
        } else if let Some(threshold) = self.threshold(hello)
            && self.conflicts.note(hello, &theirs, listed.is_some(), threshold)
            && let Some(member) = listed
        {
            let reason = displaces(hello, &said.advertised, member);
            removal::mark_displaced(&self.options.data_dir, &reason);
            self.failure = Some(StartError::refused(reason));
        }
    }

    /// A blank node rejoins as the member that a sender expects, if it has that id and cluster name.
    fn take_place_of(
        &mut self,
        member: NodeId,
        sender: &Hello,
        said: &Announcement,
        metadata: Arc<Metadata>,
        now: Mono,
    ) {
        let me = self.candidate().node;
        if member == me && sender.cluster == self.candidate().cluster {
            self.addresses.note(sender.node, said);
            self.state.join(metadata, now);
        } else if self.peers.iter().all(|peer| peer.id == Some(me)) {
            // With peers it waits for them instead: two members may have swapped addresses.
            let refusal = refuse_blank(&self.options, sender, &said.advertised, member);
            self.failure = Some(StartError::Refused(refusal));
        }
    }

    /// `None` if the sender is of this node's cluster, or that is an established one of several nodes.
    fn threshold(&self, sender: &Hello) -> Option<Threshold> {
        let core = self.state.core()?;
        let me = self.candidate();
        let record = &core.membership()?.bootstrapped;
        if record.is_the_bootstrap_of(sender.bootstrapped.as_ref()?) {
            return None;
        }
        let is_new = self.conflicts.started_blank && record.log_of(me.node) == Some(me.log_id);
        // A name of its own suggests that it is meant to be apart. The default may be a forgotten flag.
        let is_named =
            ![sender.cluster.as_str(), Options::DEFAULT_CLUSTER].contains(&me.cluster.as_str());
        match (is_new, core.nodes().len()) {
            (_, 1) if is_named => Some(Threshold::Majority),
            (true, 1) => Some(Threshold::One),
            (true, _) => Some(Threshold::Majority),
            (false, 1) => Some(Threshold::Half),
            (false, _) => None,
        }
    }
}

fn hello_in(said: &Announcement) -> Option<Hello> {
    match Greeting::decode(said.body.clone()) {
        Ok(Greeting::Hello(hello)) => Some(*hello),
        _ => None,
    }
}

/// The member that the metadata lists at an address.
fn member_at(metadata: &Metadata, address: &Advertised) -> Option<NodeId> {
    let address = address.grpc();
    let is_there = |node: &NodeId| {
        metadata.nodes.get(node).is_some_and(|record| record.info.address == address)
    };
    metadata.layout.nodes().iter().copied().find(is_there)
}

/// Describes a conflict.
fn describe(sender: &Hello, from: &Advertised, member: NodeId) -> String {
    format!(
        "node {} of the cluster {:?} at {} expects its member {member} at this address",
        sender.node,
        sender.cluster,
        from.grpc()
    )
}

/// The refusal of a blank node whose id or cluster name is not the member's.
fn refuse_blank(options: &Options, sender: &Hello, from: &Advertised, member: NodeId) -> Refusal {
    let reason = format!(
        "{}, so this node does not bootstrap a new cluster here; for a new one, choose other ports \
         or remove node {member} from that cluster",
        describe(sender, from, member)
    );
    let mut remedy = Remedy::set("or rejoin as that member", "join", &from.grpc());
    if sender.cluster != options.cluster {
        remedy.instead.push(("cluster", sender.cluster.clone()));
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
fn displaces(sender: &Hello, from: &Advertised, member: NodeId) -> String {
    format!(
        "{}, but this data directory holds another cluster, and what was written to it is not in \
         that one; to rejoin, start this node on the member's data directory, or on an empty one \
         with --join {} --node-num {member}",
        describe(sender, from, member),
        from.grpc()
    )
}
