//! a3.store: its clients, its REST gateway, and what its dashboard and operators look at.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_e2e::{exec, http, until};
use kvorum_proto::kv;
use kvorum_proto::kv::key_value_client::KeyValueClient;
use serde_json::{Value, json};

use super::world::{DASHBOARD, MISSED, World, grpc, send, wait};
use super::{Row, System, scripted, tested, tried};

pub fn system() -> System {
    let rows = [clients(), gateway(), replication(), operation()].into_iter().flatten();
    System { name: "a3.store", rows: rows.collect() }
}

fn clients() -> Vec<Row> {
    vec![
        tried(
            "Clients write at one node and read the value at every other",
            "gRPC `kv.KeyValue` `Put`, `Get`",
            every_node_answers_what_one_has_stored,
        ),
        tried(
            "The last write wins",
            "versions are stamped by the nodes; `modified_at` of a client changes nothing",
            the_last_write_wins_whatever_the_clocks_of_clients_say,
        ),
        tried(
            "Nodes send each other copies, hashes of sixteen chunks, and the pairs of a chunk",
            "gRPC `kv.KeyValue` `Replicate`, `GetChunkHash`, `FetchRange`",
            chunks_are_told_as_nodes_of_a3_store_do,
        ),
        tested(
            "A client for Node.js: `put(address, key, value, callback)`",
            "[clients/node](../../clients/node/README.md)",
            "clients/node/tests/cluster.test.mjs",
            "programs of a3.store write at one node and read at the others",
        ),
        tested(
            "Requests are spread over the nodes",
            "every node takes every request; clients use round robin and skip failed nodes",
            "crates/client/src/endpoints.rs",
            "round_robin_skips_failed_endpoint",
        ),
    ]
}

fn gateway() -> Vec<Row> {
    vec![
        tried(
            "The REST gateway stores and reads",
            "`PUT`, `POST`, `GET /api/kv/{key}`",
            the_gateway_stores_and_reads_texts,
        ),
        tried(
            "Pages of another site may use the gateway",
            "`cors_origin`, `CORS_ALLOWED_ORIGIN`",
            browsers_are_told_which_pages_may_use_the_gateway,
        ),
        tried(
            "The dashboard sees nodes and their health",
            "`GET /api/cluster/nodes`, `/api/cluster/health`, `/api/cluster/pod-lifecycle`",
            the_dashboard_sees_the_nodes,
        ),
        tried(
            "The dashboard sees load and resources",
            "`GET /api/metrics/summary`, `/api/nodes/resources`",
            the_dashboard_sees_counters_and_resources,
        ),
        tried(
            "The dashboard sees what anti-entropy does",
            "`GET /api/anti-entropy/events`",
            what_a_lost_node_missed_is_found_and_repaired_and_told,
        ),
        tested(
            "A dashboard in the browser",
            "the admin UI at `/ui/`",
            "ui/tests/pages.test.mjs",
            "a node that is killed turns red within ten seconds, and recovers",
        ),
    ]
}

fn replication() -> Vec<Row> {
    vec![
        tried(
            "Nodes find each other by gossip, and tell who is there",
            "`GET /membership`, `POST /gossip`, `GET /healthz`",
            the_members_are_told_and_nobody_makes_one_up,
        ),
        tried(
            "A node that fails is noticed within ten seconds",
            "the same, and `DOWN` in `/api/cluster/nodes`",
            a_lost_node_is_noticed_within_ten_seconds,
        ),
        tried(
            "A write waits for a quorum (W), per request",
            "`X-Kvorum-Consistency: one`, `quorum`, `all`; `--consistency`",
            a_write_waits_for_as_many_replicas_as_it_wants,
        ),
        tested(
            "A number of replicas that can be chosen",
            "`replication_factor`, `REPLICATION_FACTOR`",
            "tests/e2e/tests/e2e/protocols.rs",
            "five_nodes_serve_all_keys_with_one_down",
        ),
        tested(
            "Hinted handoff: who was away is sent what it missed",
            "`hinted_handoff`",
            "tests/e2e/tests/e2e/convergence.rs",
            "hinted_handoff_delivers_missed_writes",
        ),
        tested(
            "Anti-entropy finds by hashes what differs, and repairs it",
            "`anti_entropy_interval`, `ANTI_ENTROPY_INTERVAL`; `kvorum repair run`",
            "tests/e2e/tests/e2e/convergence.rs",
            "anti_entropy_repairs_replica_without_hints",
        ),
        tested(
            "Values are on disk, behind a write-ahead log",
            "every acknowledged write is synced; `data_dir`, `DATA_DIR`",
            "tests/e2e/tests/e2e/crashes.rs",
            "eventual_keyspace_survives_killing_all_nodes",
        ),
        tested(
            "Data in SQLite",
            "`engine = sqlite` keeps the index of all keys there, and values in the log",
            "tests/e2e/tests/e2e/engines.rs",
            "eventual_writes_survive_killing_all_nodes",
        ),
    ]
}

