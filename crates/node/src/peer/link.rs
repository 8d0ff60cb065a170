//! The table of peers and gateways, and their established connections.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_cluster::gateway::{ClusterReport, Registration};
use kvorum_cluster::membership::{HealthReport, MemberState, View};
use kvorum_core::{Mono, NodeId, Now};
use kvorum_proto::kvorum::peer::v1::frame::Content;
use kvorum_replication::pace::PendingHints;
use kvorum_shard::Class;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::framed::{Receiver, Sender};
use super::handshake::{Handshake, LocalNode};
use super::stream::Streams;
use crate::announcement::Announcement;
use crate::clock::Clock;
use crate::cuts::{Cuts, Gate};
use crate::guard::{Guard, Proof};
use crate::inbox::{Arrival, Control, Inbox};
use crate::options::Advertised;
use crate::telemetry::PeerMetrics;

/// How many datagrams that came through streams wait for the gossip; of more the oldest are dropped,
/// as those by UDP are.
const WAITING_DATAGRAMS: usize = 64;

/// A node that a gateway has not heard of for so long hangs: what was asked of it is asked elsewhere.
const SILENCE: Duration = Duration::from_secs(2);
/// A gateway that is not connected is forgotten after this time.
const FORGOTTEN: Duration = Duration::from_secs(10);

/// All connections to peers. Lives on the shard thread.
pub(crate) struct Links {
    node: LocalNode,
    guard: Guard,
    cuts: Option<Cuts>,
    clock: Clock,
    inbox: Rc<Inbox>,
    /// Streams are taken only once this node serves.
    open: Cell<bool>,
    epochs: Cell<u64>,
    /// Gossip datagrams received through streams.
    datagrams: RefCell<VecDeque<Bytes>>,
    /// Wakes the gossip: there are datagrams, or connections have changed.
    gossip_wakeup: Notify,
    peers: RefCell<BTreeMap<NodeId, Peer>>,
}

/// A peer, connected or not.
struct Peer {
    link: Option<Link>,
    /// The process that has introduced itself last, and the name it gave: only it may connect.
    introduced: Option<(u64, String)>,
    /// Its advertised addresses, if it is a gateway registered with this node.
    gateway: Option<Advertised>,
    /// When a frame of it was read last.
    heard: Mono,
    /// The number of cluster reports received from it.
    reports_received: u64,
    cluster_report: Option<ClusterReport>,
    /// Wakes the task that keeps the peer connected.
    wake_connector: Rc<Notify>,
    metrics: PeerMetrics,
}

impl Peer {
    /// One that was not met yet.
    fn new(metrics: PeerMetrics) -> Peer {
        Peer {
            link: None,
            introduced: None,
            gateway: None,
            heard: Mono::default(),
            reports_received: 0,
            cluster_report: None,
            wake_connector: Rc::default(),
            metrics,
        }
    }

    /// Takes what the other end tells of itself.
    ///
    /// # Errors
    /// Why it makes no sense.
    fn take(&mut self, cluster_report: Bytes) -> Result<(), String> {
        self.cluster_report =
            Some(ClusterReport::decode(cluster_report).map_err(|error| error.to_string())?);
        self.reports_received += 1;
        Ok(())
    }

    fn view(&self, state: MemberState, now: Now) -> View {
        let ago = u64::try_from(now.mono.since(self.heard).as_millis()).unwrap_or(u64::MAX);
        let met = self.heard != Mono::default();
        View {
            state,
            heartbeat: self.reports_received,
            seen_ms: if met { now.wall_ms.saturating_sub(ago) } else { 0 },
            health: self.health(),
        }
    }

    fn health(&self) -> Option<HealthReport> {
        self.cluster_report.as_ref().map(|cluster_report| cluster_report.health)
    }
}

/// A gateway that is connected to this node.
#[derive(Clone, Debug)]
pub(crate) struct ConnectedGateway {
    /// Its id.
    pub(crate) id: NodeId,
    /// Its name.
    pub(crate) name: String,
    /// Where clients reach it.
    pub(crate) advertised: Advertised,
    /// How it is.
    pub(crate) view: View,
}

