//! Placement by region, leader regions, and what a cut-off region may rely on.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_control::{Command, KeyspaceSpec, LOCAL_LEASE, Metadata, NodeReport, NodeState};
use kvorum_core::{Consistency, Mode, PartitionId};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::cluster::{Cluster, id};

const NAMES: [&str; 3] = ["eu", "us", "ap"];

/// Nodes 1, 4, 7… are in eu, 2, 5, 8… in us, and the others in ap.
fn region(node: u32) -> &'static str {
    NAMES[(node as usize - 1) % 3]
}

fn label(cluster: &mut Cluster, node: u32) {
    let info = &mut cluster.node(node).info;
    info.region = region(node).into();
}

fn three_regions(nodes: u32) -> Cluster {
    let mut cluster = Cluster::new(nodes, 16);
    (1..=nodes).for_each(|node| label(&mut cluster, node));
    cluster.settle();
    cluster
}

fn pinned(mode: Mode, regions: &[(&str, u8)]) -> KeyspaceSpec {
    KeyspaceSpec {
        mode: Some(mode),
        partitions: Some(16),
        regions: Some(regions.iter().map(|&(name, count)| (name.into(), count)).collect()),
        ..KeyspaceSpec::default()
    }
}

fn led_from(region: &str) -> KeyspaceSpec {
    KeyspaceSpec { leader_region: Some(Some(region.into())), ..KeyspaceSpec::default() }
}

fn alter(name: &str, spec: KeyspaceSpec) -> Command {
    Command::AlterKeyspace(name.into(), spec)
}

fn counts(set: &[u32]) -> [usize; 3] {
    NAMES.map(|name| set.iter().filter(|&&node| region(node) == name).count())
}

/// The replicas on a node, including those that are leaving.
fn hosted(cluster: &Cluster, name: &str, node: u32) -> usize {
    let layout = &cluster.metadata.layout;
    let placement = layout.keyspace_named(name).unwrap().placement;
    layout.partitions_on(id(node)).filter(|one| one.placement == placement).count()
}

#[track_caller]
fn assert_counts(cluster: &Cluster, name: &str, expected: [usize; 3]) {
    for set in cluster.sets(name) {
        assert_eq!(counts(&set), expected, "{set:?}");
    }
}

#[test]
fn replicas_and_voters_spread_over_regions_by_default() {
    let cluster = three_regions(9);
    assert_counts(&cluster, "default", [1, 1, 1]);
    assert!(cluster.spread(|node| cluster.count("default", node)) <= 1);
    let voters = counts(&cluster.replicas(PartitionId::METADATA));
    assert_eq!((voters.iter().sum::<usize>(), voters.iter().max()), (5, Some(&2)));
}

#[test]
fn rolling_labelling_of_one_region_moves_nothing() {
    let mut cluster = Cluster::new(6, 16);
    for node in 1..=6 {
        cluster.node(node).info.region = "eu".into();
        cluster.settle();
    }
    assert_eq!(cluster.copies, 0);
}

#[test]
fn regional_metadata_and_reports_survive_their_encoding() {
    let mut cluster = three_regions(6);
    cluster.create("orders", KeyspaceSpec { partitions: Some(1), ..led_from("us") });
    cluster.create("carts", pinned(Mode::Eventual, &[("eu", 2)]));
    let encoded = cluster.metadata.encode();
    assert_eq!(Metadata::decode(encoded.clone()).unwrap(), *cluster.metadata);
    assert!((0..encoded.len()).all(|at| Metadata::decode(encoded.slice(..at)).is_err()));

    let report = &cluster.view().reports[&id(1)];
    let encoded = report.encode();
    assert_eq!(NodeReport::decode(encoded).unwrap(), **report);
}

