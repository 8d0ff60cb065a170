//! Publishes the node's status, gauges and gossiped health report, every second and on change.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kvorum_cluster::gateway::ClusterReport;
use kvorum_cluster::membership::{HealthReport, Load, MemberState};
use kvorum_control::ClusterState;
use kvorum_core::{
    Hlc, Keyspace, Layout, Mode, Mono, NodeId, Now, PartitionId, SLOTS, Slot, Store as _,
};
use kvorum_replication::Report;
use kvorum_shard::Stats;
use kvorum_storage::{EngineKind, Store};

use super::bootstrap::Discovery;
use super::gauges::{self, Gauges};
use super::gossip::GossipTask;
use super::huge_pages::HugePages;
use super::moves::MoveGauges;
use super::process_stats::{self, CpuMeter};
use super::repairs::Repairs;
use super::replicas::{self, Roles};
use super::store_warnings::StoreWarnings;
use crate::announcement::Announcement;
use crate::callers::Driver;
use crate::clock::Clock;
use crate::handle::Shared;
use crate::peer::{Links, LocalNode};
use crate::recorder::Recorder;
use crate::repair::KeyspaceRepair;
use crate::status::{KeyCount, Led, NodeStatus, PendingHints, Serving, Status};
use crate::telemetry::node_up;

/// The interval between load measurements.
const PERIOD: Duration = Duration::from_secs(1);

/// The part of the status that the controller decides.
pub(super) struct Condition {
    pub(super) serving: Serving,
    pub(super) leaving: bool,
    /// Partitions left to rebuild.
    pub(super) rebuilding: usize,
    pub(super) disk_slow: bool,
    pub(super) protocol_mismatch: bool,
}

/// Assembles the [`Status`] from the shard, the store, links and gossip.
pub(super) struct StatusPublisher {
    clock: Clock,
    shared: Arc<Shared>,
    links: Rc<Links>,
    members: Rc<GossipTask>,
    bootstrap: Rc<RefCell<Discovery>>,
    ourselves: Announcement,
    measured: Option<Mono>,
    /// Ticks since the start: this node's own heartbeat.
    ticks: u64,
    /// This node's latest health report.
    health: Option<HealthReport>,
    cpu: CpuMeter,
    pages: HugePages,
    recorder: Rc<RefCell<Recorder>>,
    repairs: Repairs,
    gauges: Gauges,
    store_warnings: StoreWarnings,
    moves: MoveGauges,
    roles: Roles,
}

impl StatusPublisher {
    pub(super) fn new(
        shared: &Arc<Shared>,
        links: &Rc<Links>,
        members: &Rc<GossipTask>,
        bootstrap: &Rc<RefCell<Discovery>>,
        ourselves: &Announcement,
    ) -> StatusPublisher {
        // A gateway draws a new id at every start, which would leave stale series behind.
        if !links.node().gateway {
            node_up(shared.status().id).set(1.0);
        }
        StatusPublisher {
            clock: shared.clock,
            shared: Arc::clone(shared),
            links: Rc::clone(links),
            members: Rc::clone(members),
            bootstrap: Rc::clone(bootstrap),
            ourselves: ourselves.clone(),
            measured: None,
            ticks: 0,
            health: None,
            cpu: CpuMeter::default(),
            pages: HugePages::small(),
            recorder: Rc::new(RefCell::new(Recorder::new(
                links.node().process,
                shared.tracer.clone(),
            ))),
            repairs: Repairs::new(),
            gauges: Gauges::new(),
            store_warnings: StoreWarnings::default(),
            moves: MoveGauges::new(),
            roles: Roles::default(),
        }
    }

