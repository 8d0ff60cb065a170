//! Simulated replicas, stores and network, in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_core::layout::Placement;
use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{
    Consistency, Hlc, HybridClock, Identity, Keyspace, KeyspaceId, Layout, Lsn, Mode, Mono, NodeId,
    Now, Op, Outcome, PartitionId, Reply, Request, RequestId, Slot, Store, Writer,
};

use raft::eraftpb::EntryType;
use raft::{GetEntriesContext, Storage};

use super::super::log::{LogKeys, State};
use super::super::message::RaftMessage;
use super::super::random::Random;
use super::super::replica::recover;
use super::super::{Limits, Mutation, Options, Replica};
use crate::pace::Pace;
use crate::{
    Context, Effect, Event, Group, Input, LeaderPreference, Leadership, Message, Outbox, Peers,
    Ticket,
};

pub(super) const KEYSPACE: KeyspaceId = KeyspaceId(7);
pub(super) const PARTITION: PartitionId = PartitionId { placement: 0, number: 0 };
pub(super) const WALL_MS: u64 = 1_700_000_000_000;

/// One node with one replica.
pub(super) struct Node {
    replica: Replica,
    pub(super) store: MemoryStore,
    held: Vec<(Lsn, Effect)>,
    clock: HybridClock,
    pub(super) alive: bool,
    /// The sync in flight: when it ends and what it covers.
    syncing: Option<(Mono, Lsn)>,
    starts: u64,
}

/// The world.
pub(super) struct World {
    pub(super) now: Mono,
    pub(super) random: Random,
    seed: u64,
    mutation: Option<Mutation>,
    pub(super) limits: Limits,
    members: Vec<NodeId>,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    in_flight: BTreeMap<(Mono, u64), (NodeId, NodeId, Message)>,
    /// Nothing gets from the first to the second.
    pub(super) cut: BTreeSet<(NodeId, NodeId)>,
    /// What these nodes send is kept back until they go on.
    pub(super) hung: BTreeSet<NodeId>,
    kept_back: Vec<(NodeId, NodeId, Message)>,
    /// These nodes do nothing at all until they go on; what reaches them waits.
    paused: BTreeSet<NodeId>,
    waiting: Vec<(NodeId, Vec<Input>)>,
    /// Of a hundred messages, how many are lost.
    pub(super) loss: usize,
    /// What a message takes at least.
    pub(super) latency: Duration,
    /// The longest a sync takes, in microseconds.
    pub(super) slowest_sync: usize,
    /// The shortest.
    pub(super) fastest_sync: usize,
    /// Connections stand while nothing gets through.
    pub(super) hide_cuts: bool,
    /// Chunks of snapshots that have been sent.
    pub(super) chunks: usize,
    /// How many records they held, without history.
    pub(super) records: usize,
    /// The most records that one of them held.
    pub(super) largest_chunk: usize,
    sent: u64,
    tickets: u64,
    pub(super) pace: Pace,
    pub(super) answers: Vec<(NodeId, Ticket, Outcome<Reply>)>,
    events: Vec<Event>,
    pub(super) expects_reports: bool,
    pub(super) reports: Vec<crate::Report>,
    /// Why nodes gave up what they held.
    pub(super) given_up: Vec<(NodeId, &'static str)>,
    /// What happened, for comparing two runs.
    pub(super) trace: Vec<String>,
    /// The numbers of the questions that followers have asked.
    pub(super) asked: Vec<u64>,
    /// How far a node's wall clock is ahead, in milliseconds.
    pub(super) skew_ms: BTreeMap<NodeId, i64>,
    /// Nodes that know that their clock is wrong.
    pub(super) suspect: BTreeSet<NodeId>,
    /// Nodes that had better not lead, and have told the others.
    pub(super) unwilling: BTreeMap<NodeId, LeaderPreference>,
    /// Nodes that lost what they held and do not have it again.
    pub(super) rebuilding: BTreeSet<NodeId>,
}

struct Connected<'a> {
    cut: &'a BTreeSet<(NodeId, NodeId)>,
    alive: &'a BTreeSet<NodeId>,
    unwilling: &'a BTreeMap<NodeId, LeaderPreference>,
    me: NodeId,
    hide_cuts: bool,
}

