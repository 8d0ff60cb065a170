//! A majority serves again, whatever step of a snapshot, split or move the leader's death interrupts.

use std::time::Duration;

use kvorum_core::{Slot, Store};

use super::cluster::{Cluster, catches, put, request};
use super::world::PARTITION;
use crate::pace::{BackgroundLimits, Pace};
use crate::raft::Mutation;
use crate::raft::log::{Log, LogKeys};

/// Restarts a node as an interrupted snapshot leaves it, if the next leader's log still covers it.
fn restart_incomplete(cluster: &mut Cluster, id: u32) {
    cluster.run(20);
    cluster.crash(id);
    let store = &mut cluster.host(id).store;
    let keys = LogKeys { slot: Slot::default(), partition: PARTITION };
    let state = Log::load_state(keys, store).unwrap().unwrap();
    let changes = Log::load(keys, state, store).unwrap().mark_incomplete();
    store.commit(&changes).unwrap();
    store.sync();
    cluster.start(id);
}

#[test]
fn a_split_ends_although_only_a_replica_without_its_entry_knows_that_it_is_committed() {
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
    catches(Mutation::SealedRefusesSnapshot, |mutation| {
        (0..50).step_by(5).all(|ms| ends(mutation, ms))
    });
}

#[test]
fn a_snapshot_request_does_not_block_a_successor_that_has_committed_less() {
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
fn a_replica_that_cannot_lead_does_not_get_the_longest_log() {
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
fn a_move_costs_one_election_whenever_its_leader_dies() {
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

#[test]
fn a_snapshot_that_the_quorum_needs_overtakes_those_of_moves() {
    catches(Mutation::QueueUrgentSnapshots, |mutation| {
        let mut cluster = Cluster::filled(&[1, 2, 3], mutation);
        cluster.crash(3);
        cluster.fill("missed");
        let slow = BackgroundLimits { ceiling: 10, floor: 10, hints_to_one: 10, slice: 1 };
        cluster.host(1).pace = Pace::new(slow);
        cluster.begin_move(PARTITION, &[1, 2, 3, 4]);
        cluster.run(1000);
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
        // The moves of other partitions hold the node's permits.
        let permits = [(); 2].map(|()| cluster.host(1).pace.copies.permit());
        assert!(permits.iter().all(Option::is_some));
        cluster.start(3);
        cluster.crash(2);
        cluster.write("k0", "new").is_ok()
    });
}
