//! REST and gRPC as real clients use them: HTTP/2, atomic transactions, and large responses.

use std::process::Command;

use kvorum_client::{Client, Executed, Options, Step, StepOutcome, Txn};
use kvorum_e2e::{Cluster, MemoryGroup, Plan, Rpc, exec, http, until};
use kvorum_proto::kvorum::v1;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use v1::kv_client::KvClient;

const KEYSPACE: &str = "/v1/keyspaces/default";
const H2: &str = "--http2-prior-knowledge";
const PUT: [&str; 4] = ["--request", "PUT", "--json", r#"{"value": "v"}"#];
const CAP: u64 = 512 << 20;

/// The body, followed by the HTTP version and the status.
fn curl(url: &str, arguments: &[&[&str]]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--write-out", " %{http_version} %{http_code}", url]);
    String::from_utf8(curl.args(arguments.concat()).output().unwrap().stdout).unwrap()
}

fn post(port: u16, path: &str, headers: &[(&str, &str)], body: &Value) -> http::Response {
    http::request(port, "POST", &format!("{KEYSPACE}/{path}"), headers, body.to_string().as_bytes())
        .unwrap()
}

#[test]
fn rest_over_http2_succeeds_only_on_http_port() {
    let cluster = Plan::nodes(1).with("max_strong_value", "1MiB").start();
    let ports = cluster.node(1).ports();
    let url = |port| format!("http://127.0.0.1:{port}{KEYSPACE}/keys/a/b");
    let long = format!("X-Long: {}", "x".repeat(33 << 10));
    for (port, header, status) in [
        (ports.grpc, "Accept: */*", " 2 415"),
        (ports.grpc, "Content-Type: application/grpc", " 2 415"),
        // The peer port speaks no HTTP.
        (ports.peer, "Accept: */*", " 0 000"),
        (ports.http, "Host: other.example", " 2 421"),
        (ports.http, "Origin: http://other.example", " 2 403"),
        (ports.http, &long, " 2 431"),
    ] {
        let answer = curl(&url(port), &[&[H2, "--request", "PUT", "--header", header]]);
        assert!(answer.ends_with(status), "{status}: {answer}");
    }
    // A refusal reaches a client that is still uploading.
    let file = cluster.scratch().join("large");
    std::fs::write(&file, vec![0; 8 << 20]).unwrap();
    let upload = [H2, "--upload-file", file.to_str().unwrap()];
    for (header, status) in [("Content-Length:", " 2 413"), ("Host: other.example", " 2 421")] {
        let answer = curl(&url(ports.http), &[&upload, &["--header", header]]);
        assert!(answer.ends_with(status), "{status}: {answer}");
    }
    // gRPC shares the HTTP port.
    let grpc = Rpc::new(ports.http);
    assert_eq!(grpc.get("a/b").unwrap(), None);
    let own = format!("Origin: http://127.0.0.1:{}", ports.http);
    let answer = curl(&url(ports.http), &[&[H2, "--header", &own], &PUT]);
    assert!(answer.ends_with(" 2 200"), "{answer}");
    assert_eq!(grpc.get("a/b").unwrap().unwrap().value, "v");
}

#[test]
fn http2_is_negotiated_by_alpn() {
    let mut cluster = Plan::nodes(1).prepare();
    let dir = cluster.scratch().join("certs").display().to_string();
    for command in [&["init"][..], &["issue", "--node", "node-1"]] {
        assert!(exec("cert", &[command, &["--dir", &dir]].concat()).status.success());
    }
    let node = cluster.node_mut(1);
    for (setting, file) in
        [("tls_ca", "ca.crt"), ("tls_cert", "node-1.crt"), ("tls_key", "node-1.key")]
    {
        node.set(setting, &format!("{dir}/{file}"));
    }
    node.start();
    let url = format!("https://localhost:{}{KEYSPACE}/keys/k", node.ports().http);
    let ca = ["--cacert", &format!("{dir}/ca.crt")];
    until("a write succeeds", || curl(&url, &[&ca, &PUT]).ends_with(" 2 200").then_some(()));
    let raw = ["--header", "Accept: application/octet-stream"];
    assert_eq!(curl(&url, &[&ca, &raw]), "v 2 200");
    assert_eq!(curl(&url, &[&ca, &raw, &["--http1.1"]]), "v 1.1 200");
}

#[test]
fn atomic_transaction_rolls_back_on_failed_step() {
    let cluster = Cluster::start();
    let rpc = cluster.node(1).rpc();
    rpc.put("{t}word", "abc").unwrap();
    let keys = ["{t}n", "{t}word", "{t}n"];
    let reason = "the step at index 1 failed: value is not an integer";
    let steps = keys.map(|key| json!({ "op": "increment", "key": key }));
    for node in cluster.nodes() {
        // Through the leader and through followers, executed and replayed.
        for headers in [&[][..], &[("Idempotency-Key", "once")]] {
            let answer = post(node.ports().http, "txn", headers, &json!({ "then": steps }));
            assert_eq!((answer.status, &answer.json()["executed"]), (400, &json!("no")));
            assert!(answer.text().contains(reason), "{}", answer.text());
        }
    }
    let misplaced =
        post(cluster.node(1).ports().http, "txn?atomic=true", &[], &json!({ "then": steps }));
    assert_eq!(misplaced.status, 400);
    Runtime::new().unwrap().block_on(async {
        let address = format!("127.0.0.1:{}", cluster.node(2).ports().grpc);
        let client = Client::new(Options::new([address])).unwrap();
        let then = keys.map(|key| Step::Increment { key: key.into(), by: 1 }).to_vec();
        let txn = Txn { compare: Vec::new(), then, otherwise: Vec::new() };
        let error = client.transact(&txn).await.unwrap_err();
        assert!(error.executed() == Executed::No && error.to_string().contains(reason), "{error}");
        assert_eq!(client.get("{t}n").await.unwrap(), None);
        let partial = client.transact_without_rollback(&txn).await.unwrap();
        assert!(matches!(partial.steps[1], StepOutcome::Refused(_)));
        client.delete("{t}word").await.unwrap();
        client.transact_atomic(&txn).await.unwrap();
        assert_eq!(client.get("{t}n").await.unwrap().unwrap().value, "4");
    });
}

#[test]
fn retried_write_with_etag_list_gets_same_response() {
    let cluster = Plan::nodes(1).start();
    let node = cluster.node(1);
    let [old, now] = ["1", "2"].map(|value| node.rpc().put("k", value).unwrap().version);
    let headers = [("If-Match", &*format!("\"{old}\", \"{now}\"")), ("Idempotency-Key", "once")];
    let put = |headers| {
        http::request(node.ports().http, "PUT", &format!("{KEYSPACE}/keys/k"), headers, b"3")
            .unwrap()
    };
    let first = put(&headers);
    let again = put(&headers);
    assert_eq!((first.status, first.json()), (200, again.json()));
    assert_eq!(put(&headers[..1]).status, 412);
}

/// Where no cgroup can be made, the peak is still checked.
#[test]
#[ignore = "slow"]
fn oversized_requests_and_responses_stay_within_512_mib() {
    let group = MemoryGroup::new();
    let mut cluster = Plan::nodes(1).on_disk().prepare();
    if let Some(group) = &group {
        group.cap(CAP);
        cluster.node_mut(1).start_with(&group.lead().each_ref().map(String::as_str));
    }
    cluster.start_all();
    let ports = cluster.node(1).ports();
    let rpc = cluster.node(1).rpc();
    let keys: Vec<String> = (0..40).map(|n| format!("{{big}}{n}")).collect();
    for key in &keys {
        // Six bytes each in JSON.
        until("a value is stored", || rpc.put(key, vec![1; 1 << 20]).ok());
    }
    let gets: Vec<Value> =
        keys.iter().cycle().take(1000).map(|key| json!({ "op": "get", "key": key })).collect();
    let patient = [("X-Kvorum-Timeout-Ms", "30000")];
    let batch = post(ports.http, "batch", &patient, &json!({ "operations": gets }));
    assert_eq!((batch.status, batch.body.len() >> 20), (200, 6 * 32));
    assert!(String::from_utf8_lossy(&batch.body[batch.body.len() - 300..]).contains("33554432"));
    drop(batch);
    let txn = post(ports.http, "txn", &patient, &json!({ "atomic": true, "then": gets }));
    assert!(txn.status == 400 && txn.text().contains("8388608"));
    assert_one_value_per_page(ports.http, &keys);
    let many = post(ports.http, "txn", &[], &json!({ "compare": vec![json!({}); 1_000_000] }));
    assert!(many.status == 400 && many.text().contains("65536"), "{}", many.text());
    Runtime::new().unwrap().block_on(oversized_grpc(ports.grpc, &keys));
    cluster.node_mut(1).assert_running();
    let peak = cluster.node(1).process().peak_memory();
    assert!(peak < CAP, "{} MiB", peak >> 20);
}

/// Lists `keys`, whose values fill a page each. A busy node can put an empty page before a key.
fn assert_one_value_per_page(port: u16, keys: &[String]) {
    let value = "\u{1}".repeat(1 << 20);
    let mut listed = Vec::new();
    let mut cursor = Some(String::new());
    for _ in 0..=2 * keys.len() {
        let Some(from) = cursor.take() else { break };
        let path = format!("{KEYSPACE}/keys?values=true&limit=1000&cursor={from}");
        let response = http::get(port, &path).unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
        let page = response.json();
        let items = page["keys"].as_array().unwrap();
        assert!(items.len() <= 1, "a page has {} values", items.len());
        for item in items {
            assert!(item["value"] == value, "{} has the wrong value", item["key"]);
            listed.push(item["key"].as_str().unwrap().to_owned());
        }
        cursor = page["cursor"].as_str().map(str::to_owned);
    }
    let mut expected = keys.to_vec();
    expected.sort();
    assert_eq!((listed, cursor), (expected, None));
}

/// A string that is too long for one turn ends the page before it, even if that page is empty.
#[test]
fn scan_continues_after_empty_page() {
    let cluster = Plan::nodes(1).start();
    let ports = cluster.node(1).ports();
    let rpc = cluster.node(1).rpc();
    let stored = [("{t}a", 5 << 20), ("{t}b", 1), ("{t}c", 5 << 20)];
    for (key, len) in stored {
        until("a value is stored", || rpc.put(key, vec![b'x'; len]).ok());
    }
    let page = http::get(ports.http, &format!("{KEYSPACE}/keys?values=true")).unwrap().json();
    assert!(page["keys"] == json!([]) && page["cursor"].is_string());
    let scanned = Runtime::new().unwrap().block_on(async {
        let client = Client::new(Options::new([format!("127.0.0.1:{}", ports.grpc)])).unwrap();
        let mut scan = client.scan("");
        let mut scanned = Vec::new();
        while let Some(found) = scan.next().await.unwrap() {
            scanned.push((found.key, found.value.len()));
        }
        scanned
    });
    assert_eq!(scanned, stored.map(|(key, len)| (key.into(), len)));
}

async fn oversized_grpc(port: u16, keys: &[String]) {
    use v1::operation_result::Kind;
    let kv = KvClient::connect(format!("http://127.0.0.1:{port}")).await.unwrap();
    let mut kv = kv.max_decoding_message_size(33 << 20);
    let get = |key: &String| {
        let get =
            v1::GetRequest { key: key.clone().into(), timeout_ms: 30_000, ..Default::default() };
        v1::Operation { kind: Some(v1::operation::Kind::Get(get)) }
    };
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..20 {
        let mut kv = kv.clone();
        let operations = keys.iter().cycle().take(200).map(get).collect();
        calls.spawn(async move {
            let results =
                kv.batch(v1::BatchRequest { operations }).await.unwrap().into_inner().results;
            results.iter().filter(|result| matches!(result.kind, Some(Kind::Get(_)))).count()
        });
    }
    // On a slow machine the last ones run out of time while they wait for memory.
    assert_eq!(calls.join_all().await.into_iter().max(), Some(32));
    let empty = || vec![v1::Operation::default(); 100_000];
    let batch = kv.batch(v1::BatchRequest { operations: empty() }).await.unwrap_err();
    let txn = kv.txn(v1::TxnRequest { failure: empty(), ..Default::default() }).await.unwrap_err();
    assert!(batch.message().contains("65536") && txn.message().contains("65536"), "{batch} {txn}");
}

#[test]
fn outcome_of_a_command_does_not_depend_on_its_key() {
    let cluster = Plan::nodes(1).start();
    for key in ["orders", "orders:executed", "orders:unknown"] {
        let command = ["XCLAIM", key, "g", "c", "0", "1-1"];
        let body = serde_json::json!({ "command": command }).to_string();
        let headers = [("Content-Type", "application/json")];
        let path = "/v1/keyspaces/default/command";
        let port = cluster.node(1).ports().http;
        let response = http::request(port, "POST", path, &headers, body.as_bytes()).unwrap();
        assert_eq!(
            (response.status, response.json()["executed"].as_str()),
            (400, Some("no")),
            "{key}"
        );
        assert!(response.json()["detail"].as_str().unwrap().contains(key), "{key}");
    }
}

#[test]
fn each_get_of_a_batch_has_its_own_result() {
    let cluster = Cluster::start();
    let mut client = cluster.node(1).resp();
    let long = "v".repeat(900_000);
    let keys = Vec::from_iter((0..12).map(|number| format!("long{number}")));
    keys.iter().for_each(|key| assert!(client.say(&["SET", key, &long]).is_ok()));
    client.say(&["SADD", "set", "member"]);
    client.say(&["SET", "short", "1"]);
    // The long values exceed what one reply of the leader holds.
    let keys = ["short", "absent", "set"]
        .into_iter()
        .chain(keys.iter().map(String::as_str))
        .chain(["short"]);
    let gets = Vec::from_iter(keys.map(|key| json!({"op": "get", "key": key})));
    let body = json!({"operations": gets}).to_string();
    for node in cluster.nodes() {
        let path = &format!("{KEYSPACE}/batch");
        let answer = http::request(node.ports().http, "POST", path, &[], body.as_bytes());
        let answer = answer.unwrap().json();
        let [first, absent, set, longs @ .., last] = &answer["results"].as_array().unwrap()[..]
        else {
            panic!()
        };
        assert_eq!(
            [&first["value"], &last["value"], &set["error"]["code"]],
            ["1", "1", "WRONGTYPE"]
        );
        assert_eq!(absent["found"], false);
        assert_eq!(longs.len(), 12);
        for (number, result) in longs.iter().enumerate() {
            assert!(result["key"] == format!("long{number}") && result["value"] == long);
        }
    }
}
