//! What a node says of itself by gossip, every second.

use std::time::Duration;

use kvorum_storage::{EngineKind, Stats};

use super::{Turn, vitals};
use crate::{HealthReport, Load};

impl Turn {
    /// Measures the load during this `span`, for [`Turn::gossip_health`] to send.
    pub(super) fn measure_pulse(&mut self, span: Duration) {
        let waited = std::mem::take(&mut self.observer.waited);
        let store = self.parts.store.stats();
        let disk = store.disk_bytes.saturating_add(store.free_bytes).max(1);
        let percent = store.disk_bytes.saturating_mul(100) / disk;
        let (ahead_ms, _) = self.parts.members.clock_error_ms();
        let rates = self.recorder.take(span);
        let known = self.parts.shared.status();
        let memory_bytes = vitals::memory_bytes();
        self.observer.pages.suit(memory_bytes);
        let load = Load {
            reads: rates.reads,
            writes: rates.writes,
            failures: rates.failures,
            median_us: rates.median_us,
            p99_us: rates.p99_us,
            keys: known.keys,
            memory_bytes,
            cpu_percent: self.observer.vitals.cpu_percent(span),
            disk_bytes: store.disk_bytes,
            started_s: known.started_s,
            starts: self.parts.bootstrap.borrow().start().into(),
            disk_limit_bytes: binding_limit(&store),
            index_limit_bytes: store.index_limit_bytes,
            ..Load::default()
        };
        let pulse = HealthReport {
            disk_percent: u8::try_from(percent).unwrap_or(100),
            queue_delay_us: u32::try_from(waited.as_micros()).unwrap_or(u32::MAX),
            clock_ahead_ms: ahead_ms.map(|ms| i32::try_from(ms).unwrap_or(i32::MAX)),
            disk_full: store.disk_full,
            disk_slow: self.disk_pace.is_slow(),
            index_full: known.engine == EngineKind::Log
                && store.index_bytes >= store.index_limit_bytes,
            load,
            ..HealthReport::default()
        };
        self.observer.pulse = Some(pulse);
    }

    /// Gossips the last measurements together with the present state of the replicas.
    pub(super) fn gossip_health(&mut self, stats: &kvorum_shard::Stats) {
        let Some(shard) = &self.shard else { return };
        let (layout, rebuilding) = (shard.layout(), shard.rebuilding());
        let held = layout.partitions_on(self.parts.links.node().me).enumerate();
        let positions = held.filter(|(_, one)| rebuilding.contains(one)).map(|(at, _)| at);
        let count = self.partitions_to_rebuild(stats);
        let measured = self.observer.pulse.unwrap_or_default();
        let pulse = HealthReport {
            layout: layout.version(),
            serving: !self.is_leaving(),
            rebuilding: count > 0,
            rebuilding_replicas: positions.collect(),
            load: Load { rebuilding: count as u64, ..measured.load },
            ..measured
        };
        self.observer.pulse = Some(pulse);
        self.parts.members.set_health_report(pulse);
    }
}

/// The limit of the disk space that a store may take, if that leaves less room than the disk has; zero
/// otherwise.
const fn binding_limit(store: &Stats) -> u64 {
    let left = store.disk_limit_bytes.saturating_sub(store.disk_bytes);
    if left < store.free_bytes { store.disk_limit_bytes } else { 0 }
}
