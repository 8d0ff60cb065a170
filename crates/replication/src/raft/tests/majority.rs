//! A majority serves again, whatever step of a snapshot, split or move the leader's death interrupts.

use std::time::Duration;

use kvorum_core::{Slot, Store};

use super::cluster::{Cluster, catches, put, request};
use super::world::PARTITION;
use crate::pace::{BackgroundLimits, Pace};
use crate::raft::Mutation;
use crate::raft::log::{Log, LogKeys, State};
use crate::raft::random::Random;

fn keys() -> LogKeys {
    LogKeys { slot: Slot::default(), partition: PARTITION }
}

/// Runs until the stored state of a node's replica meets a condition.
#[track_caller]
fn until_state(cluster: &mut Cluster, id: u32, condition: fn(&State) -> bool) {
    let is_met = (0..200).any(|_| {
        cluster.step();
        let state = Log::load_state(keys(), &mut cluster.host(id).store).unwrap();
        state.as_ref().is_some_and(condition)
    });
    assert!(is_met, "node {id} does not reach the state");
}

#[track_caller]
fn next_leader(cluster: &mut Cluster) -> u32 {
    assert!(cluster.until(|cluster| cluster.leader(PARTITION).is_some()), "nobody is elected");
    cluster.leader(PARTITION).unwrap()
}

/// Restarts a node as an interrupted snapshot leaves it, if the next leader's log still covers it.
fn restart_incomplete(cluster: &mut Cluster, id: u32) {
    cluster.run(20);
    cluster.crash(id);
    let store = &mut cluster.host(id).store;
    let state = Log::load_state(keys(), store).unwrap().unwrap();
    let changes = Log::load(keys(), state, store).unwrap().mark_incomplete();
    store.commit(&changes).unwrap();
    store.sync();
    cluster.start(id);
}

#[test]
fn split_completes_when_only_lagging_replica_knows_commit() {
    let ends = |mutation, ms| {
        let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
        cluster.crash(3);
        cluster.fill("missed");
        cluster.run(1000);
        cluster.split();
        cluster.run(ms);
        cluster.isolated.insert(2);
        cluster.start(3);
        cluster.run(600);
        cluster.crash(1);
        cluster.isolated.clear();
        if !cluster.reads_all("missed") {
            return false;
        }
        cluster.fill("new");
        // The children of node 3 got their data from those of node 2.
        cluster.crash(2);
        cluster.start(1);
        cluster.reads_all("new")
    };
    catches(Mutation::IgnoreSealedReplicas, |mutation| {
        (0..50).step_by(5).all(|ms| ends(mutation, ms))
    });
}

#[test]
fn snapshot_request_does_not_block_lagging_successor() {
    for ms in (0..600).step_by(25) {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        // Node 2 has the last entry, and does not hear that it is committed.
        cluster.write("last", "new").unwrap();
        cluster.isolated.insert(2);
        restart_incomplete(&mut cluster, 3);
        cluster.run(ms);
        cluster.crash(1);
        cluster.isolated.clear();
        assert!(cluster.reads("last", "new"), "{ms} ms");
    }
}

#[test]
fn write_survives_crash_of_lagging_successor() {
    for ms in (0..100).step_by(5) {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        cluster.write("last", "new").unwrap();
        cluster.isolated.insert(2);
        restart_incomplete(&mut cluster, 3);
        cluster.crash(1);
        cluster.isolated.clear();
        assert_eq!(next_leader(&mut cluster), 2);
        cluster.run(ms);
        cluster.crash(2);
        cluster.start(1);
        assert!(cluster.reads("last", "new"), "{ms} ms");
    }
}

