//! A member that is restarted with an empty or another data directory, or with other flags, never
//! serves another store at its address. Nodes of other clusters do not stop a healthy one.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use kvorum_e2e::resp::Resp;
use kvorum_e2e::{Cluster, Ledger, Node, Plan, Reader, Refusal, exec, http, until};

/// Long enough that a busy machine cannot make a single node serve before it is contacted.
const LONG_WAIT: &str = "10m";
const SECRET: &str = "the secret of the cluster";
const OTHER_SECRET: &str = "the secret of somebody else";

/// A single node without `peers` that has grown to three, and what was written to it.
fn grown(plan: Plan) -> (Cluster, Ledger) {
    let mut cluster = plan.prepare();
    cluster.node_mut(1).unset_flag("peers");
    cluster.start_all();
    let ledger = Ledger::write(cluster.node(1).ports().resp, 20, 10);
    cluster.join();
    cluster.join();
    cluster.cli(1, &["cluster", "wait"]);
    (cluster, ledger)
}

/// Kills a node and deletes its data. Its next start has neither `peers` nor `join`.
fn blank(cluster: &mut Cluster, id: u32) -> &mut Node {
    let node = cluster.node_mut(id);
    node.kill();
    node.wipe();
    node.unset_flag("peers");
    node.unset_flag("join");
    node
}

/// Starts a blank node, and reads through it from its first moment until it is whole.
fn assert_rejoins(cluster: &mut Cluster, id: u32, ledger: &Ledger) {
    cluster.node_mut(id).start();
    let port = cluster.node(id).ports().resp;
    ledger.verify(&[port]);
    cluster.await_whole();
    ledger.verify(&[port]);
}

/// Asserts that a node acknowledges no write, and says what it waits for.
fn assert_waits(node: &Node, reason: &str) {
    until(reason, || {
        let answer = Resp::connect(node.ports().resp).ok()?.say(&["SET", "stray", "write"]);
        assert!(answer.is_not_executed(), "{answer:?}");
        let readiness = http::get(node.ports().http, "/readyz").ok()?.text();
        readiness.contains(reason).then_some(())
    });
}

fn assert_claimed(refusal: &Refusal, member: u32) {
    let claim = format!("expects its member {member} at this address");
    assert!(refusal.code == Some(78) && refusal.sentence.contains(&claim), "{refusal:?}");
}

fn await_log(node: &Node, words: &str) {
    until(words, || node.log().contains(words).then_some(()));
}

/// Asserts that a node keeps acknowledging writes for the time of several more calls.
fn assert_undisturbed(node: &mut Node) {
    let since = Instant::now();
    until("the callers have called again", || {
        assert!(node.resp().say(&["SET", "healthy", "yes"]).is_ok());
        (since.elapsed() > Duration::from_secs(3)).then_some(())
    });
    node.assert_running();
}

#[test]
#[ignore = "slow"]
fn a_wiped_member_rejoins_without_peers_or_join() {
    let (mut cluster, ledger) = grown(Plan::nodes(1).with("cluster_secret", "0123456789abcdef"));
    for id in [1, 3] {
        blank(&mut cluster, id).set("bootstrap", "marker");
        assert_rejoins(&mut cluster, id, &ledger);
    }
}

#[test]
#[ignore = "slow"]
fn wiped_founder_rejoins_through_peers_or_join() {
    let (mut cluster, ledger) = grown(Plan::nodes(1));
    let seed = cluster.node(2).endpoint();
    // The members call its old port.
    let moved = cluster.foreign_node(4, "").ports().grpc;
    let founder = blank(&mut cluster, 1);
    founder.set("bootstrap", "marker");
    founder.set_flag("grpc_port", &moved.to_string());
    founder.set_flag("peers", &format!("1=127.0.0.1:{moved}"));
    founder.set_flag("join", &seed);
    assert_rejoins(&mut cluster, 1, &ledger);

    let peers = format!("2={seed}");
    blank(&mut cluster, 1).set_flag("peers", &peers);
    assert_rejoins(&mut cluster, 1, &ledger);
}

#[test]
#[ignore = "slow"]
fn misidentified_blank_node_stops_and_rejoins_as_advised() {
    let (mut cluster, ledger) = grown(Plan::nodes(1));
    for (id, flag, value) in [(3, "node_num", ""), (2, "node_num", "7"), (1, "cluster", "other")] {
        let node = blank(&mut cluster, id);
        node.set("bootstrap", "marker");
        match value {
            "" => node.unset_flag(flag),
            _ => node.set_flag(flag, value),
        }
        let refusal = node.refuse();
        assert_claimed(&refusal, id);
        node.paste(&refusal.command);
        cluster.await_whole();
        ledger.verify(&cluster.resp_ports());
    }
    assert_eq!(cluster.node(1).sees(), 3);
}

