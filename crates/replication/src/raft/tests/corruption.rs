//! Corrupt values, entries and state: repaired from any intact copy, at the cost of no vote.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{
    Action, Consistency, Cursor, Error, Executed, Expiry, KeyspaceId, NodeId, Op, Outcome, Reply,
    RequestId, ScanLimit, Slot, Step, Txn, Want,
};

use super::world::{KEYSPACE, PARTITION, World, stored};
use crate::raft::Mutation;
use crate::{Event, Input};

const SECOND: Duration = Duration::from_secs(1);
const KEY: Bytes = Bytes::from_static(b"key");
const GET: Op = Op::Get { key: KEY, want: Want::Value };
const CORRUPT: Outcome<Option<Bytes>> = Err(Error::Corrupt { executed: Executed::No });

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn store(world: &mut World, id: u32) -> &mut MemoryStore {
    &mut world.nodes.get_mut(&node(id)).unwrap().store
}

fn put(key: &'static str, value: &'static str) -> Op {
    Op::Put { key: key.into(), value: value.into(), expiry: Expiry::Never, tag: 0 }
}

fn append() -> Op {
    Op::Txn(Txn::always(Step::new(KEY, Action::Append("+".into()))))
}

fn get(world: &mut World) -> Outcome<Option<Bytes>> {
    world.insist(GET).map(|reply| match reply {
        Reply::Found(item) => Some(item.value),
        _ => None,
    })
}

fn serves(world: &mut World, value: &'static str) -> bool {
    get(world) == Ok(Some(value.into())) && world.given_up.is_empty()
}

/// Node 1 leads, and all replicas hold "old". With `compacts`, a lagging one needs a snapshot.
fn group(mutation: Option<Mutation>, compacts: bool) -> World {
    let mut world = World::without_rule(1, 3, mutation);
    if compacts {
        (world.limits.kept_log_bytes, world.limits.lagging_log_bytes) = (0, 0);
        world.limits.least_dropped = 1;
        world.crash_all();
    }
    world.insist(put("key", "old")).unwrap();
    world.run(3 * SECOND);
    assert_eq!(world.some_leader(), Some(node(1)));
    world
}

fn damage(world: &mut World, ids: &[u32]) {
    for &id in ids {
        assert!(store(world, id).corrupt(KEYSPACE, &KEY));
    }
}

fn damage_last_entry(world: &mut World, id: u32) {
    let (_, index) = world.last(node(id));
    store(world, id).corrupt_raft(|key| key[4] == b'e' && key.ends_with(&index.to_be_bytes()));
}

fn report_log(world: &mut World, id: u32) {
    world.turn(node(id), vec![Input::Corrupt(KeyspaceId::RAFT, Slot::default())]);
}

/// The scenario passes, and fails under the mutation.
fn proves(mutation: Mutation, scenario: impl Fn(Option<Mutation>) -> bool) {
    assert!(scenario(None));
    assert!(!scenario(Some(mutation)), "{mutation:?} is not noticed");
}

#[test]
fn all_requests_wait_for_last_intact_copy() {
    let scan = Op::Scan {
        partition: PARTITION,
        from: Cursor::start_of(Slot::default()),
        prefix: Bytes::new(),
        limit: ScanLimit { items: 10, bytes: 1000 },
        want: Want::Value,
    };
    let read = Op::Txn(Txn::always(Step::read(KEY)));
    let ops =
        [GET, scan, read, Op::Batch([GET].into()), append(), Op::Batch([GET, append()].into())];
    let follower = (2, Some(Consistency::Stale { max_ms: 100 }), GET);
    for (id, level, op) in ops.map(|op| (1, None, op)).into_iter().chain([follower]) {
        proves(Mutation::FetchNoValues, |mutation| {
            let mut world = group(mutation, false);
            damage(&mut world, &[1, 2]);
            let ticket = world.ask_at(level, node(id), op.clone(), SECOND);
            world.run(SECOND / 10);
            matches!(world.answers_to(ticket)[..], [Ok(_)])
                && serves(&mut world, if op.is_write() { "old+" } else { "old" })
        });
    }
}

