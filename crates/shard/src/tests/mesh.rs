//! Brokers alone, on links with backpressure whose ends fail and reconnect independently.

use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;

use kvorum_core::{Mono, Publication};
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, proptest};

use super::world::id;
use crate::broker::BrokerMessage;
use crate::{Broker, Subscriber, Topic, TopicKind};

const NODES: std::ops::RangeInclusive<usize> = 1..=3;

/// Its kind, a node, which of the other two it concerns, and a count.
type Event = (i32, usize, usize, usize);

struct Process {
    number: u8,
    broker: Broker,
    subscribers: Vec<Subscriber>,
}

impl Process {
    fn start(node: usize, number: u8) -> Process {
        let broker = Broker::default();
        broker.start(id(node), number.into(), true, std::iter::empty());
        let mut process = Process { number, broker, subscribers: Vec::new() };
        process.subscribe();
        process
    }

    fn subscribe(&mut self) {
        let subscriber = self.broker.subscriber(Waker::noop().clone());
        assert!(subscriber.subscribe(&Topic { kind: TopicKind::Channel, name: "a".into() }, 0));
        self.subscribers.push(subscriber);
    }
}

/// One node's end of a link.
#[derive(Clone, Copy, Default, PartialEq)]
struct End {
    connection: u32,
    up: bool,
}

struct Network {
    processes: BTreeMap<usize, Process>,
    ends: BTreeMap<(usize, usize), End>,
    /// By sender, receiver and connection.
    in_flight: BTreeMap<(usize, usize, u32), VecDeque<BrokerMessage>>,
    published: u8,
}

fn pairs() -> impl Iterator<Item = (usize, usize)> {
    NODES.flat_map(|a| NODES.map(move |b| (a, b))).filter(|(a, b)| a != b)
}

impl Network {
    fn new() -> Network {
        let mut network = Network {
            processes: NODES.map(|node| (node, Process::start(node, 0))).collect(),
            ends: pairs().map(|pair| (pair, End::default())).collect(),
            in_flight: BTreeMap::new(),
            published: 0,
        };
        network.heal();
        network
    }

    fn broker(&self, node: usize) -> &Broker {
        &self.processes[&node].broker
    }

    /// Accepts the peer's newer connection, or else opens one.
    fn connect(&mut self, at: usize, peer: usize) {
        let next = self.ends[&(at, peer)].connection + 1;
        let connection = next.max(self.ends[&(peer, at)].connection);
        self.ends.insert((at, peer), End { connection, up: true });
        self.broker(at).on_link(id(peer), true);
    }

    fn disconnect(&mut self, at: usize, peer: usize) {
        self.ends.get_mut(&(at, peer)).unwrap().up = false;
        self.broker(at).on_link(id(peer), false);
    }

    /// Restarts one link as an overflow does, by a change of role and back.
    fn restart_link(&mut self, at: usize, peer: usize) {
        let Process { number, broker, .. } = &self.processes[&at];
        let link = self.ends[&(at, peer)].up.then(|| id(peer));
        broker.start(id(at), (*number).into(), false, std::iter::empty());
        broker.start(id(at), (*number).into(), true, link.into_iter());
    }

    fn restart_process(&mut self, node: usize) {
        NODES.filter(|peer| *peer != node).for_each(|peer| self.disconnect(node, peer));
        self.processes.insert(node, Process::start(node, self.processes[&node].number + 1));
    }

    /// Ends a turn in which one link takes up to `room` messages, and the others none.
    fn send(&mut self, from: usize, to: usize, room: usize) {
        let connection = self.ends[&(from, to)].connection;
        let wire = self.in_flight.entry((from, to, connection)).or_default();
        let limit = wire.len().saturating_add(room);
        self.processes[&from].broker.end_of_turn(Mono(1), |link, message| {
            let fits = link == id(to) && wire.len() < limit;
            wire.extend(fits.then(|| message.clone()));
            fits
        });
    }

    /// Delivers up to `limit` messages, and returns their number.
    fn deliver(&mut self, from: usize, to: usize, limit: usize) -> usize {
        let End { connection, up } = self.ends[&(to, from)];
        let wire = self.in_flight.entry((from, to, connection)).or_default();
        let count = if up { limit.min(wire.len()) } else { 0 };
        wire.drain(..count).for_each(|one| self.processes[&to].broker.receive(id(from), one));
        count
    }

    fn transfer(&mut self, from: usize, to: usize) -> usize {
        self.send(from, to, usize::MAX);
        self.deliver(from, to, usize::MAX)
    }