#[test]
fn regional_factors_hold_through_alter_and_split() {
    let mut cluster = three_regions(12);
    cluster.create("carts", pinned(Mode::Eventual, &[("eu", 3), ("us", 3), ("ap", 3)]));
    assert_counts(&cluster, "carts", [3, 3, 3]);
    assert!(cluster.spread(|node| cluster.count("carts", node)) <= 1);

    cluster.run(&alter("carts", pinned(Mode::Eventual, &[("eu", 1), ("ap", 4)])));
    cluster.run(&Command::SplitKeyspace("carts".into(), 32));
    cluster.settle();
    assert_counts(&cluster, "carts", [1, 0, 4]);

    let spread = KeyspaceSpec { regions: Some(BTreeMap::new()), ..KeyspaceSpec::default() };
    cluster.run(&alter("carts", KeyspaceSpec { replication: Some(3), ..spread }));
    cluster.settle();
    assert_counts(&cluster, "carts", [1, 1, 1]);
}

#[test]
fn leaders_are_preferred_evenly_within_their_region() {
    let mut cluster = three_regions(9);
    let wide = pinned(Mode::Strong, &[("eu", 2), ("us", 2), ("ap", 1)]);
    cluster.create("orders", KeyspaceSpec { leader_region: Some(Some("eu".into())), ..wide });
    for (keyspace, home) in [("orders", "eu"), ("orders", "us"), ("default", "ap")] {
        cluster.run(&alter(keyspace, led_from(home)));
        cluster.settle();
        let mut led = BTreeMap::<u32, usize>::new();
        cluster.sets(keyspace).iter().for_each(|set| *led.entry(set[0]).or_default() += 1);
        assert!(led.keys().all(|&node| region(node) == home), "{led:?}");
        assert!(led.len() == 3 && led.values().all(|count| (5..=6).contains(count)), "{led:?}");
    }
    // The leader region gets a replica even where there are more regions than replicas.
    cluster.create("single", KeyspaceSpec { replication: Some(1), ..led_from("us") });
    assert_counts(&cluster, "single", [0, 1, 0]);
}

#[test]
fn impossible_regions_are_refused_with_the_reason() {
    let mut cluster = three_regions(9);
    cluster.create("carts", pinned(Mode::Eventual, &[("eu", 3), ("us", 2)]));
    let create = |spec| Command::CreateKeyspace("new".into(), spec);
    let strong = |regions| pinned(Mode::Strong, regions);
    let factor = KeyspaceSpec { replication: Some(3), ..KeyspaceSpec::default() };
    let local = KeyspaceSpec { read: Some(Consistency::LocalOne), ..KeyspaceSpec::default() };
    for (command, reason) in [
        (create(strong(&[("mars", 1)])), "the regions are ap, eu, us"),
        (create(strong(&[("", 1)])), "has no active node"),
        (create(strong(&[("eu", 4)])), "has 3 active nodes, too few for 4"),
        (create(strong(&[("eu", 3), ("us", 0)])), "at least one replica"),
        (create(strong(&[("eu", 200), ("us", 200)])), "at most 15"),
        (
            create(KeyspaceSpec { regions: strong(&[("eu", 3)]).regions, ..led_from("us") }),
            "one of",
        ),
        (create(led_from("mars")), "has no active node"),
        (create(local), "not local_one"),
        (alter("carts", led_from("eu")), "has no leaders"),
        (alter("carts", factor), "the sum over the regions, 5, not 3"),
        (Command::CreateKeyspace("carts".into(), pinned(Mode::Eventual, &[("eu", 1)])), "exists"),
        (Command::Drain(id(1)), "region eu has 2 active nodes"),
    ] {
        cluster.refuses(&command, reason);
    }
    cluster.run(&Command::Drain(id(2)));
    cluster.settle();
    assert_counts(&cluster, "carts", [3, 2, 0]);
}

#[test]
fn empty_dead_node_kept_for_regional_drain() {
    let mut cluster = three_regions(6);
    let regions = [("eu", 1), ("us", 1), ("ap", 1)];
    cluster.create("carts", KeyspaceSpec { partitions: Some(1), ..pinned(Mode::Strong, &regions) });
    cluster.settle();
    let [holder, spare] = if cluster.count("carts", 1) == 1 { [1, 4] } else { [4, 1] };
    cluster.run(&Command::Drain(id(holder)));
    cluster.down.insert(spare);
    cluster.refuses(&Command::Remove(id(spare)), "region eu");
}

