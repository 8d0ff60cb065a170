//! What Sentinel and cluster clients are told when the master changes.

use std::thread;
use std::time::Duration;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, Network, Node, PATIENCE, Plan, until};

use super::{cluster_port, open_cluster_port};

#[test]
fn switch_master_names_the_successor_of_a_killed_leader() {
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    let [leader, follower, _] = cluster.roles("key");
    let mut subscriber = cluster.node(follower).resp();
    subscriber.set_answer_limit(PATIENCE).unwrap();
    let port = cluster.node(leader).ports().resp.to_string();
    until("the follower names the leader", || {
        let address = subscriber.say(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
        (address.error().is_none() && text(&items(&address)[1]) == port).then_some(())
    });
    assert_eq!(subscriber.say(&["SUBSCRIBE", "+switch-master"]).error(), None);
    // The announcer has yet to see this service when its master dies.
    let told = cluster.node(follower).resp().say(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "new"]);
    assert_eq!(text(&items(&told)[1]), port);
    let mut awaited = vec!["mymaster", "new"];
    cluster.node_mut(leader).kill();
    // During the election, any live replica may be named.
    until("the successor is announced", || {
        let message = subscriber.receive().expect("an announcement");
        let words: Vec<_> = text(&items(&message)[2]).split(' ').collect();
        let [name, "127.0.0.1", old, "127.0.0.1", new] = words[..] else { panic!("{message:?}") };
        assert_ne!(old, new);
        let successor = cluster.node(cluster.leader_of("key")).ports().resp.to_string();
        awaited.retain(|service| *service != name || new != successor);
        awaited.is_empty().then_some(())
    });
}

#[test]
fn clients_leave_a_node_that_is_cut_off() {
    let Some(network) = Network::of(3) else {
        return eprintln!("skipped: needs root, ip (iproute2) and nft (nftables)");
    };
    let cluster = network.start(Plan::nodes(3).layout(Layout::Unsharded));
    let [leader, others @ ..] = cluster.roles("key");
    let [mut writer, mut subscriber, mut stale] = [(); 3].map(|()| cluster.node(leader).resp());
    assert!(writer.say(&["SET", "key", "v"]).is_ok());
    assert_eq!(subscriber.say(&["SUBSCRIBE", "news"]).error(), None);
    assert!(stale.say(&["KV.CONSISTENCY", "READ", "STALE:60000"]).is_ok());
    network.isolate(leader);
    until("the writer is disconnected", || writer.call(&[b"SET", b"key", b"v"]).err());
    subscriber.set_answer_limit(PATIENCE).unwrap();
    assert!(subscriber.is_closed());
    assert_eq!(text(&stale.say(&["GET", "key"])), "v");
    let named = stale.say(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
    let ports = others.map(|id| cluster.node(id).ports().resp.to_string());
    assert!(ports.iter().any(|port| port == text(&items(&named)[1])), "{named:?}");
}

#[test]
fn clients_stay_on_half_of_the_nodes_that_has_the_quorum() {
    let mut cluster = Plan::nodes(4).layout(Layout::Unsharded).prepare();
    cluster.nodes_mut().iter_mut().for_each(open_cluster_port);
    cluster.start_all();
    let leader = cluster.leader_of("key");
    let route = kvorum_e2e::http::get(cluster.node(leader).ports().http, "/v1/route?key=key")
        .unwrap()
        .json();
    let mut replicas = route["replicas"]
        .as_array()
        .unwrap()
        .iter()
        .map(|node| node["id"].as_u64().unwrap() as u32);
    let follower = replicas.find(|id| *id != leader).unwrap();
    let mut subscriber = cluster.node(leader).resp();
    assert_eq!(subscriber.say(&["SUBSCRIBE", "news"]).error(), None);
    for id in (1..=4).filter(|id| ![leader, follower].contains(id)) {
        cluster.node_mut(id).kill();
    }
    // Sleep, because nothing must happen once the outage has lasted.
    thread::sleep(Duration::from_secs(4));
    assert_eq!(connect(cluster.node(leader)).say(&["CLUSTER", "SLOTS"]).error(), None);
    assert_eq!(cluster.node(leader).resp().say(&["PUBLISH", "news", "x"]), Answer::Integer(1));
    assert_eq!(text(&items(&subscriber.receive().unwrap())[2]), "x");
}

#[test]
fn sentinel_port_is_a_sentinel_and_carries_only_its_own_events() {
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).prepare();
    for node in cluster.nodes_mut() {
        node.set("resp_sentinel_port", &cluster_port(node));
    }
    cluster.start_all();
    let [leader, follower, other] = cluster.roles("key");
    let [sentinel, subscriber] = &mut [(); 2].map(|()| connect(cluster.node(follower)));
    assert!(text(&sentinel.say(&["INFO"])).contains("redis_mode:sentinel"));
    assert_eq!(text(&items(&sentinel.say(&["ROLE"]))[0]), "sentinel");
    assert!(sentinel.say(&["SET", "key", "v"]).error().unwrap().contains("unknown command"));
    let mut expected = [leader, other].map(|id| cluster_port(cluster.node(id)));
    expected.sort();
    until("it lists the Sentinel ports of the others", || {
        let listed = sentinel.say(&["SENTINEL", "SENTINELS", "mymaster"]);
        items(&listed).iter().map(|one| text(field(one, "port"))).eq(&expected).then_some(())
    });
    assert_eq!(subscriber.say(&["PSUBSCRIBE", "*"]).error(), None);
    assert_eq!(cluster.node(follower).resp().say(&["PUBLISH", "orders", "x"]), Answer::Integer(0));
    let port = cluster.node(leader).ports().resp.to_string();
    until("it names the leader", || {
        let address = sentinel.say(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]);
        (address.error().is_none() && text(&items(&address)[1]) == port).then_some(())
    });
    cluster.node_mut(leader).kill();
    assert_eq!(text(&items(&subscriber.receive().unwrap())[2]), "+switch-master");
}

