//! A rolling upgrade from the last release, whose binary is `KVORUM_OLD_BIN`: `just upgrade-e2e`.

#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "all of this is tests, also the functions that are called by several"
)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_core::format::FEATURE_LEVELS;
use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Load, Node, Plan, http, kvorum, run_with, until};

/// The highest feature level of the last release, and its segment version.
const OLD_LEVEL: u64 = 5;
const OLD_SEGMENTS: u8 = 9;
/// The end of its version.
const OLD_BUILD: &str = "+b999370";

#[test]
fn the_log_engine_is_upgraded_under_load() {
    upgrade(Plan::nodes(3).full_segments());
}

#[test]
fn an_encrypted_sharded_cluster_is_upgraded_under_load() {
    let (code, key) = run_with(&["key", "new"], &[], "");
    assert_eq!(code, 0, "{key}");
    let key = key.lines().next().unwrap();
    upgrade(Plan::nodes(3).full_segments().with("master_key", key).with("default_partitions", "4"));
}

#[test]
fn an_index_on_disk_is_upgraded_under_load() {
    upgrade(Plan::nodes(3).full_segments().with("engine", "redb"));
}

/// Its operator has never run `kvorum cluster upgrade`, so the new nodes migrate while old ones run.
#[test]
fn a_cluster_below_the_old_level_is_upgraded_under_load() {
    let cluster = Plan::nodes(3).full_segments().prepare();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/a4e0787/data/log.tar.gz");
    let tar = Command::new("tar").arg("-xzf").arg(archive).current_dir(cluster.scratch()).status();
    assert!(tar.unwrap().success());
    let mut run = Run::start(cluster, &old_binary());
    assert!(run.feature_level() < OLD_LEVEL);
    for id in 1..=3 {
        // This cluster once required logins.
        run.cluster.node_mut(id).set("auth", "disabled");
        run.replace(id, kvorum(), Node::stop);
        run.change_keyspaces(&format!("after{id}"));
    }
    assert_eq!(run.feature_level(), OLD_LEVEL);
    run.verify();
}

/// The nodes share one users file, which those of the old release write and the new ones only read.
#[test]
fn a_secured_cluster_is_upgraded_without_a_failed_login() {
    const SECRET: &str = "0123456789abcdef0123456789abcdef";
    let plan = Plan::nodes(3).full_segments().binary(&old_binary()).with("auth", "required");
    let mut cluster = plan.with("cluster_secret", SECRET).with("jwt_secret", SECRET).prepare();
    let file = cluster.scratch().join("users.toml").display().to_string();
    let add = |name: &str| {
        let words = ["user", "add", name, "--role", "admin", "--users-file", &file];
        assert_eq!(run_with(&words, &[], "pw").0, 0);
    };
    add("root");
    add("removed");
    cluster.set("users_file", &file);
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    let log_in = |node: &Node, user: &str| {
        let mut client = node.resp();
        let answer = client.say(&["AUTH", user, "pw"]);
        answer.error().map(str::to_owned).map_or(Ok(client), Err)
    };
    let as_root = |node: &Node, line: &str| {
        let mut client = log_in(node, "root").unwrap();
        let words = Vec::from_iter(line.split(' '));
        until(line, || client.say(&words).error().is_none().then_some(()));
    };
    as_root(cluster.node(3), "ACL DELUSER removed");
    let mut users = vec!["root".to_owned()];
    for id in 1..=3 {
        let check = |cluster: &Cluster, users: &[String]| {
            for node in cluster.running() {
                assert!(users.iter().all(|user| log_in(node, user).is_ok()), "node {}", node.id());
                assert!(log_in(node, "removed").is_err_and(|error| error.starts_with("WRONGPASS")));
            }
        };
        cluster.node_mut(id).stop();
        check(&cluster, &users);
        cluster.node_mut(id).set_binary(kvorum());
        cluster.node_mut(id).start();
        cluster.node_mut(id).await_whole();
        check(&cluster, &users);
        // One change through each release, and one in the file.
        let names = ["new", "old", "file"].map(|kind| format!("{kind}{id}"));
        as_root(cluster.node(1), &format!("ACL SETUSER {} on >pw ~* +@read", names[0]));
        as_root(cluster.node(3), &format!("ACL SETUSER {} on >pw ~* +@read", names[1]));
        add(&names[2]);
        for node in cluster.nodes() {
            let mut root = log_in(node, "root").unwrap();
            until("the node has the new users", || {
                let listed = format!("{:?}", root.say(&["ACL", "USERS"]));
                names.iter().all(|name| listed.contains(name)).then_some(())
            });
        }
        users.extend(names);
        check(&cluster, &users);
    }
    let rotate =
        || log_in(cluster.node(1), "root").unwrap().say(&["ACL", "SETUSER", "old1", ">next"]);
    assert!(rotate().error().unwrap().contains("needs feature level 6"));
    let endpoint = cluster.node(1).endpoint();
    let words = ["cluster", "upgrade", "--yes", "--endpoint", &endpoint, "--user", "root"];
    let password = cluster.scratch().join("password");
    fs::write(&password, "pw").unwrap();
    let environment = [("KVORUM_PASSWORD_FILE", password.to_str().unwrap())];
    until("the level rises", || (run_with(&words, &environment, "").0 == 0).then_some(()));
    assert!(rotate().is_ok());
    assert!(cluster.nodes().iter().all(|node| users.iter().all(|user| log_in(node, user).is_ok())));
}

