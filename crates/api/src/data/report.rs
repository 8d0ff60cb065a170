//! Builds the responses of the control plane. Each is one message of `cluster.proto`, which gRPC sends
//! and REST serializes as JSON.

use kvorum_control::{ClusterState, MoveStatus, NodeRecord, NodeState, PlannedMove};
use kvorum_core::layout::MoveStage;
use kvorum_core::{Keyspace, Mode, NodeId, PartitionId};
pub use kvorum_proto::kvorum::v1::{ClusterStatus, Plan, StopCheck};
use kvorum_proto::kvorum::v1::{Loss, Member, Move};

pub(super) fn cluster_status(node: NodeId, state: &ClusterState) -> ClusterStatus {
    let metadata = &state.metadata;
    let summary = state.summary();
    let unready = metadata.layout.keyspaces().iter().filter(|one| !is_ready(state, one));
    ClusterStatus {
        node: node.get(),
        cluster_id: format!("{:032x}", metadata.cluster_id),
        version: metadata.version(),
        feature_level: metadata.feature_level.into(),
        voters: ids(metadata.layout.replicas(PartitionId::METADATA)),
        leader: state.view.leader(PartitionId::METADATA).map(NodeId::get),
        settled: summary.waiting_for.is_empty(),
        waiting_for: summary.waiting_for,
        under_replicated: summary.under_replicated as u64,
        unready_keyspaces: unready.map(|keyspace| keyspace.name.clone()).collect(),
        nodes: metadata.nodes.iter().map(|(id, record)| member(state, *id, record)).collect(),
        moves: summary.moves.into_iter().map(running).collect(),
        advice: summary.advice,
    }
}

pub(super) fn plan(plan: kvorum_control::Plan, dry_run: bool) -> Plan {
    let losses = plan.losses.into_iter().map(|loss| Loss {
        keyspace: loss.keyspace,
        partition: loss.partition.number.into(),
        sources: ids(&loss.sources),
        keys: loss.keys,
    });
    Plan {
        dry_run,
        version: plan.metadata.version(),
        notes: plan.notes,
        moves: plan.moves.into_iter().map(planned).collect(),
        losses: losses.collect(),
        members: ids(plan.metadata.layout.nodes()),
    }
}

/// Whether a keyspace waits for neither an election nor a split.
pub(super) fn is_ready(state: &ClusterState, keyspace: &Keyspace) -> bool {
    let layout = &state.metadata.layout;
    let parent = layout.placement(keyspace.placement).and_then(|own| layout.placement(own.parent?));
    let has_leader = |partition| state.view.leader(partition).is_some();
    parent.is_none()
        && !state.metadata.splits.contains_key(&keyspace.placement)
        && (keyspace.mode == Mode::Eventual || layout.partitions(keyspace.id).all(has_leader))
}

/// See [`Member::vacant`].
pub(super) fn is_vacant(state: &ClusterState, node: NodeId) -> bool {
    let in_service =
        |record: &NodeRecord| matches!(record.state, NodeState::Joining | NodeState::Active);
    !state.metadata.nodes.get(&node).is_none_or(in_service)
        && state.metadata.layout.partitions_on(node).next().is_none()
}

fn member(state: &ClusterState, id: NodeId, record: &NodeRecord) -> Member {
    let report = state.view.reports.get(&id);
    let hosted = state.metadata.layout.partitions_on(id);
    let name = match record.state {
        NodeState::Joining => "joining",
        NodeState::Active => "active",
        NodeState::Draining => "draining",
        NodeState::Evicted => "evicted",
        NodeState::Removing => "removing",
        NodeState::Removed => "removed",
    };
    let info = report.map_or(&record.info, |report| &report.info);
    Member {
        id: id.get(),
        name: info.name.clone(),
        address: info.address.clone(),
        state: name.to_owned(),
        up: report.is_some(),
        region: info.region.clone(),
        zone: info.zone.clone(),
        weight: info.weight,
        replicas: hosted.filter(|one| *one != PartitionId::METADATA).count() as u64,
        vacant: is_vacant(state, id),
        used_bytes: report.map_or(0, |report| report.used_bytes),
        max_feature_level: info.feature_levels.1.into(),
    }
}

fn planned(one: PlannedMove) -> Move {
    Move {
        keyspace: one.keyspace,
        partition: one.partition.number.into(),
        from: ids(&one.from),
        to: ids(&one.to),
        stage: "planned".to_owned(),
        bytes: one.bytes,
        copied_bytes: 0,
        blocked: None,
    }
}

fn running(status: MoveStatus) -> Move {
    let stage = match status.stage {
        MoveStage::Stable => "queued",
        MoveStage::Joint => "joint",
        MoveStage::CatchUp => "catch_up",
        MoveStage::Swap => "swap",
        MoveStage::Fenced => "fenced",
        MoveStage::Cleanup => "cleanup",
    };
    Move {
        stage: stage.to_owned(),
        copied_bytes: status.copied_bytes,
        blocked: status.blocked,
        ..planned(status.planned)
    }
}

fn ids(nodes: &[NodeId]) -> Vec<u32> {
    let mut ids: Vec<u32> = nodes.iter().copied().map(NodeId::get).collect();
    ids.sort_unstable();
    ids
}
