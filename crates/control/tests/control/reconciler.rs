//! Growth, eviction, throttling, splits and leaders.

use std::sync::Arc;
use std::time::Duration;

use kvorum_control::{Command, KeyspaceSpec, NodeState};
use kvorum_core::{Mode, PartitionId};
use proptest::prelude::{ProptestConfig, proptest};
use proptest::test_runner::RngSeed;

use crate::cluster::{Cluster, FIRST, bootstrap, id, spec, split};

#[test]
fn single_node_grows_to_three_replicas_five_voters() {
    for (factor, most) in [(None, 3), (Some(1), 1)] {
        let mut cluster = Cluster::with(&bootstrap(1, 1), factor);
        for (nodes, voters) in (2..).zip([1, 3, 3, 3, 3, 5]) {
            cluster.join();
            cluster.settle();
            assert_eq!(cluster.replicas(FIRST).len(), most.min(nodes));
            assert_eq!(cluster.replicas(PartitionId::METADATA).len(), voters);
        }
    }
}

#[test]
fn five_replicas_keep_five_voters_through_outage() {
    let mut cluster = Cluster::new(5, 16);
    cluster.create("wide", spec(Mode::Strong, 5, 1));
    cluster.settle();
    cluster.down.insert(1);
    cluster.wait(60);
    assert_eq!(cluster.replicas(PartitionId::METADATA).len(), 5);
    assert_eq!((cluster.count("wide", 1), cluster.count("default", 1)), (1, 0));
}

#[test]
fn dead_node_evicted_then_regains_share() {
    let mut cluster = Cluster::new(4, 16);
    cluster.create("e", spec(Mode::Eventual, 3, 256));
    cluster.down.insert(1);
    cluster.wait(10);
    assert_eq!((cluster.node_state(1), cluster.copies), (NodeState::Active, 0));
    assert!(cluster.settle() <= 11, "two rounds of five stages");
    assert_eq!(cluster.node_state(1), NodeState::Evicted);
    assert_eq!(cluster.metadata.layout.partitions_on(id(1)).count(), 0);
    cluster.down.clear();
    cluster.settle();
    assert_eq!((cluster.count("default", 1), cluster.count("e", 1)), (12, 192));
}

#[test]
fn eviction_needs_spare_nodes_space_and_setting() {
    for (nodes, used_bytes, seconds) in [(3, 0, 10), (4, 1 << 20, 10), (4, 0, 0)] {
        let mut cluster = Cluster::new(nodes, 16);
        cluster.policy.evict_after = Duration::from_secs(seconds);
        cluster.nodes.values_mut().for_each(|node| node.used_bytes = used_bytes);
        cluster.down.insert(1);
        cluster.wait(60);
        assert_eq!((cluster.node_state(1), cluster.copies), (NodeState::Active, 0));
        assert_eq!(cluster.replicas(PartitionId::METADATA).contains(&1), seconds > 0);
    }
}

#[test]
fn node_unreachable_only_from_leader_stays() {
    let mut cluster = Cluster::new(4, 16);
    let mut view = cluster.view();
    view.reports.remove(&id(2));
    Arc::make_mut(view.reports.get_mut(&id(1)).unwrap()).unreachable = vec![id(2)];
    assert!((0..60).all(|_| cluster.propose(&view).is_none()));
}

