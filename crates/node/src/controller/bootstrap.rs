//! Peer findings: the part of bootstrap that depends on addresses. It finds the ids of the listed
//! nodes, and handles Hellos and gateway registrations. [`kvorum_cluster::bootstrap`] has the states.

mod addresses;
mod conflicts;
mod first_round;
mod foreign;
mod gateway;
mod greetings;
mod joiner;
mod remedy;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_cluster::bootstrap::{
    Bootstrap as Core, Candidate, Greeting, JoinRequest, Name, Refusal, RefusalKind,
    check_feature_level,
};
use kvorum_cluster::gateway::Registration;
use kvorum_cluster::placement::{self, BootstrapOptions};
use kvorum_control::{Metadata, NodeInfo};
use kvorum_core::{Hlc, Layout, Lsn, Mono, NodeId, Now, counted};
use kvorum_driver::{
    Awaited, BootstrapState, Findings, Progress, Step, StopReason, Stored, counts_as_asked,
};
use kvorum_storage::{Recovery, Store};

use crate::announcement::Announcement;
use crate::callers::Driver;
use crate::join::Joined;
use crate::options::{Advertised, Options, PeerAddress};
use crate::start_error::{self, StartError};
use crate::{permission, removal};

use self::addresses::Addresses;
use self::conflicts::Conflicts;
use self::first_round::FirstRound;
use self::foreign::ForeignPeers;
pub(crate) use self::greetings::Contact;

const AWAITING_PERMISSION: &str = "the data directory is empty, and no cluster has contacted this node; \
    to create a new cluster, run `kvorum bootstrap` with this node's settings; to enter an existing \
    one, start it with --join";

/// The bootstrap state of this node, shared by the controller, its connectors and gossip.
#[derive(Debug)]
pub(crate) struct Discovery {
    state: BootstrapState,
    options: Options,
    /// The peer list, with the ids of the nodes that answer there once they are known.
    peers: Vec<PeerAddress>,
    /// Why this process must not go on.
    failure: Option<StartError>,
    addresses: Addresses,
    /// The nodes whose last Hello showed no cluster secret in common with this one.
    other_secret: BTreeSet<NodeId>,
    foreign_peers: ForeignPeers,
    conflicts: Conflicts,
    /// The marker that permits a bootstrap has been deleted.
    is_marker_withdrawn: bool,
    first_round: FirstRound,
    /// The newest metadata version that a member has announced.
    announced_version: u64,
    /// How many membership records this process has made durable.
    revision: u64,
    /// How far the log is durable.
    durable: Lsn,
    clock: Hlc,
}

impl Discovery {
    /// The state at the start of the process `process`.
    ///
    /// # Errors
    /// [`StartError::Refused`] if the data is another node's, cluster's or peer list's.
    pub(crate) fn open(
        options: &Options,
        process: u64,
        recovery: &Recovery,
        store: &mut Store,
        joined: Option<Joined>,
        now: Mono,
    ) -> Result<Discovery, StartError> {
        let mut stored = Stored::read(recovery, store);
        let founded = stored.membership.as_ref().map(|own| &own.bootstrapped.layout);
        let members = stored.metadata.as_ref().map(|metadata| &*metadata.layout).or(founded);
        let mut addresses = Addresses::read(members.map(Layout::nodes).unwrap_or_default(), store)
            .unwrap_or_else(|error| {
                stored.errors.push(error.to_string());
                Addresses::default()
            });
        for error in &stored.errors {
            tracing::error!("a local metadata record is corrupt: {error}");
        }
        let candidate = stored.candidate(options.cluster.clone(), options.id, process);
        let state = if options.gateway {
            BootstrapState::for_gateway(candidate)
        } else if let Some(Joined { response, seed }) = joined {
            addresses.note(response.seed, &seed);
            let mut state = BootstrapState::blank(candidate);
            state.join(response.metadata, now);
            state
        } else {
            let state = stored.bootstrap(candidate, store, now, options.bootstrap_wait);
            state.map_err(|error| match error {
                kvorum_driver::StartError::Refused(Refusal { reason, .. }) => {
                    let own = stored.membership.as_ref();
                    let remedy = own.and_then(|own| remedy::for_directory(options, own));
                    StartError::Refused(start_error::Refusal { reason, remedy })
                }
                kvorum_driver::StartError::Disk(error) => StartError::Failed(error.to_string()),
            })?
        };
        let bootstrap = Discovery {
            state,
            options: options.clone(),
            peers: options.peers.clone(),
            failure: None,
            addresses,
            other_secret: BTreeSet::new(),
            foreign_peers: ForeignPeers::default(),
            conflicts: Conflicts::new(!stored.is_member()),
            is_marker_withdrawn: false,
            first_round: FirstRound::default(),
            announced_version: 0,
            revision: 0,
            durable: recovery.recovered.max(store.durable()),
            clock: recovery.highest,
        };
        // With other members, this waits for their metadata.
        if bootstrap.state.core().is_some_and(|core| core.nodes() == [options.id]) {
            bootstrap.check_peers()?;
        }
        Ok(bootstrap)
    }

