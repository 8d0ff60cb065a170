//! Nodes that die, hang or lose their disk while clients write: nothing acknowledged is lost, and
//! the others go on. All kinds of keyspace go through the same stories.

use std::thread;
use std::time::{Duration, Instant};

use kvorum_e2e::{Cluster, Ledger, Load, on_both_layouts, until};

use crate::keyspaces::{FOLLOWERS, Keyspace, LEADER, ports_without};

fn start(keyspace: Keyspace) -> Cluster {
    let cluster = keyspace.plan().start();
    keyspace.await_leader(&cluster);
    cluster
}

/// Reads all that was written through every node.
pub fn verified(load: Load, cluster: &Cluster) -> Ledger {
    let ledger = load.stop();
    ledger.verify(&cluster.resp_ports());
    ledger
}

pub fn each_node_is_killed_in_turn(keyspace: Keyspace) -> Ledger {
    let mut cluster = start(keyspace);
    let load = Load::start(&cluster.resp_ports());
    for id in 1..=3 {
        load.await_progress(200);
        cluster.node_mut(id).kill();
        load.await_progress(200);
        cluster.start_all();
    }
    load.await_progress(200);
    verified(load, &cluster)
}

#[test]
fn eventual_keyspace_survives_rolling_kills() {
    each_node_is_killed_in_turn(Keyspace::Eventual);
}

#[test]
fn strong_keyspace_survives_rolling_kills() {
    on_both_layouts(|layout| drop(each_node_is_killed_in_turn(Keyspace::Strong(layout))));
}

pub fn all_nodes_are_killed_at_once(keyspace: Keyspace) -> Ledger {
    let mut cluster = start(keyspace);
    let load = Load::start(&cluster.resp_ports());
    for _ in 0..3 {
        load.await_progress(300);
        cluster.kill_all();
        cluster.start_all();
    }
    load.await_progress(300);
    verified(load, &cluster)
}

#[test]
#[ignore = "slow"]
fn eventual_keyspace_survives_killing_all_nodes() {
    all_nodes_are_killed_at_once(Keyspace::Eventual);
}

#[test]
#[ignore = "slow"]
fn strong_keyspace_survives_killing_all_nodes() {
    on_both_layouts(|layout| drop(all_nodes_are_killed_at_once(Keyspace::Strong(layout))));
}

pub fn a_node_hangs(keyspace: Keyspace) -> Ledger {
    const HANG: Duration = Duration::from_secs(20);
    let mut cluster = start(keyspace);
    let load = Load::start(&cluster.resp_ports());
    load.await_progress(200);
    let frozen = Instant::now();
    cluster.node(LEADER).freeze();
    until("the others notice that the node is gone", || {
        let noticed = FOLLOWERS.map(|id| cluster.node(id).sees() == 2);
        (noticed == [true, true]).then_some(())
    });
    let noticed = frozen.elapsed();
    assert!(noticed < HANG / 2, "it took {noticed:?} to notice");
    load.await_progress(200);
    // Sleep, because how long it hangs is what this test is about.
    thread::sleep(HANG.saturating_sub(frozen.elapsed()));
    load.await_progress(200);
    cluster.node(LEADER).thaw();
    cluster.await_whole();
    load.await_progress(200);
    verified(load, &cluster)
}

#[test]
#[ignore = "slow"]
fn paused_node_blocks_nobody_and_rejoins() {
    a_node_hangs(Keyspace::Eventual);
}

/// The leader loses its disk under load and is rebuilt. Acknowledged writes are then read from a
/// majority that needs it.
pub fn a_disk_is_wiped(keyspace: Keyspace) -> (Cluster, Ledger) {
    let mut cluster = start(keyspace);
    let load = Load::start(&cluster.resp_ports());
    load.await_progress(500);
    cluster.node_mut(LEADER).kill();
    cluster.node(LEADER).wipe();
    load.await_progress(100);
    cluster.node_mut(LEADER).start();
    cluster.await_whole();
    load.await_progress(100);
    let ledger = load.stop();
    assert!(cluster.node(LEADER).log().contains("rebuilt from other nodes"));
    cluster.node_mut(FOLLOWERS[0]).kill();
    ledger.verify(&ports_without(&cluster, FOLLOWERS[0]));
    (cluster, ledger)
}

#[test]
#[ignore = "slow"]
fn wiped_node_rebuilds_eventual_keyspace() {
    let (mut cluster, ledger) = a_disk_is_wiped(Keyspace::Eventual);
    // What it has rebuilt is whole: it alone has everything that was acknowledged.
    cluster.node_mut(FOLLOWERS[1]).kill();
    ledger.verify_alone(cluster.node(LEADER).ports().resp);
}

#[test]
#[ignore = "slow"]
fn wiped_node_votes_again_in_strong_keyspace() {
    on_both_layouts(|layout| drop(a_disk_is_wiped(Keyspace::Strong(layout))));
}
