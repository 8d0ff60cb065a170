//! Cloud-Distributed-DB: a controller that maps keys to workers, and workers that hold versions.

use kvorum_proto::kv;
use kvorum_proto::kv::replicator_client::ReplicatorClient;
use serde_json::{Value, json};

use super::world::{World, grpc, wait};
use super::{System, scripted, tested, tried};

pub fn system() -> System {
    let rows = vec![
        tried(
            "The controller tells the primary and the replicas of a key",
            "`GET /mapping?key=`; `GET /v1/route`, `/v1/layout`",
            every_node_tells_where_a_key_is,
        ),
        tried(
            "The controller knows its workers, and which are alive",
            "`GET /nodes`; `kvorum status`",
            workers_are_alive_or_dead,
        ),
        tried(
            "Workers say that they are alive",
            "`POST /heartbeat`",
            heartbeats_are_taken_from_members,
        ),
        tried(
            "Workers store values with a version of the client's own",
            "`PUT`, `GET /kv/{key}`",
            values_have_a_version_of_the_client,
        ),
        tried(
            "Workers send each other copies, of which an older one changes nothing",
            "gRPC `kv.Replicator` `Replicate`",
            copies_are_stored_unless_a_newer_one_is_there,
        ),
        tried(
            "The data is copied in sixteen buckets",
            "gRPC `kv.Replicator` `StreamBucket`",
            a_bucket_is_streamed,
        ),
        tried(
            "One replica is written before the answer, another one after it",
            "a majority has a write on disk when it is acknowledged, the others are sent it too",
            a_second_node_has_a_write_before_it_is_acknowledged,
        ),
        tested(
            "The map of the keys outlives its keepers",
            "every node has the layout, on disk",
            "tests/e2e/tests/e2e/protocols.rs",
            "data_survives_a_restart_of_all_nodes",
        ),
        tested(
            "Replicas are compared by trees of hashes",
            "anti-entropy; `kvorum repair status`",
            "tests/e2e/tests/e2e/repair.rs",
            "manual_repair_syncs_replicas_and_emits_events",
        ),
        tested(
            "The data of a worker that stays dead is copied to others",
            "`evict_after`",
            "tests/e2e/tests/e2e/administration.rs",
            "dead_node_eviction_restores_health",
        ),
        tested(
            "Data is moved on demand",
            "`POST /rebalance`; `kvorum cluster rebalance` and `drain`",
            "tests/e2e/tests/e2e/administration.rs",
            "drain_and_rebalance_keep_zones_distinct",
        ),
        tried(
            "Logs that a collector can parse",
            "`log_format=json`",
            each_line_of_the_log_is_a_json_document,
        ),
        scripted(
            "Manifests for Kubernetes",
            "`k8s/`: its pods are run as processes; a real Kubernetes was never tried",
            "k8s/tests/run.sh",
        ),
        scripted(
            "An operator for Kubernetes",
            "`KvorumCluster`, `KvorumKeyspace`, `KeyspaceRebalance`: run against a real API server, \
             with its pods as processes",
            "k8s/tests/operator/run.sh",
        ),
    ];
    System { name: "Cloud-Distributed-DB", rows }
}

fn every_node_tells_where_a_key_is(world: &World) {
    let (status, mapping) = world.get(1, "/mapping?key=hello");
    assert_eq!(status, 200);
    let node_ids = mapping["node_ids"].as_array().expect("a list");
    assert_eq!((node_ids.len(), &mapping["primary"]), (3, &node_ids[0]));
    assert_eq!(mapping["replicas"].as_array().expect("a list"), &node_ids[1..]);
    for (id, told) in node_ids.iter().zip(mapping["nodes"].as_array().expect("a list")) {
        let node = world.nodes().iter().find(|node| *id == format!("node-{}", node.id()));
        assert_eq!(told, &described(node.expect("a node of the cluster"), Some(id)));
    }
    // python3: int(hashlib.sha256(b"hello").hexdigest(), 16) % 16
    assert_eq!(mapping["debug_bucket"], 4);
    for id in [2, 3] {
        assert_eq!(world.get(id, "/mapping?key=hello").1, mapping, "node {id}");
    }
    let (status, refused) = world.get(1, "/mapping");
    assert!(status == 422 && refused["detail"].is_string(), "{refused}");
}

/// A node as the controller tells it.
fn described(node: &kvorum_e2e::Node, id: Option<&Value>) -> Value {
    let ports = node.ports();
    let mut described = json!({
        "http": format!("http://127.0.0.1:{}", ports.http),
        "grpc": format!("127.0.0.1:{}", ports.grpc),
    });
    if let Some(id) = id {
        described["node_id"] = id.clone();
    }
    described
}

