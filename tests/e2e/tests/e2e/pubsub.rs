//! Pub/sub and the script cache across nodes and gateways.

use std::fs;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Network, Node, Plan, run_with, until};

const SECRET: &str = "0123456789abcdef0123456789abcdef-of-the-nodes";
const SETTINGS: [(&str, &str); 2] = [("auth", "required"), ("cluster_secret", SECRET)];

/// Runs an offline command on the users file of node 1.
pub(crate) fn edit(cluster: &Cluster, command: &str) {
    let path = cluster.scratch().join("users.toml");
    let environment = [("KVORUM_USERS_FILE", path.to_str().unwrap())];
    let (code, text) = run_with(&Vec::from_iter(command.split(' ')), &environment, "password");
    assert_eq!(code, 0, "{text}");
}

/// Three nodes and two gateways. `root` may do everything, and `reader` subscribe to `news.*`.
pub(crate) fn start() -> (Cluster, [Node; 2]) {
    let plan = SETTINGS.iter().fold(Plan::nodes(3), |plan, (name, value)| plan.with(name, value));
    let mut cluster = plan.prepare();
    edit(&cluster, "user add root --role admin");
    edit(&cluster, "role add news --keyspace @channels --prefix news. --allow read");
    edit(&cluster, "user add reader --role news");
    let users = cluster.scratch().join("users.toml");
    for node in cluster.nodes_mut() {
        let copy = node.data_dir().with_extension("toml");
        fs::copy(&users, &copy).unwrap();
        node.set("users_file", if node.id() == 1 { &users } else { &copy }.to_str().unwrap());
        node.start();
    }
    cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    let gateways = [1, 2].map(|number| {
        let mut gateway = cluster.gateway(number);
        SETTINGS.iter().for_each(|(name, value)| gateway.set(name, value));
        gateway.start();
        gateway
    });
    for node in cluster.nodes().iter().chain(&gateways) {
        await_links(node);
    }
    (cluster, gateways)
}

fn await_links(node: &Node) {
    let mut client = log_in(node, "root");
    until("it is connected to all nodes", || {
        text(&client.say(&["INFO", "kvorum"])).contains("nodes_up:3").then_some(())
    });
}

pub(crate) fn log_in(node: &Node, user: &str) -> Resp {
    until("the node accepts the user", || {
        let mut client = Resp::connect(node.ports().resp).ok()?;
        client.call(&[b"AUTH", user.as_bytes(), b"password"]).ok()?.is_ok().then_some(client)
    })
}

fn text(answer: &Answer) -> String {
    match answer {
        Answer::Simple(text) | Answer::Error(text) => text.clone(),
        Answer::Integer(number) => number.to_string(),
        Answer::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Answer::Null => "nil".to_owned(),
        Answer::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(" "),
    }
}

pub(crate) fn say(client: &mut Resp, line: &str) -> String {
    text(&client.say(&Vec::from_iter(line.split(' '))))
}

pub(crate) fn next(client: &mut Resp) -> String {
    text(&client.receive().unwrap())
}

/// Each subscribes in turn, and at once gets a message from each.
fn every_pair_communicates(nodes: &[&Node], channel: &str) {
    let mut publishers: Vec<Resp> = nodes.iter().map(|node| log_in(node, "root")).collect();
    for (at, node) in nodes.iter().enumerate() {
        let mut subscriber = log_in(node, "root");
        let channel = format!("{channel}{at}");
        say(&mut subscriber, &format!("SUBSCRIBE {channel}"));
        for (from, publisher) in publishers.iter_mut().enumerate() {
            assert_eq!(say(publisher, &format!("PUBLISH {channel} {from}")), "1", "{from} to {at}");
            assert_eq!(next(&mut subscriber), format!("message {channel} {from}"));
        }
    }
}

fn scripts_and_transactions_publish(from: &Node, to: &Node) {
    let mut publisher = log_in(from, "root");
    let mut subscriber = log_in(to, "root");
    assert_eq!(say(&mut subscriber, "PSUBSCRIBE job*"), "psubscribe job* 1");
    let script = "return(redis.call('publish','job','2'))";
    let lines =
        format!("SET k v\nPUBLISH job 1\nEVAL \"{script}\" 0\nMULTI\nPUBLISH job 3\nEXEC\n");
    publisher.send_raw(lines.as_bytes()).unwrap();
    assert_eq!([(); 6].map(|()| next(&mut publisher)), ["OK", "1", "1", "OK", "QUEUED", "1"]);
    for number in 1..=3 {
        assert_eq!(next(&mut subscriber), format!("pmessage job* job {number}"));
    }
}