/// A peer's liveness as seen on its streams.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Liveness {
    /// Whether it is connected.
    pub(crate) connected: bool,
    /// When a frame of it was read last.
    pub(crate) heard: Mono,
}

/// An established connection.
struct Link {
    epoch: u64,
    data: Sender,
    bulk: Sender,
    readers: [AbortHandle; 2],
}

impl Drop for Link {
    fn drop(&mut self) {
        for reader in &self.readers {
            reader.abort();
        }
    }
}

impl Links {
    pub(crate) fn new(
        node: LocalNode,
        guard: Guard,
        cuts: Option<Cuts>,
        clock: Clock,
        inbox: Rc<Inbox>,
    ) -> Links {
        Links {
            node,
            guard,
            cuts,
            clock,
            inbox,
            open: Cell::new(false),
            epochs: Cell::new(0),
            datagrams: RefCell::default(),
            gossip_wakeup: Notify::new(),
            peers: RefCell::default(),
        }
    }

    pub(crate) fn node(&self) -> &LocalNode {
        &self.node
    }

    /// The transport authentication method.
    pub(crate) const fn guard(&self) -> &Guard {
        &self.guard
    }

    /// The fault injection gate for a peer, if cuts are enabled.
    pub(crate) fn gate(&self, peer: NodeId) -> Option<Gate> {
        Some(Gate { cuts: self.cuts.clone()?, peer })
    }

    pub(crate) const fn clock(&self) -> Clock {
        self.clock
    }

    pub(crate) fn mono(&self) -> Mono {
        self.clock.mono()
    }

    /// Accepts streams with these members, and disconnects nodes that are no longer among them.
    pub(crate) fn open(&self, members: &[NodeId]) {
        let was_open = self.open.replace(true);
        for &peer in members.iter().filter(|id| **id != self.node.me) {
            self.meet(peer);
            if !was_open {
                self.wake_connector(peer);
            }
        }
        for (id, _) in
            self.liveness().into_iter().filter(|(id, _)| members.binary_search(id).is_err())
        {
            self.lose(id, None, "it was removed from the cluster");
            if let Some(peer) = self.peers.borrow_mut().remove(&id) {
                peer.metrics.retire();
            }
        }
    }

    /// Whether streams are taken.
    pub(crate) fn is_open(&self) -> bool {
        self.open.get()
    }

    /// A process has introduced itself as a peer of this name, and was accepted as such.
    pub(crate) fn introduced(&self, id: NodeId, process: u64, name: &str) {
        self.meet(id);
        if let Some(peer) = self.peers.borrow_mut().get_mut(&id) {
            peer.introduced = Some((process, name.to_owned()));
        }
    }

    /// Begins to keep account of a peer.
    fn meet(&self, id: NodeId) {
        let mut peers = self.peers.borrow_mut();
        peers.entry(id).or_insert_with(|| Peer::new(PeerMetrics::new(id)));
    }

    /// Wakes the task that keeps a peer connected: there is news of it.
    pub(crate) fn wake_connector(&self, id: NodeId) {
        if let Some(peer) = self.peers.borrow().get(&id) {
            peer.wake_connector.notify_one();
        }
    }

    /// Notified when the peer should be dialled.
    pub(crate) fn connector_waker(&self, id: NodeId) -> Option<Rc<Notify>> {
        self.peers.borrow().get(&id).map(|peer| Rc::clone(&peer.wake_connector))
    }

    /// Whether a peer is connected.
    pub(crate) fn is_up(&self, id: NodeId) -> bool {
        self.peers.borrow().get(&id).is_some_and(|peer| peer.link.is_some())
    }

    /// The signs of life of all nodes of the cluster, by id.
    pub(crate) fn liveness(&self) -> Vec<(NodeId, Liveness)> {
        let liveness = |peer: &Peer| Liveness { connected: peer.link.is_some(), heard: peer.heard };
        let peers = self.peers.borrow();
        let members = peers.iter().filter(|(_, peer)| peer.gateway.is_none());
        members.map(|(id, peer)| (*id, liveness(peer))).collect()
    }