impl Peers for Connected<'_> {
    fn is_up(&self, node: NodeId) -> bool {
        let cut = !self.hide_cuts && self.cut.contains(&(self.me, node));
        self.alive.contains(&node) && !cut
    }

    fn has_room(&self, _: NodeId) -> bool {
        true
    }

    fn queue(&self, _: NodeId) -> usize {
        0
    }

    fn leader_preference(&self, node: NodeId) -> LeaderPreference {
        self.unwilling.get(&node).copied().unwrap_or_default()
    }
}

impl World {
    pub(super) fn new(seed: u64, replicas: u32) -> World {
        World::without_rule(seed, replicas, None)
    }

    /// A world whose replicas break a rule.
    pub(super) fn without_rule(seed: u64, replicas: u32, mutation: Option<Mutation>) -> World {
        World::with_limits(seed, replicas, mutation, Limits::SERVER)
    }

    /// The same with other limits.
    pub(super) fn with_limits(
        seed: u64,
        replicas: u32,
        mutation: Option<Mutation>,
        limits: Limits,
    ) -> World {
        let members: Vec<NodeId> = (1..=replicas).filter_map(NodeId::new).collect();
        let mut world = World {
            now: Mono(0),
            random: Random::new(seed),
            seed,
            mutation,
            limits,
            members: members.clone(),
            nodes: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            cut: BTreeSet::new(),
            hung: BTreeSet::new(),
            kept_back: Vec::new(),
            paused: BTreeSet::new(),
            waiting: Vec::new(),
            loss: 0,
            latency: Duration::ZERO,
            slowest_sync: 3000,
            fastest_sync: 50,
            hide_cuts: false,
            chunks: 0,
            records: 0,
            largest_chunk: 0,
            sent: 0,
            tickets: 0,
            pace: Pace::default(),
            answers: Vec::new(),
            events: Vec::new(),
            expects_reports: false,
            reports: Vec::new(),
            given_up: Vec::new(),
            trace: Vec::new(),
            asked: Vec::new(),
            skew_ms: BTreeMap::new(),
            suspect: BTreeSet::new(),
            unwilling: BTreeMap::new(),
            rebuilding: BTreeSet::new(),
        };
        for node in members {
            world.start(node, MemoryStore::default());
        }
        world
    }

    fn start(&mut self, node: NodeId, store: MemoryStore) {
        let starts = self.nodes.get(&node).map_or(1, |node| node.starts + 1);
        self.pace.raft_start = None;
        let seed = self.seed ^ u64::from(node.get()) << 32 ^ starts << 48;
        let options = Options::new(
            &bootstrap(&self.members),
            PARTITION,
            node,
            seed,
            self.limits,
            self.mutation,
        );
        let replica = Replica::new(options.unwrap());
        let clock = HybridClock::new(Writer::new(node, 1), Hlc::default());
        let held = Vec::new();
        let node_state = Node { replica, store, held, clock, alive: true, syncing: None, starts };
        self.nodes.insert(node, node_state);
    }

    /// Ends a node's process; what its store had not synced is lost.
    pub(super) fn crash(&mut self, node: NodeId) {
        self.trace.push(format!("{} crash {node}", self.now.0));
        let state = self.nodes.get_mut(&node).unwrap();
        state.alive = false;
        state.held.clear();
        state.syncing = None;
        state.store.crash();
        self.in_flight.retain(|_, (from, _, _)| *from != node);
        self.paused.remove(&node);
        self.waiting.retain(|(id, _)| *id != node);
        self.lose(node);
    }

    /// Tells the others that the connection to a node is lost.
    pub(super) fn lose(&mut self, node: NodeId) {
        for other in self.members.clone() {
            if other != node {
                self.turn(other, vec![Input::PeerLost(node)]);
            }
        }
    }

    /// Ends all processes and starts them again.
    pub(super) fn crash_all(&mut self) {
        for node in self.members.clone() {
            self.crash(node);
        }
        for node in self.members.clone() {
            self.restart(node);
        }
    }

    pub(super) fn restart(&mut self, node: NodeId) {
        self.trace.push(format!("{} restart {node}", self.now.0));
        let store = std::mem::take(&mut self.nodes.get_mut(&node).unwrap().store);
        self.start(node, store);
        if self.rebuilding.contains(&node) {
            // What a node has not ended, it begins anew.
            self.turn(node, vec![Input::Rebuild]);
        }
    }