#[test]
fn with_sentinel_ports_the_followers_are_listed_as_replicas_and_say_so() {
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).prepare();
    for node in cluster.nodes_mut() {
        node.set("resp_sentinel_port", &cluster_port(node));
    }
    cluster.start_all();
    let [leader, follower, other] = cluster.roles("key");
    let port = |id| cluster.node(id).ports().resp.to_string();
    let role = |id| text(&items(&cluster.node(id).resp().say(&["ROLE"]))[0]).to_owned();
    let sentinel = &mut connect(cluster.node(other));
    until("the followers are replicas", || {
        let listed = sentinel.say(&["SENTINEL", "REPLICAS", "mymaster"]);
        let usable = items(&listed).iter().filter(|one| text(field(one, "flags")) == "slave");
        let are_listed = usable.map(|one| text(field(one, "port"))).eq([
            follower.min(other),
            follower.max(other),
        ]
        .map(port));
        (are_listed && [leader, follower, other].map(role) == ["master", "slave", "slave"])
            .then_some(())
    });
    let replica = &mut cluster.node(follower).resp();
    assert!(
        text(&replica.say(&["INFO", "replication"]))
            .contains(&format!("master_port:{}", port(leader)))
    );
    assert!(replica.say(&["SET", "key", "v"]).is_ok());
    // The role does not follow the leader of the selected database.
    for (id, expected) in [(leader, "master"), (follower, "slave"), (other, "slave")] {
        let client = &mut cluster.node(id).resp();
        assert!(client.say(&["SELECT", "5"]).is_ok() && client.say(&["SET", "key", "v"]).is_ok());
        assert_eq!(text(&items(&client.say(&["ROLE"]))[0]), expected);
    }
}

