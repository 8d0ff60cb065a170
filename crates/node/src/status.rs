//! The published status of a node and its view of the cluster.

use kvorum_cluster::health::PartitionHealth;
use kvorum_cluster::membership::{HealthReport, MemberState};
use kvorum_core::{KeyStats, Layout, NodeId, PartitionId, counted};
use kvorum_storage::{EngineKind, KeyStatus};

use crate::activity::Activity;
use crate::options::Advertised;
use crate::repair::Repair;

/// Whether a node serves requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Serving {
    /// Not yet, or no longer; the text says what it waits for.
    No(String),
    /// Yes, but it is not ready: this many of its replicas do not count in quorums yet.
    Rebuilding(usize),
    /// Yes.
    Yes,
}

impl Serving {
    /// The reason why the node fails readiness probes; `None` if it is ready.
    #[must_use]
    pub fn unready_reason(&self) -> Option<String> {
        match self {
            Serving::No(why) => Some(why.clone()),
            Serving::Rebuilding(count) => {
                Some(format!("{} not rebuilt yet", counted(count, "partition")))
            }
            Serving::Yes => None,
        }
    }
}

/// A node as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// Where it can be reached.
    pub advertised: Advertised,
    /// Whether it is connected (this node itself always is).
    pub up: bool,
    /// Its state in this node's failure detector; always alive for the node itself.
    pub standing: MemberState,
    /// Its latest health report, if any.
    pub pulse: Option<HealthReport>,
    /// How often it has answered this node since that started.
    pub heartbeat: u64,
    /// When it was last heard of, in seconds since 1970.
    pub last_seen_s: u64,
    /// The partitions of strong keyspaces that it leads, as far as this node knows.
    pub leads: Vec<Led>,
    /// The hints pending for it on this node.
    pub waiting: PendingHints,
}

/// The hints pending for a node that has missed writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingHints {
    /// Keys of eventual keyspaces that are remembered for it, and will be sent to it.
    pub keys: usize,
    /// Bytes of memory that these take.
    pub bytes: usize,
    /// Slots in which it may have missed more than that.
    pub dirty_slots: usize,
}

/// The number of partitions of a strong keyspace that a node leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Led {
    /// The name of the keyspace.
    pub keyspace: String,
    /// How many.
    pub partitions: usize,
}

/// The keys of one keyspace on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCount {
    /// Its Redis database number.
    pub database: Option<u16>,
    /// Live keys.
    pub keys: u64,
    /// Those of them that have an expiry.
    pub expiring: u64,
}

/// A snapshot of a node's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// This node.
    pub id: NodeId,
    /// Whether it serves.
    pub serving: Serving,
    /// All nodes of the cluster, by id.
    pub nodes: Vec<NodeStatus>,
    /// The gateways that are connected to this node, or this node itself if it is one.
    pub gateways: Vec<NodeStatus>,
    /// The connected nodes that have no cluster secret in common with this one.
    pub nodes_with_other_secret: Vec<NodeId>,
    /// Whether bootstrap waits because a peer speaks another version of the peer protocol.
    pub protocol_mismatch: bool,
    /// The replication factor.
    pub replication_factor: usize,
    /// When this node's process started, in seconds since 1970.
    pub started_s: u64,
    /// Live keys on this node (all replicas it holds).
    pub keys: u64,
    /// The same by keyspace, in the order of the layout.
    pub key_counts: Vec<KeyCount>,
    /// What it has done to keys as a leader.
    pub key_stats: KeyStats,
    /// Bytes of disk space used.
    pub disk_bytes: u64,
    /// Those that it may still use.
    pub disk_free_bytes: u64,
    /// The index engine.
    pub engine: EngineKind,
    /// Bytes of index memory used.
    pub index_bytes: u64,
    /// The limit of index memory in bytes.
    pub index_limit_bytes: u64,
    /// Client requests pending.
    pub pending_requests: usize,
    /// The known leaders of the users' strong partitions, sorted.
    pub leaders: Vec<(PartitionId, NodeId)>,
    /// The replicas on reachable nodes that do not count in quorums yet, sorted.
    pub rebuilding: Vec<(PartitionId, NodeId)>,
    /// The replicas on reachable nodes that acknowledge no entries until they have a snapshot, sorted.
    pub awaiting_snapshot: Vec<(PartitionId, NodeId)>,
    /// Anti-entropy and garbage collection progress.
    pub repair: Repair,
    /// Recent hot keys and slow requests.
    pub activity: Activity,
    /// The state of its encryption keys; `None` if the data is not encrypted.
    pub encryption: Option<KeyStatus>,
    /// Until when its certificate is valid, in seconds since 1970; nothing without TLS.
    pub certificate_until_s: Option<u64>,
}

impl Status {
    /// The status of a node of which only the id is known.
    #[must_use]
    pub fn starting(id: NodeId) -> Status {
        Status {
            id,
            serving: Serving::No("starting".to_owned()),
            nodes: Vec::new(),
            gateways: Vec::new(),
            nodes_with_other_secret: Vec::new(),
            protocol_mismatch: false,
            replication_factor: 0,
            started_s: 0,
            keys: 0,
            key_counts: Vec::new(),
            key_stats: KeyStats::default(),
            disk_bytes: 0,
            disk_free_bytes: 0,
            engine: EngineKind::Log,
            index_bytes: 0,
            index_limit_bytes: 0,
            pending_requests: 0,
            leaders: Vec::new(),
            rebuilding: Vec::new(),
            awaiting_snapshot: Vec::new(),
            repair: Repair::default(),
            activity: Activity::default(),
            encryption: None,
            certificate_until_s: None,
        }
    }

    /// The state of all partitions of the cluster, as this node sees it.
    #[must_use]
    pub fn partition_health(&self, layout: &Layout) -> PartitionHealth {
        let is_up = |id| self.nodes.iter().any(|node| node.id == id && node.up);
        let is_rebuilding =
            |partition, node| self.rebuilding.binary_search(&(partition, node)).is_ok();
        let awaits_snapshot =
            |partition, node| self.awaiting_snapshot.binary_search(&(partition, node)).is_ok();
        PartitionHealth::assess(layout, is_up, is_rebuilding, awaits_snapshot, |partition| {
            self.leader_of(partition).is_some()
        })
    }

    /// The leader of a strong partition, if known.
    #[must_use]
    pub fn leader_of(&self, partition: PartitionId) -> Option<NodeId> {
        let mut leaders = self.leaders.iter();
        leaders.find(|(id, _)| *id == partition).map(|(_, leader)| *leader)
    }

    /// The partitions of strong keyspaces that this node leads.
    #[must_use]
    pub fn leads(&self) -> &[Led] {
        let own = self.nodes.iter().find(|node| node.id == self.id);
        own.map_or(&[], |node| &node.leads)
    }
}