    /// Decides whether a peer whose handshake is in order, and which has proved this, may connect now.
    ///
    /// # Errors
    /// Why not, in words for both sides' logs.
    pub(super) fn admit(&self, heard: &Handshake, proof: &Proof) -> Result<(), String> {
        let me = self.node.me;
        let them = heard.from;
        if !self.open.get() {
            return Err(format!("node {me} does not serve yet"));
        }
        let peers = self.peers.borrow();
        let peer = peers.get(&them).ok_or_else(|| format!("node {me} knows no node {them}"))?;
        match &peer.introduced {
            Some((process, name)) if *process == heard.process => {
                self.guard.check_node(proof, name)
            }
            _ => Err(format!("this process of node {them} has not sent a Hello")),
        }
    }

    /// Puts a connection into force; an older one to the same peer ends.
    pub(super) fn install(self: &Rc<Self>, heard: &Handshake, streams: Streams) {
        let id = heard.from;
        self.lose(id, None, "replaced by a new connection");
        let epoch = self.epochs.get() + 1;
        self.epochs.set(epoch);
        let Streams { data, bulk } = streams;
        let receivers = [(Class::Data, data.receiver), (Class::Bulk, bulk.receiver)];
        let readers = receivers.map(|(class, receiver)| {
            let links = Rc::clone(self);
            let read = async move {
                let reason = links.read(id, epoch, class, receiver).await;
                links.lose(id, Some(epoch), &reason);
            };
            tokio::task::spawn_local(read).abort_handle()
        });
        let mut peers = self.peers.borrow_mut();
        let Some(peer) = peers.get_mut(&id) else { return };
        peer.link = Some(Link { epoch, data: data.sender, bulk: bulk.sender, readers });
        peer.heard = self.clock.mono();
        peer.metrics.up.set(1.0);
        tracing::info!("node {id} is connected");
        self.inbox.push(Arrival::PeerUp { peer: id, epoch, process: heard.process });
        self.gossip_wakeup.notify_one();
    }

    /// Ends a connection (the one of `epoch` only, if given).
    pub(crate) fn lose(&self, id: NodeId, epoch: Option<u64>, reason: &str) {
        let mut peers = self.peers.borrow_mut();
        let Some(peer) = peers.get_mut(&id) else { return };
        let Some(link) = peer.link.take_if(|link| epoch.is_none_or(|epoch| epoch == link.epoch))
        else {
            return;
        };
        drop(link);
        peer.metrics.up.set(0.0);
        peer.wake_connector.notify_one();
        tracing::warn!("node {id} is not connected any more: {reason}");
        self.gossip_wakeup.notify_one();
        self.inbox.push(Arrival::PeerDown { peer: id });
    }

    /// Ends all connections and takes no new ones.
    pub(crate) fn close(&self) {
        self.open.set(false);
        let ids: Vec<NodeId> = self.peers.borrow().keys().copied().collect();
        for id in ids {
            self.lose(id, None, "this node is stopping");
        }
    }

    /// Sends a frame of the shard. A frame for a peer that is not connected is dropped: the
    /// shard learns of the loss by `PeerDown`. Returns whether another task has yet to write it.
    pub(crate) fn send(&self, to: NodeId, class: Class, frame: Bytes, tail: Bytes) -> bool {
        let queued = {
            let peers = self.peers.borrow();
            let Some((peer, link)) = peers.get(&to).and_then(|p| Some((p, p.link.as_ref()?)))
            else {
                return false;
            };
            peer.metrics.sent.increment((frame.len() + tail.len()) as u64);
            let sender = match class {
                Class::Data => &link.data,
                Class::Bulk => &link.bulk,
            };
            sender.send_frame(frame, tail).map(|()| sender.queued())
        };
        queued
            .inspect_err(|reason| self.lose(to, None, &reason.to_string()))
            .is_ok_and(|bytes| bytes > 0)
    }

