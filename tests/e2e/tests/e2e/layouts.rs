//! Unsharded and sharded keyspaces: bootstrap, multi-key commands, WATCH and FLUSHDB.

use std::thread;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Layout, Node, Plan, http, on_both_layouts, until};
use serde_json::json;

/// The number of partitions of `default`.
pub fn partitions(node: &Node) -> usize {
    let layout = http::get(node.ports().http, "/v1/layout").unwrap().json();
    layout["partitions"].as_array().unwrap().len()
}

/// Sends commands that are separated by commas, and returns the last reply.
fn send(client: &mut Resp, commands: &str) -> Answer {
    let replies =
        commands.split(", ").map(|command| client.say(&command.split(' ').collect::<Vec<_>>()));
    replies.collect::<Vec<_>>().pop().unwrap()
}

#[test]
fn the_layout_is_fixed_at_bootstrap() {
    let mut cluster = Plan::nodes(1).start();
    cluster.stop_all();
    cluster.node_mut(1).set_flag("default_partitions", "16");
    cluster.start_all();
    assert_eq!(partitions(cluster.node(1)), 1);
    assert!(cluster.node(1).log().contains("bootstrap-only setting: default_partitions is 16"));
}

#[test]
fn layout_mismatch_blocks_bootstrap_until_resolved() {
    let mut cluster = Plan::nodes(2).prepare();
    cluster.node_mut(2).set("default_partitions", "4");
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    let ended = until("a node exits", || (1..=2).find(|id| cluster.node_mut(*id).has_ended()));
    let refusal = cluster.node_mut(ended).refused();
    assert_eq!(refusal.code, Some(78));
    assert!(refusal.sentence.contains("the same default_partitions"), "{refusal:?}");
    cluster.kill_all();
    cluster.node_mut(1).set("default_partitions", "4");
    cluster.start_all();
    assert_eq!(partitions(cluster.node(1)), 4);
}

#[test]
fn non_replica_serves_unsharded_keyspace_after_disk_loss() {
    let mut cluster =
        Plan::nodes(2).with("replication_factor", "1").layout(Layout::Unsharded).start();
    let spare = 3 - cluster.leader_of("a");
    assert!(send(&mut cluster.node(spare).resp(), "MSET a 1 b 2").is_ok());
    cluster.node_mut(spare).kill();
    cluster.node(spare).wipe();
    cluster.start_all();
    assert_eq!(send(&mut cluster.node(spare).resp(), "DEL a b"), Answer::Integer(2));
}

#[test]
fn transactions_span_slots_only_if_unsharded() {
    on_both_layouts(|layout| {
        let cluster = Plan::nodes(3).layout(layout).start();
        cluster.await_spread();
        let ok = || Answer::Simple("OK".into());
        let one = || Answer::Integer(1);
        for node in cluster.nodes() {
            let client = &mut node.resp();
            for (commands, unsharded, sharded) in [
                (
                    "MULTI, MSET tea 1 milk 2, EXPIRE tea 60, EXEC",
                    Answer::Array(vec![ok(), one()]),
                    "EXECABORT",
                ),
                ("WATCH tea a, MULTI, DEL milk, EXEC", Answer::Array(vec![one()]), "CROSSSLOT"),
                ("MSETNX a xy b yz", one(), "CROSSSLOT"),
                ("RENAME a c", ok(), "CROSSSLOT"),
                ("COPY b d", one(), "CROSSSLOT"),
                ("LCS c d", Answer::Bulk("y".into()), "CROSSSLOT"),
            ] {
                let reply = send(client, commands);
                match layout {
                    Layout::Unsharded => assert_eq!(reply, unsharded, "{commands}"),
                    Layout::Sharded => assert!(reply.error().unwrap().starts_with(sharded)),
                }
            }
            let steps = ["e", "f"].map(|key| json!({ "op": "put", "key": key, "value": "v" }));
            let body = json!({ "then": steps }).to_string();
            let path = "/v1/keyspaces/default/txn";
            let headers = [("Content-Type", "application/json")];
            let response =
                http::request(node.ports().http, "POST", path, &headers, body.as_bytes());
            let expected = match layout {
                Layout::Unsharded => (200, Answer::Integer(6)),
                Layout::Sharded => (400, Answer::Integer(0)),
            };
            assert_eq!((response.unwrap().status, send(client, "DBSIZE")), expected);
            assert!(send(client, "FLUSHDB").is_ok());
        }
    });
}

