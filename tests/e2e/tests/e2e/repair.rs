//! What operators see of repair, and what they can have done at once.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_e2e::{Cluster, Plan, chunk_hash, http, run, until};
use serde_json::Value;

use crate::convergence::{await_tombstones, put_back, take_image};

/// How many keys are written.
const KEYS: usize = 500;

/// Three nodes whose keyspace is eventual and which compare their copies once an hour.
fn cluster() -> Cluster {
    Plan::nodes(3).with("default_mode", "eventual").with("anti_entropy_interval", "3600").start()
}

/// Writes keys through one node.
fn write(cluster: &Cluster, through: u32) {
    let mut resp = cluster.node(through).resp();
    for n in 0..KEYS {
        let answer = resp.say(&["SET", &format!("key{n}"), "value"]);
        assert!(answer.is_ok(), "{answer:?}");
    }
}

/// How many keys each node holds.
fn held(cluster: &Cluster) -> Vec<usize> {
    cluster.nodes().iter().map(|node| node.metric("kvorum_keys") as usize).collect()
}

fn repair(cluster: &Cluster, arguments: &[&str]) -> (i32, Value) {
    let endpoint = format!("127.0.0.1:{}", cluster.node(1).ports().grpc);
    run("repair", &[arguments, &["--endpoint", &endpoint]].concat())
}

fn events(cluster: &Cluster, id: u32) -> Vec<Value> {
    let port = cluster.node(id).ports().http;
    let answer = http::get(port, "/api/anti-entropy/events").expect("the events");
    answer.json().as_array().expect("a list").clone()
}

#[test]
#[ignore = "slow"]
fn manual_repair_syncs_replicas_and_emits_events() {
    let mut cluster = cluster();
    cluster.node_mut(3).stop();
    write(&cluster, 1);
    // What the others remember of node 3 for its return goes with them.
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(held(&cluster), [KEYS, KEYS, 0]);
    // Writes are compared when they are a few seconds old.
    let summary = until("the repair of all keys", || {
        let (code, summary) = repair(&cluster, &["run"]);
        assert_eq!(code, 0, "{summary}");
        (held(&cluster)[2] == KEYS).then_some(summary)
    });
    assert_eq!(summary["pairs"].as_array().map(Vec::len), Some(3), "{summary}");
    let told: Vec<Value> = [1, 2].iter().flat_map(|id| events(&cluster, *id)).collect();
    let kinds: BTreeSet<&str> = told.iter().filter_map(|event| event["event"].as_str()).collect();
    let expected =
        ["sync_start", "chunk_mismatch", "repair_start", "repair_complete", "sync_complete"];
    for kind in expected {
        assert!(kinds.contains(kind), "{kinds:?}");
    }
    assert!(told.iter().any(|event| event["keys"].as_u64() > Some(0)), "{told:?}");
    let about_keys = |event: &&Value| event["event"] == "repair_complete";
    for event in told.iter().filter(about_keys) {
        assert!(event["chunk"].as_u64().is_some_and(|chunk| chunk < 16), "{event}");
    }
    let repaired: f64 = [1, 2]
        .map(|id| cluster.node(id).metric("kv_anti_entropy_keys_repaired_total"))
        .iter()
        .sum();
    assert!(repaired >= KEYS as f64, "{repaired}");
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_down_is_named() {
    let mut cluster = cluster();
    cluster.node_mut(3).stop();
    for command in ["status", "run"] {
        let (code, document) = repair(&cluster, &[command]);
        assert_eq!(code, 3, "{document}");
        let problems = document["problems"].to_string();
        assert!(problems.contains("node 3 does not answer"), "{problems}");
    }
}

#[test]
fn all_nodes_tell_the_same_chunks() {
    let cluster = cluster();
    write(&cluster, 2);
    let hashes = |chunk| [1, 2, 3].map(|id| chunk_hash(cluster.node(id).ports().grpc, chunk));
    let mut different = BTreeSet::new();
    for chunk in 0..16 {
        let [one, two, three] = hashes(chunk).map(|hash| hash.expect("a hash"));
        assert_eq!((&one, &one), (&two, &three), "chunk {chunk}");
        different.insert(one);
    }
    assert_eq!(different.len(), 16, "every chunk holds some of the keys");
}

/// The keys of what is in quarantine, each with the version of its record.
fn quarantine(cluster: &Cluster) -> BTreeMap<String, String> {
    let (code, listing) = repair(cluster, &["quarantine", "list"]);
    assert_eq!(code, 0, "{listing}");
    let records = listing["records"].as_array().expect("a list");
    let text = |record: &Value, name| record[name].as_str().expect("a text").to_owned();
    records.iter().map(|record| (text(record, "key"), text(record, "version"))).collect()
}

#[test]
#[ignore = "slow"]
fn quarantined_records_can_be_inspected_restored_or_dropped() {
    let plan = Plan::nodes(3).with("default_mode", "eventual").with("anti_entropy_interval", "2");
    let mut cluster = plan.with("gc_lag", "31").with("gc_interval", "2").start();
    let keys = ["unwanted", "wanted", "whatever"];
    let with_each = |cluster: &Cluster, command: &[&str]| {
        let mut resp = cluster.node(1).resp();
        for key in keys {
            let answer = resp.say(&[&command[..1], &[key], &command[1..]].concat());
            assert!(answer.error().is_none(), "{answer:?}");
        }
    };
    with_each(&cluster, &["SET", "old"]);
    until("all copies", || (held(&cluster) == [keys.len(); 3]).then_some(()));
    let image = take_image(&mut cluster);
    with_each(&cluster, &["DEL"]);
    await_tombstones(&cluster, keys.len() as u64);
    await_tombstones(&cluster, 0);
    assert!(quarantine(&cluster).is_empty());

    put_back(&mut cluster, &image);
    let kept = quarantine(&cluster);
    assert_eq!(kept.keys().collect::<Vec<_>>(), keys.each_ref());
    let (_, status) = repair(&cluster, &["status"]);
    assert_eq!(status["nodes"][2]["quarantined"], keys.len(), "{status}");
    let (_, shown) = repair(&cluster, &["quarantine", "show", &kept["wanted"]]);
    assert_eq!((&shown["value"], &shown["nodes"][0]), (&"old".into(), &3.into()), "{shown}");

    let (code, restored) = repair(&cluster, &["quarantine", "restore", &kept["wanted"]]);
    assert_eq!(code, 0, "{restored}");
    assert!(restored["version"].as_str() > Some(&kept["wanted"]), "{restored}");
    let (code, dropped) = repair(&cluster, &["quarantine", "drop", &kept["unwanted"]]);
    assert_eq!((code, &dropped["dropped"]), (0, &1.into()), "{dropped}");
    assert_eq!(quarantine(&cluster).into_keys().collect::<Vec<_>>(), ["whatever"]);
    for node in cluster.nodes() {
        let mut resp = node.resp();
        let found = keys.map(|key| resp.say(&["GET", key]).value().map(<[u8]>::to_vec));
        assert_eq!(found, [None, Some(b"old".to_vec()), None]);
    }

    // What was dropped stays so, whatever happens to the node.
    cluster.node_mut(3).kill();
    cluster.node_mut(3).start();
    cluster.await_whole();
    assert_eq!(quarantine(&cluster).len(), 1);
    let (code, dropped) = repair(&cluster, &["quarantine", "drop", "--all", "--yes"]);
    assert_eq!((code, &dropped["dropped"]), (0, &1.into()), "{dropped}");
    assert!(quarantine(&cluster).is_empty());
}
