//! Cluster clients send some commands to all masters, and combine the replies.

use std::collections::BTreeSet;
use std::thread;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, Plan, until};

use super::failover::{connect, items, text};
use super::open_cluster_port;

fn start(plan: Plan) -> Cluster {
    let mut cluster = plan.prepare();
    cluster.nodes_mut().iter_mut().for_each(open_cluster_port);
    cluster.start_all();
    cluster
}

fn broadcast(cluster: &Cluster, words: &[&str]) -> Vec<Answer> {
    thread::scope(|scope| {
        let send = |node| {
            let mut resp = connect(node);
            scope.spawn(move || resp.say(words))
        };
        let sent = Vec::from_iter(cluster.nodes().iter().map(send));
        sent.into_iter().map(|one| one.join().unwrap()).collect()
    })
}

#[test]
fn every_master_accepts_a_change_of_functions_once() {
    let cluster = start(Plan::nodes(3));
    let library = "#!lua name=shop\nredis.register_function('one', function() return 1 end)";
    let errors = |words: &[&str]| {
        broadcast(&cluster, words).iter().filter(|one| one.error().is_some()).count()
    };
    assert_eq!(errors(&["FUNCTION", "LOAD", library]), 0);
    assert_eq!(errors(&["FUNCTION", "LOAD", library]), 3);
    assert_eq!(errors(&["FUNCTION", "LOAD", &library.replace('1', "2")]), 3);
    assert_eq!(errors(&["FUNCTION", "DELETE", "shop"]), 0);
    assert_eq!(errors(&["FUNCTION", "DELETE", "shop"]), 3);
    assert_eq!(errors(&["FUNCTION", "DELETE", "other"]), 3);
    assert_eq!(errors(&["FUNCTION", "LOAD", library]), 0);
    assert_eq!(errors(&["FUNCTION", "FLUSH"]), 0);
    assert_eq!(errors(&["FUNCTION", "DELETE", "shop"]), 3);
}

const CHANNEL: &str = "__keyevent@0__:set";

/// Three masters, and a subscriber of [`CHANNEL`] on each.
fn subscribed() -> (Cluster, Vec<Resp>) {
    let cluster = start(Plan::nodes(3).with("default_partitions", "4"));
    cluster.cli(1, &["cluster", "wait"]);
    until("all nodes are masters, and agree on the slots", || {
        let slots = broadcast(&cluster, &["CLUSTER", "SLOTS"]);
        let masters = items(&slots[0]).iter().map(|range| text(&items(&items(range)[2])[2]));
        (slots.iter().all(|one| *one == slots[0]) && BTreeSet::from_iter(masters).len() == 3)
            .then_some(())
    });
    assert!(cluster.node(1).resp().say(&["CONFIG", "SET", "notify-keyspace-events", "E$"]).is_ok());
    let mut subscribers: Vec<Resp> = cluster.nodes().iter().map(connect).collect();
    subscribers.iter_mut().for_each(|one| drop(one.say(&["SUBSCRIBE", CHANNEL])));
    (cluster, subscribers)
}

/// Asserts that the subscribers together get one event for each key.
fn assert_announced_once(subscribers: &mut [Resp], keys: &[String]) {
    let mut announced = Vec::new();
    until("all keys are announced", || {
        for subscriber in &mut *subscribers {
            let mut message = subscriber.say(&["PING"]);
            while text(&items(&message)[0]) == "message" {
                announced.push(text(&items(&message)[2]).to_owned());
                message = subscriber.receive().unwrap();
            }
        }
        (announced.len() >= keys.len()).then_some(())
    });
    announced.sort();
    assert_eq!(announced, keys);
}

#[test]
fn subscribers_and_keyspace_events_are_counted_once() {
    let (cluster, mut subscribers) = subscribed();
    let writer = &mut cluster.node(1).resp();
    for counted in broadcast(&cluster, &["PUBSUB", "NUMSUB", CHANNEL]) {
        assert_eq!(items(&counted)[1], Answer::Integer(1));
    }
    assert_eq!(items(&writer.say(&["PUBSUB", "NUMSUB", CHANNEL]))[1], Answer::Integer(3));
    let keys = Vec::from_iter((100..200).map(|number| number.to_string()));
    keys.iter().for_each(|key| assert!(writer.say(&["SET", key, "v"]).is_ok()));
    assert_announced_once(&mut subscribers, &keys);
}

#[test]
fn keyspace_events_arrive_once_while_masters_change() {
    let (cluster, mut subscribers) = subscribed();
    let writer = &mut cluster.node(1).resp();
    let mut keys = Vec::new();
    let mut write = || {
        let key = format!("{:06}", keys.len());
        // NX makes the repetition harmless.
        until("the key is set", || {
            writer.say(&["SET", &key, "v", "NX"]).error().is_none().then_some(())
        });
        keys.push(key);
    };
    let probe = cluster.key_led_by(3, "probe");
    // It wakes up as the master of slots that others have served meanwhile.
    cluster.node(3).freeze();
    (0..100).for_each(|_| write());
    cluster.node(3).thaw();
    until("node 3 leads again", || {
        (0..20).for_each(|_| write());
        (cluster.node(1).leader_of(&probe) == Some(3)).then_some(())
    });
    (0..100).for_each(|_| write());
    assert_announced_once(&mut subscribers, &keys);
}

#[test]
fn subscriber_of_a_node_that_is_starting_gets_keyspace_events() {
    let mut cluster = Plan::nodes(3).start();
    let writer = &mut cluster.node(1).resp();
    assert!(writer.say(&["CONFIG", "SET", "notify-keyspace-events", "E$"]).is_ok());
    for key in ["a", "b", "c"] {
        cluster.node_mut(3).stop();
        cluster.node_mut(3).start();
        // Without a pause, to arrive before the node serves.
        let attempts = std::iter::repeat_with(|| Resp::connect(cluster.node(3).ports().resp));
        let mut subscriber = attempts.take(10_000_000).find_map(Result::ok).unwrap();
        assert_eq!(text(&items(&subscriber.say(&["SUBSCRIBE", CHANNEL]))[0]), "subscribe");
        cluster.await_whole();
        assert!(writer.say(&["SET", key, "v"]).is_ok());
        while text(&items(&subscriber.receive().unwrap())[2]) != key {}
    }
}

#[test]
fn info_lists_no_replica_without_data() {
    let cluster = start(Plan::nodes(3).layout(Layout::Unsharded).with("replication_factor", "1"));
    until("one node is the master of the others", || {
        let slots = broadcast(&cluster, &["CLUSTER", "SLOTS"]);
        slots.iter().all(|one| *one == slots[0] && items(&items(one)[0]).len() == 5).then_some(())
    });
    for info in broadcast(&cluster, &["INFO", "replication"]) {
        assert!(text(&info).contains("connected_slaves:0"), "{info:?}");
    }
}