    /// Publishes the status, sets the gauges and updates the gossiped health report.
    pub(super) fn publish(&mut self, driver: &mut Driver, shard: &Stats, condition: Condition) {
        self.gossip_health(driver, &condition);
        let store = driver.store().stats();
        let key_counts = key_counts(driver);
        let keys: u64 = key_counts.iter().map(|count| count.keys).sum();
        self.gauges.show_shard(self.links.node().me, shard);
        self.gauges.show_clients(&self.shared.client_buffers, &self.shared.request_memory);
        self.gauges.show_store(&store, keys, condition.disk_slow);
        self.store_warnings.log(&store, self.clock.mono());
        let rate = driver.shard().map_or(0, |shard| shard.background_rate(self.clock.mono()));
        self.gauges.show_background_rate(rate);
        if let Some(ahead_ms) = driver.shard().and_then(kvorum_shard::Shard::clock_offset_ms) {
            self.gauges.show_clock_offset(ahead_ms);
        }
        for hints in &shard.hints {
            self.links.set_hints(hints);
        }
        for (peer, bytes) in &shard.peer_bytes {
            self.links.set_in_flight(*peer, *bytes);
        }
        let known = self.shared.status();
        let layout = driver.shard().map(|shard| &**shard.layout());
        self.repairs.look(self.clock.now(), &shard.comparisons);
        let mut repair = self.repairs.snapshot(known.id, layout);
        repair.keyspaces = self.gc_progress(driver, shard);
        repair.scrub_bytes_per_second = store.scrub_bytes_per_second;
        repair.scrubbed = store.scrubbed;
        self.gauges.show_repair(&repair, self.shared.cluster_time(self.clock.now()));
        // After a failed read nothing is published: the end of the turn reports the error.
        let Some(quarantined) = self.quarantined(driver) else { return };
        repair.quarantined = quarantined;
        let gateways = self.gateways(self.clock.now());
        self.gauges.show_gateways(gateways.len());
        let layout = driver.shard().map(|shard| &**shard.layout());
        let leaders =
            layout.map(|layout| self.roles.leaders(known.id, layout, shard)).unwrap_or_default();
        let rebuilding = driver.shard().map(|shard| self.roles.rebuilding(known.id, shard));
        let status = Status {
            id: known.id,
            serving: condition.serving,
            nodes: self.nodes(driver, shard, &leaders),
            gateways,
            nodes_with_other_secret: self.nodes_with_other_secret(),
            protocol_mismatch: condition.protocol_mismatch,
            replication_factor: layout.map_or(0, replicas::replication),
            started_s: known.started_s,
            keys,
            key_counts,
            key_stats: shard.keys,
            disk_bytes: store.disk_bytes,
            disk_free_bytes: match binding_limit(&store) {
                0 => store.free_bytes,
                limit => limit.saturating_sub(store.disk_bytes),
            },
            engine: known.engine,
            index_bytes: store.index_bytes,
            index_limit_bytes: known.index_limit_bytes,
            pending_requests: shard.pending_requests,
            leaders,
            rebuilding: rebuilding.unwrap_or_default(),
            awaiting_snapshot: self.roles.awaiting_snapshot(),
            repair,
            activity: self.recorder.borrow_mut().activity(),
            encryption: driver.store().key_status(),
            certificate_until_s: self.shared.guard.certificate_until_s(),
        };
        gauges::show_health(&status, driver.shard().map(|shard| &**shard.layout()));
        self.shared.publish(status);
    }

    /// Publishes the metadata and the reports. True if they change a leader or the health.
    pub(super) fn publish_cluster(&mut self, cluster: ClusterState) -> bool {
        let before = std::mem::replace(&mut self.roles, Roles::reported(&cluster));
        if self.shared.cluster().is_none() {
            self.moves.show(&cluster, self.clock.mono());
        }
        self.shared.publish_cluster(cluster);
        before != self.roles
    }

    pub(super) const fn heartbeat(&mut self) {
        self.ticks += 1;
    }

    /// Adds a replica's report to the anti-entropy status.
    pub(super) fn report(&mut self, now: Now, partition: PartitionId, report: &Report) {
        self.repairs.take(now, partition, report);
    }

    /// Measures the load if the last measurement is a second old, and returns whether it did.
    pub(super) fn measure_if_due(&mut self, driver: &Driver, now: Mono, disk_slow: bool) -> bool {
        let due = self.measured.is_none_or(|last| now.since(last) >= PERIOD);
        if due {
            let before = self.measured.replace(now);
            self.measure(driver, now.since(before.unwrap_or(now)), disk_slow);
        }
        due
    }