fn operation() -> Vec<Row> {
    vec![
        tested(
            "A local cluster in one command",
            "`kvorum dev`",
            "tests/e2e/tests/e2e/dev.rs",
            "starts_cluster_restarts_killed_node_and_cleans_up",
        ),
        tested(
            "Nodes are configured by the environment",
            "`NODE_NUM`, `GRPC_PORT`, `GOSSIP_PORT`, `PEERS`, `GOSSIP_PEERS` and the others",
            "tests/e2e/tests/e2e/gossip.rs",
            "discovery_and_failure_detection_need_only_gossip_addresses",
        ),
        tried(
            "The configuration is explained",
            "`kvorum config check`",
            every_setting_is_explained,
        ),
        tested(
            "A dialogue that sets up a node",
            "`kvorum init`",
            "tests/e2e/tests/e2e/init.rs",
            "prompts_for_settings_and_keeps_existing_file",
        ),
        tried(
            "Metrics for Prometheus",
            "`GET /metrics`, with the names that its dashboards query",
            dashboards_find_their_series,
        ),
        tested(
            "Dashboards for Grafana",
            "`deploy/grafana/kvorum.json`",
            "xtask/src/monitoring.rs",
            "committed_dashboard_matches_generated_one",
        ),
        tried(
            "Logs with tags to search for",
            "`[REPLICATE]`, `[GOSSIP]`, `[ANTI-ENTROPY]`; `debug_log`, `DEBUG_LOG`",
            logs_have_the_tags_that_operators_search_for,
        ),
        scripted(
            "A Docker image, and three containers in one command",
            "`scripts/docker.sh`, `docker-compose.yml`",
            "deploy/docker/e2e.sh",
        ),
        scripted(
            "Manifests for Kubernetes, with probes",
            "`k8s/`: its pods are run as processes; a real Kubernetes was never tried",
            "k8s/tests/run.sh",
        ),
        tested(
            "Rolling updates",
            "a node that is stopped hands over first; clients see no failed operation",
            "tests/e2e/tests/e2e/leaders.rs",
            "rolling_restart_under_load_fails_no_operation",
        ),
        tested(
            "More nodes for more load",
            "`kvorum server --join`, `kvorum keyspace split`",
            "tests/e2e/tests/e2e/administration.rs",
            "join_and_removal_rebalance_replicas",
        ),
    ]
}

fn put(key: &str, value: &str, modified_at: i64) -> kv::PutRequest {
    kv::PutRequest { key: key.to_owned(), value: value.to_owned(), modified_at }
}

fn get(key: &str) -> kv::GetRequest {
    kv::GetRequest { key: key.to_owned() }
}

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock that is set");
    i64::try_from(since.as_millis()).expect("a time of this age")
}

fn every_node_answers_what_one_has_stored(world: &World) {
    wait(async {
        for writer in world.nodes() {
            let key = format!("user:{}", writer.id());
            let began = now_ms();
            let mut client = KeyValueClient::connect(grpc(writer)).await.expect("a connection");
            let stored = client.put(put(&key, "Alice", began)).await.expect("stored").into_inner();
            assert_eq!(stored, kv::PutResponse { ok: true, message: "stored".to_owned() });
            for reader in world.nodes() {
                let mut client = KeyValueClient::connect(grpc(reader)).await.expect("a connection");
                let found = client.get(get(&key)).await.expect("an answer").into_inner();
                let own_id = format!("127.0.0.1:{}", reader.ports().grpc);
                assert_eq!((&found.value[..], found.found, found.own_id), ("Alice", true, own_id));
                assert!((began - 1000..=now_ms() + 1000).contains(&found.modified_at), "{began}");
                let missing = client.get(get("nobody")).await.expect("an answer").into_inner();
                assert_eq!((&missing.value[..], missing.found), ("", false));
            }
        }
    });
}

