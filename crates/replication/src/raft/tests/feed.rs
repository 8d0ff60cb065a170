//! The change feed. The key `b` belongs to the first half of the slots, and `a` to the second.

use std::time::Duration;

use kvorum_core::{
    Error, EventKind, Executed, Expiry, FeedCursor, FeedPage, FeedRead, Hlc, Intent, KeyEvent, Op,
    Outcome, Reply, Slot, Store,
};

use super::cluster::{Cluster, catches, put, request};
use super::world::{KEYSPACE, PARTITION};
use crate::raft::Mutation;

fn read(cluster: &mut Cluster, read: FeedRead) -> Outcome<FeedPage> {
    let key = (0..).map(|n| n.to_string()).find(|key| {
        let partition = |slot| cluster.layout.partition_of(KEYSPACE, slot);
        partition(Slot::of(key.as_bytes())) == partition(read.slot)
    });
    match cluster.insist(&key.unwrap(), &request(Op::Feed(read)), None)? {
        Reply::Feed(page) => Ok(*page),
        other => panic!("{other:?}"),
    }
}

fn head(cluster: &mut Cluster) -> FeedCursor {
    FeedCursor::new(&Slot::ALL, read(cluster, FeedRead::head(Slot::default())).unwrap().through)
}

/// Reads until the cursor stops moving.
fn follow(cluster: &mut Cluster, cursor: &mut FeedCursor) -> Outcome<Vec<KeyEvent>> {
    let mut events = Vec::new();
    loop {
        let before = cursor.clone();
        for (slots, position) in before.ranges() {
            let ask = |slot| FeedRead::after(slot, position, Duration::ZERO);
            let mut page = read(cluster, ask(*slots.start()))?;
            if page.redirect {
                page = read(cluster, ask(*page.slots.start()))?;
            }
            let common = *slots.start()..=*slots.end().min(page.slots.end());
            let all = page.entries.iter().flat_map(|entry| entry.events());
            events.extend(all.filter(|event| common.contains(&event.slot)));
            cursor.advance(&common, page.through);
        }
        if *cursor == before {
            return Ok(events);
        }
    }
}

fn lines(events: &[KeyEvent]) -> Vec<String> {
    let line = |KeyEvent { key, kind, .. }: &KeyEvent| match kind {
        EventKind::Put { value, .. } => format!("{}={}", key.escape_ascii(), value.escape_ascii()),
        EventKind::Delete => format!("del {}", key.escape_ascii()),
        EventKind::Expire => format!("expired {}", key.escape_ascii()),
        EventKind::Flush { .. } => "flush".to_owned(),
    };
    events.iter().map(line).collect()
}

fn yields(cluster: &mut Cluster, cursor: &FeedCursor, expected: &[&str]) -> bool {
    follow(cluster, &mut cursor.clone()).is_ok_and(|events| lines(&events) == expected)
}

fn put_for(key: &'static str, ms: u64) -> Op {
    let expiry = Expiry::After(Duration::from_millis(ms));
    Op::Put { key: key.into(), value: "t".into(), expiry, tag: 0 }
}

#[test]
fn history_of_no_bytes_is_never_written() {
    let mut cluster = Cluster::new(&[1, 2, 3], None);
    cluster.limits.history_bytes = 0;
    cluster.fill("v");
    let mut cursor = head(&mut cluster);
    cluster.write("a", "1").unwrap();
    for host in cluster.hosts.values() {
        assert!(!host.store.records().any(|record| record.keyspace.holds_history()));
    }
    assert_eq!(follow(&mut cluster, &mut cursor), Err(Error::Compacted));
}

