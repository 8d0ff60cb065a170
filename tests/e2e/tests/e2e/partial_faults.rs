//! Faults that must stay small: one cut link and a flapping node.

use std::time::{Duration, Instant};

use kvorum_e2e::{Network, Node, Plan, Pulse, on_both_layouts, until};

/// Waits until a node writes and reads keys of all partitions.
fn await_serving(node: &Node) {
    let mut client = node.resp();
    let value = node.id().to_string();
    until(&format!("node {} serves all keys", node.id()), || {
        let served = |key: String| {
            client.say(&["SET", &key, &value]).is_ok() && {
                let answer = client.say(&["GET", &key]);
                answer.error().is_none() && answer.value() == Some(value.as_bytes())
            }
        };
        (0..64).map(|n| format!("key{n}")).all(served).then_some(())
    });
}

#[test]
fn all_nodes_serve_despite_cut_leader_link() {
    on_both_layouts(|layout| {
        let Some(network) = Network::of(3) else {
            return eprintln!("skipped: needs root, ip (iproute2) and nft (nftables)");
        };
        let cluster = network.start(Plan::nodes(3).layout(layout));
        let [leader, follower, _] = cluster.roles("counter");
        let port = cluster.node(follower).ports().resp;
        let before = cluster.elections();
        let pulse = Pulse::start("counter", &[port]);
        pulse.await_progress(20);
        network.cut(leader, follower);
        cluster.nodes().iter().for_each(await_serving);
        pulse.await_progress(20);
        pulse.stop().assert_counted(port);
        assert_eq!(cluster.elections(), before);
    });
}

#[test]
#[ignore = "slow"]
fn paused_node_regains_leadership_only_after_hold_down() {
    on_both_layouts(|layout| {
        let cluster = Plan::nodes(3).layout(layout).start();
        let [leader, follower, _] = cluster.roles("key");
        cluster.node(leader).freeze();
        await_serving(cluster.node(follower));
        let thawed = Instant::now();
        cluster.node(leader).thaw();
        await_serving(cluster.node(leader));
        until("leadership returns", || {
            cluster.node(follower).leader_of("key").filter(|id| *id == leader)
        });
        assert!(thawed.elapsed() >= Duration::from_secs(10), "{:?}", thawed.elapsed());
    });
}
