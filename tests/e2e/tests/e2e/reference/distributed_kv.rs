//! distributed-kv: consistent hashing and a write-ahead log in Go; gRPC and HTTP.

use kvorum_e2e::{exec, http};
use kvorum_proto::kv;
use kvorum_proto::kv::kv_store_client::KvStoreClient;
use serde_json::json;
use tonic::Code;

use super::world::{World, grpc, wait};
use super::{System, tested, tried};

pub fn system() -> System {
    let rows = vec![
        tried(
            "Clients store, read and delete",
            "gRPC `kv.KVStore` `Put`, `Get`, `Delete`",
            values_are_stored_read_and_deleted,
        ),
        tried(
            "The nodes responsible for a key, the primary first",
            "gRPC `kv.KVStore` `GetN`; `GET /v1/route`",
            the_nodes_of_a_key_are_named,
        ),
        tried(
            "A node tells its name and the number of keys",
            "gRPC `kv.KVStore` `Health`",
            a_node_tells_its_name_and_counts_keys,
        ),
        tried("`curl` stores and reads", "`POST /put`, `GET /get?key=`", curl_stores_and_reads),
        tried(
            "A command line",
            "`kvorum put`, `get`, `del`, `scan` and others",
            the_command_line_stores_reads_and_deletes,
        ),
        tested(
            "Keys are spread over the nodes, and requests find their owner",
            "16,384 slots in partitions; any node takes any key",
            "tests/e2e/tests/e2e/protocols.rs",
            "five_nodes_serve_all_keys_with_one_down",
        ),
        tested(
            "Consistent hashing: another node moves few keys",
            "an explicit placement that is planned to move few replicas",
            "crates/cluster/src/placement/tests.rs",
            "adding_node_moves_at_most_twice_its_share",
        ),
        tested(
            "Nodes come and go",
            "`kvorum server --join`, `kvorum cluster remove`",
            "tests/e2e/tests/e2e/administration.rs",
            "join_and_removal_rebalance_replicas",
        ),
        tested(
            "A write-ahead log that is replayed after a crash",
            "the log is the store",
            "crates/storage/src/store/tests/crashes.rs",
            "nothing_durable_is_lost_in_eventful_lives",
        ),
        tested(
            "The log is compacted",
            "in the background; `max_disk`",
            "tests/e2e/tests/e2e/full_disks.rs",
            "writes_are_refused_until_deletes_free_space",
        ),
        tested(
            "A B-tree (bbolt) as another store",
            "`engine = redb` keeps the index of all keys in a B-tree, and values in the log",
            "tests/e2e/tests/e2e/engines.rs",
            "nodes_hold_more_keys_than_their_memory_does",
        ),
    ];
    System { name: "distributed-kv", rows }
}

fn put(key: &str, value: &str) -> kv::PutRequest {
    kv::PutRequest { key: key.to_owned(), value: value.to_owned(), ..Default::default() }
}

fn values_are_stored_read_and_deleted(world: &World) {
    let get = |key: &str| kv::GetRequest { key: key.to_owned() };
    let delete = |key: &str| kv::DeleteRequest { key: key.to_owned() };
    wait(async {
        let mut one = KvStoreClient::connect(grpc(world.node(1))).await.expect("a connection");
        let mut two = KvStoreClient::connect(grpc(world.node(2))).await.expect("a connection");
        one.put(put("fruit", "apple")).await.expect("stored");
        let found = two.get(get("fruit")).await.expect("an answer").into_inner();
        assert_eq!((&found.value[..], found.found), ("apple", true));
        for _ in 0..2 {
            two.delete(delete("fruit")).await.expect("deleted, again and again");
        }
        let found = one.get(get("fruit")).await.expect("an answer").into_inner();
        assert_eq!((&found.value[..], found.found), ("", false));
        for refused in [
            one.put(put("", "v")).await.map(drop),
            one.get(get("")).await.map(drop),
            one.delete(delete("")).await.map(drop),
            one.get_n(kv::GetNRequest { key: String::new(), n: 1 }).await.map(drop),
        ] {
            let status = refused.expect_err("a key is needed");
            let expected = (Code::InvalidArgument, "Key must not be empty");
            assert_eq!((status.code(), status.message()), expected);
        }
    });
}

