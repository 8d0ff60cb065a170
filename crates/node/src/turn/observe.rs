//! What the turn shows of itself: status and gauges, every second and on every change.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_core::{
    Hlc, Keyspace, Layout, Mode, Mono, NodeId, PartitionId, SLOTS, Slot, Store as _,
};
use kvorum_replication::Event;
use kvorum_shard::{Shard, Stats};
use metrics::{Gauge, gauge};

use super::group_gauges::GroupGauges;
use super::pages::Pages;
use super::vitals::Vitals;
use super::{Parts, Turn, health_gauges, repair_gauges};
use crate::peer::LocalNode;
use crate::telemetry::node_up;
use crate::{HealthReport, KeyCount, KeyspaceRepair, Led, NodeStatus, Status, Waiting};

/// How often the status is renewed.
const PERIOD: Duration = Duration::from_secs(1);
/// How often a lasting trouble is logged.
const COMPLAINT_PERIOD: Duration = Duration::from_secs(10);

/// Gauges, and what is needed to renew the status.
pub(super) struct Observer {
    renewed: Option<Mono>,
    complained: Option<Mono>,
    /// Ticks since the start: this node's own heartbeat.
    pub(super) ticks: u64,
    /// How long a request has waited at most since the pulse was told last.
    pub(super) waited: Duration,
    /// What this node told of itself last.
    pub(super) pulse: Option<HealthReport>,
    pub(super) vitals: Vitals,
    pub(super) pages: Pages,
    /// Writes not sent to a replica since the last complaint.
    pub(super) under_replicated: u64,
    /// Records sent to other replicas that have been counted.
    sent_records: u64,
    pending_requests: Gauge,
    pending_bytes: Gauge,
    waiting_for_log: Gauge,
    rebuilding: Gauge,
    keys: Gauge,
    disk_bytes: Gauge,
    index_bytes: Gauge,
    index_limit_bytes: Gauge,
    disk_free_bytes: Gauge,
    disk_full: Gauge,
    segments: Gauge,
    live_bytes: Gauge,
    dead_bytes: Gauge,
    replay_bytes: Gauge,
    checkpoint: Gauge,
    maintenance_failures: Gauge,
    groups: GroupGauges,
    clock_offset: Gauge,
    disk_slow: Gauge,
    gateways: Gauge,
    background_rate: Gauge,
    quarantined: Gauge,
    quarantine_bytes: Gauge,
}

impl Observer {
    pub(super) fn new(parts: &Parts) -> Observer {
        // The ids of gateways are ever new ones.
        if !parts.links.node().gateway {
            node_up(parts.shared.status().id).set(1.0);
        }
        health_gauges::describe();
        repair_gauges::describe();
        Observer {
            renewed: None,
            complained: None,
            ticks: 0,
            waited: Duration::ZERO,
            pulse: None,
            vitals: Vitals::default(),
            pages: Pages::small(),
            under_replicated: 0,
            sent_records: 0,
            pending_requests: gauge!("kvorum_pending_requests"),
            pending_bytes: gauge!("kvorum_pending_bytes"),
            waiting_for_log: gauge!("kvorum_waiting_for_log"),
            rebuilding: gauge!("kvorum_rebuilding_partitions"),
            keys: gauge!("kvorum_keys"),
            disk_bytes: gauge!("kvorum_disk_bytes"),
            index_bytes: gauge!("kvorum_index_bytes"),
            index_limit_bytes: gauge!("kvorum_index_limit_bytes"),
            disk_free_bytes: gauge!("kvorum_disk_free_bytes"),
            disk_full: gauge!("kvorum_disk_full"),
            segments: gauge!("kvorum_log_segments"),
            live_bytes: gauge!("kvorum_log_live_bytes"),
            dead_bytes: gauge!("kvorum_log_dead_bytes"),
            replay_bytes: gauge!("kvorum_replay_bytes"),
            checkpoint: gauge!("kvorum_checkpoint_lsn"),
            maintenance_failures: gauge!("kvorum_upkeep_failures"),
            groups: GroupGauges::new(),
            clock_offset: gauge!("kvorum_clock_offset_seconds"),
            disk_slow: gauge!("kvorum_disk_slow"),
            gateways: gauge!("kvorum_gateways"),
            background_rate: gauge!("kvorum_background_bytes_per_second"),
            quarantined: gauge!("kvorum_quarantine_records"),
            quarantine_bytes: gauge!("kvorum_quarantine_bytes"),
        }
    }
}

