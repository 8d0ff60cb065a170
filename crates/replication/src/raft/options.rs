//! Replica configuration: partition, members, timeouts and size limits.

use std::ops::RangeInclusive;
use std::time::Duration;

use kvorum_core::layout::Assignment;
use kvorum_core::{Keyspace, KeyspaceId, Layout, NodeId, PartitionId, SLOTS, ScanLimit, Slot};

use crate::raft::mutation::Mutation;

/// The configuration of one replica.
#[derive(Clone, Debug)]
pub struct Options {
    pub(super) partition: PartitionId,
    pub(super) slots: RangeInclusive<Slot>,
    /// Its keyspaces and their companions.
    pub(super) keyspaces: Vec<KeyspaceId>,
    /// A restore is filling its keyspace.
    pub(super) is_staging: bool,
    /// The assignment in this node's layout, which may be stale. The log decides who votes.
    pub(super) assignment: Assignment,
    /// All its hosts, the preferred leader first.
    pub(super) members: Vec<NodeId>,
    /// How many of the first members are in the leader region.
    pub(super) in_leader_region: usize,
    /// The partition was created by a split.
    pub(super) is_child: bool,
    /// The partition that it was split from, while this node hosts that.
    pub(super) parent: Option<Parent>,
    /// The number of its children, once the layout has split it.
    pub(super) children: Option<usize>,
    /// The cluster is past its bootstrap, so clients may be waiting for a new group's election.
    pub(super) campaigns_at_once: bool,
    pub(super) seed: u64,
    pub(super) limits: Limits,
    pub(super) mutation: Option<Mutation>,
}

/// The local replica of a partition that is being split.
#[derive(Clone, Debug)]
pub(crate) struct Parent {
    pub(super) partition: PartitionId,
    pub(super) slots: RangeInclusive<Slot>,
    /// Its [`Assignment::since`].
    pub(super) since: u64,
}

impl Options {
    /// The options of node `me`'s replica; `None` if the layout has no such partition. The `seed` must
    /// differ between nodes and between starts. A `mutation` is a deliberate fault for tests.
    #[must_use]
    pub fn new(
        layout: &Layout,
        partition: PartitionId,
        me: NodeId,
        seed: u64,
        limits: Limits,
        mutation: Option<Mutation>,
    ) -> Option<Options> {
        let placement = layout.placement(partition.placement)?;
        let assignment = layout.assignment(partition)?.clone();
        let mut members = assignment.target().to_vec();
        let leads =
            |node: &NodeId| placement.regions.leader.as_deref() == Some(layout.regions().of(*node));
        members.sort_by_key(|node| !leads(node));
        let in_leader_region = members.iter().filter(|node| leads(node)).count();
        members.extend(assignment.hosts().filter(|node| !assignment.target().contains(node)));
        let count = placement.partitions.len();
        let parent = placement.parent.and_then(|placement| {
            let number = usize::from(partition.number)
                * layout.placement(placement)?.partitions.len()
                / count;
            let partition = PartitionId { placement, number: number.try_into().ok()? };
            let since = layout.assignment(partition).filter(|one| one.is_on(me))?.since(me);
            Some(Parent { partition, slots: layout.slots(partition)?, since })
        });
        let keyspaces = || layout.keyspaces_on(partition.placement);
        let split = keyspaces().find(|keyspace| keyspace.placement != partition.placement);
        Some(Options {
            partition,
            slots: layout.slots(partition)?,
            keyspaces: keyspaces().flat_map(|keyspace| keyspace.id.with_companions()).collect(),
            is_staging: keyspaces().any(Keyspace::is_staging),
            assignment,
            members,
            in_leader_region,
            is_child: placement.parent.is_some(),
            parent,
            children: split.map(|keyspace| (layout.partitions(keyspace.id).count() / count).max(1)),
            campaigns_at_once: layout.version() > 1,
            seed,
            limits,
            mutation,
        })
    }

    /// The keyspace of its history; `None` for the metadata group.
    pub(super) fn history(&self) -> Option<KeyspaceId> {
        self.keyspaces.iter().copied().find(|keyspace| keyspace.holds_history())
    }

    /// The metadata group is exempt from space checks and rate limits: a full cluster is fixed through it.
    pub(super) fn is_metadata(&self) -> bool {
        self.partition == PartitionId::METADATA
    }
}

