//! Pub/sub and the script cache across three nodes and two gateways.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use bytes::Bytes;
use kvorum_core::{NodeId, Publication};
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, proptest};

use super::world::{World, id};
use crate::broker::{CONFIRM_TIMEOUT, RESEND_TIMEOUT};
use crate::{Broker, Class, In, MAX_MAILBOX, MAX_SUBSCRIPTIONS, Subscriber, Topic, TopicKind};

const ALL: std::ops::RangeInclusive<usize> = 1..=5;

#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Flag {
    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

fn topic(kind: TopicKind, name: &str) -> Topic {
    Topic { kind, name: name.to_owned().into() }
}

fn sha(number: usize) -> Vec<u8> {
    format!("{number:040x}").into_bytes()
}

fn messages(subscriber: &Subscriber) -> Vec<Bytes> {
    let deliveries = std::iter::from_fn(|| subscriber.next_message());
    deliveries.map(|delivery| delivery.publication.message.clone()).collect()
}

/// Node 1 starts its broker, whose messages start the others.
fn cluster() -> World {
    let mut world = World::new(3, |_| {});
    world.add_gateway();
    world.add_gateway();
    world.node(id(1)).shard.start_broker();
    world.end_turn(id(1));
    world.settle();
    world
}

impl World {
    fn isolate(&mut self, node: usize) {
        World::links_of(node).into_iter().for_each(|other| self.disconnect(id(node), other));
    }

    fn reconnect(&mut self, node: usize) {
        World::links_of(node).into_iter().for_each(|other| self.connect(id(node), other));
        self.settle();
    }

    fn broker(&mut self, node: usize) -> Broker {
        self.node(id(node)).shard.broker().clone()
    }

    fn confirmation(&mut self, node: usize) -> Arc<Flag> {
        let flag = Arc::new(Flag::default());
        let waker = Waker::from(Arc::clone(&flag));
        if !self.broker(node).confirm(&waker) {
            waker.wake();
        }
        self.end_turn(id(node));
        flag
    }

    /// Delivers no more frames than the confirmation needs.
    fn confirm(&mut self, node: usize) {
        let flag = self.confirmation(node);
        while !flag.is_set() {
            let streams: Vec<_> = self.streams.keys().copied().collect();
            assert!(streams.into_iter().any(|stream| self.deliver(stream)), "not confirmed");
        }
    }

    fn subscribe(&mut self, node: usize, kind: TopicKind, name: &str) -> Subscriber {
        let subscriber = self.broker(node).subscriber(Waker::noop().clone());
        assert!(subscriber.subscribe(&topic(kind, name), 0));
        self.confirm(node);
        subscriber
    }

    fn publish(&mut self, node: usize, channel: &str, message: impl Into<Bytes>) -> u64 {
        let channel = channel.to_owned().into();
        let message = message.into();
        let count = self.broker(node).publish(&Publication { channel, message, sharded: false });
        self.end_turn(id(node));
        count
    }

    fn cache(&mut self, node: usize, number: usize, source: &[u8], loaded: bool) {
        let now = self.clocks(id(node));
        self.broker(node).cache_script(&sha(number), source, loaded, now);
        self.confirm(node);
    }

    fn knowing(&mut self, number: usize) -> Vec<usize> {
        ALL.filter(|node| self.broker(*node).script(&sha(number)).is_some()).collect()
    }

    fn links_of(node: usize) -> Vec<NodeId> {
        ALL.filter(|other| *other != node && node.min(*other) <= 3).map(id).collect()
    }

    fn senders(&self) -> BTreeSet<(NodeId, NodeId)> {
        let busy = self.streams.iter().filter(|(_, frames)| !frames.is_empty());
        busy.map(|((from, to, _), _)| (*from, *to)).collect()
    }
}

#[test]
fn confirmed_subscription_receives_from_any_node() {
    for (at, from) in ALL.flat_map(|at| ALL.map(move |from| (at, from))) {
        let mut world = cluster();
        let subscriber = world.subscribe(at, TopicKind::Channel, "a");
        assert_eq!(world.publish(from, "a", "m"), 1, "from {from} to {at}");
        world.settle();
        assert_eq!(messages(&subscriber), ["m"]);
        drop(subscriber);
        world.confirm(at);
        assert_eq!(world.publish(from, "a", "m"), 0);
    }
}