impl Observer {
    fn show_shard(&self, me: NodeId, shard: &Stats) {
        self.groups.show(me, &shard.groups);
        self.pending_requests.set(shard.pending_requests as f64);
        self.pending_bytes.set(shard.pending_bytes as f64);
        self.waiting_for_log.set(shard.waiting_for_log as f64);
        self.rebuilding.set(shard.rebuilding as f64);
    }

    fn show_store(&self, store: &kvorum_storage::Stats) {
        self.disk_bytes.set(store.disk_bytes as f64);
        self.disk_free_bytes.set(store.free_bytes as f64);
        self.disk_full.set(f64::from(u8::from(store.disk_full)));
        self.index_bytes.set(store.index_bytes as f64);
        self.index_limit_bytes.set(store.index_limit_bytes as f64);
        self.segments.set(store.segments as f64);
        self.live_bytes.set(store.live_bytes as f64);
        self.dead_bytes.set(store.dead_bytes as f64);
        self.replay_bytes.set(store.replay_bytes as f64);
        self.checkpoint.set(store.checkpoint.0 as f64);
        self.maintenance_failures.set(store.failures as f64);
    }
}

impl Turn {
    /// Renews status and gauges if they are a second old.
    pub(super) fn observe(&mut self, now: Mono) {
        let due = |last: Option<Mono>, period| last.is_none_or(|last| now.since(last) >= period);
        if due(self.observer.renewed, PERIOD) {
            let before = self.observer.renewed.replace(now);
            self.measure_pulse(now.since(before.unwrap_or(now)));
            self.renew();
        }
        if due(self.observer.complained, COMPLAINT_PERIOD) {
            self.complain(now);
        }
    }

    /// Says what has gone wrong since it was last said.
    fn complain(&mut self, now: Mono) {
        let writes = std::mem::take(&mut self.observer.under_replicated);
        let records = self.reports.take_set_aside();
        if writes + records > 0 {
            self.observer.complained = Some(now);
        }
        if writes > 0 {
            tracing::warn!(
                "[REPLICATE] {writes} writes were not sent to a replica that is down or full; \
                 they are stored on the others"
            );
            self.tell_hints();
        }
        if records > 0 {
            tracing::warn!(
                "[REPLICATE] {records} records that are older than what is settled were not taken, \
                 or taken out: kvorum repair quarantine list"
            );
        }
    }

    /// Says what is remembered for nodes that miss writes.
    fn tell_hints(&self) {
        for node in &self.parts.shared.status().nodes {
            let Waiting { keys, dirty_slots, .. } = node.waiting;
            if keys + dirty_slots > 0 {
                tracing::debug!(
                    "[REPLICATE] {keys} keys and {dirty_slots} slots are remembered for node {}, \
                     which may have missed writes there",
                    node.id
                );
            }
        }
    }

    /// Counts what concerns the copies of writes.
    pub(super) fn count_copies(&mut self, event: Event) {
        match event {
            Event::UnderReplicated => {
                self.metrics.attempts.increment(1);
                self.metrics.failures.increment(1);
                self.observer.under_replicated += 1;
            }
            // A leader sends an entry to all other replicas, again until they have it.
            Event::Proposed => {
                let others = self.parts.bootstrap.borrow().replication().saturating_sub(1);
                self.metrics.attempts.increment(others as u64);
            }
            _ => {}
        }
    }