    fn measure(&mut self, driver: &Driver, span: Duration, disk_slow: bool) {
        let waited = self.recorder.borrow_mut().take_longest_wait();
        let store = driver.store().stats();
        if let Some(cluster) = self.shared.cluster() {
            self.moves.show(&cluster, self.clock.mono());
        }
        let disk = store.disk_bytes.saturating_add(store.free_bytes).max(1);
        let percent = store.disk_bytes.saturating_mul(100) / disk;
        let ahead_ms = driver.shard().and_then(kvorum_shard::Shard::clock_offset_ms);
        let rates = self.recorder.borrow_mut().take(span);
        let known = self.shared.status();
        let memory_bytes = process_stats::memory_bytes();
        self.pages.suit(memory_bytes);
        let load = Load {
            reads: rates.reads,
            writes: rates.writes,
            failures: rates.failures,
            median_us: rates.median_us,
            p99_us: rates.p99_us,
            keys: known.keys,
            memory_bytes,
            cpu_percent: self.cpu.cpu_percent(span),
            disk_bytes: store.disk_bytes,
            started_s: known.started_s,
            starts: self.bootstrap.borrow().start().into(),
            disk_limit_bytes: binding_limit(&store),
            index_limit_bytes: store.index_limit_bytes,
            ..Load::default()
        };
        let health = HealthReport {
            disk_percent: u8::try_from(percent).unwrap_or(100),
            queue_delay_us: u32::try_from(waited.as_micros()).unwrap_or(u32::MAX),
            clock_ahead_ms: ahead_ms.map(|ms| i32::try_from(ms).unwrap_or(i32::MAX)),
            disk_full: store.disk_full,
            disk_slow,
            index_full: known.engine == EngineKind::Log
                && kvorum_driver::index_headroom(&store) == 0,
            load,
            ..HealthReport::default()
        };
        self.health = Some(health);
    }

    /// The statistics of requests, which the shard loop feeds.
    pub(super) fn recorder(&self) -> Rc<RefCell<Recorder>> {
        Rc::clone(&self.recorder)
    }

    /// Gossips the last measurements together with the present state of the replicas.
    fn gossip_health(&mut self, driver: &Driver, condition: &Condition) {
        let Some(shard) = driver.shard() else { return };
        let count = condition.rebuilding;
        let measured = self.health.unwrap_or_default();
        let health = HealthReport {
            layout: shard.layout().version(),
            serving: !condition.leaving,
            rebuilding: count > 0,

            load: Load { rebuilding: count as u64, ..measured.load },
            ..measured
        };
        self.health = Some(health);
        self.members.set_health_report(health);
    }

    /// Sends this node's health to its gateways, or this gateway's health to the nodes.
    pub(super) fn send_cluster_report(&self) {
        let Some(health) = self.health else { return };
        let status = self.shared.status();
        let down = status.nodes.iter().filter(|node| node.standing == MemberState::Down);
        let down: Vec<NodeId> = down.map(|node| node.id).collect();
        self.links.publish(&ClusterReport { health, down });
    }

    /// The number of quarantined records; `None` if the index could not be read.
    fn quarantined(&self, driver: &mut Driver) -> Option<u64> {
        let Some((records, bytes)) = driver.quarantined() else { return Some(0) };
        driver.store_mut().check_reads().ok()?;
        self.gauges.show_quarantine(records, bytes);
        Some(records)
    }

    /// The progress of tombstone GC in each eventual keyspace.
    fn gc_progress(&self, driver: &Driver, stats: &Stats) -> Vec<KeyspaceRepair> {
        let Some(shard) = driver.shard() else { return Vec::new() };
        let layout = shard.layout();
        let me = self.links.node().me;
        let last = Slot::new(SLOTS - 1).unwrap_or_default();
        let eventual = layout.keyspaces().iter().filter(|one| one.mode == Mode::Eventual);
        let progress = |keyspace: &Keyspace| {
            let here = layout.partitions_on(me).filter(|one| one.placement == keyspace.placement);
            let members = here.flat_map(|partition| layout.replicas(partition));
            let away = members.filter(|node| **node != me && !shard.is_up(**node));
            let floor =
                gc_horizon(driver.store(), layout, keyspace, stats).filter(|floor| floor.0 > 0);
            KeyspaceRepair {
                name: keyspace.name.clone(),
                placement: keyspace.placement,
                gc_horizon_ms: floor.map(|floor| floor.wall_ms()),
                digest: driver.store().sum(keyspace.id, Slot::default(), last),
                tombstones: driver.store().tombstones(keyspace.id, Slot::default(), last),
                held_up_by: away.copied().collect::<BTreeSet<NodeId>>().into_iter().collect(),
            }
        };
        eventual.map(progress).collect()
    }

    fn nodes(
        &self,
        driver: &Driver,
        shard: &Stats,
        leaders: &[(PartitionId, NodeId)],
    ) -> Vec<NodeStatus> {
        let LocalNode { me, gateway, .. } = *self.links.node();
        let bootstrap = self.bootstrap.borrow();
        let mut nodes = Vec::new();
        if !gateway {
            nodes.push(self.myself(self.clock.now(), leads(driver, leaders, me)));
        }
        for (id, liveness) in self.links.liveness() {
            let heard = if gateway { self.links.view(id) } else { None };
            let view = heard.unwrap_or_else(|| self.members.view(id));
            let (name, advertised) = bootstrap.address(id);
            nodes.push(NodeStatus {
                id,
                name,
                advertised,
                up: liveness.connected,
                standing: view.state,
                pulse: view.health,
                heartbeat: view.heartbeat,
                last_seen_s: view.seen_ms / 1000,
                leads: leads(driver, leaders, id),
                waiting: waiting(shard, id),
            });
        }
        nodes.sort_unstable_by_key(|node| node.id);
        nodes
    }

