//! Tests of the acknowledgements and epochs in request ids, with writes that overtake each other.

use std::time::Duration;

use kvorum_core::{Executed, Op, Reply};

use super::world::{World, get, id, key_in, put, request};
use crate::{Class, Mutation};

/// Node 4 forwards writes of the key to node 1.
fn forwarding(broken: Option<Mutation>) -> (World, String) {
    let mut world = World::strong(4, |options| options.mutation = broken);
    let key = key_in(0);
    world.ask(id(4), put(&key, "0"));
    world.end_turn(id(4));
    world.live(Duration::from_secs(1));
    (world, key)
}

/// A write that takes the bulk stream.
fn large(key: &str) -> Op {
    put(key, &"v".repeat(100_000))
}

/// Sends a small write that reaches the leader before those on the bulk stream.
fn overtake(world: &mut World, key: &str) {
    world.ask(id(4), put(key, "later"));
    world.end_turn(id(4));
    while world.deliver((id(4), id(1), Class::Data)) {}
    world.live(Duration::from_millis(200));
}

pub(super) fn acknowledges_only_answered_writes(broken: Option<Mutation>) -> bool {
    let (mut world, key) = forwarding(broken);
    let delayed = world.ask(id(4), large(&key));
    overtake(&mut world, &key);
    matches!(world.answer(delayed), Some(Ok(_)))
}

pub(super) fn fences_abandoned_writes(broken: Option<Mutation>) -> bool {
    let (mut world, key) = forwarding(broken);
    let short = Duration::from_millis(50);
    // While this one is incomplete, no acknowledgement covers the abandoned write.
    let bystander = world.ask(id(4), large(&format!("{{{key}}}:other")));
    let abandoned = world.submit(id(4), request(large(&key), world.now + short));
    world.end_turn(id(4));
    world.pass(short);
    assert_eq!(world.answer(abandoned).unwrap().unwrap_err().executed(), Executed::Unknown);
    overtake(&mut world, &key);
    assert!(matches!(world.answer(bystander), Some(Ok(_))), "it is resent with the new epoch");
    let read = world.ask(id(4), get(&key));
    world.end_turn(id(4));
    world.live(short);
    matches!(world.answer(read), Some(Ok(Reply::Found(item))) if item.value == "later")
}
