//! Responses of the control plane. They serialize with the field names of the REST API.

use std::collections::BTreeMap;

use kvorum_proto::kvorum::v1;
use serde::Serialize;

/// The members of the cluster and the progress of its moves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct StopCheck {
    /// Whether every partition keeps its quorum without the node.
    pub safe: bool,
    /// The reason if not.
    pub reason: Option<String>,
}

/// A keyspace and its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct KeyspaceInfo {
    /// Its id, which is never reused.
    pub id: u32,
    /// Its name.
    pub name: String,
    /// `strong` or `eventual`.
    pub mode: String,
    /// Its replication factor.
    pub replication_factor: u32,
    /// The number of its partitions.
    pub partitions: u32,
    /// The default level of reads.
    pub read_consistency: String,
    /// The default level of writes.
    pub write_consistency: String,
    /// Its Redis database number, if any.
    pub database: Option<u32>,
    /// The replication factor per region; empty if the replicas are spread over all regions.
    pub regions: BTreeMap<String, u32>,
    /// The region that leads it while it can, if any.
    pub leader_region: Option<String>,
    /// The size limit in bytes, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_size: Option<u64>,
    /// The eviction policy, unless it never evicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eviction: Option<String>,
}

/// A slot range and its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Partition {
    /// Its first slot.
    pub first_slot: u32,
    /// Its last slot.
    pub last_slot: u32,
    /// Its replicas, the preferred leader first.
    pub replicas: Vec<u32>,
    /// Its leader, if the keyspace is strong and the leader is known.
    pub leader: Option<u32>,
}

pub(crate) fn cluster_status(status: v1::ClusterStatus) -> ClusterStatus {
    ClusterStatus {
        node: status.node,
        cluster_id: status.cluster_id,
        version: status.version,
        feature_level: status.feature_level,
        voters: status.voters,
        leader: status.leader,
        settled: status.settled,
        waiting_for: status.waiting_for,
        under_replicated: status.under_replicated,
        unready_keyspaces: status.unready_keyspaces,
        nodes: status.nodes.into_iter().map(member).collect(),
        moves: status.moves.into_iter().map(replica_move).collect(),
        advice: status.advice,
    }
}

fn member(member: v1::Member) -> Member {
    Member {
        id: member.id,
        name: member.name,
        address: member.address,
        state: member.state,
        up: member.up,
        region: member.region,
        zone: member.zone,
        weight: member.weight,
        replicas: member.replicas,
        vacant: member.vacant,
        used_bytes: member.used_bytes,
        max_feature_level: member.max_feature_level,
    }
}

fn replica_move(one: v1::Move) -> Move {
    Move {
        keyspace: one.keyspace,
        partition: one.partition,
        from: one.from,
        to: one.to,
        stage: one.stage,
        bytes: one.bytes,
        copied_bytes: one.copied_bytes,
        blocked: one.blocked,
    }
}

pub(crate) fn plan(plan: v1::Plan) -> Plan {
    Plan {
        dry_run: plan.dry_run,
        version: plan.version,
        notes: plan.notes,
        moves: plan.moves.into_iter().map(replica_move).collect(),
        losses: plan.losses.into_iter().map(loss).collect(),
        members: plan.members,
    }
}

fn loss(loss: v1::Loss) -> Loss {
    Loss {
        keyspace: loss.keyspace,
        partition: loss.partition,
        sources: loss.sources,
        keys: loss.keys,
    }
}

pub(crate) fn stop_check(check: v1::StopCheck) -> StopCheck {
    StopCheck { safe: check.safe, reason: check.reason }
}

pub(crate) fn keyspace_info(keyspace: v1::Keyspace) -> KeyspaceInfo {
    KeyspaceInfo {
        id: keyspace.id,
        name: keyspace.name,
        mode: keyspace.mode,
        replication_factor: keyspace.replication_factor,
        partitions: keyspace.partitions,
        read_consistency: keyspace.read_consistency,
        write_consistency: keyspace.write_consistency,
        database: keyspace.database,
        regions: keyspace.regions.into_iter().collect(),
        leader_region: keyspace.leader_region,
        max_size: Some(keyspace.max_size).filter(|bytes| *bytes > 0),
        eviction: keyspace.eviction,
    }
}

pub(crate) fn partition(partition: v1::Partition) -> Partition {
    let v1::Partition { first_slot, last_slot, replicas, leader } = partition;
    Partition { first_slot, last_slot, replicas, leader: (leader != 0).then_some(leader) }
}
