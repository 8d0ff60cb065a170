//! A rolling upgrade from the last release, whose binary is `KVORUM_OLD_BIN`: `just upgrade-e2e`.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "all of this is tests, also the functions that are called by several"
)]

use std::fs;
use std::path::{Path, PathBuf};

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Load, Node, Plan, exec, http, kvorum, run_with, until};

/// The highest feature level of the last release, and its segment version.
const OLD_LEVEL: u64 = 4;
const OLD_SEGMENTS: u8 = 8;

#[test]
fn the_log_engine_is_upgraded_under_load() {
    upgrade(Plan::nodes(3));
}

#[test]
fn an_encrypted_sharded_cluster_is_upgraded_under_load() {
    let (code, key) = run_with(&["key", "new"], &[], "");
    assert_eq!(code, 0, "{key}");
    let key = key.lines().next().unwrap();
    upgrade(Plan::nodes(3).with("master_key", key).with("default_partitions", "4"));
}

#[test]
fn an_index_on_disk_is_upgraded_under_load() {
    upgrade(Plan::nodes(3).with("engine", "redb"));
}

#[test]
fn restore_through_old_release_never_revives_users() {
    let secret = "0123456789abcdef0123456789abcdef-of-the-nodes";
    let plan = Plan::nodes(1).with("auth", "required").with("jwt_secret", secret);
    let mut cluster = plan.with("cluster_secret", secret).prepare();
    let path = |name| cluster.scratch().join(name).to_str().unwrap().to_owned();
    let file = path("users.toml");
    let location = path("backups");
    let local = [("KVORUM_USERS_FILE", file.as_str()), ("KVORUM_JWT_SECRET", secret)];
    for user in ["root", "eve"] {
        assert_eq!(run_with(&["user", "add", user, "--role", "admin"], &local, "pw").0, 0);
    }
    let (_, token) = run_with(&["token", "issue", "root"], &local, "");
    let node = cluster.node_mut(1);
    node.set("users_file", &file);
    node.set_binary(&old_binary());
    node.start();
    node.await_whole();
    let endpoint = node.endpoint();
    let backup = |line: &str| {
        let words = Vec::from_iter(line.split(' ').chain([location.as_str()]));
        run_with(&words, &[("KVORUM_ENDPOINT", &endpoint), ("KVORUM_TOKEN", token.trim())], "")
    };
    let (code, text) = backup("backup create --raise-feature-level");
    assert_eq!(code, 0, "{text}");
    let header = format!("Bearer {}", token.trim());
    let headers = [("Authorization", header.as_str())];
    let removed = http::request(node.ports().http, "DELETE", "/v1/users/eve", &headers, b"");
    assert_eq!(removed.unwrap().status, 200);

    for (line, succeeds, words) in [
        ("backup restore --replace --dry-run", true, "the node runs an older release"),
        ("backup restore --replace --yes --users", false, "node 1 does not support --users"),
        ("backup restore --replace --yes", true, "(--users overrides that): user eve"),
    ] {
        let (code, text) = backup(line);
        assert!((code == 0) == succeeds && text.contains(words), "{line}: {text}");
        let logins = ["root", "eve"].map(|user| node.resp().say(&["AUTH", user, "pw"]).is_ok());
        assert_eq!(logins, [true, false], "{line}");
    }
}

fn old_binary() -> PathBuf {
    std::env::var_os("KVORUM_OLD_BIN").expect("KVORUM_OLD_BIN is set").into()
}

fn upgrade(plan: Plan) {
    let old = old_binary();
    let mut run = Run::start(plan, &old);
    run.replace(1, kvorum(), Node::stop);
    run.replace(2, kvorum(), Node::kill);
    await_upgraded(run.cluster.node(1), &[1, 2]);
    let endpoint = run.cluster.node(1).endpoint();
    let early = exec("cluster", &["upgrade", "--yes", "--endpoint", &endpoint]);
    assert!(!early.status.success(), "node 3 runs the old release: {early:?}");
    run.change_keyspaces("mixed");
    run.rebuild(1);
    run.replace(3, kvorum(), Node::stop);
    run.change_keyspaces("upgraded");
    run.await_checkpoints();

    for (id, end) in [(2, Node::kill as fn(&mut Node)), (1, Node::stop)] {
        assert_eq!(run.cluster.node(id).segment_version(), OLD_SEGMENTS);
        run.replace(id, &old, end);
        await_upgraded(run.cluster.node(3), if id == 1 { &[2, 3] } else { &[1, 3] });
        run.replace(id, kvorum(), Node::stop);
    }
    assert_eq!(run.feature_level(), OLD_LEVEL);

    run.cluster.cli(1, &["cluster", "upgrade", "--yes"]);
    assert!(run.feature_level() > OLD_LEVEL);
    for node in run.cluster.nodes() {
        until("new formats are written", || (node.segment_version() > OLD_SEGMENTS).then_some(()));
    }
    run.change_keyspaces("raised");
    run.await_checkpoints();
    run.assert_locked_out(3, &old);
    for id in 1..=3 {
        run.replace(id, kvorum(), Node::kill);
    }
    run.verify();
}

/// Waits until `observer` lists a version for exactly these nodes: the old release announces none.
fn await_upgraded(observer: &Node, ids: &[u64]) {
    until("the upgraded nodes have a version", || {
        let listed = http::get(observer.ports().http, "/v1/nodes").ok()?.json();
        let upgraded = listed["nodes"].as_array()?.iter().filter(|node| node["build"] != "");
        let found: Vec<u64> = upgraded.filter_map(|node| node["id"].as_u64()).collect();
        (found == ids).then_some(())
    });
}

/// A cluster under load in both modes.
struct Run {
    cluster: Cluster,
    loads: [Load; 2],
    /// How many elements each collection has.
    elements: i64,
}