#[test]
fn scrub_finding_repaired_once_intact_replica_returns() {
    let mut world = group(None, false);
    world.crash(node(3));
    damage(&mut world, &[1, 2]);
    world.turn(node(2), vec![Input::Corrupt(KEYSPACE, Slot::of(&KEY))]);
    let ticket = world.ask(node(1), GET, SECOND);
    world.run(5 * SECOND);
    assert!(matches!(
        world.answers_to(ticket)[..],
        [Err(Error::Timeout { executed: Executed::No, .. })]
    ));
    world.restart(node(3));
    world.run(5 * SECOND);
    assert_eq!(stored(&mut world, &KEY), vec![Some(b"old".to_vec()); 3]);
}

#[test]
fn lost_value_fails_fast_until_overwritten_or_deleted() {
    for (op, after) in [(put("key", "new"), Some("new".into())), (Op::Delete { key: KEY }, None)] {
        let mut world = group(None, false);
        damage(&mut world, &[1, 2, 3]);
        let start = world.now;
        assert_eq!(get(&mut world), CORRUPT);
        assert_eq!(world.insist(append()).err(), CORRUPT.err());
        assert!(world.now < start + SECOND / 10);
        world.insist(op).unwrap();
        assert_eq!(get(&mut world), Ok(after));
    }
}

#[test]
fn snapshot_carries_lost_value_over_older_version() {
    for mutation in [Mutation::RepairWithAnyVersion, Mutation::OmitLostValues] {
        proves(mutation, |mutation| {
            let mut world = group(mutation, true);
            world.crash(node(3));
            world.insist(put("key", "new")).unwrap();
            world.run(2 * SECOND);
            damage(&mut world, &[1, 2]);
            world.restart(node(3));
            let answer = get(&mut world);
            world.run(2 * SECOND);
            answer == CORRUPT && store(&mut world, 3).corrupt_records() == 1
        });
    }
}

#[test]
fn snapshot_preserves_last_intact_copy_in_log() {
    proves(Mutation::EraseIntactValues, |mutation| {
        let mut world = group(mutation, true);
        world.crash(node(2));
        world.insist(put("key", "new")).unwrap();
        // It has acknowledged the entry, and not heard of its commit.
        world.crash(node(3));
        world.restart(node(2));
        world.insist(put("other", "value")).unwrap();
        world.run(2 * SECOND);
        damage(&mut world, &[1, 2]);
        world.restart(node(3));
        world.run(5 * SECOND);
        get(&mut world) == Ok(Some("new".into()))
    });
}

#[test]
fn snapshot_preserves_last_intact_copy() {
    proves(Mutation::EraseIntactValues, |mutation| {
        let mut world = group(mutation, true);
        world.crash(node(3));
        world.insist(put("other", "value")).unwrap();
        world.run(2 * SECOND);
        damage(&mut world, &[1, 2]);
        world.restart(node(3));
        world.run(3 * SECOND);
        assert_eq!(world.count(node(3)), 2);
        serves(&mut world, "old")
    });
}

#[test]
fn corrupt_applied_entries_and_state_cost_no_vote() {
    for restarts in [false, true] {
        let mut world = group(None, false);
        for id in 1..=3 {
            store(&mut world, id)
                .corrupt_raft(|key| matches!(key[4..], [b'e', ..] | [b'h' | b's']));
        }
        if restarts {
            world.crash_all();
        }
        (1..=3).for_each(|id| report_log(&mut world, id));
        world.run(SECOND);
        assert!((1..=3).all(|id| store(&mut world, id).corrupt_records() == 0));
        assert!(serves(&mut world, "old"));
    }
}

#[test]
fn corrupt_entry_or_dropped_tail_counts_as_committed() {
    for rule in [Mutation::SkipDamagedEntries, Mutation::TrustTail] {
        proves(rule, |mutation| {
            let mut world = group(mutation, false);
            world.crash(node(3));
            let before = store(&mut world, 2).durable();
            world.insist(put("key", "new")).unwrap();
            world.crash(node(2));
            world.crash(node(1));
            match rule {
                Mutation::TrustTail => store(&mut world, 2).drop_tail(before),
                _ => damage_last_entry(&mut world, 2),
            }
            world.restart(node(2));
            world.restart(node(3));
            world.run(5 * SECOND);
            world.restart(node(1));
            serves(&mut world, "new")
        });
    }
}

