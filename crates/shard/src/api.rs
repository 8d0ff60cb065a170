//! The inputs, outputs, options and statistics of a shard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_control::{Command, Metadata, NodeInfo, Plan, Policy};
use kvorum_core::{
    ColdRead, Hlc, KeyspaceId, Layout, Lsn, Mono, NodeId, Outcome, PartitionId, Reply, Request,
    RequestMemory, Slot, limits,
};
use kvorum_replication::PageSizes;
use kvorum_replication::pace::{BackgroundLimits, PendingHints};
use kvorum_replication::{Event, Report, Ticket, leaderless, raft};

use crate::Mutation;

/// Limits of a shard. All are per node.
#[derive(Clone, Debug)]
pub struct Options {
    /// This node.
    pub me: NodeId,
    /// Bytes of client requests that may be pending; more are refused (`OVERLOAD`).
    pub max_pending_bytes: usize,
    /// Client requests that may be pending; more are refused (`OVERLOAD`).
    pub max_pending_requests: usize,
    /// Bytes that may be in flight to one peer without its acknowledgement.
    pub max_peer_bytes: usize,
    /// The size at which a frame is closed, in bytes.
    pub frame_bytes: usize,
    /// Messages of more bytes than this travel in the bulk class.
    pub bulk_bytes: usize,
    /// How long requests may wait for their turn; if it is longer in every turn for
    /// `overload_interval`, a growing share of new ones is refused (`OVERLOAD`).
    pub max_wait: Duration,
    /// How long that must last.
    pub overload_interval: Duration,
    /// Decides which requests these are, the election timeouts, and the session of request ids. It
    /// must be drawn anew at each start: a reused session would get another process's cached replies.
    pub seed: u64,
    /// How often the replicas of eventual keyspaces are compared with those of each other node; zero
    /// for never unless that is asked for.
    pub anti_entropy_interval: Duration,
    /// How often the other nodes' clocks are sampled; zero to trust this node's system clock.
    pub clock_sync_interval: Duration,
    /// A deliberate fault of the groups, to prove that tests notice it; nothing in a server.
    pub leaderless_mutation: Option<leaderless::Mutation>,
    /// A deliberate fault of the shard itself; nothing in a server.
    pub mutation: Option<Mutation>,
    /// How much the node does without being asked by a client.
    pub background: BackgroundLimits,
    /// How long replicas of eventual keyspaces wait and what they keep.
    pub leaderless: leaderless::Limits,
    /// How long replicas of strong keyspaces wait and what they keep.
    pub raft: raft::Limits,
    /// A deliberate fault of those; nothing in a server.
    pub raft_mutation: Option<raft::Mutation>,
    /// A monotonic clock by which slow requests are suspended. Without one, the work of scripts is limited.
    pub stopwatch: Option<fn() -> Duration>,
    /// The units of work between two readings of it, if not those of a server.
    pub stopwatch_interval: Option<usize>,
    /// The longest value that is stored as one record, in bytes.
    pub max_value: usize,
    /// The layout of collections and long strings.
    pub page_sizes: PageSizes,
    /// The budget for large requests, which the node's sessions share.
    pub request_memory: RequestMemory,
    /// Where the requests are noted that a split would change.
    pub cross_slot: kvorum_core::CrossSlotLog,
}

impl Options {
    /// The limits of a server, for node `me`.
    #[must_use]
    pub fn new(me: NodeId) -> Options {
        Options {
            me,
            max_pending_bytes: 64 << 20,
            max_pending_requests: 1 << 16,
            max_peer_bytes: 8 << 20,
            frame_bytes: 256 << 10,
            bulk_bytes: 64 << 10,
            max_wait: Duration::from_millis(200),
            overload_interval: Duration::from_secs(1),
            seed: 0,
            anti_entropy_interval: Duration::from_secs(30),
            clock_sync_interval: Duration::from_secs(2),
            leaderless_mutation: None,
            mutation: None,
            background: BackgroundLimits::SERVER,
            leaderless: leaderless::Limits::SERVER,
            raft: raft::Limits::SERVER,
            raft_mutation: None,
            stopwatch: None,
            stopwatch_interval: None,
            max_value: limits::DEFAULT_MAX_VALUE,
            page_sizes: PageSizes::DEFAULT,
            request_memory: RequestMemory::NONE,
            cross_slot: kvorum_core::CrossSlotLog::default(),
        }
    }
}

