//! Drives cluster bootstrap: discovers node ids, handles Hellos and gateway registrations, persists
//! the membership and watermarks, and decides when to serve.

mod addresses;
mod remedy;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_cluster::bootstrap::{
    Bootstrap as Core, Candidate, Decision, Greeting, MEMBERSHIP_KEY, Membership, Name, Persisted,
    Refusal, RefusalKind, WATERMARKS_KEY,
};
use kvorum_cluster::gateway::{Gateway, Registration};
use kvorum_cluster::placement::{self, BootstrapOptions, PlacementError};
use kvorum_core::{
    Hlc, HybridClock, KeyspaceId, Layout, Lsn, Mode, Mono, NodeId, PartitionId, Writer, digest,
};
use kvorum_storage::{Recovery, Store};

use crate::announcement::Announcement;
use crate::local;
use crate::options::{Advertised, Options, PeerAddress};
use crate::start_error::StartError;

use self::addresses::Addresses;

/// The bootstrap state of this node, shared by the controller, its connectors and gossip.
#[derive(Debug)]
pub(crate) struct Bootstrap {
    candidate: Candidate,
    bootstrap_options: BootstrapOptions,
    /// The peer list, with the ids of the nodes that answer there once they are known.
    peers: Vec<PeerAddress>,
    stage: Stage,
    addresses: Addresses,
    /// The membership that is on its way to the disk, and the LSN of its record.
    writing: Option<(Bytes, Lsn)>,
    /// Partitions whose rebuild was ordered by a decision and is not complete.
    rebuilding: BTreeSet<PartitionId>,
    /// How many rebuilds this process has finished and recorded.
    rebuilds: u64,
    /// The last record of watermarks: nothing else written since means nothing to add.
    watermarks_at: Lsn,
    durable: Lsn,
    clock: Hlc,
}

/// The progress of bootstrap.
#[derive(Debug)]
enum Stage {
    /// The peer list has no ids: its nodes are asked for them.
    Learning(Box<Persisted>),
    /// The nodes are known.
    Known(Box<Core>),
    /// This node is a gateway: it takes no part in bootstrap, and registers with the members.
    Gateway(Box<Gateway>),
    /// The node must not go on.
    Failed(StartError),
}

/// The controller's next action.
#[derive(Debug)]
pub(crate) enum Step {
    /// Wait; the text says what for.
    Wait(String),
    /// Serve.
    Serve,
    /// Serve, and rebuild all partitions first.
    Rebuild {
        /// What was lost.
        reason: String,
        /// Stamp versions with readings above this one.
        clock_above: Hlc,
    },
    /// End.
    Fail(StartError),
}

/// The other side of a successful Hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// A node and the number of its process.
    Peer(NodeId, u64),
    /// A node whose process is not known yet, because it does not know the nodes yet.
    NameOnly(NodeId),
    /// This node itself.
    Myself,
}

impl Bootstrap {
    /// The state at the start of the process `process`.
    ///
    /// # Errors
    /// [`StartError::Refused`] if the data is another node's, cluster's or peer list's.
    pub(crate) fn open(
        options: &Options,
        process: u64,
        recovery: &Recovery,
        store: &mut Store,
        now: Mono,
    ) -> Result<Bootstrap, StartError> {
        let mut corrupted = recovery.corruption.is_some();
        let mut read = |key| match local::get(store, key) {
            Ok(value) => value,
            Err(error) => {
                tracing::error!("a local metadata record is corrupt: {error}");
                corrupted = true;
                None
            }
        };
        let membership = read(MEMBERSHIP_KEY);
        let watermarks = read(WATERMARKS_KEY);
        let members = members_of(membership.as_ref());
        let addresses = Addresses::read(members.as_deref().unwrap_or_default(), store)
            .unwrap_or_else(|error| {
                tracing::error!("a local metadata record is corrupt: {error}");
                corrupted = true;
                Addresses::default()
            });
        let candidate = Candidate {
            cluster: options.cluster.clone(),
            node: options.id,
            nonce: process,
            log_id: recovery.log_id,
            start: recovery.start,
            recovered: recovery.recovered,
            highest: recovery.highest,
            corrupted,
        };
        let mut bootstrap = Bootstrap {
            candidate,
            bootstrap_options: BootstrapOptions {
                replication: options.replication_factor.map(usize::from),
                default_mode: options.default_mode,
                default_partitions: options.default_partitions,
                showcase: options.showcase,
            },
            peers: options.peers.clone(),
            stage: Stage::Learning(Box::default()),
            addresses,
            writing: None,
            rebuilding: BTreeSet::new(),
            rebuilds: 0,
            watermarks_at: Lsn::default(),
            durable: recovery.recovered,
            clock: recovery.highest,
        };
        if options.gateway {
            bootstrap.stage = Stage::Gateway(Box::new(new_gateway(options, process)));
            return Ok(bootstrap);
        }
        bootstrap.resume(options, Persisted { membership, watermarks }, now)
    }

