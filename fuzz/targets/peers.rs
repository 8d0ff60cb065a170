//! What peers tell a node while clients ask, time passes and its log is synced.
#![no_main]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::layout::Placement;
use kvorum_core::{
    Action, Consistency, Expiry, Hlc, HybridClock, Identity, Keyspace, KeyspaceId, Layout, Mode,
    Mono, NodeId, Now, Op, Request, Slot, Step, Txn, Want, Writer,
};
use kvorum_replication::Ticket;
use kvorum_shard::fuzzing::frame_around;
use kvorum_shard::{In, Options, Out, Shard};
use kvorum_storage::{MemDisk, Seed, Store};

/// How long clients wait.
const PATIENCE: Duration = Duration::from_secs(2);

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Some((mode, mut script)) = input.split_first() else { return };
    let mut node = Node::new(if mode % 2 == 0 { Mode::Eventual } else { Mode::Strong });
    while node.event(&mut script).is_some() {}
    node.end();
});

/// Node 1 of three.
struct Node {
    now: Mono,
    shard: Shard,
    store: Store,
    /// The last frame of each peer.
    sent: BTreeMap<NodeId, u64>,
    asked: u64,
    answers: BTreeMap<Ticket, usize>,
}

fn id(number: u32) -> NodeId {
    NodeId::new(number).unwrap()
}

/// The layout of the tests of the shard, whose messages the corpus begins with; but of the partitions node 1
/// holds only the two that their clients use most.
fn layout(mode: Mode) -> Layout {
    let held = ["a", "n"].map(|key| u32::from(Slot::of(key.as_bytes()).get()) / 1024);
    let list = |n: u32| {
        let nodes = (0..3).map(|member| id((n + member) % 3 + 1));
        nodes.filter(|node| *node != id(1) || held.contains(&n)).collect()
    };
    let keyspace = Keyspace {
        id: KeyspaceId::DEFAULT,
        name: "default".to_owned(),
        mode,
        placement: 0,
        database: None,
        read: Consistency::Quorum,
        write: Consistency::Quorum,
    };
    let placement = Placement::new((0..16).map(list).collect()).unwrap();
    Layout::new(1, (1..=3).map(id).collect(), vec![keyspace], vec![placement]).unwrap()
}

impl Node {
    fn new(mode: Mode) -> Node {
        let options = kvorum_storage::Options {
            segment_bytes: 256 << 10,
            max_value: 32 << 10,
            ..kvorum_storage::Options::default()
        };
        let disk = Arc::new(MemDisk::default());
        let (store, _) = Store::open(disk, options, Seed { bytes: [1; 32] }).unwrap();
        let clock = HybridClock::new(Writer::new(id(1), 1), Hlc::default());
        // Scripts would rarely answer clock probes, and requests would wait for that.
        let options = Options { clock_sync_interval: Duration::ZERO, ..Options::new(id(1)) };
        let shard = Shard::new(options, Arc::new(layout(mode)), clock);
        let sent = BTreeMap::new();
        let answers = BTreeMap::new();
        let mut node = Node { now: Mono(1), shard, store, sent, asked: 0, answers };
        node.turn(In::PeerUp(id(2)));
        node.turn(In::PeerUp(id(3)));
        node.turn(In::Deadline);
        node.sync();
        node
    }

    /// What the script says next; nothing at its end.
    fn event(&mut self, script: &mut &[u8]) -> Option<()> {
        let [kind, count, rest @ ..] = *script else { return None };
        *script = rest;
        match kind % 8 {
            0..4 => {
                let len = (usize::from(kind / 8 % 16) << 8) + usize::from(*count);
                let body = script.split_off(..len.min(script.len()))?;
                self.hear(id(u32::from(kind % 2) + 2), body);
            }
            4 => self.pass(Duration::from_millis(5 * u64::from(*count))),
            5 => self.ask(*count),
            6 => self.sync(),
            _ => self.reconnect(id(u32::from(count % 2) + 2)),
        }
        Some(())
    }

    fn hear(&mut self, from: NodeId, body: &[u8]) {
        let seq = self.sent.entry(from).or_default();
        *seq += 1;
        let front = [&[2, 0, 1, 0][..], &1_u64.to_le_bytes(), &seq.to_le_bytes()].concat();
        let Some(body) = frame_around(&front, body) else { return };
        self.turn(In::Frame { from, body, arrived: self.now });
    }

    fn ask(&mut self, kind: u8) {
        let key = || ["a", "n", "b", "c"][usize::from(kind / 4 % 4)].into();
        let op = match kind % 4 {
            0 => Op::Get { key: key(), want: Want::Value },
            1 => Op::Put { key: key(), value: "1".into(), expiry: Expiry::Never, tag: 0 },
            2 => Op::Delete { key: key() },
            _ => Op::Txn(Txn::always(Step { key: key(), action: Action::Add(1), previous: true })),
        };
        let request = Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::DEFAULT,
            op,
            consistency: None,
            min_version: None,
            key: None,
            deadline: self.now + PATIENCE,
            layout_version: Request::CURRENT_LAYOUT,
        };
        self.asked += 1;
        self.turn(In::Request { ticket: Ticket(self.asked), request });
    }

    fn reconnect(&mut self, peer: NodeId) {
        self.sent.remove(&peer);
        self.turn(In::PeerDown(peer));
        self.turn(In::PeerUp(peer));
    }

    fn turn(&mut self, input: In) {
        let now = Now { mono: self.now, wall_ms: 1_700_000_000_000 + self.now.0 / 1000 };
        let mut out = Vec::new();
        self.shard.step(now, input, &mut self.store, &mut out);
        self.shard.end_of_turn(now, &mut self.store, &mut out);
        for out in out {
            match out {
                Out::Reply { ticket, .. } => *self.answers.entry(ticket).or_default() += 1,
                Out::BadFrame { from, .. } => self.reconnect(from),
                _ => {}
            }
        }
    }

    fn sync(&mut self) {
        while let Some(job) = self.store.seal() {
            let durable = self.store.complete(job.run()).unwrap();
            self.turn(In::Durable(durable));
        }
    }

    fn pass(&mut self, span: Duration) {
        let until = self.now + span;
        while let Some(deadline) = self.shard.next_deadline().filter(|at| *at <= until) {
            self.now = self.now.max(deadline);
            self.turn(In::Deadline);
        }
        self.now = until;
    }

    /// By now nobody waits any more.
    fn end(mut self) {
        for _ in 0..3 {
            self.sync();
            self.pass(PATIENCE / 2 + Duration::from_millis(1));
        }
        self.sync();
        let answered = (1..=self.asked).map(|ticket| self.answers.get(&Ticket(ticket)));
        assert!(answered.eq((0..self.asked).map(|_| Some(&1))), "{:?}", self.answers);
    }
}
