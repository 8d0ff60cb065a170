//! Sizes, balance and stability of placements.

use std::collections::BTreeMap;

use kvorum_core::PartitionId;
use proptest::prelude::{ProptestConfig, prop_assert, prop_assert_eq, proptest};

use super::*;

fn nodes(ids: impl IntoIterator<Item = u32>) -> Vec<NodeId> {
    ids.into_iter().filter_map(NodeId::new).collect()
}

fn spread<'a>(all: &[NodeId], held: impl Iterator<Item = &'a NodeId>) -> (usize, usize) {
    let mut counts: BTreeMap<NodeId, usize> = all.iter().map(|&node| (node, 0)).collect();
    for node in held {
        *counts.get_mut(node).unwrap() += 1;
    }
    (*counts.values().min().unwrap(), *counts.values().max().unwrap())
}

/// How many replicas are on a node that did not hold that partition before.
fn moved(before: &[Vec<NodeId>], after: &[Vec<NodeId>]) -> usize {
    let new = |(old, new): (&Vec<NodeId>, &Vec<NodeId>)| {
        new.iter().filter(|node| !old.contains(node)).count()
    };
    before.iter().zip(after).map(new).sum()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn complete_balanced_and_independent_of_node_order(
        ids in proptest::collection::btree_set(1u32..100_000, 1..24),
        replication in 1usize..6,
    ) {
        let all = nodes(ids);
        let replication = replication.min(all.len());
        let lists = place(&all, 256, replication);
        prop_assert_eq!(lists.len(), 256);
        for list in &lists {
            prop_assert_eq!(distinct(list).len(), replication);
        }
        let (least, most) = spread(&all, lists.iter().flatten());
        prop_assert!(most - least <= 1, "replicas: {least} to {most}");
        let (least, most) = spread(&all, lists.iter().filter_map(|list| list.first()));
        prop_assert!(most - least <= 2, "primaries: {least} to {most}");
        let reversed: Vec<NodeId> = all.into_iter().rev().collect();
        prop_assert_eq!(place(&reversed, 256, replication), lists);
    }

    #[test]
    fn adding_node_moves_at_most_twice_its_share(
        ids in proptest::collection::btree_set(1u32..100_000, 4..24),
        newcomer in 100_000u32..200_000,
        replication in 1usize..4,
    ) {
        let old = nodes(ids);
        let new: Vec<NodeId> = old.iter().copied().chain(NodeId::new(newcomer)).collect();
        let moved = moved(&place(&old, 1024, replication), &place(&new, 1024, replication));
        let share = 1024 * replication / new.len();
        prop_assert!(moved <= share * 2, "{moved} replicas moved; the new node's share is {share}");
    }
}

#[test]
fn partition_count_scales_with_node_count() {
    let nodes = [1, 3, 8, 9, 16, 17, 100, 128, 129, 100_000];
    assert_eq!(
        nodes.map(eventual_partitions),
        [256, 256, 256, 512, 512, 1024, 4096, 4096, 4096, 4096]
    );
}

#[test]
fn a_new_cluster_has_sensible_defaults() {
    let factor = |layout: &Layout| {
        let partition = PartitionId { placement: 0, number: 0 };
        (layout.replicas(partition).len(), layout.keyspaces().first().unwrap().write)
    };
    let layout = |count, replication| {
        let default_mode = Some(Mode::Eventual);
        let bootstrap_options =
            BootstrapOptions { replication, default_mode, ..BootstrapOptions::default() };
        initial_layout(&nodes(1..=count), &bootstrap_options)
    };
    assert_eq!(factor(&layout(1, None).unwrap()), (1, Consistency::Quorum));
    assert_eq!(factor(&layout(2, None).unwrap()), (2, Consistency::Quorum));
    let strong = initial_layout(&nodes(1..=2), &BootstrapOptions::default()).unwrap();
    assert_eq!(factor(&strong), (2, Consistency::Quorum));
    assert_eq!(factor(&layout(5, None).unwrap()), (3, Consistency::Quorum));
    assert_eq!(factor(&layout(5, Some(5)).unwrap()), (5, Consistency::Quorum));
    assert_eq!(layout(0, None), Err(PlacementError::NoNodes));
    assert_eq!(layout(3, Some(4)), Err(PlacementError::Replication { asked: 4, max: 3 }));
    assert_eq!(layout(9, Some(8)), Err(PlacementError::Replication { asked: 8, max: 7 }));
    assert_eq!(layout(3, Some(0)), Err(PlacementError::Replication { asked: 0, max: 3 }));
}

#[test]
fn initial_keyspaces_follow_default_mode_and_showcase() {
    let keyspaces = |default_mode, showcase| {
        let bootstrap_options =
            BootstrapOptions { default_mode, showcase, ..BootstrapOptions::default() };
        let layout = initial_layout(&nodes(1..=3), &bootstrap_options).unwrap();
        let keyspaces = layout.keyspaces().iter().map(|keyspace| {
            let partitions = layout.partitions(keyspace.id).count();
            (keyspace.name.clone(), keyspace.mode, keyspace.placement, partitions)
        });
        keyspaces.collect::<Vec<_>>()
    };
    let named =
        |name: &str, mode, placement, partitions| (name.to_owned(), mode, placement, partitions);
    let strong = named("default", Mode::Strong, 0, 1);
    assert_eq!(keyspaces(None, false), std::slice::from_ref(&strong));
    let eventual = named("eventual", Mode::Eventual, 1, 256);
    assert_eq!(keyspaces(Some(Mode::Strong), true), [strong, eventual]);
    let default = named("default", Mode::Eventual, 0, 256);
    let other = named("eventual", Mode::Eventual, 0, 256);
    assert_eq!(keyspaces(Some(Mode::Eventual), false), std::slice::from_ref(&default));
    assert_eq!(keyspaces(Some(Mode::Eventual), true), [default, other]);
}

#[test]
fn default_is_unsharded_at_every_size_unless_overridden() {
    let counts = |count, replication, default_partitions| {
        let options = BootstrapOptions {
            replication,
            default_partitions,
            default_mode: None,
            showcase: true,
        };
        let layout = initial_layout(&nodes(1..=count), &options)?;
        Ok([KeyspaceId::DEFAULT, EVENTUAL].map(|id| layout.partitions(id).count()))
    };
    for (nodes, replication, asked, expected) in [
        (1, None, None, 1),
        (2, None, None, 1),
        (3, None, None, 1),
        (5, Some(5), None, 1),
        (3, Some(2), None, 1),
        (4, None, None, 1),
        (6, None, None, 1),
        (5, None, Some(16), 16),
        (1, None, Some(256), 256),
    ] {
        assert_eq!(counts(nodes, replication, asked), Ok([expected, 256]), "{nodes} nodes");
    }
    for asked in [0, 3, 512] {
        assert_eq!(counts(3, None, Some(asked)), Err(PlacementError::Partitions(asked)));
    }
}

#[test]
fn a_placement_never_changes() {
    // Nodes of two releases may found a cluster together and must find the same lists.
    let lists = place(&nodes(1..=5), 256, 3);
    let text: String = lists.iter().flatten().map(ToString::to_string).collect();
    assert_eq!(xxh3_64(text.as_bytes()), 2_965_462_465_273_363_844, "{}", &text[..30]);
}
