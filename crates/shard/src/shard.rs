//! The shard state machine: requests, frames and durable LSNs in; replies and frames out.
//!
//! The shard only connects its components, each of which owns its state and knows nothing of the shard.
//! Each submodule here connects one of them.

mod anti_entropy;
mod brokering;
mod clock_sync;
mod control_plane;
mod effects;
mod parking;
mod peers;
mod proofs;
mod publishing;
mod reconfigure;
mod routing;
mod stalled_moves;

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use kvorum_control::Metadata;
use kvorum_core::{
    Hlc, HybridClock, KeyspaceId, Layout, Lsn, Mode, Mono, NodeId, Now, PartitionId, Refused, Slot,
    Store, Version, mirror,
};
use kvorum_replication::leaderless::quarantine::{self, Discarded};
use kvorum_replication::pace::Pace;
use kvorum_replication::{Durability, Input, LeaderPreference, Outbox, Peers};

use crate::control::Control;
use crate::deferred::DeferredWrites;
use crate::groups::{self, Factory, Groups};
use crate::held::{Effect, Held};
use crate::links::Links;
use crate::local_lease::Contacts;
use crate::parked::ParkedInputs;
use crate::rounds::Rounds;
use crate::router::{Origin, Router};
use crate::time::ClusterClock;
use crate::turn::Turn;
use crate::wire::Envelope;
use crate::{Broker, ControlOptions, GroupStats, In, Options, Out, Stats};

/// How often a step or the end of a turn goes through the work that groups cause themselves. Time
/// stands still meanwhile, so a group that waited for it in a loop would never end the turn.
const MAX_PASSES: usize = 64;

/// The state of one node's data path.
#[derive(Debug)]
pub struct Shard {
    pub(crate) options: Options,
    layout: Arc<Layout>,
    /// This node's region; empty if it has none.
    pub(crate) region: String,
    /// Absent with a fixed layout.
    control: Option<Box<Control>>,
    pub(crate) clock: HybridClock,
    time: ClusterClock,
    contacts: Contacts,
    slow_disk: bool,
    sync_time: Duration,
    leaving: bool,
    /// A group reached its own bound in the last turn.
    has_group_cut_turn: bool,
    groups: Groups,
    links: Links,
    router: Router,
    held: Held,
    /// The nodes that groups have asked for a proof.
    awaited_proofs: BTreeSet<(NodeId, PartitionId)>,
    pub(crate) deferred: DeferredWrites,
    pub(crate) parked: ParkedInputs,
    /// False while an input is delivered that must not be parked again.
    may_park: bool,
    /// True while an input is delivered that has been parked.
    is_unparking: bool,
    pace: Pace,
    /// What groups are to be told by this node itself, before the step ends.
    local: VecDeque<(usize, Input)>,
    rounds: Rounds,
    stalled_moves: stalled_moves::StalledMoves,
    undelivered: publishing::Undelivered,
    broker: Broker,
    outbox: Outbox,
    /// Lists that are empty between steps and only keep their memory.
    decoded: Vec<Envelope>,
    released: Vec<Effect>,
    /// Records that were sent to other leaderless replicas.
    sent_records: u64,
}

impl Shard {
    /// A shard with a fixed layout. No peer is up yet.
    #[must_use]
    pub fn new(options: Options, layout: Arc<Layout>, clock: HybridClock) -> Shard {
        Shard::with_groups(options, layout, clock, groups::by_mode)
    }

    /// A shard that follows the cluster's metadata, from the newest version known. Its groups open in
    /// its first step.
    #[must_use]
    pub fn with_control(
        options: Options,
        control: ControlOptions,
        metadata: Arc<Metadata>,
        clock: HybridClock,
    ) -> Shard {
        let mut shard =
            Shard::without_groups(options, Arc::clone(&metadata.layout), clock, groups::by_mode);
        shard.region.clone_from(&control.info.region);
        shard.adopt_runtime_settings(&metadata);
        shard.router.fences.adopt(&metadata, Mono(0));
        shard.control = Some(Box::new(Control::new(shard.options.me, control, metadata)));
        shard
    }

