//! Tests of collections on every HTTP route that reads keys.

use kvorum_auth::testing::{World, basic};
use kvorum_core::limits::MAX_TXN_OPS;
use serde_json::{Value, json};

use crate::http::testing::Page;

const KEYSPACE: &str = "/v1/keyspaces/default";

/// All elements of a collection, and the number of pages that they took.
async fn elements(page: &Page, key: &str, limit: usize) -> (Vec<Value>, usize) {
    let mut elements = Vec::new();
    let mut cursor = String::new();
    let mut pages = 0;
    loop {
        let uri = format!("{KEYSPACE}/collections/{key}?limit={limit}&cursor={cursor}");
        let body = page.get(&uri).await.json();
        elements.extend(body["elements"].as_array().unwrap_or_else(|| panic!("{body}")).clone());
        pages += 1;
        let Some(next) = body["cursor"].as_str() else {
            assert_eq!(body["size"], elements.len());
            return (elements, pages);
        };
        next.clone_into(&mut cursor);
    }
}

#[tokio::test]
async fn elements_are_returned_as_text_or_base64() {
    let page = Page::new();
    let fields = json!([{ "field": "f", "value": "v" }, { "field": "f", "value_base64": "/w==" }]);
    for (name, command, expected) in [
        ("hash", &b"HSET a/hash \xff v"[..], json!([{ "field_base64": "/w==", "value": "v" }])),
        (
            "list",
            b"RPUSH a/list b \xff",
            json!([{ "index": 0, "value": "b" }, { "index": 1, "value_base64": "/w==" }]),
        ),
        ("set", b"SADD a/set \xff", json!([{ "value_base64": "/w==" }])),
        (
            "zset",
            b"ZADD a/zset inf a 1.5 b",
            json!([{ "score": "1.5", "value": "b" }, { "score": "inf", "value": "a" }]),
        ),
        ("stream", b"XADD a/stream 7-1 f v f \xff", json!([{ "id": "7-1", "fields": fields }])),
    ] {
        page.memory.command(command);
        let body = page.get(&format!("{KEYSPACE}/collections/a/{name}")).await.json();
        assert_eq!((&body["type"], &body["elements"]), (&json!(name), &expected), "{body}");
        assert_eq!(body["size"], expected.as_array().unwrap().len());
        assert!(body["cursor"].is_null());
    }
}

#[tokio::test]
async fn pagination_returns_each_element_once() {
    let page = Page::new();
    let values: Vec<_> = (1..=600).map(|n| format!("{n:03}")).collect();
    for n in &values {
        for command in
            ["HSET hash # #", "RPUSH list #", "SADD set m#", "ZADD zset # #", "XADD stream 1-# f #"]
        {
            page.memory.command(command.replace('#', n));
        }
    }
    for (key, pointer, ordered) in [
        ("hash", "/field", false),
        ("set", "/value", false),
        ("list", "/value", true),
        ("zset", "/value", true),
        ("stream", "/fields/0/value", true),
    ] {
        let (elements, pages) = elements(&page, key, 100).await;
        let found =
            elements.iter().map(|element| element.pointer(pointer).unwrap().as_str().unwrap());
        let mut found: Vec<_> = found.map(|text| text.trim_start_matches('m')).collect();
        if !ordered {
            found.sort_unstable();
        }
        assert_eq!(found, values, "{key}");
        assert!(if ordered { pages == 6 } else { pages > 1 }, "{key}: {pages}");
    }
}

#[tokio::test]
async fn a_page_of_large_elements_is_shortened() {
    let page = Page::new();
    for _ in 0..18 {
        page.memory.command(format!("RPUSH k {}", "x".repeat(1_000_000)));
    }
    let (elements, pages) = elements(&page, "k", 100).await;
    assert_eq!((elements.len(), pages), (18, 2));
}

#[tokio::test]
async fn rejects_string_missing_key_and_bad_cursor() {
    let page = Page::new();
    page.send("PUT", &format!("{KEYSPACE}/keys/string"), &[], "v").await;
    for (rest, status, code) in [("string", 409, "WRONGTYPE"), ("none", 404, "NOTFOUND")] {
        let answer = page.get(&format!("{KEYSPACE}/collections/{rest}")).await;
        assert_eq!((answer.status.as_u16(), &answer.json()["code"]), (status, &json!(code)));
    }
    assert!(!page.memory.seen().iter().any(|request| request.op.has_commands()));
    page.memory.command("RPUSH list a");
    for query in ["cursor=-1", "cursor=1-1", "cursor=0+0", "limit=0", "limit=1001", "start=1"] {
        assert_eq!(
            page.get(&format!("{KEYSPACE}/collections/list?{query}")).await.status,
            400,
            "{query}"
        );
    }
    let beyond = page.get(&format!("{KEYSPACE}/collections/list?cursor={}", u64::MAX)).await.json();
    assert_eq!((&beyond["elements"], &beyond["cursor"]), (&json!([]), &Value::Null));
}

