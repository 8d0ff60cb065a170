//! Measures how much more a store can hold, for the placement of replicas.

use std::time::Duration;

use kvorum_core::Mono;
use kvorum_shard::In;
use kvorum_storage::{Stats, Store};

const INTERVAL: Duration = Duration::from_secs(1);

/// Measures a store once per second.
#[derive(Debug)]
pub(crate) struct CapacityMeter {
    /// Absent with an index on disk, whose memory is only a write buffer.
    index_room: Option<IndexRoom>,
    measured: Option<Mono>,
}

impl CapacityMeter {
    pub(crate) fn new(index_in_memory: bool) -> CapacityMeter {
        CapacityMeter { index_room: index_in_memory.then(IndexRoom::default), measured: None }
    }

    pub(crate) fn measure_if_due(&mut self, store: &Store, now: Mono) -> Option<In> {
        if self.measured.is_some_and(|last| now.since(last) < INTERVAL) {
            return None;
        }
        self.measured = Some(now);
        let stats = store.stats();
        let capacity = if stats.disk_full { 0 } else { store.capacity_bytes() };
        let disk_room = capacity.saturating_sub(stats.live_bytes);
        let index_room = self.index_room.as_mut().map_or(u64::MAX, |room| room.estimate(&stats));
        Some(In::Capacity { used_bytes: stats.live_bytes, free_bytes: disk_room.min(index_room) })
    }
}

/// Estimates how many more bytes of records an in-memory index has room for. It extrapolates from the
/// records stored, once they fill a quarter of the index.
#[derive(Debug, Default)]
struct IndexRoom {
    /// Live bytes and their index memory. It outlasts an aborted move, which would else start again.
    sample: Option<(u64, u64)>,
}

impl IndexRoom {
    fn estimate(&mut self, store: &Stats) -> u64 {
        let outgrown = self.sample.is_some_and(|(live, _)| store.live_bytes > live);
        if outgrown || store.index_bytes >= store.index_limit_bytes / 4 {
            self.sample = Some((store.live_bytes, store.index_bytes));
        }
        let Some((live, index)) = self.sample else { return u64::MAX };
        let room = u128::from(index_headroom(store)) * u128::from(live) / u128::from(index.max(1));
        u64::try_from(room).unwrap_or(u64::MAX)
    }
}

/// The index memory left. Raft entries come and go, so a full index hovers just below its limit.
#[must_use]
pub const fn index_headroom(store: &Stats) -> u64 {
    (store.index_limit_bytes - store.index_limit_bytes / 32).saturating_sub(store.index_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_limit_estimate_survives_aborted_move() {
        let mut room = IndexRoom::default();
        let mut estimate = |live_bytes, index_bytes| {
            room.estimate(&Stats {
                live_bytes,
                index_bytes,
                index_limit_bytes: 3200,
                ..Stats::default()
            })
        };
        assert_eq!(estimate(10, 100), u64::MAX);
        assert_eq!(estimate(2000, 1000), 4200);
        assert_eq!(estimate(6200, 3100), 0);
        assert_eq!(estimate(10, 100), 6000);
        assert_eq!(estimate(100_000, 100), 3_000_000, "values have become larger");
    }
}