    /// Replaces a node's disk by an empty one, of which the node knows that it must be filled.
    pub(super) fn wipe(&mut self, node: NodeId) {
        self.trace.push(format!("{} wipe {node}", self.now.0));
        self.start(node, MemoryStore::default());
        self.rebuilding.insert(node);
        self.turn(node, vec![Input::Rebuild]);
    }

    /// Lets what a hung node has sent arrive.
    pub(super) fn unhang(&mut self, node: NodeId) {
        self.hung.remove(&node);
        for (from, to, message) in std::mem::take(&mut self.kept_back) {
            self.sent += 1;
            self.in_flight.insert((self.now, self.sent), (from, to, message));
        }
    }

    /// Stops a node where it is.
    pub(super) fn pause(&mut self, node: NodeId) {
        self.trace.push(format!("{} pause {node}", self.now.0));
        self.paused.insert(node);
    }

    /// Lets all paused nodes go on with what has reached them.
    pub(super) fn resume(&mut self) {
        self.paused.clear();
        for (node, inputs) in std::mem::take(&mut self.waiting) {
            self.turn(node, inputs);
        }
    }

    /// A node that believes that it leads.
    pub(super) fn some_leader(&self) -> Option<NodeId> {
        let leads = |id: &NodeId| self.is_alive(*id) && self.leader(*id) == Some(*id);
        self.nodes.keys().copied().find(leads)
    }

    /// Lets a node that leads ask another one to lead instead.
    pub(super) fn transfer_leadership(&mut self, from: NodeId, to: NodeId) {
        if let Some(node) = self.nodes.get_mut(&from).filter(|node| node.alive) {
            node.replica.transfer_leadership(to);
            self.turn(from, Vec::new());
        }
    }

    /// Asks a node.
    pub(super) fn ask(&mut self, node: NodeId, op: Op, timeout: Duration) -> Ticket {
        self.ask_at(None, node, op, timeout)
    }

    /// Asks a node for an answer of a certain consistency.
    pub(super) fn ask_at(
        &mut self,
        level: Option<Consistency>,
        node: NodeId,
        op: Op,
        timeout: Duration,
    ) -> Ticket {
        let (ticket, mut input) = self.request(op, timeout);
        if let Input::Request { request, .. } = &mut input {
            request.consistency = level;
        }
        self.turn(node, vec![input]);
        ticket
    }

    /// Asks a node to do a write under a name.
    pub(super) fn ask_as(
        &mut self,
        node: NodeId,
        op: Op,
        name: RequestId,
        timeout: Duration,
    ) -> Ticket {
        let (ticket, mut input) = self.request(op, timeout);
        if let Input::Request { attempt, .. } = &mut input {
            *attempt = Some(name);
        }
        self.turn(node, vec![input]);
        ticket
    }

    /// What the clock of the log shows at a node.
    pub(super) fn reached(&self, node: NodeId) -> Hlc {
        self.nodes[&node].replica.reached()
    }

    /// A request and its ticket.
    pub(super) fn request(&mut self, op: Op, timeout: Duration) -> (Ticket, Input) {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let request = Request {
            identity: Identity::ANONYMOUS,
            keyspace: KEYSPACE,
            op,
            consistency: None,
            min_version: None,
            key: None,
            deadline: self.now + timeout,
            layout_version: Request::CURRENT_LAYOUT,
        };
        (ticket, Input::Request { ticket, request, attempt: None })
    }

    /// The answers to a request.
    pub(super) fn answers_to(&self, ticket: Ticket) -> Vec<&Outcome<Reply>> {
        let answers = self.answers.iter().filter(|(_, answered, _)| *answered == ticket);
        answers.map(|(_, _, outcome)| outcome).collect()
    }

    /// How often a node has counted an event.
    pub(super) fn counted(&self, event: Event) -> usize {
        self.events.iter().filter(|counted| **counted == event).count()
    }

    pub(super) fn is_alive(&self, node: NodeId) -> bool {
        self.nodes[&node].alive
    }

    /// Hands a node a message, whoever wrote it.
    pub(super) fn deliver(&mut self, from: NodeId, to: NodeId, body: &RaftMessage) {
        self.turn(to, vec![Input::Message { from, message: Message::Raft(body.encode()) }]);
    }

