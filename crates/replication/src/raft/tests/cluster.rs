//! Simulated nodes that host several groups and adopt layouts, as the shard does.
//!
//! Time advances in fixed steps. A message or a sync takes one step.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_core::layout::{Assignment, LayoutParts, MoveStage, Placement};
use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{
    Change, Error, Expiry, Hlc, HybridClock, Identity, Layout, Mono, NodeId, Now, Op, Outcome,
    PartitionId, Reply, Request, RequestId, Slot, Store, Want, Writer,
};
use raft::eraftpb::ConfState;

use super::world::{KEYSPACE, PARTITION, WALL_MS, bootstrap};
use crate::pace::Pace;
use crate::raft::log::{Log, LogKeys};
use crate::raft::{Limits, Mutation, Options, Replica, teardown};
use crate::{Context, Effect, Event, Group, Input, LeaderPreference, Outbox, Peers, Ticket};

const STEP_MS: u64 = 5;

pub(super) struct Cluster {
    pub(super) now: Mono,
    /// The newest layout.
    pub(super) layout: Layout,
    pub(super) hosts: BTreeMap<u32, Host>,
    /// These nodes adopt no layouts.
    pub(super) stale: BTreeSet<u32>,
    /// These nodes reach only each other.
    pub(super) isolated: BTreeSet<u32>,
    pub(super) snapshots: usize,
    pub(super) limits: Limits,
    pub(super) stamp_epoch: u64,
    pub(super) clock_synchronized: bool,
    /// How far all clocks are ahead.
    pub(super) skew_ms: u64,
    mutation: Option<Mutation>,
    answers: BTreeMap<Ticket, Outcome<Reply>>,
    tickets: u64,
}

pub(super) struct Host {
    pub(super) store: MemoryStore,
    pub(super) groups: BTreeMap<PartitionId, Replica>,
    pub(super) pace: Pace,
    layout: Layout,
    up: bool,
    data_lost: bool,
    pub(super) inputs: Vec<(PartitionId, Input)>,
    unsynced: Vec<(PartitionId, Effect)>,
}

struct Reachable {
    nodes: Vec<u32>,
    stamp_epoch: u64,
}

impl Peers for Reachable {
    fn is_up(&self, node: NodeId) -> bool {
        self.nodes.contains(&node.get())
    }

    fn stamp_epoch(&self) -> u64 {
        self.stamp_epoch
    }

    fn has_room(&self, _: NodeId) -> bool {
        true
    }

    fn queue(&self, _: NodeId) -> usize {
        0
    }
}

impl Cluster {
    /// Six nodes, with one partition on `members`. Logs are short, so absence costs a snapshot.
    pub(super) fn new(members: &[u32], mutation: Option<Mutation>) -> Cluster {
        let mut limits = Limits {
            kept_log_bytes: 2000,
            lagging_log_bytes: 20_000,
            least_dropped: 1,
            ..Limits::SERVER
        };
        limits.piece.items = 4;
        let layout = bootstrap(&nodes(members));
        let host = || Host {
            store: MemoryStore::default(),
            groups: BTreeMap::new(),
            pace: Pace::default(),
            layout: layout.clone(),
            up: true,
            data_lost: false,
            inputs: Vec::new(),
            unsynced: Vec::new(),
        };
        Cluster {
            now: Mono(0),
            hosts: (1..=6).map(|id| (id, host())).collect(),
            layout,
            stale: BTreeSet::new(),
            isolated: BTreeSet::new(),
            snapshots: 0,
            limits,
            stamp_epoch: 0,
            clock_synchronized: true,
            skew_ms: 0,
            mutation,
            answers: BTreeMap::new(),
            tickets: 0,
        }
    }

    /// The same with [`Self::fill`]ed keys.
    pub(super) fn filled(members: &[u32], mutation: Option<Mutation>) -> Cluster {
        let mut cluster = Cluster::new(members, mutation);
        cluster.fill("old");
        cluster
    }

    pub(super) fn host(&mut self, id: u32) -> &mut Host {
        self.hosts.get_mut(&id).unwrap()
    }

    pub(super) fn crash(&mut self, id: u32) {
        let host = self.host(id);
        (host.up, host.pace.raft_start) = (false, None);
        host.store.crash();
        host.groups.clear();
        host.inputs.clear();
        host.unsynced.clear();
        self.disconnect(id);
    }

    pub(super) fn disconnect(&mut self, id: u32) {
        for (_, host) in self.hosts.iter_mut().filter(|(other, _)| **other != id) {
            host.inputs.extend(host.groups.keys().map(|one| (*one, Input::PeerLost(node(id)))));
        }
    }