#[test]
#[ignore = "slow"]
fn unsharded_mset_and_del_are_atomic() {
    let cluster = Plan::nodes(3).start();
    let [mut reader, mut writer, _] = cluster.roles("a").map(|id| cluster.node(id).resp());
    let writes = thread::spawn(move || {
        for n in 0..200 {
            let commands = format!("MSET a {n} b {n}, DEL a b");
            assert_eq!(send(&mut writer, &commands), Answer::Integer(2));
        }
    });
    while !writes.is_finished() {
        let Answer::Array(values) = send(&mut reader, "MGET a b") else { panic!("MGET failed") };
        assert_eq!(values[0], values[1]);
        assert!(matches!(send(&mut reader, "EXISTS a b"), Answer::Integer(0 | 2)));
    }
    writes.join().unwrap();
}

#[test]
#[ignore = "slow"]
fn oversized_commands_run_per_key_in_order() {
    for (segment, count, bytes) in [
        ("256KiB", 40, 8 << 10),
        ("256KiB", 1000, 1),
        ("64MiB", 1000, 10 << 10),
        ("64MiB", 3000, 1),
    ] {
        // The size limit of a command grows with max_value.
        let max_value = if segment == "64MiB" { "8MiB" } else { "16KiB" };
        let cluster =
            Plan::nodes(1).with("max_value", max_value).with("segment_size", segment).start();
        let names: Vec<_> = (0..count).map(|n| format!("k{n}")).collect();
        let value = vec![b'v'; bytes];
        let keys = || names.iter().map(String::as_bytes);
        let command = |name: &'static str| std::iter::once(name.as_bytes());
        let replies = cluster.node(1).resp().pipeline(&[
            command("MSET").chain(keys().flat_map(|key| [key, &value])).collect(),
            command("MGET").chain(keys()).collect(),
            command("DEL").chain(keys()).collect(),
            command("EXISTS").chain(keys()).collect(),
        ]);
        assert!(replies[0].is_ok(), "{:?}", replies[0]);
        let values = Answer::Array(keys().map(|_| Answer::Bulk(value.clone())).collect());
        assert!(replies[1] == values, "{count} of {bytes} bytes: {:?}", replies[1].error());
        assert_eq!(replies[2..], [Answer::Integer(count), Answer::Integer(0)]);
    }
}

#[test]
fn watch_detects_create_then_delete_across_failover() {
    on_both_layouts(|layout| {
        let mut cluster = Plan::nodes(3).layout(layout).start();
        let [leader, follower, other] = cluster.roles("k");
        let [mut watcher, mut writer] = [follower, other].map(|id| cluster.node(id).resp());
        let exec = "MULTI, INCR {k}n, EXEC";
        for fails_over in [false, true] {
            assert!(send(&mut watcher, "WATCH k").is_ok());
            assert_eq!(send(&mut writer, "SET k 1, DEL k"), Answer::Integer(1));
            if fails_over {
                cluster.node_mut(leader).kill();
                until("a new leader serves", || {
                    (send(&mut watcher, "GET k") == Answer::Null).then_some(())
                });
            }
            assert_eq!(send(&mut watcher, exec), Answer::Null);
        }
        assert!(send(&mut watcher, "WATCH k").is_ok());
        assert_eq!(send(&mut writer, "SET {k}other 1, DEL {k}other k"), Answer::Integer(1));
        assert_eq!(send(&mut watcher, exec), Answer::Array(vec![Answer::Integer(1)]));
    });
}

#[test]
#[ignore = "slow"]
fn flush_reaches_offline_replica_and_survives_crash() {
    on_both_layouts(|layout| {
        let mut cluster = Plan::nodes(3).layout(layout).with("showcase", "true").start();
        let [leader, follower, _] = cluster.roles("k0");
        let mut client = cluster.node(follower).resp();
        let pairs: Vec<String> = (0..200).map(|n| format!("k{n} v")).collect();
        let fill = format!("SELECT 1, SET kept v, SELECT 0, MSET {}", pairs.join(" "));
        assert!(send(&mut client, &fill).is_ok());
        cluster.node_mut(leader).kill();
        until("the flush succeeds", || send(&mut client, "FLUSHDB").is_ok().then_some(()));
        assert!(send(&mut client, "SET k0 new").is_ok());
        cluster.kill_all();
        cluster.start_all();
        for node in cluster.nodes() {
            until("only k0 and the eventual key are left", || {
                let keys = send(&mut node.resp(), "KEYS *");
                (keys == Answer::Array(vec![Answer::Bulk("k0".into())])
                    && node.metric("kvorum_keys") as i64 == 2)
                    .then_some(())
            });
        }
    });
}
