//! Writes that span entries: everybody sees all of one or none, whatever interrupts it.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::limits::MAX_TXN_ANSWER;
use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{
    BatchOpKind, Consistency, Error, Executed, FeedPage, FeedRead, Hlc, NodeId, Op, Outcome, Reply,
    Request, RequestId, RequestMemory, Slot, Step, Store, Txn,
};
use raft::eraftpb::Entry;

use super::cluster::{Cluster, Host, catches, request};
use super::collections::{command, text};
use super::suspension::{fill_and_time, script, spin};
use super::world::{KEYSPACE, PARTITION};
use crate::raft::log::{Payload, State};
use crate::raft::message::RaftMessage;
use crate::raft::suspended::HELD_TOO_LONG;
use crate::raft::{Limits, Mutation};
use crate::{Group as _, Input, Message, Ticket};

const KEYS: u64 = 40;
/// The write has ended after so many steps of the cluster.
const STEPS: usize = 70;
const ID: RequestId = RequestId { session: 7, seq: 1, since: None, first_incomplete: 0, epoch: 0 };

/// A cluster in which [`write`] becomes about twenty entries.
fn with_small_parts(members: &[u32], mutation: Option<Mutation>) -> Cluster {
    with_limits(members, mutation, |_| {})
}

fn with_limits(members: &[u32], mutation: Option<Mutation>, edit: fn(&mut Limits)) -> Cluster {
    let mut cluster = Cluster::new(members, mutation);
    edit(&mut cluster.limits);
    cluster.limits.spanning_bytes = 1000;
    cluster.limits.part_bytes = 200;
    cluster.limits.part_window_bytes = 400;
    let mut cluster = fill_and_time(cluster);
    for host in cluster.hosts.values_mut() {
        host.pace.runtime.memory = RequestMemory::new(1 << 30);
    }
    cluster.run(1000);
    cluster
}

/// Creates the keys, and returns how often it has been executed.
fn write() -> Request {
    write_keys(KEYS)
}

fn write_keys(keys: u64) -> Request {
    let value = "v".repeat(50);
    let source = format!(
        "for i = 1, {keys} do redis.call('set', 'n' .. i, '{value}') end return redis.call('incr', 'a')"
    );
    request(script("EVAL", &source))
}

fn last_index(cluster: &Cluster, node: u32) -> u64 {
    cluster.hosts[&node].groups[&PARTITION].progress().last.1
}

fn read_feed(cluster: &mut Cluster, read: FeedRead) -> Outcome<Box<FeedPage>> {
    let Reply::Feed(page) = cluster.insist("a", &request(Op::Feed(read)), None)? else {
        panic!("no page");
    };
    Ok(page)
}

fn begin_write(cluster: &mut Cluster) -> (u32, Ticket) {
    let leader = cluster.leader(PARTITION).unwrap();
    (leader, cluster.submit(leader, PARTITION, write(), Some(ID)))
}

/// Counts the keys, twenty of which `Cluster::fill` has written.
fn probe() -> Request {
    request(command("DBSIZE"))
}

fn is_all_or_none(cluster: &mut Cluster) -> bool {
    let found = text(&cluster.insist("a", &probe(), None));
    [20, 21 + KEYS].contains(&found.parse().unwrap())
}

fn is_executed_once(cluster: &mut Cluster) -> bool {
    text(&cluster.insist("a", &write(), Some(ID))) == "1"
}

#[test]
fn readers_see_all_parts_or_none() {
    let holds = |members: &[u32], mutation| {
        let mut cluster = with_small_parts(members, mutation);
        let (leader, write) = begin_write(&mut cluster);
        let mut reads = Vec::new();
        for _ in 0..STEPS {
            for &node in members {
                let read = Request { consistency: Some(Consistency::Follower), ..probe() };
                reads.push(cluster.submit(node, PARTITION, read, None));
            }
            // Its read index lies amid the parts, and the last is committed while it is confirmed.
            let read = Request { consistency: Some(Consistency::Safe), ..probe() };
            reads.push(cluster.submit(leader, PARTITION, read, None));
            cluster.step();
        }
        assert!(cluster.is_answered(write));
        let mut seen: Vec<_> = reads.into_iter().map(|read| text(&cluster.answer(read))).collect();
        seen.sort();
        seen.dedup();
        seen == ["20", "61"]
    };
    assert!(holds(&[1], None));
    for mutation in [Mutation::ApplyPartsAtOnce, Mutation::ReadAmidParts] {
        catches(mutation, |mutation| holds(&[1, 2, 3], mutation));
    }
}

