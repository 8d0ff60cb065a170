//! Random commands get the same replies from kvorum and from redis-server; see `differential/`.

use std::process::{Command, Stdio};

use kvorum_e2e::resp::Resp;
use kvorum_e2e::{Cluster, Plan, PortBlock, Process, until};

use crate::client_scripts::{is_installed, size, succeed};

const MAIN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/differential/main.py");

/// Starts the reference and returns it with its port, unless it is not installed.
pub(crate) fn start_redis(cluster: &Cluster) -> Option<(Process, PortBlock, u16)> {
    if !is_installed("redis-server") {
        return None;
    }
    let version = succeed(Command::new("redis-server").arg("--version"));
    if !version.contains(" v=7.0.") {
        eprintln!("skipped: the reference is Redis 7.0, not {version}");
        return None;
    }
    let ports = PortBlock::take();
    let port = ports.of(1).resp;
    let mut redis = Command::new("redis-server");
    redis.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", "", "--hz", "100"]);
    // SORT ALPHA follows the locale.
    redis.env("LC_ALL", "C").current_dir(cluster.scratch()).stdout(Stdio::null());
    let redis = Process::start(&mut redis);
    until("redis-server listens", || Resp::connect(port).ok());
    Some((redis, ports, port))
}

#[test]
fn every_data_command_answers_as_redis_server_does() {
    let cluster = Cluster::start();
    // Through a follower, commands and replies also pass the codec between nodes.
    let [_, follower, _] = cluster.roles("key");
    compare(&cluster, follower);
}

#[test]
fn a_single_node_with_tiny_pages_answers_as_redis_server_does() {
    let cluster = Plan::nodes(1).with("test_tiny_pages", "1").start();
    compare(&cluster, 1);
}

fn compare(cluster: &Cluster, node: u32) {
    if !is_installed("python3") {
        return;
    }
    let Some((_redis, _ports, port)) = start_redis(cluster) else { return };
    let report = succeed(Command::new("python3").args(["-B", MAIN]).args([
        format!("--redis={port}"),
        format!("--kvorum={}", cluster.node(node).ports().resp),
        format!("--seed={}", size("KVORUM_E2E_SEED", 1)),
        format!("--seeds={}", size("KVORUM_E2E_SEEDS", 1)),
    ]));
    eprintln!("{report}");
}
