//! What kvorum advises when something is wrong, pasted into a shell: it has to work.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Node, Plan, run, until};

/// The node refuses to start; with the command that it advises it serves.
fn assert_mended(node: &mut Node, fault: &str) {
    let refusal = node.refuse();
    assert_eq!(refusal.code, Some(78), "{fault}: {refusal:?}");
    assert!(!refusal.command.is_empty(), "{fault}: {refusal:?}");
    node.paste(&refusal.command);
    node.await_whole();
    node.stop();
}

/// The command that `kvorum status`, asked at one node, advises for another one.
fn advised_by_status(cluster: &Cluster, at: u32, about: u32) -> String {
    let endpoint = format!("127.0.0.1:{}", cluster.node(at).ports().grpc);
    let (code, status) = run("status", &["--endpoint", &endpoint]);
    let mut remedies = status["remedies"].as_array().expect("a list").iter();
    let remedy =
        remedies.find(|remedy| remedy["node"] == about).expect("something is wrong with it");
    assert_eq!(code, 3);
    remedy["command"].as_str().expect("a command").to_owned()
}

#[test]
#[ignore = "slow"]
fn advised_command_fixes_invalid_settings() {
    for (setting, value) in [
        ("max_value", "17MiB"),
        ("gossip_interval", "never"),
        ("wal_sync", "sometimes"),
        ("scrub_rate", "fast"),
        ("segment_size", "1MiB"),
        ("max_disk", "100MiB"),
        ("compat_keyspace", "elsewhere"),
        ("compat_keyspace", "eventual"),
        ("bind", "0.0.0.0"),
    ] {
        let mut cluster = Plan::nodes(1).full_segments().with(setting, value).prepare();
        assert_mended(cluster.node_mut(1), &format!("{setting} = {value}"));
    }
}

#[test]
fn ambiguous_settings_get_no_advised_command() {
    for (setting, value) in [
        ("node_num", "two"),
        ("max_disk", "10GiBB"),
        ("index_limit", "lots"),
        ("peers", "1=a:1,2=b"),
        ("replication_factor", "3"),
        ("total_nodes", "5"),
        ("default_mode", "eventul"),
        ("auth", "requird"),
        ("cluster_secret_file", "nowhere"),
        ("config", "nowhere.toml"),
    ] {
        let mut cluster = Plan::nodes(1).full_segments().prepare();
        cluster.node_mut(1).set_flag(setting, value);
        let refusal = cluster.node(1).refuse();
        assert_eq!((refusal.code, refusal.command.as_str()), (Some(78), ""), "{setting}");
    }
}

#[test]
fn a_file_of_settings_is_corrected_as_advised() {
    let mut cluster = Plan::nodes(1).full_segments().prepare();
    let file = cluster.scratch().join("kvorum.toml");
    cluster.node_mut(1).set("config", file.to_str().unwrap());
    std::fs::write(&file, "max_value = \"2MiB\"\nsegment_sise = \"16MiB\"\n").unwrap();
    assert_mended(cluster.node_mut(1), "a setting is misspelt");
    assert!(std::fs::read_to_string(&file).unwrap().contains("\nsegment_size = \"16MiB\""));
}

#[test]
fn advised_command_fixes_port_conflict() {
    let mut cluster = Plan::nodes(1).full_segments().prepare();
    let port = cluster.node(1).ports().resp;
    let _holder = TcpListener::bind(("127.0.0.1", port)).unwrap();
    assert_mended(cluster.node_mut(1), "a busy port");
    let grpc = cluster.node(1).ports().grpc.to_string();
    cluster.node_mut(1).set_flag("resp_port", &grpc);
    assert_mended(cluster.node_mut(1), "the same port twice");
}

#[test]
#[ignore = "slow"]
fn advised_command_fixes_identity_mismatch() {
    let mut cluster = Cluster::start();
    let peers = cluster.peers();
    let two = cluster.node_mut(2);
    two.stop();
    two.set_flag("node_num", "3");
    assert_mended(two, "the number of another node");
    two.set_flag("node_num", "2");
    two.set("cluster", "elsewhere");
    assert_mended(two, "the name of another cluster");
    two.set("cluster", "kvorum");
    two.set_flag("peers", &format!("{peers},4=127.0.0.1:1"));
    assert_mended(two, "a node too many");
}

#[test]
fn status_advice_restarts_dead_nodes() {
    let mut cluster = Cluster::start();
    for dead in [&[2][..], &[1, 3]] {
        for &id in dead {
            cluster.node_mut(id).kill();
        }
        let asked = if dead == [2] { 1 } else { 2 };
        for &id in dead {
            let command = advised_by_status(&cluster, asked, id);
            cluster.node_mut(id).paste_into_new_shell(&command);
        }
        cluster.await_whole();
    }
}

#[test]
#[ignore = "slow"]
fn status_advice_raises_exhausted_limit() {
    for (setting, limit, refusal) in
        [("index_limit", "1MiB", "INDEXFULL"), ("max_disk", "4MiB", "DISKFULL")]
    {
        let plan = Plan::nodes(1).with("max_value", "16KiB").with("segment_size", "256KiB");
        let mut cluster = plan.with(setting, limit).start();
        let mut resp = cluster.node(1).resp();
        let mut new = 0..;
        let mut put = |resp: &mut Resp| {
            let keys: Vec<String> = new.by_ref().take(100).map(|n| format!("key {n}")).collect();
            let sets = keys.iter().map(|key| vec![&b"SET"[..], key.as_bytes(), &[b'v'; 500]]);
            resp.pipeline(&sets.collect::<Vec<_>>())
        };
        // The first refusals end when the store has reclaimed its garbage.
        let mut accepted = Instant::now();
        until("new keys stay refused", || {
            let refused =
                |answer: &Answer| answer.error().is_some_and(|it| it.starts_with(refusal));
            if !put(&mut resp).iter().any(refused) {
                accepted = Instant::now();
            }
            (accepted.elapsed() > Duration::from_secs(3)).then_some(())
        });
        let command = until("status tells of it", || {
            let endpoint = format!("127.0.0.1:{}", cluster.node(1).ports().grpc);
            let (code, _) = run("status", &["--endpoint", &endpoint]);
            (code == 3).then(|| advised_by_status(&cluster, 1, 1))
        });
        cluster.node_mut(1).stop();
        cluster.node_mut(1).paste_into_new_shell(&command);
        cluster.await_whole();
        let taken = put(&mut cluster.node(1).resp());
        assert!(taken.iter().all(Answer::is_ok), "{command}: {taken:?}");
    }
}

#[test]
#[ignore = "slow"]
fn advised_commands_replace_hung_node() {
    let mut cluster = Cluster::start();
    cluster.node(3).freeze();
    let start = advised_by_status(&cluster, 1, 3);
    let hanging = cluster.node_mut(3).let_go();
    cluster.node_mut(3).paste_into_new_shell(&start);
    let refusal = cluster.node_mut(3).refused();
    assert!(refusal.sentence.contains(&hanging.id().to_string()), "{refusal:?}");
    cluster.node_mut(3).paste_into_new_shell(&refusal.command);
    cluster.await_whole();
}