#[test]
fn large_moves_limited_to_two_repairs_first() {
    let mut cluster = Cluster::new(3, 16);
    cluster.create("pair", spec(Mode::Strong, 2, 4));
    cluster.edit = Box::new(|_, _, replica| (replica.bytes, replica.progress.done) = (1 << 30, 0));
    cluster.join();
    cluster.run(&Command::AlterKeyspace(
        "pair".into(),
        KeyspaceSpec { replication: Some(4), ..KeyspaceSpec::default() },
    ));
    cluster.wait(5);
    let placements = cluster.metadata.layout.partitions_on(id(4)).map(|one| one.placement);
    assert_eq!(placements.collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn move_retargets_without_eviction_when_target_dies() {
    let mut cluster = Cluster::new(5, 1);
    cluster.create("e", spec(Mode::Eventual, 3, 16));
    cluster.policy.evict_after = Duration::ZERO;
    cluster.join();
    cluster.run(&Command::Replace(id(1), Some(id(6))));
    cluster.wait(1);
    cluster.down.insert(6);
    assert_eq!(cluster.state().summary().moves[0].blocked.as_deref(), Some("node 6 is down"));
    cluster.wait(31);
    assert_eq!(cluster.assignment(FIRST).leaving, [id(6)]);
    cluster.wait(30);
    assert_eq!((cluster.node_state(1), cluster.running()), (NodeState::Removed, 0));
}

#[test]
fn drain_waits_only_for_own_node() {
    for (down, ends) in [(5, true), (4, false)] {
        let mut cluster = Cluster::new(5, 16);
        cluster.create("e", spec(Mode::Eventual, 3, 16));
        cluster.policy.evict_after = Duration::ZERO;
        cluster.down.insert(down);
        cluster.run(&Command::Drain(id(4)));
        cluster.wait(60);
        assert_eq!(cluster.count("e", 4), 0);
        assert_eq!(cluster.metadata.layout.partitions_on(id(4)).count() == 0, ends);
    }
}

#[test]
fn spare_replaces_dead_replica_before_draining_one() {
    let mut cluster = Cluster::new(6, 1);
    cluster.run(&Command::Remove(id(1)));
    cluster.run(&Command::Drain(id(2)));
    cluster.down.extend([1, 5, 6]);
    cluster.wait(5);
    assert_eq!(cluster.replicas(FIRST), [2, 3, 4]);
    assert!(cluster.state().summary().waiting_for.concat().contains("node 2 has replicas that no"));
}

#[test]
fn split_awaits_moves_and_parent_awaits_children() {
    let mut cluster = Cluster::new(3, 16);
    cluster.join();
    cluster.wait(1);
    cluster.run(&split(32));
    assert_eq!(cluster.sets("default").len(), 16);
    cluster.edit = Box::new(|node, partition, replica| {
        replica.rebuilding = partition.placement == 1 && node > 2;
    });
    cluster.wait(60);
    assert_eq!(cluster.sets("default").len(), 32);
    assert!(cluster.metadata.layout.placement(0).is_some());
    cluster.edit = Box::new(|_, _, _| {});
    cluster.settle();
    assert!(cluster.metadata.layout.placement(0).is_none());
}

#[test]
fn sharded_keyspace_splits_as_cluster_grows() {
    let mut cluster = Cluster::new(11, 16);
    for partitions in [16, 64] {
        cluster.join();
        cluster.settle();
        assert_eq!(cluster.sets("default").len(), partitions);
    }
}

#[test]
fn leaders_rebalance_only_on_sustained_heavy_load() {
    let mut cluster = Cluster::new(3, 16);
    let version = cluster.metadata.version();
    // Node 1 leads every third partition.
    let mut load = |hot, cold, seconds| {
        cluster.edit = Box::new(move |_, partition, replica| {
            replica.load = if partition.number % 3 == 0 { hot } else { cold }
        });
        cluster.wait(seconds);
        cluster.metadata.version() - version
    };
    assert_eq!(
        [load(10, 0, 60), load(1000, 0, 20), load(1100, 1000, 60), load(1000, 0, 20)],
        [0; 4]
    );
    assert_eq!([load(1000, 0, 20), load(1000, 0, 200)], [1; 2]);
    let hot = |node| cluster.sets("default").iter().step_by(3).filter(|set| set[0] == node).count();
    assert_eq!((cluster.spread(hot), cluster.copies), (0, 0));
}

#[test]
fn a_lagging_node_keeps_the_cluster_unsettled() {
    let mut state = Cluster::new(3, 1).state();
    Arc::make_mut(state.view.reports.get_mut(&id(2)).unwrap()).version -= 1;
    assert_eq!(state.summary().waiting_for, ["node 2 is applying the latest change"]);
}

#[test]
fn emptied_node_is_not_reported_as_reconfigured() {
    let mut state = Cluster::new(3, 1).state();
    Arc::make_mut(state.view.reports.get_mut(&id(2)).unwrap()).info.log_id += 100;
    assert_eq!(state.summary().waiting_for, ["node 2 has a new data directory"]);
}

#[test]
fn voter_awaiting_snapshot_excluded_from_quorum() {
    let mut cluster = Cluster::new(3, 1);
    cluster.edit = Box::new(|node, partition, replica| {
        replica.awaits_snapshot = node == 3 && partition == FIRST;
    });
    assert_eq!([2, 3].map(|node| cluster.state().can_stop(id(node)).is_ok()), [false, true]);
    assert_eq!(cluster.state().partition_health().unavailable, 0);
    cluster.down.insert(2);
    assert_eq!(cluster.state().partition_health().unavailable, 1);
}

#[test]
fn lost_replicas_cannot_shrink_quorum_before_demotion() {
    let mut cluster = Cluster::new(5, 1);
    cluster.create("wide", spec(Mode::Strong, 5, 1));
    cluster.settle();
    let wide = cluster.metadata.layout.keyspace_named("wide").unwrap().placement;
    let set = cluster.sets("wide").remove(0);
    cluster.edit = Box::new(move |node, partition, replica| {
        replica.awaits_snapshot = partition.placement == wide && node == set[2];
        replica.rebuilding = partition.placement == wide && set[3..].contains(&node);
    });
    assert_eq!(cluster.state().partition_health().unavailable, 1);
}

#[test]
fn stop_must_preserve_joint_and_metadata_quorums() {
    let mut cluster = Cluster::new(4, 1);
    assert_eq!(cluster.state().can_stop(id(2)), Ok(()));
    assert!(cluster.state().can_stop(id(9)).is_err());
    cluster.edit =
        Box::new(|node, partition, replica| replica.rebuilding = node == 1 && partition != FIRST);
    assert!(cluster.state().can_stop(id(2)).unwrap_err().contains("metadata group"));
    cluster.edit = Box::new(|node, _, replica| replica.rebuilding = node == 4);
    cluster.run(&Command::Drain(id(1)));
    cluster.wait(1);
    assert_eq!(
        [1, 2, 3, 4].map(|node| cluster.state().can_stop(id(node)).is_ok()),
        [true, false, false, true]
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_history_settles_once_enough_nodes_run(
        nodes in 1u32..7,
        history in proptest::collection::vec((0u8..18, 0u32..600, 0u32..3), 1..30),
    ) {
        let mut cluster = Cluster::new(nodes, 1);
        for (action, choice, pause) in history {
            act(&mut cluster, action, choice);
            cluster.wait(pause);
        }
        cluster.down.clear();
        // The nodes that a drain counted on may have died and been removed since.
        let sets = cluster.metadata.layout.assignments();
        let widest = sets.map(|(_, one)| one.current.len().max(one.next.len())).max().unwrap();
        let gone = [NodeState::Draining, NodeState::Removing, NodeState::Removed];
        let left = cluster.metadata.nodes.values().filter(|one| !gone.contains(&one.state)).count();
        for _ in left..widest {
            cluster.join();
        }
        cluster.settle();
        assert_eq!(cluster.replicas(PartitionId::METADATA).len() % 2, 1);
        assert!(cluster.metadata.successors.is_empty());
    }
}

fn act(cluster: &mut Cluster, action: u8, choice: u32) {
    let node = choice % cluster.nodes.len() as u32 + 1;
    let name = ["default", "strong", "eventual"][choice as usize % 3].to_owned();
    let mode = if name == "eventual" { Mode::Eventual } else { Mode::Strong };
    let replication = (choice % 5 + 1) as u8;
    let partitions = 1 << (choice % 4);
    let command = match action {
        0 => Command::Drain(id(node)),
        1 => Command::Undrain(id(node)),
        2 => Command::Remove(id(node)),
        3 => Command::Replace(id(node), None),
        4 => Command::CreateKeyspace(name, spec(mode, replication, partitions)),
        5 => Command::AlterKeyspace(
            name,
            KeyspaceSpec { replication: Some(replication), ..KeyspaceSpec::default() },
        ),
        6 => Command::SplitKeyspace(name, partitions * 2),
        7 => Command::DropKeyspace(name),
        8 => Command::Recover { keep: Vec::new() },
        9 => Command::Rebalance,
        10 => return drop(cluster.join()),
        11 => return cluster.down.extend([node]),
        12 => return cluster.down.clear(),
        13 => return cluster.wait(12),
        14 => return cluster.change_leader(),
        15 => return cluster.node(node).info.zone = (choice / 200).to_string(),
        16 => return cluster.node(node).info.weight = choice / 100 + 1,
        _ => return drop(cluster.propose(&cluster.view())),
    };
    if let Err(error) = cluster.attempt(&command) {
        assert!(!error.to_string().contains("invalid layout"), "{command:?}: {error}");
    }
}
