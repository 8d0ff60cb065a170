//! Values that are not in the page cache are read off the shard thread.

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Plan, http, until};

use crate::faults::has_strace;
use crate::keyspaces::Keyspace;

/// Every other attempt to read without waiting fails, whatever the file system has cached.
const HALF_COLD: &str = "strace -D -f --seccomp-bpf -qq -o /dev/null -e trace=preadv2 -e inject=preadv2:error=EAGAIN:when=1+2";

fn reads_cold_data(plan: Plan, is_strong: bool) {
    let mut cluster = plan.prepare();
    let ids: Vec<u32> = cluster.nodes().iter().map(|node| node.id()).collect();
    for id in &ids {
        cluster.node_mut(*id).start_with(&HALF_COLD.split(' ').collect::<Vec<_>>());
    }
    cluster.start_all();
    cluster.await_whole();
    let mut client = cluster.node(1).resp();
    let value = |key: &str| key.repeat(300);
    let keys: Vec<String> = (0..60).map(|number| format!("k{number}")).collect();
    for key in &keys {
        assert!(client.say(&["SET", key, &value(key)]).is_ok());
    }
    let scan = http::get(cluster.node(1).ports().http, "/v1/keyspaces/default/keys?values=true");
    let scan = scan.unwrap().json();
    assert!(scan["keys"].is_array(), "{scan}");
    for item in scan["keys"].as_array().unwrap() {
        assert_eq!(item["value"], value(item["key"].as_str().unwrap()));
    }
    assert_eq!(scan["keys"].as_array().unwrap().len(), keys.len());
    let gets: Vec<Vec<&[u8]>> = keys.iter().map(|key| vec![b"GET", key.as_bytes()]).collect();
    for (key, answer) in keys.iter().zip(client.pipeline(&gets)) {
        assert_eq!(answer.value(), Some(value(key).as_bytes()));
    }
    if is_strong {
        for key in &keys {
            client.say(&["RPUSH", "list", &value(key)]);
            client.say(&["SET", key, "1"]);
        }
        for key in &keys {
            assert_eq!(client.say(&["INCR", key]), Answer::Integer(2));
        }
        let Answer::Array(list) = client.say(&["LRANGE", "list", "0", "-1"]) else { panic!() };
        let list: Vec<_> = list.iter().map(|element| element.value().unwrap()).collect();
        assert_eq!(list, keys.iter().map(|key| value(key).into_bytes()).collect::<Vec<_>>());
    }
    let reads: f64 = ids.iter().map(|id| cluster.node(*id).metric("kvorum_cold_reads_total")).sum();
    assert!(reads >= 20.0, "{reads} cold reads");
}

#[test]
fn misses_are_read_by_the_pool() {
    if !has_strace() {
        return eprintln!("skipped: this needs strace");
    }
    reads_cold_data(Plan::nodes(1), true);
    for keyspace in Keyspace::ALL {
        reads_cold_data(keyspace.plan(), matches!(keyspace, Keyspace::Strong(_)));
    }
}

#[test]
#[ignore = "slow"]
fn index_lookups_are_read_by_the_pool() {
    for (engine, mode) in [("redb", "eventual"), ("fjall", "strong"), ("sqlite", "strong")] {
        let plan = Plan::nodes(1).with("engine", engine).with("index_limit", "1MiB");
        let mut cluster = plan.with("default_mode", mode).start();
        // These are three times `index_limit`, so most of them are only in the table at any time.
        let keys: Vec<String> = (0..15_000).map(|number| format!("{number:0200}")).collect();
        let mut client = cluster.node(1).resp();
        for keys in keys.chunks(200) {
            let sets: Vec<Vec<&[u8]>> =
                keys.iter().map(|key| vec![b"SET", key.as_bytes(), b"v"]).collect();
            until("the engine keeps up", || {
                client.pipeline(&sets).iter().all(Answer::is_ok).then_some(())
            });
        }
        cluster.stop_all();
        cluster.start_all();
        cluster.await_whole();
        let node = cluster.node(1);
        let mut client = node.resp();
        let before = node.metric("kvorum_cold_reads_total");
        for keys in keys.chunks(200) {
            let checks: Vec<Vec<&[u8]>> =
                keys.iter().map(|key| vec![b"EXISTS", key.as_bytes()]).collect();
            assert!(client.pipeline(&checks).iter().all(|answer| *answer == Answer::Integer(1)));
        }
        // Even in a cached table, the pool looks up every 64th of those.
        let reads = node.metric("kvorum_cold_reads_total") - before;
        assert!(reads >= 50.0, "{engine}: {reads} cold reads");
    }
}
