//! Redis's ACL command on the users of a cluster.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Node, Plan, PortBlock, Process, run_with, until};

use crate::client_scripts::{is_installed, script, succeed};

#[test]
fn redis_py_manages_users_through_any_node() {
    let Some(mut command) = script("test_acl.py", &["redis"]) else { return };
    let secret = "0123456789abcdef-of-the-nodes";
    let mut cluster =
        Plan::nodes(3).with("auth", "required").with("cluster_secret", secret).prepare();
    // Users that are added separately differ, and all but one of them would be logged out.
    let original = cluster.scratch().join("users.toml");
    let add =
        ["user", "add", "root", "--role", "admin", "--users-file", original.to_str().unwrap()];
    assert_eq!(run_with(&add, &[], "secret").0, 0);
    for node in cluster.nodes_mut() {
        let file = node.data_dir().with_extension("toml");
        std::fs::copy(&original, &file).unwrap();
        node.set("users_file", file.to_str().unwrap());
    }
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    for mut resp in cluster.nodes().iter().map(Node::resp) {
        let answer = resp.say(&["AUTH", "root", "secret"]);
        assert!(answer.is_ok(), "{answer:?}");
        until("the cluster takes changes of users", || {
            resp.say(&["ACL", "SETUSER", "probe", "+ping"]).is_ok().then_some(())
        });
        assert_eq!(resp.say(&["ACL", "DELUSER", "probe"]), Answer::Integer(1));
    }
    succeed(command.args(cluster.resp_ports().iter().map(u16::to_string)));
}

fn names(resp: &mut Resp, words: &[&str]) -> BTreeSet<String> {
    let Answer::Array(names) = resp.say(words) else { panic!("{words:?} returns no list") };
    names.iter().map(|name| String::from_utf8_lossy(name.value().unwrap()).into_owned()).collect()
}

/// A command in another category than in Redis would let a rule allow more than it does there.
#[test]
fn command_categories_match_redis() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let list = |resp: &mut Resp, category: &str| names(resp, &["ACL", "CAT", category]);
    let ports = PortBlock::take();
    let port = ports.of(1).resp;
    let mut command = Command::new("redis-server");
    command.args(["--bind", "127.0.0.1", "--save", "", "--port", &port.to_string()]);
    let _server = Process::start(command.current_dir(cluster.scratch()).stdout(Stdio::null()));
    let mut redis = until("redis-server listens", || Resp::connect(port).ok());
    let mut kvorum = cluster.node(1).resp();

    let all = |resp: &mut Resp| &list(resp, "fast") | &list(resp, "slow");
    let mut shared = &all(&mut redis) & &all(&mut kvorum);
    assert!(shared.len() > 200, "{shared:?}");
    // A command with subcommands only prints their help.
    let parents: BTreeSet<String> =
        shared.iter().filter_map(|name| Some(name.split_once('|')?.0.to_owned())).collect();
    shared.retain(|name| name == "command" || !parents.contains(name));
    let mut differences = Vec::new();
    for category in names(&mut redis, &["ACL", "CAT"]) {
        let differing = &(&list(&mut redis, &category) ^ &list(&mut kvorum, &category)) & &shared;
        differences.extend(differing.iter().map(|name| format!("{name} @{category}")));
    }
    assert_eq!(differences, [""; 0]);
}