#[test]
fn eviction_stays_regional_and_spares_local_majority() {
    let mut cluster = three_regions(12);
    cluster.create("carts", pinned(Mode::Eventual, &[("eu", 3), ("us", 3), ("ap", 3)]));
    for down in [&[1, 4, 7, 10][..], &[1, 4]] {
        cluster.down = down.iter().copied().collect();
        cluster.wait(120);
        assert!(down.iter().all(|&node| cluster.node_state(node) == NodeState::Active));
        assert!(down.iter().all(|&node| cluster.count("carts", node) == 12));
    }
    cluster.down = [1].into();
    cluster.wait(12);
    cluster.settle();
    assert_eq!((cluster.node_state(1), cluster.count("carts", 1)), (NodeState::Evicted, 0));
    assert_counts(&cluster, "carts", [3, 3, 3]);
}

#[test]
fn isolated_region_keeps_replicas_until_nodes_removed() {
    let mut cluster = three_regions(12);
    cluster.create("carts", pinned(Mode::Eventual, &[("eu", 3), ("us", 3), ("ap", 3)]));
    cluster.down = [3, 6, 9, 12].into();
    cluster.run(&alter("carts", pinned(Mode::Eventual, &[("eu", 3), ("us", 3)])));
    cluster.wait(120);
    assert_counts(&cluster, "carts", [3, 3, 3]);
    let moves = cluster.state().summary().moves;
    assert!(moves.iter().all(|one| one.blocked.is_some()) && !moves.is_empty(), "{moves:?}");

    for node in [3, 6, 9, 12] {
        cluster.run(&Command::Remove(id(node)));
    }
    cluster.settle();
    assert_counts(&cluster, "carts", [3, 3, 0]);
}

#[test]
fn interrupted_move_waits_for_isolated_region() {
    for seconds in 1..=5 {
        let mut cluster = three_regions(9);
        cluster.create("carts", pinned(Mode::Eventual, &[("eu", 3), ("us", 3), ("ap", 3)]));
        cluster.run(&alter("carts", pinned(Mode::Eventual, &[("eu", 3), ("us", 3)])));
        cluster.wait(seconds);
        let before = hosted(&cluster, "carts", 3);
        assert!(before > 0);
        cluster.down = [3, 6, 9].into();
        cluster.wait(120);
        assert_eq!(hosted(&cluster, "carts", 3), before, "cut after {seconds} s");
        cluster.down.clear();
        cluster.settle();
        assert_eq!(hosted(&cluster, "carts", 3), 0);
    }
}

#[test]
fn replacing_sole_regional_replica_awaits_lease_expiry() {
    let mut cluster = three_regions(6);
    cluster.create("carts", pinned(Mode::Eventual, &[("eu", 1), ("us", 1), ("ap", 1)]));
    cluster.run(&Command::Remove(id(1)));
    cluster.down = [1].into();
    let step = |cluster: &mut Cluster, reached_by: Option<u32>| {
        let mut view = cluster.view();
        if let Some(report) = reached_by.and_then(|node| view.reports.get_mut(&id(node))) {
            Arc::make_mut(report).unreachable.clear();
        }
        if let Some(next) = cluster.propose(&view) {
            cluster.metadata = Arc::new(next);
        }
    };
    let replicas = cluster.count("carts", 1);
    assert!(replicas > 0);

    // Node 4 renews the lease, although the leader does not reach node 1.
    (0..60).for_each(|_| step(&mut cluster, Some(4)));
    assert_eq!(cluster.count("carts", 1), replicas);
    (0..LOCAL_LEASE.as_secs()).for_each(|_| step(&mut cluster, None));
    assert_eq!(cluster.count("carts", 1), replicas);
    cluster.settle();
    assert_eq!(cluster.count("carts", 1), 0);
}

