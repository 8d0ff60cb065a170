//! Early GC rounds, with the default `gc_lag` and without periodic anti-entropy.

use std::time::Duration;

use kvorum_core::{Consistency, Hlc, Intent, Op};

use super::world::{World, delete, expiring, id, put};

const TTL: Duration = Duration::from_secs(1);

fn write(world: &mut World, op: Op) {
    world.request(id(1), op, Consistency::Quorum, None);
    world.settle();
    assert!(world.replies.pop().unwrap().1.is_ok());
}

/// How many records each replica holds ten seconds later.
fn records_soon(world: &mut World) -> Vec<usize> {
    for _ in 0..200 {
        world.pass(Duration::from_millis(50));
        world.settle();
    }
    assert_eq!(world.violations, Vec::<String>::new());
    world.ids().into_iter().map(|node| world.shown(node, Hlc::default()).len()).collect()
}

#[test]
fn pressure_on_one_replica_purges_all() {
    for (nodes, short) in [(1, 1), (3, 1), (3, 3), (5, 4)] {
        let mut world = World::new(nodes, None);
        for op in
            [expiring("kept", "v", TTL * 60), expiring("expired", "v", TTL), delete("deleted")]
        {
            write(&mut world, op);
        }
        assert_eq!(records_soon(&mut world), vec![3; nodes]);
        world.node(id(short)).store.rejects = Some(Intent::NewKey);
        assert_eq!(records_soon(&mut world), vec![1; nodes]);
        world.trace.clear();
        records_soon(&mut world);
        assert_eq!(world.trace, Vec::<String>::new(), "live data starts no rounds");
    }
}

#[test]
fn writes_rejected_by_full_replica_allow_gc() {
    let cases = [
        (Intent::Value, put("missed", "v"), 1),
        (Intent::Append, expiring("missed", &"v".repeat(100), TTL), 0),
    ];
    for (rejects, missed, left) in cases {
        let mut world = World::new(3, None);
        write(&mut world, delete("deleted"));
        world.node(id(2)).store.rejects = Some(rejects);
        write(&mut world, missed);
        world.pass(TTL * 3);
        assert_eq!(records_soon(&mut world), [left; 3]);
    }
}

#[test]
fn tombstones_missing_on_down_replica_are_kept() {
    let mut world = World::new(3, None);
    write(&mut world, put("a", "v"));
    write(&mut world, put("b", "v"));
    world.crash(id(3));
    write(&mut world, delete("a"));
    write(&mut world, expiring("b", &"v".repeat(100), TTL));
    world.node(id(1)).store.rejects = Some(Intent::Value);
    assert_eq!(records_soon(&mut world), [2; 3]);
    assert!(world.shown(id(1), Hlc::default()).values().all(|header| header.tombstone));
    world.start(id(3));
    assert_eq!(records_soon(&mut world), [0; 3]);
}

#[test]
fn mostly_dead_keyspace_is_purged_without_pressure() {
    for (dead_of_ten, left) in [(1, 300), (9, 30)] {
        let mut world = World::new(3, None);
        for n in 0..300 {
            let key = format!("key{n}");
            let dead = if n % 2 == 0 { delete(&key) } else { expiring(&key, "v", TTL) };
            write(&mut world, if n % 10 < dead_of_ten { dead } else { put(&key, "v") });
        }
        assert_eq!(records_soon(&mut world), [left; 3]);
    }
}

#[test]
fn purge_waits_for_cold_leaves() {
    let mut world = World::new(1, None);
    write(&mut world, delete("deleted"));
    let store = &mut world.node(id(1)).store;
    store.index_on_disk = true;
    store.evict();
    store.rejects = Some(Intent::NewKey);
    assert_eq!(records_soon(&mut world), [1]);
    // One of the probe, and one of the purge.
    assert_eq!(world.node(id(1)).store.finish_reads().len(), 2);
    assert_eq!(records_soon(&mut world), [0]);
}
