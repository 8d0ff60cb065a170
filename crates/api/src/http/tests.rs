//! Tests of the front end, request by request.

mod conventions;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::testing::Page;
use super::*;
use crate::backend::memory::{WALL_MS, every_error};
use axum::body::Body;
use axum::http::StatusCode;
use bytes::Bytes;
use kvorum_core::{Consistency, Error, Executed, Mono};
use serde_json::{Value, json};

const KEY: &str = "/v1/keyspaces/default/keys/k";

#[tokio::test]
async fn put_takes_an_absolute_expiry() {
    let page = Page::new();
    let at_ms = WALL_MS + 77;
    let put = async |query: &str| {
        page.json("PUT", &format!("{KEY}?{query}"), &json!({ "value": "v" })).await.status
    };
    assert_eq!(put(&format!("expires_at_ms={at_ms}")).await, StatusCode::OK);
    for wrong in ["expires_at_ms=0", "expires_at_ms=5&ttl_ms=5"] {
        assert_eq!(put(wrong).await, StatusCode::BAD_REQUEST);
    }
    assert_eq!(page.get(KEY).await.json()["expires_at_ms"], at_ms);
}

#[tokio::test]
async fn raw_value_reads_back_as_json_or_raw() {
    let page = Page::new();
    let octets = [("Content-Type", "application/octet-stream")];
    let put = page.send("PUT", &format!("{KEY}?ttl_ms=9000"), &octets, "hello").await;
    assert_eq!(put.status, StatusCode::OK);
    assert_eq!((&put.json()["acked"], &put.json()["was_live"]), (&json!(2), &json!(false)));
    let version = put.json()["version"].as_str().unwrap().to_owned();
    assert_eq!(put.header("etag"), format!("\"{version}\""));
    let got = page.get(KEY).await;
    let expected = json!({
        "key": "k", "value": "hello", "version": version, "value_length": 5,
        "expires_at_ms": WALL_MS + 9000, "type": "string",
    });
    assert_eq!(got.json(), expected);
    let raw = [("Accept", "application/octet-stream")];
    let got = page.send("GET", KEY, &raw, Body::empty()).await;
    assert_eq!((&got.body[..], got.header("content-type")), (&b"hello"[..], octets[0].1));
    let etag = got.header("etag").to_owned();
    let again = page.send("GET", KEY, &[("If-None-Match", &etag)], Body::empty()).await;
    assert_eq!(again.status, StatusCode::NOT_MODIFIED);
}

#[tokio::test]
async fn matching_if_none_match_returns_not_modified() {
    let page = Page::new();
    let put = page.json("PUT", KEY, &json!({ "value": "v" })).await;
    let etag = put.header("etag");
    for (condition, status) in [
        (format!("\"other\", {etag}"), StatusCode::NOT_MODIFIED),
        (format!("W/{etag}"), StatusCode::NOT_MODIFIED),
        ("*".to_owned(), StatusCode::NOT_MODIFIED),
        ("\"other\"".to_owned(), StatusCode::OK),
    ] {
        let got = page.send("GET", KEY, &[("If-None-Match", &condition)], Body::empty()).await;
        assert_eq!((got.status, got.header("etag")), (status, etag), "{condition}");
        assert_eq!(got.body.is_empty(), status == StatusCode::NOT_MODIFIED, "{condition}");
    }
}

#[tokio::test]
async fn empty_keyspace_in_path_is_not_default() {
    let page = Page::new();
    page.json("PUT", KEY, &json!({ "value": "v" })).await;
    let got = page.get("/v1/keyspaces//keys/k").await;
    assert_eq!(
        (got.status, got.json()["code"].clone()),
        (StatusCode::NOT_FOUND, json!("NOKEYSPACE"))
    );
}