fn only_a_slow_subscriber_is_disconnected(from: &Node, to: &Node) {
    let [mut publisher, mut slow, mut fast] = [from, to, to].map(|node| log_in(node, "root"));
    say(&mut slow, "SUBSCRIBE flood");
    say(&mut fast, "SUBSCRIBE flood");
    let line = format!("PUBLISH flood {}", "x".repeat(1 << 20));
    let until_disconnected = (0..100).position(|_| {
        let receivers = say(&mut publisher, &line);
        assert_eq!(next(&mut fast).len(), line.len());
        receivers == "1"
    });
    assert!(until_disconnected >= Some(32), "{until_disconnected:?}");
}

fn grants_apply(cluster: &Cluster, at: &Node) {
    let mut reader = log_in(at, "reader");
    for refused in ["SUBSCRIBE other", "PSUBSCRIBE new*", "PUBLISH news.eu m"] {
        assert!(say(&mut reader, refused).starts_with("NOPERM"), "{refused}");
    }
    assert_eq!(say(&mut reader, "PSUBSCRIBE news.*"), "psubscribe news.* 1");
    edit(cluster, "user remove reader");
    until("the subscriber is disconnected", || reader.is_closed().then_some(()));
}

#[test]
fn messages_and_scripts_propagate_across_restarts() {
    let (mut cluster, [first, second]) = start();
    let sha = say(&mut log_in(&first, "root"), "SCRIPT LOAD return(42)");
    let all = [cluster.node(1), cluster.node(2), cluster.node(3), &first, &second];
    for node in all {
        assert_eq!(say(&mut log_in(node, "root"), &format!("EVALSHA {sha} 0")), "42");
    }
    every_pair_communicates(&all, "a");
    scripts_and_transactions_publish(&first, &second);
    only_a_slow_subscriber_is_disconnected(&first, &second);
    grants_apply(&cluster, &second);

    let [mut publisher, mut survivor] = [&first, &second].map(|node| log_in(node, "root"));
    say(&mut survivor, "SUBSCRIBE lasting");
    // One of them relays between the gateways.
    for id in 1..=3 {
        let mut victim = log_in(cluster.node(id), "root");
        say(&mut victim, "SUBSCRIBE lasting");
        cluster.node_mut(id).kill();
        until("the node's subscriber is forgotten", || {
            (say(&mut publisher, "PUBSUB NUMSUB lasting") == "lasting 1").then_some(())
        });
        every_pair_communicates(&[&first, &second], &format!("down{id}"));
        cluster.node_mut(id).start();
        [cluster.node(id), &first, &second].into_iter().for_each(await_links);
        let mut restarted = log_in(cluster.node(id), "root");
        until("the node has the script and the subscription", || {
            let has_script = say(&mut restarted, &format!("SCRIPT EXISTS {sha}")) == "1";
            (has_script && say(&mut restarted, "PUBLISH lasting back") == "1").then_some(())
        });
        assert_eq!(next(&mut survivor), "message lasting back");
    }
    assert_eq!(say(&mut publisher, "SCRIPT FLUSH"), "OK");
    assert!(say(&mut log_in(&second, "root"), &format!("EVALSHA {sha} 0")).starts_with("NOSCRIPT"));
    assert_eq!(say(&mut log_in(&second, "root"), "CLIENT KILL TYPE pubsub"), "1");
    assert!(survivor.is_closed());
}

#[test]
fn messages_route_around_cut_link() {
    let Some(network) = Network::of(3) else {
        return eprintln!("skipped: needs root, ip (iproute2) and nft (nftables)");
    };
    let cluster = network.start(Plan::nodes(3));
    let mut publisher = cluster.node(1).resp();
    let mut subscriber = cluster.node(2).resp();
    assert_eq!(say(&mut subscriber, "SUBSCRIBE news"), "subscribe news 1");
    until("the subscription is known", || {
        (say(&mut publisher, "PUBLISH news first") == "1").then_some(())
    });
    assert_eq!(next(&mut subscriber), "message news first");
    network.cut(1, 2);
    network.cut(2, 1);
    for number in 0..100 {
        say(&mut publisher, &format!("PUBLISH news {number}"));
    }
    subscriber.set_answer_limit(std::time::Duration::from_secs(30)).unwrap();
    for number in 0..100 {
        assert_eq!(next(&mut subscriber), format!("message news {number}"));
    }
}
