//! Anti-entropy and garbage collection progress in the status.

use std::sync::Arc;

use kvorum_core::{Chunk, Mono, NodeId, PartitionId};

/// The repair status of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Repair {
    /// The other nodes, by id.
    pub peers: Vec<PeerRepair>,
    /// The eventual keyspaces, by id.
    pub keyspaces: Vec<KeyspaceRepair>,
    /// The last events, the newest first.
    pub events: Arc<[RepairEvent]>,
    /// How fast the log is read again to find corruption, in bytes per second; zero for never.
    pub scrub_bytes_per_second: u64,
    /// When all of it had last been read; nothing while the first time since the start goes on.
    pub scrubbed: Option<Mono>,
    /// Records in quarantine on this node.
    pub quarantined: u64,
}

impl Repair {
    /// How many events are kept.
    pub const MAX_EVENTS: usize = 50;
}

/// Anti-entropy statistics for one peer, since this node started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerRepair {
    /// The other node.
    pub node: NodeId,
    /// The partitions that both hold, by id.
    pub pairs: Vec<Pair>,
    /// Comparisons that went down to single keys, begun by this node.
    pub sessions: u64,
    /// Those of them that were given up, or could not repair all they found.
    pub failures: u64,
    /// Why the last of these failed.
    pub last_failure: Option<&'static str>,
    /// Records that the other node took.
    pub sent: u64,
    /// Records that were taken from it.
    pub received: u64,
    /// Bytes of comparisons and records, in both directions.
    pub bytes: u64,
}

/// The GC horizon and tombstones of an eventual keyspace on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceRepair {
    /// The name of the keyspace.
    pub name: String,
    /// Its placement.
    pub placement: u16,
    /// The GC horizon, in milliseconds since 1970: older tombstones may be purged. The lowest among
    /// the local partitions that have any; `None` if none has, or before it has advanced.
    pub gc_horizon_ms: Option<u64>,
    /// A sum over all records of the keyspace on this node: two nodes that hold the same partitions
    /// tell the same if they hold the same records.
    pub digest: u64,
    /// Deletions that are kept on this node because they may not be forgotten yet, or have not been.
    pub tombstones: u64,
    /// The unreachable nodes that hold the GC horizon back.
    pub held_up_by: Vec<NodeId>,
}

/// The sync state of two replicas of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pair {
    /// The partition.
    pub partition: PartitionId,
    /// When the last comparison ended.
    pub compared: Option<Mono>,
    /// When they were last found to hold the same.
    pub clean: Option<Mono>,
}

/// An entry of the anti-entropy event history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairEvent {
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// The type of the event.
    pub step: RepairStep,
    /// Which other node took part, if one did.
    pub peer: Option<NodeId>,
    /// In which chunk the keys are, if it was about keys of one.
    pub chunk: Option<Chunk>,
    /// How many keys it was about.
    pub keys: u64,
}

/// The type of an anti-entropy event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairStep {
    /// A comparison round with a peer has begun; recorded when it ends.
    RoundBegan,
    /// That is over.
    RoundEnded,
    /// No other node can be reached, so nothing is compared.
    NoPeers,
    /// The repair of a chunk has begun.
    RepairBegan,
    /// They differ.
    Mismatch,
    /// They are equal, or as equal as they could be made.
    RepairEnded,
    /// A comparison or repair was left incomplete.
    Failed,
}

impl PeerRepair {
    /// Before anything has happened.
    #[must_use]
    pub const fn new(node: NodeId) -> PeerRepair {
        PeerRepair {
            node,
            pairs: Vec::new(),
            sessions: 0,
            failures: 0,
            last_failure: None,
            sent: 0,
            received: 0,
            bytes: 0,
        }
    }

    /// How many partitions were not the same when they were last compared.
    #[must_use]
    pub fn differing(&self) -> usize {
        self.pairs.iter().filter(|pair| pair.differs()).count()
    }

    /// When a comparison last ended.
    #[must_use]
    pub fn compared(&self) -> Option<Mono> {
        self.pairs.iter().filter_map(|pair| pair.compared).max()
    }

    /// Since when all partitions are known to have been the same; nothing if one never was since
    /// the start.
    #[must_use]
    pub fn clean(&self) -> Option<Mono> {
        let all: Option<Vec<Mono>> = self.pairs.iter().map(|pair| pair.clean).collect();
        all.and_then(|clean| clean.into_iter().min())
    }
}

impl Pair {
    /// Whether they were not the same when they were last compared.
    #[must_use]
    pub fn differs(&self) -> bool {
        self.compared.is_some() && self.compared != self.clean
    }
}

/// How far the replicas of two nodes have been compared, in partitions.
#[derive(Clone, Copy, Debug)]
pub struct RepairProgress {
    /// Whether both nodes answer.
    pub is_reachable: bool,
    /// Those that both hold.
    pub partitions: usize,
    /// Those that have been compared.
    pub compared: usize,
    /// Those that differed.
    pub differing: usize,
}

/// Whether replicas are in sync. The admin UI and `kvorum repair run` both judge by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RepairVerdict {
    /// There are no replicas to compare.
    Nothing,
    /// All were compared and are the same.
    InSync,
    /// Some cannot be compared, because a node does not answer.
    Incomplete,
    /// Some differ, and repair goes on.
    Differing,
    /// Some are yet to be compared.
    Comparing,
}

impl RepairVerdict {
    /// The worst verdict on any of these pairs of nodes.
    pub fn of(pairs: impl IntoIterator<Item = RepairProgress>) -> RepairVerdict {
        let verdict = |pair| match pair {
            RepairProgress { partitions: 0, .. } => RepairVerdict::Nothing,
            RepairProgress { is_reachable: false, .. } => RepairVerdict::Incomplete,
            RepairProgress { partitions, compared, .. } if compared < partitions => {
                RepairVerdict::Comparing
            }
            RepairProgress { differing: 0, .. } => RepairVerdict::InSync,
            RepairProgress { .. } => RepairVerdict::Differing,
        };
        pairs.into_iter().map(verdict).max().unwrap_or(RepairVerdict::Nothing)
    }
}
