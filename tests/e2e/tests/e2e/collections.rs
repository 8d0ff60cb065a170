//! Collections on every index engine and encrypted, across a rebuild, a join, a split and a restart.

use std::time::Duration;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, Plan, occurrences, until};

/// Those of the nodes that bootstrap the cluster.
const ENGINES: [&str; 3] = ["redb", "fjall", "sqlite"];
const MASTER_KEY: &str = "0f0e0d0c0b0a09080706050403020100f0e0d0c0b0a090807060504030201000";
/// Of each type, enough that every node leads some after the split.
const KEYS: usize = 12;
/// Enough for several pages.
const ELEMENTS: usize = 150;
/// The command that adds an element to each type, and one that reads them all.
const TYPES: [(&str, &str); 5] = [
    ("RPUSH key element", "LRANGE key 0 -1"),
    ("HSET key index element", "HVALS key"),
    ("SADD key element", "SMEMBERS key"),
    ("ZADD key index element", "ZRANGE key 0 -1"),
    ("XADD key * f element", "XRANGE key - +"),
];

fn element(key: &str, index: usize) -> String {
    format!("plaintext of {key}, number {index:040}")
}

/// Each key with the commands of its type.
fn keys() -> impl Iterator<Item = (String, (&'static str, &'static str))> {
    (0..KEYS * TYPES.len()).map(|number| format!("key{number}")).zip(TYPES.into_iter().cycle())
}

fn fill(resp: &mut Resp) {
    for (key, (add, _)) in keys() {
        for index in 0..ELEMENTS {
            let word = |word: &str| match word {
                "key" => key.clone(),
                "index" => index.to_string(),
                "element" => element(&key, index),
                word => word.to_owned(),
            };
            let words: Vec<String> = add.split(' ').map(word).collect();
            resp.push(&words.iter().map(String::as_bytes).collect::<Vec<_>>());
        }
        resp.flush().unwrap();
        for _ in 0..ELEMENTS {
            assert_eq!(resp.receive().unwrap().error(), None);
        }
    }
}

fn elements_in(answer: &Answer) -> Vec<String> {
    match answer {
        Answer::Array(items) => items.iter().flat_map(elements_in).collect(),
        Answer::Bulk(bytes) if bytes.starts_with(b"plaintext") => {
            vec![String::from_utf8(bytes.clone()).unwrap()]
        }
        Answer::Bulk(_) => Vec::new(),
        other => panic!("{other:?}"),
    }
}

/// All elements are there, and only their keys are counted.
#[track_caller]
fn verify(cluster: &Cluster, id: u32) {
    let mut resp = cluster.node(id).resp();
    for (key, (_, read)) in keys() {
        let line = read.replace("key", &key);
        let mut found = elements_in(&resp.say(&line.split(' ').collect::<Vec<_>>()));
        found.sort();
        assert!(found.into_iter().eq((0..ELEMENTS).map(|index| element(&key, index))), "{line}");
    }
    let count = keys().count();
    assert_eq!(resp.say(&["DBSIZE"]), Answer::Integer(count.try_into().unwrap()));
    assert!(matches!(resp.say(&["KEYS", "*"]), Answer::Array(keys) if keys.len() == count));
}

#[test]
fn survive_rebuild_join_split_and_restart() {
    let plan = Plan::nodes(3).layout(Layout::Unsharded);
    let plan = plan.with("max_value", "16KiB");
    let mut cluster = plan.with("segment_size", "1MiB").prepare();
    for (node, engine) in cluster.nodes_mut().iter_mut().zip(ENGINES) {
        node.set("engine", engine);
        node.set("index_limit", "1MiB");
    }
    cluster.start_all();
    fill(&mut cluster.node(1).resp());
    verify(&cluster, 2);

    cluster.node_mut(2).kill();
    cluster.node(2).wipe();
    cluster.node_mut(2).start();
    cluster.await_whole();

    let mut blocked = cluster.node(3).resp();
    blocked.push(&[b"BLPOP", b"queue", b"0"]);
    blocked.flush().unwrap();
    // Only the engine `log` encrypts.
    let joiner = cluster.joiner(1);
    joiner.set("master_key", MASTER_KEY);
    joiner.start();
    joiner.await_whole();
    let joined = joiner.id();
    let split = ["keyspace", "split", "default", "--partitions", "16", "--yes", "--timeout=3m"];
    cluster.cli(1, &split);
    cluster.cli(1, &["cluster", "wait", "--timeout", "180s"]);
    assert_eq!(cluster.node(1).resp().say(&["RPUSH", "queue", "job"]), Answer::Integer(1));
    blocked.set_answer_limit(Duration::from_secs(30)).unwrap();
    let served = ["queue", "job"].map(|word| Answer::Bulk(word.into()));
    assert_eq!(blocked.receive().unwrap(), Answer::Array(served.into()));

    cluster.kill_all();
    for node in cluster.nodes() {
        assert_eq!(occurrences(node.data_dir(), "plaintext").is_empty(), node.id() == joined);
    }
    cluster.start_all();
    // Only leaders read, so each copy is tested where its node leads.
    for id in 1..=joined {
        until("every node leads a collection", || {
            keys().any(|(key, _)| cluster.leader_of(&key) == id).then_some(())
        });
    }
    verify(&cluster, joined);
    until("the nodes count three replicas of each key, and no page", || {
        let counts = cluster.nodes().iter().map(|node| Some(node.rpc().status().ok()?.keys));
        (counts.sum::<Option<u64>>()? == 3 * keys().count() as u64).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn single_node_answers_throttled_read_burst() {
    const FIELDS: usize = 20_000;
    let mut cluster = Plan::nodes(1).start();
    let mut writer = cluster.node(1).resp();
    let fields: Vec<String> = (0..FIELDS).map(|field| field.to_string()).collect();
    for chunk in fields.chunks(500) {
        let pairs = chunk.iter().flat_map(|field| [field.as_str(); 2]);
        let words: Vec<&str> = ["HSET", "prices"].into_iter().chain(pairs).collect();
        assert_eq!(writer.say(&words), Answer::Integer(500));
    }
    let mut readers: Vec<Resp> = (0..24).map(|_| cluster.node(1).resp()).collect();
    for reader in &mut readers {
        // These reads need a read index each, as all do once the lease has run out.
        assert!(reader.say(&["KV.CONSISTENCY", "READ", "SAFE"]).is_ok());
    }
    for reader in &mut readers {
        reader.push(&[b"HGETALL", b"prices"]);
        reader.flush().unwrap();
    }
    let mut served = 0;
    for reader in &mut readers {
        match reader.receive().expect("the node answers") {
            Answer::Array(items) => {
                assert_eq!(items.len(), 2 * FIELDS);
                served += 1;
            }
            // On a busy machine, some reach their deadline or the time limit.
            refusal => assert!(refusal.error().is_some(), "{refusal:?}"),
        }
    }
    assert!(served > 0);
    cluster.stop_all();
}