#[test]
fn snapshot_below_log_end_keeps_later_entries() {
    catches(Mutation::DropEntriesAfterSnapshot, |mutation| {
        let mut cluster = Cluster::filled(&[1, 2, 3, 4, 5], mutation);
        cluster.run(1000);
        cluster.crash(4);
        cluster.crash(5);
        // Only the leader hears that the entry is committed.
        cluster.write("last", "new").unwrap();
        cluster.crash(1);
        restart_incomplete(&mut cluster, 3);
        cluster.start(4);
        assert_eq!(next_leader(&mut cluster), 2);
        cluster.crash(4);
        until_state(&mut cluster, 3, |state| !state.incomplete);
        cluster.crash(2);
        cluster.start(4);
        cluster.start(5);
        cluster.reads("last", "new")
    });
}

#[test]
fn successor_without_commits_sends_snapshot() {
    let mut cluster = Cluster::new(&[1, 2, 3], None);
    cluster.limits.kept_log_bytes = 0;
    cluster.crash(3);
    assert_eq!(next_leader(&mut cluster), 1);
    cluster.run(30);
    cluster.crash(2);
    cluster.run(200);
    cluster.start(3);
    until_state(&mut cluster, 3, |state| state.incomplete);
    cluster.crash(1);
    cluster.start(2);
    cluster.run(10_000);
    cluster.write("k0", "new").unwrap();
}

#[test]
fn split_survives_loss_of_leader_and_successor() {
    for ms in (0..1000).step_by(100) {
        let mut cluster = Cluster::filled(&[1, 2, 3, 4, 5], None);
        cluster.crash(4);
        cluster.crash(5);
        cluster.fill("missed");
        cluster.run(1000);
        cluster.split();
        // Nodes 2 and 3 hold the split entry, and do not hear that it is committed.
        until_state(&mut cluster, 1, State::is_sealed);
        cluster.crash(2);
        cluster.crash(3);
        cluster.start(4);
        until_state(&mut cluster, 4, State::is_sealed);
        cluster.crash(1);
        cluster.start(2);
        cluster.start(3);
        let successor = next_leader(&mut cluster);
        let other = 5 - successor;
        cluster.crash(other);
        cluster.run(ms);
        cluster.crash(successor);
        cluster.start(other);
        cluster.start(5);
        assert!(cluster.reads_all("missed"), "{ms} ms");
    }
}

/// Kills leaders and other nodes at random while replicas lag, then leaves a bare majority running.
fn serves_after_deaths(seed: u64) -> bool {
    let mut random = Random::new(seed);
    let members: Vec<u32> = (1..=3 + 2 * u32::from(seed % 4 > 1)).collect();
    let mut cluster = Cluster::filled(&members, None);
    cluster.limits.kept_log_bytes = 0;
    let mut up = members;
    let mut down = Vec::new();
    let split_at = (seed % 2 == 1).then(|| random.between(0, 12));
    for round in 0..16 {
        if split_at == Some(round) {
            cluster.split();
        }
        for n in 0..random.between(0, 12) {
            if let Some(leader) = cluster.leader(PARTITION) {
                cluster.submit(leader, PARTITION, request(put(&format!("x{n}"), "x")), None);
            }
            cluster.run(15);
        }
        let leader = cluster.leader(PARTITION).filter(|_| random.between(0, 3) > 0);
        let at = up.iter().position(|id| Some(*id) == leader);
        let victim = up.remove(at.unwrap_or_else(|| random.between(0, up.len())));
        cluster.crash(victim);
        down.push(victim);
        cluster.run(5 * random.between(0, 30) as u64);
        while up.len() < down.len() {
            let id = down.remove(random.between(0, down.len()));
            cluster.start(id);
            up.push(id);
        }
        let end = cluster.now + Duration::from_secs(3);
        cluster.until(|cluster| cluster.leader(PARTITION).is_some() || end <= cluster.now);
        cluster.run(5 * random.between(0, 8) as u64);
    }
    cluster.run(10_000);
    cluster.reads_all("old") && cluster.write("k0", "new").is_ok()
}