#[test]
fn returning_node_restarts_lease_wait() {
    let mut cluster = three_regions(9);
    cluster.create("carts", pinned(Mode::Eventual, &[("eu", 1), ("us", 1), ("ap", 1)]));
    cluster.run(&Command::Remove(id(1)));
    // The moves wait for the second replica of their fence.
    let outside: Vec<u32> = cluster
        .sets("carts")
        .into_iter()
        .filter(|set| set.contains(&1))
        .map(|set| set.into_iter().find(|node| region(*node) == "us").unwrap())
        .collect();
    cluster.down = [1, outside[0]].into();
    cluster.wait(8);
    let shared = |cluster: &Cluster| {
        cluster
            .sets("carts")
            .iter()
            .filter(|set| set.contains(&1) && set.contains(&outside[0]))
            .count()
    };
    let before = shared(&cluster);
    assert!(before > 0);

    cluster.down = [1].into();
    cluster.wait(u32::try_from(LOCAL_LEASE.as_secs()).unwrap());
    assert_eq!(shared(&cluster), before);
    cluster.settle();
    assert_eq!(cluster.count("carts", 1), 0);
}

#[test]
fn node_unknown_to_isolated_region_replaces_no_replica() {
    let mut cluster = three_regions(4);
    cluster.create("carts", pinned(Mode::Eventual, &[("eu", 1), ("us", 1), ("ap", 1)]));
    cluster.down = [1].into();
    cluster.node(4).never_met = vec![id(1)];
    cluster.wait(120);
    assert_eq!(cluster.node_state(1), NodeState::Active);

    cluster.node(4).never_met.clear();
    cluster.wait(2);
    assert_eq!(cluster.node_state(1), NodeState::Evicted);
}

#[test]
fn a_local_default_without_regions_is_warned_of() {
    let mut cluster = three_regions(9);
    for (name, regions, warned) in [("spread", &[][..], true), ("pinned", &[("eu", 3)], false)] {
        let write = Some(Consistency::LocalQuorum);
        let spec = KeyspaceSpec { write, ..pinned(Mode::Eventual, regions) };
        let notes = cluster.run(&Command::CreateKeyspace(name.into(), spec)).notes;
        assert_eq!(notes.iter().any(|note| note.contains("without --regions")), warned);
    }
}

#[test]
fn a_stop_must_leave_the_local_quorum() {
    let mut cluster = three_regions(9);
    cluster.create("carts", pinned(Mode::Eventual, &[("eu", 3), ("us", 3), ("ap", 3)]));
    assert_eq!(cluster.state().can_stop(id(4)), Ok(()));
    cluster.down = [1].into();
    let reason = cluster.state().can_stop(id(4)).unwrap_err();
    assert!(reason.contains("1 healthy replica in region eu; its local quorum is 2"), "{reason}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_factors_met_with_maximal_zone_spread(
        zones in prop::collection::vec(0..3u8, 12),
        steps in prop::collection::vec([0..=4u8, 0..=4u8, 1..=4u8], 1..4),
        strong in any::<bool>(),
    ) {
        let mut cluster = three_regions(12);
        for (node, zone) in (1..).zip(&zones) {
            cluster.node(node).info.zone = zone.to_string();
        }
        let mode = if strong { Mode::Strong } else { Mode::Eventual };
        cluster.create("data", pinned(mode, &[("eu", 1)]));
        for factors in steps {
            let listed = NAMES.into_iter().zip(factors).filter(|(_, count)| *count > 0);
            cluster.run(&alter("data", pinned(mode, &listed.collect::<Vec<_>>())));
            cluster.settle();
            assert_counts(&cluster, "data", factors.map(usize::from));
            let per_zone = |nodes: &[u32], name| {
                let inside = || nodes.iter().filter(|&&node| region(node) == name);
                [0, 1, 2].map(|zone| inside().filter(|&&n| zones[n as usize - 1] == zone).count())
            };
            for (name, factor) in NAMES.into_iter().zip(factors) {
                let sizes = per_zone(&(1..=12).collect::<Vec<_>>(), name);
                let places = |limit| sizes.iter().map(|size| *size.min(&limit)).sum::<usize>();
                let limit = (0..).find(|&limit| places(limit) >= factor.into()).unwrap();
                for set in cluster.sets("data") {
                    prop_assert!(per_zone(&set, name).iter().all(|count| *count <= limit));
                }
            }
        }
    }
}