/// The settings of a shard's part in the control plane.
#[derive(Clone, Debug)]
pub struct ControlOptions {
    /// What this node reports about itself.
    pub info: NodeInfo,
    /// Applies while this node leads the metadata group.
    pub policy: Policy,
    /// The bootstrap layout, which lists the replicas of a store without a replica list.
    pub bootstrap: Arc<Layout>,
    /// Starts as after [`In::DataLost`].
    pub data_lost: bool,
    /// Whether the store is encrypted, for its reports.
    pub encrypted: bool,
}

/// An input to a shard.
#[derive(Clone, Debug)]
pub enum In {
    /// A client's request. The answer is an [`Out::Reply`] with the same ticket, exactly once.
    Request {
        /// The driver's name for the request.
        ticket: Ticket,
        /// The request.
        request: Request,
    },
    /// A read that one replica is to answer with what it holds itself, for operators who compare
    /// replicas. The answer comes as to a request.
    ReadAt {
        /// The node of the replica.
        node: NodeId,
        /// The driver's name for the request.
        ticket: Ticket,
        /// The read.
        request: Request,
    },
    /// A frame of a peer whose handshake is complete.
    Frame {
        /// The peer.
        from: NodeId,
        /// The frame.
        body: Bytes,
        /// When this node received it: what has waited here too long is not done any more.
        arrived: Mono,
    },
    /// The requests of this turn have waited up to so long for it. Not wanted for turns without
    /// requests, and without the time a sync took before they could be read.
    Waited(Duration),
    /// The log is synced up to this LSN, but not [proved](kvorum_replication::Durability).
    Synced(Lsn),
    /// The log is synced and proved up to this LSN.
    Durable(Lsn),
    /// A connection to a peer is complete, handshake included; counting of frames starts again.
    PeerUp(NodeId),
    /// The connection to a peer is lost.
    PeerDown(NodeId),
    /// The time of [`Shard::next_deadline`](crate::Shard::next_deadline) has come.
    Deadline,
    /// Committed metadata that the driver has learned; ignored unless it is newer.
    Metadata(Arc<Metadata>),
    /// An administrative command. The answer is an [`Out::Admin`], exactly once.
    Admin {
        /// The driver's id for it.
        ticket: Ticket,
        /// The command.
        command: Command,
        /// Whether it is only planned.
        dry_run: bool,
    },
    /// The size of this node's store.
    Capacity {
        /// Bytes of live records.
        used_bytes: u64,
        /// How much more it can hold.
        free_bytes: u64,
    },
    /// This node has lost data: rebuild every replica, then emit [`Out::Restored`].
    DataLost,
    /// An earlier process has reset all replicas after a data loss: emit [`Out::Restored`] once none
    /// is incomplete.
    ResumeRebuild,
    /// Another disk has served in the place of this one: let every eventual replica catch up before it
    /// counts. See [`Shard::take_marked_stale`](crate::Shard::take_marked_stale).
    Stale,
    /// A new layout for a shard without a control plane.
    #[cfg(test)]
    Layout(Arc<Layout>),
    /// Whether this node's disk is too slow for a leader. While it is, other replicas lead strong
    /// partitions where they can.
    SlowDisk(bool),
    /// The values that a parked input waits for have been read.
    ColdReadDone(ColdRead),
    /// How long a sync of this node's log takes on average.
    SyncTime(Duration),
    /// This node is about to stop: it hands over the strong partitions it leads, and goes on
    /// answering. How many are left tells [`Shard::to_hand_over`](crate::Shard::to_hand_over).
    Leave,
    /// Compare what this node holds with these nodes at once; with all if none is named. What comes of
    /// it shows in [`Stats::comparisons`].
    CompareNow(Vec<NodeId>),
    /// The data of these partitions is incomplete here: rebuild them from the other replicas.
    Rebuild(Vec<PartitionId>),
    /// The store has found corrupt records in these slots: repair them.
    Corrupt(Vec<(KeyspaceId, Slot)>),
}