#[test]
#[ignore = "slow"]
fn cluster_port_agrees_on_roles_and_redirects_during_a_clean_stop() {
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).prepare();
    cluster.nodes_mut().iter_mut().for_each(open_cluster_port);
    cluster.start_all();
    let [leader, ..] = cluster.roles("key");
    await_roles(&cluster);
    let writers = [1, 16].map(|depth| {
        let mut writer = connect(cluster.node(leader));
        until("the leader serves", || writer.say(&["SET", "key", "v"]).is_ok().then_some(()));
        (writer, depth)
    });
    thread::scope(|scope| {
        for (mut writer, depth) in writers {
            scope.spawn(move || while write(&mut writer, depth).is_ok() {});
        }
        cluster.node_mut(leader).stop();
    });
    await_roles(&cluster);
}

fn write(resp: &mut Resp, depth: usize) -> std::io::Result<()> {
    for _ in 0..depth {
        resp.push(&[b"SET", b"key", b"v"]);
    }
    resp.flush()?;
    for _ in 0..depth {
        let answer = resp.receive()?;
        let is_moved = answer.error().is_some_and(|error| error.starts_with("MOVED "));
        assert!(answer.is_ok() || is_moved, "in a pipeline of {depth}: {answer:?}");
    }
    Ok(())
}

fn await_roles(cluster: &Cluster) {
    for node in cluster.running() {
        let mut resp = connect(node);
        until(&format!("node {} reports the leader as the only master", node.id()), || {
            let leader = cluster.leader_of("key");
            let own = if node.id() == leader { ["master"; 2] } else { ["slave"; 2] };
            let lists_all = cluster.running().all(|other| {
                let roles = if other.id() == leader { ["master"; 2] } else { ["replica", "slave"] };
                listed_roles(&mut resp, &cluster_port(other)).is_some_and(|found| found == roles)
            });
            (lists_all && own_roles(&mut resp) == own).then_some(())
        });
    }
}

/// The roles in ROLE and INFO, whose offsets must be positive.
fn own_roles(resp: &mut Resp) -> [String; 2] {
    let reply = resp.say(&["ROLE"]);
    let role = text(&items(&reply)[0]);
    let offset = &items(&reply)[if role == "master" { 1 } else { 4 }];
    assert!(matches!(offset, Answer::Integer(1..)), "{reply:?}");
    let info = resp.say(&["INFO", "replication"]);
    let value = |name: &str| text(&info).lines().find_map(|line| line.strip_prefix(name)).unwrap();
    assert_ne!(value(&format!("{}_repl_offset:", value("role:"))), "0");
    [role, value("role:")].map(str::to_owned)
}

/// The roles of a node in CLUSTER SHARDS, where its offset must be positive, and CLUSTER NODES.
fn listed_roles(resp: &mut Resp, port: &str) -> Option<[String; 2]> {
    let shards = resp.say(&["CLUSTER", "SHARDS"]);
    let mut members = items(&shards).iter().flat_map(|shard| items(field(shard, "nodes")));
    let member =
        members.find(|one| *field(one, "port") == Answer::Integer(port.parse().unwrap()))?;
    assert!(matches!(field(member, "replication-offset"), Answer::Integer(1..)), "{member:?}");
    let nodes = resp.say(&["CLUSTER", "NODES"]);
    let line = text(&nodes).lines().find(|line| line.contains(&format!(":{port}@")))?;
    let role = line.split(' ').nth(2)?.trim_start_matches("myself,");
    Some([text(field(member, "role")), role].map(str::to_owned))
}

pub(super) fn connect(node: &Node) -> Resp {
    let resp = Resp::connect(cluster_port(node).parse().unwrap()).unwrap();
    resp.set_answer_limit(PATIENCE).unwrap();
    resp
}

pub(super) fn field<'a>(map: &'a Answer, name: &str) -> &'a Answer {
    &items(map).chunks(2).find(|pair| text(&pair[0]) == name).expect(name)[1]
}

pub(super) fn items(answer: &Answer) -> &[Answer] {
    let Answer::Array(items) = answer else { panic!("expected an array, got {answer:?}") };
    items
}

pub(super) fn text(answer: &Answer) -> &str {
    str::from_utf8(answer.value().unwrap()).unwrap()
}