    /// Goes on from what an earlier start has left behind, if there was one.
    fn resume(
        mut self,
        options: &Options,
        persisted: Persisted,
        now: Mono,
    ) -> Result<Bootstrap, StartError> {
        let own = persisted.membership.clone();
        self.stage = Stage::Learning(Box::new(persisted));
        let known = known_nodes(&options.peers, members_of(own.as_ref()));
        let known = known.and_then(|known| match known {
            Some(nodes) => self.know(nodes, now),
            None => {
                self.know_if_all_are_learned(now);
                Ok(())
            }
        });
        let refused = match (known, &self.stage) {
            (Err(error), _) => error,
            (Ok(()), Stage::Failed(error)) => error.clone(),
            (Ok(()), _) => return Ok(self),
        };
        let own = own.and_then(|record| Membership::decode(record).ok());
        let remedy = own.and_then(|own| remedy::for_directory(options, &own, &self.addresses));
        Err(match (refused, remedy) {
            (StartError::Refused(refusal), Some(remedy)) => {
                StartError::Refused(refusal.with(remedy))
            }
            (refused, _) => refused,
        })
    }

    /// All nodes are known, perhaps but for this one.
    fn know(&mut self, mut nodes: Vec<NodeId>, now: Mono) -> Result<(), StartError> {
        let persisted = match &mut self.stage {
            Stage::Learning(persisted) => std::mem::take(&mut **persisted),
            Stage::Known(_) | Stage::Gateway(_) | Stage::Failed(_) => return Ok(()),
        };
        nodes.push(self.candidate.node);
        let refused = |error: PlacementError| StartError::refused(error.to_string());
        let proposal = placement::initial_layout(&nodes, &self.bootstrap_options);
        let core = Core::new(self.candidate.clone(), proposal.map_err(refused)?, persisted, now);
        let core = core.map_err(|refusal| StartError::refused(refusal.reason))?;
        self.stage = Stage::Known(Box::new(core));
        Ok(())
    }

    fn know_if_all_are_learned(&mut self, now: Mono) {
        let Some(nodes) = listed_ids(&self.peers) else { return };
        if let Err(error) = self.know(nodes, now) {
            self.stage = Stage::Failed(error);
        }
    }

    /// Notes how far the log is durable and what the hybrid clock reads.
    pub(crate) fn progress(&mut self, durable: Lsn, clock: Hlc) {
        (self.durable, self.clock) = (durable, self.clock.max(clock));
    }

    /// The name and the addresses of another node, as far as they are known.
    pub(crate) fn address(&self, id: NodeId) -> (String, Advertised) {
        self.addresses.of(id, &self.peers)
    }

    /// Writes the names and addresses that have changed.
    pub(crate) fn keep_addresses(&mut self, store: &mut Store) {
        self.addresses.keep(store);
    }

