//! A deterministic test cluster: replicas, stores, clocks and network.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::layout::{Assignment, Placement, Regions};
use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{
    Change, Consistency, Cursor, Header, Hlc, HybridClock, Identity, Keyspace, KeyspaceId, Layout,
    Lsn, Mode, Mono, NodeId, Now, Op, Outcome, PartitionId, Record, Reply, Request, SLOTS,
    ScanLimit, Slot, Store, ValueType, Version, Want, Writer,
};

use super::text;
use crate::leaderless::{HorizonMessage, Limits, Mutation, Options, Replica};
use crate::pace::{Pace, PendingHints};
use crate::{
    Context, Effect, Event, Group, Input, LeaderPreference, Message, Outbox, Peers, Ticket,
    WriteKind,
};

/// Wall-clock milliseconds at the beginning.
pub(super) const BEGINNING: u64 = 1_700_000_000_000;
/// The only partition.
pub(super) const PARTITION: PartitionId = PartitionId { placement: 0, number: 0 };
/// How long clients wait.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Node {
    pub(super) store: MemoryStore,
    pub(super) clock: HybridClock,
    pub(super) alive: bool,
    /// By how much its wall clock is wrong.
    pub(super) skew_ms: i64,
    pub(super) rebuilding: bool,
    /// The corruption will be noticed at the next start.
    pub(super) wiped: bool,
    /// Copies of it were corrupted, and may be repaired below the GC horizon.
    pub(super) corrupted: bool,
    pub(super) replica: Replica,
    layout: Layout,
    pace: Pace,
    starts: u32,
    /// Effects that wait for the log.
    held: VecDeque<(Lsn, Effect)>,
}

/// A message on its way.
#[derive(Clone, Debug)]
pub(super) struct Flight {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) message: Message,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) now: Mono,
    pub(super) nodes: Vec<Node>,
    pub(super) flights: Vec<Flight>,
    /// Answers to clients nobody has looked at yet.
    pub(super) replies: Vec<(Ticket, Outcome<Reply>)>,
    /// The inputs that wait for the disk, if any may.
    pub(super) parked: Option<Vec<(NodeId, Input)>>,
    /// What happened, for people.
    pub(super) trace: Vec<String>,
    /// Pairs of nodes (smaller first) that are not connected.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Nodes whose queues have no room.
    pub(super) congested: BTreeSet<NodeId>,
    /// What no replica may do, and one did.
    pub(super) violations: Vec<String>,
    /// The highest GC horizon there ever was.
    pub(super) horizon: Hlc,
    /// Versions of deletions, and of values that expire.
    pub(super) purgeable: BTreeSet<Version>,
    /// A disk that a script has put aside.
    pub(super) kept: Option<MemoryStore>,
    /// Every version stamped for a client, with the key and the value it stands for.
    pub(super) stamped: BTreeMap<Version, (Bytes, Option<Bytes>)>,
    pub(super) limits: Limits,
    mutation: Option<Mutation>,
    tickets: u64,
}

/// Keys and what is known of their records.
pub(super) type Shown = BTreeMap<Bytes, Header>;

/// What one node knows of the others.
struct View<'a> {
    me: NodeId,
    up: &'a BTreeSet<NodeId>,
    congested: &'a BTreeSet<NodeId>,
}

impl Peers for View<'_> {
    fn is_up(&self, node: NodeId) -> bool {
        node == self.me || self.up.contains(&node)
    }

    fn has_room(&self, node: NodeId) -> bool {
        node == self.me || !self.congested.contains(&node)
    }

    fn queue(&self, _: NodeId) -> usize {
        0
    }
}

pub(super) fn id(n: usize) -> NodeId {
    NodeId::new(n as u32).unwrap()
}

impl World {
    /// `count` nodes, numbered from one, all connected, which keep no hints.
    pub(super) fn new(count: usize, mutation: Option<Mutation>) -> World {
        World::with_limits(count, Limits { hints: false, ..Limits::SERVER }, mutation)
    }

