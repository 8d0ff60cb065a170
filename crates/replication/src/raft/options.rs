//! Replica configuration: partition, members, timeouts and size limits.

use std::ops::RangeInclusive;
use std::time::Duration;

use kvorum_core::{KeyspaceId, NodeId, PartitionId, ScanLimit, Slot};

use crate::questions::questions;
use crate::raft::mutation::Mutation;

/// The configuration of one replica.
#[derive(Clone, Debug)]
pub struct Options {
    /// The partition.
    pub partition: PartitionId,
    /// Its slots.
    pub slots: RangeInclusive<Slot>,
    /// The keyspaces whose keys it holds.
    pub keyspaces: Vec<KeyspaceId>,
    /// The nodes that hold it; the first one leads if it can.
    pub members: Vec<NodeId>,
    /// Randomness for election timeouts, different on each node.
    pub seed: u64,
    /// Timeouts and size limits.
    pub limits: Limits,
    /// A deliberate fault, to prove that tests notice it; nothing in a server.
    pub mutation: Option<Mutation>,
}

/// Timeouts and size limits. Value size limits must be equal on all nodes, because all replicas
/// must reject the same commands.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The tick interval. Heartbeats are sent every fourth tick.
    pub tick: Duration,
    /// The election timeout in ticks, randomised up to twice this. More than two heartbeats,
    /// because one may be late.
    pub election_ticks: usize,
    /// How long after it created an entry a leader may answer reads by itself. The same on all
    /// nodes, because a new leader is silent for so long; at most the shortest election timeout.
    pub lease: Duration,
    /// Bytes of values that one command may write. Part of the state machine, because every replica
    /// must refuse the same: no setting changes it. Commands that build on a value may write as
    /// much, so a store whose commits are too small for that refuses them.
    pub max_write_bytes: usize,
    /// Commands of one turn of more bytes than this are several entries.
    pub entry_bytes: usize,
    /// Bytes of entries that may wait to be committed; more are refused.
    pub max_uncommitted_bytes: u64,
    /// Bytes of applied entries that are kept for replicas that fell behind. Whoever is further
    /// behind gets a snapshot.
    pub kept_log_bytes: usize,
    /// Bytes of applied entries that a leader keeps for a replica that is up and has not got them,
    /// or is getting a snapshot. In memory, so this is the price of a follower that lags.
    pub lagging_log_bytes: usize,
    /// Bytes of entries that all groups of a node keep together before each keeps no more than
    /// [`Limits::kept_log_bytes`], whoever lags.
    pub node_log_bytes: usize,
    /// How many entries are dropped at once, at least: each time costs a write.
    pub least_dropped: u64,
    /// Bytes of snapshot pre-images held in memory before they spill to the store.
    pub preimage_bytes: usize,
    /// The size of a snapshot chunk.
    pub piece: ScanLimit,
}

impl Limits {
    /// Those of a server.
    pub const SERVER: Limits = Limits {
        tick: Duration::from_millis(100),
        election_ticks: 10,
        lease: Duration::from_millis(500),
        max_write_bytes: kvorum_core::limits::MAX_STRONG_WRITE,
        entry_bytes: 256 << 10,
        max_uncommitted_bytes: 16 << 20,
        kept_log_bytes: 1 << 20,
        lagging_log_bytes: 32 << 20,
        node_log_bytes: 256 << 20,
        least_dropped: 64,
        preimage_bytes: 16 << 20,
        piece: ScanLimit { items: 2048, bytes: 256 << 10 },
    };
}

questions! {
    promises_before_durable asks PromiseBeforeDurable;
    reads_without_round asks ReadWithoutRound;
    forgets_applied asks ForgetApplied;
    keeps_identity asks KeepIdentity;
    expires_by_own_clock asks ExpireByOwnClock;
    refuses_proposed asks RefuseProposed;
    leases_by_wall_clock asks LeaseByWallClock;
    keeps_released_lease asks LeaseAfterTransfer;
    does_not_wait_for_leases asks NoWaitForLease;
    keeps_reads_of_followers asks FollowerReadSurvivesTerm;
    follows_without_asking asks FollowerReadWithoutIndex;
    forgets_how_old asks StaleWithoutBound;
    commits_by_count asks CommitOlderByCount;
    applies_twice asks ApplyTwice;
    forgets_sessions asks ForgetSessions;
    loses_sessions_in_snapshot asks LoseSessionsInCopy;
}
