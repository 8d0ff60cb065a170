//! A gateway: a driver without replicas, connected to every node that serves.
//!
//! Its connections have delays and are reset at random. They also end when a node crashes or is paused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_cluster::bootstrap::BootstrapRecord;
use kvorum_cluster::gateway::{Admission, id_of};
use kvorum_control::Metadata;
use kvorum_core::{Layout, Mono, NodeId, Now, Request};
use kvorum_driver::{BootstrapState, Driver, Findings, QueuedRequest, ReceivedFrame, Stored};
use kvorum_replication::Ticket;
use kvorum_shard::{Broker, Class, Out};
use kvorum_storage::{Fatal, Seed, SimDisk, Store};

use crate::checkers::Property;
use crate::host::{EPOCH_MS, Host};
use crate::node::Caller;
use crate::rng::Rng;
use crate::settings::Settings;
use crate::world::{Event, World};

/// The id of the gateway.
pub(crate) const ID: NodeId = id_of(1);

/// The gateway of a run.
pub(crate) struct Gateway {
    driver: Driver<Caller>,
    bootstrap: BootstrapState,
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
    class: Class,
    body: Bytes,
}

impl Gateway {
    /// A gateway that a member has admitted with the first version of the metadata.
    pub(crate) fn new(
        settings: &Settings,
        founded: &Arc<Layout>,
        mut rng: Rng,
    ) -> anyhow::Result<Gateway> {
        let disk = Arc::new(SimDisk::new());
        let seed = Seed { bytes: rng.bytes() };
        let (mut store, recovery) = Store::open(disk, settings.storage.clone(), seed)?;
        let candidate = Stored::read(&recovery, &mut store).candidate(String::new(), ID, 0);
        let mut bootstrap = BootstrapState::for_gateway(candidate);
        let admission = Admission {
            node: NodeId::FIRST,
            nonce: 0,
            bootstrapped: BootstrapRecord::new(Vec::new(), Layout::clone(founded)),
            metadata: Arc::new(Metadata::genesis(founded)),
        };
        bootstrap.gateway_mut().map(|gateway| gateway.receive(&admission)).transpose()?;
        let mut driver = Driver::new(settings.driver(ID, rng.any()), store, Broker::default());
        driver.advance_bootstrap(clock(Mono(0)), &mut bootstrap, Findings::default());
        Ok(Gateway { driver, bootstrap, rng, connections: BTreeMap::new(), deadline: None })
    }

    /// Runs turns until the backlog is empty. The store is in memory, so its jobs take no time.
    fn run(&mut self, now: Now) -> Result<Vec<Out>, Fatal> {
        let Gateway { driver, bootstrap, .. } = self;
        let mut outputs = Vec::new();
        loop {
            while let Some(QueuedRequest { caller, request, .. }) = driver.next_request(now) {
                driver.submit(now, caller.ticket, request);
            }
            driver.end_of_turn(now, Duration::ZERO);
            outputs.extend(driver.take_outputs()?.unwrap_or_default());
            while let Some(work) = driver.maintain(now.mono) {
                driver.store_mut().work_done(work.run());
            }
            if let Some(frame) = driver.seal(bootstrap, false, now.mono) {
                driver.complete_sync(bootstrap, frame.job.run(), Duration::ZERO, now.mono)?;
                driver.step(now, driver.durability());
            } else if !driver.has_work() {
                return Ok(outputs);
            }
        }
    }
}

/// The gateway's clocks are right.
const fn clock(mono: Mono) -> Now {
    Now { mono, wall_ms: EPOCH_MS + mono.0 / 1000 }
}

impl World {
    /// Sends a request to the gateway.
    pub(crate) fn ask_gateway(&mut self, ticket: Ticket, request: Request) {
        let caller = Caller { ticket, connection: None };
        self.step_gateway(|gateway, now| {
            gateway.driver.push_request(QueuedRequest { caller, request, arrived: now.mono });
        });
    }

    /// Gives the gateway an input, and runs it.
    fn step_gateway(&mut self, input: impl FnOnce(&mut Gateway, Now)) {
        let Some(gateway) = &mut self.gateway else { return };
        let now = clock(self.now);
        input(gateway, now);
        let out = match gateway.run(now) {
            Ok(out) => out,
            Err(error) => {
                let details = format!("the store of the gateway failed: {error}");
                return self.violated(Property::RecoversAfterHealing, details);
            }
        };
        let Gateway { driver, deadline, .. } = gateway;
        deadline.take_if(|due| *due <= now.mono);
        let wanted = driver.next_deadline().map(|at| at.max(Mono(now.mono.0 + 1)));
        if let Some(at) = wanted.filter(|at| deadline.is_none_or(|due| *at < due)) {
            *deadline = Some(at);
            self.at(at, Event::GatewayDeadline);
        }
        for effect in out {
            match effect {
                Out::Reply { ticket, outcome } => self.reply(ticket, outcome),
                Out::Send { to, class, frame, .. } => {
                    self.send_frame(self.host_of(to), false, class, frame);
                }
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
            self.step_gateway(|_, _| {});
        }
    }

    /// Sends a frame over the gateway's connection to a host, if there is one.
    pub(crate) fn send_frame(&mut self, host: usize, to_gateway: bool, class: Class, body: Bytes) {
        let Some(Gateway { connections, rng, .. }) = &mut self.gateway else { return };
        let Some(Connection { opened, arrival, .. }) = connections.get_mut(&host) else { return };
        *arrival = Mono(self.now.0 + rng.between(100, 5_000)).max(*arrival);
        let at = *arrival;
        let frame = Frame { host, opened: *opened, to_gateway, class, body };
        self.at(at, Event::GatewayFrame(frame));
    }

    /// Delivers a frame whose connection is still open.
    pub(crate) fn deliver_frame(&mut self, Frame { host, opened, to_gateway, class, body }: Frame) {
        let connection = self.gateway.as_ref().and_then(|gateway| gateway.connections.get(&host));
        let Some((connection, peer)) = connection.zip(self.hosts.get(host)) else { return };
        if connection.opened != opened || connection.incarnation != peer.incarnation {
            return;
        }
        if to_gateway {
            let frame = ReceivedFrame { from: peer.id, body, arrived: self.now };
            self.step_gateway(|gateway, _| gateway.driver.push_frame(class, frame));
        } else {
            self.push_frame(host, ID, class, body);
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
            let now = peer.now(self.now);
            let Some((node, metadata)) = peer.node.as_mut().zip(metadata) else { return };
            let Some(layout) = gateway.driver.shard().map(|shard| shard.layout()) else { return };
            if layout.version() < metadata.version() {
                return self.step_gateway(|Gateway { driver, bootstrap, .. }, now| {
                    bootstrap.adopt(&metadata);
                    driver.advance_bootstrap(now, bootstrap, Findings::default());
                });
            }
            if layout.nodes().contains(&id) && gateway.rng.permille(300) {
                node.connected(ID, 0, now);
                let connection = Connection { opened: self.now, incarnation, arrival: self.now };
                gateway.connections.insert(host, connection);
                self.wake(host);
                self.step_gateway(|Gateway { driver, bootstrap, .. }, now| {
                    driver.peer_up(now, bootstrap, id, 0);
                });
            }
            return;
        };
        let resets = !self.nemesis.is_stopped() && gateway.rng.permille(10);
        if resets || metadata.is_none() || open.incarnation != incarnation {
            gateway.connections.remove(&host);
            self.disconnect(host, ID);
            self.step_gateway(|Gateway { driver, bootstrap, .. }, now| {
                driver.peer_down(now, bootstrap, id);
            });
        }
    }
}
