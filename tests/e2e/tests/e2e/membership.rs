//! Nodes that join, are replaced or removed, and recovery from a lost majority.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_e2e::resp::Resp;
use kvorum_e2e::{Cluster, Node, Plan, Refusal, until};

const RECOVER: [&str; 4] = ["cluster", "recover", "--accept-data-loss", "--yes"];

fn both_modes() -> Plan {
    Plan::nodes(3).with("showcase", "true")
}

/// Sets twenty keys in each of the first `databases` to `value`, or gets and compares them. Errors are
/// retried.
fn on_keys(node: &Node, databases: u8, verb: &str, value: &str) {
    for database in 0..databases {
        until(&format!("{verb} in database {database} on node {}", node.id()), || {
            let mut resp = Resp::connect(node.ports().resp).ok()?;
            resp.say(&["SELECT", &database.to_string()]).is_ok().then_some(())?;
            let succeeds = |key: String| match verb {
                "SET" => resp.say(&[verb, &key, value]).is_ok(),
                _ => {
                    let answer = resp.say(&[verb, &key]);
                    let served = answer.error().is_none();
                    assert!(
                        !served || answer.value() == Some(value.as_bytes()),
                        "{key}: {answer:?}"
                    );
                    served
                }
            };
            (0..20).map(|n| format!("key{n}")).all(succeeds).then_some(())
        });
    }
}

fn assert_refused(refusal: &Refusal, words: &str) {
    assert!(refusal.code == Some(78) && refusal.sentence.contains(words), "{refusal:?}");
}