    /// Writes what must be durable, and says what to do.
    pub(crate) fn step(&mut self, store: &mut Store, now: Mono) -> Step {
        let core = match &mut self.stage {
            Stage::Known(core) => core,
            Stage::Learning(_) => {
                let silent = self.peers.iter().filter(|peer| peer.id.is_none()).count();
                return Step::Wait(format!("waiting for {silent} nodes of the list of peers"));
            }
            Stage::Gateway(gateway) => return gateway_step(gateway),
            Stage::Failed(error) => return Step::Fail(error.clone()),
        };
        match core.decide(now) {
            Decision::Serve => Step::Serve,
            Decision::Rebuild { reason, clock_above } => Step::Rebuild { reason, clock_above },
            Decision::Wait { missing, .. } => {
                let missing: Vec<String> = missing.iter().map(NodeId::to_string).collect();
                Step::Wait(format!("waiting for node {}", missing.join(", node ")))
            }
            Decision::Refuse(refusal) if refusal.kind.is_fatal() => {
                Step::Fail(StartError::refused(refusal.reason))
            }
            Decision::Refuse(refusal) => Step::Wait(refusal.reason),
            Decision::Persist(record) => {
                if self.writing.as_ref().is_none_or(|(writing, _)| *writing != record) {
                    let lsn = local::put(store, MEMBERSHIP_KEY, record.clone());
                    // If this turn's frame is full the next turn tries again.
                    self.writing = lsn.ok().map(|lsn| (record, lsn));
                }
                Step::Wait("joining the cluster".to_owned())
            }
        }
    }

    /// The log is durable up to here. True if that makes the membership durable.
    pub(crate) fn persisted(&mut self, now: Mono) -> bool {
        let durable = self.durable;
        let Some((record, _)) = self.writing.take_if(|(_, lsn)| *lsn <= durable) else {
            return false;
        };
        let Stage::Known(core) = &mut self.stage else { return false };
        // What has changed meanwhile must become durable first.
        let latest = core.decide(now) == Decision::Persist(record);
        if latest {
            core.persisted();
        }
        latest
    }

    /// These partitions are being rebuilt because a decision said so.
    pub(crate) fn rebuild(&mut self, partitions: &[PartitionId]) {
        self.rebuilding.extend(partitions);
    }

    /// Whether a rebuild that a decision ordered is in flight.
    pub(crate) fn is_rebuilding(&self) -> bool {
        !self.rebuilding.is_empty()
    }

    /// A partition was rebuilt, durably. True if it was the last one of those ordered.
    pub(crate) fn rebuilt(&mut self, partition: PartitionId, store: &mut Store) -> bool {
        if !self.rebuilding.remove(&partition) || self.is_rebuilding() {
            return false;
        }
        self.all_rebuilt(store);
        true
    }

    /// Counts a rebuild whose end is durable, so that connectors send a new Hello.
    pub(crate) const fn rebuild_recorded(&mut self) {
        self.rebuilds += 1;
    }

    pub(crate) const fn rebuilds(&self) -> u64 {
        self.rebuilds
    }

    /// Everything this node holds is complete again.
    pub(crate) fn all_rebuilt(&mut self, store: &mut Store) {
        store.rebuilt();
        if let Stage::Known(core) = &mut self.stage {
            core.rebuilt();
        }
    }

    /// The streams with a process of a node are complete.
    pub(crate) fn connected(&mut self, node: NodeId, process: u64, now: Mono) {
        match &mut self.stage {
            Stage::Known(core) => core.connected(node, process, now),
            Stage::Gateway(gateway) => gateway.connected(node),
            Stage::Learning(_) | Stage::Failed(_) => {}
        }
    }

    /// The streams with a node are lost.
    pub(crate) fn disconnected(&mut self, node: NodeId) {
        match &mut self.stage {
            Stage::Known(core) => core.disconnected(node),
            Stage::Gateway(gateway) => gateway.disconnected(node),
            Stage::Learning(_) | Stage::Failed(_) => {}
        }
    }

    /// A process of a node has given a sign of life.
    pub(crate) fn heard(&mut self, node: NodeId, process: u64, now: Mono) {
        if let Stage::Known(core) = &mut self.stage {
            core.heard(node, process, now);
        }
    }

    /// Records the addresses that a peer has gossiped.
    pub(crate) fn published(&mut self, node: NodeId, said: &Announcement) {
        self.addresses.note_published(node, said);
    }

    /// The start number of this process, once the nodes are known.
    pub(crate) fn start(&self) -> u32 {
        match &self.stage {
            Stage::Known(core) => core.start(),
            Stage::Learning(_) | Stage::Gateway(_) | Stage::Failed(_) => self.candidate.start,
        }
    }

