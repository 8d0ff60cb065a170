//! Responses of the control plane. REST serializes them as they are, and gRPC has the same fields.

use kvorum_control::{ClusterState, MoveStatus, NodeRecord, NodeState, PlannedMove};
use kvorum_core::layout::MoveStage;
use kvorum_core::{Keyspace, Mode, NodeId, PartitionId};
use schemars::JsonSchema;
use serde::Serialize;

/// The members of the cluster and the progress of its moves.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ClusterStatus {
    /// The answering node.
    pub node: u32,
    /// 32 hexadecimal digits; all zero until the first metadata leader assigns the id.
    pub cluster_id: String,
    /// The version of the metadata; higher is newer.
    pub version: u64,
    /// The newest formats and messages that nodes may use.
    pub feature_level: u32,
    /// The voters of the metadata group.
    pub voters: Vec<u32>,
    /// The leader of the metadata group, if known.
    pub leader: Option<u32>,
    /// Whether the layout equals its target and nothing is under-replicated.
    pub settled: bool,
    /// The reasons why the cluster is not settled.
    pub waiting_for: Vec<String>,
    /// Partitions with a replica that is unreachable or rebuilding.
    pub under_replicated: u64,
    /// Keyspaces that are splitting or have a strong partition without a leader.
    pub unready_keyspaces: Vec<String>,
    /// All nodes, including removed ones.
    pub nodes: Vec<Member>,
    /// The running and the queued moves.
    pub moves: Vec<Move>,
    /// Suggestions, such as the command that spreads an unsharded keyspace.
    pub advice: Vec<String>,
}

/// A node in the metadata.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Member {
    /// Its id.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// Its gRPC address; empty until it has reported.
    pub address: String,
    /// `joining`, `active`, `draining`, `evicted`, `removing` or `removed`.
    pub state: String,
    /// Whether it reports to the answering node.
    pub up: bool,
    /// Its region; empty if none is set.
    pub region: String,
    /// Its failure domain; empty if none is set.
    pub zone: String,
    /// Its relative share of the replicas.
    pub weight: u32,
    /// The replicas of keyspace partitions assigned to it.
    pub replicas: u64,
    /// Whether it is out of service and has no replica left, not even of the metadata.
    pub vacant: bool,
    /// The size of its live records; zero if it is down.
    pub used_bytes: u64,
    /// The highest feature level that its release supports.
    pub max_feature_level: u32,
}

/// A change of the replicas of one partition.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Move {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The number of the partition in its keyspace.
    pub partition: u32,
    /// The replicas before the move.
    pub from: Vec<u32>,
    /// The replicas after it.
    pub to: Vec<u32>,
    /// `planned`, `queued`, `joint`, `catch_up`, `swap`, `fenced` or `cleanup`.
    pub stage: String,
    /// An estimate of the bytes to copy.
    pub bytes: u64,
    /// An estimate of the bytes copied.
    pub copied_bytes: u64,
    /// The reason why it cannot proceed, if any.
    pub blocked: Option<String>,
}

/// The result of an administrative command, or of its dry run.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Plan {
    /// Whether the command was only planned.
    pub dry_run: bool,
    /// The resulting version of the metadata.
    pub version: u64,
    /// Effects, warnings and advice, one sentence each.
    pub notes: Vec<String>,
    /// All moves that are left afterwards, including those of earlier commands.
    pub moves: Vec<Move>,
    /// The partitions in which a recovery may lose writes.
    pub losses: Vec<Loss>,
    /// The nodes that are members afterwards.
    pub members: Vec<u32>,
}

/// A partition that has lost its majority.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Loss {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The number of the partition in its keyspace.
    pub partition: u32,
    /// The replicas that it continues from; none if all of its data is lost.
    pub sources: Vec<u32>,
    /// The keys on the best of them.
    pub keys: u64,
}

/// Whether a node can be stopped.
#[derive(Debug, Serialize, JsonSchema)]
pub struct StopCheck {
    /// Whether every partition keeps its quorum without the node.
    pub safe: bool,
    /// The reason if not.
    pub reason: Option<String>,
}

impl ClusterStatus {
    pub(super) fn new(node: NodeId, state: &ClusterState) -> ClusterStatus {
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
}

impl Plan {
    pub(super) fn new(plan: kvorum_control::Plan, dry_run: bool) -> Plan {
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
