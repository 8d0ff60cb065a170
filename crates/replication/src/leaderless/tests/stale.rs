//! Replicas whose original disk returns after an empty one has served in its place.

use kvorum_core::Consistency::Quorum;
use kvorum_core::memory_store::MemoryStore;

use super::moves::{ask, collect, holds, run};
use super::world::{World, delete, id, put};
use crate::Group;

#[test]
fn rebuild_awaits_down_member_and_resurrects_nothing() {
    let world = &mut World::new(3, None);
    ask(world, &[1, 2, 3], put("deleted", "1"), Quorum).unwrap();
    let original = swap(world, 3);
    ask(world, &[1, 2, 3], delete("deleted"), Quorum).unwrap();
    collect(world, &[1, 2, 3]);
    ask(world, &[2, 3], put("a", "1"), Quorum).unwrap();
    world.crash(id(2));
    world.put_back(id(3), original);
    run(world, 300);
    assert!(is_rebuilding(world, 3));
    world.start(id(2));
    run(world, 300);
    assert!(!is_rebuilding(world, 3) && holds(world, 3, "a") && !holds(world, 3, "deleted"));
}

#[test]
fn mutual_rebuilds_do_not_deadlock_after_restart() {
    let world = &mut World::new(3, None);
    let original = swap(world, 3);
    ask(world, &[1, 3], put("a", "1"), Quorum).unwrap();
    world.crash(id(3));
    swap(world, 2);
    world.put_back(id(3), original);
    world.crash(id(3));
    world.node(id(3)).rebuilding = false;
    world.start(id(3));
    run(world, 300);
    assert!([2, 3].iter().all(|node| !is_rebuilding(world, *node) && holds(world, *node, "a")));
}

#[test]
fn rebuild_reads_from_another_rebuilding_replica() {
    let world = &mut World::new(3, None);
    let original = swap(world, 3);
    ask(world, &[2, 3], put("a", "1"), Quorum).unwrap();
    world.crash(id(3));
    world.crash(id(2));
    let damaged = world.node(id(2)).store.clone();
    world.restore(id(2), damaged);
    world.start(id(2));
    world.put_back(id(3), original);
    run(world, 300);
    assert!(!is_rebuilding(world, 3) && holds(world, 3, "a"));
}

#[test]
fn two_stale_replicas_read_each_other() {
    let world = &mut World::new(3, None);
    let third = swap(world, 3);
    ask(world, &[2, 3], put("a", "1"), Quorum).unwrap();
    world.crash(id(3));
    let second = swap(world, 2);
    world.put_back(id(3), third);
    world.put_back(id(2), second);
    run(world, 300);
    assert!([2, 3].iter().all(|node| !is_rebuilding(world, *node) && holds(world, *node, "a")));
}

#[test]
fn stale_replica_does_not_count_as_rebuild_source() {
    let world = &mut World::new(5, None);
    let original = swap(world, 3);
    ask(world, &[2, 3, 4], put("a", "1"), Quorum).unwrap();
    world.crash(id(4));
    world.crash(id(2));
    world.put_back(id(3), original);
    swap(world, 2);
    assert!(is_rebuilding(world, 2) && is_rebuilding(world, 3));
    world.start(id(4));
    run(world, 300);
    assert!([2, 3].iter().all(|node| !is_rebuilding(world, *node) && holds(world, *node, "a")));
}

/// Restarts a node on an empty disk, and lets it rebuild if it can. Returns the original disk.
fn swap(world: &mut World, node: usize) -> MemoryStore {
    run(world, 1);
    world.crash(id(node));
    let original = world.node(id(node)).store.clone();
    world.wipe(id(node));
    world.start(id(node));
    run(world, 300);
    original
}

fn is_rebuilding(world: &mut World, node: usize) -> bool {
    world.node(id(node)).replica.is_rebuilding()
}
