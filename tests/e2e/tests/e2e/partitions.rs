//! Hosts between which links are cut while clients write: who is alive in whose eyes, who goes on,
//! and that nothing is lost.

use std::time::{Duration, Instant};

use kvorum_e2e::{
    Cluster, Ledger, Load, Network, PATIENCE, Plan, http, on_both_layouts, until, within,
};

use super::convergence::await_equal;
use super::keyspaces::Keyspace;

/// How soon a node that is cut off is suspect in the others' eyes, and down.
const SUSPECT_WITHIN: Duration = Duration::from_secs(3);
const DOWN_WITHIN: Duration = Duration::from_secs(10);
/// How soon all are alive again once nothing keeps them apart.
const ALIVE_WITHIN: Duration = Duration::from_secs(10);
/// So many answers of a node take longer than it takes to call one down.
const MANY_ANSWERS: u64 = 25;

const PAIRS: [(u32, u32); 6] = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];

/// A network for three nodes, if there can be one here.
fn network() -> Option<Network> {
    let network = Network::of(3);
    if network.is_none() {
        eprintln!("skipped: networks are made by root, with ip (iproute2) and nft (nftables)");
    }
    network
}

/// What a node thinks of all three, itself included; every interface that tells it says the same.
fn assert_views(cluster: &Cluster, by: u32, expected: [&str; 3]) {
    let node = cluster.node(by);
    let members = http::get(node.ports().http, "/membership").unwrap().json();
    for (of, state) in (1..=3).zip(expected) {
        assert_eq!(node.thinks_of(of), state, "node {by} on node {of}");
        assert_eq!(cluster.status(by, of)["state"], state, "node {by} on node {of}");
        let member = &members[format!("node-{of}")]["state"];
        let shown = if state == "down" { member.is_null() } else { member == state };
        assert!(shown, "node {by} on node {of}: {members}");
    }
}

/// Waits until a node thinks so of another one.
fn await_view(cluster: &Cluster, limit: Duration, by: u32, of: u32, state: &str) {
    let what = format!("node {of} is {state} for node {by}");
    within(limit, &what, || (cluster.node(by).thinks_of(of) == state).then_some(()));
}

/// Waits until all nodes are alive and connected in each other's eyes.
fn await_healed(cluster: &Cluster) {
    within(ALIVE_WITHIN, "all nodes are alive again", || {
        cluster.nodes().iter().all(|node| node.sees() == 3).then_some(())
    });
    for by in 1..=3 {
        assert_views(cluster, by, ["alive"; 3]);
    }
}

