//! The cluster and keyspace commands, over the CLI and REST.

use kvorum_e2e::{Cluster, Plan, http, run, run_with, until};
use serde_json::{Value, json};

const KEYS: usize = 40;

/// Runs a command line against a node, checks its exit code and returns its output.
fn cli(cluster: &Cluster, at: u32, line: &str, code: i32) -> String {
    let endpoint = cluster.node(at).endpoint();
    let mut words: Vec<&str> = line.split(' ').chain(["--endpoint", &endpoint]).collect();
    if !line.contains("--timeout") {
        let is_one_request = ["status", "can-stop"].iter().any(|word| words.contains(word));
        words.extend(["--timeout", if is_one_request { "30s" } else { "2m" }]);
    }
    let (found, text) = run_with(&words, &[], "");
    assert_eq!(found, code, "{line}: {text}");
    text
}

fn rest(cluster: &Cluster, at: u32, line: &str, body: &Value) -> (u16, Value) {
    let (method, path) = line.split_once(' ').unwrap();
    let port = cluster.node(at).ports().http;
    let body = body.to_string();
    let answer = http::request(port, method, path, &[], body.as_bytes()).unwrap();
    (answer.status, answer.json())
}

fn get(cluster: &Cluster, at: u32, path: &str) -> Value {
    http::get(cluster.node(at).ports().http, path).unwrap().json()
}

fn member(cluster: &Cluster, at: u32, id: usize) -> Value {
    get(cluster, at, "/v1/cluster/rebalance")["nodes"][id - 1].clone()
}

fn fill(cluster: &Cluster, at: u32) {
    let mut client = cluster.node(at).resp();
    for key in (0..KEYS).map(|n| n.to_string()) {
        until("a write succeeds", || client.say(&["SET", &key, &key]).is_ok().then_some(()));
    }
}

fn verify(cluster: &Cluster, at: u32) {
    let mut client = cluster.node(at).resp();
    for key in (0..KEYS).map(|n| n.to_string()) {
        let answer = until("a read succeeds", || {
            Some(client.say(&["GET", &key])).filter(|answer| answer.error().is_none())
        });
        assert_eq!(answer.value(), Some(key.as_bytes()));
    }
}

#[test]
fn join_and_removal_rebalance_replicas() {
    let mut cluster = Cluster::start();
    fill(&cluster, 1);
    assert!(cli(&cluster, 1, "cluster drain 1 --yes", 1).contains("replication factor"));
    cluster.join();
    cli(&cluster, 1, "cluster wait", 0);
    for line in ["cluster status", "cluster rebalance --dry-run"] {
        assert!(cli(&cluster, 1, line, 0).contains("kvorum keyspace split default"));
    }
    cli(&cluster, 1, "keyspace split default --partitions 4 --yes", 0);
    assert_eq!(member(&cluster, 1, 4)["replicas"], 3);

    assert!(cli(&cluster, 1, "cluster remove 1", 2).contains("--yes"));
    assert!(cli(&cluster, 1, "cluster remove 1 --dry-run", 0).contains("to copy"));
    assert_eq!(member(&cluster, 1, 1)["state"], "active");
    cli(&cluster, 1, "cluster remove node-1 --yes", 0);
    until("/nodes and /mapping follow", || {
        let all = get(&cluster, 4, "/nodes")["workers"].to_string()
            + &get(&cluster, 4, "/mapping?key=1").to_string();
        (all.contains("node-4") && !all.contains("node-1")).then_some(())
    });
    verify(&cluster, 4);
}

#[test]
#[ignore = "slow"]
fn drain_and_rebalance_keep_zones_distinct() {
    let mut cluster = Plan::nodes(4).with("default_partitions", "4").prepare();
    for (node, zone) in cluster.nodes_mut().iter_mut().zip(["a", "b", "c", "c"]) {
        node.set("zone", zone);
    }
    cluster.start_all();
    fill(&cluster, 1);
    let settled = || {
        cli(&cluster, 1, "cluster wait", 0);
        [1, 2, 3, 4].map(|id| member(&cluster, 1, id)["replicas"].clone())
    };
    assert_eq!(settled(), [4, 4, 2, 2]);
    assert_eq!(rest(&cluster, 2, "POST /v1/cluster/nodes/3/drain", &json!({})).0, 200);
    assert_eq!(settled(), [4, 4, 0, 4]);
    cli(&cluster, 3, "cluster undrain 3 --yes --no-wait", 0);
    let answer = rest(&cluster, 2, "POST /rebalance", &json!({"node": "node-3"}));
    assert_eq!(answer, (200, json!({"ok": true})));
    assert_eq!(settled(), [4, 4, 2, 2]);
    verify(&cluster, 3);
}

