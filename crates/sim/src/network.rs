//! The simulated network: one connection per pair of nodes, with delays, cuts and resets.
//!
//! A connection behaves like the real one: the frames of a class arrive in order or not at all,
//! frames of different classes overtake each other, a cut shows only after a while, and when a
//! connection is lost nobody knows which of the last frames arrived.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::{Mono, NodeId};
use kvorum_shard::Class;

use crate::regions::Regions;
use crate::rng::Rng;

/// A frame in flight.
#[derive(Clone, Debug)]
pub struct Packet {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The connection it belongs to.
    pub epoch: u64,
    /// The stream it belongs to.
    pub class: Class,
    /// The frame.
    pub body: Bytes,
}

/// The state of the connection between two nodes.
#[derive(Debug, Default)]
pub struct Link {
    /// The delay that the distance between its regions adds, in microseconds.
    distance_micros: u64,
    /// Counts connections; packets of earlier ones are dropped.
    pub epoch: u64,
    /// Whether the lower and the higher node believe it open.
    open: (bool, bool),
    /// Whether packets from the lower and from the higher node are held back.
    cut: (bool, bool),
    /// A stream that makes no progress, in either direction.
    pub stalled: Option<Class>,
    /// Since when the other side has been silent.
    pub silent_since: Option<Mono>,
    /// How much news the two nodes had when they were last introduced.
    pub news: u64,
    /// Earliest arrival of the next packet, by direction and class: order is kept.
    arrival: BTreeMap<(bool, Class), Mono>,
    /// When the last packet has left its sender, by direction and class.
    departure: BTreeMap<(bool, Class), Mono>,
    /// Packets held back by a cut, in a stalled stream or by a stopped receiver.
    pub held: Vec<Packet>,
}

/// All links and their latencies.
#[derive(Debug)]
pub struct Network {
    links: BTreeMap<(NodeId, NodeId), Link>,
    regions: Regions,
    /// The region of each node.
    sites: BTreeMap<NodeId, usize>,
    rng: Rng,
    /// The usual delay of a packet, in microseconds: lowest and highest.
    delay: (u64, u64),
    /// How many packets in a thousand arrive twice.
    duplicates: u64,
    /// How many of a thousand packets take up to 200 ms more.
    stragglers: u64,
    /// Bytes per second of each stream, if limited.
    bandwidth: Option<u64>,
    sent_bytes: usize,
}

impl Network {
    /// A network without nodes.
    #[must_use]
    pub fn new(regions: Regions, mut rng: Rng) -> Network {
        let low = rng.between(20, 500);
        let high = low + rng.between(100, 20_000);
        let stragglers = if rng.permille(300) { rng.between(5, 150) } else { 5 };
        let links = BTreeMap::new();
        let sites = BTreeMap::new();
        let delay = (low, high);
        Network {
            links,
            regions,
            sites,
            rng,
            delay,
            duplicates: 10,
            stragglers,
            bandwidth: None,
            sent_bytes: 0,
        }
    }

    /// Adds the links of a node to all earlier ones, which have lower ids.
    pub fn add(&mut self, node: NodeId, region: usize) {
        for (&other, &there) in &self.sites {
            let distance_micros = self.regions.round_trip_ms(region, there) * 500;
            self.links.insert((other, node), Link { distance_micros, ..Link::default() });
        }
        self.sites.insert(node, region);
    }

    /// The size of all frames so far.
    pub const fn sent_bytes(&self) -> usize {
        self.sent_bytes
    }

    /// The pairs of nodes, in order.
    #[must_use]
    pub fn pairs(&self) -> Vec<(NodeId, NodeId)> {
        self.links.keys().copied().collect()
    }

    /// The link between two nodes.
    pub fn link(&mut self, a: NodeId, b: NodeId) -> Option<&mut Link> {
        self.links.get_mut(&(a.min(b), a.max(b)))
    }

    /// When a packet sent now arrives, and a second time when a copy of it does.
    pub fn arrivals(&mut self, now: Mono, packet: &Packet) -> (Mono, Option<Mono>) {
        self.sent_bytes += packet.body.len();
        let straggles = self.rng.permille(self.stragglers);
        let slow = if straggles { self.rng.between(0, 200_000) } else { 0 };
        let delay = self.rng.between(self.delay.0, self.delay.1) + slow;
        let copy = self.rng.permille(self.duplicates).then(|| self.rng.between(0, 50_000));
        let key = (packet.from < packet.to, packet.class);
        let transmission =
            self.bandwidth.map_or(0, |rate| packet.body.len() as u64 * 1_000_000 / rate);
        let Some(link) = self.link(packet.from, packet.to) else { return (now, None) };
        let earliest = link.arrival.get(&key).copied().unwrap_or_default();
        let departure = link.departure.entry(key).or_default();
        *departure = Mono(departure.0.max(now.0) + transmission);
        let at = Mono(departure.0 + delay + link.distance_micros).max(Mono(earliest.0 + 1));
        let copy = copy.map(|more| Mono(at.0 + 1 + more));
        link.arrival.insert(key, copy.unwrap_or(at));
        (at, copy)
    }

    /// Cuts or heals the direction from one node to another.
    pub fn cut(&mut self, from: NodeId, to: NodeId, cut: bool) {
        if let Some(link) = self.link(from, to) {
            if from < to {
                link.cut.0 = cut;
            } else {
                link.cut.1 = cut;
            }
        }
    }

    /// Lets no packet take less or more than that, in microseconds.
    pub fn steady(&mut self, delay: (u64, u64)) {
        (self.delay, self.stragglers) = (delay, 0);
    }

    /// Lets no packet arrive twice. The late copy holds up all that follow it.
    pub fn stop_duplicating(&mut self) {
        self.duplicates = 0;
    }

    /// Limits every stream to this many bytes per second, until the network heals.
    pub fn throttle(&mut self, bytes_per_second: u64) {
        self.bandwidth = Some(bytes_per_second.max(1));
    }

    /// Lets one stream of every connection make no progress.
    pub fn stall(&mut self, class: Class) {
        self.links.values_mut().for_each(|link| link.stalled = Some(class));
    }

    /// Heals every cut, and lets all streams go on.
    pub fn heal(&mut self) {
        self.bandwidth = None;
        self.links.values_mut().for_each(Link::heal);
    }
}

impl Link {
    /// Ends its cuts and stalls.
    pub fn heal(&mut self) {
        (self.cut, self.stalled) = ((false, false), None);
    }

    /// Whether a packet is held back.
    #[must_use]
    pub fn holds(&self, packet: &Packet) -> bool {
        let cut = if packet.from < packet.to { self.cut.0 } else { self.cut.1 };
        cut || self.stalled == Some(packet.class)
    }

    /// Whether packets pass in both directions.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.cut == (false, false)
    }

    /// Whether a side (the lower of the pair or not) believes the connection open.
    #[must_use]
    pub fn is_open(&self, lower: bool) -> bool {
        if lower { self.open.0 } else { self.open.1 }
    }

    /// Whether both sides know that there is no connection.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.open == (false, false)
    }

    /// Closes one side.
    pub fn close(&mut self, lower: bool) {
        if lower {
            self.open.0 = false;
        } else {
            self.open.1 = false;
        }
    }

    /// Opens a new connection.
    pub fn connect(&mut self) {
        self.epoch += 1;
        self.open = (true, true);
        self.silent_since = None;
        self.news = 0;
        self.arrival.clear();
        self.departure.clear();
        self.held.clear();
    }
}