#[test]
fn torn_tails_everywhere_recover_even_with_node_down() {
    for (returning, wait) in [(3, 3), (2, 13)] {
        let mut world = group(None, false);
        (1..=3).for_each(|id| world.crash(node(id)));
        for id in 1..=returning {
            let durable = store(&mut world, id).durable();
            store(&mut world, id).drop_tail(durable);
            world.restart(node(id));
        }
        world.run(wait * SECOND);
        assert!(world.some_leader().is_some() && serves(&mut world, "old"));
    }
}

#[test]
fn corrupt_entry_repaired_by_fetch_or_snapshot() {
    for (compacts, event) in [(false, Event::Repaired), (true, Event::SnapshotReceived)] {
        let mut world = group(None, compacts);
        world.insist(put("key", "new")).unwrap();
        world.run(SECOND / 100);
        world.crash(node(2));
        damage_last_entry(&mut world, 2);
        world.run(2 * SECOND);
        let before = world.counted(event);
        world.restart(node(2));
        world.run(5 * SECOND);
        assert_eq!(world.counted(event), before + 1);
        assert_eq!(stored(&mut world, &KEY), vec![Some(b"new".to_vec()); 3]);
        assert_eq!(world.given_up, []);
    }
}

#[test]
fn corrupt_longest_log_does_not_block_election() {
    for diverges in [false, true] {
        let mut world = group(None, true);
        world.insist(put("key", "new")).unwrap();
        world.run(SECOND / 100);
        world.crash(node(2));
        damage_last_entry(&mut world, 2);
        // The others compact that entry, so only a snapshot can repair node 2.
        world.run(2 * SECOND);
        if diverges {
            world.transfer_leadership(node(1), node(3));
            world.run(SECOND / 10);
            world.crash(node(1));
            world.ask(node(3), put("key", "uncommitted"), SECOND);
            world.run(SECOND / 10);
        }
        let lagging = world.last(node(3));
        world.crash(node(3));
        world.restart(node(2));
        if diverges {
            world.restart(node(1));
        }
        world.insist(put("other", "acknowledged")).unwrap();
        assert!(world.last(node(2)) > lagging);
        assert_eq!(world.counted(Event::SnapshotReceived), 0);
        world.crash(node(1));
        world.restart(node(3));
        world.run(5 * SECOND);
        assert!(serves(&mut world, "new"), "diverges: {diverges}");
        let other = world.insist(Op::Get { key: "other".into(), want: Want::Value });
        assert!(matches!(other, Ok(Reply::Found(item)) if item.value == "acknowledged"));
    }
}

#[test]
fn leader_overwrites_corrupt_uncommitted_entry() {
    let mut world = group(None, false);
    (2..=3).for_each(|id| world.crash(node(id)));
    world.ask(node(1), put("key", "new"), SECOND);
    world.run(SECOND / 10);
    damage_last_entry(&mut world, 1);
    world.crash_all();
    world.run(5 * SECOND);
    assert!(serves(&mut world, "old") && !world.is_rebuilding(node(1)));
}

#[test]
fn new_leader_awaits_repair_of_cached_replies() {
    let mut world = group(None, false);
    let id = RequestId { seq: 1, ..RequestId::default() };
    let first = world.ask_as(node(1), append(), id, SECOND);
    world.run(SECOND);
    store(&mut world, 2).corrupt_raft(|key| key[4] == b'd');
    world.transfer_leadership(node(1), node(2));
    world.run(SECOND / 20);
    let retry = world.ask_as(node(2), append(), id, SECOND);
    report_log(&mut world, 2);
    world.run(SECOND);
    assert_eq!(world.answers_to(retry), world.answers_to(first));
    assert!(serves(&mut world, "old+"));
}