#[test]
fn a_majority_serves_after_any_series_of_deaths() {
    let stalled: Vec<u64> = (300..340).filter(|seed| !serves_after_deaths(*seed)).collect();
    assert_eq!(stalled, [0; 0]);
}

#[test]
fn incomplete_replica_never_gets_longest_log() {
    for ms in (0..60).step_by(5) {
        let mut cluster = Cluster::filled(&[1, 2, 3], None);
        restart_incomplete(&mut cluster, 3);
        cluster.isolated.insert(2);
        cluster.submit(1, PARTITION, request(put("last", "new")), None);
        cluster.run(ms);
        cluster.crash(1);
        cluster.isolated.clear();
        assert!(cluster.reads_all("old"), "{ms} ms");
    }
}

#[test]
fn leader_crash_during_move_costs_one_election() {
    for target in [[1, 2, 4], [4, 2, 3], [2, 4, 1]] {
        for ms in (0..1500).step_by(15) {
            let mut cluster = Cluster::filled(&[1, 2, 3], None);
            cluster.begin_move(PARTITION, &target);
            cluster.run(ms);
            cluster.crash(cluster.leader(PARTITION).unwrap_or(1));
            let start = cluster.now;
            cluster.write("k0", "new").unwrap();
            let pause = cluster.now.since(start);
            assert!(pause < Duration::from_secs(3), "{target:?} after {ms} ms: {pause:?}");
        }
    }
}

/// A throttled snapshot is under way to node 4. Node 3 is down, and will need a snapshot too.
fn slow_move_without_node_3(mutation: Option<Mutation>) -> Cluster {
    let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
    cluster.crash(3);
    // So many keys that the throttled move takes many seconds, even in large chunks.
    for n in 0..200 {
        cluster.write(&format!("more{n}"), "missed").unwrap();
    }
    let slow = BackgroundLimits { ceiling: 10, floor: 10, hints_to_one: 10, slice: 1 };
    cluster.host(1).pace = Pace::new(slow);
    cluster.begin_move(PARTITION, &[1, 2, 3, 4]);
    cluster.run(1000);
    cluster
}

#[test]
fn quorum_critical_snapshot_overtakes_move_snapshots() {
    catches(Mutation::QueueUrgentSnapshots, |mutation| {
        let mut cluster = slow_move_without_node_3(mutation);
        cluster.start(3);
        cluster.crash(2);
        let start = cluster.now;
        let written = cluster.write("k0", "new").or_else(|_| cluster.write("k0", "new"));
        written.is_ok() && cluster.now.since(start) < Duration::from_secs(3)
    });
    catches(Mutation::QueueUrgentSnapshots, |mutation| {
        let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
        cluster.crash(3);
        cluster.fill("missed");
        cluster.run(1000);
        // The moves and repairs of other partitions hold the node's permits.
        let pace = &cluster.host(1).pace;
        let permits = [(); 2].map(|()| [pace.copies.permit(), pace.repair_copies.permit()]);
        assert!(permits.iter().flatten().all(Option::is_some));
        cluster.start(3);
        cluster.crash(2);
        cluster.write("k0", "new").is_ok()
    });
}

#[test]
fn repair_of_current_replica_does_not_wait_for_other_moves() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    cluster.crash(3);
    cluster.fill("missed");
    cluster.run(1000);
    let permits = [(); 2].map(|()| cluster.host(1).pace.copies.permit());
    assert!(permits.iter().all(Option::is_some));
    let before = cluster.snapshots;
    cluster.start(3);
    assert!(cluster.until(|cluster| cluster.snapshots > before));
}

#[test]
fn repair_of_current_replica_lifts_rate_limit_of_move_ahead() {
    catches(Mutation::QueueUrgentSnapshots, |mutation| {
        let mut cluster = slow_move_without_node_3(mutation);
        let before = cluster.snapshots;
        cluster.start(3);
        cluster.run(3000);
        cluster.snapshots == before + 2
    });
}
