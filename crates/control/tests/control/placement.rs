//! Balance, zones, weights and the number of copies.

use std::collections::BTreeSet;

use kvorum_control::{Command, KeyspaceSpec};
use kvorum_core::{Mode, PartitionId};
use proptest::prelude::{ProptestConfig, proptest};
use proptest::test_runner::RngSeed;

use crate::cluster::{Cluster, FIRST, id, spec};

#[test]
fn new_cluster_stays_idle_without_moves() {
    for nodes in 1..=9 {
        let mut cluster = Cluster::new(nodes, 16);
        cluster.wait(60);
        assert_eq!((cluster.copies, cluster.metadata.version()), (0, 2));
        assert_ne!(cluster.metadata.cluster_id, 0);
    }
}

#[test]
fn joins_and_drains_balance_with_near_minimal_moves() {
    for (nodes, partitions) in
        [(3, 16), (3, 32), (3, 256), (4, 16), (5, 32), (6, 64), (9, 64), (20, 128)]
    {
        for (pause, bytes) in [(0, 1), (1, 1 << 30), (5, 1)] {
            let mut cluster = Cluster::new(nodes, partitions);
            cluster.edit = Box::new(move |_, _, replica| replica.bytes = bytes);
            let check = |cluster: &mut Cluster, minimum: usize| {
                cluster.settle();
                let case = format!("{nodes} nodes, {partitions} partitions, pause {pause}");
                let copies = std::mem::take(&mut cluster.copies);
                assert!(copies * 10 <= minimum * 13, "{case}: {copies} copies for {minimum}");
                assert!(cluster.spread(|node| cluster.count("default", node)) <= 1, "{case}");
                let led =
                    |node| cluster.sets("default").iter().filter(|set| set[0] == node).count();
                assert!(cluster.spread(led) <= 1, "{case}");
            };
            cluster.join();
            cluster.wait(pause);
            cluster.join();
            check(&mut cluster, (partitions * 3 / (nodes + 2) * 2) as usize);
            let held = cluster.count("default", 1);
            cluster.run(&Command::Drain(id(1)));
            check(&mut cluster, held);
            assert_eq!(cluster.metadata.layout.partitions_on(id(1)).count(), 0);
        }
    }
}

#[test]
fn the_totals_of_all_keyspaces_are_even() {
    let mut cluster = Cluster::new(3, 16);
    cluster.create("a", spec(Mode::Eventual, 3, 256));
    cluster.create("b", spec(Mode::Strong, 3, 16));
    for _ in 0..4 {
        cluster.join();
        cluster.settle();
        assert!(
            cluster.spread(|node| ["default", "a", "b"]
                .map(|name| cluster.count(name, node))
                .iter()
                .sum())
                <= 1
        );
    }
}

#[test]
fn unsharded_keyspaces_spread_on_create_join_and_rebalance() {
    let mut cluster = Cluster::new(5, 1);
    let spread = |cluster: &Cluster| {
        let keyspaces = cluster.metadata.layout.keyspaces();
        cluster.spread(|node| keyspaces.iter().map(|one| cluster.count(&one.name, node)).sum())
    };
    for number in 1..10 {
        cluster.run(&Command::CreateDatabase(number));
        assert!(spread(&cluster) <= 1);
    }
    let advice = "`kvorum keyspace split default --partitions 16`";
    assert!(cluster.join().notes[0].contains(advice));
    cluster.settle();
    assert!(cluster.state().summary().advice[0].contains(advice));
    assert_eq!((cluster.copies, spread(&cluster)), (4, 2));
    cluster.run(&Command::Rebalance);
    cluster.settle();
    assert_eq!((cluster.copies, spread(&cluster)), (5, 0));
}

#[test]
fn joins_leave_a_sole_unsharded_keyspace_alone() {
    let mut cluster = Cluster::new(3, 1);
    for _ in 0..3 {
        cluster.join();
        cluster.settle();
    }
    assert_eq!([1, 2, 3].map(|node| cluster.count("default", node)), [1; 3]);
}