#[tokio::test]
async fn keys_and_values_may_be_any_bytes() {
    let page = Page::new();
    let uri = "/v1/keyspaces/default/keys/%00%ff%2F";
    let raw = [("Content-Type", "application/octet-stream")];
    page.send("PUT", uri, &raw, &b"\xfe\x00"[..]).await;
    let got = page.get(uri).await.json();
    assert_eq!((&got["key_base64"], &got["value_base64"]), (&json!("AP8v"), &json!("/gA=")));
    let put = page.json("PUT", uri, &json!({ "value_base64": "AAH/" })).await;
    assert_eq!(put.status, StatusCode::OK);
    assert_eq!(page.get(uri).await.json()["value_base64"], "AAH/");
}

#[tokio::test]
async fn deleted_key_reports_tombstone_version() {
    let page = Page::new();
    let key = "/v1/keyspaces/eventual/keys/k";
    page.json("PUT", key, &json!({ "value": "v" })).await;
    let gone = page.send("DELETE", key, &[], Body::empty()).await.json();
    assert_eq!(gone["was_live"], true);
    let missing = page.get(key).await;
    assert_eq!(missing.status, StatusCode::NOT_FOUND);
    assert_eq!(missing.header("content-type"), "application/problem+json");
    assert_eq!(missing.json()["code"], "NOTFOUND");
    assert_eq!(missing.json()["version"], gone["version"]);
}

#[tokio::test]
async fn headers_say_how_a_request_is_run() {
    let page = Page::new();
    let version = "0000000000000001-00000002";
    let headers = [
        ("X-Kvorum-Consistency", "ALL"),
        ("X-Kvorum-Min-Version", version),
        ("X-Kvorum-Timeout-Ms", "250"),
    ];
    page.send("GET", KEY, &headers, Body::empty()).await;
    let seen = page.memory.seen().pop().unwrap();
    assert_eq!(seen.consistency, Some(Consistency::All));
    assert_eq!(seen.min_version, Some(version.parse().unwrap()));
    assert_eq!(seen.deadline, Mono(1_250_000));
    for (name, text) in [
        ("X-Kvorum-Consistency", "some"),
        ("X-Kvorum-Min-Version", "1"),
        ("X-Kvorum-Timeout-Ms", "-1"),
        ("X-Kvorum-Timeout-Ms", "40000"),
    ] {
        let refused = page.send("GET", KEY, &[(name, text)], Body::empty()).await;
        assert_eq!(refused.status, StatusCode::BAD_REQUEST, "{name}: {text}");
    }
}

#[tokio::test]
async fn conditional_write_requires_precondition() {
    let page = Page::new();
    let uri = "/v1/keyspaces/default/keys/k";
    let put = async |header, value: &str, body: &'static str| {
        page.send("PUT", uri, &[(header, value)], body).await
    };
    let early = put("If-Match", "*", "v").await;
    assert_eq!(early.status, StatusCode::PRECONDITION_FAILED);
    assert!(early.headers.get("etag").is_none());
    let first = put("If-None-Match", "*", "first").await;
    assert_eq!((first.status, &first.json()["acked"]), (StatusCode::OK, &json!(2)));
    let etag = first.headers["etag"].to_str().unwrap().to_owned();
    let again = put("If-None-Match", "*", "again").await;
    assert_eq!(again.status, StatusCode::PRECONDITION_FAILED);
    assert_eq!(again.headers["etag"], etag.as_str());
    let code = again.json()["code"].clone();
    let executed = again.json()["executed"].clone();
    assert_eq!((code, executed), (json!("PRECONDITION"), json!("no")));
    let second = put("If-Match", &etag, "second").await;
    assert_eq!((second.status, &second.json()["was_live"]), (StatusCode::OK, &json!(true)));
    assert_eq!(put("If-Match", &etag, "late").await.status, StatusCode::PRECONDITION_FAILED);
    assert_eq!(page.get(uri).await.json()["value"], "second");
    let delete = async |tag: &str| page.send("DELETE", uri, &[("If-Match", tag)], "").await.status;
    assert_eq!(delete(&etag).await, StatusCode::PRECONDITION_FAILED);
    assert_eq!(delete(second.headers["etag"].to_str().unwrap()).await, StatusCode::OK);
    assert_eq!(page.get(uri).await.status, StatusCode::NOT_FOUND);
    for (header, value) in [
        ("If-Match", "0000000000000001-00000000"),
        ("If-Match", "\"a\" \"b\""),
        ("If-Match", "*, \"a\""),
        ("If-Match", ""),
        ("If-None-Match", ""),
        ("If-None-Match", "\"open"),
    ] {
        assert_eq!(put(header, value, "v").await.status, StatusCode::BAD_REQUEST, "{value}");
    }
}