    /// Publishes the status and sets the gauges.
    pub(super) fn renew(&mut self) {
        let shard = self.shard.as_ref().map(Shard::stats).unwrap_or_default();
        let serving = self.how_it_serves(&shard);
        self.gossip_health(&shard);
        let sent = shard.sent_records - self.observer.sent_records;
        self.metrics.attempts.increment(sent);
        self.observer.sent_records = shard.sent_records;
        let store = self.parts.store.stats();
        let key_counts = self.key_counts();
        let keys: u64 = key_counts.iter().map(|count| count.keys).sum();
        let observer = &self.observer;
        observer.show_shard(self.parts.links.node().me, &shard);
        observer.show_store(&store);
        observer.keys.set(keys as f64);
        observer.disk_slow.set(f64::from(u8::from(self.disk_pace.is_slow())));
        let now = self.parts.clock.mono();
        let rate = self.shard.as_ref().map_or(0, |shard| shard.background_rate(now));
        observer.background_rate.set(rate as f64);
        if let (Some(ahead_ms), _) = self.parts.members.clock_error_ms() {
            // The others are ahead of a clock that is behind.
            observer.clock_offset.set(-(ahead_ms as f64) / 1000.0);
        }
        for hints in &shard.hints {
            self.parts.links.set_hints(hints);
        }
        for (peer, bytes) in &shard.peer_bytes {
            self.parts.links.set_in_flight(*peer, *bytes);
        }
        let known = self.parts.shared.status();
        let layout = self.shard.as_ref().map(|shard| &**shard.layout());
        self.repairs.look(self.parts.clock.now(), &shard.comparisons);
        let mut repair = self.repairs.snapshot(known.id, layout);
        repair.keyspaces = self.settling(&shard);
        repair.scrub_bytes_per_second = store.scrub_bytes_per_second;
        repair.scrubbed = store.scrubbed;
        repair_gauges::show(&repair, self.parts.clock.now());
        // What could not be read is told nobody: the end of the turn says why.
        let Some(quarantined) = self.quarantined() else { return };
        repair.quarantined = quarantined;
        let gateways = self.gateways(self.parts.clock.now());
        self.observer.gateways.set(gateways.len() as f64);
        let leaders =
            shard.groups.leaders.iter().filter_map(|(id, leader)| Some((*id, (*leader)?)));
        let status = Status {
            id: known.id,
            serving,
            nodes: self.nodes(&shard),
            gateways,
            replication_factor: self.parts.bootstrap.borrow().replication(),
            started_s: known.started_s,
            keys,
            key_counts,
            disk_bytes: store.disk_bytes,
            engine: known.engine,
            index_bytes: store.index_bytes,
            index_limit_bytes: known.index_limit_bytes,
            pending_requests: shard.pending_requests,
            leaders: leaders.collect(),
            repair,
            activity: self.recorder.activity(),
            encryption: self.parts.store.key_status(),
            certificate_until_s: self.parts.shared.guard.certificate_until_s(),
        };
        health_gauges::show(&status, self.shard.as_ref().map(|shard| &**shard.layout()));
        self.parts.shared.publish(status);
    }

    /// How many records lie in quarantine here; nothing if that could not be read.
    fn quarantined(&mut self) -> Option<u64> {
        let Some(shard) = &mut self.shard else { return Some(0) };
        let (records, bytes) = shard.quarantined(&mut self.parts.store);
        self.parts.store.check_reads().ok()?;
        self.observer.quarantined.set(records as f64);
        self.observer.quarantine_bytes.set(bytes as f64);
        Some(records)
    }

    fn key_counts(&self) -> Vec<KeyCount> {
        let Some(shard) = &self.shard else { return Vec::new() };
        let last = Slot::new(SLOTS - 1).unwrap_or_default();
        let count = |keyspace: &Keyspace| KeyCount {
            keys: self.parts.store.live(keyspace.id, Slot::default(), last),
            expiring: self.parts.store.expiring(keyspace.id),
        };
        shard.layout().keyspaces().iter().map(count).collect()
    }

