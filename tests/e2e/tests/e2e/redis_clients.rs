//! Redis databases, and real cluster clients while the layout changes.

mod broadcasts;
mod failover;
mod resumption;
mod scripts;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Layout, Node, Plan, Process, run_with, until};

use crate::client_scripts::{predis_script, script};
use crate::keyspaces::Keyspace;

/// The output of redis-cli; `None` if it is not installed.
fn redis_cli(words: &[&str]) -> Option<String> {
    let output = Command::new("redis-cli").args(words).output();
    let output = output.inspect_err(|error| eprintln!("skipped redis-cli: {error}")).ok()?;
    Some(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned())
}

fn cluster_port(node: &Node) -> String {
    (node.ports().resp + 4).to_string()
}

fn open_cluster_port(node: &mut Node) {
    node.set("resp_cluster_port", &cluster_port(node));
}

/// A script that loads the cluster, and prints a line for each round in which all its checks hold.
struct Client {
    process: Process,
    output: PathBuf,
}

impl Client {
    fn start(name: &str, library: &str, cluster: &Cluster) -> Option<Client> {
        Some(Client::spawn(
            name,
            script(name, &[library])?.args(cluster.nodes().iter().map(cluster_port)),
            cluster,
        ))
    }

    fn spawn(name: &str, command: &mut Command, cluster: &Cluster) -> Client {
        let output = cluster.scratch().join(name);
        Client { process: Process::start(command.stdout(File::create(&output).unwrap())), output }
    }

    fn await_full_round(&mut self, after: &str) {
        let rounds = || fs::read_to_string(&self.output).unwrap().lines().count();
        let before = rounds();
        let what = format!("{} works after {after}", self.output.display());
        until(&what, || {
            assert_eq!(self.process.ended(), None, "{what}");
            (rounds() > before + 1).then_some(())
        });
    }
}

fn check(cluster: &Cluster, clients: &mut [Client], after: &str) {
    clients.iter_mut().for_each(|client| client.await_full_round(after));
    for port in cluster.nodes().iter().filter(|node| node.is_up()).map(cluster_port) {
        until(&format!("all nodes agree after {after}"), || {
            let report = redis_cli(&["--cluster", "check", &format!("127.0.0.1:{port}")]);
            let is_ok = |text: String| {
                text.contains("All nodes agree") && text.contains("All 16384 slots covered")
            };
            report.is_none_or(is_ok).then_some(())
        });
        if let Some(reply) = redis_cli(&["-c", "-p", &port, "SET", "cli", after]) {
            assert_eq!(reply, "OK", "after {after}");
        }
    }
}

fn clients_follow_the_layout(plan: Plan, split_into: &str) {
    let mut cluster = plan.prepare();
    cluster.nodes_mut().iter_mut().for_each(open_cluster_port);
    cluster.start_all();
    let clients = [("cluster.py", "redis"), ("cluster.cjs", "ioredis")]
        .map(|(name, library)| Client::start(name, library, &cluster));
    let clients = &mut Vec::from_iter(clients.into_iter().flatten());
    check(&cluster, clients, "the start");
    let joiner = cluster.joiner(1);
    open_cluster_port(joiner);
    joiner.start();
    joiner.await_whole();
    cluster.cli(2, &["cluster", "wait"]);
    check(&cluster, clients, "a join");
    cluster.cli(2, &["cluster", "drain", "1", "--yes"]);
    check(&cluster, clients, "a drain");
    let drained = redis_cli(&["-p", &cluster_port(cluster.node(1)), "DBSIZE"]);
    assert!(drained.as_ref().is_none_or(|size| size == "0"), "{drained:?}");
    let victim = cluster.node(2).leader_of("cli").unwrap_or(2);
    cluster.node_mut(victim).kill();
    check(&cluster, clients, "a crash");
    cluster.node_mut(victim).start();
    cluster.await_whole();
    cluster.cli(2, &["cluster", "wait"]);
    cluster.cli(2, &["keyspace", "split", "default", "--partitions", split_into, "--yes"]);
    check(&cluster, clients, "a split");
}

#[test]
#[ignore = "slow"]
fn cluster_clients_follow_an_unsharded_keyspace() {
    clients_follow_the_layout(Plan::nodes(3).layout(Layout::Unsharded), "8");
}

#[test]
#[ignore = "slow"]
fn cluster_clients_follow_a_sharded_keyspace() {
    clients_follow_the_layout(Plan::nodes(3).with("default_partitions", "4"), "32");
}

#[test]
#[ignore = "slow"]
fn cluster_clients_follow_an_eventual_keyspace() {
    clients_follow_the_layout(Keyspace::Eventual.plan(), "512");
}

#[test]
fn cluster_port_enforces_tls_login_and_audit() {
    const PASSWORD: &str = "correct horse battery staple";
    let mut cluster = Plan::nodes(1).with("auth", "required").prepare();
    let dir = cluster.scratch().to_str().unwrap().to_owned();
    let file = |name: &str| format!("{dir}/{name}");
    for (words, input) in [
        (&["cert", "init", "--dir", &dir][..], ""),
        (&["cert", "issue", "--dir", &dir, "--node", "node-1"], ""),
        (&["user", "add", "root", "--role", "admin"], PASSWORD),
    ] {
        let (code, text) = run_with(words, &[("KVORUM_USERS_FILE", &file("users.toml"))], input);
        assert_eq!(code, 0, "{text}");
    }
    let node = cluster.node_mut(1);
    for (setting, name) in [
        ("tls_ca", "ca.crt"),
        ("tls_cert", "node-1.crt"),
        ("tls_key", "node-1.key"),
        ("users_file", "users.toml"),
        ("audit_log", "audit.log"),
    ] {
        node.set(setting, &file(name));
    }
    open_cluster_port(node);
    node.start();
    let port = cluster_port(node);
    let ca = file("ca.crt");
    let secure = |words: &[&str]| {
        redis_cli(&[&["-c", "-p", &port, "--tls", "--cacert", &ca], words].concat())
    };
    let set =
        ["--no-auth-warning", "--user", "root", "--pass", PASSWORD, "-n", "3", "SET", "k", "v"];
    until("the node serves", || secure(&set).is_none_or(|reply| reply == "OK").then_some(()));
    let Some(refusal) = secure(&["CLUSTER", "SLOTS"]) else { return };
    assert!(refusal.starts_with("NOAUTH"), "{refusal}");
    assert!(redis_cli(&["-p", &port, "PING"]).unwrap().contains("TLS only"));
    until("the creation is audited", || {
        fs::read_to_string(file("audit.log")).ok()?.find("create database 3")
    });
}