fn the_last_write_wins_whatever_the_clocks_of_clients_say(world: &World) {
    let found = wait(async {
        let mut one = KeyValueClient::connect(grpc(world.node(1))).await.expect("a connection");
        let mut two = KeyValueClient::connect(grpc(world.node(2))).await.expect("a connection");
        one.put(put("clocks", "first", now_ms() + 3_600_000)).await.expect("stored");
        two.put(put("clocks", "last", 1)).await.expect("stored");
        one.get(get("clocks")).await.expect("an answer").into_inner().value
    });
    assert_eq!(found, "last");
}

fn chunks_are_told_as_nodes_of_a3_store_do(world: &World) {
    // python3: zlib.crc32(b"key-15") % 16
    const CHUNK: i32 = 3;
    wait(async {
        let mut one = KeyValueClient::connect(grpc(world.node(1))).await.expect("a connection");
        let mut two = KeyValueClient::connect(grpc(world.node(2))).await.expect("a connection");
        let copied = one.replicate(put("key-15", "copy", 0)).await.expect("stored").into_inner();
        assert_eq!(copied, kv::PutResponse { ok: true, message: "replicated".to_owned() });
        let chunk = kv::RangeRequest { chunk_id: CHUNK };
        let mut stream = two.fetch_range(chunk).await.expect("a stream").into_inner();
        let mut pairs = Vec::new();
        while let Some(pair) = stream.message().await.expect("a pair") {
            pairs.push((pair.key, pair.value, pair.modified_at));
        }
        let stored = one.get(get("key-15")).await.expect("an answer").into_inner();
        assert!(pairs.contains(&("key-15".to_owned(), "copy".to_owned(), stored.modified_at)));
        let chunk = kv::ChunkRequest { chunk_id: CHUNK };
        let hash = one.get_chunk_hash(chunk).await.expect("a hash").into_inner().hash;
        let other = two.get_chunk_hash(chunk).await.expect("a hash").into_inner().hash;
        assert_eq!((hash.len(), &hash), (32, &other));
        one.put(put("key-15", "changed", 0)).await.expect("stored");
        let changed = two.get_chunk_hash(chunk).await.expect("a hash").into_inner().hash;
        assert_ne!(hash, changed);
    });
}

fn the_gateway_stores_and_reads_texts(world: &World) {
    for (id, method) in [(1, "PUT"), (2, "POST")] {
        let stored = world.send(id, method, "/api/kv/page", &json!({ "value": method }));
        assert_eq!(stored, (200, json!({ "status": "ok" })));
        let (status, found) = world.get(3, "/api/kv/page");
        let own_id = format!("127.0.0.1:{}", world.node(3).ports().grpc);
        let modified_at = found["modified_at"].as_str().and_then(|text| text.parse::<i64>().ok());
        assert!(modified_at.is_some_and(|at| at > 0), "{found}");
        let expected = json!({
            "value": method, "found": true, "modified_at": found["modified_at"], "own_id": own_id,
        });
        assert_eq!((status, &found), (200, &expected));
        let expected = json!({ "value": "", "found": false, "modified_at": "0", "own_id": own_id });
        assert_eq!(world.get(3, "/api/kv/nobody"), (200, expected));
    }
    let (status, refused) = world.send(1, "PUT", "/api/kv/page", &json!({ "value": 5 }));
    assert_eq!((status, &refused["error"]), (400, &json!("value must be string")));
}

fn browsers_are_told_which_pages_may_use_the_gateway(world: &World) {
    let ask = |method: &str, origin: &str| {
        let headers = [("Origin", origin), ("Sec-Fetch-Site", "cross-site")];
        let answer =
            send(world.node(1), method, "/api/kv/page", &headers, &json!({ "value": "v" }));
        let allowed = answer.header("access-control-allow-origin").map(str::to_owned);
        (answer.status, allowed)
    };
    let allowed = || Some(DASHBOARD.to_owned());
    assert_eq!(ask("OPTIONS", DASHBOARD), (204, allowed()));
    assert_eq!(ask("PUT", DASHBOARD), (200, allowed()));
    assert_eq!(ask("PUT", "http://elsewhere"), (403, None));
}

