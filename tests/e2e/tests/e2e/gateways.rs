//! Gateways: nodes without data before a cluster. They come and go, and so do the nodes behind them.

use std::fs;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Dev, Layout, Load, Node, Plan, Pulse, http, run, until};
use rustix::process::Signal;

use crate::protocols::PROTOCOLS;

/// Three nodes whose keyspace is of this mode.
fn start(mode: &str) -> Cluster {
    Plan::nodes(3).with("default_mode", mode).start()
}

/// A gateway that serves and is connected to all nodes.
fn gateway(cluster: &Cluster, number: u32) -> Node {
    let mut gateway = cluster.gateway(number);
    gateway.start();
    await_nodes(&mut gateway, cluster.nodes().len());
    gateway
}

/// Waits until a gateway serves and sees so many nodes.
fn await_nodes(gateway: &mut Node, nodes: usize) {
    gateway.await_whole();
    until(&format!("the gateway sees {nodes} nodes"), || (gateway.sees() == nodes).then_some(()));
}

fn every_protocol_works_through_gateways(mode: &str) {
    let cluster = start(mode);
    let gateways = [gateway(&cluster, 1), gateway(&cluster, 2)];
    for (protocol, from) in PROTOCOLS.iter().zip(gateways.iter().cycle()) {
        let key = format!("by-{}", protocol.name);
        let value = format!("from {}", from.id());
        (protocol.write)(from, &key, &value);
        for node in gateways.iter().chain(cluster.nodes()) {
            for reader in &PROTOCOLS {
                let read = (reader.read)(node, &key);
                assert_eq!(read.as_ref(), Some(&value), "{key} by {}", reader.name);
            }
        }
        (protocol.delete)(from, &key);
        assert_eq!((protocol.read)(&gateways[0], &key), None);
    }
    // All keys are found, whichever node holds them.
    let mut client = gateways[0].resp();
    for n in 0..100 {
        assert!(client.say(&["SET", &format!("key{n}"), "v"]).is_ok());
    }
    assert_eq!(gateways[1].resp().say(&["DBSIZE"]), Answer::Integer(100));
    for gateway in &gateways {
        assert!(!gateway.data_dir().exists(), "a gateway writes nothing down");
    }
}

#[test]
fn serve_strong_keyspace_in_every_protocol() {
    every_protocol_works_through_gateways("strong");
}

#[test]
#[ignore = "slow"]
fn serve_eventual_keyspace_in_every_protocol() {
    every_protocol_works_through_gateways("eventual");
}

/// Clients know two gateways and no node. Each node is killed and comes back, one hangs, and a gateway is
/// killed and replaced by a blank one.
fn nothing_is_lost_through_gateways(mode: &str) {
    let mut cluster = start(mode);
    let mut gateways = [gateway(&cluster, 1), gateway(&cluster, 2)];
    let ports = [gateways[0].ports().resp, gateways[1].ports().resp];
    let load = Load::start(&ports);
    for id in 1..=3 {
        load.await_progress(200);
        cluster.node_mut(id).kill();
        load.await_progress(200);
        cluster.start_all();
    }
    for gateway in &mut gateways {
        await_nodes(gateway, 3);
    }
    gateways[0].kill();
    load.await_progress(200);
    gateways[0] = gateway(&cluster, 1);
    load.await_progress(200);
    cluster.node(2).freeze();
    until("a gateway leaves the node that hangs", || (gateways[0].sees() == 2).then_some(()));
    load.await_progress(200);
    cluster.node(2).thaw();
    cluster.await_whole();
    load.await_progress(200);
    let ledger = load.stop();
    ledger.verify(&ports);
    ledger.verify(&cluster.resp_ports());
}

#[test]
#[ignore = "slow"]
fn strong_keyspace_survives_node_and_gateway_kills() {
    nothing_is_lost_through_gateways("strong");
}

#[test]
#[ignore = "slow"]
fn eventual_keyspace_survives_node_and_gateway_kills() {
    nothing_is_lost_through_gateways("eventual");
}

#[test]
#[ignore = "slow"]
fn leader_kill_keeps_counts_and_spares_other_partitions() {
    let mut cluster = Plan::nodes(3).layout(Layout::Sharded).start();
    let gateways = [gateway(&cluster, 1), gateway(&cluster, 2)];
    let ports = [gateways[0].ports().resp, gateways[1].ports().resp];
    cluster.await_spread();
    let own = Pulse::start(&cluster.key_led_by(2, "own"), &ports);
    let other = Pulse::start(&cluster.key_led_by(1, "other"), &ports);
    for pulse in [&own, &other] {
        pulse.await_progress(50);
    }
    cluster.node_mut(2).kill();
    for pulse in [&own, &other] {
        pulse.await_progress(50);
    }
    own.stop().assert_counted(ports[0]);
    other.stop().assert_flawless(ports[1]);
}

