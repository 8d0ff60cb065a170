//! Nodes that join, are replaced or removed, and recovery from a lost majority.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_e2e::resp::Resp;
use kvorum_e2e::{Cluster, Node, Plan, Refusal, kvorum, until};

pub const RECOVER: [&str; 4] = ["cluster", "recover", "--accept-data-loss", "--yes"];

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
#[ignore = "slow"]
fn grown_cluster_restarts_with_original_settings() {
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

    for numbered in [false, true] {
        cluster.cli(1, &["cluster", "wait"]);
        cluster.node_mut(2).kill();
        cluster.node(2).wipe();
        if numbered {
            cluster.node_mut(2).set_flag("node_num", "2");
        }
        cluster.start_all();
        assert!(cluster.node(2).log().contains("have been rebuilt"));
    }
    cluster.node_mut(1).kill();
    on_keys(cluster.node(2), 1, "GET", "old");
    on_keys(cluster.node(2), 1, "SET", "new");
}

#[test]
#[ignore = "slow"]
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
        assert_refused(&joining(cluster.foreign_node(id, "")), "already runs");
    }
    let mut renamed = cluster.foreign_node(7, "");
    renamed.set("cluster", "elsewhere");
    assert_refused(&joining(renamed), "elsewhere");
    let mut foreign = cluster.foreign_node(8, "");
    foreign.start();
    foreign.await_whole();
    foreign.stop();
    assert_refused(&joining(foreign), "another cluster");
    let mut small = cluster.foreign_node(9, "");
    small.set_flag("max_value", "1KiB");
    small.set_flag("segment_size", "256KiB");
    assert_refused(&joining(small), "set segment_size");
    cluster.cli(1, &["cluster", "wait"]);
    let mut namesake = cluster.foreign_node(10, "");
    namesake.set_flag("name", "node-2");
    assert_refused(&joining(namesake), "already has the name");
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
#[ignore = "slow"]
fn stopped_node_and_gateways_survive_full_membership_turnover() {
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
#[ignore = "slow"]
fn members_restart_despite_foreign_cluster_at_founder_address() {
    let mut cluster = Plan::nodes(2).with("replication_factor", "1").start();
    on_keys(cluster.node(1), 1, "SET", "old");
    cluster.joiner(1);
    cluster.start_all();
    cluster.cli(2, &["cluster", "remove", "1", "--yes"]);
    cluster.cli(2, &["cluster", "wait"]);
    let reused = cluster.node_mut(1);
    assert_refused(&reused.refused(), "was removed from");
    reused.wipe();
    reused.unset_flag("peers");
    reused.start();
    reused.await_whole();
    let unnumbered = [1, 2].map(|id| cluster.node(id).endpoint()).join(",");
    cluster.node_mut(2).set_flag("peers", &unnumbered);
    for id in [2, 3] {
        cluster.node_mut(id).stop();
    }
    for (id, warning) in [(2, "different clusters"), (3, "ignoring the seed")] {
        cluster.node_mut(id).start();
        until(warning, || cluster.node(id).log().contains(warning).then_some(()));
    }
    for id in [2, 3] {
        on_keys(cluster.node(id), 1, "GET", "old");
    }
}

#[test]
#[ignore = "slow"]
fn unreachable_joiner_reports_why_not_ready() {
    let mut cluster = Plan::nodes(1).start();
    let joiner = cluster.joiner(1);
    joiner.set_flag("advertise_host", "127.0.0.2");
    joiner.start();
    until("it warns", || joiner.log().contains("no member has connected").then_some(()));
    assert!(!joiner.is_whole());
    joiner.kill();
    joiner.unset_flag("advertise_host");
    cluster.start_all();
}

#[test]
fn joiner_with_certificate_requires_name() {
    let mut cluster = Plan::nodes(1).prepare();
    let dir = cluster.scratch().join("secrets");
    let made =
        Command::new(kvorum()).args(["secrets", "--dir"]).arg(&dir).args(["127.0.0.1"; 3]).output();
    assert!(made.unwrap().status.success());
    let joiner = cluster.joiner(1);
    joiner.unset_flag("node_num");
    for (flag, file) in
        [("tls_ca", "ca.crt"), ("tls_cert", "node-2.crt"), ("tls_key", "node-2.key")]
    {
        joiner.set_flag(flag, dir.join(file).to_str().unwrap());
    }
    assert_refused(&joiner.refuse(), "set name");
}

#[test]
#[ignore = "slow"]
fn node_restarts_after_compat_keyspace_drop() {
    let mut cluster =
        Plan::nodes(1).with("showcase", "true").with("compat_keyspace", "eventual").start();
    cluster.cli(1, &["keyspace", "drop", "eventual", "--yes"]);
    cluster.stop_all();
    cluster.start_all();
    until("it warns", || cluster.node(1).log().contains("compatibility APIs fail").then_some(()));
    on_keys(cluster.node(1), 1, "SET", "new");
}

#[test]
#[ignore = "slow"]
fn rebalance_leaves_write_capacity_on_small_node() {
    let plan = Plan::nodes(1).with("replication_factor", "1").with("default_mode", "eventual");
    let mut cluster = plan.with("max_value", "16KiB").with("segment_size", "256KiB").start();
    let mut resp = cluster.node(1).resp();
    let value = "v".repeat(16_000);
    for key in 0..400 {
        until("a write", || resp.say(&["SET", &key.to_string(), &value]).is_ok().then_some(()));
    }
    cluster.stop_all();
    // A restart measures the size at once.
    cluster.start_all();
    cluster.joiner(1).set_flag("max_disk", "4MiB");
    cluster.start_all();
    cluster.cli(1, &["cluster", "wait", "--timeout", "60s"]);
    until("it has a share", || (cluster.node(2).metric("kvorum_keys") > 0.0).then_some(()));
    on_keys(cluster.node(2), 1, "SET", "new");
}

#[test]
#[ignore = "slow"]
fn recovery_from_two_lost_disks_rejects_returning_disk() {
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
    for id in [2, 3] {
        cluster.node_mut(id).kill();
    }
    assert_refused(&cluster.node(1).refuse(), "was removed from");
}

#[test]
#[ignore = "slow"]
fn staggered_disk_copies_restore_beside_original_cluster() {
    let mut original = both_modes().start();
    let mut restored = both_modes().prepare();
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

/// Recovers a cluster from node 3, and checks that it serves again.
fn recover(cluster: &mut Cluster) {
    force_recovery(cluster);
    on_keys(cluster.node(1), 2, "GET", "old");
    on_keys(cluster.node(2), 2, "SET", "new");
}

/// Starts a cluster in which only node 3 is intact, and recovers it.
pub fn force_recovery(cluster: &mut Cluster) {
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    await_sees(cluster.node(3), 3);
    until("the loss is reported", || {
        (cluster.node(3).metric("kvorum_quorum_lost_partitions") > 0.0).then_some(())
    });
    cluster.cli(3, &RECOVER);
    cluster.cli(3, &["cluster", "wait"]);
    cluster.await_whole();
}
