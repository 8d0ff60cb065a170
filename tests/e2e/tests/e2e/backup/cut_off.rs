//! Drops and replacing restores while replicas do not respond.

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Plan, http, run_with, until};

use super::{Location, bulk, say};

/// With five replicas of `default`, all nodes vote in the metadata group, and any two may be absent.
fn cluster() -> Cluster {
    Plan::nodes(5).with("replication_factor", "5").start()
}

/// Creates database 2 with three replicas. Returns the nodes of its first partition, and another.
fn create(cluster: &Cluster, mode: &str) -> ([u32; 3], u32) {
    let line = format!("keyspace create orders --db 2 --rf 3 --partitions 1 --mode {mode}");
    cluster.cli(1, &Vec::from_iter(line.split(' ')));
    let layout = http::get(cluster.node(1).ports().http, "/v1/layout?keyspace=orders").unwrap();
    let replicas: [u32; 3] =
        serde_json::from_value(layout.json()["partitions"][0]["replicas"].clone()).unwrap();
    (replicas, (1..=5).find(|node| !replicas.contains(node)).unwrap())
}

/// Repeats a command on database 2 until it has the expected answer.
fn await_answer(cluster: &Cluster, node: u32, words: &[&str], expected: &Answer) {
    until(&format!("node {node} answers {words:?} with {expected:?}"), || {
        let mut redis = cluster.node(node).resp();
        redis.select(2).ok()?;
        (redis.say(words) == *expected).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn drop_and_replace_are_refused_without_replica_majority() {
    let cluster = cluster();
    let ([first, second, _], via) = create(&cluster, "strong");
    let endpoint = cluster.node(via).endpoint();
    let location = Location::directory(&cluster).with("KVORUM_ENDPOINT", &endpoint);
    await_answer(&cluster, via, &["INCR", "k"], &Answer::Integer(1));
    location.run("create --keyspace orders", 0);
    await_answer(&cluster, via, &["INCR", "k"], &Answer::Integer(2));

    // The others cannot tell frozen nodes from those that serve clients behind a cut.
    let absent = [cluster.node(first), cluster.node(second)];
    absent.iter().for_each(|node| node.freeze());
    let (code, text) = until("the drop has a known outcome", || {
        let words = ["keyspace", "drop", "orders", "--yes", "--endpoint", &endpoint];
        Some(run_with(&words, &[], "")).filter(|(code, _)| *code < 3)
    });
    assert!(code != 0 && text.contains("--accept-data-loss"), "{text}");
    location.fails("restore --replace --yes", code, "--accept-data-loss");
    absent.iter().for_each(|node| node.thaw());
    await_answer(&cluster, first, &["GET", "k"], &Answer::Bulk("2".into()));

    absent.iter().for_each(|node| node.freeze());
    until("the nodes are down", || (cluster.node(via).sees() == 3).then_some(()));
    let text = location.run("restore --replace --accept-data-loss --yes", 0);
    assert!(text.contains("will be lost"), "{text}");
    absent.iter().for_each(|node| node.thaw());
    await_answer(&cluster, first, &["GET", "k"], &Answer::Bulk("1".into()));
}

#[test]
#[ignore = "slow"]
fn restore_reports_an_unconfirmed_function_fence() {
    let mut cluster = Cluster::start();
    let location = Location::directory(&cluster).at(&cluster);
    let load = |reply: &str| {
        let library = format!(
            "#!lua name=lib\nredis.register_function('f', function() return '{reply}' end)"
        );
        until("the library is loaded", || {
            let answer = cluster.node(1).resp().say(&["FUNCTION", "LOAD", "REPLACE", &library]);
            answer.error().is_none().then_some(())
        });
    };
    load("old");
    location.run("create", 0);
    load("new");

    // The restore leaves this keyspace alone, but its partitions on node 3 cannot confirm the fence.
    cluster.cli(1, &["keyspace", "create", "lone", "--replication-factor=1", "--partitions=8"]);
    cluster.node_mut(3).kill();
    until("the node is down", || (cluster.node(1).sees() == 2).then_some(()));
    let text = location.run("restore --replace --yes", 0);
    assert!(text.contains("may still run the old functions"), "{text}");
    assert_eq!(say(&cluster, "FCALL f 0"), bulk("old"));
}

#[test]
#[ignore = "slow"]
fn a_drop_needs_a_majority_or_the_flag() {
    let mut cluster = cluster();
    let ([first, second, _], via) = create(&cluster, "eventual");
    let port = cluster.node(via).ports().http;
    let delete = |query: &str| {
        http::request(port, "DELETE", &format!("/v1/keyspaces/orders{query}"), &[], b"").unwrap()
    };
    cluster.node_mut(first).kill();
    until("one node may be down", || (delete("?dry_run=true").status == 200).then_some(()));
    cluster.node_mut(second).kill();
    let refusal =
        until("the metadata has a leader", || Some(delete("")).filter(|one| one.status < 500));
    assert_eq!(refusal.status, 400, "{}", refusal.text());
    let planned = delete("?dry_run=true&accept_data_loss=true");
    assert!(planned.text().contains("will be lost"), "{}", planned.text());
    cluster.cli(via, &["keyspace", "drop", "orders", "--accept-data-loss", "--yes"]);

    cluster.cli(via, &["keyspace", "create", "orders", "--rf", "3"]);
    cluster.node_mut(first).start();
    cluster.cli(via, &["keyspace", "drop", "orders", "--yes"]);
}