    const fn candidate(&self) -> &Candidate {
        self.state.candidate()
    }

    /// The state that the driver decides on.
    pub(crate) const fn state(&mut self) -> &mut BootstrapState {
        &mut self.state
    }

    /// The layout of a new cluster of these nodes and this one.
    fn proposal(&self, mut nodes: Vec<NodeId>) -> Result<Layout, StartError> {
        nodes.push(self.candidate().node);
        let Options { replication_factor, default_mode, default_partitions, showcase, .. } =
            self.options;
        let options = BootstrapOptions {
            replication: replication_factor.map(usize::from),
            default_mode,
            default_partitions,
            showcase,
        };
        placement::initial_layout(&nodes, &options)
            .map_err(|error| StartError::refused(error.to_string()))
    }

    /// Proposes a new cluster, once the ids of all listed nodes are known.
    fn propose(&mut self, now: Now) -> Result<(), StartError> {
        if self.is_gateway() || self.metadata().is_some() {
            return Ok(());
        }
        let is_permitted = self.options.bootstrap.permits(&self.options.data_dir, now.wall_ms);
        let proposal = match (self.layout(), listed_ids(&self.peers)) {
            (Some(proposed), _) => proposed.clone(),
            (None, Some(nodes)) => self.proposal(nodes)?,
            (None, None) => return Ok(()),
        };
        let proposed = self.state.propose(&proposal, is_permitted, now.mono);
        proposed.map_err(|refusal| StartError::refused(refusal.reason))
    }

    /// Whether this node is blank, and has neither found a cluster nor proposed one.
    pub(crate) const fn is_empty_node(&self) -> bool {
        self.state.is_empty_node() && self.failure.is_none()
    }

    /// What the node waits for, in words.
    pub(crate) fn describe(&self, awaited: Awaited) -> String {
        let text = match awaited {
            Awaited::Cluster => return self.describe_empty_node(),
            Awaited::Nodes(missing) => {
                let missing: Vec<String> = missing.iter().map(NodeId::to_string).collect();
                return format!("waiting for node {}", missing.join(", node "));
            }
            Awaited::Retry(refusal) => return refusal.reason,
            Awaited::Permission => AWAITING_PERMISSION,
            Awaited::Contact => {
                "waiting in case the cluster has more members than this node knows (bootstrap_wait)"
            }
            Awaited::Admission => "waiting for a node of the cluster that serves",
            Awaited::Membership => "joining the cluster",
            Awaited::FirstRound => "asking the other nodes whether this disk is up to date",
            Awaited::Clock => "waiting for the clock to pass this node's last timestamp",
        };
        text.to_owned()
    }

    fn describe_empty_node(&self) -> String {
        match self.peers.iter().filter(|peer| peer.id.is_none()).count() {
            0 => AWAITING_PERMISSION.to_owned(),
            silent => format!("waiting for {} of the list of peers", counted(silent, "node")),
        }
    }

    /// Checks the list of peers against the metadata, unless a member has announced newer metadata.
    ///
    /// # Errors
    /// [`StartError::Refused`] if it names a node that is not a member.
    fn check_peers(&self) -> Result<(), StartError> {
        let current = self
            .metadata()
            .filter(|own| own.version() >= self.announced_version && !self.is_gateway());
        current.map_or(Ok(()), |metadata| {
            remedy::check_peers(&self.options.peers, metadata).map_err(StartError::Refused)
        })
    }

    /// The newest metadata known.
    pub(crate) fn metadata(&self) -> Option<&Arc<Metadata>> {
        self.state.metadata()
    }

    /// This node's entry in the metadata.
    pub(crate) fn info(&self) -> NodeInfo {
        let Options { name, advertised, zone, weight, feature_levels, .. } = self.options.clone();
        NodeInfo {
            name,
            address: advertised.grpc(),
            region: advertised.region,
            zone,
            weight,
            log_id: self.candidate().log_id,
            feature_levels,
        }
    }

