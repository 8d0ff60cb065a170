//! A node that restarts on an old image of its disk rebuilds if any peer that it can reach has evidence.
//! Node 1 is rolled back. Node 3 is down during the writes, so node 2 is the only witness.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kvorum_e2e::resp::Resp;
use kvorum_e2e::{Cluster, Ledger, Node, Plan, until};

use crate::convergence::copy;

fn without_third_node() -> Cluster {
    let mut cluster = Plan::nodes(3).with("default_mode", "eventual").start();
    cluster.cli(1, &["cluster", "wait"]);
    cluster.cli(1, &["cluster", "upgrade", "--yes"]);
    cluster.node_mut(3).stop();
    cluster
}

fn take_image(cluster: &Cluster) -> PathBuf {
    let image = cluster.scratch().join("image");
    copy(cluster.node(1).data_dir(), &image);
    image
}

fn put_back(cluster: &Cluster, image: &Path) {
    fs::remove_dir_all(cluster.node(1).data_dir()).unwrap();
    copy(image, cluster.node(1).data_dir());
}

/// Writes at least `count` keys one by one, for at least `span`.
fn write(node: &Node, count: usize, span: Duration) {
    let mut connection = node.resp();
    let since = Instant::now();
    for key in (0..).take_while(|key| *key < count || since.elapsed() < span) {
        let key = format!("filler{key}");
        until("a write is acknowledged", || {
            connection.say(&["SET", &key, "x"]).is_ok().then_some(())
        });
    }
}

fn assert_rebuilds(cluster: &mut Cluster, ledger: &Ledger) {
    cluster.start_all();
    until("node 1 rebuilds", || cluster.node(1).log().contains("have been rebuilt").then_some(()));
    cluster.await_whole();
    ledger.verify_alone(cluster.node(1).ports().resp);
}

#[test]
#[ignore = "slow"]
fn witness_watermark_survives_immediate_crash() {
    let mut cluster = without_third_node();
    write(cluster.node(1), 1, Duration::from_millis(300));
    cluster.node(1).freeze();
    let image = take_image(&cluster);
    cluster.node(1).thaw();
    let ledger = Ledger::write(cluster.node(1).ports().resp, 20, 10);
    // Several times the interval at which log frames carry the watermarks.
    write(cluster.node(1), 10, Duration::from_millis(50));
    cluster.kill_all();
    put_back(&cluster, &image);
    assert_rebuilds(&mut cluster, &ledger);
}

#[test]
#[ignore = "slow"]
fn restarted_image_rebuilds_when_witness_returns() {
    let mut cluster = without_third_node();
    cluster.node_mut(1).stop();
    let image = take_image(&cluster);
    cluster.node_mut(1).start();
    cluster.node_mut(1).await_whole();
    write(cluster.node(1), 1, Duration::ZERO);
    let ledger = Ledger::write(cluster.node(1).ports().resp, 5, 10);
    cluster.node_mut(2).stop();
    cluster.node_mut(1).stop();
    put_back(&cluster, &image);
    cluster.node_mut(1).start();
    let mut alone = until("node 1 serves alone", || {
        let mut connection = Resp::connect(cluster.node(1).ports().resp).ok()?;
        let is_set = connection.say(&["KV.CONSISTENCY", "READ", "ONE", "WRITE", "ONE"]).is_ok();
        (is_set && connection.say(&["SET", "alone", "x"]).is_ok()).then_some(connection)
    });
    // Its LSN passes the witness's watermark, and with the restart its start number does.
    for _ in 0..200 {
        assert!(alone.say(&["SET", "alone", "x"]).is_ok());
    }
    drop(alone);
    cluster.node_mut(1).stop();
    assert_rebuilds(&mut cluster, &ledger);
}

#[test]
fn restart_waits_for_slow_peer_despite_majority() {
    let mut cluster = Cluster::start();
    cluster.node_mut(1).kill();
    cluster.node(2).freeze();
    let before = cluster.node(1).log().len();
    cluster.node_mut(1).start();
    let until_serving = until("node 1 serves", || {
        let log = cluster.node(1).log();
        Some(log[before..].split_once("serving in a cluster")?.0.to_owned())
    });
    cluster.node(2).thaw();
    let given_up = format!("{} did not answer in time", cluster.node(2).endpoint());
    assert!(until_serving.contains(&given_up), "{until_serving}");
}
