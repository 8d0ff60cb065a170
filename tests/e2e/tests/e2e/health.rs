//! Readiness, partition counts and advice while disks are lost and replaced.

use std::fs;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Node, Plan, exec, http, run, run_with, until};
use kvorum_proto::kv::HealthRequest;
use kvorum_proto::kv::kv_store_client::KvStoreClient;
use serde_json::{Value, json};

/// One strong partition and 256 eventual ones.
const PARTITIONS: u32 = 257;
const KEYS: i64 = 200;

#[test]
#[ignore = "slow"]
fn rolling_disk_replacement_gated_by_readyz_loses_nothing() {
    let mut cluster = filled_cluster();
    for id in [1, 2, 3, 1] {
        let node = cluster.node_mut(id);
        node.kill();
        node.wipe();
        node.start();
        until("/readyz answers 200", || (readyz(node)?.0 == 200).then_some(()));
    }
    // The end of a rebuild is durable by the time the node is ready.
    cluster.node_mut(1).kill();
    let before = rebuilds(cluster.node(1));
    cluster.start_all();
    assert_eq!((before, rebuilds(cluster.node(1))), (2, 2));
    assert_intact(&cluster);
}

#[test]
#[ignore = "slow"]
fn rebuild_without_source_never_becomes_ready() {
    let mut cluster = filled_cluster();
    cluster.node_mut(3).kill();
    await_counts(cluster.node(1), [0, PARTITIONS, 0]);
    cluster.node_mut(2).kill();
    cluster.node(3).wipe();
    for _ in 0..2 {
        cluster.node_mut(3).start();
        await_rebuilding(cluster.node(3));
        await_counts(cluster.node(1), [PARTITIONS, PARTITIONS, 0]);
        await_problem(cluster.node(1), "node 3 cannot rebuild");
        cluster.node_mut(3).kill();
    }
    cluster.start_all();
    assert_intact(&cluster);
}

#[test]
#[ignore = "slow"]
fn two_lost_disks_break_quorum_until_one_returns() {
    let mut cluster = filled_cluster();
    let original = cluster.scratch().join("original");
    cluster.kill_all();
    fs::rename(cluster.node(1).data_dir(), &original).unwrap();
    cluster.node(2).wipe();
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    let mut gateway = cluster.gateway(1);
    gateway.start();
    await_rebuilding(cluster.node(1));
    for node in cluster.nodes().iter().chain([&gateway]) {
        await_counts(node, [PARTITIONS; 3]);
        await_problem(node, "node 2 cannot finish its rebuild");
        assert_eq!(get(node, "/api/cluster/health").unwrap()["status"], "DEGRADED");
    }
    cluster.node_mut(1).kill();
    cluster.node(1).wipe();
    fs::rename(&original, cluster.node(1).data_dir()).unwrap();
    cluster.start_all();
    assert_intact(&cluster);
}

#[test]
#[ignore = "slow"]
fn returning_replaced_disk_is_rebuilt_before_ready() {
    let mut cluster = filled_cluster();
    let original = cluster.scratch().join("original");
    cluster.node_mut(3).kill();
    fs::rename(cluster.node(3).data_dir(), &original).unwrap();
    cluster.start_all();
    assert_intact(&cluster);
    cluster.node_mut(3).kill();
    cluster.node(3).wipe();
    fs::rename(&original, cluster.node(3).data_dir()).unwrap();
    cluster.start_all();
    assert_eq!(rebuilds(cluster.node(3)), 2);
    cluster.node_mut(2).kill();
    assert_serves_every_key(cluster.node(3));
}

#[test]
#[ignore = "slow"]
fn rebuilt_replicas_count_after_restart_mid_rebuild() {
    let (mut cluster, wiped) = cluster_in_mid_rebuild();
    cluster.node_mut(wiped % 3 + 1).kill();
    cluster.node_mut(wiped).stop();
    cluster.node_mut(wiped).start();
    await_last_partition(cluster.node(wiped));
    assert_serves_every_key(cluster.node(wiped));
    assert_eq!(rebuilds(cluster.node(wiped)), 1);
}

#[test]
#[ignore = "slow"]
fn disk_swap_mid_rebuild_uses_new_start_number() {
    let writer = |node: &Node| {
        let path = "/v1/keyspaces/eventual/keys/0";
        let answer = http::request(node.ports().http, "PUT", path, &[], b"0").unwrap().json();
        answer["version"].as_str().unwrap().split_once('-').unwrap().1.to_owned()
    };
    let (mut cluster, wiped) = cluster_in_mid_rebuild();
    let first = writer(cluster.node(wiped));
    replace_disk(cluster.node_mut(wiped));
    assert_ne!(writer(cluster.node(wiped)), first);
}

