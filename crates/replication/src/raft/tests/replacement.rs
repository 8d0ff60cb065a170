//! Replacing a replica that lost its disk never costs the group its quorum, even if that disk returns.

use std::time::Duration;

use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{Expiry, NodeId, Op};

use super::cluster::Cluster;
use super::world::{PARTITION, World};

const TIMEOUT: Duration = Duration::from_secs(60);

fn put(key: usize) -> Op {
    Op::Put { key: key.to_string().into(), value: "v".into(), expiry: Expiry::Never, tag: 0 }
}

#[test]
fn next_wipe_is_safe_right_after_rebuild() {
    for seed in 0..100 {
        let mut world = World::new(seed, 3);
        world.insist(put(0)).unwrap();
        world.loss = if seed % 2 == 0 { 0 } else { 10 };
        for round in 0..6 {
            let node = NodeId::new(world.random.between(1, 4).try_into().unwrap()).unwrap();
            world.crash(node);
            world.wipe(node);
            let deadline = world.now + TIMEOUT;
            while world.rebuilding.contains(&node) {
                assert!(world.step(deadline), "seed {seed}, round {round}: {node} is stuck");
                if let Some(leader) = world.some_leader()
                    && world.random.between(0, 20) == 0
                {
                    world.ask(leader, put(1), TIMEOUT);
                }
            }
        }
        world.loss = 0;
        world.insist(put(1)).unwrap();
        world.run(Duration::from_secs(5));
        assert!(world.nodes.keys().all(|node| world.count(*node) == 2), "seed {seed}");
    }
}

#[test]
fn rebuilding_state_survives_restart() {
    let mut world = World::new(1, 3);
    let [second, third] = [2, 3].map(|id| NodeId::new(id).unwrap());
    world.insist(put(0)).unwrap();
    world.run(Duration::from_secs(1));
    world.crash(second);
    world.crash(third);
    world.corrupt_log(third);
    for _ in 0..2 {
        world.crash(third);
        world.restart(third);
        world.run(Duration::from_secs(5));
        assert!(world.is_rebuilding(third));
    }
    assert_eq!(world.given_up.len(), 1, "the second start finds no corruption");
    world.restart(second);
    world.run(TIMEOUT);
    assert!(!world.is_rebuilding(third));
}

/// Restarts a node on an empty disk, and returns its original one.
fn swap_in_empty_disk(cluster: &mut Cluster, id: u32) -> MemoryStore {
    cluster.crash(id);
    let original = cluster.host(id).store.clone();
    cluster.restore(id, MemoryStore::default());
    original
}

fn put_back(cluster: &mut Cluster, id: u32, original: MemoryStore) {
    cluster.crash(id);
    cluster.host(id).store = original;
    cluster.start(id);
}

#[test]
fn leader_without_quorum_does_not_log_disk_removal() {
    for delay_ms in (0..1_000).step_by(50) {
        for returning in 0..2 {
            let mut cluster = Cluster::filled(&[1, 2, 3], None);
            cluster.run(delay_ms);
            let leader = cluster.leader(PARTITION).unwrap();
            let followers = (1..=3).filter(|id| *id != leader);
            let mut originals: Vec<_> =
                followers.map(|id| (id, swap_in_empty_disk(&mut cluster, id))).collect();
            cluster.run(5_000);
            let (id, original) = originals.remove(returning);
            put_back(&mut cluster, id, original);
            assert!(cluster.write("after", "v").is_ok(), "node {id} after {delay_ms} ms");
            assert!(cluster.reads_all("old"));
        }
    }
}

#[test]
fn original_disk_rejoins_after_being_replaced() {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    let original = swap_in_empty_disk(&mut cluster, 3);
    cluster.run(5_000);
    cluster.fill("new");
    put_back(&mut cluster, 3, original);
    cluster.run(5_000);
    cluster.crash(1);
    assert!(cluster.reads_all("new"));
}

/// A group whose leader has just made an empty disk a learner. Returns the leader, that disk's
/// node, the third node, and the original disk.
fn mid_replacement() -> (Cluster, [u32; 3], MemoryStore) {
    let mut cluster = Cluster::filled(&[1, 2, 3], None);
    let leader = cluster.leader(PARTITION).unwrap();
    let first = leader % 3 + 1;
    let second = (leader + 1) % 3 + 1;
    let original = swap_in_empty_disk(&mut cluster, first);
    while cluster.conf(leader).learners.is_empty() {
        assert!(cluster.now.0 < 60_000_000, "the empty disk is not admitted");
        cluster.step();
    }
    (cluster, [leader, first, second], original)
}

#[test]
fn original_disk_restores_quorum_until_replacement_promoted() {
    for delay_ms in (0..).step_by(20) {
        let (mut cluster, [leader, first, second], original) = mid_replacement();
        cluster.run(delay_ms);
        if cluster.snapshots > 0 {
            assert!(delay_ms > 0);
            break;
        }
        swap_in_empty_disk(&mut cluster, second);
        cluster.run(3_000);
        put_back(&mut cluster, first, original);
        assert!(cluster.write("after", "v").is_ok(), "after {delay_ms} ms");
        assert!(cluster.until(|cluster| cluster.voters() == [1, 2, 3]), "after {delay_ms} ms");
        cluster.crash(leader);
        assert!(cluster.reads_all("old") && cluster.reads("after", "v"));
    }
}

#[test]
fn original_disk_returning_midway_keeps_vote() {
    for crashes_leader in [false, true] {
        let (mut cluster, [leader, first, second], original) = mid_replacement();
        put_back(&mut cluster, first, original);
        if crashes_leader {
            cluster.crash(leader);
        }
        cluster.fill("new");
        cluster.run(3_000);
        let conf = cluster.conf(second);
        assert_eq!((conf.voters, conf.learners), (vec![1, 2, 3], Vec::new()));
    }
}
