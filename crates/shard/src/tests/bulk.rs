//! Replication of large values: streams, order and flow control.

use std::time::Duration;

use kvorum_replication::{Event, Ticket};

use super::world::{World, id, key_in, put, request};
use crate::{Class, Mutation, Options, Out};

const LARGE: usize = 100_000;

/// The leader has proposed one entry for each size, and nothing is delivered yet.
fn proposed(sizes: &[usize], adjust: impl Fn(&mut Options)) -> (World, Vec<Ticket>) {
    let mut world = World::strong(3, adjust);
    world.live(Duration::from_secs(1));
    world.others.clear();
    let deadline = world.now + Duration::from_secs(20);
    let propose = |size: &usize| {
        let ticket = world.submit(id(1), request(put(&key_in(0), &"v".repeat(*size)), deadline));
        world.end_turn(id(1));
        world.sync(id(1));
        ticket
    };
    let tickets = sizes.iter().map(propose).collect();
    (world, tickets)
}

/// Runs the cluster while only one class is delivered. Returns the bytes from node 1 to node 2.
pub(super) fn deliver_only(world: &mut World, class: Class, millis: u64) -> usize {
    let mut bytes = 0;
    for _ in 0..millis / 10 {
        let streams = world.streams.keys().filter(|stream| stream.2 == class);
        for stream in streams.copied().collect::<Vec<_>>() {
            while let Some(frame) = world.streams[&stream].front() {
                bytes += if stream == (id(1), id(2), class) { frame.len() } else { 0 };
                world.deliver(stream);
            }
        }
        (1..=3).for_each(|node| world.sync(id(node)));
        world.pass(Duration::from_millis(10));
    }
    bytes
}

pub(super) fn keeps_the_data_stream_free(broken: Option<Mutation>) -> bool {
    let (mut world, tickets) = proposed(&[LARGE; 3], |options| options.mutation = broken);
    let bytes = deliver_only(&mut world, Class::Data, 4000);
    world.live(Duration::from_millis(100));
    assert!(tickets.iter().all(|ticket| matches!(world.answer(*ticket), Some(Ok(_)))));
    assert!(!world.others.iter().any(|(_, out)| *out == Out::Count(Event::Elected)));
    bytes < LARGE
}

#[test]
fn mixed_size_entries_are_sent_once() {
    for classes in [[Class::Data, Class::Bulk], [Class::Bulk, Class::Data]] {
        for window in [8 << 20, 2 * LARGE] {
            let sizes = [10, LARGE].repeat(8);
            let (mut world, tickets) = proposed(&sizes, |options| options.max_peer_bytes = window);
            let turns = classes.repeat(20).into_iter();
            let bytes: usize = turns.map(|class| deliver_only(&mut world, class, 20)).sum();
            assert!(tickets.iter().all(|ticket| matches!(world.answer(*ticket), Some(Ok(_)))));
            assert_eq!(bytes / LARGE, 8, "{classes:?}, window {window}");
        }
    }
}