#[test]
#[ignore = "slow"]
fn info_counts_keys_and_expiries_per_database() {
    for engine in ["log", "redb", "fjall", "sqlite"] {
        let mut cluster = Plan::nodes(1).with("showcase", "true").with("engine", engine).start();
        let expect = |node: &Node, lines: &str| {
            let expected = Answer::Bulk(format!("# Keyspace\r\n{lines}").into());
            until(&format!("{engine}: {lines}"), || {
                (node.resp().say(&["INFO", "keyspace"]) == expected).then_some(())
            });
        };
        let mut client = cluster.node(1).resp();
        let mut send = |commands: &str| {
            for command in commands.split(", ") {
                assert_eq!(client.say(&command.split(' ').collect::<Vec<_>>()).error(), None);
            }
        };
        send("SELECT 1, SET a 1, SET b 1 EX 900, SET c 1 EX 900, DEL c");
        let db1 = "db1:keys=2,expires=1,avg_ttl=0\r\n";
        expect(cluster.node(1), db1);
        send("SELECT 0, SET a 1 EX 900, SET b 1 EX 900, SET c 1 EX 900, PERSIST c");
        let both = format!("db0:keys=3,expires=2,avg_ttl=0\r\n{db1}");
        expect(cluster.node(1), &both);
        cluster.stop_all();
        cluster.start_all();
        expect(cluster.node(1), &both);
    }
}

/// Three nodes with keys in a strong and an eventual keyspace.
fn filled_cluster() -> Cluster {
    let cluster = Plan::nodes(3).with("showcase", "true").start();
    for mut client in databases(cluster.node(1)) {
        for key in (0..KEYS).map(|n| n.to_string()) {
            assert!(retry(&mut client, &["SET", &key, &key]).is_ok());
        }
    }
    cluster
}

/// A filled cluster, and a node in it whose rebuild never ends: it has lost a keyspace's only replica.
fn cluster_in_mid_rebuild() -> (Cluster, u32) {
    let mut cluster = filled_cluster();
    cluster.cli(1, &["keyspace", "create", "single", "--rf", "1"]);
    let layout = get(cluster.node(1), "/v1/layout?keyspace=single").unwrap();
    let holder = layout["partitions"][0]["replicas"][0].as_u64().unwrap().try_into().unwrap();
    replace_disk(cluster.node_mut(holder));
    (cluster, holder)
}

fn replace_disk(node: &mut Node) {
    node.kill();
    node.wipe();
    node.start();
    await_last_partition(node);
}

/// Waits until a node holds every key and has one partition left to rebuild.
fn await_last_partition(node: &Node) {
    until("one partition is left to rebuild", || {
        readyz(node)?;
        let has_keys = node.metric("kvorum_keys") as i64 == 2 * KEYS;
        (has_keys && readyz(node)?.1["rebuilding_partitions"] == 1).then_some(())
    });
}

/// Every key is there, and every partition answers and is fully replicated.
fn assert_intact(cluster: &Cluster) {
    for node in cluster.nodes() {
        await_counts(node, [0; 3]);
        until("the node holds every key", || {
            (node.metric("kvorum_keys") as i64 == 2 * KEYS).then_some(())
        });
    }
    assert_serves_every_key(cluster.node(1));
}

fn assert_serves_every_key(node: &Node) {
    for mut client in databases(node) {
        assert_eq!(retry(&mut client, &["DBSIZE"]), Answer::Integer(KEYS));
        for key in (0..KEYS).map(|n| n.to_string()) {
            assert_eq!(retry(&mut client, &["GET", &key]).value(), Some(key.as_bytes()));
            assert!(retry(&mut client, &["SET", &key, &key]).is_ok());
        }
    }
}

fn rebuilds(node: &Node) -> usize {
    node.log().matches("are being rebuilt from other nodes").count()
}

fn databases(node: &Node) -> [Resp; 2] {
    ["0", "1"].map(|db| {
        let mut client = node.resp();
        assert!(client.say(&["SELECT", db]).is_ok());
        client
    })
}

/// Repeats a command through elections.
fn retry(client: &mut Resp, command: &[&str]) -> Answer {
    until(&command.join(" "), || Some(client.say(command)).filter(|it| it.error().is_none()))
}

fn get(node: &Node, path: &str) -> Option<Value> {
    http::get(node.ports().http, path).ok().map(|answer| answer.json())
}

fn readyz(node: &Node) -> Option<(u16, Value)> {
    http::get(node.ports().http, "/readyz").ok().map(|answer| (answer.status, answer.json()))
}

