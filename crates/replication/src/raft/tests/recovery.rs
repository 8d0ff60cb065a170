//! Forced recovery after the loss of a majority.

use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{
    BatchOp, BatchOpKind, Change, Cursor, Hlc, KeyspaceId, Op, PartitionId, Record, Reply, SLOTS,
    ScanLimit, Slot, Store, Version, Want, WriteBatch, Writer,
};
use raft::eraftpb::Entry;

use super::cluster::{Cluster, catches, put, request};
use super::collections::{command, text};
use super::world::{KEYSPACE, PARTITION, WALL_MS};
use crate::Group;
use crate::raft::Mutation;
use crate::raft::log::{Log, LogKeys, Payload, State};

/// Only node 3 is left. It does not know that its last entry is committed.
fn survivor(mutation: Option<Mutation>) -> Cluster {
    let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
    cluster.crash(1);
    cluster.crash(2);
    cluster
}

#[test]
fn survivor_keeps_whole_log_across_crashes() {
    for ms in [0, 5, 10, 15, 30, 200, 300, 400, 500, 600] {
        let mut cluster = survivor(None);
        cluster.force(PARTITION, &[3, 4, 5]);
        cluster.run(ms);
        cluster.crash(3);
        cluster.start(3);
        cluster.finish_move(PARTITION);
        cluster.crash(3);
        assert!(cluster.reads_all("old"), "{ms} ms");
    }
}

#[test]
fn configuration_entries_from_before_the_recovery_are_void() {
    for ms in (0..700).step_by(15) {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        cluster.begin_move(PARTITION, &[1, 2, 4]);
        cluster.run(ms);
        for id in [1, 2, 4] {
            cluster.crash(id);
        }
        cluster.force(PARTITION, &[3]);
        cluster.finish_move(PARTITION);
        assert!(cluster.reads("k19", "old"), "{ms} ms");
    }
}

#[test]
fn rebuilding_replica_recovers_store_with_monotonic_versions() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.run(1000);
    let mut image = cluster.host(3).store.clone();
    let slot = Slot::of(b"k0");
    let ahead = Hlc::from_wall_ms(WALL_MS + 100_000);
    let mut header = image.header(KEYSPACE, slot, b"k0").unwrap().header;
    header.version.hlc = ahead;
    image
        .commit(&[Change::Put(Record::with_header(
            KEYSPACE,
            slot,
            "k0".into(),
            &header,
            "old".into(),
        ))])
        .unwrap();
    cluster.restore(3, image);
    for id in [1, 2] {
        cluster.restore(id, MemoryStore::default());
    }
    cluster.run(1000);
    assert_eq!(
        [1, 3].map(|id| cluster.hosts[&id].groups[&PARTITION].progress().last),
        [(0, 0), (1, 21)]
    );
    cluster.force(PARTITION, &[3, 1, 2]);
    cluster.finish_move(PARTITION);
    cluster.crash(3);
    assert!(cluster.reads_all("old"));
    assert!(
        matches!(cluster.write("k0", "new"), Ok(Reply::Written { version, .. }) if version.hlc > ahead)
    );
}

/// The node that the test keeps has acknowledged `k0 = new`, and lost the record that applied it.
fn with_unapplied_write(members: &[u32]) -> (Cluster, u32) {
    let mut cluster = Cluster::filled(members, None);
    cluster.run(1000);
    let leader = cluster.leader(PARTITION).unwrap();
    let ticket = cluster.submit(leader, PARTITION, request(put("k0", "new")), None);
    cluster.step();
    let mut image = cluster.host(leader).store.clone();
    image.sync();
    cluster.answer(ticket).unwrap();
    cluster.restore(leader, image);
    (cluster, leader)
}

