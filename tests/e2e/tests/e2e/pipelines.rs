//! Redis pipelines over real connections: order, buffering and backpressure.

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, MemoryGroup, Node, Plan, until};

const STRONG: &str = "0";
const EVENTUAL: &str = "1";

fn cluster() -> Cluster {
    let cluster = Plan::nodes(3).with("showcase", "true").start();
    cluster.await_spread();
    cluster
}

fn connect(node: &Node, database: &str) -> Resp {
    let mut client = node.resp();
    client.set_answer_limit(kvorum_e2e::PATIENCE).unwrap();
    assert!(client.say(&["SELECT", database]).is_ok());
    client
}

#[test]
fn write_applies_after_preceding_long_or_large_write() {
    let cluster = cluster();
    let keys: Vec<String> = (0..513).map(|n| format!("item:{n}")).collect();
    let last = keys[512].as_bytes();
    let large = vec![b'x'; 500_000];
    let del: Vec<&[u8]> =
        [&b"DEL"[..]].into_iter().chain(keys.iter().map(String::as_bytes)).collect();
    for node in cluster.nodes() {
        for database in [STRONG, EVENTUAL] {
            let mut client = connect(node, database);
            for first in [del.clone(), vec![b"SET", last, &large]] {
                let replies =
                    client.pipeline(&[first, vec![b"SET", last, b"new"], vec![b"GET", last]]);
                assert_eq!(replies[2].value(), Some(&b"new"[..]), "database {database}");
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn competing_eventual_pipelines_end_with_a_final_write() {
    let cluster = cluster();
    let mut clients: Vec<Resp> =
        cluster.nodes().iter().map(|node| connect(node, EVENTUAL)).collect();
    for round in 0..200 {
        let key = format!("k{round}");
        for value in b'0'..=b'9' {
            for client in &mut clients {
                client.push(&[b"SET", key.as_bytes(), &[value]]);
                client.flush().unwrap();
            }
        }
        for client in &mut clients {
            (0..10).for_each(|_| assert!(client.receive().unwrap().is_ok()));
        }
        assert_eq!(clients[0].say(&["GET", &key]).value(), Some(&b"9"[..]));
    }
}

/// The replies are 900 MB together.
fn read_large_replies_on_many_connections(node: &Node) {
    let value = vec![b'v'; 1_000_000];
    assert!(connect(node, EVENTUAL).call(&[b"SET", b"big", &value]).unwrap().is_ok());
    let mget = [vec!["MGET"], vec!["big"; 30]].concat();
    let expected = Answer::Array(vec![Answer::Bulk(value); 30]);
    std::thread::scope(|scope| {
        for _ in 0..30 {
            scope.spawn(|| assert!(connect(node, EVENTUAL).say(&mget) == expected));
        }
    });
}

/// Sends pairs of ECHO and INCR without reading, then counts those answered before the first error.
fn send_then_read(node: &Node, counter: &str, pairs: i64) -> (i64, Option<String>) {
    let mut client = connect(node, STRONG);
    let text = vec![b'p'; 1_000_000];
    for _ in 0..pairs {
        client.push(&[b"ECHO", &text]);
        client.push(&[b"INCR", counter.as_bytes()]);
        client.flush().unwrap();
    }
    for done in 0..pairs {
        for expected in [Answer::Bulk(text.clone()), Answer::Integer(done + 1)] {
            match client.receive().unwrap() {
                Answer::Error(error) => return (done, Some(error)),
                reply => assert_eq!(reply, expected),
            }
        }
    }
    (pairs, None)
}

#[test]
#[ignore = "slow"]
fn unread_pipeline_buffered_to_limit_then_rejected() {
    let group = MemoryGroup::new();
    let plan =
        Plan::nodes(1).on_disk().with("showcase", "true").with("client_buffer_limit", "256MiB");
    let mut cluster = plan.prepare();
    if let Some(group) = &group {
        group.cap(512 << 20);
        cluster.node_mut(1).start_with(&group.lead().each_ref().map(String::as_str));
    }
    cluster.start_all();
    cluster.await_spread();
    let node = cluster.node(1);
    read_large_replies_on_many_connections(node);
    let (done, error) = send_then_read(node, "long", 700);
    let error = error.expect("the pipeline exceeds the limit");
    assert!(error.contains("client_buffer_limit (268435456 bytes)"), "{error}");
    assert_eq!(node.resp().say(&["INCRBY", "long", "0"]), Answer::Integer(done));
    assert_eq!(send_then_read(node, "short", 200), (200, None));
}

#[test]
#[ignore = "slow"]
fn idle_client_with_unread_replies_is_evicted_when_others_need_its_buffers() {
    let cluster = Plan::nodes(1).with("client_buffer_limit", "64MiB").start();
    let node = cluster.node(1);
    let mut idle = connect(node, STRONG);
    let text = vec![b'p'; 1_000_000];
    for _ in 0..50 {
        idle.push(&[b"ECHO", &text]);
        idle.flush().unwrap();
    }
    let mut attempt = 0;
    until("a pipeline that fits the limit on its own is executed", || {
        attempt += 1;
        let (_, error) = send_then_read(node, &format!("counter{attempt}"), 50);
        error.is_none().then_some(())
    });
    assert!((0..50).any(|_| idle.receive().is_err()), "the idle client is still connected");
}

#[test]
#[ignore = "slow"]
fn lone_client_receives_burst_of_large_values() {
    let cluster = cluster();
    let mut gateway = cluster.gateway(1);
    gateway.start();
    gateway.await_whole();
    let value = vec![b'v'; 1 << 20];
    for node in [cluster.node(1), cluster.node(2), &gateway] {
        for database in [STRONG, EVENTUAL] {
            let mut client = connect(node, database);
            until("the value is stored", || {
                client.call(&[b"SET", b"big", &value]).ok().filter(Answer::is_ok)
            });
            (0..300).for_each(|_| client.push(&[b"GET", b"absent"]));
            (0..200).for_each(|_| client.push(&[b"GET", b"big"]));
            client.flush().unwrap();
            (0..300).for_each(|_| assert_eq!(client.receive().unwrap(), Answer::Null));
            (0..200).for_each(|_| assert!(client.receive().unwrap().value() == Some(&value)));
        }
    }
}
