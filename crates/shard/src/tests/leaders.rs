//! Tests of routing to the Raft leader.

use std::time::Duration;

use kvorum_core::{
    Action, Error, Executed, Frame, Op, Outcome, Output, Queue, Reply, Step, Txn, Wait, WaiterId,
};

use super::world::{TIMEOUT, World, get, id, key_in, put, request};
use crate::{Class, In, Out};

fn add(key: &str) -> Op {
    let key = key.to_owned().into();
    let action = Action::Add(1);
    Op::Txn(Txn::always(Step { key, action, previous: false }))
}

fn count(outcome: Option<Outcome<Reply>>) -> i64 {
    match outcome {
        Some(Ok(Reply::Found(item))) => std::str::from_utf8(&item.value).unwrap().parse().unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Asks a node for a number, and waits for the answer.
fn read_count(world: &mut World, node: usize, key: &str) -> i64 {
    let read = world.ask(id(node), get(key));
    world.end_turn(id(node));
    world.live(Duration::from_millis(50));
    count(world.answer(read))
}

/// Four nodes; partition 0 lies on the first three, of which the first leads.
fn four() -> (World, String) {
    let mut world = World::strong(4, |_| {});
    world.live(Duration::from_secs(1));
    (world, key_in(0))
}

#[test]
fn leader_is_elected_before_first_request() {
    let (mut world, key) = four();
    let ticket = world.ask(id(1), get(&key));
    world.end_turn(id(1));
    world.settle();
    assert_eq!(world.answer(ticket), Some(Ok(Reply::Missing(None))));
}

#[test]
fn writes_via_any_node_execute_once() {
    let (mut world, key) = four();
    for _ in 0..5 {
        for node in 1..=4 {
            let ticket = world.ask(id(node), add(&key));
            world.end_turn(id(node));
            world.live(Duration::from_millis(20));
            let answer = world.answer(ticket);
            assert!(matches!(answer, Some(Ok(Reply::Txn(_)))), "node {node}: {answer:?}");
        }
    }
    assert_eq!(read_count(&mut world, 4, &key), 20);
}

#[test]
fn request_waits_for_leader_until_deadline() {
    let (mut world, key) = four();
    // Nobody can lead, and two of three replicas are there.
    for (one, other) in [(1, 2), (1, 3), (2, 3), (4, 1)] {
        world.disconnect(id(one), id(other));
    }
    let tickets = [world.ask(id(4), put(&key, "v")), world.ask(id(4), get(&key))];
    world.end_turn(id(4));
    world.live(TIMEOUT * 3 / 4);
    assert!(tickets.iter().all(|ticket| world.answer(*ticket).is_none()));
    world.live(TIMEOUT);
    let refused = Some(Err(Error::NotLeader { leader: None }));
    assert!(tickets.iter().all(|ticket| world.answer(*ticket) == refused));
    assert_eq!(world.node(id(4)).shard.stats().pending_requests, 0);
    assert_eq!(world.node(id(4)).shard.stats().pending_bytes, 0);
}

#[test]
fn isolated_node_fails_fast_after_one_second() {
    let (mut world, key) = four();
    for other in [1, 2, 3] {
        world.disconnect(id(4), id(other));
    }
    let early = world.ask(id(4), put(&key, "v"));
    world.end_turn(id(4));
    world.live(TIMEOUT / 4);
    assert_eq!(world.answer(early), None, "the connections may come back");
    world.live(TIMEOUT / 2);
    let refused = Some(Err(Error::Unavailable { need: 2, live: 0 }));
    assert_eq!(world.answer(early), refused);
    let late = [world.ask(id(4), put(&key, "v")), world.ask(id(4), get(&key))];
    world.end_turn(id(4));
    assert!(late.iter().all(|ticket| world.answer(*ticket) == refused));
    assert_eq!(world.node(id(4)).shard.stats().pending_requests, 0);
    assert_eq!(world.node(id(4)).shard.stats().pending_bytes, 0);
}

#[test]
fn full_peer_queues_report_overload() {
    let mut world = World::strong(4, |options| options.max_peer_bytes = 4000);
    world.live(Duration::from_secs(1));
    let key = key_in(0);
    let value = "v".repeat(3000);
    let writes: Vec<_> = (0..7).map(|_| world.ask(id(4), put(&key, &value))).collect();
    world.end_turn(id(4));
    // Nothing is delivered.
    world.pass(TIMEOUT);
    let full = Error::Overloaded { what: Queue::Peer, executed: Executed::No };
    assert_eq!(world.answer(writes[6]), Some(Err(full)));
}

#[test]
fn request_finds_newly_elected_leader() {
    let (mut world, key) = four();
    for other in [2, 3, 4] {
        world.disconnect(id(1), id(other));
    }
    let write = world.ask(id(4), add(&key));
    world.end_turn(id(4));
    world.live(TIMEOUT);
    let answer = world.answer(write);
    assert!(matches!(answer, Some(Ok(Reply::Txn(_)))), "{answer:?}");
}

#[test]
fn leader_loss_after_same_turn_tick_is_detected() {
    let (mut world, key) = four();
    world.now = world.now.next_multiple(Duration::from_millis(400));
    for node in [2, 3].map(id) {
        world.step(node, In::Deadline);
        world.step(node, In::PeerDown(id(1)));
        world.end_turn(node);
    }
    for node in [2, 3, 4].map(id) {
        world.disconnect(id(1), node);
    }
    let write = world.ask(id(2), put(&key, "v"));
    world.end_turn(id(2));
    world.live(Duration::from_millis(500));
    assert!(matches!(world.answer(write), Some(Ok(_))));
}

#[test]
fn resent_request_is_deduplicated_by_id() {
    let (mut world, key) = four();
    // Node 4 knows who leads.
    world.ask(id(4), put(&key, "1"));
    world.end_turn(id(4));
    world.live(Duration::from_millis(50));
    let left = [world.ask(id(4), add(&key)), world.ask(id(4), get(&key))];
    world.end_turn(id(4));
    // The leader takes them, and its answers are lost.
    world.deliver((id(4), id(1), Class::Data));
    // This one is in the frame that is being filled.
    let stayed = world.ask(id(4), add(&key));
    world.disconnect(id(4), id(1));
    assert!([left[0], left[1], stayed].iter().all(|ticket| world.answer(*ticket).is_none()));
    world.connect(id(4), id(1));
    world.live(Duration::from_secs(1));
    assert!(matches!(world.answer(left[0]), Some(Ok(Reply::Txn(_)))));
    assert!(matches!(world.answer(stayed), Some(Ok(Reply::Txn(_)))));
    assert!((1..=3).contains(&count(world.answer(left[1]))));
    assert_eq!(read_count(&mut world, 4, &key), 3);
}

#[test]
fn unconfirmed_write_is_unknown_at_deadline() {
    let (mut world, key) = four();
    world.ask(id(4), put(&key, "1"));
    world.end_turn(id(4));
    world.live(Duration::from_millis(50));
    let write = world.ask(id(4), add(&key));
    world.end_turn(id(4));
    for other in 1..=3 {
        world.disconnect(id(4), id(other));
    }
    world.live(2 * TIMEOUT);
    let unknown = Some(Err(Error::CoordinatorLost { executed: Executed::Unknown }));
    assert_eq!(world.answer(write), unknown);
    assert_eq!(world.node(id(4)).shard.stats().pending_requests, 0);
}

#[test]
fn new_leader_answers_lost_leaders_write() {
    let (mut world, key) = four();
    world.ask(id(4), put(&key, "1"));
    world.end_turn(id(4));
    world.live(Duration::from_millis(50));
    let write = world.ask(id(4), add(&key));
    world.end_turn(id(4));
    // The leader has logged it and told the others when it is lost, before it answers.
    world.deliver((id(4), id(1), Class::Data));
    for other in [2, 3] {
        world.deliver((id(1), id(other), Class::Data));
    }
    for other in [2, 3, 4] {
        world.disconnect(id(1), id(other));
    }
    world.live(TIMEOUT);
    let answer = world.answer(write);
    assert!(matches!(answer, Some(Ok(Reply::Txn(_)))), "{answer:?}");
    assert_eq!(read_count(&mut world, 4, &key), 2);
}

/// How many of the sixteen partitions a node leads, as it believes.
fn led_by(world: &mut World, node: usize) -> usize {
    let leaders = world.node(id(node)).shard.stats().groups.leaders;
    leaders.iter().filter(|(_, leader)| *leader == Some(id(node))).count()
}

#[test]
fn leaving_node_transfers_leadership_and_keeps_serving() {
    let (mut world, key) = four();
    assert_eq!((led_by(&mut world, 1), world.node(id(1)).shard.to_hand_over()), (4, 4));
    world.turn(id(1), In::Leave);
    let mut tickets = Vec::new();
    for _ in 0..100 {
        for node in [1, 4] {
            tickets.push(world.ask(id(node), add(&key)));
            world.end_turn(id(node));
        }
        world.live(Duration::from_millis(5));
    }
    assert_eq!((led_by(&mut world, 1), world.node(id(1)).shard.to_hand_over()), (0, 0));
    world.live(Duration::from_secs(1));
    for ticket in tickets {
        let answer = world.answer(ticket);
        assert!(matches!(answer, Some(Ok(Reply::Txn(_)))), "{answer:?}");
    }
    assert_eq!(read_count(&mut world, 1, &key), 200);
    world.live(Duration::from_secs(10));
    assert_eq!(led_by(&mut world, 1), 0, "nothing is handed back to it");
}

#[test]
fn no_leadership_transfer_when_all_nodes_leave() {
    let (mut world, _) = four();
    for node in 1..=4 {
        world.turn(id(node), In::Leave);
    }
    world.live(Duration::from_millis(200));
    for node in 1..=4 {
        assert_eq!(world.node(id(node)).shard.to_hand_over(), 0, "node {node}");
    }
}

#[test]
fn slow_disk_yields_leadership_until_recovered() {
    let (mut world, _) = four();
    world.turn(id(1), In::SlowDisk(true));
    world.live(Duration::from_secs(8));
    assert_eq!(led_by(&mut world, 1), 0);
    world.turn(id(1), In::SlowDisk(false));
    world.live(Duration::from_secs(8));
    assert_eq!(led_by(&mut world, 1), 4);
}

#[test]
fn discarded_strong_replica_counts_as_rebuilding() {
    let mut world = World::strong(3, |_| {});
    world.live(Duration::from_secs(1));
    let ticket = world.ask(id(1), put(&key_in(0), "v"));
    world.end_turn(id(1));
    world.live(Duration::from_millis(200));
    assert!(matches!(world.answer(ticket), Some(Ok(Reply::Written { .. }))));
    world.restart_blank(id(3));
    let rebuilding = |world: &World| world.nodes[2].shard.stats().rebuilding;
    let mut most = 0;
    for _ in 0..100 {
        world.live(Duration::from_millis(50));
        most = most.max(rebuilding(&world));
    }
    let given_up = |other: &&(_, Out)| matches!(other.1, Out::GaveUp { .. });
    let times = world.others.iter().filter(given_up).count();
    assert!(times > 0 && most == times, "{times} were given up, {most} rebuilt at once");
    let rebuilt = |other: &&(_, Out)| matches!(other.1, Out::Rebuilt(_));
    assert_eq!(world.others.iter().filter(rebuilt).count(), times);
    assert_eq!(rebuilding(&world), 0);
}

fn command(line: &str, wait: Option<Wait>) -> Op {
    let words = line.split(' ').map(|word| word.to_owned().into());
    let mut txn = kvorum_commands::transaction(words.collect()).unwrap();
    let Action::Command(command) = &mut txn.then[0].action else { panic!("{txn:?}") };
    std::sync::Arc::make_mut(command).wait = wait;
    Op::Txn(txn)
}

fn frame(outcome: Option<Outcome<Reply>>) -> Frame {
    let Reply::Txn(answer) = outcome.unwrap().unwrap() else { panic!("no transaction") };
    let Output::Command(reply) = &answer.steps[0].output else { panic!("{answer:?}") };
    reply.frame.clone()
}

#[test]
fn unblocked_waiter_pops_nothing_after_failover() {
    let (mut world, key) = four();
    let waiter = WaiterId { node: id(4), number: 1 };
    let unblock = Txn::always(Step::new(key.clone().into(), Action::Unblock(waiter)));
    let unblock = world.ask(id(4), Op::Txn(unblock));
    let push = world.ask(id(4), command(&format!("RPUSH {key} job"), None));
    world.end_turn(id(4));
    world.live(Duration::from_millis(50));
    assert!(matches!(world.answer(unblock), Some(Ok(_))));
    assert_eq!(frame(world.answer(push)), Frame::Integer(1));
    // The unblock has overtaken the round, and the leader that knows of it is lost.
    for other in [2, 3, 4] {
        world.disconnect(id(1), id(other));
    }
    let wait = Wait { waiter, since_ms: 0, duration: Wait::ROUND, renews: true };
    let round = request(command(&format!("BLPOP {key} 0"), Some(wait)), world.now + Wait::GRACE);
    let round = world.submit(id(4), round);
    world.end_turn(id(4));
    world.live(2 * TIMEOUT);
    assert_eq!(frame(world.answer(round)), Frame::NullArray);
    let length = world.ask(id(4), command(&format!("LLEN {key}"), None));
    world.end_turn(id(4));
    world.live(Duration::from_millis(50));
    assert_eq!(frame(world.answer(length)), Frame::Integer(1));
}