#[test]
fn counts_are_global_and_delivery_targeted() {
    let mut world = cluster();
    let _subscribers = [
        world.subscribe(2, TopicKind::Channel, "ab"),
        world.subscribe(2, TopicKind::Channel, "ab"),
        world.subscribe(5, TopicKind::Pattern, "a*"),
        world.subscribe(3, TopicKind::Shard, "ab"),
    ];
    world.settle();
    for broker in ALL.map(|node| world.broker(node)) {
        assert_eq!((broker.receivers(b"ab", false), broker.receivers(b"ab", true)), (3, 1));
        assert_eq!(broker.subscribers(&topic(TopicKind::Channel, "ab"), crate::Scope::Cluster), 2);
        assert_eq!(broker.names(TopicKind::Pattern, crate::Scope::Cluster), ["a*".into()].into());
    }
    assert_eq!(world.publish(1, "ab", "m"), 3);
    assert_eq!(world.senders(), [(id(1), id(2)), (id(1), id(5))].into());
}

#[test]
fn a_silent_peer_delays_one_confirmation() {
    let mut world = cluster();
    let first = world.confirmation(1);
    for node in [2, 4, 5] {
        assert!(world.deliver((id(1), id(node), Class::Bulk)));
        assert!(world.deliver((id(node), id(1), Class::Bulk)));
    }
    world.pass(CONFIRM_TIMEOUT / 2);
    assert!(!first.is_set());
    world.pass(CONFIRM_TIMEOUT / 2);
    assert!(first.is_set());
    let second = world.confirmation(1);
    for node in [2, 4, 5] {
        world.deliver((id(1), id(node), Class::Bulk));
        world.deliver((id(node), id(1), Class::Bulk));
    }
    assert!(second.is_set());
}

#[test]
fn replaced_stream_stays_closed_after_losing_successor() {
    let mut world = cluster();
    let subscriber = world.subscribe(1, TopicKind::Channel, "a");
    let drain =
        |world: &mut World, from, to| while world.deliver((id(from), id(to), Class::Bulk)) {};
    // Node 3 publishes through node 2, where the whole stream is delayed.
    world.disconnect(id(1), id(3));
    drain(&mut world, 1, 2);
    drain(&mut world, 2, 3);
    assert_eq!(world.publish(3, "a", "first"), 1);
    // A direct stream overtakes it, and is lost.
    world.connect(id(1), id(3));
    assert_eq!(world.publish(3, "a", "second"), 1);
    drain(&mut world, 3, 1);
    world.disconnect(id(1), id(3));
    world.settle();
    assert_eq!(world.publish(3, "a", "third"), 1);
    world.settle();
    // The first comes once, resent on the direct stream, and not again from the relay.
    assert_eq!(messages(&subscriber), ["first", "second", "third"]);
}

#[test]
fn link_failure_resends_messages_via_relay() {
    let mut world = cluster();
    let subscriber = world.subscribe(2, TopicKind::Channel, "a");
    assert_eq!(world.publish(1, "a", "delivered"), 1);
    world.settle();
    assert_eq!(world.publish(1, "a", "in flight"), 1);
    world.disconnect(id(1), id(2));
    world.publish(1, "a", "without a stream");
    world.settle();
    assert_eq!(world.publish(1, "a", "relayed"), 1);
    world.connect(id(1), id(2));
    world.settle();
    world.pass(2 * RESEND_TIMEOUT);
    assert_eq!(messages(&subscriber), ["delivered", "in flight", "without a stream", "relayed"]);
    assert_eq!(subscriber.backlog(), Some(0));
}

#[test]
fn unrecoverable_gap_disconnects_subscriber() {
    for too_long in [true, false] {
        let mut world = cluster();
        let subscriber = world.subscribe(2, TopicKind::Channel, "a");
        world.isolate(2);
        world.settle();
        if too_long {
            world.publish(1, "a", "m");
            world.pass(2 * RESEND_TIMEOUT);
        } else {
            for _ in 0..20 {
                world.publish(1, "a", vec![0; 1 << 20]);
            }
        }
        assert_eq!(subscriber.backlog(), Some(0));
        world.reconnect(2);
        assert_eq!(subscriber.backlog(), None);
    }
}

#[test]
fn publish_before_first_contact_disconnects_subscriber() {
    for restarted in [1, 2] {
        let mut world = cluster();
        world.restart_blank(id(restarted));
        world.isolate(restarted);
        world.node(id(restarted)).shard.start_broker();
        world.settle();
        let subscriber = world.subscribe(2, TopicKind::Channel, "a");
        assert_eq!(world.publish(1, "a", "missed"), 0);
        world.reconnect(restarted);
        assert_eq!(subscriber.backlog(), None, "node {restarted} restarted");
    }
}