    fn settle(&mut self) {
        while pairs().map(|(from, to)| self.transfer(from, to)).sum::<usize>() > 0 {}
    }

    /// Reconnects the links whose ends are down or disagree, and leaves the others alone.
    fn heal(&mut self) {
        for (a, b) in pairs() {
            while !self.ends[&(a, b)].up || self.ends[&(a, b)] != self.ends[&(b, a)] {
                let ours = self.ends[&(a, b)];
                let theirs = self.ends[&(b, a)];
                match ours.connection <= theirs.connection {
                    true => self.connect(a, b),
                    false => self.connect(b, a),
                }
            }
        }
        self.settle();
    }

    /// Publishes the node, its process and a rising number.
    fn publish(&mut self, node: usize) -> u64 {
        self.published += 1;
        let message = vec![node as u8, self.processes[&node].number, self.published].into();
        self.broker(node).publish(&Publication { channel: "a".into(), message, sharded: false })
    }

    /// Empties the mailbox of a node's first subscriber.
    fn received(&self, node: usize) -> Vec<[u8; 3]> {
        let deliveries = std::iter::from_fn(|| self.processes[&node].subscribers[0].next_message());
        deliveries.map(|one| one.publication.message[..].try_into().unwrap()).collect()
    }

    fn apply(&mut self, (event, a, offset, count): Event) {
        let b = (a + offset) % 3 + 1;
        match event {
            0 => self.disconnect(a, b),
            1 => self.connect(a, b),
            2 => [(a, b), (b, a)].into_iter().for_each(|(a, b)| self.connect(a, b)),
            3 | 4 => self.restart_link(a, b),
            5 if count == 1 => self.restart_process(a),
            5 => self.processes.get_mut(&a).unwrap().subscribe(),
            6..=9 => drop(self.publish(a)),
            10 | 11 => self.send(a, b, count),
            12 | 13 => self.send(a, b, usize::MAX),
            14..=16 => drop(self.deliver(a, b, count)),
            _ => drop(self.transfer(a, b)),
        }
    }

    fn assert_order_and_convergence(&mut self) {
        self.heal();
        for node in NODES {
            let mut received = self.received(node);
            received.sort_by_key(|[from, process, _]| (*from, *process));
            assert!(received.is_sorted_by(|a, b| a < b), "at {node}: {received:?}");
        }
        let subscribers: usize = self.processes.values().map(|one| one.subscribers.len()).sum();
        for from in NODES {
            assert!(!self.broker(from).is_busy(), "{from} is busy");
            assert_eq!(self.publish(from), subscribers as u64, "from {from}");
            self.settle();
            NODES.for_each(|at| assert_eq!(self.received(at).len(), 1, "from {from} at {at}"));
        }
    }
}

#[test]
fn link_restart_closes_in_flight_relayed_streams() {
    let mut network = Network::new();
    // The start of a stream from 1 to 3 is in flight from the relay when 3 restarts that link.
    network.disconnect(1, 3);
    network.disconnect(3, 1);
    network.connect(2, 1);
    network.connect(1, 2);
    network.transfer(2, 1);
    network.transfer(1, 2);
    network.send(2, 3, usize::MAX);
    network.restart_link(3, 2);
    // The relay discards its news of the next process of 1.
    network.restart_process(1);
    network.processes.get_mut(&1).unwrap().subscribe();
    for (at, peer) in [(1, 2), (2, 1), (1, 3), (3, 1)] {
        network.connect(at, peer);
    }
    network.transfer(3, 2);
    network.transfer(1, 3);
    network.assert_order_and_convergence();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1024))]

    #[test]
    fn order_survives_restarts_and_asymmetric_failures(
        events in vec((0..24, NODES, 0..2_usize, 1..6_usize), 0..200),
    ) {
        let mut network = Network::new();
        events.into_iter().for_each(|event| network.apply(event));
        network.assert_order_and_convergence();
    }

    #[test]
    fn no_message_loss_without_process_restarts(
        events in vec((0..24, NODES, 0..2_usize, 1..6_usize), 0..200),
    ) {
        let mut network = Network::new();
        let restarts = |(event, _, _, count): &Event| (*event, *count) == (5, 1);
        events.into_iter().filter(|event| !restarts(event)).for_each(|event| network.apply(event));
        network.heal();
        for node in NODES {
            let mut numbers: Vec<u8> = network.received(node).iter().map(|message| message[2]).collect();
            numbers.sort_unstable();
            assert_eq!(numbers, Vec::from_iter(1..=network.published), "at {node}");
        }
    }
}