    /// A node that is not connected may have been given the right secret since its last Hello.
    fn nodes_with_other_secret(&self) -> Vec<NodeId> {
        let bootstrap = self.bootstrap.borrow();
        let nodes = bootstrap.nodes_with_other_secret().iter().copied();
        nodes.filter(|id| self.links.is_up(*id)).collect()
    }

    /// The gateways that are connected to this node, and itself if it is one.
    fn gateways(&self, now: Now) -> Vec<NodeStatus> {
        let gateways = self.links.gateways().into_iter();
        let mut gateways: Vec<NodeStatus> = gateways
            .map(|gateway| NodeStatus {
                id: gateway.id,
                name: gateway.name,
                advertised: gateway.advertised,
                up: true,
                standing: gateway.view.state,
                pulse: gateway.view.health,
                heartbeat: gateway.view.heartbeat,
                last_seen_s: gateway.view.seen_ms / 1000,
                leads: Vec::new(),
                waiting: PendingHints::default(),
            })
            .collect();
        if self.links.node().gateway {
            gateways.push(self.myself(now, Vec::new()));
        }
        gateways
    }

    fn myself(&self, now: Now, leads: Vec<Led>) -> NodeStatus {
        let ours = &self.ourselves;
        NodeStatus {
            id: self.links.node().me,
            name: ours.name.clone(),
            advertised: ours.advertised.clone(),
            up: true,
            standing: MemberState::Alive,
            pulse: self.health,
            heartbeat: self.ticks,
            last_seen_s: now.wall_ms / 1000,
            leads,
            waiting: PendingHints::default(),
        }
    }
}

fn key_counts(driver: &Driver) -> Vec<KeyCount> {
    let Some(shard) = driver.shard() else { return Vec::new() };
    let last = Slot::new(SLOTS - 1).unwrap_or_default();
    let count = |keyspace: &Keyspace| KeyCount {
        database: keyspace.database,
        keys: driver.store().live(keyspace.id, Slot::default(), last),
        expiring: driver.store().expiring(keyspace.id),
    };
    shard.layout().keyspaces().iter().map(count).collect()
}

/// The lowest GC horizon of a keyspace on this node. Partitions with nothing to purge do not count:
/// their horizons need not rise.
fn gc_horizon(store: &Store, layout: &Layout, keyspace: &Keyspace, stats: &Stats) -> Option<Hlc> {
    let keeps_some = |partition: PartitionId| {
        let slots = layout.slots(partition)?;
        store.next_purgeable(keyspace.id, *slots.start(), *slots.end())
    };
    let floors = stats.floors.iter();
    let ours = floors.filter(|(partition, _)| partition.placement == keyspace.placement);
    ours.filter(|(partition, _)| keeps_some(**partition).is_some()).map(|(_, hlc)| *hlc).min()
}

/// The number of partitions of each strong keyspace that a node leads.
fn leads(driver: &Driver, leaders: &[(PartitionId, NodeId)], node: NodeId) -> Vec<Led> {
    let keyspaces = driver.shard().into_iter().flat_map(|shard| shard.layout().keyspaces());
    let strong = keyspaces.filter(|keyspace| keyspace.mode == Mode::Strong);
    let led = |keyspace: &Keyspace| {
        let theirs = leaders.iter().filter(|(partition, leader)| {
            partition.placement == keyspace.placement && *leader == node
        });
        Led { keyspace: keyspace.name.clone(), partitions: theirs.count() }
    };
    strong.map(led).collect()
}

/// The hints pending for a node.
fn waiting(shard: &Stats, node: NodeId) -> PendingHints {
    let hints = shard.hints.iter().find(|hints| hints.node == node);
    hints.map_or_else(PendingHints::default, |hints| PendingHints {
        keys: hints.keys,
        bytes: hints.bytes,
        dirty_slots: hints.dirty_slots,
    })
}

/// The disk quota of the store if it binds before the disk is full, else zero.
const fn binding_limit(store: &kvorum_storage::Stats) -> u64 {
    let left = store.disk_limit_bytes.saturating_sub(store.disk_bytes);
    if left < store.free_bytes { store.disk_limit_bytes } else { 0 }
}