#[test]
fn queue_overflow_disconnects_subscriber() {
    let mut world = cluster();
    let subscriber = world.subscribe(2, TopicKind::Channel, "a");
    let _flooded = world.subscribe(2, TopicKind::Channel, "flood");
    let large = Bytes::from(vec![0; 1 << 20]);
    while world.publish(1, "flood", large.clone()) > 0 {}
    assert_eq!(world.publish(1, "a", "dropped"), 0);
    world.settle();
    assert_eq!(subscriber.backlog(), None);
}

#[test]
fn ungraceful_publisher_loss_disconnects_subscribers() {
    for stops in [false, true] {
        let mut world = cluster();
        let subscriber = world.subscribe(2, TopicKind::Channel, "a");
        let bystander = world.subscribe(2, TopicKind::Channel, "b");
        world.publish(1, "a", "m");
        if stops {
            world.turn(id(1), In::Leave);
        }
        world.settle();
        assert_eq!(messages(&subscriber), ["m"]);
        world.isolate(1);
        world.settle();
        world.pass(2 * RESEND_TIMEOUT);
        assert_eq!(subscriber.backlog(), stops.then_some(0));
        assert_eq!(bystander.backlog(), Some(0));
    }
}

#[test]
fn restarted_process_gets_no_old_messages() {
    let mut world = cluster();
    let _old = world.subscribe(2, TopicKind::Channel, "a");
    assert_eq!(world.publish(1, "a", "old"), 1);
    world.restart_blank(id(2));
    let subscriber = world.broker(2).subscriber(Waker::noop().clone());
    assert!(subscriber.subscribe(&topic(TopicKind::Channel, "a"), 0));
    world.settle();
    assert_eq!(world.publish(1, "a", "new"), 1);
    world.settle();
    assert_eq!(messages(&subscriber), ["new"]);
}

#[test]
fn restarted_publisher_delivers_despite_epoch_reset() {
    let mut world = cluster();
    for _ in 0..10 {
        world.disconnect(id(1), id(2));
        world.connect(id(1), id(2));
        world.settle();
    }
    let subscriber = world.subscribe(1, TopicKind::Channel, "a");
    world.restart_blank(id(2));
    world.settle();
    assert_eq!(world.publish(2, "a", "m"), 1);
    world.settle();
    assert_eq!(messages(&subscriber), ["m"]);
}

#[test]
fn burst_applies_backpressure_and_arrives_in_order() {
    let mut world = cluster();
    let subscriber = world.subscribe(5, TopicKind::Channel, "a");
    let sent: Vec<Bytes> =
        (0..20).map(|n| vec![n; if n % 2 == 0 { 1 << 20 } else { 1 }].into()).collect();
    assert!(!world.broker(4).is_busy());
    for message in &sent {
        assert_eq!(world.publish(4, "a", message.clone()), 1);
    }
    assert!(world.broker(4).is_busy());
    world.confirm(4);
    assert!(!world.broker(4).is_busy());
    assert!(messages(&subscriber) == sent);
}

#[test]
fn queue_to_stalled_peer_is_bounded() {
    let mut world = cluster();
    let subscriber = world.subscribe(2, TopicKind::Channel, "a");
    let large = Bytes::from(vec![0; 1 << 20]);
    let accepted: u64 = (0..100).map(|_| world.publish(1, "a", large.clone())).sum();
    assert_eq!((accepted, world.broker(1).stats().dropped), (66, 34));
    // Scripts cannot be dropped, so the link starts over.
    let now = world.clocks(id(1));
    (0..200).for_each(|_| world.broker(1).cache_script(&sha(1), &large, true, now));
    world.end_turn(id(1));
    world.settle();
    assert_eq!(world.knowing(1), [1, 2, 3, 4, 5]);
    assert_eq!(subscriber.backlog(), None, "it has missed messages, and so is disconnected");
}

#[test]
fn mailboxes_and_the_subscription_table_are_bounded() {
    let mut world = World::new(1, |_| {});
    let [slow, fast] = [(); 2].map(|()| world.subscribe(1, TopicKind::Channel, "a"));
    for _ in 0..MAX_MAILBOX >> 20 {
        assert!(slow.backlog().is_some());
        world.publish(1, "a", vec![0; 1 << 20]);
        assert_eq!(messages(&fast).len(), 1);
    }
    assert_eq!((slow.backlog(), slow.next_message(), fast.backlog()), (None, None, Some(0)));
    let long = |number: usize| topic(TopicKind::Channel, &format!("{number:03840}"));
    let added = (0..).take_while(|number| fast.subscribe(&long(*number), 0)).count();
    assert_eq!(added, (MAX_SUBSCRIPTIONS - (4 << 20)) / 4096 - 1);
    // The rest goes to other clients, a little to each.
    let others: Vec<_> =
        (0..20).map(|_| world.broker(1).subscriber(Waker::noop().clone())).collect();
    let fill =
        |other: &Subscriber| (0..).take_while(|number| other.subscribe(&long(*number), 0)).count();
    let shares: Vec<_> = others.iter().map(fill).collect();
    assert_eq!(shares.first(), Some(&64));
    assert_eq!(added + shares.iter().sum::<usize>(), MAX_SUBSCRIPTIONS / 4096 - 1);
    assert!(!slow.subscribe(&long(0), 0));
    drop(fast);
    assert!(slow.subscribe(&long(0), 0));
}