fn the_nodes_of_a_key_are_named(world: &World) {
    wait(async {
        let mut client = KvStoreClient::connect(grpc(world.node(1))).await.expect("a connection");
        let mut nodes = async |n| {
            let answer = client.get_n(kv::GetNRequest { key: "fruit".to_owned(), n }).await;
            answer.map(|answer| answer.into_inner().nodes)
        };
        let (_, route) = world.get(2, "/v1/route?key=fruit");
        let primary = route["replicas"][0]["name"].as_str().expect("a name").to_owned();
        assert_eq!(nodes(1).await.expect("names"), [&primary[..]]);
        let mut all = nodes(3).await.expect("names");
        assert_eq!(all[0], primary);
        all.sort();
        assert_eq!(all, ["node-1", "node-2", "node-3"]);
        let status = nodes(0).await.expect_err("none are none");
        assert_eq!((status.code(), status.message()), (Code::InvalidArgument, "n must be > 0"));
    });
}

fn a_node_tells_its_name_and_counts_keys(world: &World) {
    wait(async {
        let mut client = KvStoreClient::connect(grpc(world.node(2))).await.expect("a connection");
        let mut count = async || {
            let health = client.health(kv::HealthRequest {}).await.expect("health").into_inner();
            assert_eq!(health.node_name, "node-2");
            health.key_count
        };
        let before = count().await;
        let mut other = KvStoreClient::connect(grpc(world.node(1))).await.expect("a connection");
        other.put(put("counted", "v")).await.expect("stored");
        assert_eq!(count().await, before + 1);
    });
}

fn curl_stores_and_reads(world: &World) {
    // What `curl -d` says of its body, whatever it is.
    let headers = [("Content-Type", "application/x-www-form-urlencoded")];
    let store = |body: &str| {
        let port = world.node(1).ports().http;
        let answer = http::request(port, "POST", "/put", &headers, body.as_bytes());
        let answer = answer.expect("an answer");
        (answer.status, answer.json())
    };
    assert_eq!(store(r#"{"key":"city","value":"Rome"}"#), (200, json!({ "ok": true })));
    let found = json!({ "key": "city", "value": "Rome", "found": true });
    assert_eq!(world.get(3, "/get?key=city"), (200, found));
    for others in ["/api/kv/city", "/kv/city", "/v1/keyspaces/default/keys/city"] {
        assert_eq!(world.get(2, others).1["value"], "Rome", "{others}");
    }
    assert_eq!(
        world.get(3, "/get?key=nowhere"),
        (404, json!({ "key": "nowhere", "found": false }))
    );
    assert_eq!(world.get(3, "/get").0, 400);
    for wrong in ["city=Rome", r#"{"key":"","value":"Rome"}"#, r#"{"key":"city"}"#] {
        let (status, refused) = store(wrong);
        assert!(status == 400 && refused["error"].is_string(), "{wrong}: {refused}");
    }
}

fn the_command_line_stores_reads_and_deletes(world: &World) {
    let run = |id, command: &str, words: &[&str]| {
        let endpoint = format!("127.0.0.1:{}", world.node(id).ports().grpc);
        let output = exec(command, &[words, &["--endpoint", &endpoint]].concat());
        (output.status.code(), String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    assert_eq!(run(1, "put", &["typed", "by hand"]).0, Some(0));
    assert_eq!(run(2, "get", &["typed"]), (Some(0), "by hand".to_owned()));
    assert_eq!(run(3, "del", &["typed"]).0, Some(0));
    assert_eq!(run(1, "get", &["typed"]).0, Some(1));
}