#[test]
fn rebuilding_survivor_keeps_unapplied_entries() {
    for members in [&[1][..], &[1, 2, 3]] {
        for rebuilds in 0..2 {
            let (mut cluster, survivor) = with_unapplied_write(members);
            members.iter().filter(|id| **id != survivor).for_each(|id| cluster.crash(*id));
            cluster.run(1000);
            for _ in 0..rebuilds {
                let image = cluster.host(survivor).store.clone();
                cluster.restore(survivor, image);
                cluster.run(1000);
            }
            cluster.force(PARTITION, &[survivor]);
            cluster.finish_move(PARTITION);
            assert!(cluster.reads("k0", "new"), "{members:?}, {rebuilds}");
            cluster.crash(survivor);
            cluster.start(survivor);
            assert!(cluster.reads("k0", "new") && cluster.reads("k19", "old"));
        }
    }
}

#[test]
fn survivor_keeps_unapplied_entries_behind_log_gap() {
    let (mut cluster, survivor) = with_unapplied_write(&[1]);
    let keys = LogKeys::new(PARTITION, &Slot::ALL);
    let store = &mut cluster.host(survivor).store;
    let applied = Log::load_state(keys, store).unwrap().unwrap().applied;
    store.commit(&[keys.remove(applied, applied + 1)]).unwrap();
    store.sync();
    cluster.run(1000);
    cluster.force(PARTITION, &[survivor]);
    cluster.finish_move(PARTITION);
    assert!(cluster.reads("k0", "new") && cluster.reads("k19", "old"));
}

#[test]
fn survivor_keeps_entries_without_state_record() {
    for is_unreadable in [false, true] {
        let (mut cluster, survivor) = with_unapplied_write(&[1]);
        let keys = LogKeys::new(PARTITION, &Slot::ALL);
        let store = &mut cluster.host(survivor).store;
        if is_unreadable {
            store.corrupt_raft(|key| key.starts_with(&keys.key(b's', None)));
        } else {
            store.commit(&[keys.remove_kind(b's')]).unwrap();
            store.sync();
        }
        cluster.run(1000);
        cluster.force(PARTITION, &[survivor]);
        cluster.finish_move(PARTITION);
        assert!(cluster.reads("k0", "new") && cluster.reads("k19", "old"), "{is_unreadable}");
    }
}

#[test]
fn survivor_that_applied_nothing_keeps_entries() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.crash(3);
    let keys = LogKeys::new(PARTITION, &Slot::ALL);
    let mut image = MemoryStore::default();
    let mut log = Log::load(keys, State::default(), &mut image).unwrap();
    let version = Version { hlc: Hlc::from_wall_ms(WALL_MS), writer: Writer(0) };
    let header = keys.record("k0".into(), version, "new".into()).header();
    let kind = BatchOpKind::Put { key: b"k0", header, value: b"new" };
    let batch = [BatchOp { keyspace: KEYSPACE, slot: Slot::of(b"k0"), kind }].into_iter().collect();
    let data = [&Payload::without_effects(version.hlc)[..], WriteBatch::bytes(&batch)].concat();
    let mut changes = Vec::new();
    log.raise_term(1, &mut changes);
    log.append(&[Entry { term: 1, index: 1, data: data.into(), ..Entry::default() }], &mut changes);
    image.commit(&changes).unwrap();
    image.sync();

    cluster.crash(1);
    cluster.crash(2);
    cluster.restore(3, image);
    cluster.run(1000);
    assert_eq!(cluster.hosts[&3].groups[&PARTITION].progress().last, (1, 1));
    cluster.force(PARTITION, &[3]);
    cluster.finish_move(PARTITION);
    assert!(cluster.reads("k0", "new"));
}