    /// A shard with groups of another making.
    pub(crate) fn with_groups(
        options: Options,
        layout: Arc<Layout>,
        clock: HybridClock,
        factory: Factory,
    ) -> Shard {
        let mut shard = Shard::without_groups(options, layout, clock, factory);
        shard.groups.open(&shard.options, &shard.layout);
        shard
    }

    fn without_groups(
        options: Options,
        layout: Arc<Layout>,
        clock: HybridClock,
        factory: Factory,
    ) -> Shard {
        let groups = Groups::new(factory);
        let links = Links::new(&options, layout.version());
        let router = Router::new(&options);
        let Options { seed, background, .. } = options;
        let rounds = Rounds::new(options.me, options.anti_entropy_interval, seed);
        let time = ClusterClock::new(&options, layout.nodes());
        let mut pace = Pace::new(background);
        pace.runtime.stopwatch = options.stopwatch;
        if let Some(interval) = options.stopwatch_interval {
            pace.runtime.check_interval = interval;
        }
        pace.runtime.max_value = options.max_value;
        pace.runtime.page_sizes = options.page_sizes;
        pace.runtime.memory = options.request_memory.clone();
        pace.runtime.cross_slot = options.cross_slot.clone();
        Shard {
            options,
            layout,
            region: String::new(),
            control: None,
            clock,
            time,
            contacts: Contacts::default(),
            slow_disk: false,
            sync_time: Duration::ZERO,
            leaving: false,
            has_group_cut_turn: false,
            groups,
            links,
            router,
            held: Held::default(),
            awaited_proofs: BTreeSet::new(),
            deferred: DeferredWrites::default(),
            parked: ParkedInputs::default(),
            may_park: true,
            is_unparking: false,
            stalled_moves: stalled_moves::StalledMoves::new(),
            undelivered: publishing::Undelivered::default(),
            pace,
            local: VecDeque::new(),
            rounds,
            broker: Broker::default(),
            outbox: Outbox::default(),
            decoded: Vec::new(),
            released: Vec::new(),
            sent_records: 0,
        }
    }