/// An effect that a shard asks its driver to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Out {
    /// Answer a client. What it reveals is durable.
    Reply {
        /// The request's ticket.
        ticket: Ticket,
        /// The answer.
        outcome: Outcome<Reply>,
    },
    /// Send a frame to a peer. Frames of one class arrive in order or not at all.
    Send {
        /// The receiver.
        to: NodeId,
        /// The stream it belongs to.
        class: Class,
        /// The frame, up to `tail`.
        frame: Bytes,
        /// Its end, which shares the buffer of a log entry. Usually empty.
        tail: Bytes,
    },
    /// The shard now runs this metadata.
    Metadata(Arc<Metadata>),
    /// [`Shard::cluster`](crate::Shard::cluster) has changed.
    ViewChanged,
    /// The answer to [`In::Admin`].
    Admin {
        /// Its ticket.
        ticket: Ticket,
        /// The plan that was executed, or would be.
        outcome: Outcome<Box<Plan>>,
    },
    /// After [`In::DataLost`], the log says of every replica that it is incomplete or rebuilt.
    Reset,
    /// Everything that [`In::DataLost`] put in doubt has been rebuilt, durably.
    Restored,
    /// A partition has been rebuilt, durably.
    Rebuilt(PartitionId),
    /// The local replica lost state that it may have acknowledged. It discards its data and is
    /// rebuilt from the others.
    GaveUp {
        /// The partition.
        partition: PartitionId,
        /// The reason.
        reason: &'static str,
    },
    /// Something happened to the replica here that the operator wants to read.
    Report {
        /// The partition.
        partition: PartitionId,
        /// The event.
        report: Report,
    },
    /// Something worth counting happened.
    Count(Event),
    /// A peer sent a frame that is corrupted or makes no sense: close the connection.
    BadFrame {
        /// The peer.
        from: NodeId,
        /// The reason.
        reason: &'static str,
    },
}

/// A traffic class. Each has its own stream, so large values do not block small messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// Small messages.
    Data,
    /// Large messages.
    Bulk,
}

/// Statistics of the rounds with one peer, for metrics and status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The node.
    pub with: NodeId,
    /// How many rounds were answered on this connection.
    pub rounds: u64,
    /// How many partitions differed, or changed just then, in the last one.
    pub unequal: usize,
    /// A round is in flight.
    pub in_flight: bool,
}

/// Statistics of a node's Raft groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStats {
    /// The leader of each group, if known.
    pub leaders: Vec<(PartitionId, Option<NodeId>)>,
    /// The sum of their terms. It rises with each election.
    pub terms: u64,
    /// Entries in their logs that this node has not applied.
    pub unapplied: u64,
    /// Bytes of entries that are kept in memory.
    pub log_bytes: usize,
}

/// Statistics for metrics and status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// What evaluation has done to keys.
    pub keys: kvorum_core::KeyStats,
    /// Client requests pending.
    pub pending_requests: usize,
    /// Their bytes.
    pub pending_bytes: usize,
    /// Effects that wait for the log.
    pub waiting_for_log: usize,
    /// Bytes in flight to each peer, by id.
    pub peer_bytes: Vec<(NodeId, usize)>,
    /// Anti-entropy statistics per connected node, by id.
    pub comparisons: Vec<Comparison>,
    /// Records that were sent to other leaderless replicas since the start.
    pub sent_records: u64,
    /// Partitions being rebuilt.
    pub rebuilding: usize,
    /// The GC horizons of the eventual partitions that this node holds.
    pub floors: BTreeMap<PartitionId, Hlc>,
    /// The strong partitions that this node holds.
    pub groups: GroupStats,
    /// The hint backlog per target node, by id.
    pub hints: Vec<PendingHints>,
}
