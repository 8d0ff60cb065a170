//! Requests that outlast their deadline, and writes that span entries, across peer links.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Op, Reply, RequestMemory};
use kvorum_replication::{Event, Ticket};

use super::bulk::deliver_only;
use super::control::with_control;
use super::world::{TIMEOUT, World, id, key_in};
use crate::{Class, In, Out};

thread_local! {
    static SPENT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Each reading takes time, so a script is as slow as it is long.
fn stopwatch() -> Duration {
    SPENT.set(SPENT.get() + Duration::from_micros(500));
    SPENT.get()
}

fn cluster() -> World {
    let world = World::strong(4, |options| {
        options.stopwatch = Some(stopwatch);
        options.request_memory = RequestMemory::new(1 << 30);
        options.raft.spanning_bytes = 1 << 20;
    });
    let mut world = with_control(world);
    world.others.clear();
    world
}

/// Sends a script to the partition that node 1 leads.
fn eval(world: &mut World, node: usize, source: &str) -> Ticket {
    let words = ["EVAL", source, "1", &key_in(0)].map(|word| Bytes::from(word.to_owned()));
    let txn = kvorum_commands::transaction(words.into()).unwrap();
    let ticket = world.ask(id(node), Op::Txn(txn));
    world.end_turn(id(node));
    ticket
}

/// Gives every node one turn in each step, so that time passes while a task runs.
fn await_reply(world: &mut World, ticket: Ticket) -> Reply {
    loop {
        world.now = world.now + Duration::from_millis(10);
        (1..=4).for_each(|node| world.turn(id(node), In::Deadline));
        world.settle();
        if let Some(outcome) = world.answer(ticket) {
            return outcome.unwrap();
        }
    }
}

fn count(world: &World, event: Event) -> usize {
    world.others.iter().filter(|(_, out)| *out == Out::Count(event)).count()
}

#[test]
fn progress_crosses_relay() {
    let mut world = cluster();
    world.disconnect(id(4), id(1));
    let start = world.now;
    let script = eval(&mut world, 4, "for i = 1, 8e6 do end return redis.call('incr', KEYS[1])");
    let reply = await_reply(&mut world, script);
    assert!(world.now.since(start) > 2 * TIMEOUT, "{:?}", world.now.since(start));
    assert!(format!("{reply:?}").contains("frame: Integer(1)"), "{reply:?}");
}

#[test]
fn heartbeats_pass_stalled_parts() {
    let mut world = cluster();
    let source = "for i = 1, 400 do redis.call('rpush', KEYS[1], string.rep('v', 10000)) end";
    let script = eval(&mut world, 1, source);
    let bytes = deliver_only(&mut world, Class::Data, 1500);
    assert_eq!(count(&world, Event::Spanned), 1);
    assert!(bytes < 100_000, "{bytes} bytes share the stream of the heartbeats");
    await_reply(&mut world, script);
    assert_eq!(count(&world, Event::Elected), 0);
}
