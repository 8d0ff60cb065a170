//! The console of `kvorum dev`: what is broken there is broken, and what is healed is well again.

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Dev, DevNode, http, run, until};
use serde_json::{Value, json};

/// A cluster with a console.
struct Session {
    dev: Dev,
    nodes: Vec<DevNode>,
}

impl Session {
    fn start() -> Session {
        let ports = ["--auto-ports", "--base-port-offset", "11000"];
        let dev = Dev::start(&[&ports[..], &["--ephemeral", "--console", "--showcase"]].concat());
        let ready = dev.event("ready");
        let nodes = ready["nodes"].as_array().expect("a list of nodes");
        let nodes = nodes.iter().map(DevNode::of).collect();
        Session { dev, nodes }
    }

    fn node(&self, id: u32) -> DevNode {
        self.nodes[id as usize - 1]
    }

    /// Types a line that is obeyed.
    fn run(&self, line: &str) {
        self.dev.command(line);
        self.dev.event("done");
    }

    /// How the console says that the nodes are.
    fn status(&self) -> Vec<Value> {
        self.dev.command("status");
        self.dev.event("status")["nodes"].as_array().expect("a list of nodes").clone()
    }

    /// Waits until a node thinks so of another one.
    fn await_view(&self, by: u32, of: u32, state: &str) {
        until(&format!("node {of} is {state} for node {by}"), || {
            let seen = http::get(self.node(by).http, "/v1/nodes").ok()?.json();
            let seen = seen["nodes"].as_array()?.iter().find(|node| node["id"] == of)?.clone();
            (seen["state"] == state && seen["up"] == (state == "alive")).then_some(())
        });
    }

    /// Writes at `QUORUM` through a node, into the eventual keyspace.
    fn write(&self, id: u32, key: &str) -> Answer {
        let mut client = Resp::connect(self.node(id).resp).expect("the node takes connections");
        assert!(client.say(&["SELECT", "1"]).is_ok());
        client.say(&["SET", key, "written"])
    }

    /// Waits until every node holds the same, which is something.
    fn await_equal(&self) {
        let digest = |node: &DevNode| {
            let path = "/v1/repair?keyspace=eventual";
            let answer = http::get(node.http, path).ok()?.json();
            answer["keyspaces"][0]["digest"].as_str().map(str::to_owned)
        };
        until("all nodes hold the same", || {
            let digests: Vec<String> = self.nodes.iter().map(digest).collect::<Option<_>>()?;
            let same = digests.iter().all(|one| *one == digests[0]);
            (same && digests[0] != "0000000000000000").then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn kills_pauses_partitions_and_heals_nodes() {
    let mut session = Session::start();
    session.dev.command("kill 4");
    let refused = session.dev.event("refused");
    assert_eq!(refused["text"], "unknown node \"4\"; the nodes are 1, 2, 3");

    session.run("kill 2");
    session.await_view(1, 2, "down");
    let endpoint = format!("127.0.0.1:{}", session.node(1).grpc);
    let (code, status) = run("status", &["--endpoint", &endpoint]);
    assert_eq!((code, &status["nodes"][1]["state"]), (3, &json!("down")));
    assert!(session.write(1, "while-2-was-down").is_ok());
    session.run("start 2");
    assert_eq!(session.dev.event("back")["node"], 2);
    session.await_equal();

    session.run("pause 3");
    session.await_view(1, 3, "down");
    assert!(session.write(1, "while-3-was-paused").is_ok());
    assert_eq!(
        session.status()[2],
        json!({"node": 3, "state": "paused", "cut_off_from": [], "leads": null})
    );
    session.run("resume 3");
    session.await_view(1, 3, "alive");

    session.run("cut 1 2,3");
    session.await_view(2, 1, "down");
    session.await_view(1, 2, "suspect");
    session.await_view(1, 3, "suspect");
    assert_eq!(session.status()[0]["cut_off_from"], json!([2, 3]));
    let alone = session.write(1, "cut-off");
    assert!(alone.error().is_some(), "one of three is no quorum: {alone:?}");
    assert!(session.write(2, "while-1-was-cut-off").is_ok());

    session.run("kill 3");
    session.run("heal");
    for (by, of) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
        session.await_view(by, of, "alive");
    }
    session.await_equal();

    session.run("pause 1");
    session.dev.end_input();
    assert_eq!(session.dev.wait().0.code(), Some(0), "the end of its input ends the cluster");
}

#[test]
#[ignore = "slow"]
fn resized_cluster_restarts_from_its_directory() {
    let directory = tempfile::tempdir().unwrap();
    let flags = "--auto-ports --base-port-offset 11500 --console --no-showcase --secure --data-dir";
    let flags: Vec<&str> = flags.split(' ').chain(directory.path().to_str()).collect();
    let command = |ready: &Value, line: &str| {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        words.push(format!("--endpoint={}", text(&ready["nodes"][2]["grpc"])));
        words.extend(
            ["ca", "cert", "key"].map(|it| format!("--tls-{it}={}", text(&ready["tls"][it]))),
        );
        let words: Vec<&str> = words.iter().map(String::as_str).chain(["--timeout=30s"]).collect();
        let (code, document) = run(words[0], &words[1..]);
        assert_eq!(code, 0, "{line}");
        document
    };
    let mut dev = Dev::start(&flags);
    let ready = dev.event("ready");
    assert_eq!(command(&ready, "keyspace list")["keyspaces"].as_array().unwrap().len(), 1);
    command(&ready, "put k v");
    dev.command("add");
    assert_eq!(dev.event("added")["node"], 4);
    command(&ready, "cluster wait");
    dev.command("drain 1");
    dev.event("drained");
    command(&ready, "cluster remove 1 --yes");
    dev.event("removed");
    dev.end_input();
    assert_eq!(dev.wait().0.code(), Some(0));

    let dev = Dev::start(&flags);
    let ready = dev.event("ready");
    assert_eq!([0, 1, 2].map(|at| DevNode::of(&ready["nodes"][at]).id), [2, 3, 4]);
    assert_eq!(command(&ready, "get k")["value"], "v");
}

#[test]
fn wiped_and_removed_node_leaves_the_console() {
    let directory = tempfile::tempdir().unwrap();
    let flags =
        "--auto-ports --base-port-offset 11700 --console --no-showcase --nodes 4 --data-dir";
    let flags: Vec<&str> = flags.split(' ').chain(directory.path().to_str()).collect();
    let dev = Dev::start(&flags);
    let ready = dev.event("ready");
    dev.command("drain 4");
    dev.event("drained");
    dev.command("kill 4");
    dev.event("died");
    std::fs::remove_dir_all(directory.path().join("node4")).unwrap();
    let endpoint = format!("--endpoint={}", ready["nodes"][0]["grpc"].as_str().unwrap());
    assert_eq!(run("cluster", &["remove", "4", "--yes", "--timeout=30s", &endpoint]).0, 0);
    dev.command("start 4");
    assert_eq!(dev.event("removed")["node"], 4);
}
