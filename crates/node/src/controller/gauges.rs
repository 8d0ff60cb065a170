//! Gauges that are set whenever the status is published.

use std::collections::BTreeMap;

use kvorum_core::{Layout, NodeId, Now, RequestMemory};
use kvorum_shard::{GroupStats, Stats};
use metrics::{Gauge, counter, describe_counter, describe_gauge, gauge};

use crate::client_buffers::BufferShare;
use crate::repair::Repair;
use crate::status::{Serving, Status};

/// Gauges of the shard and the store.
pub(super) struct Gauges {
    pending_requests: Gauge,
    pending_bytes: Gauge,
    client_buffer_bytes: Gauge,
    request_memory_bytes: Gauge,
    waiting_for_log: Gauge,
    rebuilding: Gauge,
    /// The corrections of the store that are already counted and logged.
    corrected: u64,
    keys: Gauge,
    disk_bytes: Gauge,
    index_bytes: Gauge,
    index_limit_bytes: Gauge,
    cache_bytes: Gauge,
    disk_free_bytes: Gauge,
    disk_full: Gauge,
    segments: Gauge,
    live_bytes: Gauge,
    dead_bytes: Gauge,
    replay_bytes: Gauge,
    checkpoint: Gauge,
    maintenance_failures: [Gauge; 2],
    groups: GroupGauges,
    clock_offset: Gauge,
    disk_slow: Gauge,
    gateways: Gauge,
    background_rate: Gauge,
    quarantined: Gauge,
    quarantine_bytes: Gauge,
    /// The series of [`Gauges::show_repair`] by name and label.
    repair: BTreeMap<(&'static str, String), Gauge>,
}

impl Gauges {
    pub(super) fn new() -> Gauges {
        describe_health();
        describe_repair();
        describe_counter!(
            "kvorum_storage_corrections_total",
            "Files and index rows whose damage was corrected locally"
        );
        Gauges {
            pending_requests: gauge!("kvorum_pending_requests"),
            pending_bytes: gauge!("kvorum_pending_bytes"),
            client_buffer_bytes: gauge!("kvorum_client_buffer_bytes"),
            request_memory_bytes: gauge!("kvorum_request_memory_bytes"),
            waiting_for_log: gauge!("kvorum_waiting_for_log"),
            rebuilding: gauge!("kvorum_rebuilding_partitions"),
            corrected: 0,
            keys: gauge!("kvorum_keys"),
            disk_bytes: gauge!("kvorum_disk_bytes"),
            index_bytes: gauge!("kvorum_index_bytes"),
            index_limit_bytes: gauge!("kvorum_index_limit_bytes"),
            cache_bytes: gauge!("kvorum_value_cache_bytes"),
            disk_free_bytes: gauge!("kvorum_disk_free_bytes"),
            disk_full: gauge!("kvorum_disk_full"),
            segments: gauge!("kvorum_log_segments"),
            live_bytes: gauge!("kvorum_log_live_bytes"),
            dead_bytes: gauge!("kvorum_log_dead_bytes"),
            replay_bytes: gauge!("kvorum_replay_bytes"),
            checkpoint: gauge!("kvorum_checkpoint_lsn"),
            maintenance_failures: [
                gauge!("kvorum_maintenance_failures"),
                gauge!("kvorum_upkeep_failures"),
            ],
            groups: GroupGauges::new(),
            clock_offset: gauge!("kvorum_clock_offset_seconds"),
            disk_slow: gauge!("kvorum_disk_slow"),
            gateways: gauge!("kvorum_gateways"),
            background_rate: gauge!("kvorum_background_bytes_per_second"),
            quarantined: gauge!("kvorum_quarantine_records"),
            quarantine_bytes: gauge!("kvorum_quarantine_bytes"),
            repair: BTreeMap::new(),
        }
    }

    pub(super) fn show_shard(&self, me: NodeId, shard: &Stats) {
        self.groups.show(me, &shard.groups);
        self.pending_requests.set(shard.pending_requests as f64);
        self.pending_bytes.set(shard.pending_bytes as f64);
        self.waiting_for_log.set(shard.waiting_for_log as f64);
        self.rebuilding.set(shard.rebuilding as f64);
    }

    pub(super) fn show_clients(&self, buffers: &BufferShare, requests: &RequestMemory) {
        self.client_buffer_bytes.set(buffers.total() as f64);
        self.request_memory_bytes.set((requests.used() + requests.unfinished().used()) as f64);
    }

    pub(super) fn show_store(&mut self, store: &kvorum_storage::Stats, keys: u64, disk_slow: bool) {
        let corrected =
            store.corrected.saturating_sub(std::mem::replace(&mut self.corrected, store.corrected));
        counter!("kvorum_storage_corrections_total").increment(corrected);
        if corrected > 0 {
            tracing::warn!(
                "[STORE] corrected bit errors in {corrected} files or index rows; check the disk"
            );
        }
        counter!("kvorum_log_record_bytes_total").absolute(store.logged_bytes);
        self.keys.set(keys as f64);
        self.disk_slow.set(u8::from(disk_slow));
        self.disk_bytes.set(store.disk_bytes as f64);
        self.disk_free_bytes.set(store.free_bytes as f64);
        self.disk_full.set(f64::from(u8::from(store.disk_full)));
        self.index_bytes.set(store.index_bytes as f64);
        self.index_limit_bytes.set(store.index_limit_bytes as f64);
        self.cache_bytes.set(store.cache_bytes as f64);
        self.segments.set(store.segments as f64);
        self.live_bytes.set(store.live_bytes as f64);
        self.dead_bytes.set(store.dead_bytes as f64);
        self.replay_bytes.set(store.replay_bytes as f64);
        self.checkpoint.set(store.checkpoint.0 as f64);
        for gauge in &self.maintenance_failures {
            gauge.set(store.failures as f64);
        }
    }