#[test]
fn moves_respect_free_disk_space() {
    let mut cluster = Cluster::new(3, 16);
    cluster.join();
    cluster.node(4).free_bytes = 5000;
    assert_eq!(cluster.run(&Command::Rebalance).moves.len(), 4);
    cluster.refuses(&Command::Drain(id(1)), "disk space");
}

#[test]
fn unreachable_node_gives_retryable_error_naming_it() {
    let mut cluster = Cluster::new(4, 16);
    let widen = KeyspaceSpec { replication: Some(4), ..KeyspaceSpec::default() };
    let widen = Command::AlterKeyspace("default".into(), widen);
    for command in [Command::Remove(id(1)), Command::Drain(id(1)), widen] {
        cluster.down.insert(4);
        let error = cluster.attempt(&command).map(|plan| plan.notes).unwrap_err();
        assert_eq!(error.code(), "NOTSERVING");
        assert!(error.to_string().contains("node 4 is unreachable"), "{error}");
    }
    cluster.down.clear();
    cluster.run(&Command::Remove(id(1)));
}

#[test]
fn successor_inherits_exactly_replaced_nodes_replicas() {
    let mut cluster = Cluster::new(6, 1);
    cluster.run(&Command::Replace(id(2), Some(id(5))));
    cluster.settle();
    assert_eq!(cluster.replicas(FIRST), [1, 3, 5]);

    let mut cluster = Cluster::new(5, 32);
    let held = cluster.count("default", 2);
    cluster.down.insert(2);
    cluster.join();
    cluster.run(&Command::Replace(id(2), None));
    cluster.settle();
    assert_eq!((cluster.copies, cluster.count("default", 6)), (held, held));
}

#[test]
fn fifty_nodes_heal_and_reuse_lost_zone() {
    let mut cluster = Cluster::new(50, 256);
    for node in 1..=50 {
        cluster.node(node).info.zone = (node % 3).to_string();
    }
    for lost in [None, Some(1), None] {
        cluster.down = (1..=50).filter(|node| Some(node % 3) == lost).collect();
        cluster.settle();
        let voters = cluster.replicas(PartitionId::METADATA);
        assert_eq!(voters.len(), 5);
        for set in cluster.sets("default").iter().chain([&voters]) {
            let zones: BTreeSet<u32> = set.iter().map(|node| node % 3).collect();
            assert!(zones.into_iter().eq((0..3).filter(|zone| Some(*zone) != lost)));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn nodes_within_one_replica_of_weighted_share(
        nodes in proptest::collection::vec((0u32..6, 1u32..6), 4..14),
    ) {
        let mut cluster = Cluster::new(nodes.len() as u32, 64);
        // The first three nodes ensure three zones.
        let zone = |node: u32| if node <= 3 { node } else { nodes[node as usize - 1].0 };
        let mut zone_weights = [0.0; 6];
        for (node, &(_, weight)) in (1..).zip(&nodes) {
            cluster.node(node).info.zone = zone(node).to_string();
            cluster.node(node).info.weight = weight;
            zone_weights[zone(node) as usize] += f64::from(weight);
        }
        cluster.settle();
        cluster.create("new", spec(Mode::Eventual, 3, 64));
        assert!(cluster.metadata.targets.is_empty());
        // A zone holds at most one replica of each partition; the others divide the rest.
        let mut sorted = zone_weights;
        sorted.sort_by(|one, other| other.total_cmp(one));
        let levels = (0..3).map(|full| (3 - full) as f64 / sorted[full..].iter().sum::<f64>());
        let level = levels.fold(0.0, f64::max);
        for name in ["default", "new"] {
            for set in cluster.sets(name) {
                assert_eq!(set.into_iter().map(zone).collect::<BTreeSet<_>>().len(), 3);
            }
            for (node, &(_, weight)) in (1..).zip(&nodes) {
                let level = level.min(1.0 / zone_weights[zone(node) as usize]);
                let count = cluster.count(name, node);
                let share = 64.0 * level * f64::from(weight);
                assert!((count as f64 - share).abs() < 1.001, "node {node}: {count} for {share}");
            }
        }
    }
}