/// Timeouts and size limits.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The tick interval. Heartbeats are sent every fourth tick.
    pub tick: Duration,
    /// The election timeout in ticks, randomised up to twice this. More than two heartbeats,
    /// because one may be late.
    pub election_ticks: usize,
    /// The longest lease: how long after it created an entry a leader may answer reads by itself. The
    /// same on all nodes, which assume it when in doubt; at most the shortest election timeout.
    pub lease: Duration,
    /// The shortest lease. It spans two ticks, because a tick renews it.
    pub min_lease: Duration,
    /// The longest value that a command may build, and the most bytes of values that a request may
    /// write unless it can span entries. Legacy entries are executed with it, so no
    /// setting changes it.
    pub max_write_bytes: usize,
    /// How long a request may be evaluated.
    pub script_time_limit: Duration,
    /// The target size of an entry.
    pub entry_bytes: usize,
    /// A write with more bytes of effects spans entries, even if one entry could hold it. Watchers of
    /// older releases expect every write that those could log in one response.
    pub spanning_bytes: usize,
    /// The target size of its parts.
    pub part_bytes: usize,
    /// Bytes of parts that may be uncommitted among nearby replicas. With few, neither heartbeats nor the
    /// entries of other groups wait long behind them, on a link or for the disk.
    pub part_window_bytes: usize,
    /// Bytes of proposed entries that are not applied; further writes are queued.
    pub max_uncommitted_bytes: u64,
    /// The longest wait of queued writes for an entry in flight, and again for its clients. Slow
    /// syncs lengthen it.
    pub group_commit: Duration,
    /// Bytes of queued writes; further ones are refused.
    pub max_queued_bytes: usize,
    /// Bytes of cached replies that nodes have not acknowledged; the oldest are evicted.
    pub reply_cache_bytes: usize,
    /// How many idempotency keys are kept.
    pub client_sessions: usize,
    /// How many deletions are remembered for WATCH, at least.
    pub deletions: usize,
    /// Bytes of applied entries that are kept for replicas that fell behind. Whoever is further
    /// behind gets a snapshot.
    pub kept_log_bytes: usize,
    /// Bytes of applied entries that a leader keeps for a replica that is up and has not got them.
    /// In memory, so this is the price of a follower that lags.
    pub lagging_log_bytes: usize,
    /// Bytes of entries that all groups of a node keep together before each keeps no more than
    /// [`Limits::kept_log_bytes`], whoever lags.
    pub node_log_bytes: usize,
    /// How many entries are dropped at once, unless they are large: each time costs a write.
    pub least_dropped: u64,
    /// Bytes of effects that wait for a snapshot's next chunk; beyond that it is aborted.
    pub snapshot_backlog_bytes: usize,
    /// Bytes of history that a keyspace keeps; [`Limits::for_slots`] gives a partition its share.
    pub history_bytes: usize,
    /// History of up to this age may exceed the limit, so that a burst does not outrun its readers.
    pub history_grace: Duration,
    /// The size of a snapshot chunk. Dedup and history records count only by their bytes.
    pub piece: ScanLimit,
}

impl Limits {
    /// Those of a server, for a partition with up to a sixteenth of the slots.
    pub const SERVER: Limits = Limits {
        tick: Duration::from_millis(100),
        election_ticks: 10,
        lease: Duration::from_millis(500),
        min_lease: Duration::from_millis(200),
        max_write_bytes: kvorum_core::limits::MAX_STRONG_WRITE,
        script_time_limit: kvorum_core::limits::DEFAULT_SCRIPT_TIME_LIMIT,
        entry_bytes: 256 << 10,
        spanning_bytes: usize::MAX,
        part_bytes: 512 << 10,
        part_window_bytes: 1 << 20,
        max_uncommitted_bytes: 16 << 20,
        group_commit: Duration::from_millis(3),
        max_queued_bytes: 16 << 20,
        reply_cache_bytes: 16 << 20,
        client_sessions: 10_000,
        deletions: 3500,
        kept_log_bytes: 1 << 20,
        lagging_log_bytes: 32 << 20,
        node_log_bytes: 256 << 20,
        least_dropped: 64,
        snapshot_backlog_bytes: 64 << 20,
        history_bytes: 64 << 20,
        history_grace: Duration::from_secs(5),
        piece: ScanLimit { items: 2048, bytes: 256 << 10 },
    };

    /// The limits of a partition with these slots. A keyspace with fewer than 16 partitions keeps as
    /// much in total as one with 16.
    #[must_use]
    pub fn for_slots(self, slots: &RangeInclusive<Slot>) -> Limits {
        let count = usize::from(slots.end().get() - slots.start().get()) + 1;
        let scale = (16 * count).div_ceil(usize::from(SLOTS));
        Limits {
            max_queued_bytes: scale * self.max_queued_bytes,
            reply_cache_bytes: scale.min(4) * self.reply_cache_bytes,
            client_sessions: scale * self.client_sessions,
            deletions: scale * self.deletions,
            kept_log_bytes: scale * self.kept_log_bytes,
            lagging_log_bytes: (scale * self.lagging_log_bytes).min(self.node_log_bytes),
            history_bytes: (self.history_bytes / usize::from(SLOTS) * count)
                .max(self.history_bytes.min(1 << 20)),
            ..self
        }
    }
}
