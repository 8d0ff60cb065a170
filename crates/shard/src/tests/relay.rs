//! Requests that are relayed around cut links.

use std::time::Duration;

use kvorum_core::{Action, Consistency, Error, Executed, Op, Outcome, Reply, Request, Step, Txn};
use kvorum_replication::{Event, Ticket};

use super::world::{TIMEOUT, World, get, id, key_in, put, request};
use crate::{Class, Mutation, Out};

const SECOND: Duration = Duration::from_secs(1);

fn call(
    world: &mut World,
    node: usize,
    op: Op,
    consistency: Option<Consistency>,
) -> Outcome<Reply> {
    let request = Request { consistency, ..request(op, world.now + TIMEOUT) };
    let ticket = world.submit(id(node), request);
    world.end_turn(id(node));
    world.settle();
    while world.answer(ticket).is_none() {
        world.live(Duration::from_millis(5));
    }
    world.answer(ticket).unwrap()
}

/// Whether a node writes a key of the partition and reads it back.
fn serves(
    world: &mut World,
    node: usize,
    partition: usize,
    levels: [Option<Consistency>; 2],
) -> bool {
    let key = key_in(partition);
    let value = world.asked().to_string();
    call(world, node, put(&key, &value), levels[0]).is_ok()
        && matches!(call(world, node, get(&key), levels[1]), Ok(Reply::Found(item)) if item.value == value)
}

fn strong(nodes: usize, broken: Option<Mutation>) -> World {
    let mut world = World::strong(nodes, |options| options.mutation = broken);
    world.live(SECOND);
    world
}

pub(super) fn serves_across_a_cut(broken: Option<Mutation>) -> bool {
    let mut world = strong(3, broken);
    world.disconnect(id(1), id(2));
    serves(&mut world, 2, 0, [None; 2])
}

#[test]
fn single_link_cut_causes_no_failure_or_election() {
    for nodes in [3, 5] {
        // The layout is symmetric, so these cuts cover all pairs of roles. The last is a gateway's.
        for other in [2, 3, nodes + 1] {
            let mut world = strong(nodes, None);
            world.add_gateway();
            world.others.clear();
            world.disconnect(id(1), id(other));
            for level in [None, Some(Consistency::Follower)] {
                for (node, partition) in
                    (1..=nodes + 1).flat_map(|n| (0..nodes).map(move |p| (n, p)))
                {
                    assert!(
                        serves(&mut world, node, partition, [None, level]),
                        "cut {other}: {node}, {partition}"
                    );
                }
                world.live(6 * SECOND);
            }
            assert!(!world.others.iter().any(|(_, out)| *out == Out::Count(Event::Elected)));
        }
    }
}

#[test]
fn one_working_relay_is_enough_in_both_modes() {
    for mut world in [strong(5, None), World::new(5, |_| {})] {
        for (one, other) in [(5, 1), (5, 2), (5, 3)] {
            world.disconnect(id(one), id(other));
        }
        world.live(3 * SECOND);
        assert!((0..5).all(|partition| serves(&mut world, 5, partition, [None; 2])));
    }
}

#[test]
fn unreachable_relay_is_skipped() {
    let mut world = strong(5, None);
    world.disconnect(id(1), id(5));
    world.disconnect(id(1), id(2));
    assert!(serves(&mut world, 5, 0, [None; 2]));
}

#[test]
fn fully_connected_replica_takes_over_coordination() {
    let mut world = World::new(3, |_| {});
    world.disconnect(id(1), id(2));
    assert!((1..=3).all(|node| serves(&mut world, node, 0, [Some(Consistency::All); 2])));
}

#[test]
fn a_minority_still_refuses_requests_as_unavailable() {
    for mut world in [strong(5, None), World::new(5, |_| {})] {
        for other in 1..=3 {
            world.disconnect(id(4), id(other));
            world.disconnect(id(5), id(other));
        }
        for (partition, live) in [(0, 0), (1, 1), (4, 1)] {
            world.live(3 * SECOND);
            let outcome = call(&mut world, 5, put(&key_in(partition), "v"), None);
            assert_eq!(outcome, Err(Error::Unavailable { need: 2, live }));
        }
    }
}

/// Node 2 relays an increment from node 4 to the leader, and loses its link before the reply.
fn lose_reply(broken: Option<Mutation>) -> (World, Ticket) {
    let mut world = strong(4, broken);
    world.disconnect(id(4), id(1));
    call(&mut world, 4, put(&key_in(0), "0"), None).unwrap();
    let step = Step { key: key_in(0).into(), action: Action::Add(1), previous: false };
    let write = world.ask(id(4), Op::Txn(Txn::always(step)));
    world.end_turn(id(4));
    assert!(
        world.deliver((id(4), id(2), Class::Data)) && world.deliver((id(2), id(1), Class::Data))
    );
    world.disconnect(id(2), id(1));
    (world, write)
}

fn counted_once(world: &mut World) -> bool {
    matches!(call(world, 1, get(&key_in(0)), None), Ok(Reply::Found(item)) if item.value == "1")
}

pub(super) fn executes_a_relayed_write_once(broken: Option<Mutation>) -> bool {
    let (mut world, write) = lose_reply(broken);
    world.live(TIMEOUT);
    world.answer(write).unwrap().unwrap();
    counted_once(&mut world)
}

pub(super) fn reports_a_lost_write_as_unknown(broken: Option<Mutation>) -> bool {
    let (mut world, write) = lose_reply(broken);
    world.disconnect(id(4), id(3));
    world.live(2 * TIMEOUT);
    assert!(counted_once(&mut world));
    world.answer(write).unwrap().unwrap_err().executed() == Executed::Unknown
}

#[test]
fn full_relay_window_only_delays_request() {
    let mut world = strong(3, None);
    world.disconnect(id(1), id(2));
    assert!(serves(&mut world, 2, 0, [None; 2]));
    let key = key_in(0);
    let large = "x".repeat(1 << 20);
    for _ in 0..40 {
        world.ask(id(3), put(&key, &large));
    }
    let ticket = world.ask(id(2), put(&key, "small"));
    world.end_turn(id(2));
    while world.deliver((id(2), id(3), Class::Data)) {}
    world.live(TIMEOUT);
    assert!(matches!(world.answer(ticket), Some(Ok(_))), "{:?}", world.answer(ticket));
}