    /// `count` nodes with these limits.
    pub(super) fn with_limits(count: usize, limits: Limits, mutation: Option<Mutation>) -> World {
        let mut world = World {
            now: Mono::default(),
            nodes: Vec::new(),
            flights: Vec::new(),
            replies: Vec::new(),
            parked: None,
            trace: Vec::new(),
            cut: BTreeSet::new(),
            congested: BTreeSet::new(),
            violations: Vec::new(),
            horizon: Hlc::default(),
            purgeable: BTreeSet::new(),
            kept: None,
            stamped: BTreeMap::new(),
            limits,
            mutation,
            tickets: 0,
        };
        let initial = layout(Assignment::initial((1..=count).map(id).collect()));
        for n in 1..=count {
            world.nodes.push(Node {
                store: MemoryStore::default(),
                clock: HybridClock::new(Writer::new(id(n), 1), Default::default()),
                alive: true,
                skew_ms: 0,
                rebuilding: false,
                wiped: false,
                corrupted: false,
                replica: replica(&initial, id(n), limits, mutation),
                layout: initial.clone(),
                pace: Pace::default(),
                starts: 1,
                held: VecDeque::new(),
            });
        }
        // A new replica wants to be woken at once, and writes down that it is one.
        for node in world.ids() {
            world.input(node, Input::Deadline);
            world.sync(node);
        }
        world
    }

    pub(super) fn ids(&self) -> Vec<NodeId> {
        (1..=self.nodes.len()).map(id).collect()
    }

    pub(super) fn node(&mut self, node: NodeId) -> &mut Node {
        &mut self.nodes[node.get() as usize - 1]
    }

