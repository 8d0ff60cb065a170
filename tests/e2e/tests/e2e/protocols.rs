//! Every node serves every key, in every protocol, also after a restart.

use kvorum_e2e::{Cluster, Node, Plan, http};
use serde_json::json;

/// How one protocol writes and reads.
pub struct Protocol {
    pub name: &'static str,
    pub write: fn(&Node, &str, &str),
    pub read: fn(&Node, &str) -> Option<String>,
    pub delete: fn(&Node, &str),
}

pub const PROTOCOLS: [Protocol; 3] = [
    Protocol {
        name: "redis",
        write: |node, key, value| assert!(node.resp().say(&["SET", key, value]).is_ok()),
        read: |node, key| {
            let answer = node.resp().say(&["GET", key]);
            answer.value().map(|value| String::from_utf8(value.to_vec()).unwrap())
        },
        delete: |node, key| {
            node.resp().say(&["DEL", key]);
        },
    },
    Protocol {
        name: "http",
        write: |node, key, value| {
            let body = json!({ "value": value }).to_string();
            let headers = [("Content-Type", "application/json")];
            let answer =
                http::request(node.ports().http, "PUT", &path(key), &headers, body.as_bytes());
            let answer = answer.unwrap();
            assert_eq!(answer.status, 200, "{}", answer.text());
            assert!(answer.json()["acked"].as_u64().unwrap() >= 2, "{}", answer.text());
        },
        read: |node, key| {
            let answer = http::get(node.ports().http, &path(key)).unwrap();
            match answer.status {
                200 => Some(answer.json()["value"].as_str().unwrap().to_owned()),
                404 => None,
                _ => panic!("{}", answer.text()),
            }
        },
        delete: |node, key| {
            let answer = http::request(node.ports().http, "DELETE", &path(key), &[], b"");
            assert_eq!(answer.unwrap().status, 200);
        },
    },
    Protocol {
        name: "grpc",
        write: |node, key, value| {
            let written = node.rpc().put(key, value).unwrap();
            assert!(written.acked >= 2, "{written:?}");
        },
        read: |node, key| {
            let found = node.rpc().get(key).unwrap();
            found.map(|found| String::from_utf8(found.value.to_vec()).unwrap())
        },
        delete: |node, key| {
            node.rpc().delete(key).unwrap();
        },
    },
];

fn path(key: &str) -> String {
    format!("/v1/keyspaces/default/keys/{key}")
}

#[test]
fn writes_readable_on_every_node_and_protocol() {
    let cluster = Cluster::start();
    for (writer, from) in PROTOCOLS.iter().zip(cluster.nodes()) {
        let key = format!("by-{}", writer.name);
        let value = format!("from node {}", from.id());
        (writer.write)(from, &key, &value);
        for node in cluster.nodes() {
            for reader in &PROTOCOLS {
                let place = format!("{key} read by {} on node {}", reader.name, node.id());
                assert_eq!((reader.read)(node, &key).as_ref(), Some(&value), "{place}");
            }
        }
        (writer.delete)(from, &key);
        for node in cluster.nodes() {
            assert_eq!((writer.read)(node, &key), None, "{key} on node {}", node.id());
        }
    }
}

#[test]
fn data_survives_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start();
    for (protocol, node) in PROTOCOLS.iter().zip(cluster.nodes()) {
        (protocol.write)(node, protocol.name, "kept");
        (protocol.write)(node, &format!("{}-deleted", protocol.name), "gone");
        (protocol.delete)(node, &format!("{}-deleted", protocol.name));
    }
    let mut client = cluster.node(1).resp();
    assert!(client.say(&["SET", "with-ttl", "kept", "EX", "600"]).is_ok());
    cluster.stop_all();
    cluster.start_all();
    for node in cluster.nodes() {
        for protocol in &PROTOCOLS {
            let place = format!("{} on node {}", protocol.name, node.id());
            assert_eq!((protocol.read)(node, protocol.name).as_deref(), Some("kept"), "{place}");
            assert_eq!(
                (protocol.read)(node, &format!("{}-deleted", protocol.name)),
                None,
                "{place}"
            );
        }
        match node.resp().say(&["TTL", "with-ttl"]) {
            kvorum_e2e::resp::Answer::Integer(seconds) => assert!((1..=600).contains(&seconds)),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
#[ignore = "slow"]
fn five_nodes_serve_all_keys_with_one_down() {
    const KEYS: usize = 300;
    let mut cluster =
        Plan::nodes(5).with("replication_factor", "3").with("default_partitions", "16").start();
    let keys: Vec<String> = (0..KEYS).map(|number| format!("key{number}")).collect();
    let mut writer = cluster.node(1).resp();
    let commands: Vec<Vec<&[u8]>> =
        keys.iter().map(|key| vec![b"SET".as_slice(), key.as_bytes(), key.as_bytes()]).collect();
    let answers = writer.pipeline(&commands);
    assert!(answers.iter().all(kvorum_e2e::resp::Answer::is_ok), "{answers:?}");
    assert_every_node_answers(&cluster, &keys);
    let held: Vec<u64> =
        cluster.nodes().iter().map(|node| node.rpc().status().unwrap().keys).collect();
    assert!(held.iter().all(|keys| *keys < KEYS as u64), "three copies on five nodes: {held:?}");
    cluster.node_mut(5).kill();
    assert_every_node_answers(&cluster, &keys);
}

fn assert_every_node_answers(cluster: &Cluster, keys: &[String]) {
    for node in cluster.nodes().iter().filter(|node| node.is_up()) {
        let mut reader = kvorum_e2e::Reader::new(node.ports().resp);
        for key in keys {
            assert_eq!(reader.get(key).as_deref(), Some(key.as_bytes()), "node {}", node.id());
        }
    }
}

#[test]
fn slow_grpc_request_is_logged_with_its_client() {
    let cluster = Cluster::start();
    let [leader, followers @ ..] = cluster.roles("slow");
    let node = cluster.node(leader);
    followers.iter().for_each(|id| cluster.node(*id).freeze());
    let words = ["put", "slow", "v", "--timeout", "300ms", "--endpoint", &node.endpoint()];
    assert_eq!(kvorum_e2e::run_with(&words, &[], "").0, 3);
    let slow = kvorum_e2e::until("the put is listed", || {
        let activity = kvorum_e2e::http::get(node.ports().http, "/v1/activity").unwrap().json();
        activity["slow"].as_array()?.iter().find(|one| one["key_start"] == "slow").cloned()
    });
    assert_eq!(slow["client"], "127.0.0.1");
}