#[test]
fn events_follow_commit_order_with_write_versions() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    let mut cursor = head(&mut cluster);
    let delete = |key: &'static str| Op::Delete { key: key.into() };
    let batch = [put("a", "1"), delete("absent"), delete("a"), put("a", "2"), put_for("b", 50)];
    let Ok(Reply::Batch(replies)) = cluster.insist("a", &request(Op::Batch(batch.into())), None)
    else {
        panic!("the batch failed");
    };
    cluster.run(1000);
    cluster.insist("a", &request(Op::Flush { partition: PARTITION }), None).unwrap();
    let events = follow(&mut cluster, &mut cursor).unwrap();
    assert_eq!(lines(&events), ["a=1", "del a", "a=2", "b=t", "expired b", "flush"]);
    for (event, reply) in events.iter().zip([0, 2, 3, 4].map(|at| &replies[at])) {
        assert!(matches!(reply, Reply::Written { version, .. } if *version == event.version));
    }
    assert_eq!(KeyEvent::count_through(&events[..4], events[1].version), 2);
    assert_eq!(follow(&mut cluster, &mut cursor), Ok(Vec::new()));
}

#[test]
fn put_over_expired_value_reports_expiry_first() {
    let mut cluster = Cluster::filled(&[1], None);
    let cursor = head(&mut cluster);
    cluster.insist("a", &request(put_for("a", 1)), None).unwrap();
    cluster.write("a", "1").unwrap();
    assert!(yields(&mut cluster, &cursor, &["a=t", "expired a", "a=1"]));
}

#[test]
fn long_poll_awaits_change_or_timeout_without_writing() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    let position = head(&mut cluster).position(Slot::default()).unwrap();
    cluster.run(1000);
    let leader = cluster.leader(PARTITION).unwrap();
    let poll =
        request(Op::Feed(FeedRead::after(Slot::default(), position, Duration::from_secs(1))));
    let start = cluster.now;
    let written = cluster.host(leader).store.last();
    let ticket = cluster.submit(leader, PARTITION, poll.clone(), None);
    assert!(matches!(cluster.answer(ticket), Ok(Reply::Feed(page)) if page.entries.is_empty()));
    assert!((1000..1020).contains(&cluster.now.since(start).as_millis()));
    assert_eq!(cluster.host(leader).store.last(), written);

    let ticket = cluster.submit(leader, PARTITION, poll, None);
    cluster.run(100);
    assert!(!cluster.is_answered(ticket));
    cluster.write("a", "1").unwrap();
    assert!(cluster.is_answered(ticket));
    assert!(matches!(cluster.answer(ticket), Ok(Reply::Feed(page)) if page.entries.len() == 1));
}

#[test]
fn cursor_survives_cluster_wide_power_loss() {
    for ms in (0..40).step_by(5) {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        let cursor = head(&mut cluster);
        cluster.write("a", "1").unwrap();
        cluster.run(ms);
        for id in 1..=3 {
            cluster.crash(id);
            cluster.start(id);
        }
        cluster.write("a", "2").unwrap();
        assert!(yields(&mut cluster, &cursor, &["a=1", "a=2"]), "after {ms} ms");
    }
}

#[test]
fn move_carries_history_including_concurrent_writes() {
    catches(Mutation::SnapshotOmitsHistoryEffects, |mutation| {
        let mut cluster = Cluster::new(&[1], mutation);
        // The history takes many chunks.
        cluster.limits.piece.bytes = 256;
        cluster.fill("old");
        let mut cursor = head(&mut cluster);
        let mut expected = Vec::new();
        for n in 0..200 {
            if n == 60 {
                cluster.begin_move(PARTITION, &[2]);
            }
            cluster.write("a", &n.to_string()).unwrap();
            expected.push(format!("a={n}"));
        }
        cluster.finish_move(PARTITION);
        assert!(cluster.snapshots > 0);
        follow(&mut cluster, &mut cursor).is_ok_and(|events| lines(&events) == expected)
    });
}

#[test]
fn current_cursor_survives_move_to_replica_without_room_for_history() {
    let mut cluster = Cluster::new(&[1], None);
    cluster.write("a", "1").unwrap();
    let mut behind = head(&mut cluster);
    cluster.insist("a", &request(Op::Delete { key: "a".into() }), None).unwrap();
    let mut current = head(&mut cluster);
    cluster.host(2).store.rejects = Some(Intent::Append);
    cluster.move_to(PARTITION, &[2]);
    cluster.host(2).store.rejects = None;
    cluster.write("a", "2").unwrap();
    assert_eq!(follow(&mut cluster, &mut behind), Err(Error::Compacted));
    assert_eq!(lines(&follow(&mut cluster, &mut current).unwrap()), ["a=2"]);
}

