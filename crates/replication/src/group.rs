//! The interface that every replication mode implements.

use std::time::Duration;

use std::collections::VecDeque;

use kvorum_core::layout::ReplicaProgress;
use kvorum_core::{
    ColdRead, Hlc, HybridClock, KeyspaceId, Layout, Lsn, Mono, NodeId, Now, Outcome, Reply,
    Request, RequestId, Slot, Store,
};

use crate::pace::Pace;
use crate::{Message, OpId, PriorState, Report, WriteKind};

/// One replica of one partition.
pub trait Group {
    /// Takes one input and puts everything that follows from it into `ctx.out`.
    fn handle(&mut self, ctx: &mut Context<'_>, input: Input);

    /// The turn ends: what only gathered during the turn must go out now. Called once in a turn in
    /// which the group has handled an input, and again if more inputs follow from it.
    fn end_of_turn(&mut self, _ctx: &mut Context<'_>) {}

    /// Whether anything gathers, so that [`Group::end_of_turn`] must be called.
    fn gathers(&self) -> bool {
        false
    }

    /// Whether the last [`Group::end_of_turn`] was cut short because it kept causing work for itself.
    fn was_turn_cut_short(&self) -> bool {
        false
    }

    /// The log clock of a strong group on this replica; requests not yet sent get a later
    /// timestamp. The minimum for a group without a log.
    fn reached(&self) -> Hlc {
        Hlc::default()
    }

    /// Adopts a layout that changes its assignment, its keyspace or the state of its split. The layout
    /// is in the node's log, but may not be durable yet.
    fn reconfigure(&mut self, _ctx: &mut Context<'_>, _layout: &Layout) {}

    /// Another disk has served in the place of this one. A leaderless replica lacks what that disk has
    /// acknowledged, and counts in no quorum until it has caught up. A Raft replica needs nothing: the
    /// other disk has voted only under another identity.
    fn mark_stale(&mut self, _ctx: &mut Context<'_>) {}

    /// The clients' writes that it coordinates without a leader, and has not answered.
    fn sent_writes(&self) -> Vec<SentWrite> {
        Vec::new()
    }

    /// The client's request of which `op` is an attempt, if that is one of [`Group::sent_writes`].
    fn write_ticket(&self, _op: OpId) -> Option<Ticket> {
        None
    }

    /// Whether the last [`Input::Rebuild`] or [`Group::mark_stale`] is in the node's log, so that a
    /// restart would continue the rebuild.
    fn has_recorded_loss(&self) -> bool {
        true
    }

    /// How far it has carried out its assignment.
    fn progress(&self) -> ReplicaProgress {
        ReplicaProgress::default()
    }

    /// When [`Input::Deadline`] is wanted next; nothing while the group waits for no time.
    fn next_deadline(&self) -> Option<Mono>;

    /// The root digest for anti-entropy. `None` during a rebuild and for groups without
    /// anti-entropy.
    fn root(&self, _store: &dyn Store) -> Option<Root> {
        None
    }

    /// Whether what this replica holds is incomplete, and it copies from others. A replica may find
    /// that out by itself. For status and metrics.
    fn is_rebuilding(&self) -> bool {
        false
    }

    /// Whether this Raft replica acknowledges no entries until it has a snapshot. It may still vote.
    fn awaits_snapshot(&self) -> bool {
        false
    }

    /// The GC horizon, if the group has one. For status and metrics.
    fn horizon(&self) -> Option<Hlc> {
        None
    }

    /// The leadership state; `None` for a leaderless group. For status and metrics.
    fn leadership(&self) -> Option<Leadership> {
        None
    }
}

/// A leaderless write, and what the replicas have answered so far.
#[derive(Clone, Debug)]
pub struct SentWrite {
    /// The client's request.
    pub ticket: Ticket,
    /// The ids of its attempts, which further answers carry.
    pub ops: Vec<OpId>,
    /// Whether its key existed.
    pub prior: PriorState,
}

/// The root digest of a replica. Equal hashes imply equal records, GC horizon and write fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Root {
    /// Of the sums of all keyspaces, the GC horizon and the write fence.
    pub hash: u64,
    /// The write fence.
    pub fence: Hlc,
}

/// A replica's view of its group's leadership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The term that the replica is in. Each election begins one.
    pub term: u64,
    /// Entries that the replica has in its log and has not applied, committed or not.
    pub unapplied: u64,
    /// Bytes of entries that the replica keeps in memory.
    pub log_bytes: usize,
}

/// A node's suitability as leader. A leader transfers leadership to a node that sorts before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaderPreference {
    /// It should.
    #[default]
    Willing,
    /// It had better not, because its clock is wrong or its disk is slow: it leads where nobody
    /// else can, and hands over from time to time.
    Reluctant,
    /// It is about to stop, and hands over whatever it leads as soon as somebody can take it.
    Leaving,
}

/// The node resources that a group borrows while it handles an input.
pub struct Context<'a> {
    /// The present, in cluster time.
    pub now: Now,
    /// This machine's own wall clock, in milliseconds since 1970.
    pub system_ms: u64,
    /// This node.
    pub me: NodeId,
    /// Whether cluster time is unconfirmed, and may be about to jump.
    pub clock_suspect: bool,
    /// False until cluster time is first confirmed: `now.wall_ms` may be anything.
    pub clock_synchronized: bool,
    /// Whether this node should lead.
    pub leader_preference: LeaderPreference,
    /// How long a sync of the node's log takes on average.
    pub sync_time: Duration,
    /// Whether the input may be [parked](Effect::Park) for a value that is only on disk.
    pub may_park: bool,
    /// The node's hybrid clock.
    pub clock: &'a mut HybridClock,
    /// The node's store.
    pub store: &'a mut dyn Store,
    /// The state of the peers.
    pub peers: &'a dyn Peers,
    /// How fast they answer, and how much more than it must this node may ask of them.
    pub pace: &'a mut Pace,
    /// The sink for effects.
    pub out: &'a mut Outbox,
}