    pub(super) fn turn(&mut self, id: NodeId, inputs: Vec<Input>) {
        if self.paused.contains(&id) {
            self.waiting.push((id, inputs));
            return;
        }
        let alive = self.nodes.iter().filter(|(_, node)| node.alive).map(|(id, _)| *id).collect();
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.alive) else { return };
        let mut out = Outbox::default();
        let skew_ms = self.skew_ms.get(&id).copied().unwrap_or(0);
        let wall_ms = (WALL_MS + self.now.0 / 1000).saturating_add_signed(skew_ms);
        let now = Now { mono: self.now, wall_ms };
        let hide_cuts = self.hide_cuts;
        let unwilling = &self.unwilling;
        let peers = Connected { cut: &self.cut, alive: &alive, unwilling, me: id, hide_cuts };
        let Node { replica, store, clock, .. } = node;
        let mut inputs = inputs;
        loop {
            let peers = &peers;
            let pace = &mut self.pace;
            let out = &mut out;
            let clock_suspect = self.suspect.contains(&id);
            let told = unwilling.get(&id).copied().unwrap_or_default();
            let least =
                if clock_suspect { LeaderPreference::Reluctant } else { LeaderPreference::Willing };
            let mut context = Context {
                sync_time: Duration::ZERO,
                now,
                me: id,
                system_ms: wall_ms,
                clock_suspect,
                clock_synchronized: !clock_suspect,
                leader_preference: told.max(least),
                may_park: false,
                clock,
                store,
                peers,
                pace,
                out,
            };
            for input in inputs.drain(..) {
                replica.handle(&mut context, input);
            }
            replica.end_of_turn(&mut context);
            while let Some(effect) = out.pop() {
                let after = match &effect {
                    Effect::Reply { after, .. }
                    | Effect::Send { after, .. }
                    | Effect::Notify { after, .. }
                    | Effect::Rebuilt { after } => *after,
                    Effect::Park { .. }
                    | Effect::AskForProof(_)
                    | Effect::Progress(_)
                    | Effect::GaveUp(_)
                    | Effect::Report(_)
                    | Effect::Count(_) => None,
                };
                match (after.filter(|after| *after > store.durable()), effect) {
                    (Some(after), effect) => node.held.push((after, effect)),
                    (None, Effect::AskForProof(_)) => panic!("every sync is proved here"),
                    (None, Effect::Notify { number, .. }) => inputs.push(Input::Durable(number)),
                    (None, Effect::Reply { ticket, outcome, .. }) => {
                        self.trace
                            .push(format!("{} {id} answers {ticket:?} {outcome:?}", now.mono.0));
                        self.answers.push((id, ticket, outcome));
                    }
                    (None, Effect::Send { to, message, .. }) => {
                        self.sent += 1;
                        match raft_message(&message) {
                            Some(RaftMessage::Chunk(chunk)) => {
                                self.chunks += 1;
                                let records = chunk
                                    .records()
                                    .iter()
                                    .filter(|one| !one.keyspace.holds_history())
                                    .count();
                                self.records += records;
                                self.largest_chunk = self.largest_chunk.max(records);
                            }
                            Some(RaftMessage::ReadIndexRequest(number)) => self.asked.push(number),
                            _ => {}
                        }
                        let lost = self.random.between(0, 100) < self.loss;
                        if self.hung.contains(&id) {
                            self.kept_back.push((id, to, message));
                            continue;
                        }
                        if lost || self.cut.contains(&(id, to)) {
                            continue;
                        }
                        let jitter = Duration::from_micros(self.random.between(100, 2000) as u64);
                        let arrival = self.now + self.latency + jitter;
                        self.in_flight.insert((arrival, self.sent), (id, to, message));
                    }
                    (None, Effect::Rebuilt { .. }) => {
                        self.rebuilding.remove(&id);
                    }
                    (None, Effect::Report(report)) => {
                        assert!(self.expects_reports, "{report:?}");
                        self.reports.push(report);
                    }
                    (None, Effect::Park { input, .. }) => {
                        panic!("nothing may be parked here: {input:?}")
                    }
                    (None, Effect::Progress(_)) => {}
                    (None, Effect::GaveUp(reason)) => self.given_up.push((id, reason)),
                    (None, Effect::Count(event)) => self.events.push(event),
                }
            }
            if inputs.is_empty() {
                break;
            }
        }
        if node.syncing.is_none() && node.store.last() > node.store.durable() {
            let delay = Duration::from_micros(
                self.random.between(self.fastest_sync, self.slowest_sync) as u64,
            );
            node.syncing = Some((self.now + delay, node.store.last()));
        }
    }

    fn synced(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Some((_, lsn)) = node.syncing.take() else { return };
        node.store.sync_to(lsn);
        let held = std::mem::take(&mut node.held);
        let (ready, held): (Vec<_>, Vec<_>) =
            held.into_iter().partition(|(after, _)| *after <= lsn);
        node.held = held;
        let mut inputs = Vec::new();
        for (_, effect) in ready {
            match effect {
                Effect::Notify { number, .. } => inputs.push(Input::Durable(number)),
                Effect::Send { to, message, .. } if !self.cut.contains(&(id, to)) => {
                    self.sent += 1;
                    let jitter = Duration::from_micros(self.random.between(100, 2000) as u64);
                    let arrival = self.now + self.latency + jitter;
                    self.in_flight.insert((arrival, self.sent), (id, to, message));
                }
                Effect::Reply { ticket, outcome, .. } => self.answers.push((id, ticket, outcome)),
                Effect::Rebuilt { .. } => {
                    self.rebuilding.remove(&id);
                }
                _ => {}
            }
        }
        self.turn(id, inputs);
    }

    /// Goes on to the next event, but no further than `until`; false if that is reached.
    pub(super) fn step(&mut self, until: Mono) -> bool {
        let message = self.in_flight.first_key_value().map(|((at, _), _)| *at);
        let runs = |id: &NodeId, node: &Node| node.alive && !self.paused.contains(id);
        let alive = || self.nodes.iter().filter(|(id, node)| runs(id, node));
        let sync = alive().filter_map(|(id, node)| Some((node.syncing?.0, *id))).min();
        let wake =
            alive().filter_map(|(id, node)| Some((node.replica.next_deadline()?, *id))).min();
        let times = [message, sync.map(|s| s.0), wake.map(|w| w.0)];
        let Some(next) = times.into_iter().flatten().min().filter(|next| *next <= until) else {
            self.now = until;
            return false;
        };
        self.now = self.now.max(next);
        if message == Some(next) {
            let Some((_, (from, to, message))) = self.in_flight.pop_first() else { return true };
            if !self.cut.contains(&(from, to)) {
                self.turn(to, vec![Input::Message { from, message }]);
            }
        } else if let Some((_, id)) = sync.filter(|sync| sync.0 == next) {
            self.synced(id);
        } else if let Some((_, id)) = wake {
            self.turn(id, vec![Input::Deadline]);
        }
        true
    }

    /// The message that is next to arrive, with its sequence number, sender and receiver.
    pub(super) fn next_message(&self) -> Option<(u64, NodeId, NodeId, RaftMessage)> {
        let ((_, number), (from, to, message)) = self.in_flight.first_key_value()?;
        Some((*number, *from, *to, raft_message(message)?))
    }

    pub(super) fn is_in_flight(&self, number: u64) -> bool {
        self.in_flight.keys().any(|(_, sent)| *sent == number)
    }

    /// Term and index of the last entry that a node has stored.
    pub(super) fn last(&mut self, node: NodeId) -> (u64, u64) {
        let keys = LogKeys { slot: Slot::new(0).unwrap(), partition: PARTITION };
        let store = &mut self.nodes.get_mut(&node).unwrap().store;
        let log = recover(keys, State::default, store).unwrap();
        (log.term(log.last()).unwrap(), log.last())
    }

    /// Whether a leader knows of all it has created when that was.
    pub(super) fn notes_all(&self, node: NodeId) -> bool {
        self.nodes[&node].replica.notes_all()
    }

    /// How many entries of the log that a node has stored change the members.
    pub(super) fn changes_of_members(&mut self, node: NodeId) -> usize {
        let keys = LogKeys { slot: Slot::new(0).unwrap(), partition: PARTITION };
        let store = &mut self.nodes.get_mut(&node).unwrap().store;
        let log = recover(keys, State::default, store).unwrap();
        let first = log.first_index().unwrap();
        let end = log.last() + 1;
        let entries = log.entries(first, end, None, GetEntriesContext::empty(false)).unwrap();
        entries.iter().filter(|e| e.get_entry_type() != EntryType::EntryNormal).count()
    }

    /// Corrupts everything that a node holds of its log.
    pub(super) fn corrupt_log(&mut self, node: NodeId) {
        self.nodes.get_mut(&node).unwrap().store.corrupt_all(KeyspaceId::RAFT);
    }

    /// Tells a node's replicas apart.
    pub(super) fn incarnation(&self, node: NodeId) -> u64 {
        self.nodes[&node].replica.incarnation()
    }

    /// A node had better not lead any more, and its replica looks at that.
    pub(super) fn becomes(&mut self, id: NodeId, leader_preference: LeaderPreference) {
        self.unwilling.insert(id, leader_preference);
        self.turn(id, vec![Input::Deadline]);
    }

    /// When a node's replica looks at the time next.
    pub(super) fn wakes(&self, node: NodeId) -> Option<Mono> {
        self.nodes[&node].replica.next_deadline()
    }

    /// Who leads, as a node believes.
    pub(super) fn leader(&self, node: NodeId) -> Option<NodeId> {
        self.nodes[&node].replica.leadership().and_then(|Leadership { leader, .. }| leader)
    }

    /// Whether a node's replica reports that it cannot vote.
    pub(super) fn is_rebuilding(&self, node: NodeId) -> bool {
        self.nodes[&node].replica.is_rebuilding()
    }

    /// How many keys a node holds.
    pub(super) fn count(&self, node: NodeId) -> u64 {
        let first = Slot::new(0).unwrap();
        let last = Slot::new(16383).unwrap();
        self.nodes[&node].store.live(KEYSPACE, first, last)
    }

    /// Goes on for a while.
    pub(super) fn run(&mut self, span: Duration) {
        let until = self.now + span;
        while self.step(until) {}
    }

    /// Asks any node that will answer until one does, and returns the answer.
    #[allow(clippy::needless_pass_by_value, reason = "scripts read better")]
    pub(super) fn insist(&mut self, op: Op) -> Outcome<Reply> {
        let mut last = None;
        for attempt in 0..200 {
            let node = self.members[attempt % self.members.len()];
            if !self.is_alive(node) {
                continue;
            }
            let ticket = self.ask(node, op.clone(), Duration::from_secs(5));
            let until = self.now + Duration::from_secs(5);
            loop {
                if let Some(at) = self.answers.iter().position(|(_, t, _)| *t == ticket) {
                    let (_, _, outcome) = self.answers.swap_remove(at);
                    if !matches!(outcome, Err(kvorum_core::Error::NotLeader { .. })) {
                        return outcome;
                    }
                    last = Some(outcome);
                    break;
                }
                if !self.step(until) {
                    break;
                }
            }
            self.run(Duration::from_millis(20));
        }
        last.unwrap_or(Err(kvorum_core::Error::NotLeader { leader: None }))
    }
}

/// A layout with one unsharded keyspace on these nodes.
pub(super) fn bootstrap(members: &[NodeId]) -> Layout {
    let keyspace = Keyspace {
        id: KEYSPACE,
        name: "strong".into(),
        mode: Mode::Strong,
        placement: 0,
        database: None,
        read: Consistency::Lease,
        write: Consistency::Quorum,
    };
    let placement = Placement::new(vec![members.to_vec()]).unwrap();
    Layout::new(1, (1..=9).filter_map(NodeId::new).collect(), vec![keyspace], vec![placement])
        .unwrap()
}

/// The message in a message.
fn raft_message(message: &Message) -> Option<RaftMessage> {
    let Message::Raft(body) = message else { return None };
    let one = NodeId::new(1).unwrap();
    let other = NodeId::new(2).unwrap();
    RaftMessage::decode(body.clone(), one, other).ok()
}

/// What every replica holds for a key.
pub(super) fn stored(world: &mut World, key: &[u8]) -> Vec<Option<Vec<u8>>> {
    let slot = Slot::of(key);
    let nodes = world.nodes.values_mut();
    nodes.map(|n| n.store.value(KEYSPACE, slot, key).unwrap().map(|(_, v)| v.to_vec())).collect()
}