    /// The nodes to stay in contact with: the members, and listed ones that the metadata lacks so far.
    pub(crate) fn contacts(&self) -> BTreeSet<NodeId> {
        let metadata = self.metadata();
        let listed = self.peers.iter().filter_map(|peer| peer.id);
        let unknown =
            listed.filter(|id| metadata.is_none_or(|known| !known.nodes.contains_key(id)));
        let members = metadata.into_iter().flat_map(|known| known.layout.nodes()).copied();
        members.chain(unknown).filter(|id| *id != self.candidate().node).collect()
    }

    /// The addresses at which to try a node.
    pub(crate) fn candidates(&self, id: NodeId) -> Vec<PeerAddress> {
        let founders = self.layout().map(Layout::nodes).unwrap_or_default();
        // An entry whose id is still unknown stands for it, if the list is complete.
        let covered = founders.contains(&id)
            && self.peers.len() + 1 >= founders.len()
            && listed_ids(&self.peers).is_none();
        self.addresses.candidates(
            id,
            &self.peers,
            covered && !self.is_gateway(),
            self.metadata().map(Arc::as_ref),
        )
    }

    /// Notes how far the log is durable and what the hybrid clock reads.
    pub(crate) fn progress(&mut self, durable: Lsn, clock: Hlc) {
        self.durable = durable;
        self.clock = self.clock.max(clock);
    }

    /// The name and the addresses of another node, as far as they are known.
    pub(crate) fn address(&self, id: NodeId) -> (String, Advertised) {
        self.addresses.of(id, &self.peers, self.metadata().map(Arc::as_ref))
    }

    /// Writes the names and addresses that have changed.
    pub(crate) fn keep_addresses(&mut self, store: &mut Store) {
        self.addresses.keep(store);
    }

    /// Has the driver take the next step.
    ///
    /// # Errors
    /// The node must end.
    pub(crate) fn advance(
        &mut self,
        driver: &mut Driver,
        now: Now,
    ) -> Result<Progress, StartError> {
        if let Some(error) = &self.failure {
            return Err(error.clone());
        }
        self.propose(now)?;
        if driver.shard().is_some() && !std::mem::replace(&mut self.is_marker_withdrawn, true) {
            permission::withdraw(&self.options.data_dir);
        }
        let peers = if driver.shard().is_some() { Ok(()) } else { self.check_peers() };
        let is_in_first_round = self.state.is_in_first_round(now.mono);
        if !is_in_first_round {
            self.first_round = FirstRound::default();
        }
        let findings = Findings {
            has_unasked_member: is_in_first_round && self.has_unasked_member(),
            lists_non_member: peers.is_err(),
        };
        let progress = driver.advance_bootstrap(now, &mut self.state, findings);
        match &progress.step {
            Step::Stop(StopReason::Refused(refusal)) => {
                let is_member = self.state.core().is_some_and(|core| core.membership().is_some());
                if refusal.kind == RefusalKind::Removed {
                    removal::mark(&self.options.data_dir, is_member);
                }
                Err(StartError::refused(&refusal.reason))
            }
            Step::Stop(StopReason::ListsNonMember) => peers.map(|()| progress),
            Step::Stop(StopReason::ClusterReplaced) => {
                let text = "the nodes that answer belong to another cluster than those before";
                Err(StartError::Failed(text.to_owned()))
            }
            Step::Wait(_) | Step::Serve(_) | Step::Contested(_) => Ok(progress),
        }
    }

    /// Whether some address of a member that has not answered is still to be tried.
    fn has_unasked_member(&self) -> bool {
        let mut addresses: Vec<_> =
            self.peers.iter().filter(|peer| peer.id.is_none()).cloned().collect();
        for id in self.contacts().into_iter().filter(|id| !self.first_round.has_answered(*id)) {
            addresses.extend(self.candidates(id));
        }
        self.first_round.awaits(&addresses)
    }

    /// Whether a Hello for a node must be followed by another one.
    pub(crate) fn is_provisional(&self, to: NodeId) -> bool {
        self.state.core().is_some_and(|core| core.is_provisional(to))
    }

    /// A new membership is durable.
    pub(crate) const fn membership_changed(&mut self) {
        self.revision += 1;
    }

    /// Changes with the durable membership, so that connectors send a new Hello.
    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    /// A process of a node has given a sign of life.
    pub(crate) fn heard(&mut self, node: NodeId, process: u64, now: Mono) {
        if let Some(core) = self.state.core_mut() {
            core.heard(node, process, now);
        }
    }

    fn note_hello(&mut self, node: NodeId, said: &Announcement) {
        self.addresses.note(node, said);
        if said.has_other_secret(&self.options) {
            self.other_secret.insert(node);
        } else {
            self.other_secret.remove(&node);
        }
    }