    /// A client asks a node.
    pub(super) fn request(
        &mut self,
        node: NodeId,
        op: Op,
        consistency: Consistency,
        min_version: Option<Version>,
    ) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let request = Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::DEFAULT,
            op,
            consistency: Some(consistency),
            min_version,
            key: None,
            deadline: self.now + TIMEOUT,
            layout_version: Request::CURRENT_LAYOUT,
        };
        self.input(node, Input::Request { ticket, request, attempt: None });
        ticket
    }

    /// Gives a node an input, and carries out what follows on it.
    pub(super) fn input(&mut self, node: NodeId, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            if let Input::Message { from, message } = &input {
                self.trace.push(format!("n{from} -> n{node}  {}", text::message(message)));
            }
            let mut out = Outbox::default();
            let before = (self.node(node).store.last(), self.marks(node));
            self.handle(node, input, &mut out);
            self.watch(node, before);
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
                match after {
                    Some(lsn) if lsn > self.node(node).store.durable() => {
                        self.node(node).held.push_back((lsn, effect));
                    }
                    _ => inputs.extend(self.carry_out(node, effect)),
                }
            }
        }
    }

    fn handle(&mut self, node: NodeId, input: Input, out: &mut Outbox) {
        self.with_context(node, out, |replica, ctx| replica.handle(ctx, input));
    }

    fn with_context(
        &mut self,
        node: NodeId,
        out: &mut Outbox,
        act: impl FnOnce(&mut Replica, &mut Context<'_>),
    ) {
        let up: BTreeSet<NodeId> =
            self.ids().into_iter().filter(|&other| self.connected(node, other)).collect();
        let congested = self.congested.clone();
        let peers = View { me: node, up: &up, congested: &congested };
        let mono = self.now;
        let may_park = self.parked.is_some();
        let at = self.node(node);
        let wall_ms = (BEGINNING + mono.0 / 1000).saturating_add_signed(at.skew_ms);
        let now = Now { mono, wall_ms };
        let Node { clock, store, replica, pace, .. } = at;
        let mut ctx = Context {
            sync_time: Duration::ZERO,
            now,
            me: node,
            system_ms: wall_ms,
            clock_suspect: false,
            clock_synchronized: true,
            leader_preference: LeaderPreference::Willing,
            may_park,
            clock,
            store,
            peers: &peers,
            pace,
            out,
        };
        act(replica, &mut ctx);
    }

    /// Carries out an effect; one that is for the node itself becomes its next input.
    fn carry_out(&mut self, node: NodeId, effect: Effect) -> Option<Input> {
        match effect {
            Effect::Reply { ticket, outcome, .. } => {
                self.trace.push(format!("n{node} => client  {}", text::outcome(&outcome)));
                self.replies.push((ticket, outcome));
            }
            Effect::Send { to, message, .. } if to == node => {
                // Every coordinator is a member, so it sends itself what it stamps.
                if let Message::Write { record, kind: WriteKind::Client, .. } = &message {
                    let content = (record.key.clone(), record.value.clone());
                    self.stamped.insert(record.version, content);
                    if record.value.is_none() || record.expire_ms != 0 {
                        self.purgeable.insert(record.version);
                    }
                }
                return Some(Input::Message { from: node, message });
            }
            Effect::Send { to, message, .. } => {
                if self.connected(node, to) {
                    self.flights.push(Flight { from: node, to, message });
                }
            }
            Effect::Rebuilt { .. } => {
                self.node(node).rebuilding = false;
                self.trace.push(format!("n{node}: rebuilt"));
            }
            Effect::AskForProof(_) => panic!("every sync is proved here"),
            Effect::Progress(_) => panic!("nothing is suspended here"),
            Effect::Park { input, .. } => self.parked.as_mut().unwrap().push((node, *input)),
            Effect::Notify { number, .. } => return Some(Input::Durable(number)),
            Effect::Count(Event::LateAck) => self.trace.push(format!("n{node}: too late")),
            Effect::GaveUp(reason) => self.trace.push(format!("n{node}: gave up: {reason}")),
            Effect::Report(report) => {
                self.trace.push(format!("n{node}: {}", text::report(&report)));
            }
            Effect::Count(event) => self.trace.push(format!("n{node}: counts {event:?}")),
        }
        None
    }

    /// A replica's GC horizon and write fence, as far as they are durable.
    fn marks(&mut self, node: NodeId) -> (Hlc, Hlc) {
        self.node(node).replica.marks()
    }

    /// Notes what a replica has done that none may do.
    fn watch(&mut self, node: NodeId, (last, (horizon, fence)): (Lsn, (Hlc, Hlc))) {
        let (new_horizon, new_fence) = self.marks(node);
        self.horizon = self.horizon.max(new_horizon);
        let mut violations = Vec::new();
        // Before the first input nothing is known.
        if new_horizon < horizon || new_fence < fence || new_horizon > new_fence {
            violations.push("E8: a floor or a promise has gone back");
        }
        let at = self.node(node);
        for change in at.store.since(last) {
            let Change::Put(record) = change else { continue };
            let replicated = record.keyspace == KeyspaceId::DEFAULT;
            if replicated && record.version.hlc <= horizon && !at.rebuilding && !at.corrupted {
                violations.push("E8: something at or below the floor was stored");
            }
        }
        self.violations.extend(violations.into_iter().map(str::to_owned));
    }

    /// Two replicas compare all they hold in one step, without a session, and send each other what one
    /// of them lacks.
    pub(super) fn align(&mut self, one: NodeId, other: NodeId) {
        let whole = |node: &Node| !node.rebuilding && node.store.durable() == node.store.last();
        if !self.connected(one, other) || !whole(self.node(one)) || !whole(self.node(other)) {
            return;
        }
        let (horizon, fence) = self.marks(one);
        let (other_horizon, other_fence) = self.marks(other);
        if horizon != other_horizon {
            let (from, to) = if horizon > other_horizon { (one, other) } else { (other, one) };
            let body = HorizonMessage::Compare(horizon.max(other_horizon));
            let message = Message::Horizon { op: crate::OpId::NONE, body };
            return self.flights.push(Flight { from, to, message });
        }
        let through = fence.min(other_fence);
        let here = self.shown(one, horizon);
        let there = self.shown(other, horizon);
        let lacks = |shown: &Shown, held: &Shown| -> Vec<(Bytes, Header)> {
            let newer = |(key, header): &(&Bytes, &Header)| {
                held.get(*key).is_none_or(|known| known.version < header.version)
            };
            shown.iter().filter(newer).map(|(key, header)| (key.clone(), *header)).collect()
        };
        let to_send = lacks(&here, &there);
        let to_get = lacks(&there, &here);
        let settled = |(_, header): &(Bytes, Header)| header.version.hlc > through;
        if to_send.iter().chain(&to_get).all(settled) {
            self.node(one).replica.horizon_mut().clean_with(other, through);
            self.node(other).replica.horizon_mut().clean_with(one, through);
            self.trace.push(format!("n{one} and n{other} are clean"));
        }
        for (from, to, items) in [(one, other, to_send), (other, one, to_get)] {
            for (key, _) in items {
                self.copy(from, to, &key);
            }
        }
    }

    /// Sends what a node holds for a key to another one.
    fn copy(&mut self, from: NodeId, to: NodeId, key: &Bytes) {
        let store = &mut self.node(from).store;
        let Ok(Some((stored, value))) = store.value(KeyspaceId::DEFAULT, Slot::of(key), key) else {
            return;
        };
        let Header { version, tombstone, tag, expire_ms, .. } = stored.header;
        let keyspace = KeyspaceId::DEFAULT;
        let slot = Slot::of(key);
        let key = key.clone();
        let value = (!tombstone).then_some(value);
        let record = Record {
            keyspace,
            slot,
            key,
            version,
            value_type: ValueType::STRING,
            tag,
            expire_ms,
            value,
        };
        let op = crate::OpId::NONE;
        let kind = WriteKind::Repair;
        let timeout = TIMEOUT;
        let message = Message::Write { op, epoch: 0, record, kind, timeout };
        self.flights.push(Flight { from, to, message });
    }

    /// What a node holds, but for what may be purged.
    pub(super) fn shown(&mut self, node: NodeId, horizon: Hlc) -> Shown {
        let limit = ScanLimit { items: usize::MAX, bytes: usize::MAX };
        let first = Cursor::start_of(Slot::default());
        let last = Slot::new(SLOTS - 1).unwrap();
        let store = &mut self.node(node).store;
        let page = store.page(KeyspaceId::DEFAULT, &first, last, b"", limit, Want::Header);
        let items = page.items.into_iter().map(|(record, stored)| (record.key, stored.header));
        items.filter(|(_, header)| !header.may_be_purged(horizon)).collect()
    }

    pub(super) fn connected(&self, one: NodeId, other: NodeId) -> bool {
        let alive = |node: NodeId| self.nodes[node.get() as usize - 1].alive;
        one != other && alive(one) && alive(other) && !self.cut.contains(&pair(one, other))
    }

    /// Two nodes compare the roots of their replicas.
    pub(super) fn compare(&mut self, one: NodeId, other: NodeId) {
        if !self.connected(one, other) {
            return;
        }
        let mut root = |node: NodeId| {
            let Node { replica, store, .. } = self.node(node);
            replica.root(store)
        };
        let of_one = root(one);
        let of_other = root(other);
        let equal = of_one.filter(|root| Some(*root) == of_other).map(|root| root.fence);
        if equal.is_some() {
            self.sync(one);
            self.sync(other);
        }
        let taken = self.now;
        self.input(one, Input::Compared { with: other, taken, equal });
        self.input(other, Input::Compared { with: one, taken, equal });
    }

    /// A node has done so much in the background that it does nothing more for a while.
    pub(super) fn exhaust(&mut self, node: NodeId, span: Duration) {
        let now = self.now;
        let background = &mut self.node(node).pace.background;
        let bytes = background.rate(now) as usize / 1000 * span.as_millis() as usize;
        assert!(background.take(now, 0, bytes).is_granted());
    }

    /// Lets the message at a position of the list arrive.
    pub(super) fn deliver(&mut self, at: usize) {
        let Flight { from, to, message } = self.flights.remove(at);
        self.input(to, Input::Message { from, message });
    }

    /// Lets the message at a position of the list arrive after its coordinator's deadline.
    pub(super) fn deliver_late(&mut self, at: usize) {
        self.flights[at].message.age(TIMEOUT);
        self.deliver(at);
    }

    /// A node learns how fast another one answers its reads.
    pub(super) fn teach(&mut self, node: NodeId, peer: NodeId, took: Duration) {
        let now = self.now;
        for _ in 0..5000 {
            self.node(node).pace.answered(peer, now, now + took);
        }
    }

    /// What waits on each node for each of the others.
    pub(super) fn pending_hints(&self) -> Vec<(NodeId, PendingHints)> {
        let of = |(node, at): (NodeId, &Node)| {
            at.pace.hints.pending().map(move |p| (node, p)).collect::<Vec<_>>()
        };
        self.ids().into_iter().zip(&self.nodes).flat_map(of).collect()
    }

    /// The slots in which a node thinks that a peer may differ from it.
    pub(super) fn dirty(&self, node: NodeId, peer: NodeId) -> Vec<Slot> {
        self.nodes[node.get() as usize - 1].replica.hints().dirty(peer).collect()
    }

    /// A node has found out that it and a peer hold the same in all slots.
    pub(super) fn cleaned(&mut self, node: NodeId, peer: NodeId) {
        self.with_context(node, &mut Outbox::default(), |replica, ctx| {
            let all = Slot::default()..=Slot::new(SLOTS - 1).unwrap();
            let behind = ctx.now.mono + Duration::from_micros(1);
            replica.hints_mut().cleaned(peer, &all, behind, ctx);
        });
    }

    /// Loses the message at a position of the list.
    pub(super) fn lose(&mut self, at: usize) {
        let Flight { from, to, message } = self.flights.remove(at);
        self.trace.push(format!("n{from} -x n{to}  {}", text::message(&message)));
    }

    /// Makes everything a node has written durable, and lets go what waited for it.
    pub(super) fn sync(&mut self, node: NodeId) {
        self.node(node).store.sync();
        let released = std::mem::take(&mut self.node(node).held);
        for (_, effect) in released {
            if let Some(input) = self.carry_out(node, effect) {
                self.input(node, input);
            }
        }
    }

    /// A node dies, with everything it had not synced.
    pub(super) fn crash(&mut self, node: NodeId) {
        let peers: Vec<NodeId> =
            self.ids().into_iter().filter(|&other| self.connected(node, other)).collect();
        let at = self.node(node);
        at.alive = false;
        at.held.clear();
        at.store.crash();
        self.flights.retain(|flight| flight.from != node && flight.to != node);
        for peer in peers {
            self.input(peer, Input::PeerLost(node));
        }
    }

    /// A node starts again; if it finds its disk blank, it rebuilds.
    pub(super) fn start(&mut self, node: NodeId) {
        let limits = self.limits;
        let mutation = self.mutation;
        // A node that has lost its log learns from its peers how far its clock had come.
        let known = self.nodes.iter().map(|node| node.clock.latest()).max().unwrap_or_default();
        let at = self.node(node);
        at.alive = true;
        at.starts += 1;
        at.rebuilding = at.wiped || at.rebuilding;
        let highest = if at.wiped { known } else { at.store.highest() };
        at.wiped = false;
        at.clock = HybridClock::new(Writer::new(node, at.starts), highest);
        at.replica = replica(&at.layout, node, limits, mutation);
        at.pace = Pace::default();
        if at.rebuilding {
            self.input(node, Input::Rebuild);
        }
    }

    /// Puts the nodes into regions, in order.
    pub(super) fn locate(&mut self, regions: &[&str]) {
        let names = self.ids().into_iter().zip(regions.iter().map(|name| (*name).to_owned()));
        let regions = Regions { names: names.collect(), ..Regions::default() };
        for node in self.ids() {
            let layout = self.node(node).layout.clone().with_regions(regions.clone());
            self.adopt(node, &layout);
        }
    }

    /// A node adopts an assignment. If that adds it, it starts an empty replica.
    pub(super) fn assign(&mut self, node: NodeId, assignment: &Assignment) {
        let layout = layout(assignment.clone());
        let limits = self.limits;
        let mutation = self.mutation;
        let at = self.node(node);
        if at.layout.assignment(PARTITION).unwrap().since(node) != assignment.since(node) {
            (at.store, at.replica, at.rebuilding) =
                (MemoryStore::default(), replica(&layout, node, limits, mutation), true);
        }
        self.adopt(node, &layout);
    }

    fn adopt(&mut self, node: NodeId, layout: &Layout) {
        self.node(node).layout = layout.clone();
        let mut out = Outbox::default();
        self.with_context(node, &mut out, |replica, ctx| replica.reconfigure(ctx, layout));
        self.node(node).held.extend(std::iter::from_fn(|| Some((Lsn(0), out.pop()?))));
        self.sync(node);
    }

    /// Blanks the disk of a dead node.
    pub(super) fn wipe(&mut self, node: NodeId) {
        let at = self.node(node);
        at.store = MemoryStore::default();
        at.wiped = true;
    }

    /// Puts an older disk into a dead node.
    pub(super) fn restore(&mut self, node: NodeId, store: MemoryStore) {
        let at = self.node(node);
        at.store = store;
        at.wiped = true;
    }

    /// Restarts a node on its original disk, after another one has served in its place.
    pub(super) fn put_back(&mut self, node: NodeId, original: MemoryStore) {
        self.crash(node);
        let at = self.node(node);
        (at.store, at.rebuilding) = (original, false);
        self.start(node);
        let mut out = Outbox::default();
        self.with_context(node, &mut out, |replica, ctx| replica.mark_stale(ctx));
        self.node(node).rebuilding = true;
        self.node(node).held.extend(std::iter::from_fn(|| Some((Lsn(0), out.pop()?))));
        self.sync(node);
    }

    /// Loses the connection between two nodes for a moment: what was in flight is gone.
    pub(super) fn part(&mut self, one: NodeId, other: NodeId) {
        if !self.connected(one, other) {
            return;
        }
        self.flights.retain(|f| pair(f.from, f.to) != pair(one, other));
        self.cut.insert(pair(one, other));
        self.input(one, Input::PeerLost(other));
        self.input(other, Input::PeerLost(one));
        self.cut.remove(&pair(one, other));
    }

    /// Disconnects two nodes until [`World::join`].
    pub(super) fn cut(&mut self, one: NodeId, other: NodeId) {
        self.part(one, other);
        self.cut.insert(pair(one, other));
    }

    pub(super) fn join(&mut self, one: NodeId, other: NodeId) {
        self.cut.remove(&pair(one, other));
    }

    pub(super) fn join_all(&mut self) {
        self.cut.clear();
    }

    /// Lets time pass and wakes who asked for it.
    pub(super) fn pass(&mut self, span: Duration) {
        self.now = self.now + span;
        for node in self.ids() {
            let at = self.node(node);
            let wake = at.replica.next_deadline();
            if at.alive && wake.is_some_and(|wake| wake <= self.now) {
                self.input(node, Input::Deadline);
            }
        }
    }

    /// Delivers and syncs until nothing moves any more.
    pub(super) fn settle(&mut self) {
        loop {
            while !self.flights.is_empty() {
                self.deliver(0);
            }
            for node in self.ids() {
                self.sync(node);
            }
            if self.flights.is_empty() && self.nodes.iter().all(|node| node.held.is_empty()) {
                return;
            }
        }
    }
}

