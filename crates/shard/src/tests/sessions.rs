//! Tests of the acknowledgements and epochs in request ids.

use std::time::Duration;

use kvorum_core::RequestId;

use super::world::{World, id, key_in, put, request};
use crate::Mutation;

/// The ids of the unanswered writes of node 4, oldest first.
fn attempts(world: &mut World) -> Vec<RequestId> {
    let requests = &world.node(id(4)).shard.requests;
    let tickets = requests.tickets(|_| true).into_iter();
    let mut ids: Vec<_> = tickets.filter_map(|ticket| requests.get(ticket)?.attempt).collect();
    ids.sort_by_key(|id| id.seq);
    ids
}

fn after_one_write(broken: Option<Mutation>) -> World {
    let mut world = World::strong(4, |options| options.shard_mutation = broken);
    world.ask(id(4), put(&key_in(0), "0"));
    world.end_turn(id(4));
    world.live(Duration::from_secs(1));
    world
}

pub(super) fn acknowledges_only_answered_writes(broken: Option<Mutation>) -> bool {
    let mut world = after_one_write(broken);
    for partition in [0, 4, 0] {
        world.ask(id(4), put(&key_in(partition), "1"));
    }
    attempts(&mut world).iter().map(|id| id.first_incomplete).eq([2, 3, 2])
}

pub(super) fn fences_abandoned_writes(broken: Option<Mutation>) -> bool {
    let mut world = after_one_write(broken);
    let short = Duration::from_millis(50);
    world.ask(id(4), put(&key_in(0), "retried"));
    world.submit(id(4), request(put(&key_in(0), "abandoned"), world.now + short));
    world.end_turn(id(4));
    world.pass(short);
    world.ask(id(4), put(&key_in(0), "later"));
    world.disconnect(id(4), id(1));
    world.pass(short);
    attempts(&mut world).iter().map(|id| id.epoch).eq([1, 1])
}
