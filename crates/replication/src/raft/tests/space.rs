//! Deletes, expiry and log retention on replicas that are short of space.

use std::time::Duration;

use kvorum_core::{
    Cursor, Error, Executed, Expiry, Intent, KeyspaceId, NodeId, Op, ScanLimit, Slot, Store, Want,
};

use super::blocking::{block, told};
use super::cluster::{self, Cluster, request};
use super::collections::{command, run};
use super::world::{PARTITION, World};

const SECOND: Duration = Duration::from_secs(1);
const FLUSH: Op = Op::Flush { partition: PARTITION };

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn put(key: &str, bytes: usize, expiry: Expiry) -> Op {
    Op::Put { key: key.to_owned().into(), value: vec![7; bytes].into(), expiry, tag: 0 }
}

/// Three replicas with one key, led by the first.
fn world(seed: u64) -> World {
    let mut world = World::new(seed, 3);
    world.run(SECOND * 4);
    world.insist(put("a", 1, Expiry::Never)).unwrap();
    world.run(SECOND);
    assert_eq!(world.some_leader(), Some(node(1)));
    world
}

fn fill(world: &mut World, ids: &[u32], rejects: Option<Intent>) {
    for id in ids {
        world.nodes.get_mut(&node(*id)).unwrap().store.rejects = rejects;
    }
}

fn keys_after(world: &mut World, seconds: u32) -> [u64; 3] {
    world.run(SECOND * seconds);
    [1, 2, 3].map(|id| world.count(node(id)))
}

#[test]
fn full_majority_rejects_puts_but_allows_removals() {
    for full in [&[2, 3][..], &[1, 2, 3]] {
        let mut world = world(1);
        world.insist(put("b", 1, Expiry::Never)).unwrap();
        world.insist(put("c", 1, Expiry::After(SECOND * 3))).unwrap();
        assert_eq!(keys_after(&mut world, 1), [3; 3]);
        fill(&mut world, full, Some(Intent::Append));
        assert_eq!(keys_after(&mut world, 4), [2; 3]);
        let rejected = world.insist(put("d", 1, Expiry::Never));
        assert_eq!(rejected, Err(Error::DiskFull { executed: Executed::No }));
        world.insist(Op::Delete { key: "a".into() }).unwrap();
        assert_eq!(keys_after(&mut world, 1), [1; 3]);
        world.insist(FLUSH).unwrap();
        fill(&mut world, full, None);
        assert_eq!(keys_after(&mut world, 1), [0; 3]);
        world.insist(put("d", 1, Expiry::Never)).unwrap();
    }
}

/// A collection of each type, with several pages.
fn world_with_collections() -> World {
    let mut world = world(1);
    for n in 1..=40 {
        let element = format!("{n:0200}");
        run(&mut world, &format!("RPUSH l {element}"));
        run(&mut world, &format!("HSET h {n} {element}"));
        run(&mut world, &format!("SADD s {element}"));
        run(&mut world, &format!("ZADD z {n} {element}"));
        run(&mut world, &format!("XADD x {n}-1 f {element}"));
    }
    run(&mut world, "XGROUP CREATE x g 0");
    run(&mut world, "XREADGROUP GROUP g c COUNT 5 STREAMS x >");
    run(&mut world, "SET long 0123456789");
    run(&mut world, "HSET short old a");
    world
}

const SHRINKING: [&str; 13] = [
    "RPOP l",
    "LTRIM l 0 20",
    "LSET l 0 short",
    "ZPOPMIN z",
    "ZREMRANGEBYSCORE z 0 10",
    "SPOP s",
    "HDEL h 7",
    "XACK x g 1-1",
    "XDEL x 9-1",
    "XTRIM x MAXLEN 20",
    "SET long 0",
    "EVAL redis.call('lpop','l',5);redis.call('set','done',5) 0",
    "EVAL redis.call('del','s');redis.call('set','gone',1) 0",
];
const CONSUMING: [&str; 7] = [
    "SET long 1",
    "EXPIRE long 1000",
    "RPOPLPUSH l active",
    "LMOVE l l LEFT RIGHT",
    "XREADGROUP GROUP g c COUNT 5 STREAMS x >",
    "XAUTOCLAIM x g other 0 0",
    "EVAL redis.call('rpoplpush','l','taken');redis.call('set','lock',1) 0",
];