    /// The nodes whose last Hello showed no cluster secret in common with this one.
    pub(crate) const fn nodes_with_other_secret(&self) -> &BTreeSet<NodeId> {
        &self.other_secret
    }

    /// Records the addresses that a peer has gossiped.
    pub(crate) fn published(&mut self, node: NodeId, said: &Announcement) {
        self.addresses.note_published(node, said);
    }

    /// The start number of this process, once the nodes are known.
    pub(crate) fn start(&self) -> u32 {
        self.state.core().map_or(self.candidate().start, Core::start)
    }

    /// The encoded request for a node, or for an address whose node is unknown. Requests are limited in
    /// size, so only responses carry metadata.
    pub(crate) fn hello(&self, to: Option<NodeId>) -> Bytes {
        self.greeting(u64::MAX, to).encode()
    }

    /// The greeting for a node that has metadata of `version`.
    fn greeting(&self, version: u64, to: Option<NodeId>) -> Greeting {
        if let Some(core) = self.state.core() {
            let mut hello = core.hello(to, self.durable, self.clock);
            hello.metadata.take_if(|metadata| metadata.version() <= version);
            Greeting::Hello(Box::new(hello))
        } else if let Some(gateway) = self.state.gateway() {
            Greeting::Registration(gateway.registration().clone())
        } else {
            Greeting::Name(self.name())
        }
    }

    /// Decodes a request and applies the checks that all kinds share.
    ///
    /// # Errors
    /// The refusal to answer with.
    pub(crate) fn decode_request(&self, said: &Announcement) -> Result<Greeting, Refusal> {
        if self.is_gateway() {
            return Err(gateway::refusal());
        }
        greetings::decode_request(&self.options, self.candidate(), self.metadata(), said)
    }

    /// Checks a request to join, and returns the node's id if it has one already.
    ///
    /// # Errors
    /// The refusal to answer with.
    pub(crate) fn check_join(
        &mut self,
        said: &Announcement,
        request: &JoinRequest,
        now: Mono,
    ) -> Result<Option<NodeId>, Refusal> {
        let Some(core) = self.state.core_mut() else {
            return Err(Refusal {
                kind: RefusalKind::Behind,
                reason: "it has no cluster yet".to_owned(),
            });
        };
        let node = request.node.or_else(|| joiner::predecessor(core.metadata()?, said, request));
        let node = core.check_join(&JoinRequest { node, ..request.clone() }, now)?;
        if request.bootstrapped.is_some() {
            return Ok(node);
        }
        joiner::check_settings(&self.options, said, request)?;
        let check = |metadata: &Arc<Metadata>| check_feature_level(metadata, said.feature_levels);
        self.metadata().map_or(Ok(()), check).map(|()| node)
    }

    /// Another node introduces itself: what to answer, and whom this node has met.
    ///
    /// # Errors
    /// The refusal to answer with.
    pub(crate) fn on_hello(
        &mut self,
        said: &Announcement,
        greeting: &Greeting,
        now: Mono,
    ) -> Result<(Greeting, Contact), Refusal> {
        let met = self.meet(greeting, now)?;
        let answer = match (met, greeting) {
            (Contact::Peer(id, _), Greeting::Hello(hello)) => {
                self.note_hello(id, said);
                self.greeting(hello.version, Some(id))
            }
            _ => self.greeting(0, None),
        };
        Ok((answer, met))
    }

    /// Handles the response from an address.
    ///
    /// # Errors
    /// The node there and this one do not work together; the reason in words.
    pub(crate) fn answered(
        &mut self,
        from: &PeerAddress,
        said: &Announcement,
        now: Mono,
    ) -> Result<Contact, String> {
        let greeting = Greeting::decode(said.body.clone()).map_err(Refusal::from);
        let by_peer = matches!(greeting, Ok(Greeting::Refused(_)));
        let met = greeting.and_then(|greeting| {
            greetings::check_release(&self.options, said)?;
            self.meet(&greeting, now)
        });
        if counts_as_asked(met.as_ref().err()) {
            self.first_round.note(from);
        }
        let met = match met {
            Ok(met) => met,
            Err(refusal) if refusal.kind == RefusalKind::Myself => Contact::Myself,
            Err(refusal) => {
                let concerns_me = match refusal.kind {
                    RefusalKind::Removed => by_peer,
                    RefusalKind::Duplicate | RefusalKind::Busy | RefusalKind::OtherRelease => true,
                    // Another cluster may have taken over an address that is not configured.
                    _ if !self.peers.contains(from) => self.is_gateway(),
                    kind => !kind.is_fatal() || self.yields_to_other_cluster(from),
                };
                if concerns_me {
                    self.refused(refusal.clone());
                }
                return Err(refusal.reason);
            }
        };
        let id = match met {
            Contact::Peer(id, _) => {
                self.note_hello(id, said);
                self.first_round.note_answer(id);
                id
            }
            Contact::NameOnly(id) => id,
            Contact::Myself => self.candidate().node,
        };
        if let Some(peer) = self.peers.iter_mut().find(|peer| *peer == from && peer.id.is_none()) {
            peer.id = Some(id);
        }
        Ok(met)
    }

