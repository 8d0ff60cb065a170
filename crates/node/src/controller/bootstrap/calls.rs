//! Calls from the members of a cluster that this node does not belong to, or not yet. They keep a blank
//! node from bootstrapping, and stop one that serves at a member's address.

use kvorum_cluster::bootstrap::{Greeting, Hello, Name};
use kvorum_control::Metadata;
use kvorum_core::NodeId;
use kvorum_driver::BootstrapState;

use super::claims::{self, Claims, OwnCluster};
use crate::announcement::Announcement;
use crate::options::{Advertised, Options, PeerAddress};
use crate::removal;
use crate::start_error::StartError;

/// What this process has concluded from such calls.
#[derive(Debug)]
pub(super) struct Calls {
    claims: Claims,
    /// The data directory had no membership when this process started.
    started_blank: bool,
    called_by: Option<String>,
    displaced: Option<StartError>,
}

impl Calls {
    pub(super) fn new(started_blank: bool) -> Calls {
        Calls { claims: Claims::default(), started_blank, called_by: None, displaced: None }
    }

    /// The call of an existing cluster, which keeps a blank node from bootstrapping for good.
    pub(super) fn called_by(&self) -> Option<&str> {
        self.called_by.as_deref()
    }

    /// Why this node must not go on at its address.
    pub(super) const fn displaced(&self) -> Option<&StartError> {
        self.displaced.as_ref()
    }

    /// Notes a member's Hello to a node that is still learning.
    pub(super) fn note(&mut self, hello: &Hello, from: &Advertised) {
        if let (None, Some(member)) = (&self.called_by, hello.to) {
            let call = claims::describe(hello, from, member);
            tracing::info!("[CLUSTER] {call}");
            self.called_by = Some(call);
        }
    }

    /// Notes that a caller expects another `member` at this blank node's address.
    pub(super) fn expects_other(&mut self, caller: &Hello, from: &Advertised, member: NodeId) {
        self.called_by = Some(claims::describe(caller, from, member));
    }

    /// The greeting that asks a caller for its metadata, if that could make this node rejoin or stop.
    pub(super) fn inquiry(&self, state: &BootstrapState, hello: &Hello) -> Option<Greeting> {
        let may_stop = self.own_cluster(state, hello).is_some() && !self.claims.is_checked(hello);
        // Any id will do but the receiver's, which it would refuse as a duplicate.
        let node = NodeId::new(hello.node.get() % 2 + 1)?;
        let name = Name { cluster: hello.cluster.clone(), node, nonce: state.candidate().nonce };
        (state.is_learning() || may_stop).then_some(Greeting::Name(name))
    }

    /// Stops this node if the caller's metadata, `theirs`, proves that it is in a member's place.
    pub(super) fn check_claim(
        &mut self,
        options: &Options,
        (caller, from): (&Hello, &Advertised),
        theirs: &Metadata,
        listed: Option<NodeId>,
        own: OwnCluster,
    ) {
        if let Some(member) = self.claims.check(caller, theirs, listed, own) {
            let reason = claims::displaces(caller, from, member);
            removal::mark_displaced(&options.data_dir, &reason);
            self.displaced = Some(StartError::refused(reason));
        }
    }

    /// This node's cluster, if the sender belongs to another one and its claim could stop this node.
    pub(super) fn own_cluster(&self, state: &BootstrapState, caller: &Hello) -> Option<OwnCluster> {
        let core = state.core()?;
        let me = state.candidate();
        let record = &core.membership()?.bootstrapped;
        if record.is_the_bootstrap_of(caller.bootstrapped.as_ref()?) {
            return None;
        }
        let is_founder = record.log_of(me.node) == Some(me.log_id);
        // The default name may only be a forgotten flag.
        let is_named =
            ![caller.cluster.as_str(), Options::DEFAULT_CLUSTER].contains(&me.cluster.as_str());
        match (self.started_blank && is_founder, core.nodes().len()) {
            (_, 1) if is_named => Some(OwnCluster::NamedNode),
            (true, 1) => Some(OwnCluster::NewNode),
            (true, _) => Some(OwnCluster::NewCluster),
            (false, 1) => Some(OwnCluster::EstablishedNode),
            (false, _) => None,
        }
    }
}

/// The address that a caller's response lists for the member that it called, unless it is this node's.
pub(super) fn possible_alias(
    options: &Options,
    hello: &Hello,
    said: &Announcement,
) -> Option<PeerAddress> {
    let Ok(Greeting::Hello(response)) = Greeting::decode(said.body.clone()) else {
        return None;
    };
    let theirs = response.metadata?;
    let listed = &theirs.nodes.get(&hello.to?)?.info.address;
    let differs = *listed != options.advertised.grpc();
    PeerAddress::parse_list(listed).ok()?.pop().filter(|_| differs)
}