fn old_binary() -> PathBuf {
    std::env::var_os("KVORUM_OLD_BIN").expect("KVORUM_OLD_BIN is set").into()
}

fn upgrade(plan: Plan) {
    let old = old_binary();
    let mut run = Run::start(plan.prepare(), &old);
    assert_eq!(run.feature_level(), OLD_LEVEL);
    run.replace(1, kvorum(), Node::stop);
    run.replace(2, kvorum(), Node::kill);
    await_upgraded(run.cluster.node(1), &[1, 2]);
    run.change_keyspaces("mixed");
    run.move_and_publish();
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
    assert_eq!(run.feature_level(), u64::from(FEATURE_LEVELS.1));
    run.change_keyspaces("finished");
    run.move_and_publish();
    run.await_checkpoints();
    for id in 1..=3 {
        run.replace(id, kvorum(), Node::kill);
    }

    // The old release must not misread the formats of the new level.
    let node = run.cluster.node_mut(1);
    node.stop();
    node.set_binary(&old);
    assert_eq!(node.refuse().code, Some(78));
    node.set_binary(kvorum());
    run.cluster.start_all();
    run.verify();
}

/// Waits until `observer` lists the new version for exactly these nodes.
fn await_upgraded(observer: &Node, ids: &[u64]) {
    until("the upgraded nodes have another version", || {
        let listed = http::get(observer.ports().http, "/v1/nodes").ok()?.json();
        let is_new = |build: &str| !build.is_empty() && !build.ends_with(OLD_BUILD);
        let nodes = listed["nodes"].as_array()?.iter();
        let upgraded = nodes.filter(|node| node["build"].as_str().is_some_and(is_new));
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
    fn start(mut cluster: Cluster, old: &Path) -> Run {
        // A small store, so that each release takes checkpoints and compacts the other's segments.
        for (name, value) in [
            ("segment_size", "512KiB"),
            ("max_value", "16KiB"),
            ("max_disk", "48MiB"),
            ("watch_history", "1MiB"),
            ("showcase", "true"),
        ] {
            cluster.set(name, value);
        }
        cluster.nodes_mut().iter_mut().for_each(|node| node.set_binary(old));
        cluster.start_all();
        until("notifications are on", || {
            let command = ["CONFIG", "SET", "notify-keyspace-events", "KEA"];
            cluster.node(1).resp().say(&command).is_ok().then_some(())
        });
        let loads = [0, 1].map(|database| Load::light(database, "QUORUM", &cluster.resp_ports()));
        let mut run = Run { cluster, loads, elements: 0 };
        run.work();
        run.await_checkpoints();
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

    /// These work in another way from the new level on.
    fn move_and_publish(&self) {
        let mut subscribers: Vec<_> = self.cluster.nodes().iter().map(Node::resp).collect();
        subscribers.iter_mut().for_each(|client| drop(client.say(&["SUBSCRIBE", "moved"])));
        for (number, node) in self.cluster.nodes().iter().enumerate() {
            let text = number.to_string();
            let mut client = node.resp();
            client.say(&["SET", "moving", &text]);
            assert_eq!(client.say(&["MOVE", "moving", "7"]), Answer::Integer(1));
            client.select(7).unwrap();
            let script = "redis.call('PUBLISH', 'moved', redis.call('GETDEL', KEYS[1]))";
            assert_eq!(client.say(&["EVAL", script, "1", "moving"]).error(), None);
            let message = ["message", "moved", &text].map(|part| Answer::Bulk(part.into()));
            for subscriber in &mut subscribers {
                assert_eq!(subscriber.receive().unwrap(), Answer::Array(message.to_vec()));
            }
        }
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