impl Context<'_> {
    /// How long a write that a quorum has synced waits for the other replicas, before it asks for proofs:
    /// about as long as those would take. Timers cannot do less than a millisecond, and the upper limit
    /// keeps a slow disk here from holding up a quorum of fast ones.
    #[must_use]
    pub fn sync_patience(&self) -> Duration {
        self.sync_time.clamp(Duration::from_millis(1), Duration::from_millis(10))
    }

    /// The present by the machine's own clocks, which show a suspension before any peer confirms it.
    #[must_use]
    pub const fn system_now(&self) -> Now {
        Now { mono: self.now.mono, wall_ms: self.system_ms }
    }
}

/// Liveness and send capacity of peers. The local node is always up and has capacity.
pub trait Peers {
    /// Whether a node is connected, as far as is known. Never a matter of safety: a wrong answer
    /// costs latency.
    fn is_up(&self, node: NodeId) -> bool;

    /// Whether the queue towards a node can take more. Writes to a node without room are not
    /// sent; the node catches up later.
    fn has_room(&self, node: NodeId) -> bool;

    /// How many bytes are in flight to a node; none to this one.
    fn queue(&self, node: NodeId) -> usize;

    /// Whether a node that is up should lead, as far as it has told. As little a matter of safety.
    fn leader_preference(&self, _node: NodeId) -> LeaderPreference {
        LeaderPreference::Willing
    }

    /// The position up to which a node has synced its log, unless it has proved all of that. Whatever
    /// it has acknowledged so far lies below.
    fn unproved(&self, _node: NodeId) -> Option<Lsn> {
        None
    }

    /// Whether a node has proved its log up to a position, as far as the present connection has told.
    fn has_proved(&self, _node: NodeId, _lsn: Lsn) -> bool {
        true
    }

    /// Whether the cluster may use the formats and messages of this release.
    fn has_new_formats(&self) -> bool {
        true
    }

    /// The recovery epoch whose [mark](Hlc::with_mark) new entries get, as far as this node knows.
    fn stamp_epoch(&self) -> u64 {
        0
    }

    /// How long a suspended write may hold others before they are refused; zero for ever.
    fn busy_reply_threshold(&self) -> Duration {
        kvorum_core::limits::DEFAULT_BUSY_REPLY_THRESHOLD
    }

    /// Whether Redis keyspace notifications are on, so that entries must name their events.
    fn notifies(&self) -> bool {
        false
    }

    /// Answers what a command asks of this node.
    fn inquire(&self, _inquiry: kvorum_commands::Inquiry) -> Option<kvorum_core::Frame> {
        None
    }
}

