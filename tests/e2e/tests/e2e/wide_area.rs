//! Three regions in network namespaces, far apart: a region is cut off, and timeouts hold.

use std::time::Duration;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Load, Network, Node, Plan, Pulse, http, until};

use super::regions::{administer, await_leaders, partitions};

/// The Redis databases of the eventual and the strong keyspace.
const LOCAL: u8 = 1;
const GLOBAL: u8 = 2;

fn network(regions: &[&'static str], round_trip_ms: u64) -> Option<Network> {
    let network = Network::wide(regions, Duration::from_millis(round_trip_ms));
    if network.is_none() {
        eprintln!("skipped: wide-area networks need root, iproute2, nftables, python3 and TUN");
    }
    network
}

/// Sends one command at a level through a new connection.
fn say(node: &Node, database: u8, level: &str, words: &[&str]) -> Answer {
    let mut client = node.resp();
    client.select(database).unwrap();
    assert!(client.say(&["KV.CONSISTENCY", "READ", level, "WRITE", level]).is_ok());
    client.say(words)
}

/// Writes and reads the keyspace `local` at `LOCAL_QUORUM` through each node, without a retry.
fn assert_local_quorums(nodes: &[&Node], value: &str) {
    for node in nodes {
        let key = format!("through{}", node.id());
        let answer = say(node, LOCAL, "LOCAL_QUORUM", &["SET", &key, value]);
        assert!(answer.is_ok(), "{key}, {value}: {answer:?}");
        let answer = say(node, LOCAL, "LOCAL_QUORUM", &["GET", &key]);
        assert_eq!(answer, Answer::Bulk(value.into()), "{key}");
    }
}

/// Waits until the replicas of the keyspace `local`, which has one partition, hold the same.
fn await_convergence(replicas: &[&Node]) {
    until("the replicas of all regions hold the same", || {
        let digest = |node: &&Node| {
            let answer = http::get(node.ports().http, "/v1/repair?keyspace=local").ok()?.json();
            answer["keyspaces"][0]["digest"].as_str().map(str::to_owned)
        };
        let digests: Vec<String> = replicas.iter().map(digest).collect::<Option<_>>()?;
        digests.iter().all(|one| *one == digests[0]).then_some(())
    });
}

fn resp_ports(nodes: &[&Node]) -> Vec<u16> {
    nodes.iter().map(|node| node.ports().resp).collect()
}

#[test]
fn local_quorums_and_majority_survive_region_isolation() {
    // The last host is the gateway's.
    let Some(network) = network(&["eu", "eu", "eu", "us", "us", "ap", "eu"], 80) else { return };
    let cluster = network.start(Plan::nodes(6));
    administer(
        &cluster,
        "keyspace create local --mode eventual --db 1 --partitions 1 --regions eu=2,us=2,ap=1",
    );
    administer(
        &cluster,
        "keyspace create global --db 2 --partitions 2 --regions eu=1,us=1,ap=1 --leader-region eu",
    );
    let gateway = network.gateway(&cluster);
    let node = |id| cluster.node(id);
    // The gateway and one of these nodes have no replica of `local`.
    let eu = [node(1), node(2), node(3), &gateway];
    let us = [node(4), node(5)];
    let ap = [node(6)];
    let all = [&eu[..], &us, &ap].concat();
    let observer = node(4).ports().http;
    await_leaders(observer, "global", &[1, 2, 3]);
    let ids = partitions(observer, "local")[0]["replicas"].as_array().unwrap().clone();
    let replicas: Vec<&Node> =
        cluster.nodes().iter().filter(|node| ids.contains(&node.id().into())).collect();
    assert_eq!(replicas.len(), 5);
    let strong = Load::light(GLOBAL, "QUORUM", &resp_ports(&us));

    for (region, inside, leaders) in [("eu", node(1), [4, 5, 6]), ("ap", node(6), [1, 2, 3])] {
        let local =
            [&eu[..], &us, &ap].map(|nodes| Load::light(LOCAL, "LOCAL_QUORUM", &resp_ports(nodes)));
        let await_progress =
            || local.iter().chain([&strong]).for_each(|load| load.await_progress(50));
        await_progress();
        network.isolate_region(region);
        assert_local_quorums(&all, "before the cut is noticed");
        await_leaders(observer, "global", &leaders);
        until("the cut is noticed", || (node(4).thinks_of(inside.id()) != "alive").then_some(()));
        await_progress();
        assert_local_quorums(&all, "after it is noticed");
        for database in [LOCAL, GLOBAL] {
            let answer = say(inside, database, "QUORUM", &["SET", "minority", "x"]);
            assert!(answer.error().is_some(), "{region} alone has no quorum: {answer:?}");
        }

        // Stopped first, so that only repair can bring the last writes across.
        let ledgers = local.map(Load::stop);
        network.heal();
        await_convergence(&replicas);
        for port in resp_ports(&replicas) {
            ledgers.iter().for_each(|ledger| ledger.verify_alone(port));
        }
        cluster
            .nodes()
            .iter()
            .for_each(|node| until("all are connected", || (node.sees() == 6).then_some(())));
        await_leaders(observer, "global", &[1, 2, 3]);
    }
    strong.await_progress(50);
    strong.stop().verify(&[node(1).ports().resp]);
}

#[test]
#[ignore = "slow"]
fn bootstrap_growth_and_failover_at_150_ms() {
    let Some(network) = network(&["eu", "us", "ap", "us"], 150) else { return };
    let mut cluster = network.start(Plan::nodes(3));
    administer(&cluster, "keyspace alter default --leader-region eu");
    await_leaders(cluster.node(2).ports().http, "default", &[1]);
    let pulses = |cluster: &Cluster, name: &str, ids: &[u32]| -> Vec<Pulse> {
        let pulse =
            |id: &u32| Pulse::start(&format!("{name}{id}"), &[cluster.node(*id).ports().resp]);
        ids.iter().map(pulse).collect()
    };

    let growing = pulses(&cluster, "growing", &[1, 2, 3]);
    let joiner = network.join(&mut cluster, 3);
    administer(&cluster, "cluster wait");
    administer(&cluster, "cluster drain 2 --yes");
    for pulse in growing {
        pulse.await_progress(3);
        let tally = pulse.stop();
        assert_eq!(tally.again, 0, "{tally:?}");
        tally.assert_flawless(cluster.node(joiner).ports().resp);
    }
    for node in cluster.nodes() {
        let log = node.log();
        assert!(!log.contains("is not connected any more") && !log.contains("is down"), "{log}");
    }

    let failing = pulses(&cluster, "failing", &[3, joiner]);
    failing.iter().for_each(|pulse| pulse.await_progress(3));
    network.isolate_region("eu");
    await_leaders(cluster.node(3).ports().http, "default", &[3, joiner]);
    for pulse in failing {
        pulse.await_progress(5);
        let tally = pulse.stop();
        // Only the write that was on its way to the old leader may end without an answer.
        assert!(tally.failed.is_empty() && tally.unknown.len() <= 1, "{tally:?}");
        tally.assert_counted(cluster.node(joiner).ports().resp);
    }
}
