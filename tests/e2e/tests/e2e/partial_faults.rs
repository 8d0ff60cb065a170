//! Faults that must stay small: one cut link, a flapping node, and a flood of large values.

use std::thread;
use std::time::{Duration, Instant};

use kvorum_e2e::{Cluster, Layout, Network, Node, Plan, Pulse, on_both_layouts, until};

const ELECTIONS: &str = "kvorum_raft_elections_total";

fn elections(cluster: &Cluster) -> u64 {
    cluster.nodes().iter().map(|node| node.metric(ELECTIONS) as u64).sum()
}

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
        let before = elections(&cluster);
        let pulse = Pulse::start("counter", &[port]);
        pulse.await_progress(20);
        network.cut(leader, follower);
        cluster.nodes().iter().for_each(await_serving);
        pulse.await_progress(20);
        pulse.stop().assert_counted(port);
        assert_eq!(elections(&cluster), before);
    });
}

#[test]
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

#[test]
fn pipelined_large_values_cause_no_errors_or_elections() {
    let value = vec![b'v'; 1 << 20];
    for layout in Layout::BOTH {
        let cluster = Plan::nodes(3).layout(layout).start();
        cluster.await_spread();
        let before = elections(&cluster);
        thread::scope(|scope| {
            for connection in 0..16 {
                let mut client = cluster.node(connection % 3 + 1).resp();
                let value = &value;
                scope.spawn(move || {
                    let keys: Vec<_> = (0..12).map(|n| format!("{connection}:{n}")).collect();
                    let values = [&value[..], b"small"].into_iter().cycle();
                    let sets = keys
                        .iter()
                        .zip(values)
                        .map(|(key, value)| vec![b"SET", key.as_bytes(), value]);
                    for answer in client.pipeline(&sets.collect::<Vec<_>>()) {
                        assert!(answer.is_ok(), "{layout:?}: {answer:?}");
                    }
                });
            }
        });
        assert_eq!(elections(&cluster), before, "{layout:?}");
    }
}