    /// Takes one input of the present turn.
    pub fn step(&mut self, now: Now, input: In, store: &mut dyn Store, out: &mut Vec<Out>) {
        let turn = &mut Turn { now: self.time.advance(now, &self.options), store, out };
        if self.control.as_ref().is_some_and(|control| control.is_opening()) {
            self.adopt_metadata(turn);
        }
        self.resume_writes(turn);
        match input {
            In::Request { ticket, request } => {
                self.route(turn, |router, ctx| {
                    router.submit(Origin::Client(ticket), request, None, ctx);
                });
            }
            In::ReadAt { node, ticket, request } => {
                self.route(turn, |router, ctx| router.submit_to(node, ticket, request, ctx));
            }
            In::Frame { from, body, arrived } => self.receive(from, body, arrived, turn),
            In::Waited(span) => {
                self.router.waited(now.mono, span);
                self.pace.background.waited(now.mono, span);
            }
            In::Synced(lsn) => self.release(Durability::Synced, lsn, turn),
            In::Durable(lsn) => self.release(Durability::Proved, lsn, turn),
            In::PeerUp(node) => {
                self.disconnect(node, turn);
                self.links.up(node);
                self.broker.on_link(node, true);
                self.router.connected(node);
                self.notify_control(|control| control.on_link(node, true));
                if self.is_member(node) {
                    self.time.on_peer_up();
                }
                // A gateway has nothing to compare.
                if self.is_member(node) && self.is_member(self.options.me) {
                    self.rounds.up(node, now.mono);
                }
            }
            In::PeerDown(node) => self.disconnect(node, turn),
            In::Deadline => self.wake(turn),
            In::Metadata(metadata) => {
                self.notify_control(|control| control.offer(metadata));
                self.adopt_metadata(turn);
            }
            In::Admin { ticket, command, dry_run } => {
                self.administer(ticket, command, dry_run, turn);
            }
            In::Capacity { used_bytes, free_bytes } => {
                self.notify_control(|control| control.set_capacity(used_bytes, free_bytes));
            }
            In::DataLost => {
                self.notify_control(Control::on_data_loss);
                let all: Vec<_> = self.groups.iter().map(|entry| entry.partition).collect();
                self.rebuild(&all, turn);
            }
            In::Stale => {
                self.notify_control(Control::on_stale);
                let all: Vec<_> = self.groups.iter().map(|entry| entry.partition).collect();
                self.mark_stale(&all, turn);
            }
            In::ResumeRebuild => self.notify_control(Control::resume_rebuild),
            #[cfg(test)]
            In::Layout(layout) => {
                self.switch_layout(&layout, turn);
                self.groups.open(&self.options, &layout);
            }
            In::ColdReadDone(read) => self.unpark(read, turn),
            In::SlowDisk(slow) => self.slow_disk = slow,
            In::SyncTime(average) => self.sync_time = average,
            In::Leave => self.leaving = true,
            In::CompareNow(nodes) => self.rounds.hasten(&nodes, now.mono),
            In::Corrupt(slots) => self.repair(&slots, turn),
            In::Rebuild(partitions) => self.rebuild(&partitions, turn),
        }
        if self.links.set_leader_preference(self.leader_preference()) {
            self.reconsider(turn);
        }
        self.tell_locally(turn);
    }

    /// Whether this node should lead has changed: tells the other nodes, and lets those of its replicas that
    /// lead and rest look at once for somebody who had better.
    fn reconsider(&mut self, turn: &mut Turn<'_>) {
        if self.leaving {
            self.links.acknowledge_all(turn.out);
        }
        for group in self.groups.strong() {
            self.handle(group, Input::Deadline, 0, turn);
        }
    }

    /// Whether this node should lead.
    const fn leader_preference(&self) -> LeaderPreference {
        if self.leaving {
            LeaderPreference::Leaving
        } else if self.slow_disk || self.time.is_skewed() {
            LeaderPreference::Reluctant
        } else {
            LeaderPreference::Willing
        }
    }

    /// How many strong partitions this node leads that another node could lead. Looks at every
    /// group: for a node that is leaving.
    #[must_use]
    pub fn to_hand_over(&self) -> usize {
        let stays = |node: &NodeId| {
            let other = *node != self.options.me && self.links.is_up(*node);
            other && self.links.leader_preference(*node) < LeaderPreference::Leaving
        };
        let led = self.groups.leadership().filter(|(_, led)| led.leader == Some(self.options.me));
        led.filter(|(partition, _)| self.layout.replicas(*partition).iter().any(stays)).count()
    }

    fn tell_locally(&mut self, turn: &mut Turn<'_>) {
        for _ in 0..MAX_PASSES {
            if self.local.is_empty() {
                return;
            }
            for _ in 0..self.local.len() {
                let Some((group, input)) = self.local.pop_front() else { return };
                self.handle(group, input, 0, turn);
            }
        }
    }

    fn end_turn_of_groups(&mut self, turn: &mut Turn<'_>) {
        self.has_group_cut_turn = false;
        for _ in 0..MAX_PASSES {
            if self.groups.gathering() == 0 {
                return;
            }
            for _ in 0..self.groups.gathering() {
                let Some(group) = self.groups.next_gathering() else { return };
                let mut was_cut_short = false;
                self.drive(group, 0, turn, |group, context| {
                    group.end_of_turn(context);
                    was_cut_short = group.was_turn_cut_short();
                });
                self.has_group_cut_turn |= was_cut_short;
                self.tell_locally(turn);
            }
        }
    }