fn the_dashboard_sees_the_nodes(world: &World) {
    let (_, nodes) = world.get(1, "/api/cluster/nodes");
    let nodes = nodes.as_array().expect("a list");
    assert_eq!(nodes.len(), 3);
    for (node, told) in world.nodes().iter().zip(nodes) {
        let expected = json!({
            "node_id": format!("node-{}", node.id()),
            "addr": format!("127.0.0.1:{}", node.ports().grpc),
            "heartbeat": told["heartbeat"].as_u64(),
            "status": "UP",
        });
        assert_eq!(told, &expected);
    }
    let (_, health) = world.get(2, "/api/cluster/health");
    let expected = json!({
        "status": "HEALTHY", "nodes": 3, "replication_factor": 3, "timestamp": health["timestamp"],
    });
    assert_eq!(health, expected);
    let third = json!({ "pod": "node-3", "running": true, "restarts": 1, "phase": "Running" });
    until("node 3 has told that it started twice", || {
        let (_, pods) = world.get(1, "/api/cluster/pod-lifecycle");
        (pods.as_array()?.len() == 3 && pods[2] == third).then_some(())
    });
}

fn the_dashboard_sees_counters_and_resources(world: &World) {
    let (_, summary) = world.get(1, "/api/metrics/summary");
    assert_eq!((&summary["nodes_up"], &summary["nodes_total"]), (&json!(3), &json!(3)));
    for name in [
        "http_requests_total",
        "http_get_requests",
        "http_put_requests",
        "grpc_requests_total",
        "grpc_errors_total",
        "replication_attempts_total",
        "replication_failures_total",
        "anti_entropy_runs_total",
        "anti_entropy_repaired_total",
    ] {
        assert!(summary[name].is_u64(), "{name}: {summary}");
    }
    assert!(summary["grpc_latency_avg"].is_f64(), "{summary}");
    assert!(summary["http_put_requests"].as_u64() > Some(0), "{summary}");
    for table in ["grpc_requests_by_method", "grpc_errors_by_method"] {
        for method in ["Put", "Get", "Replicate"] {
            assert!(summary[table][method].is_u64(), "{table}, {method}: {summary}");
        }
    }
    let resources = until("all nodes have told what they use", || {
        let (_, resources) = world.get(1, "/api/nodes/resources");
        let told = resources["memory"].as_array()?.iter();
        (told.filter(|node| node["value"].as_u64() > Some(1 << 20)).count() == 3)
            .then_some(resources)
    });
    for what in ["cpu", "memory"] {
        let first = &resources[what][0];
        assert!(first["pod"] == "node-1" && first["value"].is_number(), "{resources}");
    }
}

fn what_a_lost_node_missed_is_found_and_repaired_and_told(world: &World) {
    let events = |id| -> Vec<Value> {
        world.get(id, "/api/anti-entropy/events").1.as_array().expect("a list").clone()
    };
    let repaired = |event: &Value| {
        // python3: zlib.crc32(b"key-5") % 16
        event["event"] == "repair_complete" && event["chunk"] == 3 && event["keys"] == 1
    };
    let told = until("the write that node 3 has missed is repaired", || {
        let mut told = [1, 2, 3].map(events).into_iter();
        told.find(|events| events.iter().any(repaired))
    });
    let path = format!("/v1/keyspaces/eventual/keys/{MISSED}");
    let headers = [("X-Kvorum-Consistency", "one")];
    let found = http::request(world.node(3).ports().http, "GET", &path, &headers, b"");
    assert_eq!(found.expect("an answer").json()["value"], "missed");
    let times: Vec<u64> = told.iter().filter_map(|event| event["timestamp"].as_u64()).collect();
    assert!(times.len() == told.len() && times.len() <= 50, "{told:?}");
    assert!(times.is_sorted_by(|newer, older| newer >= older), "{times:?}");
    let fields = ["chunk", "component", "event", "keys", "node", "timestamp"];
    for event in &told {
        let named: BTreeSet<&str> =
            event.as_object().expect("an object").keys().map(String::as_str).collect();
        assert!(named == BTreeSet::from(fields) && event["component"] == "anti-entropy", "{event}");
    }
}