#[test]
#[ignore = "slow"]
fn dead_node_eviction_restores_health() {
    let plan = Plan::nodes(4).with("default_partitions", "4");
    let mut cluster = plan.with("evict_after", "10s").start();
    fill(&cluster, 1);
    cluster.node_mut(2).kill();
    until("node 2 is evicted", || (member(&cluster, 1, 2)["state"] == "evicted").then_some(()));
    cli(&cluster, 1, "cluster wait", 0);
    until("status and dashboard report health", || {
        let (code, _) = run("status", &["--endpoint", &cluster.node(1).endpoint()]);
        (code == 0 && get(&cluster, 1, "/api/cluster/health")["status"] == "HEALTHY").then_some(())
    });
    cli(&cluster, 1, "repair status", 0);
    cli(&cluster, 1, "cluster can-stop 3", 0);
    assert!(cli(&cluster, 1, "cluster can-stop node-3", 0).contains("node 3 can be stopped"));
    for line in ["cluster drain db", "cluster replace node-3 db", "repair run --peer db"] {
        assert!(cli(&cluster, 1, line, 2).contains("there is no node \"db\""));
    }
    cluster.node_mut(3).kill();
    verify(&cluster, 4);
    until("node 3 is missed", || (member(&cluster, 1, 3)["up"] == false).then_some(()));
    assert!(cli(&cluster, 1, "cluster can-stop 4", 1).contains("quorum"));
    cli(&cluster, 1, "cluster wait --timeout 300ms", 3);
}

#[test]
fn recovery_shows_its_losses_and_needs_both_confirmations() {
    let mut cluster = Cluster::start();
    fill(&cluster, 3);
    cli(&cluster, 3, "cluster wait", 0);
    until("node 3 has all keys", || (cluster.status(3, 3)["status"]["keys"] == KEYS).then_some(()));
    for id in [1, 2] {
        cluster.node_mut(id).kill();
        until("it is missed", || (member(&cluster, 3, id as usize)["up"] == false).then_some(()));
    }
    assert!(cli(&cluster, 3, "cluster recover --dry-run", 0).contains("survivors"));
    assert!(cli(&cluster, 3, "cluster recover --yes", 2).contains("--accept-data-loss"));
    assert!(cli(&cluster, 3, "cluster recover --accept-data-loss", 2).contains("stopped"));
    assert_eq!(rest(&cluster, 3, "POST /v1/cluster/recover", &json!({})).0, 400);
    assert_eq!(member(&cluster, 3, 1)["state"], "active");
    cli(&cluster, 3, "cluster recover --accept-data-loss --yes", 0);
    verify(&cluster, 3);
    fill(&cluster, 3);
}

#[test]
fn keyspaces_are_created_altered_and_dropped() {
    let cluster = Cluster::start();
    cli(&cluster, 1, "cluster wait", 0);
    let line = "keyspace create cache --mode eventual --rf 1 --partitions 2 --db 5 -c one";
    cli(&cluster, 1, line, 0);
    let key = "/v1/keyspaces/cache/keys/k";
    cluster.cli(2, &["put", "k", "v", "--keyspace", "cache", "--timeout", "30s"]);
    cli(&cluster, 3, "keyspace alter cache --rf 3", 0);
    let (_, shown) = run("keyspace", &["show", "cache", "--endpoint", &cluster.node(3).endpoint()]);
    assert_eq!(
        ["replication_factor", "partitions", "database"].map(|it| shown[it].clone()),
        [3, 2, 5]
    );
    assert_eq!(shown["layout"][1]["replicas"].as_array().unwrap().len(), 3);
    assert_eq!(shown["write_consistency"], "one");
    assert_eq!(get(&cluster, 3, key)["value"], "v");

    for (line, body, status) in [
        ("POST /v1/keyspaces", json!({"name": "other", "database": 5}), 400),
        ("POST /v1/keyspaces", json!({"name": "other", "replication_factor": 259}), 400),
        ("PATCH /v1/keyspaces/other", json!({"database": 6}), 404),
        ("DELETE /v1/keyspaces/cache", json!({"dry_run": true}), 400),
        ("DELETE /v1/keyspaces/cache?dry_run=true", json!({}), 200),
        ("PATCH /v1/keyspaces/cache", json!({"database": null}), 200),
        ("POST /v1/keyspaces", json!({"name": "other", "database": 5}), 200),
    ] {
        let answer = rest(&cluster, 2, line, &body);
        assert_eq!(answer.0, status, "{line}: {answer:?}");
    }
    cli(&cluster, 1, "keyspace drop cache --yes", 0);
    assert_eq!(get(&cluster, 1, key)["code"], "NOKEYSPACE");
    cli(&cluster, 1, "keyspace create cache", 0);
    assert_eq!(get(&cluster, 1, key)["code"], "NOTFOUND");
}