    /// Records the durable LSN from a connected peer's frames.
    pub(crate) fn told(&mut self, node: NodeId, durable: Lsn) {
        if let Stage::Known(core) = &mut self.stage {
            core.told(node, durable);
        }
    }

    /// Writes the other nodes' watermarks if it is time. On an idle node it is not: the record
    /// would make this node's own watermark grow, which the others would write down in turn.
    pub(crate) fn keep_watermarks(&mut self, store: &mut Store, now: Mono) {
        let Stage::Known(core) = &mut self.stage else { return };
        let urgent = core.next_watermarks() == Some(Mono::default());
        if self.durable <= self.watermarks_at && !urgent {
            return;
        }
        if let Some(record) = core.watermarks_due(now) {
            match local::put(store, WATERMARKS_KEY, record) {
                Ok(lsn) => self.watermarks_at = lsn,
                Err(refused) => tracing::warn!("the watermarks were not written: {refused}"),
            }
        }
    }

    /// The encoded greeting for an entry of the peer list.
    pub(crate) fn hello(&self, index: usize) -> Bytes {
        let to = self.peers.get(index).and_then(|peer| peer.id);
        self.greeting(to).encode()
    }

    fn greeting(&self, to: Option<NodeId>) -> Greeting {
        match &self.stage {
            Stage::Known(core) => {
                Greeting::Hello(Box::new(core.hello(to, self.durable, self.clock)))
            }
            Stage::Gateway(gateway) => Greeting::Registration(gateway.registration().clone()),
            Stage::Learning(_) | Stage::Failed(_) => Greeting::Name(self.name()),
        }
    }

    /// Another node introduces itself: what to answer, and whom this node has met.
    pub(crate) fn on_hello(&mut self, said: &Announcement, now: Mono) -> (Bytes, Option<Contact>) {
        if self.is_gateway() {
            return (Greeting::Refused(gateway_refusal()).encode(), None);
        }
        let greeting = Greeting::decode(said.body.clone()).map_err(Refusal::from);
        let met = greeting.and_then(|greeting| self.meet(&greeting, now));
        match met {
            Ok(met) => {
                let answer = match met {
                    Contact::Peer(id, _) => {
                        self.addresses.note(id, said);
                        Some(id)
                    }
                    Contact::NameOnly(_) | Contact::Myself => None,
                };
                (self.greeting(answer).encode(), Some(met))
            }
            Err(refusal) => (Greeting::Refused(refusal).encode(), None),
        }
    }

    /// Handles the response from an entry of the peer list.
    ///
    /// # Errors
    /// The node there and this one do not work together; the reason in words.
    pub(crate) fn answered(
        &mut self,
        index: usize,
        said: &Announcement,
        now: Mono,
    ) -> Result<Contact, String> {
        let greeting = Greeting::decode(said.body.clone()).map_err(Refusal::from);
        match greeting.and_then(|greeting| self.meet(&greeting, now)) {
            Ok(met) => {
                let id = match met {
                    Contact::Peer(id, _) => {
                        self.addresses.note(id, said);
                        id
                    }
                    Contact::NameOnly(id) => id,
                    Contact::Myself => self.candidate.node,
                };
                if let Some(peer) = self.peers.get_mut(index).filter(|peer| peer.id.is_none()) {
                    peer.id = Some(id);
                    self.know_if_all_are_learned(now);
                }
                Ok(met)
            }
            Err(refusal) if refusal.kind == RefusalKind::Myself => Ok(Contact::Myself),
            Err(refusal) => {
                let reason = refusal.reason.clone();
                match &mut self.stage {
                    Stage::Known(core) => core.refused(refusal),
                    Stage::Learning(_) if refusal.kind.is_fatal() => {
                        self.stage = Stage::Failed(StartError::refused(refusal.reason));
                    }
                    Stage::Gateway(gateway) => {
                        if let Some(error) = Bootstrap::refused(gateway, refusal) {
                            self.stage = Stage::Failed(error);
                        }
                    }
                    Stage::Learning(_) | Stage::Failed(_) => {}
                }
                Err(reason)
            }
        }
    }