    pub(super) fn start(&mut self, id: u32) {
        self.host(id).up = true;
    }

    /// Restarts a node with another disk, which it knows to be outdated.
    pub(super) fn restore(&mut self, id: u32, store: MemoryStore) {
        self.crash(id);
        let host = self.host(id);
        (host.store, host.data_lost, host.up) = (store, true, true);
    }

    pub(super) fn edit(&mut self, edit: impl FnOnce(&mut LayoutParts)) {
        let mut parts = self.layout.to_parts();
        parts.version += 1;
        edit(&mut parts);
        self.layout = Layout::from_parts(parts).unwrap();
    }

    pub(super) fn assign(&mut self, id: PartitionId, edit: impl FnOnce(&mut Assignment, u64)) {
        self.edit(|parts| {
            edit(
                &mut parts.placements.get_mut(&id.placement).unwrap().partitions
                    [usize::from(id.number)],
                parts.version,
            );
        });
    }

    pub(super) fn begin_move(&mut self, partition: PartitionId, target: &[u32]) {
        self.assign(partition, |one, version| {
            let old = one.clone();
            let next = nodes(target);
            one.joined.retain(|(node, _)| old.is_on(*node));
            one.joined
                .extend(next.iter().filter(|node| !old.is_on(**node)).map(|node| (*node, version)));
            one.leaving =
                old.hosts().skip(old.current.len()).filter(|node| !next.contains(node)).collect();
            (one.version, one.next, one.stage) = (version, next, MoveStage::Joint);
        });
    }

    pub(super) fn is_done(&self, partition: PartitionId) -> bool {
        let version = self.layout.assignment(partition).unwrap().version;
        self.hosts
            .values()
            .filter_map(|host| host.groups.get(&partition))
            .any(|group| group.progress().done == version)
    }

    #[track_caller]
    pub(super) fn finish_move(&mut self, partition: PartitionId) {
        assert!(self.until(|cluster| cluster.is_done(partition)), "the move is stuck");
        self.assign(partition, |one, _| {
            (one.current, one.leaving) = (std::mem::take(&mut one.next), Vec::new());
            (one.stage, one.fence) = (MoveStage::Stable, one.version);
        });
        self.step();
    }

    #[track_caller]
    pub(super) fn move_to(&mut self, partition: PartitionId, target: &[u32]) {
        self.begin_move(partition, target);
        self.finish_move(partition);
    }

    /// Begins a recovery from the first node of `target`.
    pub(super) fn force(&mut self, partition: PartitionId, target: &[u32]) {
        self.assign(partition, |one, version| {
            (one.current, one.next, one.forced) = (nodes(&target[..1]), Vec::new(), version);
        });
        self.begin_move(partition, target);
    }

    /// Halves every partition.
    pub(super) fn split(&mut self) {
        self.edit(|parts| {
            let parent = parts.keyspaces[0].placement;
            let child =
                |one: &Assignment| Assignment { version: parts.version, forced: 0, ..one.clone() };
            let partitions = parts.placements[&parent]
                .partitions
                .iter()
                .flat_map(|one| [child(one), child(one)])
                .collect();
            parts.placements.insert(
                parent + 1,
                Placement { parent: Some(parent), ..Placement::of(partitions, 3) },
            );
            parts.keyspaces[0].placement += 1;
        });
    }

    pub(super) fn drop_parent(&mut self) {
        self.edit(|parts| drop(parts.placements.pop_first()));
    }

    pub(super) fn leader(&self, partition: PartitionId) -> Option<u32> {
        let claims = self.hosts.iter().filter(|(id, _)| !self.isolated.contains(id)).filter_map(
            |(id, host)| {
                let leadership = host.groups.get(&partition)?.leadership()?;
                (leadership.leader == Some(node(*id))).then_some((leadership.term, *id))
            },
        );
        claims.max().map(|(_, id)| id)
    }

    /// The nodes whose replica of the first partition believes that it votes.
    pub(super) fn voters(&self) -> Vec<u32> {
        let votes = |id: &u32| {
            self.hosts[id].groups.get(&PARTITION).is_some_and(|one| !one.is_rebuilding())
        };
        self.hosts.keys().copied().filter(votes).collect()
    }

    /// The configuration of the first partition that a node has applied.
    pub(super) fn conf(&mut self, id: u32) -> ConfState {
        let keys = LogKeys::new(PARTITION, &self.layout.slots(PARTITION).unwrap());
        Log::load_state(keys, &mut self.host(id).store).unwrap().unwrap_or_default().conf
    }