    /// An age that is not known yet has no series, so that it raises no alarm. For the same reason, the
    /// series of a peer or keyspace that is gone drop to zero.
    pub(super) fn show_repair(&mut self, repair: &Repair, now: Now) {
        let mut gone = std::mem::take(&mut self.repair);
        let mut show = |name: &'static str, label: &'static str, of: &str, value: f64| {
            let key = (name, of.to_owned());
            let series = gone.remove(&key).unwrap_or_else(|| gauge!(name, label => of.to_owned()));
            series.set(value);
            self.repair.insert(key, series);
        };
        for peer in &repair.peers {
            if let Some(clean) = peer.clean() {
                let age = now.mono.since(clean).as_secs_f64();
                show("kvorum_sync_clean_age_seconds", "peer", &peer.node.to_string(), age);
            }
        }
        for keyspace in &repair.keyspaces {
            show("kvorum_tombstones", "keyspace", &keyspace.name, keyspace.tombstones as f64);
            if let Some(gc_horizon_ms) = keyspace.gc_horizon_ms {
                let age = now.wall_ms.saturating_sub(gc_horizon_ms) as f64 / 1000.0;
                show("kvorum_gc_horizon_age_seconds", "keyspace", &keyspace.name, age);
                show("kvorum_floor_age_seconds", "keyspace", &keyspace.name, age);
            }
        }
        for series in gone.values() {
            series.set(0.0);
        }
    }

    pub(super) fn show_background_rate(&self, rate: u64) {
        self.background_rate.set(rate as f64);
    }

    /// The gauge is this clock's offset, so it is negative when the others are ahead.
    pub(super) fn show_clock_offset(&self, others_ahead_ms: i64) {
        self.clock_offset.set(-(others_ahead_ms as f64) / 1000.0);
    }

    pub(super) fn show_gateways(&self, count: usize) {
        self.gateways.set(count as f64);
    }

    pub(super) fn show_quarantine(&self, records: u64, bytes: usize) {
        self.quarantined.set(records as f64);
        self.quarantine_bytes.set(bytes as f64);
    }
}

/// Totals over the node's Raft groups: one series per group would make hundreds.
struct GroupGauges {
    led: Gauge,
    terms: Gauge,
    unapplied: Gauge,
    log_bytes: Gauge,
}

impl GroupGauges {
    fn new() -> GroupGauges {
        describe_gauge!(
            "kvorum_raft_groups_led",
            "Partitions of strong keyspaces that this node leads"
        );
        describe_gauge!(
            "kvorum_raft_terms",
            "The sum of the terms of all groups on this node; each election adds one or more"
        );
        describe_gauge!(
            "kvorum_raft_unapplied_entries",
            "Entries in the logs of this node that it has not applied"
        );
        describe_gauge!("kvorum_raft_log_bytes", "Bytes of entries that are kept in memory");
        GroupGauges {
            led: gauge!("kvorum_raft_groups_led"),
            terms: gauge!("kvorum_raft_terms"),
            unapplied: gauge!("kvorum_raft_unapplied_entries"),
            log_bytes: gauge!("kvorum_raft_log_bytes"),
        }
    }

    fn show(&self, me: NodeId, groups: &GroupStats) {
        let led = groups.leaders.iter().filter(|(_, leader)| *leader == Some(me)).count();
        self.led.set(led as f64);
        self.terms.set(groups.terms as f64);
        self.unapplied.set(groups.unapplied as f64);
        self.log_bytes.set(groups.log_bytes as f64);
    }
}

fn describe_health() {
    describe_gauge!("kvorum_ready", "Whether /readyz answers 200");
    describe_gauge!("kvorum_partitions", "Partitions of the cluster");
    describe_gauge!(
        "kvorum_unavailable_partitions",
        "Partitions of the cluster with too few voting replicas reachable from this node"
    );
    describe_gauge!(
        "kvorum_under_replicated_partitions",
        "Partitions of the cluster with a replica that is unreachable or rebuilding"
    );
    describe_gauge!(
        "kvorum_quorum_lost_partitions",
        "Partitions of the cluster with too few surviving replicas to rebuild the others"
    );
}

pub(super) fn show_health(status: &Status, layout: Option<&Layout>) {
    gauge!("kvorum_ready").set(u8::from(status.serving == Serving::Yes));
    let Some(health) = layout.map(|layout| status.partition_health(layout)) else { return };
    gauge!("kvorum_partitions").set(health.total);
    gauge!("kvorum_unavailable_partitions").set(health.unavailable);
    gauge!("kvorum_under_replicated_partitions").set(health.under_replicated);
    gauge!("kvorum_quorum_lost_partitions").set(health.quorum_lost);
}

fn describe_repair() {
    describe_gauge!(
        "kvorum_sync_clean_age_seconds",
        "Time since all partitions shared with a peer were last known to be in sync"
    );
    describe_gauge!("kvorum_floor_age_seconds", "Alias of kvorum_gc_horizon_age_seconds");
    describe_gauge!(
        "kvorum_gc_horizon_age_seconds",
        "Age of the tombstone GC horizon of a keyspace on this node"
    );
    describe_gauge!("kvorum_tombstones", "Tombstones of a keyspace on this node");
}