    /// Notes that a Hello to an address got no answer.
    pub(crate) fn unanswered(&mut self, address: &PeerAddress) {
        self.first_round.note(address);
    }

    /// Takes note of a refusal that concerns this node.
    fn refused(&mut self, refusal: Refusal) {
        let failure = if let Some(core) = self.state.core_mut() {
            return core.refused(refusal);
        } else if let Some(gateway) = self.state.gateway() {
            gateway::refused(gateway, refusal)
        } else {
            refusal.kind.is_fatal().then(|| StartError::refused(refusal.reason))
        };
        self.failure = self.failure.take().or(failure);
    }

    /// Notes another cluster at a listed address. True if this node is the one that is out of place.
    fn yields_to_other_cluster(&mut self, at: &PeerAddress) -> bool {
        let Some(core) = self.state.core() else { return true };
        self.foreign_peers.note(at);
        core.membership()
            .and(core.metadata())
            .is_none_or(|own| self.foreign_peers.prevent_majority(own))
    }

    /// Takes note of what a node has said.
    fn meet(&mut self, greeting: &Greeting, now: Mono) -> Result<Contact, Refusal> {
        if let Greeting::Hello(hello) = greeting
            && let Some(core) = self.state.core_mut()
        {
            core.receive(hello, now)?;
            self.announced_version = self.announced_version.max(hello.version);
            return Ok(Contact::Peer(hello.node, hello.mark.nonce));
        }
        match (greeting, self.state.gateway_mut()) {
            (Greeting::Hello(hello), _) => {
                let met = greetings::meet_by_name(
                    self.candidate(),
                    &Name {
                        cluster: hello.cluster.clone(),
                        node: hello.node,
                        nonce: hello.mark.nonce,
                    },
                )?;
                // The cluster exists, so the rest of the list need not answer: it may have been removed.
                if let Some(metadata) = &hello.metadata
                    && metadata.nodes.contains_key(&self.candidate().node)
                {
                    self.state.join(Arc::clone(metadata), now);
                }
                Ok(met)
            }
            (Greeting::Name(name), _) => greetings::meet_by_name(self.candidate(), name),
            (Greeting::Admission(admission), Some(gateway)) => {
                gateway.receive(admission)?;
                Ok(Contact::Peer(admission.node, admission.nonce))
            }
            (Greeting::Refused(refusal), _) => Err(refusal.clone()),
            _ => Err(Refusal {
                kind: RefusalKind::OtherProtocol,
                reason: "unexpected kind of greeting".to_owned(),
            }),
        }
    }

    /// Whether this node is a gateway.
    pub(crate) const fn is_gateway(&self) -> bool {
        self.options.gateway
    }

    /// The reply to a gateway's registration.
    pub(crate) fn admit(&self, registration: &Registration, serves: bool) -> Greeting {
        let admitted = match self.state.core() {
            Some(core) if serves => core.admit(registration),
            _ if self.is_gateway() => Err(gateway::refusal()),
            _ => Ok(None),
        };
        match admitted {
            Ok(Some(admission)) => Greeting::Admission(Box::new(admission)),
            // It comes again.
            Ok(None) => Greeting::Name(self.name()),
            Err(refusal) => Greeting::Refused(refusal),
        }
    }

    fn name(&self) -> Name {
        Name {
            cluster: self.candidate().cluster.clone(),
            node: self.candidate().node,
            nonce: self.candidate().nonce,
        }
    }

    /// The bootstrap layout, once the nodes are known.
    pub(crate) fn layout(&self) -> Option<&Layout> {
        self.state.layout()
    }

    /// The bootstrap-only settings that fit neither the bootstrap layout nor the present one.
    pub(crate) fn ignored_options(&self, present: &Layout) -> Vec<String> {
        let original =
            self.layout().is_some_and(|first| remedy::differing(&self.options, first).is_empty());
        if original { Vec::new() } else { remedy::differing(&self.options, present) }
    }
}

/// The ids of the peer list, if all of them are known.
fn listed_ids(peers: &[PeerAddress]) -> Option<Vec<NodeId>> {
    peers.iter().map(|peer| peer.id).collect()
}