fn workers_are_alive_or_dead(world: &World) {
    let worker = |id, status| {
        let mut worker = described(world.node(id), None);
        worker["status"] = json!(status);
        worker
    };
    let [one, two, three] = [1, 2, 3].map(|id| worker(id, "alive"));
    let all = json!({ "node-1": one, "node-2": two, "node-3": three });
    assert_eq!(world.get(2, "/nodes"), (200, json!({ "workers": all, "alive": all })));
    let workers = json!({ "node-1": one, "node-2": two, "node-3": worker(3, "dead") });
    let expected = json!({ "workers": workers, "alive": { "node-1": one, "node-2": two } });
    assert_eq!(world.outage.workers, expected, "while node 3 was gone");
}

fn heartbeats_are_taken_from_members(world: &World) {
    let beat = |body: Value| world.send(1, "POST", "/heartbeat", &body);
    assert_eq!(beat(json!({ "node_id": "node-2" })), (200, json!({ "ok": true })));
    assert_eq!(beat(json!({ "node_id": "node-9" })).0, 404);
    assert_eq!(beat(json!({})).0, 422);
}

fn values_have_a_version_of_the_client(world: &World) {
    let put = |body: Value| world.send(1, "PUT", "/kv/versioned", &body);
    assert_eq!(put(json!({ "value": "first" })), (200, json!({ "ok": true })));
    let first = json!({ "key": "versioned", "value": "first", "version": 1 });
    assert_eq!(world.get(2, "/kv/versioned"), (200, first));
    assert_eq!(put(json!({ "value": "fifth", "version": 5 })).0, 200);
    let (status, stale) = put(json!({ "value": "fourth", "version": 4 }));
    let told = (status, &stale["detail"], &stale["version"]);
    assert_eq!(told, (409, &json!("stale version"), &json!(5)));
    let fifth = json!({ "key": "versioned", "value": "fifth", "version": 5 });
    assert_eq!(world.get(3, "/kv/versioned"), (200, fifth));
    let (status, missing) = world.get(3, "/kv/nobody");
    assert_eq!((status, &missing["detail"]), (404, &json!("not found")));
    assert_eq!(put(json!({ "value": 5 })).0, 422);
}

fn copy(key: &str, value: &str, version: i32) -> kv::ReplicateRequest {
    let pair = kv::VersionedPair { key: key.to_owned(), value: value.to_owned(), version };
    kv::ReplicateRequest { kv: Some(pair), from_node: "worker1".to_owned() }
}

fn copies_are_stored_unless_a_newer_one_is_there(world: &World) {
    wait(async {
        let mut client =
            ReplicatorClient::connect(grpc(world.node(1))).await.expect("a connection");
        for (value, version, message) in [
            ("second", 2, "replicated"),
            ("first", 1, "ignored older version"),
            ("third", 3, "replicated"),
        ] {
            let answer = client.replicate(copy("copied", value, version)).await.expect("an answer");
            let expected = kv::ReplicateResponse { ok: true, message: message.to_owned() };
            assert_eq!(answer.into_inner(), expected);
        }
    });
    let third = json!({ "key": "copied", "value": "third", "version": 3 });
    assert_eq!(world.get(2, "/kv/copied"), (200, third));
}

fn a_bucket_is_streamed(world: &World) {
    let pairs = wait(async {
        let mut client =
            ReplicatorClient::connect(grpc(world.node(2))).await.expect("a connection");
        for key in ["key-0", "key-1", "key-2"] {
            client.replicate(copy(key, "v", 7)).await.expect("stored");
        }
        // python3: int(hashlib.sha256(b"key-0").hexdigest(), 16) % 16, and the same of key-1
        let bucket = kv::StreamBucketRequest { bucket_id: 4, start: 0, limit: 1_000_000 };
        let mut stream = client.stream_bucket(bucket).await.expect("a stream").into_inner();
        let mut pairs = Vec::new();
        while let Some(message) = stream.message().await.expect("a pair") {
            let pair = message.kv.expect("a pair");
            pairs.push((pair.key, pair.value, pair.version));
        }
        pairs
    });
    let pair = |key: &str| (key.to_owned(), "v".to_owned(), 7);
    assert!(pairs.contains(&pair("key-0")) && pairs.contains(&pair("key-1")), "{pairs:?}");
    assert!(!pairs.contains(&pair("key-2")), "{pairs:?}");
}

fn a_second_node_has_a_write_before_it_is_acknowledged(world: &World) {
    for keyspace in ["default", "eventual"] {
        let path = format!("/v1/keyspaces/{keyspace}/keys/twice");
        let (status, stored) = world.send(1, "PUT", &path, &json!({ "value": "v" }));
        assert!(status == 200 && stored["acked"].as_u64() >= Some(2), "{keyspace}: {stored}");
    }
}

fn each_line_of_the_log_is_a_json_document(world: &World) {
    let log = world.node(2).log();
    // The last line may be under way, and `ready: …` is said on standard output.
    let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let lines: Vec<&str> = lines.filter(|line| !line.starts_with("ready: ")).collect();
    assert!(!lines.is_empty());
    for line in lines {
        let document: Value = serde_json::from_str(line).unwrap_or_default();
        assert!(document["level"].is_string() && document["timestamp"].is_string(), "{line}");
    }
}