    /// Bytes of frames that streams have not taken yet.
    pub(crate) fn queued(&self) -> usize {
        let peers = self.peers.borrow();
        let links = peers.values().filter_map(|peer| peer.link.as_ref());
        links.map(|link| link.data.queued() + link.bulk.queued()).sum()
    }

    /// Whether `epoch` is the connection in force.
    pub(crate) fn is_current(&self, id: NodeId, epoch: u64) -> bool {
        let peers = self.peers.borrow();
        peers.get(&id).and_then(|peer| peer.link.as_ref()).is_some_and(|link| link.epoch == epoch)
    }

    /// Sends a datagram of the gossip to a peer, if it is connected. Its loss is no news: nobody
    /// waits for a datagram.
    pub(crate) fn send_datagram(&self, id: NodeId, datagram: Bytes) {
        if let Some(link) = self.peers.borrow().get(&id).and_then(|peer| peer.link.as_ref()) {
            let _ = link.data.send(Content::Datagram(datagram));
        }
    }

    /// Waits until there are datagrams for the gossip, or connections have changed.
    pub(crate) async fn gossip_wakeup(&self) {
        self.gossip_wakeup.notified().await;
    }

    /// A peer is judged otherwise than before: the turn shows it.
    pub(crate) fn members_changed(&self) {
        self.inbox.push(Arrival::Control(Control::MembersChanged));
    }

    /// Takes the oldest datagram that came through a stream.
    pub(crate) fn take_datagram(&self) -> Option<Bytes> {
        self.datagrams.borrow_mut().pop_front()
    }

    fn keep_datagram(&self, datagram: Bytes) {
        let mut datagrams = self.datagrams.borrow_mut();
        if datagrams.len() == WAITING_DATAGRAMS {
            datagrams.pop_front();
        }
        datagrams.push_back(datagram);
        self.gossip_wakeup.notify_one();
    }

    /// Reads a stream until it ends; says why it did.
    async fn read(&self, id: NodeId, epoch: u64, class: Class, mut receiver: Receiver) -> String {
        receiver.establish(class);
        loop {
            receiver.pause(self.inbox.peer_capacity()).await;
            let content = match receiver.message().await {
                Ok(content) => content,
                Err(error) => return error.to_string(),
            };
            let mut peers = self.peers.borrow_mut();
            let Some(peer) = peers.get_mut(&id) else { return "unknown peer".to_owned() };
            if peer.link.as_ref().is_none_or(|link| link.epoch != epoch) {
                return "it was replaced".to_owned();
            }
            peer.heard = self.clock.mono();
            match content {
                Content::Body(body) => {
                    peer.metrics.received.increment(body.len() as u64);
                    self.inbox.push(Arrival::Frame { from: id, epoch, class, body });
                }
                Content::Datagram(cluster_report)
                    if peer.gateway.is_some() || self.node.gateway =>
                {
                    if let Err(reason) = peer.take(cluster_report) {
                        return reason;
                    }
                }
                Content::Datagram(datagram) => self.keep_datagram(datagram),
                Content::Handshake(_) | Content::Refusal(_) => {
                    return "it sent a second handshake".to_owned();
                }
            }
        }
    }

    /// A gateway was admitted: its process may connect. False if another process has its id.
    pub(crate) fn register_gateway(
        &self,
        registration: &Registration,
        said: &Announcement,
    ) -> bool {
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(registration.gateway);
        let peer = peer.or_insert_with(|| Peer::new(PeerMetrics::of_gateways()));
        let known = peer.introduced.as_ref().map_or(registration.nonce, |(process, _)| *process);
        if peer.link.is_some() && known != registration.nonce {
            return false;
        }
        peer.introduced = Some((registration.nonce, said.name.clone()));
        peer.gateway = Some(said.advertised.clone());
        peer.heard = self.clock.mono();
        true
    }