#[test]
fn replayed_flush_keeps_keys_newer_than_log() {
    // Keys of one slot, so that older and newer ones alternate in it.
    let key = |n: usize| format!("{{tag}}{n:04}");
    for retains in [false, true] {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        let pairs: Vec<_> = (0..2500).map(|n| format!("{} old", key(n))).collect();
        for pairs in pairs.chunks(100) {
            run(&mut cluster, &format!("MSET {}", pairs.join(" ")));
        }
        cluster.run(1000);
        // Node 3 does not learn that this entry is committed.
        cluster.insist("", &request(Op::Flush { partition: PARTITION }), None).unwrap();
        cluster.crash(3);
        let newer = [key(0), key(7), key(8), key(1500), "k5".to_owned()];
        for key in &newer {
            cluster.write(key, "new").unwrap();
        }
        cluster.run(1000);

        // A snapshot has copied these keys.
        let mut image = cluster.host(3).store.clone();
        for record in records(&mut cluster.host(1).store, KEYSPACE) {
            image.commit(&[Change::Put(record)]).unwrap();
        }
        image.sync();
        cluster.crash(1);
        cluster.crash(2);
        cluster.restore(3, image);
        if retains {
            cluster.run(1000);
        }
        cluster.force(PARTITION, &[3]);
        cluster.finish_move(PARTITION);

        assert!(newer.iter().all(|key| cluster.reads(key, "new")), "{retains}");
        assert_eq!(records(&mut cluster.host(3).store, KEYSPACE).len(), newer.len(), "{retains}");
    }
}

#[test]
fn retained_entries_count_in_choice_of_survivor() {
    let (mut cluster, holder) = with_unapplied_write(&[1, 2, 3]);
    let keys = LogKeys::new(PARTITION, &Slot::ALL);
    let applied = Log::load_state(keys, &mut cluster.host(holder).store).unwrap().unwrap().applied;
    (1..=3).filter(|id| *id != holder).for_each(|id| cluster.crash(id));
    cluster.run(1000);
    assert_eq!(cluster.hosts[&holder].groups[&PARTITION].progress().last.1, applied + 1);
}

#[test]
fn snapshot_removes_entries_of_replaced_replica() {
    let (mut cluster, rebuilt) = with_unapplied_write(&[1, 2, 3]);
    cluster.fill("newer");
    assert!(cluster.until(|cluster| cluster.voters() == [1, 2, 3]));
    cluster.run(1000);
    // A log with leftover entries would count as corrupt when it is read again.
    cluster.crash(rebuilt);
    cluster.start(rebuilt);
    cluster.run(1000);
    assert_eq!(cluster.voters(), [1, 2, 3]);
    assert!(cluster.reads_all("newer"));
}

#[test]
fn rebuilt_survivor_keeps_acknowledged_writes() {
    let mut cluster = survivor(None);
    cluster.force(PARTITION, &[3]);
    cluster.fill("new");
    cluster.crash(3);
    let image = cluster.host(3).store.clone();
    cluster.restore(3, image);
    assert!(cluster.reads_all("new"));
}

#[test]
fn wiped_survivor_does_not_start_empty_group() {
    for target in [&[3][..], &[3, 4, 5]] {
        catches(Mutation::ForceAgain, |mutation| {
            let mut cluster = survivor(mutation);
            cluster.force(PARTITION, target);
            assert!(cluster.until(|cluster| cluster.is_done(PARTITION)));
            if target == [3] {
                cluster.finish_move(PARTITION);
            }
            cluster.restore(3, MemoryStore::default());
            cluster.run(3000);
            if target == [3] {
                cluster.leader(PARTITION).is_none()
            } else {
                cluster.reads_all("old")
                    && cluster.hosts[&3].store.header(KEYSPACE, Slot::of(b"k0"), b"k0").is_some()
            }
        });
    }
}

#[test]
fn old_members_do_not_disturb_the_recovered_group() {
    catches(Mutation::ForceWithOldId, |mutation| {
        let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
        cluster.isolated.extend([1, 2]);
        cluster.stale.extend([1, 2]);
        cluster.force(PARTITION, &[3]);
        cluster.finish_move(PARTITION);
        cluster.fill("new");
        for _ in 0..4 {
            for id in [1, 2] {
                cluster.crash(id);
                cluster.start(id);
            }
            cluster.run(1000);
        }
        cluster.isolated.clear();
        cluster.run(3000);
        cluster.reads_all("new")
    });
}