    /// Whether the last turn was cut short because a group kept causing work for itself. That is a
    /// bug; the work continues in the next turn, so that the node stays responsive.
    #[must_use]
    pub fn has_unfinished_turn(&self) -> bool {
        self.has_group_cut_turn || !self.local.is_empty() || self.groups.gathering() > 0
    }

    /// Sets how many more bytes of replies this node's clients can be given. Once as many are expected,
    /// further requests with large replies are refused as overload.
    pub const fn limit_replies(&mut self, bytes: usize) {
        self.router.reply_room = bytes;
    }

    /// Ends the turn: lets out what has gathered in groups, and closes the frames to all peers.
    pub fn end_of_turn(&mut self, now: Now, store: &mut dyn Store, out: &mut Vec<Out>) {
        let turn = &mut Turn { now: self.time.advance(now, &self.options), store, out };
        // The control plane runs before the groups, so that its request to the metadata group is
        // proposed in this turn.
        self.run_control(turn);
        self.sync_clock(turn);
        self.tell_locally(turn);
        self.end_turn_of_groups(turn);
        self.release_delivered(turn);
        self.run_broker(turn);
        for ticket in self.links.send_fragments(turn.out) {
            self.route(turn, |router, ctx| router.note_progress(ticket, ctx));
        }
        // Last, so that each frame carries all that the steps above have sent to its peer.
        self.links.flush(out);
        self.held.end_of_turn();
        self.router.end_of_turn();
    }

    /// When [`In::Deadline`] is wanted next; sometimes earlier than anything is due, never later
    /// once the turn has ended.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Mono> {
        let groups = self.groups.next_wakeup();
        let requests = self.router.next_deadline();
        let deadlines = [
            groups,
            requests,
            self.parked.next_deadline(),
            self.rounds.next(),
            self.control.as_ref().map(|control| control.deadline()),
            self.time.next_deadline(),
            self.broker.next_deadline(),
            self.undelivered.deadline(),
            self.has_unfinished_turn().then_some(Mono(0)),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Whether a node is one of the cluster's; else it is a gateway.
    fn is_member(&self, node: NodeId) -> bool {
        self.layout.nodes().binary_search(&node).is_ok()
    }

    /// The layout in force.
    #[must_use]
    pub fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    /// The newest reading of the node's hybrid clock.
    #[must_use]
    pub const fn clock(&self) -> Hlc {
        self.clock.latest()
    }

    /// Keeps the node's hybrid clock ahead of a reading that others know.
    pub fn observe(&mut self, seen: Hlc) {
        self.clock.observe(seen);
    }

    /// How far a connected peer's log is durable, as far as its frames have told: everything it
    /// has acknowledged on this connection lies below. Nothing if it is not connected.
    #[must_use]
    pub fn durable_of(&self, peer: NodeId) -> Option<Lsn> {
        self.links.durable(peer)
    }

    /// The GC horizon of an eventual partition that this node holds.
    #[must_use]
    pub fn horizon(&self, partition: PartitionId) -> Option<Hlc> {
        self.groups.horizon(partition)
    }

    /// Whether a peer is connected.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        self.links.is_up(node)
    }

    /// Bytes per second that this node may send without being asked by a client, at present.
    #[must_use]
    pub fn background_rate(&self, now: Mono) -> u64 {
        self.pace.background.rate(now)
    }