#[test]
fn reads_go_on_while_parts_are_staged() {
    let mut cluster = with_small_parts(&[1, 2, 3], None);
    let (leader, write) = begin_write(&mut cluster);
    let before = last_index(&cluster, leader);
    assert!(cluster.until(|cluster| last_index(cluster, leader) > before + 4));
    let read = cluster.submit(leader, PARTITION, probe(), None);
    assert_eq!(text(&cluster.answer(read)), "20");
    assert!(!cluster.is_answered(write));
}

#[test]
fn read_behind_slow_apply_is_refused_before_it_times_out() {
    let keys = |host: &mut Host| host.store.live(KEYSPACE, *Slot::ALL.start(), *Slot::ALL.end());
    let mut cluster = with_small_parts(&[1], None);
    cluster.submit(1, PARTITION, write_keys(700), Some(ID));
    while keys(cluster.host(1)) == 20 {
        cluster.step();
    }
    let read = cluster.submit(1, PARTITION, probe(), None);
    while !cluster.is_answered(read) {
        cluster.step();
        // The node is slow to take its next turn.
        (0..20).for_each(|_| cluster.step_nodes(2..=2));
    }
    assert_eq!(cluster.answer(read), Err(HELD_TOO_LONG));
}

#[test]
fn wide_window_is_filled_in_many_turns() {
    let mut cluster = with_small_parts(&[1, 2, 3], None);
    cluster.limits.part_window_bytes = 1 << 20;
    for node in 1..=3 {
        cluster.crash(node);
        cluster.start(node);
    }
    cluster.fill("new");
    let (leader, write) = begin_write(&mut cluster);
    let first = last_index(&cluster, leader);
    while !cluster.is_answered(write) {
        let before = last_index(&cluster, leader);
        cluster.step();
        assert!(last_index(&cluster, leader) <= before + 1);
    }
    assert!(last_index(&cluster, leader) > first + 10);
}

#[test]
fn room_is_checked_for_the_actual_parts() {
    let mut cluster = with_small_parts(&[1], None);
    cluster.host(1).store.room_for_commits = 10;
    let (_, many_parts) = begin_write(&mut cluster);
    assert_eq!(cluster.answer(many_parts), Err(Error::DiskFull { executed: Executed::No }));
    assert_eq!(text(&cluster.insist("a", &probe(), None)), "20");
    // One value is never cut, however many parts its size suggests.
    let few_parts = request(command(&format!("RPUSH list {}", "v".repeat(3000))));
    assert_eq!(text(&cluster.insist("a", &few_parts, None)), "1");
}

#[test]
fn many_writes_span_entries_with_index_on_disk() {
    for index_on_disk in [false, true] {
        let mut cluster = fill_and_time(Cluster::new(&[1], None));
        cluster.host(1).pace.runtime.memory = RequestMemory::new(1 << 30);
        cluster.host(1).store.index_on_disk = index_on_disk;
        let fill = script("EVAL", "for i = 1, 9000 do redis.call('set', i, 'v') end");
        let before = last_index(&cluster, 1);
        let write = cluster.submit(1, PARTITION, request(fill), None);
        cluster.answer(write).unwrap();
        let entries = last_index(&cluster, 1) - before;
        assert_eq!(entries > 1, index_on_disk, "{entries} entries");
    }
}

#[test]
fn feed_joins_parts_of_many_small_writes() {
    let mut cluster = fill_and_time(Cluster::new(&[1], None));
    cluster.host(1).pace.runtime.memory = RequestMemory::new(1 << 30);
    cluster.host(1).store.index_on_disk = true;
    let mut after = read_feed(&mut cluster, FeedRead::head(Slot::default())).unwrap().through;
    for keys in [1, 9000, 2] {
        let source = format!("for i = 1, {keys} do redis.call('set', i, 'v') end");
        let write = cluster.submit(1, PARTITION, request(script("EVAL", &source)), None);
        cluster.answer(write).unwrap();
    }
    for keys in [1, 9000, 2] {
        let read = FeedRead::after(Slot::default(), after, Duration::ZERO);
        let page = read_feed(&mut cluster, read).unwrap();
        let [entry] = &page.entries[..] else { panic!("{} entries", page.entries.len()) };
        assert_eq!(entry.events().len(), keys);
        assert!(!entry.is_part() && entry.events()[0].version.hlc == entry.stamp);
        after = page.through;
    }
}