#[test]
#[ignore = "slow"]
fn stale_founder_copy_does_not_serve_alone() {
    let mut cluster = Plan::nodes(1).start();
    let copy = cluster.scratch().join("copy");
    cluster.node_mut(1).stop();
    let copied = Command::new("cp").arg("-a").args([cluster.node(1).data_dir(), &copy]).status();
    assert!(copied.unwrap().success());
    cluster.start_all();
    cluster.join();
    cluster.join();
    cluster.cli(1, &["cluster", "wait"]);
    let ledger = Ledger::write(cluster.node(1).ports().resp, 20, 10);
    let first = cluster.node_mut(1);
    first.kill();
    first.set_data_dir(&copy);
    first.set("bootstrap_wait", LONG_WAIT);
    cluster.kill_all();
    cluster.node_mut(1).start();
    assert_waits(cluster.node(1), "more members");
    cluster.start_all();
    ledger.verify(&cluster.resp_ports());
}

#[test]
fn member_restarted_as_gateway_serves_cluster_data() {
    let mut cluster = Cluster::start();
    let ledger = Ledger::write(cluster.node(1).ports().resp, 20, 10);
    let node = cluster.node_mut(1);
    node.kill();
    node.set_flag("weight", "0");
    node.start();
    ledger.verify(&[node.ports().resp]);
}

#[test]
fn later_member_prevents_bootstrap_by_wiped_founders() {
    let mut cluster = Plan::nodes(2).start();
    cluster.join();
    cluster.cli(1, &["cluster", "wait"]);
    cluster.kill_all();
    for id in [1, 2] {
        cluster.node(id).wipe();
        cluster.node_mut(id).set("bootstrap", "marker");
        cluster.node_mut(id).start();
    }
    assert_waits(cluster.node(1), "kvorum bootstrap");
    cluster.node_mut(3).start();
    for id in [1, 2] {
        await_log(cluster.node(id), "are being rebuilt");
        assert!(!cluster.node(id).is_whole());
    }
}

#[test]
#[ignore = "slow"]
fn prematurely_bootstrapped_node_stops_and_stays_stopped() {
    let (mut cluster, ledger) = grown(Plan::nodes(1));
    blank(&mut cluster, 1);
    cluster.kill_all();
    cluster.node_mut(1).start();
    cluster.node_mut(1).await_whole();
    assert!(cluster.node(1).resp().say(&["SET", "stray", "write"]).is_ok());
    cluster.node_mut(2).start();
    assert_claimed(&cluster.node_mut(1).refused(), 1);
    cluster.kill_all();
    assert_claimed(&cluster.node(1).refuse(), 1);

    // Without the mark it is an established node, which one member of three does not stop.
    fs::remove_file(cluster.node(1).data_dir().join("DISPLACED")).unwrap();
    cluster.node_mut(1).start();
    let salvaged = Reader::new(cluster.node(1).ports().resp).get("stray");
    assert_eq!(salvaged.as_deref(), Some(&b"write"[..]));
    cluster.node_mut(2).start();
    await_log(cluster.node(2), "bootstrapped different clusters");
    assert_undisturbed(cluster.node_mut(1));
    cluster.node_mut(3).start();
    assert_claimed(&cluster.node_mut(1).refused(), 1);

    let seed = cluster.node(2).endpoint();
    cluster.node(1).wipe();
    cluster.node_mut(1).set_flag("join", &seed);
    assert_rejoins(&mut cluster, 1, &ledger);
}

/// Makes the first node of a grown cluster bootstrap another one while all members are down.
fn bootstrap_in_place_of_first(cluster: &mut Cluster, change: impl FnOnce(&mut Node)) {
    change(blank(cluster, 1));
    cluster.kill_all();
    cluster.node_mut(1).start();
    cluster.node_mut(1).await_whole();
}

#[test]
#[ignore = "slow"]
fn node_stops_despite_different_host_name() {
    let (mut cluster, _) = grown(Plan::nodes(1));
    bootstrap_in_place_of_first(&mut cluster, |node| node.set("advertise_host", "localhost"));
    cluster.node_mut(2).start();
    assert_claimed(&cluster.node_mut(1).refused(), 1);
}

#[test]
#[ignore = "slow"]
fn restarted_node_without_cluster_name_stops_when_contacted() {
    let (mut cluster, _) = grown(Plan::nodes(1).with("cluster", "prod"));
    bootstrap_in_place_of_first(&mut cluster, |node| node.unset("cluster"));
    cluster.node_mut(1).stop();
    for id in 1..=3 {
        cluster.node_mut(id).start();
    }
    assert_claimed(&cluster.node_mut(1).refused(), 1);
}

#[test]
#[ignore = "slow"]
fn differently_named_cluster_yields_only_to_majority() {
    let (mut cluster, _) = grown(Plan::nodes(1));
    bootstrap_in_place_of_first(&mut cluster, |node| node.set("cluster", "other"));
    cluster.node_mut(2).start();
    await_log(cluster.node(2), "belongs to the cluster");
    assert_undisturbed(cluster.node_mut(1));
    cluster.node_mut(3).start();
    assert_claimed(&cluster.node_mut(1).refused(), 1);
}

