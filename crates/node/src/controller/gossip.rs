//! Drives gossip: a UDP socket, timers, and the peer streams as a fallback transport.
//!
//! It runs on the shard thread on purpose: a node whose shard thread hangs must not look alive
//! because another thread answers for it. A datagram costs microseconds, and is handled outside of
//! turns.

mod metrics;
mod targets;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_cluster::membership::{
    Addresses, Effect, Gossip, HealthReport, Incarnation, MemberState, Options as Own, Path,
    Refusal, View, fingerprint,
};
use kvorum_control::Metadata;
use kvorum_core::{Mono, NodeId};
use tokio::net::UdpSocket;
use tokio::sync::Notify;
use tokio::task::spawn_local;

use self::metrics::GossipMetrics;
use self::targets::Targets;
use super::bootstrap::Discovery;
use crate::announcement::Announcement;
use crate::clock::Clock;
use crate::options::{Advertised, Options};
use crate::peer::Links;

/// The longest datagram that is read whole; longer ones are cut short, and refused.
const BUFFER_BYTES: usize = 2048;
/// How often this node looks where the others are to be found.
const LOOK: Duration = Duration::from_millis(500);
/// How many datagrams are taken before others have their turn.
const AT_ONCE: usize = 64;

/// The gossip task and its view of the members.
pub(crate) struct GossipTask {
    options: Options,
    ourselves: Announcement,
    clock: Clock,
    socket: UdpSocket,
    links: Rc<Links>,
    bootstrap: Rc<RefCell<Discovery>>,
    /// There is none before this node serves, and after it has stopped.
    gossip: RefCell<Option<Gossip>>,
    opened: Notify,
    /// A change of health is reported at once: operators act on it.
    report_due: Notify,
    targets: Rc<Targets>,
    /// When the targets were looked after last.
    looked: Cell<Mono>,
    /// The processes that have answered since that was asked last.
    answered: RefCell<BTreeMap<NodeId, u64>>,
    metrics: GossipMetrics,
}

impl GossipTask {
    /// Starts the task that takes part once this node serves.
    pub(crate) fn start(
        socket: UdpSocket,
        options: &Options,
        ourselves: &Announcement,
        bootstrap: &Rc<RefCell<Discovery>>,
        links: &Rc<Links>,
    ) -> Rc<GossipTask> {
        let ipv6 = socket.local_addr().is_ok_and(|address| address.is_ipv6());
        let members = Rc::new(GossipTask {
            options: options.clone(),
            ourselves: ourselves.clone(),
            clock: links.clock(),
            socket,
            links: Rc::clone(links),
            bootstrap: Rc::clone(bootstrap),
            gossip: RefCell::default(),
            opened: Notify::new(),
            report_due: Notify::new(),
            targets: Rc::new(Targets::new(ipv6)),
            looked: Cell::new(Mono::default()),
            answered: RefCell::default(),
            metrics: GossipMetrics::new(),
        });
        spawn_local(Rc::clone(&members).run());
        members
    }

    /// This node serves in a cluster of these nodes, as the `start`th process of its log: from now
    /// on it takes part.
    pub(crate) fn open(&self, nodes: &[NodeId], founders: &[NodeId], start: u32) {
        let own = Own {
            me: self.options.id,
            nodes: nodes.to_vec(),
            cluster: fingerprint(&self.options.cluster, founders),
            incarnation: Incarnation::of_start(start),
            process: self.links.node().process,
            secret: self.options.cluster_secret.clone(),
            interval: self.options.gossip_interval,
            addresses: published(&self.ourselves),
        };
        let gossip = Gossip::new(own, self.clock.mono());
        self.metrics.show(|state| gossip.count(state));
        self.gossip.replace(Some(gossip));
        self.opened.notify_one();
    }

    /// Follows the list of members.
    pub(crate) fn follow(&self, metadata: &Metadata) {
        if let Some(gossip) = self.gossip.borrow_mut().as_mut() {
            gossip.set_nodes(
                metadata.layout.nodes(),
                metadata.nodes.keys().copied(),
                self.clock.mono(),
            );
            self.metrics.show(|state| gossip.count(state));
        }
    }