#[test]
fn only_marked_transaction_has_large_reply() {
    let mut cluster = with_small_parts(&[1], None);
    cluster.write("a", &"v".repeat(MAX_TXN_ANSWER / 8)).unwrap();
    for (large_reply, expected) in [(false, 8), (true, 20)] {
        let txn = Txn { then: vec![Step::read("a".into()); 20], large_reply, ..Txn::default() };
        let Ok(Reply::Txn(answer)) = cluster.insist("a", &request(Op::Txn(txn)), None) else {
            panic!("no answer");
        };
        assert_eq!(answer.steps.iter().filter(|done| done.previous.is_some()).count(), expected);
    }
}

#[test]
fn kill_behind_spanning_write_waits_for_its_entry() {
    let mut cluster = with_limits(&[1, 2, 3], None, |limits| limits.max_write_bytes = 4000);
    let (leader, _) = begin_write(&mut cluster);
    // A request of this size counts as slow while it is still queued.
    let source = format!("redis.call('incr', 'b') while true do end --{}", "-".repeat(4000));
    let endless = request(script("EVAL", &source));
    let id = RequestId { session: ID.session + 1, ..ID };
    cluster.submit(leader, PARTITION, endless.clone(), Some(id));
    let before = last_index(&cluster, leader);
    assert!(cluster.until(|cluster| last_index(cluster, leader) > before + 2));
    let kill = cluster.submit(leader, PARTITION, request(Op::Kill { partition: PARTITION }), None);
    assert_eq!(cluster.answer(kill), Ok(Reply::Count(1)));
    cluster.crash(leader);
    assert_eq!(cluster.insist("a", &endless, Some(id)), Err(Error::SessionLost));
}

#[test]
fn crash_at_any_step_leaves_all_or_none() {
    catches(Mutation::KeepAbandonedParts, |mutation| {
        let mut cases = (0..STEPS).flat_map(|steps| [(steps, false), (steps, true)]);
        cases.all(|(steps, crashes_all)| {
            let mut cluster = with_small_parts(&[1, 2, 3], mutation);
            let (leader, _) = begin_write(&mut cluster);
            (0..steps).for_each(|_| cluster.step());
            for node in (1..=3).filter(|node| crashes_all || *node == leader) {
                cluster.host(node).store.sync();
                cluster.crash(node);
                cluster.start(node);
            }
            is_all_or_none(&mut cluster) && is_executed_once(&mut cluster)
        })
    });
}

#[test]
fn log_compaction_keeps_staged_parts() {
    let mut cluster = with_limits(&[1, 2, 3], None, |limits| limits.kept_log_bytes = 0);
    let leader = cluster.leader(PARTITION).unwrap();
    let follower = leader % 3 + 1;
    let before = last_index(&cluster, follower);
    let (_, write) = begin_write(&mut cluster);
    assert!(cluster.until(|cluster| last_index(cluster, follower) > before + 10));
    // The follower has some ticks in which to compact its log, and then needs it to restart.
    (0..40).for_each(|_| cluster.step_nodes(follower..=follower));
    cluster.host(follower).store.sync();
    cluster.crash(follower);
    cluster.start(follower);
    assert_eq!(text(&cluster.answer(write)), "1");
    let read = Request { consistency: Some(Consistency::Follower), ..probe() };
    cluster.run(1000);
    let read = cluster.submit(follower, PARTITION, read, None);
    assert_eq!(text(&cluster.answer(read)), "61");
}

#[test]
fn membership_change_amid_parts_restarts_write() {
    catches(Mutation::ContinueInterruptedParts, |mutation| {
        (0..STEPS).step_by(3).all(|steps| {
            let mut cluster = with_small_parts(&[1, 2, 3], mutation);
            cluster.begin_move(PARTITION, &[1, 2, 3, 4]);
            (0..steps).for_each(|_| cluster.step());
            begin_write(&mut cluster);
            cluster.finish_move(PARTITION);
            cluster.run(1000);
            is_all_or_none(&mut cluster) && is_executed_once(&mut cluster)
        })
    });
}

#[test]
fn split_at_any_step_keeps_all_or_none() {
    for steps in (0..STEPS).step_by(3) {
        let mut cluster = with_small_parts(&[1, 2, 3], None);
        let (_, write) = begin_write(&mut cluster);
        (0..steps).for_each(|_| cluster.step());
        cluster.split();
        cluster.run(3000);
        let expected = if cluster.answer(write).is_ok() { 21 + KEYS } else { 20 };
        for node in 1..=3 {
            let live =
                cluster.host(node).store.live(KEYSPACE, *Slot::ALL.start(), *Slot::ALL.end());
            assert_eq!(live, expected, "{steps} steps");
        }
    }
}

