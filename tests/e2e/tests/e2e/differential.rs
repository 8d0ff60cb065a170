//! Random commands get the same replies from kvorum as from Valkey or Redis; see `differential/`.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use kvorum_e2e::resp::{Answer, Resp};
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
    Some(start_reference("redis-server", cluster))
}

fn start_reference(program: &str, cluster: &Cluster) -> (Process, PortBlock, u16) {
    let ports = PortBlock::take();
    let port = ports.of(1).resp;
    let mut redis = Command::new(program);
    redis.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", "", "--hz", "100"]);
    // SORT ALPHA follows the locale.
    redis.env("LC_ALL", "C").current_dir(cluster.scratch()).stdout(Stdio::null());
    let redis = Process::start(&mut redis);
    until("redis-server listens", || Resp::connect(port).ok());
    (redis, ports, port)
}

#[test]
#[ignore = "slow"]
fn every_data_command_answers_as_redis_server_does() {
    let cluster = Cluster::start();
    // Through a follower, commands and replies also pass the codec between nodes.
    let [_, follower, _] = cluster.roles("key");
    compare(&cluster, follower);
}

#[test]
#[ignore = "slow"]
fn a_single_node_with_tiny_pages_answers_as_redis_server_does() {
    let cluster = Plan::nodes(1).with("test_tiny_pages", "1").start();
    compare(&cluster, 1);
}

fn compare(cluster: &Cluster, node: u32) {
    if !is_installed("python3") {
        return;
    }
    let mut servers = Vec::from_iter(start_redis(cluster).map(|server| ("redis-7", server)));
    for (reference, program) in [("valkey-9", "valkey-server"), ("redis-8", "redis-server-8")] {
        if is_installed(program) {
            servers.push((reference, start_reference(program, cluster)));
        }
    }
    let ports = servers.iter().map(|(reference, (_, _, port))| format!("--{reference}={port}"));
    let report = succeed(Command::new("python3").args(["-B", MAIN]).args(ports).args([
        format!("--kvorum={}", cluster.node(node).ports().resp),
        format!("--seed={}", size("KVORUM_E2E_SEED", 1)),
        format!("--seeds={}", size("KVORUM_E2E_SEEDS", 1)),
    ]));
    eprintln!("{report}");
}

#[test]
fn docs_list_exactly_the_commands_that_differ_from_valkey() {
    if !is_installed("valkey-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let (_valkey, _ports, port) = start_reference("valkey-server", &cluster);
    let theirs = command_names(Resp::connect(port).unwrap());
    let ours = command_names(cluster.node(1).resp());
    let page = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/redis-compat.md"
    ))
    .unwrap();
    for (label, only) in
        [("Only in Valkey:", &theirs - &ours), ("Only in kvorum:", &ours - &theirs)]
    {
        let paragraph = page.split("\n\n").find(|text| text.starts_with(label)).unwrap();
        let listed: BTreeSet<_> =
            paragraph.split('`').skip(1).step_by(2).map(str::to_owned).collect();
        // A command stands for its subcommands.
        let expected = only
            .iter()
            .filter(|name| name.split_once(' ').is_none_or(|(parent, _)| !only.contains(parent)));
        assert_eq!(listed, expected.cloned().collect(), "{label}");
    }
}

/// With subcommands, except HELP, which every command with subcommands must answer.
fn command_names(mut resp: Resp) -> BTreeSet<String> {
    let Answer::Array(names) = resp.say(&["COMMAND", "LIST"]) else { panic!("no list") };
    let names = names.iter().map(|name| {
        str::from_utf8(name.value().unwrap()).unwrap().to_uppercase().replace('|', " ")
    });
    let names: BTreeSet<_> = names.filter(|name| !name.ends_with(" HELP")).collect();
    for (parent, _) in names
        .iter()
        .filter_map(|name| name.split_once(' '))
        .filter(|(parent, _)| *parent != "CLUSTER")
    {
        assert_eq!(resp.say(&[parent, "HELP"]).error(), None, "{parent}");
    }
    names
}