#[test]
fn cursor_crosses_splits_after_children_move_apart() {
    catches(Mutation::FeedIgnoresSplit, |mutation| {
        let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
        let mut cursor = head(&mut cluster);
        let a = Slot::of(b"a");
        let only_a = FeedCursor::new(&(a..=a), cursor.position(a).unwrap());
        for round in ["1", "2", "3"] {
            cluster.write("a", round).unwrap();
            cluster.write("b", round).unwrap();
            if round != "3" {
                cluster.split();
                cluster.run(2000);
                cluster.drop_parent();
            }
        }
        cluster.move_to(cluster.layout.partition_of(KEYSPACE, a).unwrap(), &[4, 5, 6]);
        let Ok(mut events) = follow(&mut cluster, &mut cursor) else { return false };
        events.sort_by_key(|event| event.key.clone());
        lines(&events) == ["a=1", "a=2", "a=3", "b=1", "b=2", "b=3"]
            && yields(&mut cluster, &only_a, &["a=1", "a=2", "a=3"])
    });
}

#[test]
fn reader_learns_of_split_without_waiting() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    let mut position = head(&mut cluster).position(Slot::default()).unwrap();
    cluster.split();
    cluster.run(2000);
    let start = cluster.now;
    for is_parent in [true, false] {
        let poll = FeedRead::after(Slot::default(), position, Duration::from_secs(1));
        let page = read(&mut cluster, poll).unwrap();
        assert_eq!(page.slots == Slot::ALL, is_parent);
        position = page.through;
    }
    assert!(cluster.now.since(start) < Duration::from_millis(100));
}

#[test]
fn bounded_history_rejects_old_cursor() {
    catches(Mutation::IgnoresHistoryFloor, |mutation| {
        let mut cluster = Cluster::new(&[1, 2, 3], mutation);
        cluster.limits.history_bytes = 5 << 10;
        let mut old = FeedCursor::new(&Slot::ALL, Hlc(0));
        cluster.fill("1");
        assert_eq!(follow(&mut cluster, &mut old.clone()).map(|events| events.len()), Ok(20));
        let recent = head(&mut cluster);
        cluster.write("a", "1").unwrap();
        cluster.run(6000);
        for id in 1..=3 {
            let (first, last) = Slot::ALL.into_inner();
            let with_floor = cluster.host(id).store.live(KEYSPACE.history(), first, last);
            assert_eq!(with_floor, 6);
        }
        assert!(yields(&mut cluster, &recent, &["a=1"]));
        follow(&mut cluster, &mut old) == Err(Error::Compacted)
    });
}

#[test]
fn forced_recovery_rejects_cursors_past_lost_entries() {
    for survivor in [3, 4] {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        cluster.crash(3);
        cluster.run(1000);
        cluster.write("lost", "1").unwrap();
        let mut old = head(&mut cluster);
        cluster.run(1000);
        cluster.crash(1);
        cluster.crash(2);
        cluster.start(3);
        cluster.force(PARTITION, &[survivor, 5]);
        cluster.finish_move(PARTITION);
        assert_eq!(follow(&mut cluster, &mut old.clone()), Err(Error::Compacted));
        let new = head(&mut cluster);
        cluster.write("a", "1").unwrap();
        // The replica that has joined knows the floor too.
        cluster.begin_move(PARTITION, &[5]);
        cluster.finish_move(PARTITION);
        assert_eq!(follow(&mut cluster, &mut old), Err(Error::Compacted));
        assert!(yields(&mut cluster, &new, &["a=1"]));
    }
}

#[test]
fn recovery_without_cluster_time_rejects_old_cursors() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.run(1000);
    cluster.crash(3);
    cluster.run(1000);
    cluster.write("lost", "1").unwrap();
    let mut old = head(&mut cluster);
    cluster.crash(1);
    cluster.crash(2);
    cluster.clock_synchronized = false;
    cluster.start(3);
    cluster.force(PARTITION, &[3]);
    cluster.finish_move(PARTITION);
    assert!(cluster.reads_all("old"));
    assert_eq!(follow(&mut cluster, &mut old), Err(Error::Compacted));
}