fn copy(from: &Path, to: &Path) {
    assert!(
        Command::new("cp")
            .args(["-a", "--sparse=always"])
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

fn await_sees(node: &Node, nodes: usize) {
    until(&format!("node {} sees {nodes} nodes", node.id()), || {
        (node.sees() == nodes).then_some(())
    });
}

#[test]
fn a_single_node_grows_and_all_restart_with_their_original_settings() {
    let mut cluster = Plan::nodes(1).with("cluster_secret", "0123456789abcdef").prepare();
    cluster.node_mut(1).unset_flag("peers");
    cluster.start_all();
    on_keys(cluster.node(1), 1, "SET", "old");
    for seed in [1, 2] {
        cluster.joiner(seed).unset_flag("node_num");
        cluster.start_all();
    }
    cluster.cli(1, &["cluster", "wait"]);
    assert_eq!(cluster.node(1).says_of(3)["name"], "node-3");

    cluster.kill_all();
    let extended = cluster.peers();
    cluster.node_mut(3).unset_flag("join");
    cluster.node_mut(3).set_flag("peers", &extended);
    for id in [2, 3] {
        cluster.node_mut(id).start();
    }
    on_keys(cluster.node(3), 1, "GET", "old");
    cluster.start_all();

    cluster.node_mut(2).kill();
    cluster.node(2).wipe();
    cluster.node_mut(2).set_flag("node_num", "2");
    cluster.start_all();
    assert!(cluster.node(2).log().contains("have been rebuilt"));
    cluster.node_mut(1).kill();
    on_keys(cluster.node(2), 1, "GET", "old");
    on_keys(cluster.node(2), 1, "SET", "new");
}

#[test]
fn joins_are_audited_and_impossible_ones_change_nothing() {
    let mut cluster = Plan::nodes(3).prepare();
    let audit = cluster.scratch().join("audit.log");
    cluster.node_mut(1).set("audit_log", audit.to_str().unwrap());
    cluster.start_all();
    let joining = |mut node: Node| {
        node.set_flag("join", &cluster.node(1).endpoint());
        node.refuse()
    };
    for id in [1, 2] {
        assert_refused(&joining(cluster.stranger(id, "")), "already runs");
    }
    let mut renamed = cluster.stranger(7, "");
    renamed.set("cluster", "elsewhere");
    assert_refused(&joining(renamed), "elsewhere");
    let mut foreign = cluster.stranger(8, "");
    foreign.start();
    foreign.await_whole();
    foreign.stop();
    assert_refused(&joining(foreign), "another cluster");
    assert!(!cluster.node(1).log().contains("is joining"));

    cluster.joiner(1).unset_flag("node_num");
    cluster.start_all();
    for id in [1, 4] {
        assert!(cluster.node(id).log().contains("kvorum keyspace split default"));
    }
    until("the audit log has both outcomes", || {
        let log = fs::read_to_string(&audit).ok()?;
        (log.contains("refused the join") && log.contains("node 4 at")).then_some(())
    });
    cluster.cli(1, &["cluster", "remove", "4", "--yes"]);
    assert_refused(&cluster.node_mut(4).refused(), "was removed from");
    assert_refused(&cluster.node(4).refuse(), "was removed from");
    cluster.node(4).wipe();
    cluster.node_mut(4).set_flag("node_num", "4");
    assert_refused(&cluster.node(4).refuse(), "was removed from");
}

#[test]
fn a_stopped_node_and_gateways_find_the_cluster_after_all_nodes_that_they_knew_have_left() {
    let mut cluster = Plan::nodes(1).with("replication_factor", "1").start();
    let mut gateways = [cluster.gateway(4), cluster.gateway(5)];
    gateways[1].unset_flag("peers");
    gateways[1].set_flag("join", &cluster.node(1).endpoint());
    for gateway in &mut gateways {
        gateway.start();
        on_keys(gateway, 1, "SET", "old");
    }
    cluster.join();
    cluster.cli(1, &["cluster", "drain", "2", "--yes"]);
    cluster.node_mut(2).stop();
    cluster.join();
    cluster.cli(3, &["cluster", "remove", "1", "--yes"]);
    assert_refused(&cluster.node_mut(1).refused(), "was removed from");
    cluster.node_mut(2).start();
    for node in gateways.iter().chain([cluster.node(2)]) {
        await_sees(node, 2);
        on_keys(node, 1, "GET", "old");
    }
}

#[test]
fn a_cluster_that_lost_two_disks_recovers_and_refuses_one_that_returns() {
    let mut cluster = both_modes().start();
    on_keys(cluster.node(3), 2, "SET", "old");
    until("the survivor has every key", || {
        (cluster.node(3).metric("kvorum_keys") >= 40.0).then_some(())
    });
    cluster.stop_all();
    let lost = cluster.scratch().join("lost");
    fs::rename(cluster.node(1).data_dir(), &lost).unwrap();
    cluster.node(2).wipe();
    recover(&mut cluster);

    cluster.node_mut(1).stop();
    cluster.node_mut(1).set_data_dir(&lost);
    assert_refused(&cluster.node(1).refuse(), "by a recovery");
    on_keys(cluster.node(3), 2, "GET", "new");
    assert!(!cluster.node(3).log().contains("are being rebuilt"));
}

#[test]
fn copies_taken_one_node_at_a_time_are_restored_on_other_ports_beside_the_original() {
    let (mut original, mut restored) = (both_modes().start(), both_modes().prepare());
    on_keys(original.node(3), 2, "SET", "old");
    for id in 1..=3 {
        if id == 3 {
            await_watermarks(original.node(3));
        }
        original.node_mut(id).stop();
        copy(original.node(id).data_dir(), restored.node(id).data_dir());
        original.start_all();
    }
    recover(&mut restored);
    on_keys(original.node(1), 2, "GET", "old");
}

/// Waits until a node has stored its peers' restarts, which it does within five ticks of a write. Its
/// own heartbeat counts ticks, and may lag by six.
fn await_watermarks(node: &Node) {
    on_keys(node, 2, "SET", "old");
    let ticks = || node.says_of(node.id())["heartbeat"].as_u64().unwrap();
    let stored = ticks() + 15;
    until("the watermarks are stored", || (ticks() >= stored).then_some(()));
}

/// Starts a cluster in which only node 3 is intact, recovers it, and checks that it serves again.
fn recover(cluster: &mut Cluster) {
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    await_sees(cluster.node(3), 3);
    until("the loss is reported", || {
        (cluster.node(3).metric("kvorum_quorum_lost_partitions") > 0.0).then_some(())
    });
    cluster.cli(3, &RECOVER);
    cluster.cli(3, &["cluster", "wait"]);
    cluster.await_whole();
    on_keys(cluster.node(1), 2, "GET", "old");
    on_keys(cluster.node(2), 2, "SET", "new");
}