#[test]
fn full_store_admits_only_shrinking_or_consuming_commands() {
    let refusal = Err(Error::DiskFull { executed: Executed::No });
    let smuggle = "EVAL redis.call('rpop','l');redis.call('set','big',string.rep('x',50000)) 0";
    let enqueue = "EVAL redis.call('lpush','l',string.rep('x',2000));redis.call('del','done') 0";
    for full in [&[1][..], &[2, 3], &[1, 2, 3]] {
        let mut world = world_with_collections();
        fill(&mut world, full, Some(Intent::Append));
        world.run(SECOND);
        for line in SHRINKING.into_iter().chain(CONSUMING) {
            let outcome = world.insist(command(line));
            assert!(outcome.is_ok(), "{line} with {full:?} full: {outcome:?}");
        }
        if full.len() == 1 {
            // Another replica takes over, and has room for everything.
            continue;
        }
        // A short field could make the hash smaller, by folding a delta into its page.
        let grow = format!("HSET h new {:02000}", 0);
        for line in [
            "RPUSH l a",
            "HSET short new a",
            &grow,
            "XADD x * f v",
            "APPEND long a",
            smuggle,
            enqueue,
        ] {
            assert_eq!(world.insist(command(line)), refusal, "{line} with {full:?} full");
        }
        let [first, second, third] = keys_after(&mut world, 1);
        assert!(first == second && first == third);
    }
}

#[test]
fn consumers_cannot_use_up_the_reserve_for_deletes() {
    let mut world = world_with_collections();
    fill(&mut world, &[1, 2, 3], Some(Intent::Consume));
    world.run(SECOND);
    let refusal = Err(Error::DiskFull { executed: Executed::No });
    assert_eq!(world.insist(command("RPOPLPUSH l active")), refusal);
    for line in SHRINKING {
        assert!(world.insist(command(line)).is_ok(), "{line}");
    }
}

#[test]
fn write_stuck_on_full_followers_never_blocks_deletes() {
    for seed in 0..20 {
        let mut world = world(seed);
        fill(&mut world, &[2, 3], Some(Intent::Append));
        world.ask(node(1), put("b", 1, Expiry::Never), SECOND);
        world.run(SECOND * 6);
        world.insist(Op::Delete { key: "a".into() }).unwrap();
        assert_eq!(keys_after(&mut world, 1), [0; 3], "seed {seed}");
    }
}