fn status(node: &Node) -> (i32, Value) {
    run("status", &["--endpoint", &format!("127.0.0.1:{}", node.ports().grpc)])
}

/// Follows a node from its start until it rebuilds: it is alive, and no probe finds it ready.
fn await_rebuilding(node: &Node) {
    until("the node rebuilds", || {
        let (status, body) = readyz(node)?;
        assert_eq!(status, 503, "{body}");
        (body["rebuilding_partitions"] == PARTITIONS).then_some(())
    });
    until("the node is live", || (get(node, "/livez")?["status"] == "ok").then_some(()));
    assert!(http::get(node.ports().http, "/metrics").unwrap().text().contains("kvorum_ready 0"));
    let check = exec("healthcheck", &["--http-port", &node.ports().http.to_string()]);
    assert_eq!(check.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&check.stderr).contains("not rebuilt yet"), "{check:?}");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let refusal = runtime.block_on(async {
        let endpoint =
            tonic::transport::Endpoint::new(format!("http://127.0.0.1:{}", node.ports().grpc));
        KvStoreClient::new(endpoint.unwrap().connect_lazy())
            .health(HealthRequest {})
            .await
            .unwrap_err()
    });
    assert!(refusal.message().contains("not rebuilt yet"), "{refusal}");
}

/// Waits until REST, the metrics and `kvorum status` all report these counts.
fn await_counts(node: &Node, counts: [u32; 3]) {
    let names = ["unavailable", "under_replicated", "quorum_lost"];
    let mut expected = json!({ "total": PARTITIONS });
    for (name, count) in names.into_iter().zip(counts) {
        expected[name] = count.into();
    }
    until(&format!("node {} counts {expected}", node.id()), || {
        let gauge = |name| node.metric(&format!("kvorum_{name}_partitions")) as i64;
        let agree = get(node, "/v1/problems")?["partitions"] == expected
            && names.map(gauge) == counts.map(i64::from)
            && status(node).1["partitions"] == expected;
        agree.then_some(())
    });
}

/// Waits until REST and `kvorum status` name a problem, and neither advises waiting.
fn await_problem(node: &Node, sentence: &str) {
    until(sentence, || {
        let (code, status) = status(node);
        let texts = [status, get(node, "/v1/problems")?].map(|document| document.to_string());
        // The name of a field or flag is no advice.
        let texts =
            texts.map(|text| text.replace("\"waiting_for\":", "").replace("--bootstrap-wait", ""));
        let named = texts.iter().all(|text| text.contains(sentence) && !text.contains("wait"));
        (code == 3 && named).then_some(())
    });
}

#[test]
fn status_has_versions_one_table_and_one_count() {
    let mut cluster = filled_cluster();
    cluster.node_mut(3).kill();
    await_counts(cluster.node(1), [0, PARTITIONS, 0]);
    until("both parts of the status agree", || {
        (status(cluster.node(1)).1["cluster"]["under_replicated"] == PARTITIONS).then_some(())
    });
    let output = exec("status", &["--endpoint", &cluster.node(1).endpoint()]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(text.matches("under-replicated").count(), 1, "{text}");
    assert_eq!(text.lines().filter(|line| line.starts_with("  3 ")).count(), 1, "{text}");

    let (_, version) = run_with(&["--version"], &[], "");
    let build = version.trim().strip_prefix("kvorum ").unwrap();
    assert_eq!(build.split('+').next(), Some(env!("CARGO_PKG_VERSION")));
    assert_eq!(text.matches(build).count(), 2, "{text}");
    assert_eq!(status(cluster.node(1)).1["nodes"][1]["status"]["build"], build);
    let listed = get(cluster.node(1), "/v1/nodes").unwrap();
    assert!((0..3).all(|at| listed["nodes"][at]["build"] == build), "{listed}");
}

#[test]
fn strong_commands_fail_transiently_without_layout() {
    let mut cluster = Plan::nodes(3).prepare();
    cluster.node_mut(1).start();
    let port = cluster.node(1).ports().resp;
    let mut client = until("the node listens", || Resp::connect(port).ok());
    let lines = [
        "INCR n",
        "SET lock 1 NX",
        "RPUSH l 1",
        "EVAL return(1) 0",
        "WATCH k",
        "MULTI",
        "INCR n",
        "PING",
        "EXEC",
    ];
    for line in lines {
        let answer = client.say(&Vec::from_iter(line.split(' ')));
        let is_transient =
            answer.error().is_some_and(|text| text.contains("does not know the layout"));
        assert_eq!(is_transient, line != "MULTI", "{line}: {answer:?}");
    }
}
