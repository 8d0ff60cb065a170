//! A gateway: a shard without replicas, connected to every node that serves.
//!
//! Its connections have delays and are reset at random. They also end when a node crashes or is paused.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_cluster::gateway::id_of;
use kvorum_control::{Metadata, NodeInfo};
use kvorum_core::{Hlc, HybridClock, Layout, Mono, NodeId, Now, Writer};
use kvorum_shard::{ControlOptions, In, Options, Out, Shard};
use kvorum_storage::{Seed, SimDisk, Store};

use crate::checkers::Property;
use crate::host::{EPOCH_MS, Host};
use crate::rng::Rng;
use crate::settings::Settings;
use crate::world::{Event, World};

/// The id of the gateway.
pub(crate) const ID: NodeId = id_of(1);

/// The gateway of a run.
pub(crate) struct Gateway {
    shard: Shard,
    store: Store,
    rng: Rng,
    /// By host.
    connections: BTreeMap<usize, Connection>,
    deadline: Option<Mono>,
}

struct Connection {
    opened: Mono,
    incarnation: u64,
    /// When its last frame arrives, in either direction.
    arrival: Mono,
}

/// A frame between the gateway and a host.
#[derive(Debug)]
pub(crate) struct Frame {
    host: usize,
    /// Identifies its connection.
    opened: Mono,
    to_gateway: bool,
    body: Bytes,
}

impl Gateway {
    /// A gateway that knows only the bootstrap layout.
    pub(crate) fn new(
        settings: &Settings,
        bootstrap: &Arc<Layout>,
        mut rng: Rng,
    ) -> anyhow::Result<Gateway> {
        let disk = Arc::new(SimDisk::new());
        let seed = Seed { bytes: rng.bytes() };
        let (store, _) = Store::open(disk, settings.storage.clone(), seed)?;
        let options = Options { me: ID, seed: rng.any(), ..settings.shard.clone() };
        let control = ControlOptions {
            info: NodeInfo::default(),
            policy: settings.policy,
            bootstrap: Arc::clone(bootstrap),
            data_lost: false,
            encrypted: false,
            initial_level: 0,
        };
        let clock = HybridClock::new(Writer::default(), Hlc::default());
        let shard =
            Shard::with_control(options, control, Arc::new(Metadata::genesis(bootstrap)), clock);
        Ok(Gateway { shard, store, rng, connections: BTreeMap::new(), deadline: None })
    }
}

impl World {
    /// Runs a turn of the gateway.
    pub(crate) fn step_gateway(&mut self, input: In) {
        let Some(Gateway { shard, store, deadline, .. }) = &mut self.gateway else { return };
        let now = Now { mono: self.now, wall_ms: EPOCH_MS + self.now.0 / 1000 };
        let mut out = Vec::new();
        shard.step(now, input, store, &mut out);
        shard.end_of_turn(now, store, &mut out);
        deadline.take_if(|due| *due <= now.mono);
        let wanted = shard.next_deadline().map(|at| at.max(Mono(now.mono.0 + 1)));
        if let Some(at) = wanted.filter(|at| deadline.is_none_or(|due| *at < due)) {
            *deadline = Some(at);
            self.at(at, Event::GatewayDeadline);
        }
        for effect in out {
            match effect {
                Out::Reply { ticket, outcome } => self.reply(ticket, outcome),
                Out::Send { to, frame, .. } => self.send_frame(self.host_of(to), false, frame),
                Out::BadFrame { from, reason } if self.layout.nodes().contains(&from) => {
                    let details = format!("the gateway got a bad frame from {from}: {reason}");
                    self.violated(Property::RecoversAfterHealing, details);
                }
                _ => {}
            }
        }
    }

    /// Wakes the gateway, unless its deadline has moved.
    pub(crate) fn gateway_deadline(&mut self) {
        if self.gateway.as_ref().is_some_and(|gateway| gateway.deadline == Some(self.now)) {
            self.step_gateway(In::Deadline);
        }
    }

    /// Sends a frame over the gateway's connection to a host, if there is one.
    pub(crate) fn send_frame(&mut self, host: usize, to_gateway: bool, body: Bytes) {
        let Some(Gateway { connections, rng, .. }) = &mut self.gateway else { return };
        let Some(Connection { opened, arrival, .. }) = connections.get_mut(&host) else { return };
        *arrival = Mono(self.now.0 + rng.between(100, 5_000)).max(*arrival);
        let at = *arrival;
        let frame = Frame { host, opened: *opened, to_gateway, body };
        self.at(at, Event::GatewayFrame(frame));
    }

    /// Delivers a frame whose connection is still open.
    pub(crate) fn deliver_frame(&mut self, Frame { host, opened, to_gateway, body }: Frame) {
        let connection = self.gateway.as_ref().and_then(|gateway| gateway.connections.get(&host));
        let Some((connection, peer)) = connection.zip(self.hosts.get(host)) else { return };
        if connection.opened != opened || connection.incarnation != peer.incarnation {
            return;
        }
        match to_gateway {
            true => self.step_gateway(In::Frame { from: peer.id, body, arrived: self.now }),
            false => self.push(host, In::Frame { from: ID, body, arrived: self.now }),
        }
    }

    /// Opens or closes the gateway's connection to a host.
    pub(crate) fn tend_gateway(&mut self, host: usize) {
        let (Some(gateway), Some(peer)) = (&mut self.gateway, self.hosts.get_mut(host)) else {
            return;
        };
        let Host { id, incarnation, paused, retired, .. } = *peer;
        let metadata = peer.metadata.clone().filter(|_| !paused && !retired);
        let Some(open) = gateway.connections.get(&host) else {
            // A node with nothing left to do has also taken the end of the last connection.
            let idle = peer.node.as_mut().filter(|node| node.inbox.is_empty());
            let Some((node, metadata)) = idle.zip(metadata) else { return };
            if gateway.shard.layout().version() < metadata.version() {
                return self.step_gateway(In::Metadata(metadata));
            }
            if gateway.shard.layout().nodes().contains(&id) && gateway.rng.permille(300) {
                node.inbox.push_back(In::PeerUp(ID));
                let connection = Connection { opened: self.now, incarnation, arrival: self.now };
                gateway.connections.insert(host, connection);
                self.wake(host);
                self.step_gateway(In::PeerUp(id));
            }
            return;
        };
        let resets = !self.nemesis.is_stopped() && gateway.rng.permille(10);
        if resets || metadata.is_none() || open.incarnation != incarnation {
            gateway.connections.remove(&host);
            peer.node.iter_mut().for_each(|node| node.drop_link(ID));
            self.wake(host);
            self.step_gateway(In::PeerDown(id));
        }
    }
}