    pub(super) fn submit(
        &mut self,
        id: u32,
        partition: PartitionId,
        mut request: Request,
        attempt: Option<RequestId>,
    ) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        request.deadline = request.deadline.max(self.now + Duration::from_secs(2));
        self.host(id).inputs.push((partition, Input::Request { ticket, request, attempt }));
        ticket
    }

    pub(super) fn is_answered(&self, ticket: Ticket) -> bool {
        self.answers.contains_key(&ticket)
    }

    pub(super) fn answer(&mut self, ticket: Ticket) -> Outcome<Reply> {
        self.until(|cluster| cluster.answers.contains_key(&ticket));
        self.answers.remove(&ticket).unwrap_or(Err(Error::NotLeader { leader: None }))
    }

    /// Sends a request to the leader of `key`'s partition until one answers.
    pub(super) fn insist(
        &mut self,
        key: &str,
        request: &Request,
        id: Option<RequestId>,
    ) -> Outcome<Reply> {
        let partition = self.layout.partition_of(KEYSPACE, Slot::of(key.as_bytes())).unwrap();
        let end = self.now + Duration::from_secs(20);
        while self.now < end && self.until(|cluster| cluster.leader(partition).is_some()) {
            let ticket =
                self.submit(self.leader(partition).unwrap(), partition, request.clone(), id);
            match self.answer(ticket) {
                Err(Error::NotLeader { .. }) => {}
                outcome => return outcome,
            }
        }
        Err(Error::NotLeader { leader: None })
    }

    pub(super) fn write(&mut self, key: &str, value: &str) -> Outcome<Reply> {
        self.insist(key, &request(put(key, value)), None)
    }

    pub(super) fn reads(&mut self, key: &str, value: &str) -> bool {
        is_value(&self.insist(key, &request(get(key)), None), value)
    }

    /// Writes the keys `k0` to `k19`.
    #[track_caller]
    pub(super) fn fill(&mut self, value: &str) {
        for n in 0..20 {
            self.write(&format!("k{n}"), value).unwrap();
        }
    }

    pub(super) fn reads_all(&mut self, value: &str) -> bool {
        (0..20).all(|n| self.reads(&format!("k{n}"), value))
    }

    /// Runs until a condition holds; false if that takes 20 seconds.
    pub(super) fn until(&mut self, condition: impl Fn(&Cluster) -> bool) -> bool {
        let end = self.now + Duration::from_secs(20);
        while !condition(self) && self.now < end {
            self.step();
        }
        condition(self)
    }

    pub(super) fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.step();
        }
    }

    pub(super) fn step(&mut self) {
        self.step_nodes(1..=6);
    }

    /// A step in which the other nodes are busy.
    pub(super) fn step_nodes(&mut self, ids: std::ops::RangeInclusive<u32>) {
        self.now = self.now + Duration::from_millis(STEP_MS);
        let mut effects = Vec::new();
        for id in ids {
            if self.hosts[&id].up {
                effects.extend(
                    self.turn(id).into_iter().map(|(partition, effect)| (id, partition, effect)),
                );
            }
        }
        for (id, partition, effect) in effects {
            match effect {
                Effect::Reply { ticket, outcome, .. } => drop(self.answers.insert(ticket, outcome)),
                Effect::Send { to, message, .. } if self.reaches(id, to.get()) => {
                    self.host(to.get())
                        .inputs
                        .push((partition, Input::Message { from: node(id), message }));
                }
                Effect::Count(Event::SnapshotSent) => self.snapshots += 1,
                Effect::GaveUp(reason) => assert!(self.mutation.is_some(), "node {id}: {reason}"),
                _ => {}
            }
        }
    }

    fn reaches(&self, from: u32, to: u32) -> bool {
        self.hosts[&to].up && self.isolated.contains(&from) == self.isolated.contains(&to)
    }

    fn turn(&mut self, id: u32) -> Vec<(PartitionId, Effect)> {
        let me = node(id);
        let nodes = (1..=6).filter(|to| self.reaches(id, *to)).collect();
        let peers = &Reachable { nodes, stamp_epoch: self.stamp_epoch };
        let host = self.hosts.get_mut(&id).unwrap();
        let adopts = host.layout.version() < self.layout.version() && !self.stale.contains(&id);
        if adopts {
            host.adopt(me, &self.layout);
        }
        host.store.sync();
        let mut effects = std::mem::take(&mut host.unsynced);
        for (partition, effect) in &effects {
            if let Effect::Notify { number, .. } = effect {
                host.inputs.push((*partition, Input::Durable(*number)));
            }
        }
        let now = Now { mono: self.now, wall_ms: WALL_MS + self.skew_ms + self.now.0 / 1000 };
        for partition in host.layout.partitions_on(me) {
            let group = host.groups.entry(partition).or_insert_with(|| {
                let seed = u64::from(id) << 40 | self.now.0 << 4 | u64::from(partition.number);
                Replica::new(
                    Options::new(&host.layout, partition, me, seed, self.limits, self.mutation)
                        .unwrap(),
                )
            });
            let mut inputs = Vec::from_iter(host.data_lost.then_some(Input::Rebuild));
            inputs.extend(
                host.inputs.extract_if(.., |(to, _)| *to == partition).map(|(_, input)| input),
            );
            inputs.extend(
                group.next_deadline().filter(|at| *at <= now.mono).map(|_| Input::Deadline),
            );
            if inputs.is_empty() && !adopts {
                continue;
            }
            let ctx = &mut Context {
                sync_time: Duration::ZERO,
                now,
                me,
                system_ms: now.wall_ms,
                clock_suspect: false,
                clock_synchronized: self.clock_synchronized,
                leader_preference: LeaderPreference::Willing,
                may_park: false,
                clock: &mut HybridClock::new(Writer::new(me, 1), Hlc::default()),
                store: &mut host.store,
                peers,
                pace: &mut host.pace,
                out: &mut Outbox::default(),
            };
            if adopts && !host.data_lost {
                group.reconfigure(ctx, &host.layout);
            }
            for input in inputs {
                group.handle(ctx, input);
            }
            group.end_of_turn(ctx);
            while let Some(effect) = ctx.out.pop() {
                let waits =
                    matches!(effect, Effect::Notify { .. } | Effect::Send { after: Some(_), .. });
                if waits { &mut host.unsynced } else { &mut effects }.push((partition, effect));
            }
        }
        host.inputs.clear();
        host.data_lost = false;
        effects
    }
}

