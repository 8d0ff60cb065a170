//! Tests of Redis commands over HTTP. Permissions and scripts are tested with real nodes.

use serde_json::{Value, json};

use crate::http::testing::Page;

const ROUTE: &str = "/v1/keyspaces/default/command";

async fn say(page: &Page, line: &str) -> Value {
    let words: Vec<_> = line.split_whitespace().collect();
    page.json("POST", ROUTE, &json!({ "command": words })).await.json()
}

#[tokio::test]
async fn arguments_and_replies_are_binary_safe() {
    let page = Page::new();
    let set = json!({ "command_base64": ["U0VU", "aw==", "/w0K"] });
    assert_eq!(page.json("POST", ROUTE, &set).await.json(), json!({ "reply": { "status": "OK" } }));
    assert_eq!(say(&page, "STRLEN k").await, json!({ "reply": { "integer": "3" } }));
    assert_eq!(say(&page, "MGET k {k}2").await, json!({ "reply": [{ "base64": "/w0K" }, null] }));
}

#[tokio::test]
async fn blocking_and_connection_commands_are_refused() {
    let page = Page::new();
    for (line, reason) in [
        ("BLPOP k 0", "would block"),
        ("XREAD BLOCK 0 STREAMS k $", "would block"),
        ("WATCH k", "needs a connection"),
        ("SUBSCRIBE c", "not a data command"),
        ("AUTH a b", "not a data command"),
        ("FLUSHALL", "other keyspaces"),
        ("GET", "wrong number"),
        ("", "unknown command"),
    ] {
        let problem = say(&page, line).await;
        assert!(problem["detail"].as_str().unwrap().contains(reason), "{problem}");
        assert_eq!((&problem["status"], &problem["executed"]), (&json!(400), &json!("no")));
    }
    assert!(page.memory.seen().is_empty());
}

#[tokio::test]
async fn partial_mset_has_an_unknown_outcome() {
    for (written, executed) in [(1, "unknown"), (0, "no")] {
        let page = Page::new();
        page.memory.fail_after(written, kvorum_core::Error::Unavailable { need: 2, live: 1 });
        let mset = json!({ "command": ["MSET", "a", "1", "b", "2"] });
        let problem = page.json("POST", "/v1/keyspaces/eventual/command", &mset).await.json();
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.contains(&format!("{written} of 2 keys were written")), "{problem}");
        assert_eq!(problem["executed"], executed, "{problem}");
        assert_eq!(page.memory.seen().len(), 2, "both keys are tried");
    }
}

#[tokio::test]
async fn other_sites_and_idempotency_keys_are_refused() {
    let page = Page::new();
    let body = r#"{"command":["SET","k","v"]}"#;
    for (header, status) in
        [(("Sec-Fetch-Site", "cross-site"), 403), (("Idempotency-Key", "a"), 400)]
    {
        assert_eq!(page.send("POST", ROUTE, &[header], body).await.status, status);
    }
    assert!(page.memory.seen().is_empty());
}

#[test]
fn nested_arrays_share_the_limit_on_elements() {
    let decode = |mut left| {
        super::RedisReply::decode(&mut &b"*2\r\n*1\r\n:1\r\n*1\r\n:2\r\n"[..], &mut left)
    };
    assert!(decode(4).is_some() && decode(3).is_none());
}