#[test]
#[ignore = "slow"]
fn first_write_through_any_node_creates_database() {
    let cluster = Cluster::start();
    if let Some(mut ioredis) = script("database.cjs", &["ioredis"]) {
        assert!(ioredis.arg(cluster.node(2).ports().resp.to_string()).status().unwrap().success());
    }
    let connect = |database| {
        [1, 2, 3].map(|id| {
            let mut resp = cluster.node(id).resp();
            assert!(resp.say(&["SELECT", database]).is_ok());
            assert_eq!(resp.say(&["GET", "n"]), Answer::Null);
            resp
        })
    };
    let mut racers = connect("3");
    let levels = racers[0].say(&["KV.CONSISTENCY"]);
    assert!(!cluster.cli(1, &["keyspace", "list"]).contains("db3"));
    thread::scope(|scope| {
        for resp in &mut racers {
            scope.spawn(|| resp.say(&["INCR", "n"]));
        }
    });
    assert_eq!(racers[0].say(&["INCR", "n"]), Answer::Integer(4));
    assert_eq!(racers[0].say(&["KV.CONSISTENCY"]), levels);
    for (writer, database) in ["13", "14", "15"].into_iter().enumerate() {
        let mut all = connect(database);
        assert_eq!(all[writer].say(&["INCR", "n"]), Answer::Integer(1));
        assert_eq!(all[(writer + 1) % 3].say(&["EXISTS", "n"]), Answer::Integer(1));
    }
    cluster.cli(1, &["keyspace", "drop", "db3", "--yes"]);
    assert_eq!(racers[0].say(&["INCR", "n"]), Answer::Integer(1));
    until("INFO lists the databases by number", || {
        String::from_utf8_lossy(racers[0].say(&["INFO", "keyspace"]).value()?).find("db15:keys=1,")
    });
}

#[test]
fn pipelines_and_scans_do_not_notice_splits() {
    let cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    let mut resp = cluster.node(2).resp();
    let mut rpc_scans = 0;
    let keys: Vec<String> = (0..100).map(|n| format!("k{n}")).collect();
    let mut commands = Vec::new();
    let mut expected = Vec::new();
    for pair in keys.chunks(2) {
        let a = pair[0].as_bytes();
        let b = pair[1].as_bytes();
        commands.extend([vec![b"MSET", a, b"1", b, b"1"], vec![b"INCR", b]]);
        expected.extend([Answer::Simple("OK".into()), Answer::Integer(2)]);
    }
    commands.push(vec![b"DBSIZE"]);
    expected.push(Answer::Integer(100));
    thread::scope(|scope| {
        let splits = scope.spawn(|| {
            for partitions in ["4", "16"] {
                cluster
                    .cli(1, &["keyspace", "split", "default", "--partitions", partitions, "--yes"]);
                cluster.cli(1, &["cluster", "wait"]);
            }
        });
        while !splits.is_finished() || rpc_scans == 0 {
            assert_eq!(resp.pipeline(&commands), expected);
            assert!(matches!(resp.say(&["KEYS", "*"]), Answer::Array(found) if found.len() == 100));
            let scanned = cluster.cli(3, &["scan"]);
            assert_eq!(
                scanned.lines().filter(|line| line.starts_with('k')).count(),
                100,
                "{scanned}"
            );
            rpc_scans += 1;
        }
    });
}

#[test]
#[ignore = "slow"]
fn sentinel_clients_lose_no_write_through_ten_leader_kills() {
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    let ports: Vec<_> = cluster.resp_ports().iter().map(u16::to_string).collect();
    let scripts = [
        ("sentinel.py", script("sentinel.py", &["redis"])),
        ("sentinel.php", predis_script("sentinel.php")),
    ];
    let mut clients: Vec<_> = scripts
        .into_iter()
        .filter_map(|(name, command)| {
            Some((name, Client::spawn(name, command?.args(&ports), &cluster)))
        })
        .collect();
    for _ in 0..10 {
        let leader = until("every node names the leader", || {
            let leader = cluster.leader_of("key");
            let address = Answer::Array(vec![
                Answer::Bulk("127.0.0.1".into()),
                Answer::Bulk(cluster.node(leader).ports().resp.to_string().into()),
            ]);
            cluster
                .running()
                .all(|node| {
                    node.resp().say(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]) == address
                })
                .then_some(leader)
        });
        cluster.node_mut(leader).kill();
        for (_, client) in &mut clients {
            client.await_full_round("a leader kill");
        }
        cluster.node_mut(leader).start();
        cluster.await_whole();
    }
    let mut resp = cluster.node(1).resp();
    for (name, Client { process, output }) in clients {
        process.kill();
        for number in fs::read_to_string(output).unwrap().lines() {
            assert_eq!(resp.say(&["SISMEMBER", name, number]), Answer::Integer(1), "{name}");
        }
    }
}