#[tokio::test]
async fn elements_need_the_permission_to_read_their_key() {
    let world = World::new();
    let page = Page::with_users(&world.authenticator);
    let ann = basic("ann", "password");
    for (key, status) in [("ann:1", 200), ("other:1", 403)] {
        page.memory.command(format!("HSET {key} f v"));
        let uri = format!("{KEYSPACE}/collections/{key}");
        assert_eq!(page.send("GET", &uri, &[("authorization", &ann)], "").await.status, status);
    }
}

#[tokio::test]
async fn no_route_returns_a_collection_as_a_string() {
    let page = Page::new();
    page.memory.command("HSET k f v");
    for uri in [&format!("{KEYSPACE}/keys/k"), "/kv/k", "/api/kv/k", "/get?key=k"] {
        let answer = page.get(uri).await;
        let body = answer.json();
        assert_eq!(answer.status, 409, "{uri}");
        assert_eq!((&body["code"], &body["executed"]), (&json!("WRONGTYPE"), &json!("no")));
        assert!(body.to_string().contains("holds a hash"), "{body}");
    }
    let get = json!({ "op": "get", "key": "k" });
    let increment = json!({ "op": "increment", "key": "k" });
    for (route, body) in [
        ("batch", json!({ "operations": [get] })),
        ("txn", json!({ "then": [get], "atomic": false })),
        ("txn", json!({ "then": [increment], "atomic": false })),
    ] {
        let answer = page.json("POST", &format!("{KEYSPACE}/{route}"), &body).await.json();
        assert_eq!(answer["results"][0]["error"]["code"], "WRONGTYPE", "{body}: {answer}");
    }
    let listed = page.get(&format!("{KEYSPACE}/keys?values=true")).await.json()["keys"][0].take();
    assert_eq!(
        listed,
        json!({ "key": "k", "type": "hash", "value_length": 0, "version": listed["version"] })
    );
}

#[tokio::test]
async fn collection_get_rolls_back_atomic_transaction() {
    let page = Page::new();
    page.memory.command("HSET {k}hash f v");
    let then =
        json!([{ "op": "put", "key": "k", "value": "v" }, { "op": "get", "key": "{k}hash" }]);
    let answer = page
        .json("POST", &format!("{KEYSPACE}/txn"), &json!({ "atomic": true, "then": then }))
        .await;
    assert!(answer.json()["detail"].as_str().unwrap().contains("index 1 failed: the key holds a"));
    assert_eq!(page.get(&format!("{KEYSPACE}/keys/k")).await.status, 404);
}

#[tokio::test]
async fn put_and_delete_take_any_type() {
    let page = Page::new();
    let key = format!("{KEYSPACE}/keys/k");
    for (method, status) in [("DELETE", 404), ("PUT", 200)] {
        page.memory.command("HSET k f v");
        assert_eq!(page.send("PUT", &key, &[("If-None-Match", "*")], "v").await.status, 412);
        assert_eq!(page.send(method, &key, &[], "").await.json()["was_live"], true);
        assert_eq!(page.get(&key).await.status, status);
    }
}

#[tokio::test]
async fn transaction_operation_limit_is_enforced() {
    let page = Page::new();
    for (steps, status) in [(MAX_TXN_OPS, 200), (MAX_TXN_OPS + 1, 400)] {
        let body = json!({ "then": vec![json!({ "op": "get", "key": "k" }); steps] });
        assert_eq!(page.json("POST", &format!("{KEYSPACE}/txn"), &body).await.status, status);
    }
}

#[tokio::test]
async fn reverse_pages_begin_at_the_end() {
    let page = Page::new();
    for command in ["ZADD z 1 a 2 b", "XADD x 1-0 f a", "XADD x 2-0 f b", "SADD s a"] {
        page.memory.command(command);
    }
    for (key, pointer) in [("z", "/elements/0/value"), ("x", "/elements/0/fields/0/value")] {
        let uri = format!("{KEYSPACE}/collections/{key}?reverse=true&limit=1");
        let first = page.get(&uri).await.json();
        assert_eq!(first.pointer(pointer).unwrap(), "b");
        let cursor = first["cursor"].as_str().unwrap();
        let last = page.get(&format!("{uri}&cursor={cursor}")).await.json();
        assert_eq!(last.pointer(pointer).unwrap(), "a");
        assert!(last["cursor"].is_null());
    }
    assert_eq!(page.get(&format!("{KEYSPACE}/collections/s?reverse=true")).await.status, 400);
}