#[test]
fn children_recover_at_any_point_of_their_split() {
    for (ms, keeps_parent) in
        [0, 5, 15, 30, 100].into_iter().flat_map(|ms| [(ms, true), (ms, false)])
    {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        cluster.run(500);
        cluster.split();
        cluster.run(ms);
        cluster.crash(1);
        cluster.crash(2);
        if keeps_parent {
            cluster.force(PARTITION, &[3]);
        } else {
            cluster.drop_parent();
        }
        for number in 0..2 {
            cluster.force(PartitionId { placement: 1, number }, &[3]);
        }
        assert!(cluster.reads_all("old"), "{ms} ms, {keeps_parent}");
        cluster.fill("new");
    }
}

fn run(cluster: &mut Cluster, line: &str) -> String {
    text(&cluster.insist("", &request(command(line)), None))
}

fn words(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|n| format!("element-{n:04}")).collect::<Vec<_>>().join(" ")
}

fn pages(store: &mut MemoryStore) -> Vec<Record> {
    records(store, KEYSPACE.pages())
}

fn records(store: &mut MemoryStore, keyspace: KeyspaceId) -> Vec<Record> {
    let last = Slot::new(SLOTS - 1).unwrap();
    let limit = ScanLimit { items: usize::MAX, bytes: usize::MAX };
    let from = Cursor::start_of(Slot::default());
    let page = store.page(keyspace, &from, last, b"", limit, Want::Value);
    page.items.into_iter().map(|(record, _)| record).collect()
}

#[test]
fn an_interrupted_snapshot_leaves_no_torn_collection() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    let large = "x".repeat(200);
    run(&mut cluster, &format!("RPUSH list {} {large}", words(0..300)));
    run(&mut cluster, &format!("HSET hash {} {large} {large}", words(0..400)));
    run(&mut cluster, &format!("XADD stream 1-1 field {large}"));
    run(&mut cluster, &format!("ZADD zset 1 {large} 2 b"));
    cluster.run(1000);
    let untouched = pages(&mut cluster.host(3).store);
    run(&mut cluster, &format!("RPUSH queue {}", words(0..300)));
    run(&mut cluster, &format!("SADD set {}", words(0..300)));
    run(&mut cluster, &format!("RPUSH deleted {}", words(0..300)));
    cluster.run(1000);
    let old = pages(&mut cluster.host(3).store);
    run(&mut cluster, &format!("RPUSH queue {}", words(300..600)));
    run(&mut cluster, "LPOP queue 300");
    run(&mut cluster, &format!("SADD set {}", words(300..320)));
    run(&mut cluster, "DEL deleted");
    cluster.run(3000);

    // A snapshot copies the metadata before the pages.
    let mut image = cluster.host(3).store.clone();
    let last = Slot::new(SLOTS - 1).unwrap();
    let clear = Change::Clear { keyspace: KEYSPACE.pages(), first: Slot::default(), last };
    let changes: Vec<_> = [clear].into_iter().chain(old.into_iter().map(Change::Put)).collect();
    for change in changes {
        image.commit(&[change]).unwrap();
    }
    image.sync();
    cluster.crash(1);
    cluster.crash(2);
    cluster.restore(3, image);
    cluster.force(PARTITION, &[3]);
    cluster.finish_move(PARTITION);

    let torn = ["LRANGE queue 0 0", "SCARD set"].map(|line| run(&mut cluster, line));
    assert_eq!(torn, ["[]", "0"]);
    let intact = ["LLEN list", "HLEN hash", "XLEN stream", "ZCARD zset"];
    assert_eq!(intact.map(|line| run(&mut cluster, line)), ["301", "201", "1", "2"]);
    assert_eq!(pages(&mut cluster.host(3).store), untouched);
}