impl Run {
    fn start(plan: Plan, old: &Path) -> Run {
        // A small store, so that each release takes checkpoints and compacts the other's segments.
        let plan = plan.with("segment_size", "512KiB").with("max_value", "16KiB");
        let plan = plan.with("max_disk", "48MiB").with("watch_history", "1MiB");
        let mut cluster = plan.with("showcase", "true").prepare();
        cluster.nodes_mut().iter_mut().for_each(|node| node.set_binary(old));
        cluster.start_all();
        // Collections and notifications bring the cluster to the old release's highest level.
        until("notifications are on", || {
            let command = ["CONFIG", "SET", "notify-keyspace-events", "KEA"];
            cluster.node(1).resp().say(&command).is_ok().then_some(())
        });
        let loads = [0, 1].map(|database| Load::light(database, "QUORUM", &cluster.resp_ports()));
        let mut run = Run { cluster, loads, elements: 0 };
        run.work();
        run.await_checkpoints();
        assert_eq!(run.feature_level(), OLD_LEVEL);
        run
    }

    /// Restarts a node on another binary, which must find all of its data.
    fn replace(&mut self, id: u32, binary: &Path, end: fn(&mut Node)) {
        self.cluster.cli(id, &["cluster", "can-stop", &id.to_string()]);
        end(self.cluster.node_mut(id));
        self.await_progress();
        let node = self.cluster.node_mut(id);
        let logged = node.log().len();
        node.set_binary(binary);
        self.cluster.start_all();
        self.work();
        // Replication would hide a node that dropped its own data.
        let log = self.cluster.node(id).log().split_off(logged);
        assert!(!["corrupt", "damage", "rebuil"].iter().any(|word| log.contains(word)), "{log}");
    }

    /// Replaces a node's disk, so that it takes snapshots from its peers.
    fn rebuild(&mut self, id: u32) {
        self.cluster.node_mut(id).kill();
        self.cluster.node(id).wipe();
        self.cluster.start_all();
        self.work();
    }

    fn change_keyspaces(&self, name: &str) {
        for words in [&["create", name][..], &["split", name, "--partitions=4", "--yes"]] {
            self.cluster.cli(2, &[&["keyspace"], words].concat());
        }
        self.cluster.cli(2, &["cluster", "wait"]);
        self.cluster.cli(2, &["keyspace", "drop", name, "--yes"]);
    }

    /// Waits for the cluster to settle, and adds to a collection of each type through every node.
    fn work(&mut self) {
        self.cluster.cli(1, &["cluster", "wait", "--timeout=2m"]);
        for node in self.cluster.nodes() {
            let mut client = node.resp();
            for _ in 0..10 {
                self.elements += 1;
                let element = self.elements.to_string();
                for command in [
                    &["HSET", "hash", &element, "v"][..],
                    &["RPUSH", "list", &element],
                    &["SADD", "set", &element],
                    &["ZADD", "sorted", &element, &element],
                    &["XADD", "stream", &element, "f", "v"],
                ] {
                    let answer = until("a write executes", || {
                        Some(client.say(command)).filter(|answer| !answer.is_not_executed())
                    });
                    assert!(answer.error().is_none(), "{command:?}: {answer:?}");
                }
            }
        }
        self.await_progress();
    }

    fn await_progress(&self) {
        self.loads.iter().for_each(|load| load.await_progress(100));
    }

    /// Overwrites a large value until every node has freed the oldest of its segments.
    fn await_checkpoints(&self) {
        let oldest = |node: &Node| {
            let files = fs::read_dir(node.data_dir().join("store")).unwrap().flatten();
            let paths = files.map(|file| file.path());
            paths.filter(|path| path.extension() == Some("log".as_ref())).min().unwrap()
        };
        let segments: Vec<PathBuf> = self.cluster.nodes().iter().map(oldest).collect();
        let filler = "x".repeat(16_000);
        let mut client = self.cluster.node(1).resp();
        client.select(1).unwrap();
        until("every node has freed a segment", || {
            for _ in 0..10 {
                client.say(&["SET", "filler", &filler]);
            }
            segments.iter().all(|segment| !segment.exists()).then_some(())
        });
    }

    /// The old release refuses a directory once the level has risen, and the new one still opens it.
    fn assert_locked_out(&mut self, id: u32, old: &Path) {
        let node = self.cluster.node_mut(id);
        node.stop();
        node.set_binary(old);
        let refusal = node.refuse();
        assert!(refusal.code == Some(78) && refusal.sentence.contains("version"), "{refusal:?}");
        node.set_binary(kvorum());
        self.cluster.start_all();
        self.work();
    }

    fn feature_level(&self) -> u64 {
        let status = http::get(self.cluster.node(1).ports().http, "/v1/cluster/rebalance").unwrap();
        status.json()["feature_level"].as_u64().unwrap()
    }

    /// Checks that every node returns every acknowledged write.
    fn verify(self) {
        for load in self.loads {
            load.stop().verify(&self.cluster.resp_ports());
        }
        for node in self.cluster.nodes() {
            let mut client = node.resp();
            for command in [
                ["HLEN", "hash"],
                ["LLEN", "list"],
                ["SCARD", "set"],
                ["ZCARD", "sorted"],
                ["XLEN", "stream"],
            ] {
                assert_eq!(client.say(&command), Answer::Integer(self.elements), "{command:?}");
            }
            let Answer::Array(list) = client.say(&["LRANGE", "list", "0", "-1"]) else {
                unreachable!("LRANGE returns an array");
            };
            for (element, number) in list.iter().zip(1_i64..) {
                assert_eq!(element.value(), Some(number.to_string().as_bytes()));
            }
        }
    }
}
