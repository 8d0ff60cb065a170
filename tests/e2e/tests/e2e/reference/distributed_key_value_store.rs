//! distributed-key-value-store: Raft, and JSON over TCP with tokens.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use kvorum_e2e::{http, until};
use serde_json::{Value, json};

use super::world::{World, json_port};
use super::{System, tested, tried};

pub fn system() -> System {
    let rows = vec![
        tried(
            "Clients set, get and delete any JSON, by JSON over TCP",
            "`legacy_json_port`, at every node",
            values_of_any_kind_are_set_got_and_deleted,
        ),
        tried("Every request carries a token (JWT)", "`jwt_secret`", who_has_no_token_is_refused),
        tested(
            "All clients must authenticate",
            "`auth=required`; `kvorum token issue` and `revoke`",
            "tests/e2e/tests/e2e/security.rs",
            "invalid_and_revoked_tokens_are_rejected",
        ),
        tested(
            "A client for Python: `KVStoreClient(username)`",
            "[clients/python](../../clients/python/README.md)",
            "clients/python/tests/test_security.py",
            "test_kvstoreclient_shares_keys_and_tokens_with_the_json_port",
        ),
        tested(
            "Raft: all nodes agree on one order of the writes",
            "strong keyspaces, of which `default` is one",
            "tests/e2e/tests/e2e/linearizability.rs",
            "redis_py_history_linearizable_under_kills_and_pauses",
        ),
        tested(
            "Another leader is elected when one fails",
            "by itself, within two seconds",
            "tests/e2e/tests/e2e/leaders.rs",
            "leader_kill_leaves_other_partitions_unaffected",
        ),
        tested(
            "A lagging follower gets a snapshot",
            "also a node whose disk is new",
            "tests/e2e/tests/e2e/crashes.rs",
            "wiped_node_votes_again_in_strong_keyspace",
        ),
        tested(
            "Data is on disk, and there after a restart",
            "`data_dir`",
            "tests/e2e/tests/e2e/crashes.rs",
            "strong_keyspace_survives_killing_all_nodes",
        ),
        tested(
            "Values are encrypted (AES-256)",
            "`master_key_file`, `kvorum key`",
            "tests/e2e/tests/e2e/encryption.rs",
            "files_contain_no_plaintext_keys_or_values",
        ),
        tested(
            "A load balancer",
            "none is needed: every node takes every request; clients use round robin and skip failed nodes",
            "crates/client/src/endpoints.rs",
            "round_robin_skips_failed_endpoint",
        ),
        tried(
            "Metrics for Prometheus",
            "`GET /metrics`: `request_count_total`, `storage_size`",
            requests_and_keys_are_counted,
        ),
        tested(
            "Nodes join and leave the group",
            "`kvorum server --join`, `kvorum cluster remove`",
            "tests/e2e/tests/e2e/administration.rs",
            "join_and_removal_rebalance_replicas",
        ),
    ];
    System { name: "distributed-key-value-store", rows }
}

/// What PyJWT makes of `{"username": "user1"}` with the secret of the cluster.
const TOKEN: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJ1c2VybmFtZSI6InVzZXIxIn0.\
                     2nSrDXt0I7TlXvocn_Z9qxGFnSHOvOyT3sboBgbkoCo";

/// Sends a request as its client does: one connection, one document, and one read of the answer.
fn say(world: &World, id: u32, request: &Value) -> Value {
    let mut stream = TcpStream::connect(("127.0.0.1", json_port(world.node(id)))).expect("a port");
    stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a limit");
    stream.write_all(request.to_string().as_bytes()).expect("a request is taken");
    let mut answer = [0; 1024];
    let length = stream.read(&mut answer).expect("an answer");
    serde_json::from_slice(&answer[..length]).expect("a whole document")
}

fn request(action: &str, key: &str) -> Value {
    json!({ "action": action, "key": key, "token": TOKEN })
}

fn set(key: &str, value: &Value) -> Value {
    let mut request = request("set", key);
    request["value"] = value.clone();
    request
}

fn values_of_any_kind_are_set_got_and_deleted(world: &World) {
    let missing = json!({ "success": false, "error": "Key not found" });
    for value in [json!("text"), json!(1.5), json!([null, true]), json!({ "a": { "b": "ä" } })] {
        assert_eq!(say(world, 1, &set("any", &value)), json!({ "success": true }));
        let found = json!({ "success": true, "value": value });
        assert_eq!(say(world, 2, &request("get", "any")), found);
        assert_eq!(say(world, 3, &request("delete", "any")), json!({ "success": true }));
        assert_eq!(say(world, 1, &request("get", "any")), missing);
        assert_eq!(say(world, 2, &request("delete", "any")), missing);
    }
    assert_eq!(say(world, 1, &request("drop", "any")), json!({ "error": "Invalid action" }));
}

fn who_has_no_token_is_refused(world: &World) {
    let refused = json!({ "error": "Invalid or missing auth token" });
    let mut wrong = request("get", "any");
    // The same user, signed with another secret.
    wrong["token"] = json!(TOKEN.replace(".2nSr", ".3nSr"));
    assert_eq!(say(world, 1, &wrong), refused);
    assert_eq!(say(world, 1, &json!({ "action": "get", "key": "any" })), refused);
}

fn requests_and_keys_are_counted(world: &World) {
    let node = world.node(1);
    let before = node.metric("request_count_total");
    assert_eq!(say(world, 1, &set("counted here", &json!(1))), json!({ "success": true }));
    assert!((node.metric("request_count_total") - before - 1.0).abs() < f64::EPSILON);
    let page = http::get(node.ports().http, "/metrics").expect("metrics").text();
    assert!(page.contains("request_count_total{method=\"set\"}"), "{page}");
    until("the keys are counted", || (node.metric("storage_size") >= 1.0).then_some(()));
}
