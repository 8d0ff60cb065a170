//! A member that is restarted with an empty or another data directory, or with other flags, never
//! serves another store at its address. Nodes of other clusters do not stop a healthy one.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use kvorum_e2e::resp::Resp;
use kvorum_e2e::{Cluster, Ledger, Node, Plan, Reader, Refusal, exec, http, until};

/// Long enough that a busy machine cannot make a blank node bootstrap before it is called.
const LONG_WAIT: &str = "10m";
const SECRET: &str = "the secret of the cluster";
const OTHER_SECRET: &str = "the secret of somebody else";
/// What a node says when members knock.
const KNOCKED: &str = "expects its member 1 at this address but cannot connect";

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

/// Asserts that a node which nobody has called yet acknowledges no write, and says why.
fn assert_awaits_call(node: &Node) {
    until("the node waits for a call", || {
        let answer = Resp::connect(node.ports().resp).ok()?.say(&["SET", "stray", "write"]);
        assert!(answer.is_not_executed(), "{answer:?}");
        let readiness = http::get(node.ports().http, "/readyz").ok()?.text();
        readiness.contains("waiting for an existing cluster").then_some(())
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
        blank(&mut cluster, id).set("bootstrap_wait", LONG_WAIT);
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
    founder.set("bootstrap_wait", LONG_WAIT);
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
        node.set("bootstrap_wait", LONG_WAIT);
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
    assert_awaits_call(cluster.node(1));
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
        cluster.node_mut(id).set("bootstrap_wait", LONG_WAIT);
        cluster.node_mut(id).start();
    }
    assert_awaits_call(cluster.node(1));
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
    // Nor do their knocks keep it from starting on its data.
    cluster.node_mut(1).stop();
    cluster.node_mut(1).set("bootstrap_wait", "2s");
    cluster.node_mut(1).start();
    cluster.node_mut(1).await_whole();
}

/// Gives a node a certificate of the CA in the scratch directory `ca`.
fn give_certificate(cluster: &mut Cluster, id: u32, ca: &str) {
    let dir = cluster.scratch().join(ca);
    let path = dir.to_str().unwrap();
    let name = format!("node-{id}");
    if !dir.exists() {
        assert!(exec("cert", &["init", "--dir", path]).status.success());
    }
    assert!(exec("cert", &["issue", "--dir", path, "--node", &name]).status.success());
    let node = cluster.node_mut(id);
    node.set("tls_ca", &format!("{path}/ca.crt"));
    node.set("tls_cert", &format!("{path}/{name}.crt"));
    node.set("tls_key", &format!("{path}/{name}.key"));
}

/// Starts the blank node 1, waits until it says that members knock, and makes it blank again.
fn assert_knocked(cluster: &mut Cluster) {
    let node = cluster.node_mut(1);
    node.set("bootstrap_wait", LONG_WAIT);
    let before = node.log().len();
    node.start();
    until("the members knock", || node.log()[before..].contains(KNOCKED).then_some(()));
    blank(cluster, 1);
}

fn await_suspension(node: &Node) {
    until("the node is not ready and says why", || {
        http::get(node.ports().http, "/readyz").ok()?.text().contains(KNOCKED).then_some(())
    });
    assert!(node.resp().say(&["SET", "stray", "write"]).is_not_executed());
}

#[test]
#[ignore = "slow"]
fn founder_without_secret_is_suspended_while_contacted() {
    let (mut cluster, _) = grown(Plan::nodes(1).with("cluster_secret", SECRET));
    let node = blank(&mut cluster, 1);
    node.unset("cluster_secret");
    node.unset("bootstrap_wait");
    node.start();
    await_suspension(node);
    let since = Instant::now();
    until("bootstrap_wait has passed", || {
        assert!(node.resp().say(&["SET", "stray", "write"]).is_not_executed());
        (since.elapsed() > Duration::from_secs(3)).then_some(())
    });
    for id in [2, 3] {
        cluster.node_mut(id).kill();
    }
    cluster.node_mut(1).await_whole();
    assert!(cluster.node(1).resp().say(&["SET", "own", "write"]).is_ok());

    // It has no credentials, so members that come back late suspend it too.
    cluster.node_mut(2).start();
    await_suspension(cluster.node(1));
}

#[test]
#[ignore = "slow"]
fn wiped_founder_detects_members_with_any_credentials() {
    let mut cluster = Plan::nodes(2).with("cluster_secret", SECRET).start();
    blank(&mut cluster, 1).set("cluster_secret", OTHER_SECRET);
    assert_knocked(&mut cluster);
    give_certificate(&mut cluster, 1, "other");
    assert_knocked(&mut cluster);

    cluster.node_mut(2).kill();
    give_certificate(&mut cluster, 2, "own");
    cluster.node_mut(2).start();
    assert_knocked(&mut cluster);
    for setting in ["tls_ca", "tls_cert", "tls_key", "cluster_secret"] {
        cluster.node_mut(1).unset(setting);
    }
    assert_knocked(&mut cluster);
}

#[test]
fn wiped_founder_admitting_no_peers_detects_members() {
    let mut cluster = Plan::nodes(2).start();
    let users = cluster.scratch().join("users.toml");
    let users = users.to_str().unwrap();
    let added =
        exec("user", &["add", "root", "--role", "admin", "--no-password", "--users-file", users]);
    assert!(added.status.success(), "{added:?}");
    blank(&mut cluster, 1).set("users_file", users);
    cluster.node_mut(1).set("auth", "required");
    assert_knocked(&mut cluster);
}

#[test]
#[ignore = "slow"]
fn wiped_founder_on_other_grpc_port_is_suspended() {
    let (mut cluster, ledger) = grown(Plan::nodes(1));
    let seed = cluster.node(2).endpoint();
    let moved = cluster.foreign_node(4, "").ports().grpc;
    let node = blank(&mut cluster, 1);
    node.set_flag("grpc_port", &moved.to_string());
    node.unset("bootstrap_wait");
    node.start();
    await_suspension(node);
    blank(&mut cluster, 1).set_flag("join", &seed);
    assert_rejoins(&mut cluster, 1, &ledger);
}

#[test]
#[ignore = "slow"]
fn joiner_with_wrong_secret_exits_without_suspending_seed() {
    let mut cluster = Plan::nodes(1).with("cluster_secret", SECRET).prepare();
    cluster.node_mut(1).set("bootstrap_wait", "100ms");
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
