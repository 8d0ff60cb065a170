//! Gauges of the metadata and of replica moves. Every node exports the cluster-wide values.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_control::{ClusterState, MoveStatus};
use kvorum_core::layout::MoveStage;
use kvorum_core::{Mono, PartitionId};
use metrics::{describe_gauge, gauge};

/// Tracks when a move last made progress.
pub(super) struct MoveGauges {
    /// The furthest that each move has come, so that a snapshot that keeps restarting counts as stalled.
    furthest: BTreeMap<PartitionId, (MoveStage, u64)>,
    progressed: Mono,
}

impl MoveGauges {
    pub(super) fn new() -> MoveGauges {
        describe_gauge!("kvorum_moves_running", "Partitions whose replicas are moving");
        describe_gauge!("kvorum_moves_queued", "Planned moves that have not started");
        describe_gauge!("kvorum_moves_blocked", "Running or queued moves that cannot proceed");
        describe_gauge!(
            "kvorum_move_remaining_bytes",
            "Estimated bytes that moves have left to copy"
        );
        describe_gauge!(
            "kvorum_move_stalled_seconds",
            "Time since any move made progress; 0 without moves"
        );
        describe_gauge!("kvorum_metadata_version", "The metadata version that this node runs");
        describe_gauge!(
            "kvorum_metadata_has_leader",
            "Whether a reachable node leads the metadata group"
        );
        describe_gauge!("kvorum_feature_level", "The feature level of the cluster");
        describe_gauge!(
            "kvorum_last_backup_timestamp_seconds",
            "Unix time up to which the newest backup covers its keyspaces; 0 before the first"
        );
        MoveGauges { furthest: BTreeMap::new(), progressed: Mono::default() }
    }

    pub(super) fn show(&mut self, cluster: &ClusterState, now: Mono) {
        let ClusterState { metadata, view } = cluster;
        let at_rest = metadata.targets.is_empty()
            && metadata.layout.assignments().all(|(_, one)| one.stage == MoveStage::Stable);
        let moves = if at_rest { Vec::new() } else { cluster.summary().moves };
        let queued = moves.iter().filter(|one| one.stage == MoveStage::Stable).count();
        let blocked = moves.iter().filter(|one| one.blocked.is_some()).count();
        let remaining: u64 =
            moves.iter().map(|one| one.planned.bytes.saturating_sub(one.copied_bytes)).sum();
        gauge!("kvorum_moves_running").set((moves.len() - queued) as f64);
        gauge!("kvorum_moves_queued").set(queued as f64);
        gauge!("kvorum_moves_blocked").set(blocked as f64);
        gauge!("kvorum_move_remaining_bytes").set(remaining as f64);
        gauge!("kvorum_move_stalled_seconds").set(self.stalled(&moves, now));
        gauge!("kvorum_metadata_version").set(metadata.version() as f64);
        gauge!("kvorum_metadata_has_leader")
            .set(u8::from(view.leader(PartitionId::METADATA).is_some()));
        gauge!("kvorum_feature_level").set(metadata.feature_level);
        gauge!("kvorum_last_backup_timestamp_seconds")
            .set(Duration::from_millis(metadata.last_backup_ms().unwrap_or_default()));
    }

    fn stalled(&mut self, moves: &[MoveStatus], now: Mono) -> Duration {
        let reach = |one: &MoveStatus| {
            let before = self.furthest.get(&one.planned.partition).copied().unwrap_or_default();
            // The target of a blocked move still grows with the clients' writes.
            let copied = if one.blocked.is_some() { 0 } else { one.copied_bytes };
            (one.planned.partition, before.max((one.stage, copied)))
        };
        let furthest: BTreeMap<_, _> = moves.iter().map(reach).collect();
        if furthest.is_empty() || furthest != self.furthest {
            (self.furthest, self.progressed) = (furthest, now);
        }
        now.since(self.progressed)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_control::PlannedMove;

    use super::*;

    #[test]
    fn only_new_progress_resets_stall_time() {
        let planned = PlannedMove {
            keyspace: String::new(),
            partition: PartitionId::METADATA,
            from: Vec::new(),
            to: Vec::new(),
            bytes: 9,
        };
        let status = |copied_bytes| MoveStatus {
            planned: planned.clone(),
            stage: MoveStage::Joint,
            copied_bytes,
            blocked: None,
        };
        let mut gauges = MoveGauges::new();
        let steps = [(Some(5), 0), (Some(0), 1), (Some(5), 2), (Some(6), 0), (None, 0), (None, 0)];
        for (second, (copied, stalled)) in (1..).zip(steps) {
            assert_eq!(
                gauges.stalled(copied.map(status).as_slice(), Mono(second * 1_000_000)).as_secs(),
                stalled
            );
        }
    }
}
