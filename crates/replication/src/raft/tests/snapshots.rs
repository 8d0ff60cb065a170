//! Snapshots: completeness, chunk size and resumption.

use std::time::Duration;

use kvorum_core::{Change, Expiry, NodeId, Op, Reply, RequestMemory, Slot, Store, Version, Want};

use super::world::{KEYSPACE, PARTITION, World, stored};
use crate::Event;
use crate::raft::Mutation;
use crate::raft::log::LogKeys;

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn put(key: &str, value: &str) -> Op {
    let key = key.to_owned().into();
    let value = value.to_owned().into();
    Op::Put { key, value, expiry: Expiry::Never, tag: 0 }
}

fn value(world: &mut World, key: &str) -> Option<String> {
    match world.insist(Op::Get { key: key.to_owned().into(), want: Want::Value }) {
        Ok(Reply::Found(item)) => Some(String::from_utf8(item.value.to_vec()).unwrap()),
        Ok(Reply::Missing(_)) => None,
        other => panic!("{other:?}"),
    }
}

/// A world in which whoever misses anything needs a snapshot, chunk by chunk.
fn forgetful(seed: u64) -> World {
    let mut world = World::new(seed, 3);
    world.limits.kept_log_bytes = 0;
    world.limits.lagging_log_bytes = 0;
    world.limits.least_dropped = 1;
    world.limits.piece.items = 10;
    world.crash_all();
    world
}

/// The third node is down and lacks so many keys.
fn behind(seed: u64, keys: usize) -> World {
    let mut world = forgetful(seed);
    leave_behind(&mut world, keys);
    world
}

fn leave_behind(world: &mut World, keys: usize) {
    world.crash(node(3));
    for n in 0..keys {
        world.insist(put(&format!("k{n}"), &n.to_string())).unwrap();
    }
    world.run(Duration::from_secs(1));
}

/// Goes on until the third node holds so many keys.
fn until_it_holds(world: &mut World, keys: u64) {
    while world.count(node(3)) < keys {
        world.run(Duration::from_millis(1));
    }
}

/// Whether all nodes hold the keys that [`behind`] wrote.
fn all_hold(world: &mut World, keys: usize) -> bool {
    (0..keys).all(|n| {
        let held = stored(world, format!("k{n}").as_bytes());
        held.iter().all(|held| *held == Some(n.to_string().into_bytes()))
    })
}

#[test]
fn lagging_replica_catches_up_under_concurrent_writes() {
    let mut world = forgetful(8);
    world.insist(put("gone", "soon")).unwrap();
    world.crash(node(3));
    for n in 0..100 {
        world.insist(put(&format!("k{n}"), "old")).unwrap();
    }
    world.insist(Op::Delete { key: "gone".into() }).unwrap();
    world.run(Duration::from_secs(1));
    world.restart(node(3));
    for n in (0..100).step_by(3) {
        world.insist(put(&format!("k{n}"), "new")).unwrap();
        world.insist(Op::Delete { key: format!("k{}", n + 1).into() }).unwrap();
    }
    world.run(Duration::from_millis(500));
    for n in 0..100 {
        let expected = [Some(b"new".to_vec()), None, Some(b"old".to_vec())][n % 3].clone();
        assert_eq!(stored(&mut world, format!("k{n}").as_bytes()), vec![expected; 3], "k{n}");
    }
    assert_eq!(stored(&mut world, b"gone"), vec![None; 3]);
}

#[test]
fn transfer_resumes_from_new_sender_after_crash() {
    let mut world = behind(13, 200);
    world.restart(node(3));
    until_it_holds(&mut world, 100);
    world.crash(node(1));
    world.run(Duration::from_secs(10));
    assert_eq!(value(&mut world, "k199").as_deref(), Some("199"));
    assert_eq!(stored(&mut world, b"k0")[1..], vec![Some(b"0".to_vec()); 2]);
    assert!(world.records < 240, "{} records were sent for 200", world.records);
}

#[test]
fn a_distant_replica_gets_larger_chunks() {
    let mut world = behind(13, 300);
    world.pace.measured(node(3), Duration::from_millis(150));
    world.restart(node(3));
    world.run(Duration::from_secs(5));
    assert!(all_hold(&mut world, 300));
    assert_eq!(world.largest_chunk, 8 * world.limits.piece.items);
}

