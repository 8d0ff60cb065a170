//! Results and cost of anti-entropy sessions over random data.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kvorum_core::{KeyspaceId, NodeId, Record, Slot, Store, ValueType, Version, Writer};
use proptest::prelude::*;

use super::world::{BEGINNING, World, id};
use crate::leaderless::Limits;
use crate::{Message, wire};

fn record(key: &str, at: u64, node: u32, value: Option<Bytes>) -> Record {
    let version = Version {
        hlc: kvorum_core::Hlc::from_wall_ms(BEGINNING + at),
        writer: Writer::new(NodeId::new(node).unwrap(), 1),
    };
    let key = Bytes::copy_from_slice(key.as_bytes());
    let keyspace = KeyspaceId::DEFAULT;
    let slot = Slot::of(&key);
    Record {
        keyspace,
        slot,
        key,
        version,
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value,
    }
}

/// Stores a record unless a newer one is there.
fn hold(world: &mut World, node: NodeId, record: Record) {
    let store = &mut world.node(node).store;
    let held = store.header(record.keyspace, record.slot, &record.key);
    if held.is_none_or(|held| held.header.version < record.version) {
        store.put(record).unwrap();
    }
}

fn version(world: &mut World, node: NodeId, key: &str) -> Option<Version> {
    let slot = Slot::of(key.as_bytes());
    let held = world.node(node).store.header(KeyspaceId::DEFAULT, slot, key.as_bytes());
    held.map(|held| held.header.version)
}

/// Compares two nodes until they are equal, at most `sessions` times. Returns what the messages
/// took that went from one to the other.
fn equalise(world: &mut World, one: NodeId, other: NodeId, sessions: usize) -> usize {
    let mut bytes = 0;
    for _ in 0..sessions {
        world.compare(one, other);
        bytes += run(world);
        world.pass(Duration::from_millis(200));
        bytes += run(world);
    }
    bytes
}

/// Delivers and syncs until nothing moves, and sometimes lets a pause go by.
fn run(world: &mut World) -> usize {
    let mut bytes = 0;
    for _ in 0..200 {
        while let Some(flight) = world.flights.first() {
            bytes += size(&flight.message);
            world.deliver(0);
        }
        for node in world.ids() {
            world.sync(node);
        }
        if world.flights.is_empty() {
            world.pass(Duration::from_millis(5));
        }
    }
    bytes
}

/// What a message takes in an envelope.
fn size(message: &Message) -> usize {
    let mut out = BytesMut::new();
    wire::encode(message, &mut out);
    out.len() + 5
}

#[test]
fn single_difference_in_large_partition_is_cheap() {
    // 256 partitions of a million keys hold four thousand each; here they lie in more slots.
    let one = id(1);
    let other = id(2);
    let mut world = World::new(2, None);
    for n in 0..4000 {
        for node in [one, other] {
            hold(
                &mut world,
                node,
                record(&format!("key{n}"), 1, 1, Some(Bytes::from(vec![7; 100]))),
            );
        }
    }
    world.pass(Duration::from_secs(10));
    hold(&mut world, one, record("key77", 2, 1, Some(Bytes::from(vec![8; 100]))));
    let bytes = equalise(&mut world, one, other, 1);
    assert_eq!(version(&mut world, one, "key77"), version(&mut world, other, "key77"));
    assert!(bytes > 100 && bytes <= 16 << 10, "{bytes} bytes");
}

#[test]
fn sparse_differences_cost_at_most_fourfold() {
    // Buckets are as full as in a cluster of a million keys, where ten thousand differ.
    let one = id(1);
    let other = id(2);
    let mut world = World::new(2, None);
    let mut own = 0;
    let mut key = (0..).map(|n| format!("key{n}"));
    let mut differing = Vec::new();
    for n in 0..2000 {
        let tag = format!("{{{n}}}");
        for at in 0..31 {
            let key = tag.clone() + &key.next().unwrap();
            let value = || Some(Bytes::from(vec![7; 100]));
            let differs = at == 0;
            hold(&mut world, one, record(&key, 1, 1, value()));
            if differs {
                own += key.len() + 100;
                differing.push(key);
            } else {
                hold(&mut world, other, record(&key, 1, 1, value()));
            }
        }
    }
    world.pass(Duration::from_secs(10));
    let bytes = equalise(&mut world, one, other, 12);
    for key in &differing {
        assert!(version(&mut world, other, key).is_some(), "{key}");
    }
    assert!(bytes <= 4 * own, "{bytes} bytes for {own}");
}

