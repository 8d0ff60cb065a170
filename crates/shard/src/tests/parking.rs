//! Requests that miss a value wait for the disk, and nothing else waits with them.

use std::time::Duration;

use kvorum_core::{Action, Consistency, Error, Executed, NodeId, Op, Reply, Request, Step, Txn};
use kvorum_replication::{Event, Ticket};

use super::world::{TIMEOUT, World, get, id, key_in, put, request};
use crate::{In, Out};

const MOMENT: Duration = Duration::from_millis(50);

fn ask(world: &mut World, node: usize, op: Op) -> Ticket {
    let ticket = world.ask(id(node), op);
    world.end_turn(id(node));
    world.live(MOMENT);
    ticket
}

fn increment(key: &str) -> Op {
    Op::Txn(Txn::always(Step::new(key.to_owned().into(), Action::Add(1))))
}

fn value(world: &World, ticket: Ticket) -> String {
    match world.answer(ticket) {
        Some(Ok(Reply::Found(item))) => String::from_utf8_lossy(&item.value).into_owned(),
        other => panic!("{other:?}"),
    }
}

/// Stores "1" under a key of the partition that node 1 leads, and evicts it everywhere.
fn with_cold_key(mut world: World) -> (World, String) {
    let key = key_in(0);
    world.live(Duration::from_secs(1));
    ask(&mut world, 1, put(&key, "1"));
    world.nodes.iter_mut().for_each(|node| node.store.evict());
    (world, key)
}

fn finish_reads(world: &mut World, node: NodeId) {
    for read in world.node(node).store.finish_reads() {
        world.turn(node, In::ColdReadDone(read));
    }
    world.live(MOMENT);
}

#[test]
fn other_requests_overtake_a_parked_read() {
    for world in [World::strong(3, |_| {}), World::new(3, |_| {})] {
        let (mut world, key) = with_cold_key(world);
        let cold = ask(&mut world, 1, get(&key));
        let other = format!("{{{key}}}other");
        ask(&mut world, 1, put(&other, "warm"));
        let warm = ask(&mut world, 1, get(&other));
        assert_eq!(value(&world, warm), "warm");
        assert_eq!(world.answer(cold), None);
        (1..=3).for_each(|node| finish_reads(&mut world, id(node)));
        assert_eq!(value(&world, cold), "1");
    }
}

#[test]
fn eventual_write_is_parked_for_its_leaf() {
    let (mut world, key) = with_cold_key(World::new(3, |_| {}));
    world.nodes.iter_mut().for_each(|node| node.store.index_on_disk = true);
    let cold = ask(&mut world, 1, put(&key, "2"));
    let other = ask(&mut world, 1, put(&format!("{{{key}}}other"), "new"));
    assert!(matches!(world.answer(other), Some(Ok(_))));
    assert_eq!(world.answer(cold), None);
    (1..=3).for_each(|node| finish_reads(&mut world, id(node)));
    assert!(matches!(world.answer(cold), Some(Ok(Reply::Written { was_live: true, .. }))));
    let read = ask(&mut world, 3, get(&key));
    assert_eq!(value(&world, read), "2");
    assert!(world.nodes.iter().all(|node| node.shard.parked.bytes() == 0));
}

#[test]
fn parked_read_keeps_its_read_index() {
    let (mut world, key) = with_cold_key(World::strong(3, |_| {}));
    let safe =
        Request { consistency: Some(Consistency::Safe), ..request(get(&key), world.now + TIMEOUT) };
    world.others.clear();
    let read = world.submit(id(1), safe);
    world.end_turn(id(1));
    world.live(MOMENT);
    assert_eq!(world.answer(read), None);
    finish_reads(&mut world, id(1));
    assert_eq!(value(&world, read), "1");
    let rounds = world.others.iter().filter(|(_, out)| matches!(out, Out::Count(Event::ReadRound)));
    assert_eq!(rounds.count(), 1);
}

#[test]
fn parked_writes_execute_once() {
    let (mut world, key) = with_cold_key(World::strong(4, |_| {}));
    let writes = [1, 4].map(|node| ask(&mut world, node, increment(&key)));
    assert_eq!(writes.map(|ticket| world.answer(ticket)), [None, None]);
    // Node 4 sends its write again over the next connection.
    world.disconnect(id(1), id(4));
    world.connect(id(1), id(4));
    world.live(MOMENT);
    finish_reads(&mut world, id(1));
    assert!(writes.iter().all(|ticket| matches!(world.answer(*ticket), Some(Ok(_)))));
    let read = ask(&mut world, 1, get(&key));
    assert_eq!(value(&world, read), "3");
}

#[test]
fn batch_waits_whole_for_its_misses() {
    let (mut world, key) = with_cold_key(World::strong(3, |_| {}));
    let other = format!("{{{key}}}other");
    let ops = [increment(&other), increment(&key), increment(&other)];
    let batch = ask(&mut world, 1, Op::Batch(ops.into()));
    let read = ask(&mut world, 1, get(&other));
    assert_eq!(world.answer(read), Some(Ok(Reply::Missing(None))));
    finish_reads(&mut world, id(1));
    let answer = world.answer(batch);
    assert!(matches!(&answer, Some(Ok(Reply::Batch(replies))) if replies.len() == 3), "{answer:?}");
    for key in [key, other] {
        let read = ask(&mut world, 1, get(&key));
        assert_eq!(value(&world, read), "2");
    }
}

#[test]
fn write_behind_hung_disk_times_out_unexecuted() {
    let (mut world, key) = with_cold_key(World::strong(3, |_| {}));
    let write = ask(&mut world, 1, increment(&key));
    world.live(TIMEOUT);
    let answer = world.answer(write);
    assert!(
        matches!(answer, Some(Err(Error::Timeout { executed: Executed::No, .. }))),
        "{answer:?}"
    );
    finish_reads(&mut world, id(1));
    let read = ask(&mut world, 1, get(&key));
    assert_eq!(value(&world, read), "1");
}

#[test]
fn request_is_served_although_nothing_stays_cached() {
    let (mut world, key) = with_cold_key(World::strong(3, |_| {}));
    let read = ask(&mut world, 1, get(&key));
    for _ in 0..12 {
        let finished = world.node(id(1)).store.finish_reads();
        world.node(id(1)).store.evict();
        finished.into_iter().for_each(|one| world.turn(id(1), In::ColdReadDone(one)));
        world.live(MOMENT);
    }
    assert_eq!(value(&world, read), "1");
}

#[test]
fn disconnect_drops_parked_replica_reads() {
    let (mut world, key) = with_cold_key(World::new(3, |_| {}));
    world.disconnect(id(1), id(3));
    // Only node 2 has the newest value, so node 1 must ask it for that.
    world.disconnect(id(1), id(2));
    ask(&mut world, 2, put(&key, "2"));
    world.node(id(2)).store.evict();
    world.connect(id(1), id(2));
    let read = world.ask(id(1), get(&key));
    world.end_turn(id(1));
    for one in world.node(id(1)).store.finish_reads() {
        world.turn(id(1), In::ColdReadDone(one));
    }
    world.settle();
    assert_eq!(world.answer(read), None);
    assert!(world.node(id(2)).shard.parked.bytes() > 0);
    world.disconnect(id(1), id(2));
    assert_eq!(world.node(id(2)).shard.parked.bytes(), 0);
}
