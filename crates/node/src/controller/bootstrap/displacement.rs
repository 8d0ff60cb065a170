//! Finds out whether this node runs in the place of another cluster's member: sends and heeds knocks,
//! and inquires about the members that call.

use std::net::IpAddr;
use std::sync::Arc;

use kvorum_cluster::bootstrap::{Greeting, Hello};
use kvorum_control::Metadata;
use kvorum_core::{Mono, NodeId};

use super::suspension::Standing;
use super::{Bootstrap, calls, claims};
use crate::announcement::Announcement;
use crate::knock::Knock;
use crate::options::{Advertised, PeerAddress};
use crate::start_error::StartError;

impl Bootstrap {
    /// Why knocks keep this node from serving.
    pub(crate) fn suspension(&self) -> Option<&str> {
        self.suspension.reason()
    }

    pub(super) fn standing(&self) -> Standing {
        if self.is_learning() {
            Standing::Blank
        } else if self.state.core().is_some_and(|core| core.nodes() == [self.options.id]) {
            Standing::Single
        } else {
            Standing::Clustered
        }
    }

    /// Counts a member's Hello as a knock if this node admits no peers: its sender gets an answer, and
    /// so sends none.
    pub(crate) fn note_unadmitted(&self, said: &Announcement, from: Option<IpAddr>) {
        if !self.options.admits_peers
            && let Ok(Greeting::Hello(hello)) = Greeting::decode(said.body.clone())
            && let Some(member) = hello.to.filter(|_| hello.bootstrapped.is_some())
        {
            self.suspension.note(Knock { member, from });
        }
    }

    /// Notes that a Hello to an address got no answer. Returns the ports to knock at: only a member
    /// knocks, and only for another member.
    pub(crate) fn unanswered(&mut self, address: &PeerAddress) -> Vec<u16> {
        self.canvass.note(address);
        match (self.state.core(), address.id) {
            (Some(core), Some(id)) if core.membership().is_some() && core.nodes().contains(&id) => {
                self.addresses.client_ports(id, address.port)
            }
            _ => Vec::new(),
        }
    }

    /// Notes a member's Hello to a node that is still learning. It bootstraps no cluster afterwards,
    /// even if the caller goes silent.
    pub(crate) fn called(&mut self, hello: &Hello, from: &Advertised) {
        self.calls.note(hello, from);
    }

    /// The greeting that asks a member of another cluster for its metadata, if that could make this
    /// node rejoin or stop. A name changes nothing at its receiver.
    pub(crate) fn inquiry(&self, hello: &Hello) -> Option<Greeting> {
        self.calls.inquiry(&self.state, hello)
    }

    /// The address that the response to [`Bootstrap::inquiry`] lists for the member that was called,
    /// if it is spelled differently from this node's. It may still lead here, under another host name.
    pub(crate) fn possible_alias(&self, hello: &Hello, said: &Announcement) -> Option<PeerAddress> {
        calls::possible_alias(&self.options, hello, said).filter(|_| !self.is_learning())
    }

    /// The greeting by which this process recognizes itself at another address.
    pub(crate) fn self_greeting(&self) -> Greeting {
        Greeting::Name(self.name())
    }

    /// Whether a response is this process's own.
    pub(crate) fn is_own(&self, said: &Announcement) -> bool {
        matches!(Greeting::decode(said.body.clone()), Ok(Greeting::Hello(hello)) if hello.mark.nonce == self.candidate().nonce)
    }

    /// Handles the response to [`Bootstrap::inquiry`]. `is_alias` says that this process has answered
    /// at the [`Bootstrap::possible_alias`].
    pub(crate) fn inquired(
        &mut self,
        hello: &Hello,
        said: &Announcement,
        is_alias: bool,
        now: Mono,
    ) {
        let Ok(Greeting::Hello(response)) = Greeting::decode(said.body.clone()) else { return };
        let is_caller = response.mark.nonce == hello.mark.nonce;
        let Some(theirs) = response.metadata.filter(|_| is_caller) else { return };
        let ourselves = &self.options.advertised;
        let listed = claims::member_at(&theirs, ourselves).or(hello.to.filter(|_| is_alias));
        if self.is_learning() {
            if let Some(member) = hello.to.or(listed) {
                self.take_place_of(member, hello, said, theirs, now);
            }
        } else if let Some(own) = self.calls.own_cluster(&self.state, hello) {
            self.calls.check_claim(&self.options, (hello, &said.advertised), &theirs, listed, own);
        }
    }

    /// A blank node rejoins as the member that a caller expects, if it has that id and cluster name.
    fn take_place_of(
        &mut self,
        member: NodeId,
        caller: &Hello,
        said: &Announcement,
        metadata: Arc<Metadata>,
        now: Mono,
    ) {
        let me = self.candidate().node;
        if member == me && caller.cluster == self.candidate().cluster {
            self.addresses.note(caller.node, said);
            self.state.join(metadata, now);
        } else if self.peers.iter().all(|peer| peer.id == Some(me)) {
            let refusal = claims::refuse_blank(&self.options, caller, &said.advertised, member);
            self.failure = Some(StartError::Refused(refusal));
        } else {
            // Two members may have swapped addresses: the listed nodes know where this one belongs.
            self.calls.expects_other(caller, &said.advertised, member);
        }
    }
}