#[test]
fn scripts_and_flushes_propagate_after_reconnect() {
    let mut world = cluster();
    world.cache(4, 1, b"return 1", true);
    assert_eq!(world.knowing(1), [1, 2, 3, 4, 5]);
    World::links_of(3).into_iter().for_each(|other| world.disconnect(id(3), other));
    let now = world.clocks(id(5));
    world.broker(5).flush_scripts(now);
    world.confirm(5);
    world.cache(1, 2, b"return 2", false);
    assert_eq!((world.knowing(1), world.knowing(2)), (vec![3], vec![1, 2, 4, 5]));
    World::links_of(3).into_iter().for_each(|other| world.connect(id(3), other));
    world.settle();
    assert_eq!((world.knowing(1), world.knowing(2)), (vec![], vec![1, 2, 3, 4, 5]));
    world.restart_blank(id(2));
    world.settle();
    assert_eq!(world.broker(2).script(&sha(2)).unwrap(), "return 2");
}

#[test]
fn restarted_node_knows_when_it_has_the_scripts_of_its_peers() {
    let mut world = cluster();
    world.cache(1, 1, b"return 1", true);
    world.restart_blank(id(2));
    world.end_turn(id(2));
    while !world.broker(2).has_scripts() {
        let streams: Vec<_> = world.streams.keys().copied().collect();
        assert!(streams.into_iter().any(|stream| world.deliver(stream)), "it waits for ever");
    }
    assert!(world.broker(2).script(&sha(1)).is_some());
}

#[test]
fn unused_scripts_of_eval_are_evicted_first() {
    let mut world = World::new(1, |_| {});
    let large = vec![b' '; 1 << 20];
    for number in 0..40 {
        world.cache(1, number, &large, number == 0);
        assert!(number < 1 || world.broker(1).script(&sha(1)).is_some());
    }
    let cached = (0..40).filter(|number| world.broker(1).script(&sha(*number)).is_some());
    assert!(cached.eq([0, 1].into_iter().chain(11..40)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn link_failures_never_reorder_or_duplicate(
        events in vec((0..8, 1..=3_usize, ALL), 0..200),
    ) {
        let mut world = cluster();
        let subscribers: Vec<_> = ALL.map(|at| world.subscribe(at, TopicKind::Channel, "a")).collect();
        let mut cut = BTreeSet::new();
        let mut extra = Vec::new();
        for (number, (event, a, b)) in (0_u8..).zip(events) {
            match event {
                0 if a < b && cut.insert((a, b)) => world.disconnect(id(a), id(b)),
                1 if cut.remove(&(a, b)) => world.connect(id(a), id(b)),
                2 | 3 => drop(world.publish(b, "a", vec![b as u8, number])),
                4 => {
                    let subscriber = world.broker(b).subscriber(Waker::noop().clone());
                    subscriber.subscribe(&topic(TopicKind::Channel, "b"), 0);
                    extra.push(subscriber);
                    world.end_turn(id(b));
                }
                5 | 6 => while world.deliver((id(b), id(a), Class::Bulk)) {},
                _ => while world.deliver((id(a), id(b), Class::Bulk)) {},
            }
        }
        // Whoever reaches node 1 reaches everyone.
        cut.iter().filter(|(a, _)| *a == 1).for_each(|(a, b)| world.connect(id(*a), id(*b)));
        world.settle();
        for from in ALL {
            assert!(!world.broker(from).is_busy());
            assert_eq!(world.broker(from).receivers(b"b", false), extra.len() as u64);
            assert_eq!(world.publish(from, "a", vec![from as u8, u8::MAX]), 5);
        }
        world.settle();
        for received in subscribers.iter().map(messages) {
            for from in ALL {
                let own = received.iter().filter(|one| one[0] == from as u8).map(|one| one[1]);
                let own: Vec<u8> = own.collect();
                assert!(own.is_sorted_by(|a, b| a < b), "from {from}: {own:?}");
                assert_eq!(own.last(), Some(&u8::MAX), "from {from}");
            }
        }
    }
}