#[tokio::test]
async fn a_transaction_compares_and_then_writes() {
    let page = Page::new();
    let uri = "/v1/keyspaces/default/txn";
    let txn = json!({
        "compare": [{ "key": "{t}a", "exists": false }],
        "then": [
            { "op": "put", "key": "{t}a", "value": "1", "ttl_ms": 5000 },
            { "op": "increment", "key": "{t}n", "by": 5 },
            { "op": "increment", "key": "{t}n" },
        ],
        "else": [{ "op": "get", "key": "{t}a" }, { "op": "get", "key": "{t}none" }],
    });
    let first = page.json("POST", uri, &txn).await;
    assert_eq!(first.status, StatusCode::OK, "{:?}", first.json());
    let first = first.json();
    assert_eq!((&first["succeeded"], &first["results"][2]["integer"]), (&json!(true), &json!(6)));
    assert_eq!(first["results"][0]["acked"], 2);
    let second = page.json("POST", uri, &txn).await.json();
    assert_eq!(
        (&second["succeeded"], &second["results"][0]["value"]),
        (&json!(false), &json!("1"))
    );
    assert_eq!(second["results"][1], json!({ "found": false }));
    for condition in [
        json!({ "key": "{t}a", "value": "1" }),
        json!({ "key": "{t}a", "exists": true }),
        json!({ "key": "{t}a", "version": first["results"][0]["version"] }),
    ] {
        let then = json!([{ "op": "get", "key": "{t}a" }]);
        let held = page.json("POST", uri, &json!({ "compare": [condition], "then": then })).await;
        assert_eq!(held.json()["succeeded"], true, "{condition}");
    }
    let word = json!([
        { "op": "put", "key": "{t}a", "value": "word" },
        { "op": "increment", "key": "{t}a" },
        { "op": "expire", "key": "{t}a", "ttl_ms": 5000 },
        { "op": "get", "key": "{t}a" },
        { "op": "expire", "key": "{t}a" },
        { "op": "get", "key": "{t}a" },
        { "op": "delete", "key": "{t}a" },
    ]);
    let refused = page.json("POST", uri, &json!({ "then": word, "atomic": false })).await.json();
    assert_eq!(refused["results"][1]["error"]["executed"], "no");
    assert_eq!(refused["results"][2]["was_live"], true);
    assert_eq!(refused["results"][3]["expires_at_ms"], WALL_MS + 5000);
    assert_eq!(refused["results"][5]["expires_at_ms"], Value::Null);
    assert_eq!(refused["results"][6]["was_live"], true);
}

#[tokio::test]
async fn transactions_that_make_no_sense_are_refused() {
    let page = Page::new();
    for (txn, text) in [
        (json!({}), "names no key"),
        (json!({ "then": [{ "op": "get", "key": "a" }, { "op": "get", "key": "b" }] }), "one slot"),
        (json!({ "compare": [{ "key": "a" }] }), "exactly one of version, value and exists"),
        (json!({ "compare": [{ "key": "a", "exists": true, "value": "x" }] }), "exactly one of"),
        (json!({ "compare": [{ "key": "a", "version": "x" }] }), "hexadecimal"),
        (json!({ "then": [{ "op": "get", "key": "a", "by": 1 }] }), "only increment takes by"),
        (
            json!({ "then": [{ "op": "put", "key": "a", "value": "x", "by": 1 }] }),
            "only increment takes by",
        ),
        (json!({ "then": [{ "op": "increment", "key": "a", "ttl_ms": 1 }] }), "no value and ttl"),
        (json!({ "then": [{ "op": "expire", "key": "a", "by": 1 }] }), "no value and by"),
        (json!({ "then": [{ "op": "get", "key": "" }] }), "empty"),
        (json!({ "then": [{ "op": "touch", "key": "a" }] }), "unknown variant"),
    ] {
        let answer = page.json("POST", "/v1/keyspaces/default/txn", &txn).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{txn}");
        let detail = answer.json()["detail"].to_string();
        assert!(detail.contains(text), "{txn}: {detail}");
    }
    assert!(page.memory.seen().is_empty());
}