#[test]
#[ignore = "slow"]
fn gateway_is_listed_but_not_counted_as_node() {
    let mut cluster = Cluster::start();
    let first = gateway(&cluster, 1);
    let second = gateway(&cluster, 2);
    let known = |node: &Node| {
        let page = http::get(node.ports().http, "/v1/nodes").unwrap().json();
        let names = page["gateways"].as_array().unwrap().iter();
        let mut names: Vec<String> =
            names.map(|one| one["name"].as_str().unwrap().to_owned()).collect();
        names.sort_unstable();
        (page["nodes"].as_array().unwrap().len(), names)
    };
    let both = ["gateway1".to_owned(), "gateway2".to_owned()];
    for node in cluster.nodes() {
        until("a node knows both gateways", || (known(node) == (3, both.to_vec())).then_some(()));
    }
    assert_eq!(known(&first), (3, both[..1].to_vec()));
    let members = http::get(cluster.node(1).ports().http, "/membership").unwrap().json();
    let members = members.as_object().unwrap();
    let weighing = |weight: u8| members.values().filter(|one| one["weight"] == weight).count();
    assert_eq!((weighing(1), weighing(0)), (3, 2));

    let endpoint = format!("127.0.0.1:{}", second.ports().grpc);
    let (code, status) = run("status", &["--endpoint", &endpoint]);
    assert_eq!((code, status["nodes"].as_array().unwrap().len()), (0, 3));
    assert_eq!(status["gateways"].as_array().unwrap().len(), 2);

    // Two gateways and one node are no majority. It is a follower: a leader would log the write.
    let [leader, other, survivor] = cluster.roles("k");
    cluster.node_mut(other).kill();
    cluster.node_mut(leader).kill();
    let answer = first.resp().say(&["SET", "k", "v"]);
    assert!(answer.is_not_executed(), "{answer:?}");
    cluster.node_mut(survivor).kill();
    until("a gateway without nodes is not ready", || {
        let ready = http::get(first.ports().http, "/readyz").unwrap();
        (ready.status == 503).then_some(())
    });
    assert_eq!(http::get(first.ports().http, "/livez").unwrap().status, 200);
}

#[test]
fn gateway_needs_one_peer_and_is_not_one() {
    let cluster = Cluster::start();
    let mut short = cluster.gateway(1);
    short.set_flag("peers", &format!("127.0.0.1:{}", cluster.node(2).ports().grpc));
    short.start();
    until("it finds the other nodes", || (short.sees() == 3).then_some(()));
    short.stop();
    short.set_flag("peers", "");
    assert!(short.refuse().sentence.contains("needs the nodes of its cluster"));

    let gateway = gateway(&cluster, 2);
    let mut lost = cluster.foreign_node(9, &format!("127.0.0.1:{}", gateway.ports().grpc));
    lost.start();
    until("a node that takes a gateway for a peer says so", || {
        lost.log().contains("this is a gateway").then_some(())
    });
    let log = fs::read_to_string(cluster.scratch().join("gateways.log")).unwrap();
    assert!(!log.contains("panicked"), "{log}");
}

#[test]
#[ignore = "slow"]
fn dev_starts_gateway_in_secure_mode() {
    let ports = ["--auto-ports", "--base-port-offset", "12000"];
    let dev = Dev::start(&[&ports[..], &["--secure", "--gateway"]].concat());
    let ready = dev.event("ready");
    let nodes = ready["nodes"].as_array().unwrap();
    assert_eq!((nodes.len(), &nodes[3]["gateway"]), (4, &true.into()));
    let text = |arguments: &[&str]| {
        let (command, arguments) = arguments.split_first().unwrap();
        let output = dev.exec(command, arguments);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    text(&["put", "greeting", "hello", "--node", "4"]);
    assert_eq!(text(&["get", "greeting", "--node", "2"]).trim(), "hello");
    assert_eq!(text(&["get", "greeting", "--node", "4"]).trim(), "hello");
    dev.signal(Signal::INT);
    assert_eq!(dev.wait().0.code(), Some(0));
}
