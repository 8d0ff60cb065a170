//! Log time ahead of and behind cluster time.

use std::time::Duration;

use kvorum_core::{Action, Expiry, NodeId, Op, Output, Reply, Step, Txn, Want};

use super::world::{WALL_MS, World};
use crate::raft::Mutation;

const SECOND: Duration = Duration::from_secs(1);

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn set_clocks(world: &mut World, skew_ms: i64) {
    world.skew_ms.extend((1..=3).map(|id| (node(id), skew_ms)));
}

/// A world whose log is three hours ahead of all clocks.
fn ahead(mutation: Option<Mutation>) -> World {
    let mut world = World::without_rule(1, 3, mutation);
    set_clocks(&mut world, 3 * 3_600_000);
    world.insist(put(Expiry::Never)).unwrap();
    set_clocks(&mut world, 0);
    world.run(2 * SECOND);
    world
}

fn needs(mutation: Mutation, holds: fn(Option<Mutation>) -> bool) {
    assert!(holds(None));
    assert!(!holds(Some(mutation)), "{mutation:?} goes unnoticed");
}

fn put(expiry: Expiry) -> Op {
    Op::Put { key: "k".into(), value: "v".into(), expiry, tag: 0 }
}

fn expire_ms(world: &mut World) -> Option<u64> {
    match world.insist(Op::Get { key: "k".into(), want: Want::Header }).unwrap() {
        Reply::Found(item) => Some(item.header.expire_ms),
        _ => None,
    }
}

#[test]
fn ttl_expires_across_restart_and_failover_while_ahead() {
    needs(Mutation::FreezeLogTime, |mutation| {
        let world = &mut ahead(mutation);
        world.insist(put(Expiry::After(30 * SECOND))).unwrap();
        world.run(10 * SECOND);
        world.crash_all();
        (1..=3).for_each(|id| world.restart(node(id)));
        world.run(10 * SECOND);
        world.crash(world.some_leader().unwrap());
        world.run(9 * SECOND);
        assert!(expire_ms(world).is_some());
        world.run(5 * SECOND);
        expire_ms(world).is_none()
    });
}

#[test]
fn absolute_times_are_translated_both_ways() {
    let world = &mut ahead(None);
    assert_eq!(expire_ms(world), Some(0));
    let at_ms = WALL_MS + world.now.0 / 1000 + 2000;
    world.insist(put(Expiry::At(at_ms + 7))).unwrap();
    let expire = Action::Expire { expiry: Expiry::At(at_ms), only: Vec::new() };
    let inner = Txn::always(Step { previous: true, ..Step::new("k".into(), expire) });
    let txn = Op::Txn(Txn::always(Step::new("k".into(), Action::Txn(Box::new(inner)))));
    let Ok(Reply::Batch(replies)) = world.insist(Op::Batch([txn].into())) else { panic!() };
    let Reply::Txn(answer) = &replies[0] else { panic!() };
    let Output::Txn(inner) = &answer.steps[0].output else { panic!() };
    assert_eq!(inner.steps[0].previous.as_ref().unwrap().header.expire_ms, at_ms + 7);
    world.run(SECOND);
    assert_eq!(expire_ms(world), Some(at_ms));
    world.run(SECOND);
    assert_eq!(expire_ms(world), None);
}

#[test]
fn clock_catch_up_does_not_shorten_ttl() {
    let world = &mut ahead(None);
    world.insist(put(Expiry::After(2 * SECOND))).unwrap();
    set_clocks(world, 3 * 3_600_000);
    world.run(SECOND);
    assert!(expire_ms(world).is_some());
    world.run(SECOND);
    assert_eq!(expire_ms(world), None);
}

#[test]
fn surviving_replica_adopts_time_of_restarted_leader() {
    needs(Mutation::KeepTimeOffset, |mutation| {
        let world = &mut ahead(mutation);
        world.pause(node(3));
        (1..=2).for_each(|id| world.crash(node(id)));
        world.run(60 * SECOND);
        (1..=2).for_each(|id| world.restart(node(id)));
        world.run(5 * SECOND);
        world.insist(put(Expiry::After(30 * SECOND))).unwrap();
        world.resume();
        world.run(3 * SECOND);
        world.transfer_leadership(world.some_leader().unwrap(), node(3));
        world.run(SECOND / 5);
        assert_eq!(world.some_leader(), Some(node(3)));
        expire_ms(world).is_some()
    });
}

#[test]
fn catching_up_after_downtime_shortens_no_ttl() {
    needs(Mutation::GrantTtlWhileBehind, |mutation| {
        let world = &mut World::without_rule(1, 3, mutation);
        world.insist(put(Expiry::After(5 * SECOND))).unwrap();
        world.crash_all();
        world.run(3600 * SECOND);
        world.suspect.extend((1..=3).map(node));
        (1..=3).for_each(|id| world.restart(node(id)));
        world.run(10 * SECOND);
        assert_eq!(expire_ms(world), None, "log time advances meanwhile");
        let granted = world.insist(put(Expiry::After(60 * SECOND))).is_ok();
        world.suspect.clear();
        !granted || expire_ms(world).is_some()
    });
}