fn layout(assignment: Assignment) -> Layout {
    let keyspace = Keyspace {
        id: KeyspaceId::DEFAULT,
        name: "default".to_owned(),
        mode: Mode::Eventual,
        placement: 0,
        database: None,
        read: Consistency::Quorum,
        write: Consistency::Quorum,
    };
    let version = assignment.version;
    let nodes = assignment.hosts().collect();
    let placement = Placement::of(vec![assignment], 3);
    Layout::new(version, nodes, vec![keyspace], vec![placement]).unwrap()
}

fn replica(layout: &Layout, me: NodeId, limits: Limits, mutation: Option<Mutation>) -> Replica {
    Replica::new(Options::new(layout, PARTITION, me, limits, mutation).unwrap())
}

fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}

/// A page of everything.
pub(super) fn scan() -> Op {
    Op::Scan {
        partition: PARTITION,
        from: Cursor::start_of(Slot::default()),
        prefix: Bytes::new(),
        limit: ScanLimit { items: 10, bytes: 1 << 16 },
        want: Want::Value,
    }
}

/// A read of a key's value.
pub(super) fn get(key: &str) -> Op {
    Op::Get { key: Bytes::copy_from_slice(key.as_bytes()), want: Want::Value }
}

/// A write of a value that stays.
pub(super) fn put(key: &str, value: &str) -> Op {
    Op::Put {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        expiry: kvorum_core::Expiry::Never,
        tag: 0,
    }
}

/// A write of a value that expires.
pub(super) fn expiring(key: &str, value: &str, span: Duration) -> Op {
    Op::Put {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        expiry: kvorum_core::Expiry::After(span),
        tag: 0,
    }
}

/// A deletion.
pub(super) fn delete(key: &str) -> Op {
    Op::Delete { key: Bytes::copy_from_slice(key.as_bytes()) }
}
