//! Tests of load shedding and backpressure.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Cursor, Error, Executed, Op, PartitionId, Queue, Reply, ScanLimit, Slot, Want};
use kvorum_replication::Event;

use super::world::{TIMEOUT, World, get, id, key_in, put};
use crate::{Class, In, Out};

/// Requests at node 1 wait for so long in every turn of ten seconds.
fn wait(world: &mut World, waited: Duration) {
    for _ in 0..100 {
        world.now = world.now + Duration::from_millis(100);
        world.turn(id(1), In::Waited(waited));
    }
}

#[test]
fn queue_delay_sheds_clients_not_replicas() {
    let mut world = World::new(3, |_| {});
    wait(&mut world, Duration::from_millis(250));
    let tickets: Vec<_> = (0..100).map(|_| world.ask(id(1), put("k", "v"))).collect();
    world.end_turn(id(1));
    world.settle();
    let refused = Error::Overloaded { what: Queue::Turn, executed: Executed::No };
    let refused = |ticket: &_| world.answer(*ticket) == Some(Err(refused.clone()));
    let count = tickets.iter().filter(|ticket| refused(ticket)).count();
    assert!((70..100).contains(&count), "{count}");
    let counted = (id(1), Out::Count(Event::Refused));
    assert_eq!(world.others.iter().filter(|other| **other == counted).count(), count);

    // What node 2 coordinates is stored and acknowledged by node 1 as before.
    world.disconnect(id(2), id(3));
    for n in 0..100 {
        let write = world.ask(id(2), put(&format!("k{n}"), "v"));
        let read = world.ask(id(2), get(&format!("k{n}")));
        world.end_turn(id(2));
        world.settle();
        assert!(matches!(world.answer(write), Some(Ok(Reply::Written { acked: 2, .. }))));
        assert!(matches!(world.answer(read), Some(Ok(_))));
    }
}

#[test]
fn nobody_is_refused_after_the_queue_has_drained() {
    let mut world = World::new(3, |_| {});
    wait(&mut world, Duration::from_millis(250));
    wait(&mut world, Duration::from_millis(10));
    let tickets: Vec<_> = (0..100).map(|_| world.ask(id(1), put("k", "v"))).collect();
    world.end_turn(id(1));
    world.settle();
    for ticket in tickets {
        assert!(matches!(world.answer(ticket), Some(Ok(_))));
    }
}

#[test]
fn the_pages_of_all_scans_together_are_bounded() {
    let mut world = World::new(3, |options| options.max_pending_bytes = 20_000);
    let scan = |partition: u16| Op::Scan {
        partition: PartitionId { placement: 0, number: partition },
        from: Cursor::start_of(Slot::new(partition * 1024).unwrap()),
        prefix: Bytes::new(),
        limit: ScanLimit { items: 100, bytes: 4000 },
        want: Want::Value,
    };
    // Pages of empty partitions hold nothing.
    let tickets: Vec<_> = (0..16).map(|partition| world.ask(id(1), scan(partition))).collect();
    world.end_turn(id(1));
    world.settle();
    for ticket in tickets {
        assert!(matches!(world.answer(ticket), Some(Ok(Reply::Page(..)))));
    }
    for partition in 0..16 {
        world.ask(id(1), put(&key_in(partition), "v"));
        world.end_turn(id(1));
        world.settle();
    }
    let tickets: Vec<_> = (0..16).map(|partition| world.ask(id(1), scan(partition))).collect();
    let refused = Error::Overloaded { what: Queue::Pending, executed: Executed::No };
    let refused = |ticket: &_| world.answer(*ticket) == Some(Err(refused.clone()));
    // Two pages of 4000 bytes each, and what is kept beside them.
    assert_eq!(tickets.iter().filter(|ticket| !refused(ticket)).count(), 2);
}

#[test]
fn writes_wait_when_log_frame_is_full() {
    let mut world = World::new(3, |_| {});
    for node in 1..=3 {
        world.sync(id(node));
        world.node(id(node)).store.frame_records = Some(2);
    }
    let tickets: Vec<_> = (0..40).map(|n| world.ask(id(1), put(&format!("k{n}"), "v"))).collect();
    world.end_turn(id(1));
    world.settle();
    for ticket in tickets {
        let answer = world.answer(ticket);
        assert!(matches!(answer, Some(Ok(Reply::Written { .. }))), "{answer:?}");
    }
    for node in 1..=3 {
        assert_eq!(world.node(id(node)).store.client_records(), 40);
    }
}

#[test]
fn deferred_writes_are_bounded_and_dropped_on_disconnect() {
    let mut world = World::new(3, |options| options.max_pending_bytes = 20_000);
    world.sync(id(2));
    world.node(id(2)).store.frame_records = Some(1);
    for n in 0..100 {
        world.ask(id(1), put(&format!("k{n}"), &"v".repeat(1000)));
        world.end_turn(id(1));
        world.deliver((id(1), id(2), Class::Data));
        // Nodes 1 and 3 complete the write, while the log of node 2 stands still.
        world.deliver((id(1), id(3), Class::Data));
        world.sync(id(1));
        world.sync(id(3));
        world.deliver((id(3), id(1), Class::Data));
    }
    let waiting = world.node(id(2)).shard.deferred.bytes();
    assert!((10_000..22_000).contains(&waiting), "{waiting}");
    world.disconnect(id(1), id(2));
    assert_eq!(world.node(id(2)).shard.deferred.bytes(), 0);
}

/// Node 1, whose only live peer has not acknowledged a frame larger than the send window.
fn with_full_window() -> World {
    let mut world = World::new(3, |options| options.max_peer_bytes = 4096);
    world.disconnect(id(1), id(3));
    world.ask(id(1), put("large", &"v".repeat(6000)));
    world.end_turn(id(1));
    world
}

#[test]
fn request_waits_for_send_window() {
    let mut world = with_full_window();
    let tickets = [world.ask(id(1), get("k")), world.ask(id(1), put("k", "v"))];
    world.end_turn(id(1));
    world.live(Duration::from_millis(50));
    for ticket in tickets {
        let answer = world.answer(ticket);
        assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
    }
}

#[test]
fn stalled_send_window_reports_overload() {
    let mut world = with_full_window();
    let ticket = world.ask(id(1), put("k", "v"));
    world.end_turn(id(1));
    world.pass(TIMEOUT);
    let refused = Error::Overloaded { what: Queue::ToReplica, executed: Executed::No };
    assert_eq!(world.answer(ticket), Some(Err(refused)));
}
