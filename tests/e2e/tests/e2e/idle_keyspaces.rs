//! A keyspace that is idle or dropped costs next to nothing.

use std::thread;
use std::time::Duration;

use kvorum_e2e::{Node, Plan, http, until};

const KEYSPACES: u64 = 100;
/// What a node may keep for a keyspace. A table of all its slots would take several times as much.
const KEYSPACE_BYTES: u64 = 100 << 10;

fn send(node: &Node, method: &str, path: &str, body: &str) {
    let path = format!("/v1/keyspaces{path}");
    let response = http::request(node.ports().http, method, &path, &[], body.as_bytes()).unwrap();
    assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
}

fn create_with_one_key(node: &Node, name: &str) {
    send(node, "POST", "", &format!(r#"{{"name": "{name}"}}"#));
    send(node, "PUT", &format!("/{name}/keys/key"), "1");
}

/// The allocator returns memory with a delay.
fn await_memory(node: &Node, limit: u64) {
    let what = format!("the node has at most {limit} bytes");
    until(&what, || (node.process().allocated_memory() <= limit).then_some(()));
}

/// The lowest memory of the next seconds.
fn calm_memory(node: &Node) -> u64 {
    let sample = |_| {
        // Sleep, because the samples must lie apart.
        thread::sleep(Duration::from_millis(500));
        node.process().allocated_memory()
    };
    (0..10).map(sample).min().unwrap()
}

#[test]
#[ignore = "slow"]
fn dropped_keyspaces_return_their_memory() {
    for engine in ["log", "redb"] {
        let cluster = Plan::nodes(1).with("engine", engine).start();
        let node = cluster.node(1);
        let create_and_drop = |_| {
            create_with_one_key(node, "tenant");
            send(node, "DELETE", "/tenant", "");
        };
        (0..20).for_each(create_and_drop);
        let before = calm_memory(node);
        (0..2 * KEYSPACES).for_each(create_and_drop);
        await_memory(node, before + KEYSPACES * KEYSPACE_BYTES);
    }
}

#[test]
#[ignore = "slow"]
fn idle_keyspaces_take_little_memory_and_share_their_heartbeats() {
    const SECONDS: u32 = 5;
    let cluster = Plan::nodes(3).start();
    let node = cluster.node(1);
    let before = calm_memory(node);
    (0..KEYSPACES).for_each(|number| create_with_one_key(node, &format!("k{number}")));
    cluster.cli(1, &["cluster", "wait"]);
    await_memory(node, before + KEYSPACES * KEYSPACE_BYTES);
    let counters = [
        "kvorum_log_record_bytes_total",
        "kvorum_raft_terms",
        "kvorum_peer_frame_messages_sum",
        "kvorum_peer_frame_messages_count",
    ];
    let [messages, frames] = until("the node logs nothing and has no elections", || {
        let before = counters.map(|name| node.metric(name));
        // Sleep, because the idle time is what is measured.
        thread::sleep(Duration::from_secs(SECONDS.into()));
        let rate = |at: usize| (node.metric(counters[at]) - before[at]) / f64::from(SECONDS);
        (rate(0) + rate(1) <= 0.0).then(|| [rate(2), rate(3)])
    });
    assert!(messages < 5.0 * KEYSPACES as f64, "{messages} messages a second");
    assert!(frames < 30.0, "{frames} frames a second");
}