#[test]
fn incomplete_survivor_applies_log_before_salvage() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    run(&mut cluster, &format!("RPUSH kept {}", words(0..300)));
    cluster.run(1000);
    let kept = pages(&mut cluster.host(3).store);
    run(&mut cluster, &format!("RPUSH torn {}", words(0..300)));
    cluster.run(1000);
    let mut lost = pages(&mut cluster.host(3).store);
    lost.retain(|page| !kept.contains(page));
    // Node 3 does not learn that this entry is committed.
    run(&mut cluster, "EVAL redis.call('rpush','kept','z');redis.call('rpush','torn','z') 0");
    (1..=3).for_each(|id| cluster.crash(id));

    let mut image = cluster.host(3).store.clone();
    image.commit(&[Change::remove(KEYSPACE.pages(), lost[0].slot, lost[0].key.clone())]).unwrap();
    image.sync();
    cluster.restore(3, image);
    cluster.force(PARTITION, &[3]);
    cluster.finish_move(PARTITION);

    assert_eq!(run(&mut cluster, "LINDEX kept 300"), "z");
    assert_eq!(run(&mut cluster, "LLEN torn"), "0");
}

#[test]
fn a_lost_entry_leaves_no_torn_collection() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.run(1000);
    // Both entries reach node 3 before it learns that the first is committed.
    let first = request(command(&format!("RPUSH list {}", words(0..300))));
    let leader = cluster.leader(PARTITION).unwrap();
    let (_, index) = cluster.hosts[&3].groups[&PARTITION].progress().last;
    cluster.submit(leader, PARTITION, first, None);
    cluster.step();
    cluster.submit(leader, PARTITION, request(command("RPUSH list z")), None);
    assert!(
        cluster
            .until(|cluster| cluster.hosts[&3].groups[&PARTITION].progress().last.1 == index + 2)
    );
    cluster.host(3).store.sync();
    (1..=3).for_each(|id| cluster.crash(id));
    cluster.host(3).store.corrupt_raft(|key| key.ends_with(&(index + 1).to_be_bytes()));
    cluster.start(3);
    cluster.force(PARTITION, &[3]);
    cluster.finish_move(PARTITION);

    assert_eq!(run(&mut cluster, "LLEN list"), "0");
    assert!(cluster.reads_all("old"));
}

#[test]
fn salvage_keeps_collection_newer_than_log() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    run(&mut cluster, &format!("RPUSH queue {}", words(0..300)));
    cluster.run(1000);
    // Node 3 does not learn that this entry is committed.
    run(&mut cluster, "RPUSH queue z");
    cluster.crash(3);
    run(&mut cluster, "LPOP queue 200");
    cluster.run(1000);

    // A snapshot has copied the whole queue.
    let mut image = cluster.host(3).store.clone();
    let slot = Slot::of(b"queue");
    let source = &mut cluster.host(1).store;
    let (stored, value) = source.value(KEYSPACE, slot, b"queue").unwrap().unwrap();
    let metadata = Record::with_header(KEYSPACE, slot, "queue".into(), &stored.header, value);
    image.commit(&[Change::Clear { keyspace: KEYSPACE.pages(), first: slot, last: slot }]).unwrap();
    for record in pages(source).into_iter().chain([metadata]) {
        image.commit(&[Change::Put(record)]).unwrap();
    }
    image.sync();
    cluster.crash(1);
    cluster.crash(2);
    cluster.restore(3, image);
    cluster.force(PARTITION, &[3]);
    cluster.finish_move(PARTITION);

    assert_eq!(run(&mut cluster, "LLEN queue"), "101");
}

#[test]
fn survivor_reports_log_while_awaiting_cluster_time() {
    let mut cluster = survivor(None);
    let last = |cluster: &Cluster| cluster.hosts[&3].groups[&PARTITION].progress().last;
    let before = last(&cluster);
    cluster.clock_synchronized = false;
    cluster.force(PARTITION, &[3]);
    cluster.run(1000);
    assert!(before.1 > 0);
    assert_eq!(last(&cluster), before);
}
