//! Reads that one replica answers alone.

use std::time::Duration;

use kvorum_core::{Error, NodeId, Outcome, Reply};

use super::world::{TIMEOUT, World, get, id, key_in, put, request};
use crate::In;

/// Has node 1 ask `node` what it holds.
fn read_at(world: &mut World, node: NodeId, key: &str) -> Option<Outcome<Reply>> {
    let ticket = world.next_ticket();
    let request = request(get(key), world.now + TIMEOUT);
    world.turn(id(1), In::ReadAt { node, ticket, request });
    world.live(Duration::from_millis(50));
    world.answer(ticket)
}

fn value(answer: Option<Outcome<Reply>>) -> Option<String> {
    match answer {
        Some(Ok(Reply::Found(item))) => Some(String::from_utf8(item.value.to_vec()).unwrap()),
        Some(Ok(Reply::Missing(_))) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_replica_tells_what_it_holds_itself() {
    let mut world = World::new(3, |_| {});
    world.disconnect(id(1), id(3));
    world.disconnect(id(2), id(3));
    world.ask(id(1), put("k", "v"));
    world.end_turn(id(1));
    world.live(Duration::from_millis(50));
    assert_eq!(value(read_at(&mut world, id(1), "k")).as_deref(), Some("v"));
    assert_eq!(value(read_at(&mut world, id(2), "k")).as_deref(), Some("v"));
    let away = Some(Err(Error::Unavailable { need: 1, live: 0 }));
    assert_eq!(read_at(&mut world, id(3), "k"), away);
}

#[test]
fn strong_followers_answer_but_non_replicas_refuse() {
    let mut world = World::strong(4, |_| {});
    world.live(Duration::from_secs(1));
    let key = key_in(0);
    world.ask(id(2), put(&key, "v"));
    world.end_turn(id(2));
    world.live(Duration::from_secs(1));
    for node in 1..=3 {
        assert_eq!(value(read_at(&mut world, id(node), &key)).as_deref(), Some("v"), "{node}");
    }
    assert!(matches!(read_at(&mut world, id(4), &key), Some(Err(Error::Invalid(_)))));
    assert_eq!(world.node(id(1)).shard.stats().pending_requests, 0);
}