#[test]
fn session_steps_scan_bounded_record_count() {
    const KEYS: usize = 6000;
    const MOST: usize = 300;
    let one = id(1);
    let other = id(2);
    let limits = Limits { hints: false, session_records: MOST, ..Limits::SERVER };
    let mut world = World::with_limits(2, limits, None);
    for n in 0..KEYS {
        let record = record(&format!("{{tag}}{n}"), 1, 1, Some(Bytes::from_static(b"value")));
        // Each holds keys that the other one lacks; at the end of the slot one of them holds nothing.
        let holders = [n % 3 != 1, n % 3 != 2 && n < KEYS / 2];
        for (node, _) in [one, other].into_iter().zip(holders).filter(|(_, holds)| *holds) {
            hold(&mut world, node, record.clone());
        }
    }
    world.pass(Duration::from_secs(10));
    world.compare(one, other);
    let mut most = 0;
    for _ in 0..5000 {
        while !world.flights.is_empty() {
            let before = [one, other].map(|node| world.node(node).store.looked);
            world.deliver(0);
            let after = [one, other].map(|node| world.node(node).store.looked);
            most = most.max(after[0] - before[0]).max(after[1] - before[1]);
        }
        world.sync(one);
        world.sync(other);
        world.pass(Duration::from_millis(1));
    }
    for n in (0..KEYS).filter(|n| n % 3 != 1 || *n < KEYS / 2) {
        let key = format!("{{tag}}{n}");
        let held = version(&mut world, one, &key);
        assert!(held.is_some() && held == version(&mut world, other, &key), "{key}");
    }
    // What is sent is read as well, but never more than is on its way at once.
    assert!((MOST / 2..=2 * MOST).contains(&most), "{most} records in one step");
}

#[test]
fn busy_replica_is_retried_later() {
    let one = id(1);
    let other = id(2);
    let mut world = World::new(2, None);
    hold(&mut world, other, record("key", 1, 1, Some(Bytes::from_static(b"value"))));
    world.pass(Duration::from_secs(10));
    world.exhaust(other, Duration::from_secs(2));
    world.compare(one, other);
    run(&mut world);
    assert_eq!(version(&mut world, one, "key"), None);
    world.pass(Duration::from_secs(1));
    run(&mut world);
    assert!(version(&mut world, one, "key").is_some());
}

#[test]
fn lagging_replica_receives_data_from_one_peer() {
    // The first one asks the others for it, the last one is asked by them.
    for lacking in [id(1), id(3)] {
        let mut world = World::new(3, None);
        for node in world.ids().into_iter().filter(|node| *node != lacking) {
            for n in 0..100 {
                let value = Some(Bytes::from(vec![7; 1000]));
                hold(&mut world, node, record(&format!("key{n}"), 1, 2, value));
            }
        }
        world.pass(Duration::from_secs(10));
        for other in world.ids().into_iter().filter(|node| *node != lacking) {
            world.compare(lacking.min(other), lacking.max(other));
        }
        let bytes = run(&mut world) + run(&mut world);
        assert!((100_000..150_000).contains(&bytes), "{bytes} bytes");
        assert!((0..100).all(|n| version(&mut world, lacking, &format!("key{n}")).is_some()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn replicas_converge_to_newest_versions(
        writes in prop::collection::vec((0..40u32, 1..1000u64, 1..=3u32, 0..8u8, any::<bool>()), 0..300),
    ) {
        let mut world = World::new(3, None);
        let mut newest = std::collections::BTreeMap::new();
        for (key, at, writer, holders, deleted) in writes {
            let key = format!("key{key}");
            let value = (!deleted).then(|| Bytes::from(format!("{at}/{writer}")));
            let record = record(&key, at, writer, value);
            for node in (0..3).filter(|node| holders >> node & 1 == 1) {
                let known: &mut Option<Version> = newest.entry(key.clone()).or_default();
                *known = (*known).max(Some(record.version));
                hold(&mut world, id(node + 1), record.clone());
            }
        }
        world.pass(Duration::from_secs(10));
        for (one, other) in [(1, 2), (2, 3), (1, 3), (1, 2)] {
            equalise(&mut world, id(one), id(other), 1);
        }
        for (key, newest) in newest {
            for node in world.ids() {
                prop_assert_eq!(version(&mut world, node, &key), newest);
            }
        }
    }
}