#[test]
fn writes_resume_once_followers_store_dropped_entries() {
    for seed in 0..20 {
        let mut world = world(seed);
        fill(&mut world, &[2, 3], Some(Intent::Append));
        world.ask(node(1), put("b", 1, Expiry::Never), SECOND);
        world.run(SECOND / 4);
        fill(&mut world, &[2, 3], None);
        world.run(SECOND / 2);
        assert_eq!(world.count(node(1)), 2, "seed {seed}");
        let outcome = world.insist(put("c", 1, Expiry::Never));
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn full_follower_avoids_partial_snapshot_and_catches_up() {
    let mut world = world(2);
    fill(&mut world, &[3], Some(Intent::Append));
    world.insist(put("b", 1, Expiry::Never)).unwrap();
    assert_eq!(keys_after(&mut world, 10), [2, 2, 1]);
    fill(&mut world, &[3], None);
    assert_eq!(keys_after(&mut world, 4), [2; 3], "a partial snapshot was installed");
    fill(&mut world, &[3], Some(Intent::Append));
    world.insist(put("c", 1, Expiry::Never)).unwrap();
    world.insist(FLUSH).unwrap();
    assert_eq!(keys_after(&mut world, 8), [0; 3]);
    world.crash(node(2));
    world.insist(FLUSH).unwrap();
}

#[test]
fn full_follower_gets_deletes_from_new_leader() {
    let mut world = world(2);
    fill(&mut world, &[3], Some(Intent::Append));
    world.insist(put("b", 1, Expiry::Never)).unwrap();
    // The next leader has no match index for the follower, which accepts none of its appends.
    world.crash(node(1));
    world.restart(node(1));
    world.insist(FLUSH).unwrap();
    assert_eq!(keys_after(&mut world, 12), [0; 3]);
}

/// Leaves one of the first two replicas alone with the third, which cannot store the second key.
fn world_with_full_survivor(seed: u64, crashed: u32) -> World {
    let mut world = world(seed);
    fill(&mut world, &[3], Some(Intent::Append));
    world.insist(put("b", 1, Expiry::Never)).unwrap();
    world.run(SECOND);
    world.crash(node(crashed));
    world.run(SECOND * 12);
    world
}

#[test]
fn leader_reports_its_only_follower_as_full() {
    for seed in 0..20 {
        for (crashed, leader) in [(1, 2), (2, 1)] {
            let case = format!("seed {seed}, leader {leader}");
            let mut world = world_with_full_survivor(seed, crashed);
            let refusal = Err(Error::DiskFull { executed: Executed::No });
            // A pipeline is refused command by command, so none of them may wait for a tick.
            for _ in 0..5 {
                for op in [put("c", 1, Expiry::Never), Op::Delete { key: "a".into() }] {
                    let ticket = world.ask(node(leader), op, SECOND);
                    world.run(SECOND / 100);
                    assert_eq!(world.answers_to(ticket), [&refusal], "{case}");
                }
            }
            if seed % 2 == 0 {
                world.restart(node(crashed));
            } else {
                fill(&mut world, &[3], None);
            }
            world.run(SECOND * 10);
            assert!(world.insist(put("d", 1, Expiry::Never)).is_ok(), "{case}");
            world.run(SECOND);
            assert_eq!(world.count(node(leader)), 3, "{case}");
        }
    }
}

#[test]
fn deletes_behind_an_entry_that_cannot_commit_are_refused() {
    for seed in 0..20 {
        let mut world = world(seed);
        world.crash(node(2));
        fill(&mut world, &[3], Some(Intent::Append));
        // The leader has no report yet, so it proposes this one.
        world.ask(node(1), put("b", 1, Expiry::Never), SECOND);
        world.run(SECOND * 6);
        let outcome = world.insist(Op::Delete { key: "a".into() });
        assert_eq!(outcome, Err(Error::DiskFull { executed: Executed::No }), "seed {seed}");
        fill(&mut world, &[3], None);
        world.run(SECOND * 2);
        assert!(world.insist(Op::Delete { key: "a".into() }).is_ok(), "seed {seed}");
    }
}

#[test]
fn progress_of_a_minority_does_not_delay_the_refusal() {
    let mut world = World::new(1, 5);
    world.run(SECOND * 4);
    fill(&mut world, &[3], Some(Intent::Append));
    world.insist(put("a", 1, Expiry::Never)).unwrap();
    world.run(SECOND);
    world.crash(node(4));
    world.crash(node(5));
    // The second replica stores each of these, but the third is needed too.
    for _ in 0..12 {
        world.ask(node(1), Op::Delete { key: "a".into() }, SECOND);
        world.run(SECOND);
    }
    let ticket = world.ask(node(1), Op::Delete { key: "a".into() }, SECOND);
    world.run(SECOND / 100);
    assert_eq!(world.answers_to(ticket), [&Err(Error::DiskFull { executed: Executed::No })]);
}

#[test]
fn full_follower_that_keeps_up_commits_deletes() {
    let mut world = world(1);
    world.crash(node(2));
    fill(&mut world, &[3], Some(Intent::Append));
    world.run(SECOND * 12);
    world.insist(Op::Delete { key: "a".into() }).unwrap();
}

#[test]
fn quorum_stall_refuses_blocking_commands() {
    for crashed in [1, 2] {
        let mut world = world(1);
        fill(&mut world, &[3], Some(Intent::Append));
        run(&mut world, "RPUSH jobs a");
        world.run(SECOND);
        world.crash(node(crashed));
        world.run(SECOND * 12);
        let refusal = Err(Error::DiskFull { executed: Executed::No });
        for (_, ticket) in block(&mut world, ["BLPOP jobs 0", "BLPOP empty 0"]) {
            assert_eq!(world.answers_to(ticket), [&refusal], "without node {crashed}");
        }
        world.restart(node(crashed));
        world.run(SECOND * 5);
        assert_eq!(run(&mut world, "LLEN jobs"), "1", "without node {crashed}");
    }
}

/// A leader whose quorum has been stalled for some time.
fn world_stalled_for(time: Duration) -> World {
    let mut world = world(1);
    world.crash(node(2));
    fill(&mut world, &[3], Some(Intent::Append));
    world.ask(node(1), put("b", 1, Expiry::Never), SECOND);
    world.run(time);
    world
}

#[test]
fn quorum_stall_refuses_ended_rounds() {
    // It ends before the leader begins to refuse writes, or after that.
    for start in [SECOND, SECOND * 7 / 2] {
        let mut world = world_stalled_for(start);
        let [(_, ticket)] = block(&mut world, ["BLPOP jobs 0"]);
        assert!(world.answers_to(ticket).is_empty(), "{:?}", world.answers_to(ticket));
        world.run((SECOND * 9 / 2).saturating_sub(start));
        let refusal = Err(Error::DiskFull { executed: Executed::No });
        assert_eq!(world.answers_to(ticket), [&refusal], "from {start:?}");
        fill(&mut world, &[3], None);
        world.run(SECOND * 2);
        assert_eq!(world.answers_to(ticket), [&refusal], "from {start:?}, after the commit");
    }
}

#[test]
fn quorum_stall_keeps_proposed_pops() {
    let mut world = world(1);
    fill(&mut world, &[3], Some(Intent::Append));
    run(&mut world, "RPUSH jobs a");
    world.crash(node(2));
    let [(_, ticket)] = block(&mut world, ["BLPOP jobs 0"]);
    world.run(SECOND * 8);
    assert_eq!(world.insist(FLUSH), Err(Error::DiskFull { executed: Executed::No }));
    world.restart(node(2));
    world.run(SECOND * 2);
    assert_eq!(told(&world, ticket), "[jobs a]");
}

#[test]
fn quorum_stall_keeps_unblocks() {
    let mut world = world_stalled_for(SECOND * 7 / 2);
    let [(client, round)] = block(&mut world, ["BLPOP jobs 0"]);
    world.run(SECOND * 3 / 4);
    assert!(world.answers_to(round).is_empty(), "{:?}", world.answers_to(round));
    let unblock = world.ask(node(1), client.unblock_op(), SECOND * 5);
    world.run(SECOND / 100);
    assert_eq!(world.answers_to(round), [&Err(Error::DiskFull { executed: Executed::No })]);
    fill(&mut world, &[3], None);
    world.run(SECOND * 2);
    assert!(matches!(world.answers_to(unblock)[..], [Ok(_)]), "{:?}", world.answers_to(unblock));
}

/// A move from nodes 1, 2 and 3 to 1, 4 and 5 that is stuck in the joint configuration, because some
/// followers have no room for an entry before its end.
fn stuck_in_joint_configuration(full: &[u32]) -> Cluster {
    let begin_move = || {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        cluster.begin_move(PARTITION, &[1, 4, 5]);
        cluster
    };
    // Runs are deterministic, so a first one tells when the leader applies the joint configuration.
    let mut trial = begin_move();
    let steps = (0..2000).position(|_| {
        trial.step();
        !trial.conf(1).voters_outgoing.is_empty()
    });
    let mut cluster = begin_move();
    for _ in 1..steps.unwrap() {
        cluster.step();
    }
    for id in full {
        cluster.host(*id).store.rejects = Some(Intent::Append);
    }
    cluster.submit(1, PARTITION, request(cluster::put("stuck", "v")), None);
    cluster.run(500);
    assert!(!cluster.conf(1).voters_outgoing.is_empty());
    cluster
}

#[test]
fn each_voter_set_needs_room() {
    for full in [[2, 3], [4, 5]] {
        let mut cluster = stuck_in_joint_configuration(&full);
        let refusal = Err(Error::DiskFull { executed: Executed::No });
        assert_eq!(cluster.write("new", "v"), refusal, "{full:?} full");
        cluster.host(full[0]).store.rejects = None;
        cluster.finish_move(PARTITION);
        assert!(cluster.reads_all("old"), "{full:?} full");
    }
}

#[test]
fn one_stalled_voter_set_keeps_leader() {
    for full in [[2, 3], [4, 5]] {
        let mut cluster = stuck_in_joint_configuration(&full);
        assert!(!cluster.until(|cluster| cluster.leader(PARTITION) != Some(1)), "{full:?} full");
        let outcome = cluster.insist("k0", &request(Op::Delete { key: "k0".into() }), None);
        assert_eq!(outcome, Err(Error::DiskFull { executed: Executed::No }), "{full:?} full");
    }
}

#[test]
fn stalled_joint_quorum_discards_the_entry() {
    let mut cluster = stuck_in_joint_configuration(&[2, 3, 4, 5]);
    cluster.run(8000);
    cluster.insist("k0", &request(Op::Delete { key: "k0".into() }), None).unwrap();
    assert!(!cluster.reads("stuck", "v"));
}

#[test]
fn delete_waits_for_a_new_leaders_snapshot() {
    for seed in 0..20 {
        let mut world = world(seed);
        fill(&mut world, &[3], Some(Intent::Append));
        world.insist(put("b", 1, Expiry::Never)).unwrap();
        world.insist(Op::Delete { key: "b".into() }).unwrap();
        world.run(SECOND / 2);
        world.crash(node(1));
        let outcome = world.insist(Op::Delete { key: "a".into() });
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn delete_waits_for_a_slow_snapshot_although_earlier_ones_failed() {
    let mut world = world(1);
    fill(&mut world, &[3], Some(Intent::Append));
    world.insist(put("b", 1, Expiry::Never)).unwrap();
    assert_eq!(keys_after(&mut world, 10), [2, 2, 1]);
    world.crash(node(3));
    world.insist(Op::Delete { key: "b".into() }).unwrap();
    world.run(SECOND * 20);
    // Other groups hold every permit, so the next snapshot has to wait.
    let pace = &world.pace;
    let pools = [&pace.copies, &pace.repair_copies, &pace.urgent_copies];
    let permits: Vec<_> =
        pools.iter().flat_map(|pool| std::iter::from_fn(|| pool.permit())).collect();
    world.restart(node(3));
    world.run(SECOND);
    world.crash(node(2));
    world.run(SECOND * 8);
    let ticket = world.ask(node(1), Op::Delete { key: "a".into() }, SECOND * 5);
    world.run(SECOND);
    assert!(world.answers_to(ticket).is_empty(), "{:?}", world.answers_to(ticket));
    drop(permits);
    world.run(SECOND * 3);
    assert!(matches!(world.answers_to(ticket)[..], [Ok(_)]), "{:?}", world.answers_to(ticket));
}

#[test]
fn earlier_shortages_do_not_delay_transfer() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    for episode in 0..9 {
        let leader = cluster.leader(PARTITION).unwrap();
        cluster.host(leader).store.rejects = Some(Intent::Value);
        let key = format!("new{episode}");
        let ticket = cluster.submit(leader, PARTITION, request(cluster::put(&key, "v")), None);
        let refused = cluster.answer(ticket);
        assert_eq!(refused, Err(Error::DiskFull { executed: Executed::No }), "episode {episode}");
        cluster.run(1200);
        assert!(cluster.write(&key, "v").is_ok(), "episode {episode}");
        cluster.host(leader).store.rejects = None;
        cluster.run(500);
    }
}

#[test]
fn log_retention_is_bounded_by_bytes_and_space() {
    let retained = |world: &mut World| {
        world.run(SECOND * 2);
        let from = Cursor::start_of(Slot::default());
        let limit = ScanLimit { items: 999, bytes: 1 << 30 };
        let store = &mut world.nodes.get_mut(&node(2)).unwrap().store;
        let page = store.page(KeyspaceId::RAFT, &from, from.slot, b"", limit, Want::Header);
        page.items.iter().filter(|(_, stored)| stored.header.value_len >= 300_000).count()
    };
    let mut world = world(3);
    for _ in 0..20 {
        world.insist(put("a", 300_000, Expiry::Never)).unwrap();
    }
    assert!((3..=4).contains(&retained(&mut world)));
    fill(&mut world, &[2], Some(Intent::Value));
    assert_eq!(retained(&mut world), 0);
}

#[test]
fn sweep_idles_until_expiry_then_removes_promptly() {
    for fails_over in [false, true] {
        let mut world = world(4);
        for tag in 0..6 {
            let puts =
                (0..1000).map(|n| put(&format!("{{{tag}}}{n}"), 1, Expiry::After(SECOND * 20)));
            world.insist(Op::Batch(puts.collect())).unwrap();
        }
        if fails_over {
            world.crash(node(1));
        }
        assert_eq!(keys_after(&mut world, 5)[1], 6001);
        let looked =
            |world: &World| world.nodes.values().map(|node| node.store.looked).sum::<usize>();
        let before = looked(&world);
        world.run(SECOND * 14);
        assert_eq!(looked(&world), before);
        assert_eq!(keys_after(&mut world, 2)[1..], [1, 1]);
    }
}

#[test]
fn mass_expiry_deletes_a_bounded_number_of_keys_per_turn() {
    let mut world = world(4);
    (world.fastest_sync, world.slowest_sync) = (10, 20);
    for batch in 0..10 {
        let puts =
            (0..1000).map(|n| put(&format!("{{t}}{batch}{n}"), 1, Expiry::After(SECOND * 2)));
        world.insist(Op::Batch(puts.collect())).unwrap();
    }
    let until = world.now + SECOND * 5;
    let mut entries = world.last(node(1)).1;
    let first = entries;
    while world.step(until) {
        let last = world.last(node(1)).1;
        assert!(last <= entries + 1, "a turn has proposed several entries");
        entries = last;
    }
    assert_eq!(world.count(node(1)), 1);
    // The first entry may take a whole step, for the expiries that were set before it.
    assert!(entries - first > (10_000 - 2048) / 512, "{} entries", entries - first);
}

#[test]
fn sweep_waits_for_cold_leaves() {
    let mut world = world(4);
    world.insist(put("brief", 1, Expiry::After(SECOND * 2))).unwrap();
    let store = &mut world.nodes.get_mut(&node(1)).unwrap().store;
    store.index_on_disk = true;
    store.evict();
    assert_eq!(keys_after(&mut world, 5), [2; 3]);
    assert_eq!(world.nodes.get_mut(&node(1)).unwrap().store.finish_reads().len(), 1);
    assert_eq!(keys_after(&mut world, 1), [1; 3]);
}

#[test]
fn sweep_looks_at_one_range_of_a_large_slot() {
    let mut world = world(4);
    for batch in 0..20 {
        let puts = (0..1000)
            .map(|n| put(&format!("{{t}}{batch:02}{n:03}"), 1, Expiry::After(SECOND * 90)));
        world.insist(Op::Batch(puts.collect())).unwrap();
    }
    let mut looked_for = |key: &str| {
        let looked = |world: &World| world.nodes[&node(1)].store.looked;
        let before = looked(&world);
        world.insist(put(key, 1, Expiry::After(SECOND))).unwrap();
        assert_eq!(keys_after(&mut world, 8), [20_001; 3]);
        looked(&world) - before
    };
    assert!(looked_for("{t}first") >= 20_000);
    for key in ["{t}", "{t}07500x", "{t}last"] {
        let looked = looked_for(key);
        // The deletion is checked by a second scan, and the range may have outgrown one step.
        assert!(looked <= 4 * 2048, "{looked} records for {key}");
    }
    assert_eq!(keys_after(&mut world, 70), [1; 3]);
}

#[test]
fn sweep_purges_many_expired_fields_promptly() {
    let mut world = world(4);
    for batch in 0..20 {
        let fields: Vec<String> = (0..500).map(|n| format!("f{batch}:{n} v")).collect();
        run(&mut world, &format!("HSETEX h EX 20 FIELDS 500 {}", fields.join(" ")));
    }
    let pages = |world: &World| {
        let records = world.nodes[&node(1)].store.records();
        records.filter(|record| record.keyspace.holds_pages()).count()
    };
    assert!(pages(&world) > 500);
    world.run(SECOND * 23);
    assert_eq!(pages(&world), 0);
}