fn the_members_are_told_and_nobody_makes_one_up(world: &World) {
    let gossip = json!({ "node_id": "node-9", "addr": "127.0.0.1:9", "heartbeat": 1 });
    assert_eq!(world.send(1, "POST", "/gossip", &gossip), (200, json!({ "status": "ok" })));
    assert_eq!(world.send(1, "POST", "/gossip", &json!({ "addr": "127.0.0.1:9" })).0, 422);
    let (_, members) = world.get(1, "/membership");
    let members = members.as_object().expect("an object");
    let names: Vec<&str> = members.keys().map(String::as_str).collect();
    assert_eq!(names, ["node-1", "node-2", "node-3"]);
    for (node, member) in world.nodes().iter().zip(members.values()) {
        assert_eq!(member["addr"], format!("127.0.0.1:{}", node.ports().grpc));
        let age = now_ms() / 1000 - member["timestamp"].as_i64().expect("seconds");
        assert!(member["hb"].is_u64() && (-1..30).contains(&age), "{member}");
    }
    assert_eq!(world.get(1, "/healthz"), (200, json!({ "status": "ok" })));
}

fn a_lost_node_is_noticed_within_ten_seconds(world: &World) {
    let outage = &world.outage;
    assert!(outage.noticed_after < Duration::from_secs(10), "{:?}", outage.noticed_after);
    let members = outage.members.as_object().expect("an object");
    assert_eq!(members.keys().collect::<Vec<_>>(), ["node-1", "node-2"]);
    let states: Vec<&Value> = (0..3).map(|at| &outage.cluster_nodes[at]["status"]).collect();
    assert_eq!(states, ["UP", "UP", "DOWN"]);
    assert_eq!(
        (&outage.health["status"], &outage.health["nodes"]),
        (&json!("DEGRADED"), &json!(2))
    );
}

fn a_write_waits_for_as_many_replicas_as_it_wants(world: &World) {
    let write = |consistency: &str| {
        let headers = [("X-Kvorum-Consistency", consistency)];
        let path = "/v1/keyspaces/eventual/keys/copies";
        let answer = send(world.node(1), "PUT", path, &headers, &json!({ "value": "v" }));
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.json()["acked"].as_u64().expect("a number")
    };
    assert!(write("one") >= 1);
    assert!(write("quorum") >= 2);
    assert_eq!(write("all"), 3);
    let outage = (world.outage.quorum, world.outage.all);
    assert_eq!(outage, (200, 503), "with one of three nodes gone");
}

fn every_setting_is_explained(_: &World) {
    let output = exec("config", &["check"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}");
    for name in ["node_num", "grpc_port", "replication_factor", "anti_entropy_interval"] {
        assert!(text.contains(name), "{name}: {text}");
    }
}

fn dashboards_find_their_series(world: &World) {
    let pages = world.nodes().iter().map(|node| http::get(node.ports().http, "/metrics"));
    let pages: Vec<String> = pages.map(|page| page.expect("metrics").text()).collect();
    for series in [
        "kv_http_requests_total{method=\"GET\",path=\"",
        "kv_grpc_requests_total{method=\"Put\"}",
        "kv_grpc_errors_total{method=\"Get\"}",
        "kv_grpc_latency_seconds_bucket{method=\"Put\",le=\"",
        "kv_replication_attempts_total ",
        "kv_replication_failures_total ",
        "kv_anti_entropy_runs_total ",
        "kv_anti_entropy_keys_repaired_total ",
        "kv_gossip_messages_total ",
    ] {
        assert!(pages.iter().all(|page| page.contains(series)), "{series}");
    }
    let up = pages.iter().flat_map(|page| page.lines());
    let up: Vec<&str> = up.filter(|line| line.starts_with("kv_node_up{")).collect();
    let expected = [1, 2, 3].map(|id| format!("kv_node_up{{node_id=\"node-{id}\"}} 1"));
    assert_eq!(up, expected, "its gateway takes the sum for the number of nodes");
}

fn logs_have_the_tags_that_operators_search_for(world: &World) {
    for tag in ["[REPLICATE]", "[GOSSIP]", "[ANTI-ENTROPY]"] {
        until(&format!("a log with {tag}"), || {
            world.nodes().iter().any(|node| node.log().contains(tag)).then_some(())
        });
    }
}