    /// The gateways that are connected, by id.
    pub(crate) fn gateways(&self) -> Vec<ConnectedGateway> {
        let now = self.clock.now();
        let peers = self.peers.borrow();
        let gateways = peers.iter().filter(|(_, peer)| peer.link.is_some());
        let gateway = |(id, peer): (&NodeId, &Peer)| {
            let (_, name) = peer.introduced.clone()?;
            let advertised = peer.gateway.clone()?;
            Some(ConnectedGateway {
                id: *id,
                name,
                advertised,
                view: peer.view(MemberState::Alive, now),
            })
        };
        gateways.filter_map(gateway).collect()
    }

    /// A gateway's view of a node: alive if connected, otherwise as the other nodes report.
    pub(crate) fn view(&self, id: NodeId) -> Option<View> {
        let now = self.clock.now();
        let peers = self.peers.borrow();
        let down = |peer: &Peer| {
            let told = peer.cluster_report.as_ref().filter(|_| peer.link.is_some());
            told.is_some_and(|told| told.down.contains(&id))
        };
        let peer = peers.get(&id)?;
        let state = if peer.link.is_some() {
            MemberState::Alive
        } else if peers.values().any(down) {
            MemberState::Down
        } else {
            MemberState::Suspect
        };
        Some(peer.view(state, now))
    }

    /// Sends a cluster report: from a gateway to the nodes, or from a node to its gateways.
    pub(crate) fn publish(&self, cluster_report: &ClusterReport) {
        let listens = |peer: &Peer| peer.gateway.is_some() || self.node.gateway;
        let peers = self.peers.borrow();
        let ids = peers.iter().filter(|(_, peer)| peer.link.is_some() && listens(peer));
        let ids: Vec<NodeId> = ids.map(|(id, _)| *id).collect();
        drop(peers);
        if ids.is_empty() {
            return;
        }
        let bytes = cluster_report.encode();
        for id in ids {
            self.send_datagram(id, bytes.clone());
        }
    }

    /// Ends the connections of a gateway with nodes that hang, and forgets gateways that are gone.
    /// `slept`: this process itself did not run, so their silence means nothing.
    pub(crate) fn expire_gateway_links(&self, slept: bool) {
        let now = self.clock.mono();
        let mut peers = self.peers.borrow_mut();
        peers.retain(|_, peer| {
            let gone = peer.gateway.is_some() && peer.link.is_none();
            !gone || now.since(peer.heard) < FORGOTTEN
        });
        let mut silent = Vec::new();
        for (id, peer) in peers.iter_mut().filter(|_| self.node.gateway) {
            if slept {
                peer.heard = now;
            } else if peer.link.is_some() && now.since(peer.heard) >= SILENCE {
                silent.push(*id);
            }
        }
        drop(peers);
        for id in silent {
            self.lose(id, None, "it has been silent for two seconds");
        }
    }

    /// Shows how many bytes are in flight to a peer.
    pub(crate) fn set_in_flight(&self, id: NodeId, bytes: usize) {
        if let Some(peer) = self.peers.borrow().get(&id) {
            peer.metrics.in_flight.set(bytes as f64);
        }
    }

    /// Shows what waits for a node that has missed writes.
    pub(crate) fn set_hints(&self, hints: &PendingHints) {
        if let Some(peer) = self.peers.borrow().get(&hints.node) {
            peer.metrics.hint_keys.set(hints.keys as f64);
            peer.metrics.hint_bytes.set(hints.bytes as f64);
            peer.metrics.dirty_slots.set(hints.dirty_slots as f64);
        }
    }

    /// Shows how many bytes the streams have not taken yet.
    pub(crate) fn show_queues(&self) {
        for peer in self.peers.borrow().values() {
            let queued =
                peer.link.as_ref().map_or(0, |link| link.data.queued() + link.bulk.queued());
            peer.metrics.queued.set(queued as f64);
        }
    }

    /// Shows how long a peer took to answer.
    pub(crate) fn show_round_trip(&self, id: NodeId, took: Duration) {
        if let Some(peer) = self.peers.borrow().get(&id) {
            peer.metrics.round_trip.record(took.as_secs_f64());
        }
    }
}