impl Host {
    fn adopt(&mut self, me: NodeId, layout: &Layout) {
        let old = std::mem::replace(&mut self.layout, layout.clone());
        let since = |layout: &Layout, id| {
            layout.assignment(id).filter(|one| one.is_on(me)).map(|one| one.since(me))
        };
        for id in old.partitions_on(me).filter(|id| since(&old, *id) != since(layout, *id)) {
            self.groups.remove(&id);
            self.unsynced.retain(|(partition, _)| *partition != id);
            let slots = old.slots(id).unwrap();
            let replica = (me, since(&old, id).unwrap());
            let changes = teardown(id, &slots, KEYSPACE, replica, layout, &mut self.store);
            self.store.commit(&changes).unwrap();
        }
        for id in layout.partitions(KEYSPACE).filter(|id| since(layout, *id).is_none()) {
            let (first, last) = layout.slots(id).unwrap().into_inner();
            for keyspace in KEYSPACE.with_companions() {
                self.store.commit(&[Change::Clear { keyspace, first, last }]).unwrap();
            }
        }
    }

    /// The number of Raft records in the store.
    pub(super) fn records(&self) -> u64 {
        self.store.live(kvorum_core::KeyspaceId::RAFT, Slot::default(), Slot::new(16383).unwrap())
    }
}

/// Asserts that a scenario holds, and fails with the mutation.
#[track_caller]
pub(super) fn catches(mutation: Mutation, holds: impl Fn(Option<Mutation>) -> bool) {
    assert!(holds(None));
    assert!(!holds(Some(mutation)), "{mutation:?} goes unnoticed");
}

pub(super) fn request(op: Op) -> Request {
    Request {
        identity: Identity::ANONYMOUS,
        keyspace: KEYSPACE,
        op,
        consistency: None,
        min_version: None,
        key: None,
        deadline: Mono(0),
        layout_version: Request::CURRENT_LAYOUT,
    }
}

pub(super) fn put(key: &str, value: &str) -> Op {
    Op::Put {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        expiry: Expiry::Never,
        tag: 0,
    }
}

pub(super) fn get(key: &str) -> Op {
    Op::Get { key: key.to_owned().into(), want: Want::Value }
}

pub(super) fn is_value(outcome: &Outcome<Reply>, value: &str) -> bool {
    matches!(outcome, Ok(Reply::Found(item)) if item.value == value)
}

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(node).collect()
}