#[tokio::test]
async fn conditions_transactions_and_watches_need_a_strong_keyspace() {
    let page = Page::new();
    let ks = "/v1/keyspaces/eventual";
    let key = &format!("{ks}/keys/k");
    let if_match = page.send("PUT", key, &[("If-Match", "\"x\"")], "v").await;
    let if_none = page.send("DELETE", key, &[("If-None-Match", "*")], Body::empty()).await;
    let txn = page.json("POST", &format!("{ks}/txn"), &json!({})).await;
    let watch = page.get(&format!("{ks}/watch")).await;
    for answer in [if_match, if_none, txn, watch] {
        assert_eq!(answer.status, StatusCode::CONFLICT);
        assert_eq!(answer.json()["code"], "NOTSTRONG");
    }
    let version = "after_version=0000000000000001-00000001";
    let both = format!("{version}&initial_state");
    for query in ["key=", "key=a&prefix=b", "cursor=x", "after_version=1", "since=1", &both] {
        let wrong = page.get(&format!("/v1/keyspaces/default/watch?{query}")).await;
        assert_eq!(wrong.status, StatusCode::BAD_REQUEST, "{query}");
    }
    let lost = page.get("/v1/keyspaces/none/watch").await;
    assert_eq!((lost.status, &lost.json()["code"]), (StatusCode::NOT_FOUND, &json!("NOKEYSPACE")));
}

#[tokio::test]
async fn malformed_bodies_are_rejected_with_reason() {
    let page = Page::new();
    let json_type = ("Content-Type", "application/json; charset=utf-8");
    let deep = "[".repeat(100_000);
    for (headers, body, status, text) in [
        (json_type, &b"{\"value\":"[..], 400, "EOF while parsing"),
        (json_type, b"{\"value\":5}", 400, "expected a string"),
        (json_type, b"{\"value\":\"a\",\"x\":1}", 400, "unknown field `x`"),
        (json_type, b"{}", 400, "exactly one of value and value_base64"),
        (json_type, b"{\"value_base64\":\"!\"}", 400, "not base64"),
        (json_type, b"{\"value\":\"\xff\"}", 400, "not UTF-8 (byte 10)"),
        (json_type, deep.as_bytes(), 400, "the JSON expected"),
        (("Content-Type", "application/x-www-form-urlencoded"), b"a=b", 415, "octet-stream"),
    ] {
        let answer = page.send("PUT", KEY, &[headers], body.to_vec()).await;
        let document = answer.json();
        assert_eq!(answer.status.as_u16(), status, "{document}");
        let detail = document["detail"].as_str().unwrap();
        assert!(detail.contains(text), "{detail}");
        assert_eq!(document["executed"], "no");
    }
    assert!(page.memory.seen().is_empty());
}

#[tokio::test]
async fn oversized_bodies_are_rejected_declared_or_streamed() {
    let page = Page::new();
    let long = vec![0; (1 << 20) + 1];
    let announced = page.send("PUT", KEY, &[("Content-Length", "1048577")], long.clone()).await;
    let chunks = long.chunks(1 << 16).map(|chunk| Ok::<_, io::Error>(chunk.to_vec()));
    let chunks: Vec<_> = chunks.collect();
    let streamed = Body::from_stream(tokio_stream::iter(chunks));
    let streamed = page.send("PUT", KEY, &[], streamed).await;
    for answer in [announced, streamed] {
        assert_eq!(answer.status, StatusCode::PAYLOAD_TOO_LARGE);
        assert!(answer.json()["detail"].as_str().unwrap().contains("1048576"), "{}", answer.json());
    }
    assert!(page.memory.seen().is_empty());
    let long_key = format!("/v1/keyspaces/default/keys/{}", "k".repeat(4097));
    let answer = page.get(&long_key).await;
    assert_eq!(answer.json()["detail"], "key is 4097 bytes long; the limit is 4096");
}

