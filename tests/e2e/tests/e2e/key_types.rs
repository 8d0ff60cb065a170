//! Collections as the CLI, the Rust client and REST see them, through a node that does not lead.

use kvorum_client::{Client, Condition, Error, Options, PutOptions, Step, Txn, ValueType};
use kvorum_e2e::{Node, Plan, http, run, run_with};
use serde_json::json;

#[test]
fn every_front_end_reports_and_enforces_type() {
    let cluster = Plan::nodes(2).start();
    let node = cluster.node(3 - cluster.leader_of("k"));
    let mut redis = node.resp();
    for key in ["{k}1", "{k}2", "{k}3"] {
        assert_eq!(redis.say(&["HSET", key, "f", "v"]).error(), None);
    }
    assert!(redis.say(&["MSET", "{k}4", "a", "{k}5", "b", "{k}6", "c"]).is_ok());

    let page = http::get(node.ports().http, "/v1/keyspaces/default/collections/%7Bk%7D1").unwrap();
    assert_eq!(page.json()["elements"], json!([{ "field": "f", "value": "v" }]));
    command_line(node);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(rust_client(node));
}

fn command_line(node: &Node) {
    let endpoint = node.endpoint();
    let cli = |words: &[&str]| run_with(words, &[("KVORUM_ENDPOINT", &endpoint)], "");
    for command in ["get", "incr"] {
        let (code, text) = cli(&[command, "{k}1"]);
        assert!(code == 1 && text.contains("(WRONGTYPE; executed: no)"), "{text}");
    }
    assert_eq!(cli(&["exists", "{k}1"]).1.trim(), "exists, a hash");
    assert_eq!(cli(&["scan", "--prefix", "{k}1"]).1.trim(), "{k}1\t(hash)");
    let (_, listed) = run("scan", &["--prefix", "{k}1", "--endpoint", &endpoint]);
    assert_eq!((&listed["type"], listed.get("value")), (&json!("hash"), None));
}

async fn rust_client(node: &Node) {
    let client = Client::new(Options::new([node.endpoint()])).unwrap();
    let refused = client.get("{k}1").await.unwrap_err();
    assert!(matches!(&refused, Error::Invalid { code, .. } if code == "WRONGTYPE"), "{refused:?}");
    let (header, value_type) = client.header_with_type("{k}1").await.unwrap().unwrap();
    assert_eq!((value_type, header.value_len), (ValueType::HASH, 0));

    // The collections that are skipped do not count against the limit.
    let mut scan = client.scan("{k}").limit(2);
    let mut values = Vec::new();
    while let Some(found) = scan.next().await.unwrap() {
        values.push(found.value);
    }
    assert_eq!(values, ["a", "b"]);

    let swap = client.compare_and_swap("{k}1", Condition::Absent, "v", PutOptions::default());
    assert_eq!(swap.await, Ok(Err(Some(header.version))));
    let then = vec![Step::Delete { key: "{k}4".into() }, Step::Get { key: "{k}1".into() }];
    let rolled_back = client.transact_atomic(&Txn { then, ..Txn::default() }).await;
    assert!(matches!(rolled_back, Err(Error::Invalid { .. })), "{rolled_back:?}");
    assert!(client.get("{k}4").await.unwrap().is_some());
}