#[test]
fn forced_recovery_at_any_step_keeps_all_or_none() {
    for (steps, rebuilds) in (0..STEPS).flat_map(|steps| [(steps, false), (steps, true)]) {
        let mut cluster = with_small_parts(&[1, 2, 3], None);
        let (leader, write) = begin_write(&mut cluster);
        (0..steps).for_each(|_| cluster.step());
        let is_acknowledged = cluster.is_answered(write);
        cluster.host(leader).store.sync();
        (1..=3).for_each(|node| cluster.crash(node));
        if rebuilds {
            let image = cluster.host(leader).store.clone();
            cluster.restore(leader, image);
            cluster.run(500);
        }
        cluster.start(leader);
        cluster.force(PARTITION, &[leader]);
        cluster.finish_move(PARTITION);
        assert!(is_all_or_none(&mut cluster), "{steps} steps, {rebuilds}");
        assert!(!is_acknowledged || cluster.reads("a", "1"), "{steps} steps, {rebuilds}");
    }
}

#[test]
fn forced_recovery_drops_write_with_lost_part() {
    for (lost, rebuilds) in [1, 5, 0].into_iter().flat_map(|lost| [(lost, false), (lost, true)]) {
        let mut cluster = with_small_parts(&[1, 2, 3], None);
        let before = last_index(&cluster, 3);
        let (leader, write) = begin_write(&mut cluster);
        assert!(leader != 3 && cluster.until(|cluster| cluster.is_answered(write)));
        // Node 3 has all parts, and does not know that the last is committed.
        let index = if lost == 0 { last_index(&cluster, 3) } else { before + lost };
        (1..=3).for_each(|node| cluster.crash(node));
        cluster.host(3).store.corrupt_raft(|key| key.ends_with(&index.to_be_bytes()));
        if rebuilds {
            let image = cluster.host(3).store.clone();
            cluster.restore(3, image);
            cluster.run(500);
        }
        cluster.start(3);
        cluster.force(PARTITION, &[3]);
        cluster.finish_move(PARTITION);
        assert!(is_all_or_none(&mut cluster), "part {lost}, {rebuilds}");
    }
}

#[test]
fn resend_takes_over_spanning_write() {
    let mut cluster = with_small_parts(&[1, 2, 3], None);
    let (leader, first) = begin_write(&mut cluster);
    let before = last_index(&cluster, leader);
    assert!(cluster.until(|cluster| last_index(cluster, leader) > before + 4));
    let (_, second) = begin_write(&mut cluster);
    assert!(matches!(cluster.answer(first), Err(Error::CoordinatorLost { .. })));
    assert_eq!(text(&cluster.answer(second)), "1");
}

#[test]
fn history_keeps_slow_write_for_whole_grace() {
    let mut cluster = with_limits(&[1], None, |limits| limits.history_bytes = 1);
    let head = read_feed(&mut cluster, FeedRead::head(Slot::default())).unwrap().through;
    let slow = script("EVAL", &format!("redis.call('set', 'a', 1) {}", spin(8000)));
    cluster.insist("a", &request(slow), None).unwrap();
    let after = FeedRead::after(Slot::default(), head, Duration::ZERO);
    cluster.run(4000);
    assert_eq!(read_feed(&mut cluster, after).unwrap().entries.len(), 1);
    cluster.run(3000);
    assert_eq!(read_feed(&mut cluster, after), Err(Error::Compacted));
}

/// The write cannot end without the follower, which needs a snapshot from before its first part.
#[test]
fn snapshot_amid_parts_completes_the_quorum() {
    for steps in (0..STEPS).step_by(2) {
        let mut cluster = with_small_parts(&[1, 2, 3], None);
        let leader = cluster.leader(PARTITION).unwrap();
        let [behind, dying] = [1, 2].map(|offset| (leader + offset - 1) % 3 + 1);
        cluster.crash(behind);
        (0..3).for_each(|_| cluster.fill("newer"));
        cluster.run(1000);
        begin_write(&mut cluster);
        (0..steps).for_each(|_| cluster.step());
        cluster.crash(dying);
        cluster.start(behind);
        assert!(is_executed_once(&mut cluster), "{steps} steps");
        cluster.run(1000);
        let store: &MemoryStore = &cluster.host(behind).store;
        assert_eq!(store.live(KEYSPACE, *Slot::ALL.start(), *Slot::ALL.end()), 21 + KEYS);
        assert!(cluster.snapshots > 0);
    }
}