#[test]
fn a_replica_with_slow_syncs_gets_larger_chunks() {
    let largest_chunk = |sync_us| {
        let mut world = behind(13, 300);
        (world.fastest_sync, world.slowest_sync) = (sync_us, sync_us + sync_us / 3);
        world.restart(node(3));
        world.run(Duration::from_secs(5));
        assert!(all_hold(&mut world, 300));
        world.largest_chunk
    };
    assert_eq!(largest_chunk(300), 10);
    assert_eq!(largest_chunk(30_000), 40);
}

#[test]
fn sender_has_cold_values_read_in_the_background() {
    let mut world = behind(13, 30);
    let leader = world.leader(node(2)).unwrap();
    world.nodes.get_mut(&leader).unwrap().store.evict();
    world.restart(node(3));
    let mut reads = 0;
    while world.count(node(3)) < 30 {
        world.run(Duration::from_millis(50));
        assert!(world.records <= 10 * reads, "a chunk has waited for the disk");
        reads += world.nodes.get_mut(&leader).unwrap().store.finish_reads().len();
    }
    assert!(reads >= 3, "{reads} reads for three chunks");
    assert!(all_hold(&mut world, 30));
}

#[test]
fn receiver_votes_when_sender_falls_silent() {
    let mut world = behind(28, 200);
    world.restart(node(3));
    until_it_holds(&mut world, 100);
    // Nobody is told that the connections to the leader are of no use.
    world.hide_cuts = true;
    for other in [2, 3] {
        world.cut.insert((node(1), node(other)));
        world.cut.insert((node(other), node(1)));
    }
    world.run(Duration::from_secs(5));
    assert_eq!(world.leader(node(2)), Some(node(2)));
}

#[test]
fn transfer_resumes_after_reconnect() {
    let mut world = behind(22, 200);
    world.restart(node(3));
    until_it_holds(&mut world, 100);
    for (from, to) in [(1, 3), (3, 1)] {
        world.cut.insert((node(from), node(to)));
    }
    world.lose(node(3));
    world.run(Duration::from_secs(2));
    world.cut.clear();
    world.run(Duration::from_secs(5));
    assert!(all_hold(&mut world, 200));
    assert_eq!(world.counted(Event::SnapshotSent), 1);
    assert!(world.records < 240, "{} records were sent for 200", world.records);
}

#[test]
fn a_chunk_that_is_lost_is_sent_again() {
    let mut world = behind(23, 200);
    world.loss = 10;
    world.restart(node(3));
    world.run(Duration::from_secs(30));
    assert!(all_hold(&mut world, 200));
    assert!(world.records < 400, "{} records were sent for 200", world.records);
}

#[test]
fn transfer_resumes_after_each_receiver_crash() {
    let mut world = behind(9, 200);
    for _ in 0..20 {
        world.restart(node(3));
        world.run(Duration::from_millis(110));
        world.crash(node(3));
    }
    world.restart(node(3));
    world.run(Duration::from_secs(3));
    assert!(all_hold(&mut world, 200));
    assert!(world.records < 500, "{} records were sent for 200", world.records);
    // It can stand in for another one.
    world.crash(node(2));
    for n in 0..200 {
        assert_eq!(value(&mut world, &format!("k{n}")), Some(n.to_string()));
    }
}

#[test]
fn lagging_replica_receives_only_changes() {
    let mut world = behind(24, 200);
    world.restart(node(3));
    world.run(Duration::from_secs(3));
    world.crash(node(3));
    world.insist(put("k5", "new")).unwrap();
    world.insist(Op::Delete { key: "k6".into() }).unwrap();
    world.run(Duration::from_secs(1));
    world.records = 0;
    world.restart(node(3));
    world.run(Duration::from_secs(3));
    assert_eq!(stored(&mut world, b"k5"), vec![Some(b"new".to_vec()); 3]);
    assert_eq!(stored(&mut world, b"k6"), vec![None; 3]);
    assert_eq!(world.counted(Event::SnapshotSent), 2);
    assert!(world.records < 40, "{} records were sent for two", world.records);
}

#[test]
fn corrupt_value_is_resent_despite_same_version() {
    let mut world = World::new(25, 3);
    for n in 0..50 {
        world.insist(put(&format!("k{n}"), &n.to_string())).unwrap();
    }
    world.run(Duration::from_secs(1));
    world.crash(node(3));
    let store = &mut world.nodes.get_mut(&node(3)).unwrap().store;
    assert!(store.corrupt(KEYSPACE, b"k7"));
    world.corrupt_log(node(3));
    world.restart(node(3));
    world.run(Duration::from_secs(5));
    assert!(all_hold(&mut world, 50));
}

