//! Functions, eviction, field expiry, tracking and monitoring on real clusters.

mod faults;
mod fences;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Node, PATIENCE, Plan, until};

use crate::client_scripts::{script, succeed};

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('seven', function() return 7 end)";

#[test]
#[ignore = "slow"]
fn features_work_on_one_node_and_on_sharded_and_unsharded_clusters() {
    for (nodes, partitions) in [(1, "1"), (3, "1"), (3, "4")] {
        let Some(mut command) = script("test_features.py", &["redis"]) else { return };
        let cluster = Plan::nodes(nodes).with("default_partitions", partitions).start();
        succeed(command.args(cluster.resp_ports().iter().cycle().take(3).map(u16::to_string)));
    }
}

#[test]
fn functions_policy_and_field_expiry_survive_a_crash_and_a_restore() {
    let mut cluster = Cluster::start();
    let mut resp = cluster.node(1).resp();
    assert_eq!(resp.say(&["FUNCTION", "LOAD", LIBRARY]).error(), None);
    resp.say(&["HSETEX", "", "EXAT", "4000000000", "FIELDS", "1", "f", "v"]);
    cluster.cli(
        1,
        &["keyspace", "alter", "default", "--max-size=1GiB", "--eviction=allkeys-lfu", "--yes"],
    );
    cluster.kill_all();
    cluster.start_all();
    assert_has_everything(&cluster);

    let location = cluster.scratch().join("backups");
    let location = location.to_str().unwrap();
    cluster.cli(2, &["backup", "create", location]);
    assert_restores(location);
}

#[test]
fn backup_format_3_restores() {
    assert_restores(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../crates/backup/fixtures/format-3/plain"
    ));
}

#[test]
#[ignore = "slow"]
fn a_cache_on_a_full_disk_evicts_only_its_own_keys() {
    let cluster = Plan::nodes(1)
        .with("max_value", "128KiB")
        .with("segment_size", "2MiB")
        .with("max_disk", "64MiB")
        .start();
    let mut kept = cluster.node(1).resp();
    let mut cache = cluster.node(1).resp();
    cache.select(2).unwrap();
    assert!(cache.say(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]).is_ok());
    let page = "x".repeat(100_000);
    for number in 0..1500 {
        let key = number.to_string();
        let resp = if number % 50 == 0 { &mut kept } else { &mut cache };
        until("the page is stored", || resp.say(&["SET", &key, &page]).is_ok().then_some(()));
        if number >= 500 && number % 20 == 0 {
            let size = cache.say(&["DBSIZE"]);
            assert!(matches!(size, Answer::Integer(100..640)), "{size:?} after {number} pages");
        }
    }
    assert_eq!(kept.say(&["DBSIZE"]), Answer::Integer(30));
}

fn connect(node: &Node, database: u8) -> Resp {
    let mut resp = node.resp();
    resp.set_answer_limit(PATIENCE).unwrap();
    until("the database is selected", || resp.select(database).ok());
    resp
}

/// Repeats a command until its reply is not an error.
fn retry(resp: &mut Resp, command: &[&str]) -> Answer {
    until(&format!("{} succeeds", command[0]), || {
        let answer = resp.say(command);
        let Some(error) = answer.error() else { return Some(answer) };
        eprintln!("{}: {error}", command[0]);
        None
    })
}

fn assert_restores(location: &str) {
    let target = Plan::nodes(1).start();
    target.cli(1, &["backup", "restore", location, "--yes"]);
    assert_has_everything(&target);
}

fn assert_has_everything(cluster: &Cluster) {
    for node in cluster.running() {
        let mut resp = node.resp();
        assert_eq!(resp.say(&["FCALL", "seven", "0"]), Answer::Integer(7));
        assert_eq!(
            resp.say(&["HEXPIRETIME", "", "FIELDS", "1", "f"]),
            Answer::Array(vec![Answer::Integer(4_000_000_000)])
        );
    }
    let shown = cluster.cli(1, &["keyspace", "show", "default"]);
    assert!(shown.contains("GiB, allkeys-lfu"), "{shown}");
}