#[test]
fn resumes_when_survivor_gets_cluster_time() {
    for skew_ms in [0, 3_600_000] {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        cluster.run(1000);
        let mut old = head(&mut cluster);
        cluster.crash(1);
        cluster.crash(2);
        cluster.crash(3);
        cluster.run(5000);
        cluster.clock_synchronized = false;
        cluster.skew_ms = skew_ms;
        cluster.start(3);
        cluster.force(PARTITION, &[3, 5]);
        cluster.finish_move(PARTITION);
        let early = read(&mut cluster, FeedRead::head(Slot::default()));
        assert_eq!(early, Err(Error::ClockSkew { executed: Executed::No }));

        cluster.clock_synchronized = true;
        cluster.skew_ms = 0;
        cluster.run(3000);
        let new = head(&mut cluster);
        cluster.write("a", "1").unwrap();
        assert!(yields(&mut cluster, &new, &["a=1"]), "{skew_ms}");
        assert_eq!(follow(&mut cluster, &mut old), Err(Error::Compacted));

        // The replica that joined meanwhile has corrected its floor too.
        cluster.begin_move(PARTITION, &[5]);
        cluster.finish_move(PARTITION);
        let new = head(&mut cluster);
        cluster.write("a", "2").unwrap();
        assert!(yields(&mut cluster, &new, &["a=2"]), "{skew_ms}");
    }
}

#[test]
fn recovered_partition_rejects_reader_with_stale_layout() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    let before = cluster.layout.version();
    cluster.crash(1);
    cluster.crash(2);
    cluster.force(PARTITION, &[3]);
    cluster.finish_move(PARTITION);
    let at = |version| FeedRead::head(Slot::default()).fenced(version);
    assert_eq!(read(&mut cluster, at(before)), Err(Error::StaleLayout));
    let after = cluster.layout.version();
    assert!(read(&mut cluster, at(after)).is_ok());
}

#[test]
fn partition_marks_timestamps_with_recovery_epoch() {
    let position =
        |cluster: &mut Cluster| read(cluster, FeedRead::head(Slot::default())).unwrap().through;
    for is_synchronized in [true, false] {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        let mut cursor = head(&mut cluster);
        cluster.clock_synchronized = is_synchronized;
        for epoch in [1, 2] {
            assert!(!position(&mut cluster).has_mark(epoch));
            cluster.stamp_epoch = epoch;
            cluster.run(1000);
            assert!(position(&mut cluster).has_mark(epoch), "an idle partition logs an entry");
        }
        cluster.clock_synchronized = true;
        cluster.write("b", "1").unwrap();
        assert!(position(&mut cluster).has_mark(2));
        cluster.move_to(PARTITION, &[5]);
        assert!(position(&mut cluster).has_mark(2));
        cluster.split();
        cluster.run(1000);
        cluster.write("b", "2").unwrap();
        assert!(position(&mut cluster).has_mark(2));
        assert_eq!(lines(&follow(&mut cluster, &mut cursor).unwrap()), ["b=1", "b=2"]);
    }
}

#[test]
fn floor_from_fast_clock_is_corrected_under_load() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.crash(1);
    cluster.crash(2);
    cluster.crash(3);
    cluster.clock_synchronized = false;
    cluster.skew_ms = 3_600_000;
    cluster.start(3);
    cluster.force(PARTITION, &[3, 5]);
    cluster.finish_move(PARTITION);
    let leader = cluster.leader(PARTITION).unwrap();
    let write_for = |cluster: &mut Cluster, ms| {
        let end = cluster.now + Duration::from_millis(ms);
        while cluster.now < end {
            cluster.submit(leader, PARTITION, request(put("a", "1")), None);
            cluster.step();
        }
    };
    write_for(&mut cluster, 100);
    cluster.clock_synchronized = true;
    cluster.skew_ms = 0;
    write_for(&mut cluster, 500);
    let head = request(Op::Feed(FeedRead::head(Slot::default())));
    let ticket = cluster.submit(leader, PARTITION, head, None);
    write_for(&mut cluster, 200);
    assert!(matches!(cluster.answer(ticket), Ok(Reply::Feed(_))));
}