/// Identifies a client request to the driver that submitted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// An input to a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A client's request that this replica shall coordinate.
    Request {
        /// The ticket the answer must carry.
        ticket: Ticket,
        /// The request; its key or partition belongs to this group.
        request: Request,
        /// The request id that deduplicates a write to a strong keyspace.
        attempt: Option<RequestId>,
    },
    /// A message of the same group on a node (perhaps this one).
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// The connection to a node was lost: what was sent to it may or may not have arrived, and
    /// no answer to it will come.
    PeerLost(NodeId),
    /// The LSN passed to [`Outbox::notify`] is durable.
    Durable(u64),
    /// A node that was [asked](Outbox::ask_for_proof) has proved more of its log.
    Proved,
    /// The roots of this replica and of the one on another node were compared.
    Compared {
        /// The other node.
        with: NodeId,
        /// When this replica had the root that was compared.
        taken: Mono,
        /// The write fence under which both were equal, if they were; what both hold is durable.
        /// Nothing if they were not.
        equal: Option<Hlc>,
    },
    /// The time of [`Group::next_deadline`] has come.
    Deadline,
    /// This replica's data is incomplete (a corrupted, blank or older disk): copy everything from
    /// the other replicas before answering reads or counting in quorums.
    Rebuild,
    /// The store has found corrupt records in this slot.
    Corrupt(KeyspaceId, Slot),
}

impl Input {
    /// Whether a client waits for what comes of it.
    #[must_use]
    pub const fn is_awaited(&self) -> bool {
        matches!(
            self,
            Input::Request { .. }
                | Input::Message {
                    message: Message::Write { kind: WriteKind::Client, .. }
                        | Message::Read { .. }
                        | Message::Scan { .. },
                    ..
                }
        )
    }
}

/// What an effect waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The log is synced. If the disk damages its last frame in a power cut, that may pass for a torn
    /// write. So an acknowledgement counts only together with those of all other replicas, or once
    /// [`Peers::has_proved`] says so.
    Synced,
    /// A second sync has recorded that the log is synced, so the node would know of a loss.
    Proved,
}

/// An effect that a group asks its driver to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Answer a client.
    Reply {
        /// The request's ticket.
        ticket: Ticket,
        /// The answer.
        outcome: Outcome<Reply>,
        /// Not before this LSN is durable.
        after: Option<Lsn>,
    },
    /// Send a message to the same group on a node (perhaps this one).
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: Message,
        /// Not before this LSN is durable.
        after: Option<Lsn>,
        /// How durable.
        until: Durability,
    },
    /// Hand the group an [`Input::Durable`] with this number.
    Notify {
        /// The number.
        number: u64,
        /// When this LSN is durable.
        after: Option<Lsn>,
        /// How durable.
        until: Durability,
    },
    /// Have a node (perhaps this one) prove what it has synced, and hand the group an [`Input::Proved`].
    AskForProof(NodeId),
    /// An input has had no effect, because it needs values that are only on disk. Hand it to the
    /// group again when they have been read.
    Park {
        /// The reads.
        read: ColdRead,
        /// A request, or a message that asks for values.
        input: Box<Input>,
    },
    /// A request is suspended and goes on, so whoever waits for it must extend its deadline.
    Progress(Ticket),
    /// The group has copied everything it should hold; durable once this LSN is.
    Rebuilt {
        /// The last record it copied.
        after: Option<Lsn>,
    },
    /// The group discarded its data because it lost state that it may have acknowledged; carries
    /// the reason for the operator. [`Effect::Rebuilt`] follows once it is restored.
    GaveUp(&'static str),
    /// Something happened that the operator wants to read.
    Report(Report),
    /// Something worth counting happened.
    Count(Event),
}

