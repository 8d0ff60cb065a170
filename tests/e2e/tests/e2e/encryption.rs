//! Encryption at rest, as whoever gets hold of a disk sees it, and as operators do.

use std::fs;
use std::path::{Path, PathBuf};

use kvorum_e2e::{Cluster, Ledger, Plan, http, run, run_with, until};
use serde_json::json;

const KEY: &str = "0f0e0d0c0b0a09080706050403020100f0e0d0c0b0a090807060504030201000";
const OTHER: &str = "1f0e0d0c0b0a09080706050403020100f0e0d0c0b0a090807060504030201000";

/// All files below a directory.
fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Whether a file of any node holds these bytes.
fn is_readable(cluster: &Cluster, text: &str) -> bool {
    let mut all = cluster.nodes().iter().flat_map(|node| files(node.data_dir()));
    all.any(|path| {
        let bytes = fs::read(path).unwrap();
        memchr::memmem::find(&bytes, text.as_bytes()).is_some()
    })
}

fn rotate(cluster: &Cluster) {
    let endpoint = format!("127.0.0.1:{}", cluster.node(1).ports().grpc);
    let (_, before) = run("key", &["status", "--endpoint", &endpoint]);
    let (code, told) = run("key", &["rotate", "--endpoint", &endpoint]);
    assert_eq!(code, 0, "{told}");
    for (at, node) in told["nodes"].as_array().unwrap().iter().enumerate() {
        assert_ne!(node["keys"]["data_key"], before["nodes"][at]["keys"]["data_key"], "{told}");
        assert_eq!(node["keys"]["has_former"], json!(false), "{told}");
        assert_eq!(node["keys"]["former_bytes"], json!(0), "{told}");
    }
}

#[test]
fn files_contain_no_plaintext_keys_or_values() {
    let mut cluster =
        Plan::nodes(3).with("segment_size", "1MiB").with("max_value", "100KiB").prepare();
    cluster.node_mut(3).set("engine", "redb");
    cluster.start_all();
    let _ = Ledger::write(cluster.node(1).ports().resp, 200, 1000);
    assert!(is_readable(&cluster, "static:key"), "nothing is encrypted yet");
    cluster.stop_all();
    for id in 1..=3 {
        cluster.node_mut(id).set("master_key", KEY);
    }
    cluster.start_all();
    // Ends when what was there before is encrypted too.
    kvorum_e2e::until("the end of the conversion", || {
        let endpoint = format!("127.0.0.1:{}", cluster.node(1).ports().grpc);
        let (_, told) = run("key", &["status", "--endpoint", &endpoint]);
        let nodes = told["nodes"].as_array()?;
        nodes.iter().all(|node| node["keys"]["has_former"] == json!(false)).then_some(())
    });
    let after = Ledger::write(cluster.node(1).ports().resp, 200, 1000);
    rotate(&cluster);
    cluster.kill_all();
    assert!(!is_readable(&cluster, "static:key"));
    cluster.start_all();
    after.verify(&cluster.resp_ports());
    assert!(!cluster.node(1).log().contains(&KEY[..16]), "the log holds the key");
}

#[test]
fn missing_or_wrong_master_key_prevents_start() {
    let mut cluster = Plan::nodes(1).with("master_key", KEY).start();
    let ledger = Ledger::write(cluster.node(1).ports().resp, 10, 100);
    cluster.stop_all();
    for (wrong, words) in [("", "none of master_key_file"), (OTHER, "master_key gives")] {
        cluster.node_mut(1).set("master_key", wrong);
        let refusal = cluster.node(1).refuse();
        assert_eq!(refusal.code, Some(78), "{}", refusal.sentence);
        assert!(refusal.sentence.contains(words), "{}", refusal.sentence);
        assert!(!refusal.sentence.contains(&OTHER[..16]), "{}", refusal.sentence);
    }
    cluster.node_mut(1).set("master_key", KEY);
    cluster.start_all();
    ledger.verify(&cluster.resp_ports());
}

#[test]
fn node_awaiting_seeds_reports_master_key() {
    let mut cluster = Plan::nodes(1).with("master_key", KEY).prepare();
    let joiner = cluster.joiner(1);
    joiner.set("master_key", KEY);
    joiner.start();
    let port = joiner.ports().http;
    let answer =
        until("it answers", || http::request(port, "GET", "/v1/encryption", &[], b"").ok());
    assert!(answer.text().contains("\"master_key\":\""), "{}", answer.text());
}

#[test]
#[ignore = "slow"]
fn rewrap_reports_unchanged_nodes_and_needed_keys() {
    let mut cluster = Plan::nodes(2).prepare();
    let files = [1, 2].map(|id| cluster.scratch().join(format!("master{id}.key")));
    for (id, file) in (1..).zip(&files) {
        fs::write(file, KEY).unwrap();
        cluster.node_mut(id).set("master_key_file", file.to_str().unwrap());
    }
    cluster.start_all();
    let ledger = Ledger::write(cluster.node(1).ports().resp, 10, 100);
    let endpoint = cluster.node(1).endpoint();
    let rewrap = || run_with(&["key", "rewrap", "--endpoint", &endpoint], &[], "");

    // The new key is the first on one node, and was appended on the other.
    fs::write(&files[0], format!("{OTHER}\n{KEY}")).unwrap();
    fs::write(&files[1], format!("{KEY}\n{OTHER}")).unwrap();
    let (code, said) = rewrap();
    assert_eq!((code, said.contains("node 2: nothing to rewrap")), (1, true), "{said}");
    let (_, ids) = run_with(&["key", "show", files[0].to_str().unwrap()], &[], "");
    let (new, old) = ids.trim().split_once('\n').unwrap();
    let needed = said.lines().find(|line| line.contains("still needed")).unwrap();
    assert!(needed.contains(new) && needed.contains(old), "{said}");
    assert!(!said.contains("older backups"), "{said}");

    fs::write(&files[1], format!("{OTHER}\n{KEY}")).unwrap();
    let (code, said) = rewrap();
    assert_eq!((code, said.contains("node 1: nothing to rewrap")), (1, true), "{said}");
    assert!(
        said.contains(&format!("still needed: {new}\nneeded only for older backups: {old}")),
        "{said}"
    );

    for file in &files {
        fs::write(file, format!("{KEY}\n{OTHER}")).unwrap();
    }
    let (code, told) = run("key", &["rewrap", "--endpoint", &endpoint]);
    assert_eq!((code, &told["needed_master_keys"]), (0, &json!([old])), "{told}");
    assert_eq!(told["retired_master_keys"], json!([new]));
    cluster.kill_all();
    for file in &files {
        fs::write(file, KEY).unwrap();
    }
    cluster.start_all();
    ledger.verify(&cluster.resp_ports());
}

#[test]
fn rotation_response_shows_new_state() {
    let cluster = Plan::nodes(1).with("master_key", KEY).start();
    let port = cluster.node(1).ports().http;
    let before = http::get(port, "/v1/encryption").unwrap().json();
    let after = http::request(port, "POST", "/v1/encryption/rotate", &[], b"").unwrap().json();
    let is_rotated = after["keys"]["data_key"] != before["keys"]["data_key"];
    assert!(after["keys"]["pending"] == json!(true) || is_rotated, "{after}");
}
