//! Tests of gateways: shards that hold no data and are not cluster members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{
    Action, Error, Executed, Hlc, HybridClock, NodeId, Op, Outcome, Reply, Step, Txn, Writer,
};

use super::world::{TIMEOUT, World, get, id, key_in, put};
use crate::{Class, In, Options, Out, Shard};

fn add(key: &str) -> Op {
    let key = key.to_owned().into();
    let action = Action::Add(1);
    Op::Txn(Txn::always(Step { key, action, previous: false }))
}

fn value(outcome: Option<Outcome<Reply>>) -> String {
    match outcome {
        Some(Ok(Reply::Found(item))) => String::from_utf8(item.value.to_vec()).unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Asks a gateway, and waits for the answer.
fn ask(world: &mut World, at: NodeId, op: Op) -> Option<Outcome<Reply>> {
    let ticket = world.ask(at, op);
    world.end_turn(at);
    world.live(Duration::from_millis(100));
    world.answer(ticket)
}

#[test]
fn routes_all_keys_without_stamping_versions() {
    let mut world = World::new(5, |_| {});
    let gateways = [world.add_gateway(), world.add_gateway()];
    for partition in 0..16 {
        let key = key_in(partition);
        match ask(&mut world, gateways[0], put(&key, "v")) {
            Some(Ok(Reply::Written { version, .. })) => {
                let members = (1..=5).map(|n| Writer::new(id(n), 1)).collect::<BTreeSet<_>>();
                assert!(members.contains(&version.writer), "{version}");
            }
            other => panic!("{other:?}"),
        }
        assert_eq!(value(ask(&mut world, gateways[1], get(&key))), "v");
    }
    for gateway in gateways {
        assert_eq!(world.node(gateway).store.client_records(), 0);
    }
}

#[test]
fn a_gateway_holds_up_neither_comparisons_nor_majorities() {
    let mut world = World::new(3, |_| {});
    let gateway = world.add_gateway();
    for n in 1..=3 {
        let compared = world.node(id(n)).shard.stats().comparisons;
        assert!(compared.iter().all(|one| one.with != gateway), "node {n}");
    }
    assert!(world.node(gateway).shard.stats().comparisons.is_empty());
    world.disconnect(id(1), id(2));
    world.disconnect(id(1), id(3));
    // It and node 1 are two of four, and no majority of the three.
    let alone = world.ask(id(1), put("k", "v"));
    world.end_turn(id(1));
    assert_eq!(world.answer(alone), Some(Err(Error::Unavailable { need: 2, live: 1 })));
    // Whoever can do it is found.
    for partition in 0..16 {
        let answer = ask(&mut world, gateway, put(&key_in(partition), "v"));
        assert!(matches!(answer, Some(Ok(Reply::Written { .. }))), "{partition}: {answer:?}");
    }
}

#[test]
fn node_loss_retries_read_leaves_write_unknown() {
    let mut world = World::new(3, |_| {});
    let gateway = world.add_gateway();
    let key = key_in(0);
    ask(&mut world, gateway, put(&key, "1"));
    let read = world.ask(gateway, get(&key));
    let write = world.ask(gateway, put(&key, "2"));
    world.end_turn(gateway);
    // Its frame has not left when the node is lost.
    let stayed = world.ask(gateway, put(&key, "3"));
    world.disconnect(gateway, id(1));
    let lost = Error::CoordinatorLost { executed: Executed::Unknown };
    assert_eq!(world.answer(write), Some(Err(lost)));
    world.live(Duration::from_millis(100));
    assert_eq!(value(world.answer(read)), "1");
    assert!(matches!(world.answer(stayed), Some(Ok(Reply::Written { .. }))));
    assert_eq!(world.node(gateway).shard.stats().pending_requests, 0);
}

#[test]
fn reports_unavailable_when_all_replicas_fail() {
    let mut world = World::new(3, |_| {});
    let gateway = world.add_gateway();
    for (one, other) in [(1, 2), (1, 3), (2, 3)] {
        world.disconnect(id(one), id(other));
    }
    let answer = ask(&mut world, gateway, put(&key_in(0), "v"));
    assert_eq!(answer, Some(Err(Error::Unavailable { need: 2, live: 1 })));
    for node in 1..=3 {
        world.disconnect(gateway, id(node));
    }
    let answer = ask(&mut world, gateway, put(&key_in(0), "v"));
    assert_eq!(answer, Some(Err(Error::Unavailable { need: 2, live: 0 })));
}

#[test]
fn restart_with_same_identity_starts_new_session() {
    let mut world = World::strong(3, |_| {});
    world.live(Duration::from_secs(1));
    let gateway = world.add_gateway();
    for seed in 1..=3 {
        (1..=3).for_each(|node| world.disconnect(gateway, id(node)));
        let shard = &mut world.node(gateway).shard;
        let clock = HybridClock::new(shard.clock.writer(), Hlc::default());
        *shard = Shard::new(
            Options { seed, ..shard.options.clone() },
            Arc::clone(shard.layout()),
            clock,
        );
        (1..=3).for_each(|node| world.connect(gateway, id(node)));
        ask(&mut world, gateway, add("n"));
        assert_eq!(value(ask(&mut world, gateway, get("n"))), seed.to_string());
    }
}

/// Through two gateways and a follower, a counter is raised while their
/// connections to its leader break again and again.
#[test]
fn what_gateways_send_again_is_done_once() {
    let mut world = World::strong(3, |_| {});
    world.live(Duration::from_secs(1));
    let gateways = [world.add_gateway(), world.add_gateway()];
    let key = key_in(0);
    let mut tickets = Vec::new();
    for round in 0..12 {
        for at in [gateways[0], gateways[1], id(2)] {
            tickets.push(world.ask(at, add(&key)));
            world.end_turn(at);
        }
        // The leader takes it, and its answer is lost.
        let at = gateways[round % 2];
        world.deliver((at, id(1), Class::Data));
        world.disconnect(at, id(1));
        world.connect(at, id(1));
        world.live(Duration::from_millis(50));
    }
    world.live(TIMEOUT);
    for ticket in &tickets {
        let answer = world.answer(*ticket);
        assert!(matches!(answer, Some(Ok(Reply::Txn(_)))), "{answer:?}");
    }
    assert_eq!(value(ask(&mut world, gateways[0], get(&key))), tickets.len().to_string());
}

#[test]
fn gateway_acting_as_replica_is_disconnected() {
    let mut world = World::new(3, |_| {});
    let gateway = world.add_gateway();
    world.ask(id(2), put(&key_in(0), "v"));
    world.end_turn(id(2));
    let stream = (id(2), id(1), Class::Data);
    let frame = world.streams.get_mut(&stream).unwrap().pop_front().unwrap();
    let arrived = world.now;
    world.turn(id(1), In::Frame { from: gateway, body: frame, arrived });
    let bad = |other: &(NodeId, Out)| matches!(other, (at, Out::BadFrame { from, .. }) if *at == id(1) && *from == gateway);
    assert!(world.others.iter().any(bad));
    assert_eq!(world.node(id(1)).store.client_records(), 0);
}