#[test]
fn chunks_stay_small_under_concurrent_deletes() {
    let mut world = forgetful(15);
    world.crash(node(3));
    for n in 0..300 {
        world.insist(put(&format!("k{n}"), "old")).unwrap();
    }
    world.run(Duration::from_secs(1));
    world.restart(node(3));
    while world.count(node(3)) < 20 {
        world.run(Duration::from_millis(1));
    }
    for n in 0..300 {
        world.ask(node(1), Op::Delete { key: format!("k{n}").into() }, Duration::from_secs(1));
    }
    world.run(Duration::from_secs(5));
    assert_eq!(world.largest_chunk, 10);
    assert!((1..=3).all(|id| world.count(node(id)) == 0));
}

/// Changes a third of the keys, deletes a third and adds some while a snapshot is sent.
fn change_meanwhile(world: &mut World) {
    world.restart(node(3));
    until_it_holds(world, 20);
    let timeout = Duration::from_secs(1);
    for n in 0..300 {
        match n % 3 {
            0 => world.ask(node(1), put(&format!("k{n}"), "new"), timeout),
            1 => world.ask(node(1), Op::Delete { key: format!("k{n}").into() }, timeout),
            _ => world.ask(node(1), put(&format!("other{n}"), "new"), timeout),
        };
    }
    world.run(Duration::from_secs(5));
}

#[test]
fn a_snapshot_carries_the_writes_that_happen_meanwhile() {
    let converges = |mutation, chunk_bytes, backlog_bytes| {
        let mut world = World::without_rule(26, 3, mutation);
        world.limits = forgetful(26).limits;
        (world.limits.piece.bytes, world.limits.snapshot_backlog_bytes) =
            (chunk_bytes, backlog_bytes);
        world.crash_all();
        leave_behind(&mut world, 300);
        change_meanwhile(&mut world);
        assert_eq!(world.counted(Event::SnapshotSent), 1);
        assert_eq!(world.largest_chunk, 10);
        (1..=3).all(|id| world.count(node(id)) == 300)
            && (0..300).all(|n| {
                let expected =
                    [Some(b"new".to_vec()), None, Some(n.to_string().into_bytes())][n % 3].clone();
                stored(&mut world, format!("k{n}").as_bytes()) == vec![expected; 3]
            })
    };
    assert!(converges(None, 1 << 20, 1 << 20));
    assert!(converges(None, 200, 1 << 20), "the effects need chunks of their own");
    assert!(converges(None, 200, 1000), "the backlog overflows");
    assert!(!converges(Some(Mutation::SkipSnapshotEffects), 1 << 20, 1 << 20));
}

#[test]
fn legacy_preimages_are_deleted_on_restart() {
    let mut world = World::new(27, 1);
    let keys = LogKeys { slot: Slot::default(), partition: PARTITION };
    let record = keys.record(keys.key(b'a', Some(1)), Version::default(), "old".into());
    world.nodes.get_mut(&node(1)).unwrap().store.commit(&[Change::Put(record.clone())]).unwrap();
    world.run(Duration::from_secs(1));
    assert_eq!(world.nodes[&node(1)].store.header(record.keyspace, record.slot, &record.key), None);
}

#[test]
fn long_history_of_small_writes_takes_few_chunks() {
    let mut world = forgetful(29);
    world.crash(node(3));
    for n in 0..500 {
        world.insist(put("k0", &n.to_string())).unwrap();
    }
    world.run(Duration::from_secs(1));
    world.restart(node(3));
    world.run(Duration::from_secs(5));
    assert_eq!(stored(&mut world, b"k0"), vec![Some(b"499".to_vec()); 3]);
    assert!(world.chunks < 10, "{} chunks for one key and its history", world.chunks);
}

#[test]
fn snapshot_carries_the_empty_key() {
    let mut world = forgetful(8);
    world.pace.runtime.memory = RequestMemory::new(RequestMemory::DEFAULT_BYTES);
    world.crash(node(3));
    world.insist(put("", "empty")).unwrap();
    for n in 0..100 {
        world.insist(put(&format!("k{n}"), &n.to_string())).unwrap();
    }
    world.run(Duration::from_secs(1));
    world.restart(node(3));
    world.run(Duration::from_secs(5));
    assert_eq!(stored(&mut world, b""), vec![Some(b"empty".to_vec()); 3]);
    assert!(all_hold(&mut world, 100));
}