/// A body that never ends and never fails.
fn endless() -> Body {
    Body::from_stream(tokio_stream::pending::<Result<Bytes, io::Error>>())
}

#[tokio::test(start_paused = true)]
async fn stalled_body_times_out() {
    let page = Page::new();
    let answer = page.send("PUT", KEY, &[], endless()).await;
    assert_eq!((answer.status.as_u16(), &answer.json()["code"]), (408, &json!("SLOWBODY")));
}

#[tokio::test(start_paused = true)]
async fn long_body_may_take_minutes_unless_it_trickles() {
    for (chunk, status) in [(100_000, 200), (1000, 408)] {
        let chunks = tokio_stream::iter((0..10).map(move |_| Ok::<_, io::Error>(vec![7; chunk])));
        let chunks = tokio_stream::StreamExt::throttle(chunks, Duration::from_secs(9));
        let answer = Page::new().send("PUT", KEY, &[], Body::from_stream(chunks)).await;
        assert_eq!(answer.status.as_u16(), status);
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_bodies_share_memory_budget() {
    let page = Arc::new(Page::new());
    let mut sending = tokio::task::JoinSet::new();
    for _ in 0..65 {
        let page = Arc::clone(&page);
        sending.spawn(async move { page.send("PUT", KEY, &[], endless()).await.status.as_u16() });
    }
    let mut statuses = sending.join_all().await;
    statuses.sort_unstable();
    // Each may become a mebibyte long, and there are 64 of them: one is told to come back later.
    assert_eq!((statuses[63], statuses[64]), (408, 503));
    let octets = [("Content-Type", "application/octet-stream")];
    assert_eq!(page.send("PUT", KEY, &octets, "v").await.status, StatusCode::OK);
}

#[tokio::test]
async fn keys_are_listed_page_by_page() {
    let page = Page::new();
    for n in 0..25 {
        let uri = format!("/v1/keyspaces/default/keys/a{n}");
        page.json("PUT", &uri, &json!({ "value": "v" })).await;
    }
    page.json("PUT", KEY, &json!({ "value": "v" })).await;
    let mut keys = Vec::new();
    let mut cursor = String::new();
    loop {
        let list = "/v1/keyspaces/default/keys?prefix=a&limit=10&values=true&cursor=";
        let listed = page.get(&format!("{list}{cursor}")).await.json();
        let items = listed["keys"].as_array().unwrap();
        assert!(items.len() <= 10 && items.iter().all(|item| item["value"] == "v"));
        keys.extend(items.iter().map(|item| item["key"].as_str().unwrap().to_owned()));
        let Some(next) = listed["cursor"].as_str() else { break };
        next.clone_into(&mut cursor);
    }
    keys.sort();
    keys.dedup();
    assert_eq!(keys.len(), 25);
}

#[tokio::test]
async fn a_batch_answers_each_operation() {
    let page = Page::new();
    let body = json!({ "operations": [
        { "op": "put", "key": "a", "value": "1", "ttl_ms": 1000 },
        { "op": "get", "key": "a" },
        { "op": "get", "key": "none" },
        { "op": "get", "key": "a", "value": "1" },
        { "op": "delete", "key_base64": "YQ==" },
    ]});
    let results = page.json("POST", "/v1/keyspaces/default/batch", &body).await.json();
    let results = results["results"].as_array().unwrap();
    assert_eq!(results[0]["acked"], 2);
    assert_eq!(results[1]["value"], "1");
    assert_eq!(results[2]["found"], false);
    assert_eq!(results[3]["error"]["code"], "INVALID");
    assert_eq!(results[4]["was_live"], true);
    let wrong = json!({ "operations": [{ "op": "incr", "key": "a" }] });
    let wrong = page.json("POST", "/v1/keyspaces/default/batch", &wrong).await;
    assert!(wrong.json()["detail"].as_str().unwrap().contains("incr"), "{}", wrong.json());
}

#[tokio::test]
async fn errors_reach_client_with_code_and_outcome() {
    let page = Page::new();
    for error in every_error() {
        page.memory.fail_with(error.clone());
        let answer = page.get(KEY).await;
        assert_eq!(answer.status, problem::status(&error), "{error}");
        assert_eq!(answer.json()["code"], error.code());
        assert_eq!(answer.json()["executed"], error.executed().to_string());
    }
    page.memory.fail_with(kvorum_core::Error::Overloaded {
        what: kvorum_core::Queue::Other("it"),
        executed: Executed::No,
    });
    assert_eq!(page.get(KEY).await.header("retry-after"), "1");
}

#[tokio::test]
async fn health_tells_what_the_node_says() {
    let page = Page::new();
    for path in ["/healthz", "/livez", "/readyz"] {
        let answer = page.get(path).await;
        assert_eq!((answer.status, answer.json()), (StatusCode::OK, json!({ "status": "ok" })));
    }
    page.memory.change_status(|status| {
        status.serving = kvorum_node::Serving::No("waiting for its peers".to_owned());
    });
    let ready = page.get("/readyz").await;
    assert_eq!(ready.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(ready.json()["detail"].as_str().unwrap().contains("waiting for its peers"));
    assert_eq!(page.get("/livez").await.status, StatusCode::OK);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_answers_nothing_is_not_alive() {
    let page = Page::new();
    page.memory.hang();
    assert_eq!(page.get("/livez").await.status, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn metrics_label_routes_and_never_keys() {
    let page = Page::new();
    page.get("/v1/keyspaces/default/keys/secret-key").await;
    page.send("BREW", "/v1/nodes", &[], Body::empty()).await;
    let metrics = page.get("/metrics").await;
    let text = String::from_utf8(metrics.body.to_vec()).unwrap();
    let counted = "method=\"GET\",path=\"/v1/keyspaces/{ks}/keys/{key}\"";
    assert!(text.contains(counted), "{text}");
    assert!(text.contains("method=\"other\""), "{text}");
    assert!(!text.contains("secret-key"));
    assert!(text.contains("kvorum_http_seconds_bucket"));
}

#[tokio::test]
async fn idempotency_key_covers_writes_and_batch_operations() {
    let page = Page::new();
    let named = [("Idempotency-Key", "\"worker 7\"; seq=3"), ("Content-Type", "application/json")];
    page.send("PUT", KEY, &named, json!({ "value": "v" }).to_string()).await;
    page.send("DELETE", KEY, &[("Idempotency-Key", "worker 7")], Body::empty()).await;
    let add = json!({ "then": [{ "op": "increment", "key": "n" }] });
    page.send("POST", "/v1/keyspaces/default/txn", &named, add.to_string()).await;
    let put = json!({ "op": "put", "key": "k", "value": "v" });
    let batch = json!({ "operations": [put, put] }).to_string();
    page.send("POST", "/v1/keyspaces/default/batch", &named, batch).await;
    let keys: Vec<_> = page.memory.seen().into_iter().map(|request| request.key.unwrap()).collect();
    assert_eq!(keys.iter().map(|key| key.seq).collect::<Vec<u64>>(), [3, 0, 3, 3, 3]);
    let session = keys[0].client;
    assert_eq!([keys[1].client, keys[2].client], [session; 2]);
    assert!(keys[3].client != keys[4].client && keys[3].client != session);

    let refused = page.send("PUT", KEY, &[("Idempotency-Key", "\"open")], "v").await;
    assert_eq!(
        (refused.status, refused.json()["code"].as_str()),
        (StatusCode::BAD_REQUEST, Some("INVALID"))
    );
    page.memory.fail_with(Error::KeyReused);
    let refused = page.send("PUT", KEY, &named[..1], "v").await;
    assert_eq!(refused.status, StatusCode::UNPROCESSABLE_ENTITY);
    assert_eq!(refused.json()["executed"], "no");
}
