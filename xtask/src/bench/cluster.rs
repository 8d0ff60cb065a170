//! What benchmarks ask of a cluster beyond what tests do: a settled leader, and CPU time.

use std::fs;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use kvorum_e2e::{Cluster, Node, until};

/// The node that leads the first partition of `default`, once leadership has settled.
pub(super) fn settled_leader(cluster: &Cluster) -> u32 {
    let mut seen = None;
    until("a leader stays", || {
        thread::sleep(Duration::from_secs(2));
        let leader = cluster.node(1).leader_of("a");
        leader.filter(|leader| seen.replace(*leader) == Some(*leader))
    })
}

/// Waits until no replica is missing or left to move.
pub(super) fn await_settled(cluster: &Cluster) {
    cluster.cli(1, &["cluster", "wait", "--timeout=10m"]);
}

/// The sum of a metric on all running nodes.
pub(super) fn metric(cluster: &Cluster, name: &str) -> f64 {
    cluster.running().map(|node| node.metric(name)).sum()
}

/// CPU time of all running nodes so far, without that of threads that have ended.
pub(super) fn cpu(cluster: &Cluster) -> Result<Duration> {
    cluster.running().map(|node| thread_cpu(node, "")).sum()
}

/// CPU time of a node's threads whose name has this prefix.
pub(super) fn thread_cpu(node: &Node, name: &str) -> Result<Duration> {
    let mut nanos = 0;
    for task in fs::read_dir(format!("/proc/{}/task", node.process().id()))?.flatten() {
        // A thread that has just ended has no figures any more.
        let read = |file| fs::read_to_string(task.path().join(file)).unwrap_or_default();
        if read("comm").starts_with(name) {
            let first = read("schedstat").split(' ').next().and_then(|word| word.parse().ok());
            nanos += first.unwrap_or(0_u64);
        }
    }
    Ok(Duration::from_nanos(nanos))
}

/// The resident memory of a node, in bytes.
#[allow(clippy::cast_precision_loss, reason = "it is far below 2^53")]
pub(super) fn memory(node: &Node) -> f64 {
    node.process().memory() as f64
}