/// Waits until every node of these pairs has answered the other one many times more.
fn await_answers(cluster: &Cluster, pairs: &[(u32, u32)]) {
    let answers = |(by, of): (u32, u32)| cluster.node(by).says_of(of)["heartbeat"].as_u64();
    let before: Vec<u64> = pairs.iter().map(|pair| answers(*pair).unwrap()).collect();
    for (pair, before) in pairs.iter().zip(before) {
        until(&format!("{pair:?}: the second one answers the first one"), || {
            (answers(*pair)? >= before + MANY_ANSWERS).then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn blocked_udp_causes_no_suspicion_or_disconnect() {
    on_both_layouts(|layout| {
        let Some(network) = network() else { return };
        let cluster = network.start(Plan::nodes(3).layout(layout));
        Keyspace::Strong(layout).await_leader(&cluster);
        let load = Load::start(&cluster.resp_ports());
        load.await_progress(100);
        network.cut_udp();
        await_answers(&cluster, &PAIRS);
        assert!(network.dropped() > 100, "datagrams were on their way");
        load.await_progress(100);
        for by in 1..=3 {
            assert_views(&cluster, by, ["alive"; 3]);
            let log = cluster.node(by).log();
            for word in ["is suspect", "is down", "lost"] {
                assert!(!log.contains(word), "{log}");
            }
        }
        load.stop().verify(&cluster.resp_ports());
    });
}

/// Node 1, the leader, is cut off from the others, while clients write through these, and comes back.
pub fn a_node_is_cut_off(network: &Network, cluster: &Cluster) -> Ledger {
    let ports = cluster.resp_ports();
    let load = Load::start(&ports[1..]);
    load.await_progress(200);
    let cut = Instant::now();
    network.isolate(1);
    for (state, limit) in [("suspect", SUSPECT_WITHIN), ("down", DOWN_WITHIN)] {
        for by in [2, 3] {
            await_view(cluster, limit.saturating_sub(cut.elapsed()), by, 1, state);
        }
    }
    load.await_progress(200);
    until("node 1 says that it lost the majority", || {
        cluster.node(1).log().contains("[GOSSIP] lost majority").then_some(())
    });
    for number in 0..3 {
        // The node closes a connection that it cannot serve.
        let mut client = cluster.node(1).resp();
        let key = format!("lonely{number}");
        let answer = client.call(&[b"SET", key.as_bytes(), b"x"]).unwrap();
        let said = answer.error().unwrap_or_else(|| panic!("acknowledged: {answer:?}"));
        let clear = answer.is_not_executed() || said.ends_with("the outcome is unknown");
        assert!(clear, "{said}");
    }
    // Who is alive is no matter of what clients say.
    let claim = br#"{"node_id": "node-1", "addr": "10.0.0.1:1", "heartbeat": 1000000}"#;
    let json = [("Content-Type", "application/json")];
    let told = http::request(cluster.node(3).ports().http, "POST", "/gossip", &json, claim);
    assert_eq!(told.unwrap().status, 200);
    assert_views(cluster, 3, ["down", "alive", "alive"]);
    assert_views(cluster, 2, ["down", "alive", "alive"]);
    assert_views(cluster, 1, ["alive", "suspect", "suspect"]);
    network.heal();
    await_healed(cluster);
    load.await_progress(200);
    let ledger = load.stop();
    ledger.verify(&ports);
    ledger
}

#[test]
#[ignore = "slow"]
fn strong_majority_serves_and_minority_catches_up() {
    on_both_layouts(|layout| {
        let Some(network) = network() else { return };
        let mut cluster = network.start(Plan::nodes(3).layout(layout));
        Keyspace::Strong(layout).await_leader(&cluster);
        let ledger = a_node_is_cut_off(&network, &cluster);
        // From now on every majority needs node 1.
        cluster.node_mut(3).kill();
        ledger.verify(&cluster.resp_ports()[..2]);
    });
}

#[test]
#[ignore = "slow"]
fn eventual_majority_serves_and_minority_catches_up() {
    let Some(network) = network() else { return };
    let cluster = network.start(Plan::nodes(3).with("default_mode", "eventual"));
    let ledger = a_node_is_cut_off(&network, &cluster);
    await_equal(&cluster, PATIENCE, "");
    for port in cluster.resp_ports() {
        ledger.verify_alone(port);
    }
}

#[test]
#[ignore = "slow"]
fn inbound_cut_marks_only_isolated_node_down() {
    on_both_layouts(|layout| {
        let Some(network) = network() else { return };
        let cluster = network.start(Plan::nodes(3).layout(layout));
        Keyspace::Strong(layout).await_leader(&cluster);
        let load = Load::start(&cluster.resp_ports()[1..]);
        load.await_progress(100);
        let cut = Instant::now();
        network.cut(3, 1);
        network.cut(2, 1);
        for by in [2, 3] {
            await_view(&cluster, DOWN_WITHIN.saturating_sub(cut.elapsed()), by, 1, "down");
        }
        load.await_progress(100);
        assert_views(&cluster, 3, ["down", "alive", "alive"]);
        assert_views(&cluster, 1, ["alive", "suspect", "suspect"]);
        network.heal();
        await_healed(&cluster);
        load.stop().verify(&cluster.resp_ports());
    });
}

#[test]
#[ignore = "slow"]
fn one_way_cut_keeps_both_nodes_alive() {
    on_both_layouts(|layout| {
        let Some(network) = network() else { return };
        let cluster = network.start(Plan::nodes(3).layout(layout));
        Keyspace::Strong(layout).await_leader(&cluster);
        let load = Load::start(&cluster.resp_ports());
        load.await_progress(100);
        network.cut(1, 2);
        await_answers(&cluster, &[(1, 3), (3, 1), (2, 3), (3, 2)]);
        load.await_progress(200);
        for by in 1..=3 {
            assert_views(&cluster, by, ["alive"; 3]);
            assert!(!cluster.node(by).log().contains("is down"));
        }
        network.heal();
        await_healed(&cluster);
        load.stop().verify(&cluster.resp_ports());
    });
}