/// Countable events, for metrics and for the simulator's coverage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Event {
    /// A write was stamped a second time because a replica held a newer version.
    Restamp,
    /// A replica refused a write because it holds a newer version.
    Superseded,
    /// A read found replicas that disagree and pushed the newest record to the stale ones.
    ReadRepair,
    /// A read asked one replica more because another was slow.
    HedgedRead,
    /// A write was not sent to a replica because it is down or has no room.
    UnderReplicated,
    /// A member that may lack a write will be sent what is stored under its key.
    Hinted,
    /// A member was sent what it may lack, and holds it now.
    HintReplayed,
    /// A member may lack a write, and its slot was marked, because there are too many keys.
    HintOverflow,
    /// A key was forgotten, because there is nothing to send under it any more, or no member to
    /// send it to.
    HintDropped,
    /// A record in quarantine gave way to a newer one.
    QuarantineDropped,
    /// An answer came for an operation that is no longer pending.
    LateAck,
    /// A stored record failed its checksum.
    Corrupt,
    /// A corrupt value or log entry was restored from a peer.
    Repaired,
    /// A peer's message made no sense and was dropped.
    Malformed,
    /// A peer's message was refused or dropped because this node holds too much work already.
    Shed,
    /// A peer's message was dropped because its sender waits no longer.
    Expired,
    /// A client's request was refused because requests wait too long for their turn.
    Refused,
    /// This node has become the leader of a group.
    Elected,
    /// A leader has begun to hand over to another replica.
    LeadershipTransferred,
    /// A leader has appended an entry.
    Proposed,
    /// A leader has begun a round that confirms its lead for the reads of a turn.
    ReadRound,
    /// A request has used up a slice of evaluation time, and was suspended.
    Suspended,
    /// A leader has begun to log a write as several entries.
    Spanned,
    /// A leader has sent a copy of a partition, and it was taken to the last piece.
    SnapshotSent,
    /// A replica has taken a copy of its partition.
    SnapshotReceived,
}

/// The effects of handling inputs, in order. Groups append; drivers drain.
#[derive(Debug, Default)]
pub struct Outbox {
    effects: VecDeque<Effect>,
}

impl Outbox {
    /// Answers a client now.
    pub fn reply(&mut self, ticket: Ticket, outcome: Outcome<Reply>) {
        self.reply_after(None, ticket, outcome);
    }

    /// Answers a client once `after` is durable.
    pub fn reply_after(&mut self, after: Option<Lsn>, ticket: Ticket, outcome: Outcome<Reply>) {
        self.effects.push_back(Effect::Reply { ticket, outcome, after });
    }

    /// Sends a message now.
    pub fn send(&mut self, to: NodeId, message: Message) {
        self.send_after(None, to, message);
    }

    /// Sends a message once `after` is durable.
    pub fn send_after(&mut self, after: Option<Lsn>, to: NodeId, message: Message) {
        self.send_when(Durability::Proved, after, to, message);
    }

    /// Sends a message once `after` is synced, or also proved.
    pub fn send_when(
        &mut self,
        until: Durability,
        after: Option<Lsn>,
        to: NodeId,
        message: Message,
    ) {
        // The tests of this crate deliver messages without encoding them.
        #[cfg(test)]
        let message = message.joined();
        self.effects.push_back(Effect::Send { to, message, after, until });
    }

    /// Asks for an [`Input::Durable`] once `after` is durable.
    pub fn notify(&mut self, after: Option<Lsn>, number: u64) {
        self.notify_when(Durability::Proved, after, number);
    }

    /// The same once `after` is synced, or also proved.
    pub fn notify_when(&mut self, until: Durability, after: Option<Lsn>, number: u64) {
        self.effects.push_back(Effect::Notify { number, after, until });
    }

    /// Asks a node to prove what it has synced. Repeating that costs nothing.
    pub fn ask_for_proof(&mut self, node: NodeId) {
        self.effects.push_back(Effect::AskForProof(node));
    }

    /// Gives an input back until a cold read is done.
    pub fn park(&mut self, read: ColdRead, input: Input) {
        self.effects.push_back(Effect::Park { read, input: Box::new(input) });
    }

    /// Reports that a request still runs.
    pub fn progress(&mut self, ticket: Ticket) {
        self.effects.push_back(Effect::Progress(ticket));
    }

    /// Reports the end of a rebuild.
    pub fn rebuilt(&mut self, after: Option<Lsn>) {
        self.effects.push_back(Effect::Rebuilt { after });
    }

    /// Says why this replica gives up what it holds.
    pub fn gave_up(&mut self, reason: &'static str) {
        self.effects.push_back(Effect::GaveUp(reason));
    }

    /// Tells the operator something.
    pub fn report(&mut self, report: Report) {
        self.effects.push_back(Effect::Report(report));
    }

    /// Counts an event.
    pub fn count(&mut self, event: Event) {
        self.effects.push_back(Effect::Count(event));
    }

    /// Takes the oldest effect.
    pub fn pop(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }
}
