//! The topology and redirects of the cluster port.

use std::sync::Arc;

use kvorum_control::{ClusterState, ClusterView, Metadata, NodeReport, ReplicaReport};
use kvorum_core::{KeyspaceId, NodeId};
use kvorum_node::{Advertised, MemberState, NodeStatus, NodeView};

use super::*;
use crate::CommandRunner;

/// Sets the live nodes, and the leader of each partition of `default`.
fn publish(world: &World, live: &[u32], leaders: [u32; 4]) {
    let layout = world.layout().unwrap();
    let report = |id: &u32| {
        let replicas =
            layout.partitions(KeyspaceId::DEFAULT).zip(leaders).map(|(partition, leader)| {
                (
                    partition,
                    ReplicaReport { leads: (leader == *id).then_some(1), ..Default::default() },
                )
            });
        let report = NodeReport {
            version: layout.version(),
            replicas: replicas.collect(),
            ..Default::default()
        };
        (NodeId::new(*id).unwrap(), Arc::new(report))
    };
    let view = ClusterView { reports: live.iter().map(report).collect() };
    let node = |id: u16| NodeStatus {
        id: NodeId::new(id.into()).unwrap(),
        name: String::new(),
        advertised: Advertised { host: "host".into(), resp_cluster_port: id, ..Default::default() },
        up: true,
        standing: MemberState::Alive,
        pulse: None,
        heartbeat: 0,
        last_seen_s: 0,
        leads: Vec::new(),
        waiting: Default::default(),
    };
    world.nodes.replace((1..=3).map(node).collect());
    let metadata = Arc::new(Metadata { layout: Arc::clone(&layout), ..Metadata::genesis(&layout) });
    world.cluster.replace(Some(Arc::new(ClusterState { metadata, view })));
}

fn at(node: u32, world: &World) -> Connection {
    world.me.set(node);
    Connection::open(&mut CommandRunner::new(6379, Authenticator::open()).cluster_protocol(7001))
}

#[test]
fn single_command_redirects_only_to_live_leader() {
    let world = World::new();
    publish(&world, &[1, 2, 3], [1, 1, 2, 3]);
    assert_eq!(at(1, &world).say("INCR foo", &world), "-MOVED 12182 host:2");
    assert_eq!(at(2, &world).say("INCR foo", &world), ":1");
    assert!(at(2, &world).say("MGET foo bar", &world).starts_with("-CROSSSLOT"));
    let mut follower = at(3, &world);
    assert_eq!(follower.say("READONLY\nEXISTS foo", &world), "+OK :1");
    assert_eq!(follower.say("INCR foo", &world), "-MOVED 12182 host:2");
    publish(&world, &[1, 3], [1, 1, 2, 3]);
    assert_eq!(follower.say("INCR foo", &world), ":2");
    let nodes = follower.say("CLUSTER NODES", &world);
    assert!(nodes.contains("host:1@0 master - 0 0 1 connected 0-12287\n"), "{nodes}");
    assert!(nodes.contains("host:2@0 slave,fail"), "{nodes}");
}

#[test]
fn only_a_majority_leaves_a_node_out_of_the_slots() {
    let world = World::new();
    for (live, listed) in [(&[1, 3][..], 2), (&[1], 3)] {
        publish(&world, live, [1; 4]);
        let slots = at(1, &world).say("CLUSTER SLOTS", &world);
        assert_eq!(slots.matches("host").count(), listed, "{slots}");
    }
}

#[test]
fn pipeline_is_forwarded_unless_overtaking_redirect() {
    let world = World::new();
    publish(&world, &[1, 2, 3], [2; 4]);
    let mut connection = at(1, &world);
    assert_eq!(connection.say("INCR foo\nINCR foo", &world), ":1 :2");
    let moved = connection.say("INCR foo", &world);
    assert_eq!(connection.say("INCR foo\nINCR foo", &world), format!("{moved} {moved}"));
}

#[test]
fn master_scans_return_keys_once_across_leader_changes() {
    let world = World::new();
    let mut keys: Vec<String> = (0..200).map(|n| format!("k{n}")).collect();
    connect().say(&format!("MSET {} v", keys.join(" v ")), &world);
    let mut found = Vec::new();
    for node in 1..=3 {
        publish(&world, &[1, 2, 3], [1, 2, 3, 1]);
        let mut connection = at(node, &world);
        let mut cursor = "0".to_owned();
        let before = found.len();
        let size = connection.say("DBSIZE", &world);
        loop {
            let page = connection.say(&format!("SCAN {cursor}"), &world);
            found.extend(page.split(' ').filter(|word| word.starts_with('k')).map(str::to_owned));
            cursor = page.split(' ').nth(2).unwrap().to_owned();
            publish(&world, &[1, 2, 3], [3, 1, 2, 2]);
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(size, format!(":{}", found.len() - before));
    }
    keys.sort();
    found.sort();
    assert_eq!(found, keys);
}

#[test]
fn slot_master_counts_and_lists_keys() {
    let world = World::new();
    let pairs: String = (0..600).map(|n| format!(" {{foo}}{n} v k{n} v")).collect();
    connect().say(&format!("MSET{pairs}"), &world);
    publish(&world, &[1, 2, 3], [1, 1, 2, 3]);
    let sent = "CLUSTER COUNTKEYSINSLOT 12182\nCLUSTER GETKEYSINSLOT 12182 1";
    assert_eq!(at(2, &world).say(sent, &world), ":600 *1 $6 {foo}0");
    assert_eq!(at(1, &world).say(sent, &world), ":0 *0");
    assert_eq!(at(1, &world).say("CLUSTER COUNTKEYSINSLOT 16384", &world), "-ERR Invalid slot");
}

#[test]
fn a_stopping_node_answers_what_cluster_clients_retry() {
    let world = World::new();
    publish(&world, &[1, 2, 3], [1; 4]);
    for (line, op, reply) in [
        ("EVAL return 0", "txn", "-MOVED 0 host:2"),
        ("MOVE foo 2", "get", "-MOVED 12182 host:2"),
        ("SCAN 0", "scan", "-TRYAGAIN "),
    ] {
        world.obey(&format!("fail {op} with stopping after 0"));
        let told = at(1, &world).say(line, &world);
        assert!(told.starts_with(reply), "{line}: {told}");
    }
}