#[test]
#[ignore = "slow"]
fn misconfigured_foreign_members_stop_no_node() {
    let mut healthy = Plan::nodes(1).prepare();
    healthy.node_mut(1).unset("bootstrap_wait");
    healthy.start_all();
    let mut other = Cluster::start();
    other.cli(1, &["cluster", "wait"]);
    let peers = other.peers().replace(&other.node(1).endpoint(), &healthy.node(1).endpoint());
    other.kill_all();
    for id in [2, 3] {
        other.node_mut(id).set_flag("peers", &peers);
        other.node_mut(id).start();
    }
    for id in [2, 3] {
        await_log(other.node(id), "bootstrapped different clusters");
    }
    assert_undisturbed(healthy.node_mut(1));
}

#[test]
#[ignore = "slow"]
fn callers_that_cannot_authenticate_stop_no_established_node() {
    let (mut cluster, _) = grown(Plan::nodes(1));
    bootstrap_in_place_of_first(&mut cluster, |node| node.set("cluster_secret", SECRET));
    for id in [2, 3] {
        cluster.node_mut(id).start();
    }
    await_log(cluster.node(1), "is not authenticated as a node");
    assert_undisturbed(cluster.node_mut(1));
    // Nor do they keep it from starting on its data.
    cluster.node_mut(1).stop();
    cluster.node_mut(1).set("bootstrap_wait", "2s");
    cluster.node_mut(1).start();
    cluster.node_mut(1).await_whole();
}

#[test]
#[ignore = "slow"]
fn joiner_with_wrong_secret_exits_without_disturbing_seed() {
    let mut cluster = Plan::nodes(1).with("cluster_secret", SECRET).prepare();
    cluster.start_all();
    cluster.joiner(1).set("cluster_secret", OTHER_SECRET);
    let wrong = cluster.node(2).refuse();
    cluster.node_mut(2).unset("cluster_secret");
    for refusal in [wrong, cluster.node(2).refuse()] {
        let is_clear = refusal.sentence.contains("give this node the cluster_secret");
        assert!(refusal.code == Some(78) && is_clear, "{refusal:?}");
    }
    assert!(!cluster.node(1).log().contains("expects its member"));

    cluster.node_mut(1).stop();
    cluster.node_mut(1).unset("cluster_secret");
    cluster.node_mut(1).start();
    cluster.node_mut(2).set("cluster_secret", SECRET);
    let refusal = cluster.node(2).refuse();
    assert!(refusal.code == Some(78) && refusal.sentence.contains("cluster_secret"), "{refusal:?}");
}

#[test]
fn reachable_node_bootstraps_once_and_only_when_told() {
    let mut cluster =
        Plan::nodes(1).with("insecure", "true").with("advertise_host", "127.0.0.1").prepare();
    let founder = cluster.node_mut(1);
    founder.unset_flag("peers");
    founder.unset("bootstrap");
    founder.set_flag("bind", "0.0.0.0");
    founder.start();
    assert_waits(founder, "kvorum bootstrap");
    let permitted = exec("bootstrap", &["--data-dir", founder.data_dir().to_str().unwrap()]);
    assert!(permitted.status.success(), "{permitted:?}");
    founder.await_whole();
    until("the marker is used up", || {
        (!founder.data_dir().join("BOOTSTRAP").exists()).then_some(())
    });
    let ledger = Ledger::write(founder.ports().resp, 20, 10);
    cluster.join();
    cluster.join();
    cluster.cli(1, &["cluster", "wait"]);

    // Without its disk and out of the others' reach, it must not take itself for a new cluster.
    blank(&mut cluster, 1);
    cluster.kill_all();
    cluster.node_mut(1).start();
    assert_waits(cluster.node(1), "kvorum bootstrap");
    cluster.start_all();
    ledger.verify(&cluster.resp_ports());
}

#[test]
#[ignore = "slow"]
fn permission_of_one_initial_node_creates_the_cluster() {
    let mut cluster = Plan::nodes(3).with("bootstrap", "2020-01-01T00:00:00Z").prepare();
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    cluster.nodes().iter().for_each(|node| assert_waits(node, "kvorum bootstrap"));
    assert!(
        exec("bootstrap", &["--data-dir", cluster.node(2).data_dir().to_str().unwrap()])
            .status
            .success()
    );
    cluster.await_whole();
}

#[test]
#[ignore = "slow"]
fn wiped_founder_with_other_credentials_does_not_bootstrap() {
    let mut cluster = Plan::nodes(2).with("cluster_secret", SECRET).start();
    let node = blank(&mut cluster, 1);
    node.set("cluster_secret", OTHER_SECRET);
    node.set("bootstrap", "marker");
    node.start();
    await_log(node, "it does not know the cluster_secret");
    assert_waits(node, "kvorum bootstrap");
}