    /// How far the deletions of each eventual keyspace are settled.
    fn settling(&self, stats: &Stats) -> Vec<KeyspaceRepair> {
        let Some(shard) = &self.shard else { return Vec::new() };
        let (layout, me) = (shard.layout(), self.parts.links.node().me);
        let last = Slot::new(SLOTS - 1).unwrap_or_default();
        let eventual = layout.keyspaces().iter().filter(|one| one.mode == Mode::Eventual);
        let settling = |keyspace: &Keyspace| {
            let here = layout.partitions_on(me).filter(|one| one.placement == keyspace.placement);
            let members = here.flat_map(|partition| layout.replicas(partition));
            let away = members.filter(|node| **node != me && !shard.is_up(**node));
            let floor = self.settled(layout, keyspace, stats).filter(|floor| floor.0 > 0);
            KeyspaceRepair {
                name: keyspace.name.clone(),
                placement: keyspace.placement,
                floor_ms: floor.map(|floor| floor.wall_ms()),
                digest: self.parts.store.sum(keyspace.id, Slot::default(), last),
                tombstones: self.parts.store.tombstones(keyspace.id, Slot::default(), last),
                held_up_by: away.copied().collect::<BTreeSet<NodeId>>().into_iter().collect(),
            }
        };
        eventual.map(settling).collect()
    }

    /// Up to where the deletions of a keyspace may be forgotten on this node. Partitions without any
    /// do not count: their floors need not rise.
    fn settled(&self, layout: &Layout, keyspace: &Keyspace, stats: &Stats) -> Option<Hlc> {
        let store = &self.parts.store;
        let keeps_some = |partition: PartitionId| {
            let slots = layout.slots(partition)?;
            store.next_purgeable(keyspace.id, *slots.start(), *slots.end())
        };
        let floors = stats.floors.iter();
        let ours = floors.filter(|(partition, _)| partition.placement == keyspace.placement);
        ours.filter(|(partition, _)| keeps_some(**partition).is_some()).map(|(_, hlc)| *hlc).min()
    }

    /// How many partitions of each strong keyspace a node leads.
    fn leads(&self, shard: &Stats, node: NodeId) -> Vec<Led> {
        let keyspaces = self.shard.iter().flat_map(|shard| shard.layout().keyspaces());
        let strong = keyspaces.filter(|keyspace| keyspace.mode == Mode::Strong);
        let led = |keyspace: &Keyspace| {
            let theirs = shard.groups.leaders.iter().filter(|(partition, leader)| {
                partition.placement == keyspace.placement && *leader == Some(node)
            });
            Led { keyspace: keyspace.name.clone(), partitions: theirs.count() }
        };
        strong.map(led).collect()
    }

    fn nodes(&self, shard: &Stats) -> Vec<NodeStatus> {
        let LocalNode { me, gateway, .. } = *self.parts.links.node();
        let bootstrap = self.parts.bootstrap.borrow();
        let mut nodes = Vec::new();
        if !gateway {
            nodes.push(self.myself(self.parts.clock.now(), self.leads(shard, me)));
        }
        for (id, sign) in self.parts.links.signs() {
            let heard = if gateway { self.parts.links.view(id) } else { None };
            let view = heard.unwrap_or_else(|| self.parts.members.view(id));
            let (name, advertised) = bootstrap.address(id);
            nodes.push(NodeStatus {
                id,
                name,
                advertised,
                up: sign.connected,
                standing: view.standing,
                pulse: view.pulse,
                heartbeat: view.heartbeat,
                last_seen_s: view.seen_ms / 1000,
                leads: self.leads(shard, id),
                waiting: waiting(shard, id),
            });
        }
        nodes.sort_unstable_by_key(|node| node.id);
        nodes
    }
}

/// What waits here for a node.
fn waiting(shard: &Stats, node: NodeId) -> Waiting {
    let hints = shard.hints.iter().find(|hints| hints.node == node);
    hints.map_or_else(Waiting::default, |hints| Waiting {
        keys: hints.keys,
        bytes: hints.bytes,
        dirty_slots: hints.dirty_slots,
    })
}