    /// Takes note of what a node has said.
    fn meet(&mut self, greeting: &Greeting, now: Mono) -> Result<Contact, Refusal> {
        match (greeting, &mut self.stage) {
            (Greeting::Hello(hello), Stage::Known(core)) => {
                core.receive(hello, now)?;
                Ok(Contact::Peer(hello.node, hello.mark.nonce))
            }
            (Greeting::Hello(hello), _) => self.meet_by_name(&Name {
                cluster: hello.cluster.clone(),
                node: hello.node,
                nonce: hello.mark.nonce,
            }),
            (Greeting::Name(name), _) => self.meet_by_name(name),
            (Greeting::Admission(admission), Stage::Gateway(gateway)) => {
                gateway.receive(admission)?;
                Ok(Contact::Peer(admission.node, admission.nonce))
            }
            (Greeting::Admission(_) | Greeting::Registration(_), _) => Err(Refusal {
                kind: RefusalKind::OtherProtocol,
                reason: "unexpected gateway message from a node".to_owned(),
            }),
            (Greeting::Refused(refusal), _) => Err(refusal.clone()),
        }
    }

    fn meet_by_name(&self, name: &Name) -> Result<Contact, Refusal> {
        let refuse = |kind, reason| Err(Refusal { kind, reason });
        let Candidate { cluster, node, nonce, .. } = &self.candidate;
        if name.cluster != *cluster {
            let (other, theirs) = (name.node, &name.cluster);
            let reason = format!(
                "node {other} belongs to the cluster {theirs:?} and node {node} to {cluster:?}"
            );
            return refuse(RefusalKind::OtherCluster, reason);
        }
        match (name.node == *node, name.nonce == *nonce) {
            (false, _) => Ok(Contact::NameOnly(name.node)),
            (true, true) => Ok(Contact::Myself),
            (true, false) => {
                let reason = format!("another process already runs as node {node}");
                refuse(RefusalKind::Duplicate, reason)
            }
        }
    }

    /// Whether this node is a gateway.
    pub(crate) const fn is_gateway(&self) -> bool {
        matches!(self.stage, Stage::Gateway(_))
    }

    /// The reply to a gateway's registration.
    pub(crate) fn admit(&self, registration: &Registration, serves: bool) -> Greeting {
        let admitted = match &self.stage {
            Stage::Known(core) if serves => core.admit(registration),
            Stage::Gateway(_) => Err(gateway_refusal()),
            Stage::Known(_) | Stage::Learning(_) | Stage::Failed(_) => Ok(None),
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
            cluster: self.candidate.cluster.clone(),
            node: self.candidate.node,
            nonce: self.candidate.nonce,
        }
    }

    /// Another node will not work with this gateway. Once it serves, the others are enough.
    fn refused(gateway: &Gateway, refusal: Refusal) -> Option<StartError> {
        let serves = gateway.admitted().is_some();
        match refusal.kind {
            _ if serves => None,
            // The id was drawn at random: the next start draws another one.
            RefusalKind::Busy => Some(StartError::Failed(refusal.reason)),
            kind => kind.is_fatal().then_some(StartError::refused(refusal.reason)),
        }
    }

    /// The layout of the cluster, once the nodes are known.
    pub(crate) fn layout(&self) -> Option<Arc<Layout>> {
        self.known_layout().map(|layout| Arc::new(layout.clone()))
    }

    fn known_layout(&self) -> Option<&Layout> {
        match &self.stage {
            Stage::Known(core) => Some(core.layout()),
            Stage::Gateway(gateway) => gateway.admitted(),
            Stage::Learning(_) | Stage::Failed(_) => None,
        }
    }

    /// The clock that this node stamps versions with, once the nodes are known and if it may stamp
    /// at `wall_ms`.
    pub(crate) fn clock(&self, wall_ms: u64) -> Option<HybridClock> {
        match &self.stage {
            Stage::Known(core) => core.clock(wall_ms),
            // It stamps nothing.
            Stage::Gateway(gateway) => {
                gateway.admitted().map(|_| HybridClock::new(Writer::default(), Hlc::default()))
            }
            Stage::Learning(_) | Stage::Failed(_) => None,
        }
    }