    /// Statistics for metrics and status.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let mut groups = GroupStats::default();
        let keyspaces = self.layout.keyspaces();
        let serves_users =
            |one: PartitionId| keyspaces.iter().any(|keyspace| keyspace.placement == one.placement);
        for (partition, told) in self.groups.leadership().filter(|(one, _)| serves_users(*one)) {
            groups.leaders.push((partition, told.leader));
            groups.terms += told.term;
            groups.unapplied += told.unapplied;
            groups.log_bytes += told.log_bytes;
        }
        let (pending_requests, pending_bytes) = self.router.pending();
        Stats {
            keys: self.pace.runtime.stats,
            pending_requests,
            pending_bytes,
            waiting_for_log: self.held.count() + self.deferred.count(),
            peer_bytes: self.links.in_flight(),
            comparisons: self.rounds.comparisons(),
            sent_records: self.sent_records,
            rebuilding: self.rebuilding().len(),
            floors: self.groups.horizons(),
            groups,
            hints: self.pace.hints.pending().collect(),
        }
    }

    /// Whether no request is pending that a stopping node waits for. Readers of the change feed
    /// continue elsewhere.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.router.is_drained()
    }

    /// The partitions whose replica on this node lost data and does not count in quorums yet.
    #[must_use]
    pub fn rebuilding(&self) -> BTreeSet<PartitionId> {
        self.groups.rebuilding(self.options.me, &self.layout)
    }

    /// How many records lie in quarantine, and how many bytes they take. The first time it looks at
    /// each of them.
    pub fn quarantined(&mut self, store: &mut dyn Store) -> (u64, usize) {
        (quarantine::len(store), self.pace.quarantine.bytes(store))
    }

    /// Drops the records of these versions from quarantine, the first thousand of them.
    ///
    /// # Errors
    /// The frame of this turn is full.
    pub fn discard(
        &mut self,
        store: &mut dyn Store,
        versions: &RangeInclusive<Version>,
    ) -> Result<Discarded, Refused> {
        quarantine::discard(store, &mut self.pace.quarantine, versions)
    }

    fn wake(&mut self, turn: &mut Turn<'_>) {
        let (pending, _) = self.router.pending();
        for _ in 0..pending {
            if !self.route(turn, Router::expire_one) {
                break;
            }
        }
        self.router.expire_orphans(turn.now.mono);
        self.expire_parked(turn);
        self.begin_rounds(turn);
        for group in self.groups.due(turn.now.mono) {
            self.handle(group, Input::Deadline, 0, turn);
        }
    }

    fn repair(&mut self, slots: &[(KeyspaceId, Slot)], turn: &mut Turn<'_>) {
        let layout = Arc::clone(self.layout());
        for &(keyspace, slot) in slots {
            if keyspace == KeyspaceId::LOCAL {
                // If the frame is full, the intact twin serves until the next write or start.
                mirror::repair(turn.store, keyspace, slot, b"");
            }
            // A Raft group keeps its own records in the first slot of its partition.
            let owns = |partition: &PartitionId| {
                layout.slots(*partition).is_some_and(|slots| slots.contains(&slot))
                    && layout.keyspaces_on(partition.placement).any(|owner| {
                        owner.id == keyspace.owner()
                            || (keyspace == KeyspaceId::RAFT && owner.mode == Mode::Strong)
                    })
            };
            for partition in layout.partitions_on(self.options.me).filter(owns) {
                if let Some(group) = self.groups.index(partition) {
                    self.handle(group, Input::Corrupt(keyspace, slot), 0, turn);
                }
            }
        }
    }

    fn mark_stale(&mut self, partitions: &[PartitionId], turn: &mut Turn<'_>) {
        self.rounds.forget();
        for &partition in partitions {
            let is_eventual =
                self.layout.keyspaces_on(partition.placement).any(|one| one.mode == Mode::Eventual);
            let Some(group) = self.groups.index(partition).filter(|_| is_eventual) else {
                continue;
            };
            self.groups.begin_rebuild(group);
            self.groups.gather(group);
            self.drive(group, 0, turn, |group, context| group.mark_stale(context));
        }
    }

    fn rebuild(&mut self, partitions: &[PartitionId], turn: &mut Turn<'_>) {
        self.rounds.forget();
        for &partition in partitions {
            let Some(group) = self.groups.index(partition) else { continue };
            self.groups.begin_rebuild(group);
            self.handle(group, Input::Rebuild, 0, turn);
        }
    }
}