    /// Tells the others that this node leaves, and takes no more part.
    pub(crate) fn close(&self) {
        let gossip = self.gossip.borrow_mut().take();
        if let Some(mut gossip) = gossip {
            gossip.leave(self.clock.mono());
            self.execute(gossip.take_effects());
        }
    }

    /// The state and health of a peer.
    pub(crate) fn view(&self, node: NodeId) -> View {
        let unknown = View { state: MemberState::Suspect, heartbeat: 0, seen_ms: 0, health: None };
        self.gossip.borrow().as_ref().and_then(|gossip| gossip.view(node)).unwrap_or(unknown)
    }

    /// Replaces this node's health report.
    pub(crate) fn set_health_report(&self, health: HealthReport) {
        if let Some(gossip) = self.gossip.borrow_mut().as_mut() {
            gossip.set_health_report(health);
            if gossip.is_report_due() {
                self.report_due.notify_one();
            }
        }
    }

    /// The processes that have answered since the last call.
    pub(crate) fn take_answered(&self) -> BTreeMap<NodeId, u64> {
        self.answered.take()
    }

    /// Takes part for as long as the shard thread runs.
    async fn run(self: Rc<Self>) {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let deadline = self.gossip.borrow().as_ref().map(Gossip::next_deadline);
            let Some(deadline) = deadline else {
                self.opened.notified().await;
                continue;
            };
            let deadline = tokio::time::Instant::from_std(self.clock.instant(deadline));
            tokio::select! {
                // An error is met again, and reported, when the socket is read.
                _ = self.socket.readable() => {}
                () = self.links.gossip_wakeup() => {}
                () = self.report_due.notified() => {}
                () = tokio::time::sleep_until(deadline) => {}
            }
            // What has arrived comes first: it may be what would be missed otherwise.
            self.drain(&mut buffer);
            self.tick();
        }
    }

    /// Takes the datagrams that have arrived, by UDP and through streams.
    fn drain(&self, buffer: &mut [u8]) {
        for _ in 0..AT_ONCE {
            match self.socket.try_recv_from(buffer) {
                Ok((len, source)) => {
                    let datagram = buffer.get(..len).unwrap_or_default();
                    self.take(Path::Udp, datagram, Some(source));
                }
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => break,
                Err(error) => {
                    tracing::debug!("[GOSSIP] receive failed: {error}");
                    break;
                }
            }
        }
        while let Some(datagram) = self.links.take_datagram() {
            self.take(Path::Stream, &datagram, None);
        }
    }

    fn take(&self, path: Path, datagram: &[u8], source: Option<SocketAddr>) {
        let now = self.clock.now();
        let (taken, effects) = {
            let mut gossip = self.gossip.borrow_mut();
            let Some(gossip) = gossip.as_mut() else { return };
            (gossip.receive(now, path, datagram), gossip.take_effects())
        };
        match taken {
            Ok((from, kind)) => {
                self.metrics.received(kind);
                if let Some(source) = source {
                    self.targets.learn(from, source);
                }
            }
            Err(refusal) => self.refused(refusal, source, now.mono),
        }
        self.execute(effects);
    }

    fn refused(&self, refusal: Refusal, source: Option<SocketAddr>, now: Mono) {
        if let Some(count) = self.metrics.refused(refusal, now) {
            let source = source.map_or_else(|| "a stream".to_owned(), |from| from.to_string());
            let reason = refusal.name();
            tracing::warn!("[GOSSIP] {count} datagrams were refused, last from {source}: {reason}");
        }
    }

    fn tick(&self) {
        let now = self.clock.now();
        let effects = {
            let mut gossip = self.gossip.borrow_mut();
            let Some(gossip) = gossip.as_mut() else { return };
            for (node, liveness) in self.links.liveness() {
                gossip.set_connected(node, liveness.connected);
                if liveness.connected {
                    let ago = now.mono.since(liveness.heard).as_millis();
                    let ago = u64::try_from(ago).unwrap_or(u64::MAX);
                    gossip.heard(node, liveness.heard, now.wall_ms.saturating_sub(ago));
                }
            }
            if gossip.next_deadline() <= now.mono || gossip.is_report_due() {
                gossip.tick(now.mono);
            }
            gossip.take_effects()
        };
        if now.mono.since(self.looked.get()) >= LOOK {
            self.looked.set(now.mono);
            self.refresh_targets(now.mono);
        }
        self.execute(effects);
    }

    /// Sees where the others are to be found now.
    fn refresh_targets(&self, now: Mono) {
        for (node, _) in self.links.liveness() {
            let lost = self.view(node).state != MemberState::Alive;
            let (_, advertised) = self.bootstrap.borrow().address(node);
            Targets::look(&self.targets, node, &advertised, lost, now);
        }
    }

    fn execute(&self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send { to, path: Path::Stream, kind, datagram } => {
                    self.metrics.sent(kind);
                    self.links.send_datagram(to, datagram);
                }
                Effect::Send { to, path: Path::Udp, kind, datagram } => {
                    self.metrics.sent(kind);
                    self.send(to, &datagram);
                }
                Effect::Changed(node, state) => self.changed(node, state),
                Effect::Lost(node) => {
                    self.links.lose(node, None, "it is suspect and does not answer");
                }
                Effect::Majority(true) => {
                    tracing::info!("[GOSSIP] a majority of the nodes is alive");
                }
                Effect::Majority(false) => tracing::warn!(
                    "[GOSSIP] lost majority: most nodes are not alive, or this one is cut off"
                ),
                Effect::Answered { node, process, round_trip } => {
                    self.links.show_round_trip(node, round_trip);
                    self.answered.borrow_mut().insert(node, process);
                }
                Effect::Moved(node, addresses) => {
                    self.bootstrap.borrow_mut().published(node, &announced(addresses));
                }
            }
        }
    }

    fn changed(&self, node: NodeId, state: MemberState) {
        match state {
            MemberState::Alive => tracing::info!("[GOSSIP] node {node} is alive"),
            MemberState::Suspect => tracing::warn!("[GOSSIP] node {node} is suspect: no answer"),
            MemberState::Down => {
                tracing::warn!("[GOSSIP] node {node} is down: a majority of the nodes say so");
            }
        }
        if let Some(gossip) = self.gossip.borrow().as_ref() {
            self.metrics.show(|state| gossip.count(state));
        }
        // What the status shows has changed.
        self.links.members_changed();
    }

    /// Sends a datagram. One that the socket does not take is lost, as others are on their way.
    fn send(&self, to: NodeId, datagram: &Bytes) {
        if self.options.cuts.as_ref().is_some_and(|cuts| cuts.has(to)) {
            return;
        }
        let alive = self.view(to).state == MemberState::Alive;
        let Some(target) = self.targets.of(to, alive) else { return };
        if let Err(error) = self.socket.try_send_to(datagram, target) {
            tracing::debug!("[GOSSIP] a datagram to node {to} at {target} was not sent: {error}");
        }
    }
}

/// This node's addresses, as gossip tells them: datagrams have no room for more.
fn published(ourselves: &Announcement) -> Addresses {
    let Advertised {
        host,
        resp_port,
        grpc_port,
        http_port,
        peer_port,
        gossip_port,
        resp_cluster_port,
        ..
    } = ourselves.advertised.clone();
    let ports = [resp_port, grpc_port, http_port, peer_port, gossip_port, resp_cluster_port];
    Addresses { name: ourselves.name.clone(), host, ports }
}

/// Another node's addresses, as if it had introduced itself.
fn announced(addresses: Addresses) -> Announcement {
    let [resp_port, grpc_port, http_port, peer_port, gossip_port, resp_cluster_port] =
        addresses.ports;
    let host = addresses.host;
    let advertised = Advertised {
        host,
        resp_port,
        resp_cluster_port,
        grpc_port,
        http_port,
        peer_port,
        gossip_port,
        ..Advertised::default()
    };
    Announcement { name: addresses.name, advertised, ..Announcement::default() }
}