    /// The key of anti-entropy digests, once the cluster is known.
    pub(crate) fn digest_seed(&self) -> Option<digest::Seed> {
        let Stage::Known(core) = &self.stage else { return None };
        core.membership().map(|known| known.bootstrapped.digest_seed)
    }

    /// The replication factor of the cluster; zero before the nodes are known.
    pub(crate) fn replication(&self) -> usize {
        let first = PartitionId { placement: 0, number: 0 };
        self.known_layout().map_or(0, |layout| layout.replicas(first).len())
    }

    /// The bootstrap-only options that differ from those the cluster was bootstrapped with.
    pub(crate) fn ignored_options(&self) -> Vec<String> {
        let mut texts = Vec::new();
        let replication = self.replication();
        if let Some(asked) =
            self.bootstrap_options.replication.filter(|asked| *asked != replication)
        {
            texts.push(format!("a replication factor of {asked}; the cluster has {replication}"));
        }
        let mode = self.default_mode();
        if let Some(asked) =
            self.bootstrap_options.default_mode.filter(|asked| Some(*asked) != mode)
        {
            texts.push(format!("a keyspace `default` that is {asked}; the cluster's is not"));
        }
        let partitions =
            self.known_layout().map_or(0, |layout| layout.partitions(KeyspaceId::DEFAULT).count());
        let asked = self.bootstrap_options.default_partitions.map(usize::from);
        if let Some(asked) = asked.filter(|asked| *asked != partitions) {
            texts.push(format!("default_partitions is {asked}; `default` has {partitions}"));
        }
        texts
    }

    /// The replication mode of the keyspace `default`, once the nodes are known.
    fn default_mode(&self) -> Option<Mode> {
        self.known_layout()?.keyspace(KeyspaceId::DEFAULT).map(|keyspace| keyspace.mode)
    }
}

/// This node as a gateway.
fn new_gateway(options: &Options, process: u64) -> Gateway {
    Gateway::new(options.cluster.clone(), options.id, process, options.peers.len())
}

/// How far a gateway is.
fn gateway_step(gateway: &Gateway) -> Step {
    if gateway.is_lost() {
        let text = "the nodes that answer belong to another cluster than those before";
        return Step::Fail(StartError::Failed(text.to_owned()));
    }
    match gateway.admitted() {
        Some(_) => Step::Serve,
        None => Step::Wait("waiting for a node of the cluster that serves".to_owned()),
    }
}

/// A gateway's reply to a caller that takes it for a member.
fn gateway_refusal() -> Refusal {
    let reason = "this is a gateway: it keeps no data and belongs in no list of peers".to_owned();
    Refusal { kind: RefusalKind::Gateway, reason }
}

/// The nodes of the cluster of an earlier start, if there was one. A record that cannot be read
/// names none; it is reported with the rest of the bootstrap.
fn members_of(membership: Option<&Bytes>) -> Option<Vec<NodeId>> {
    let membership = Membership::decode(membership?.clone());
    Some(membership.map_or_else(|_| Vec::new(), |own| own.bootstrapped.layout.nodes().to_vec()))
}

/// The ids of the peer list, if all of them are known.
fn listed_ids(peers: &[PeerAddress]) -> Option<Vec<NodeId>> {
    peers.iter().map(|peer| peer.id).collect()
}

/// The other nodes, as far as the peer list or the membership of an earlier start names them.
///
/// # Errors
/// [`StartError::Refused`] if the list has another length than the cluster of the earlier start.
fn known_nodes(
    peers: &[PeerAddress],
    members: Option<Vec<NodeId>>,
) -> Result<Option<Vec<NodeId>>, StartError> {
    if let Some(ids) = listed_ids(peers) {
        return Ok(Some(ids));
    }
    let Some(nodes) = members else { return Ok(None) };
    let (listed, count) = (peers.len(), nodes.len());
    if nodes.is_empty() || listed == count || listed + 1 == count {
        return Ok(Some(nodes));
    }
    Err(StartError::refused(format!(
        "the data directory belongs to a cluster of {count} nodes, but the list of peers has \
         {listed}"
    )))
}