/// Raft hands a restarted leader its committed parts a few at a time, so that it has applied all
/// that it was given while the write is incomplete.
#[test]
fn restarted_leader_sends_no_snapshot_of_half_a_write() {
    // Nearly the most parts that a write can have, so that the follower asks before the last.
    const KEYS: u64 = 780;
    let keys = |host: &mut Host| host.store.live(KEYSPACE, *Slot::ALL.start(), *Slot::ALL.end());
    let is_chunk = |(_, input): &(_, Input)| {
        let Input::Message { message: Message::Raft(bytes), from } = input else { return false };
        let message = RaftMessage::decode(bytes.clone(), *from, NodeId::new(2).unwrap());
        matches!(message, Ok(RaftMessage::Chunk(_)))
    };
    let mut cluster = with_limits(&[1], None, |limits| {
        limits.max_write_bytes = 300;
        limits.kept_log_bytes = 0;
    });
    // Node 2 becomes a learner, and stops before it has got its snapshot.
    let before = last_index(&cluster, 1);
    cluster.begin_move(PARTITION, &[1, 2]);
    while last_index(&cluster, 1) == before {
        cluster.step();
    }
    cluster.crash(2);
    cluster.run(500);
    cluster.submit(1, PARTITION, write_keys(KEYS), Some(ID));
    while keys(cluster.host(1)) == 20 {
        cluster.step();
    }
    cluster.host(1).store.sync();
    cluster.crash(1);
    cluster.start(2);
    cluster.run(500);
    cluster.start(1);
    while keys(cluster.host(1)) < 21 + KEYS {
        assert!(!cluster.host(2).inputs.iter().any(is_chunk));
        (0..40).for_each(|_| cluster.step_nodes(2..=2));
        cluster.step_nodes(1..=1);
    }
    cluster.finish_move(PARTITION);
    cluster.run(500);
    assert_eq!(keys(cluster.host(2)), 21 + KEYS);
}

#[test]
fn feed_has_parts_up_to_version_of_write() {
    let mut cluster = with_small_parts(&[1, 2, 3], None);
    let head = read_feed(&mut cluster, FeedRead::head(Slot::default())).unwrap().through;
    assert!(is_executed_once(&mut cluster));
    let page =
        read_feed(&mut cluster, FeedRead::after(Slot::default(), head, Duration::ZERO)).unwrap();
    let events: Vec<_> = page.entries.iter().flat_map(|entry| entry.events()).collect();
    let keys: Vec<_> = (1..=KEYS).map(|n| format!("n{n}")).chain(["a".to_owned()]).collect();
    assert_eq!(events.iter().map(|event| event.key.clone()).collect::<Vec<_>>(), keys);
    assert!(page.entries.len() > 10 && page.entries.iter().all(|entry| entry.is_part()));
    assert_eq!(page.entries.last().unwrap().stamp, events[0].version.hlc);
    for entry in &page.entries {
        assert!(entry.stamp <= events[0].version.hlc && entry.time_ms == page.entries[0].time_ms);
    }
}

#[test]
fn reads_fixtures_of_part_and_partial_state() {
    let data = b"\x06\x01\0\x02\0\x09\0\0\0\0\0\0\0\x05\x01\0\0\0\0\0\x07\0";
    let entry = Entry { index: 10, data: Bytes::from_static(data), ..Entry::default() };
    let Ok(Payload::Effects { stamp, batch }) = Payload::decode(&entry) else {
        panic!("no effects")
    };
    assert_eq!((stamp, Payload::parts(&entry)), (Hlc(9), Some(9..=12)));
    assert_eq!(
        batch.ops().next().unwrap().kind,
        BatchOpKind::Clear { last: Slot::new(7).unwrap() }
    );
    assert_eq!(Payload::encode_part([1, 2], stamp, [&batch, &Default::default()]), data);

    let state = State { applied: 10, applying_until: 12, ..State::default() };
    let record = b"\x03\x0a\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x0c";
    assert_eq!(state.encode(), &record[..]);
    assert_eq!(State::decode(&mut Bytes::from_static(record)), Ok(state));
    assert_eq!(State::default().encode()[0], 2, "older releases read every other state");
}
