//! The decisions of the cluster reconciler, from hand-made states.

use kvorum_client::{ClusterStatus, KeyspaceInfo, Member};
use serde_json::json;

use super::super::state::{Location, Pod};
use super::*;

pub fn spec(replicas: u32) -> Spec {
    let spec = json!({"replicas": replicas, "image": "kvorum", "storage": {"size": "1Gi"}});
    serde_json::from_value(spec).unwrap()
}

/// A settled cluster at revision `a`, with replication factor 3.
pub fn healthy(count: u32) -> State {
    let nodes = (1..=count).map(|id| {
        let mut member = Member::default();
        (member.id, member.state, member.up, member.max_feature_level) =
            (id, "active".into(), true, 1);
        let pod = Pod {
            machine: Some("m".into()),
            revision: "a".into(),
            running: true,
            ready: true,
            available: true,
            ..Pod::default()
        };
        Node {
            id,
            volume: Volume::Present,
            template: Some("a".into()),
            pod: Some(pod),
            member: Some(member),
            ..Node::default()
        }
    });
    let mut cluster = ClusterStatus::default();
    let mut keyspace = KeyspaceInfo::default();
    (cluster.settled, cluster.feature_level) = (true, 1);
    (keyspace.name, keyspace.replication_factor, keyspace.partitions) = ("default".into(), 3, 16);
    State {
        revision: "a".into(),
        nodes: nodes.collect(),
        highest: count,
        cluster: Some(cluster),
        keyspaces: vec![keyspace],
        ..State::default()
    }
}

pub fn node(state: &mut State, id: u32) -> &mut Node {
    state.nodes.iter_mut().find(|node| node.id == id).unwrap()
}

pub fn set_member(state: &mut State, id: u32, name: &str, vacant: bool) {
    let member = node(state, id).member.as_mut().unwrap();
    (member.state, member.vacant) = (name.into(), vacant);
}

fn crash(state: &mut State, id: u32) {
    node(state, id).member.as_mut().unwrap().up = false;
    let pod = node(state, id).pod.as_mut().unwrap();
    (pod.running, pod.ready, pod.available) = (false, false, false);
}

fn update(state: &mut State, id: u32) {
    let revision = state.revision.clone();
    node(state, id).pod.as_mut().unwrap().revision = revision.clone();
    node(state, id).template = Some(revision);
}

fn decide(spec: &Spec, state: &State) -> Step {
    let mut state = state.clone();
    if let Some(cluster) = &mut state.cluster {
        cluster.nodes = state.nodes.iter().filter_map(|node| node.member.clone()).collect();
    }
    next(spec, &state)
}

#[track_caller]
fn assert_waits(spec: &Spec, state: &State, text: &str) {
    let step = decide(spec, state);
    assert!(matches!(&step, Step::Wait(_, message) if message.contains(text)), "{step:?}");
}

#[test]
fn new_node_gets_unused_id_and_emptiest_zone() {
    let mut spec = spec(4);
    let mut state = healthy(3);
    spec.zones = vec!["x".into(), "y".into()];
    for (id, zone) in [(1, "x"), (2, "y"), (3, "x")] {
        node(&mut state, id).pinned_zone = Some(zone.into());
    }
    state.highest = 5;
    assert_eq!(decide(&spec, &state), Step::Add(6, Some("y".into())));
}

#[test]
fn scaling_and_restarts_require_metadata_quorum() {
    let mut state = healthy(4);
    (state.cluster, state.revision, state.check) = (None, "b".into(), Check::Passed);
    state.nodes.iter_mut().for_each(|node| node.member = None);
    for replicas in [3, 5] {
        assert!(matches!(decide(&spec(replicas), &state), Step::Wait("ClusterUnavailable", _)));
    }
}

#[test]
fn scale_in_removes_nodes_one_by_one() {
    let spec = spec(3);
    let mut state = healthy(5);
    assert_eq!(decide(&spec, &state), Step::Choose(5));
    node(&mut state, 5).leaving = true;
    assert_eq!(decide(&spec, &state), Step::Drain(5));
    set_member(&mut state, 5, "draining", false);
    assert_waits(&spec, &state, "draining node 5");
    assert!(state.needs_pod(&state.nodes[4]));
    set_member(&mut state, 5, "draining", true);
    assert_eq!(decide(&spec, &state), Step::Stop(5));
    assert!(!state.needs_pod(&state.nodes[4]));
    node(&mut state, 5).template = None;
    assert_waits(&spec, &state, "node 5 is stopping");
    node(&mut state, 5).pod.as_mut().unwrap().overdue = true;
    assert_eq!(decide(&spec, &state), Step::Remove(5));
    node(&mut state, 5).pod = None;
    assert_eq!(decide(&spec, &state), Step::Remove(5));
    set_member(&mut state, 5, "removed", true);
    assert_eq!(decide(&spec, &state), Step::Discard { node: 5, keep_volume: true });
    node(&mut state, 5).emptied = true;
    assert_eq!(decide(&spec, &state), Step::Discard { node: 5, keep_volume: false });
    state.nodes.pop();
    assert_eq!(decide(&spec, &state), Step::Choose(4));
}

#[test]
fn scale_in_waits_for_drains_and_down_nodes() {
    let mut state = healthy(5);
    set_member(&mut state, 1, "removing", false);
    assert_waits(&spec(3), &state, "the drain of node 1");
    let mut state = healthy(5);
    crash(&mut state, 1);
    assert_waits(&spec(3), &state, "waiting for node 1");
    set_member(&mut state, 1, "evicted", true);
    assert_eq!(decide(&spec(3), &state), Step::Choose(1));
}

#[test]
fn scale_in_is_reversible_until_removal_commits() {
    let mut state = healthy(4);
    node(&mut state, 4).leaving = true;
    set_member(&mut state, 4, "draining", false);
    assert_eq!(decide(&spec(4), &state), Step::Keep(4));
    state.keyspaces[0].replication_factor = 4;
    assert_eq!(decide(&spec(3), &state), Step::Keep(4));
    set_member(&mut state, 4, "removing", true);
    assert_eq!(decide(&spec(4), &state), Step::Add(5, None));
}

#[test]
fn replication_factor_limits_scale_in_only() {
    assert_eq!(decide(&spec(1), &healthy(4)), Step::Choose(4));
    assert_eq!(decide(&spec(1), &healthy(3)), Step::Done);
    assert!(scale_in_limit(&spec(1), &healthy(3)).unwrap().contains("factor 3"));
    assert_eq!(
        (decide(&spec(1), &healthy(1)), scale_in_limit(&spec(1), &healthy(1))),
        (Step::Done, None)
    );
}

#[test]
fn scale_in_preserves_zone_balance_and_region_factors() {
    let mut state = healthy(5);
    for (node, (region, zone)) in state.nodes.iter_mut().zip([
        ("eu", "a"),
        ("eu", "b"),
        ("us", "c"),
        ("us", "c"),
        ("eu", "d"),
    ]) {
        node.location = Some(Location { region: region.into(), zone: zone.into() });
    }
    assert_eq!(decide(&spec(4), &state), Step::Choose(4));
    state.keyspaces[0].regions.insert("us".into(), 2);
    assert_eq!(decide(&spec(4), &state), Step::Choose(5));
    state.keyspaces[0].regions.insert("eu".into(), 3);
    assert_eq!(decide(&spec(4), &state), Step::Done);
    assert!(scale_in_limit(&spec(4), &state).is_some());
}

#[test]
fn unjoined_node_leaves_first_without_drain() {
    let mut state = healthy(5);
    *node(&mut state, 4) = Node { id: 4, volume: Volume::Present, ..Node::default() };
    assert_eq!(decide(&spec(4), &state), Step::Choose(4));
    node(&mut state, 4).leaving = true;
    assert_eq!(decide(&spec(4), &state), Step::Discard { node: 4, keep_volume: false });
}

#[test]
fn externally_removed_node_keeps_volume() {
    let mut state = healthy(4);
    set_member(&mut state, 2, "removed", true);
    assert_eq!(decide(&spec(4), &state), Step::Discard { node: 2, keep_volume: true });
}

#[test]
fn failed_revision_check_touches_no_node() {
    let spec = spec(4);
    let mut state = healthy(3);
    state.revision = "b".into();
    crash(&mut state, 1);
    assert_eq!(decide(&spec, &state), Step::StartCheck(1));
    state.check = Check::Running;
    assert_waits(&spec, &state, "checking");
    state.check = Check::Failed("ErrImagePull".into());
    assert!(matches!(decide(&spec, &state), Step::Reject(_)));
}

#[test]
fn failed_node_stalls_upgrade_but_allows_rollback() {
    let spec = spec(5);
    let mut state = healthy(5);
    (state.revision, state.check) = ("b".into(), Check::Passed);
    assert_eq!(decide(&spec, &state), Step::Restart { node: 5, gated: true });
    update(&mut state, 5);
    assert_eq!(decide(&spec, &state), Step::EndCheck);
    state.check = Check::Absent;
    assert_eq!(decide(&spec, &state), Step::Restart { node: 4, gated: true });
    crash(&mut state, 5);
    assert_waits(&spec, &state, "waiting for node 5");
    set_member(&mut state, 5, "evicted", true);
    crash(&mut state, 2);
    assert_waits(&spec, &state, "waiting for node");
    state.revision = "a".into();
    assert_eq!(decide(&spec, &state), Step::Restart { node: 5, gated: false });
}

fn make_unready(state: &mut State, id: u32) {
    let pod = node(state, id).pod.as_mut().unwrap();
    (pod.ready, pod.available) = (false, false);
}

fn lose_quorum(state: &mut State) {
    state.cluster = None;
    state.keyspaces.clear();
    state.nodes.iter_mut().for_each(|node| node.member = None);
}

#[test]
fn unready_node_updates_first_if_stoppable() {
    let mut state = healthy(3);
    (state.revision, state.check) = ("b".into(), Check::Passed);
    make_unready(&mut state, 1);
    assert_eq!(decide(&spec(3), &state), Step::Restart { node: 1, gated: true });
    make_unready(&mut state, 2);
    assert_waits(&spec(3), &state, "unready node 2 now, delete its pod");
}

#[test]
fn leaving_node_skips_restart_but_counts_while_up() {
    let mut state = healthy(4);
    (state.revision, state.check) = ("b".into(), Check::Passed);
    set_member(&mut state, 4, "removing", false);
    assert_eq!(decide(&spec(3), &state), Step::Restart { node: 3, gated: true });
    update(&mut state, 4);
    state.check = Check::Absent;
    node(&mut state, 4).pod = Some(Pod { terminating: true, ..Pod::default() });
    assert_waits(&spec(3), &state, "waiting for node 4");
    node(&mut state, 4).member.as_mut().unwrap().up = false;
    assert_eq!(decide(&spec(3), &state), Step::Restart { node: 3, gated: true });
}

#[test]
fn unhealthy_revision_halts_rollout_at_first_node() {
    let mut state = healthy(5);
    state.revision = "b".into();
    update(&mut state, 5);
    crash(&mut state, 2);
    let mut cut_off = state.clone();
    node(&mut cut_off, 5).member.as_mut().unwrap().up = false;
    assert_waits(&spec(5), &cut_off, "waiting for node");
    make_unready(&mut state, 5);
    assert_waits(&spec(5), &state, "waiting for node");
    lose_quorum(&mut state);
    assert_waits(&spec(5), &state, "waiting for node");
}

#[test]
fn rollback_and_repair_work_without_quorum() {
    let mut state = healthy(3);
    make_unready(&mut state, 1);
    for id in [2, 3] {
        crash(&mut state, id);
        node(&mut state, id).template = Some("bad".into());
    }
    lose_quorum(&mut state);
    let mut rollback = state.clone();
    rollback.current_revision = Some("a".into());
    assert_eq!(decide(&spec(3), &rollback), Step::Restart { node: 2, gated: false });
    node(&mut state, 3).pod.as_mut().unwrap().failing = true;
    assert_eq!(decide(&spec(3), &state), Step::Restart { node: 3, gated: false });
}

#[test]
fn crashed_node_keeps_possibly_needed_volume() {
    let mut state = healthy(3);
    node(&mut state, 2).volume = Volume::Terminating;
    crash(&mut state, 2);
    let advice = "if the disk of node 2 is broken, delete its pod";
    let mut thin = state.clone();
    thin.keyspaces[0].replication_factor = 1;
    assert_waits(&spec(3), &thin, advice);
    make_unready(&mut state, 1);
    assert_waits(&spec(3), &state, advice);
    lose_quorum(&mut state);
    assert_waits(&spec(3), &state, advice);
    node(&mut state, 2).volume = Volume::Released;
    assert_eq!(decide(&spec(3), &state), Step::ReplaceVolume { node: 2, gated: false });
}

#[test]
fn condemned_volume_outlives_its_pod_while_it_may_be_needed() {
    let mut state = healthy(3);
    node(&mut state, 2).volume = Volume::Condemned;
    assert_eq!(decide(&spec(3), &state), Step::ReplaceVolume { node: 2, gated: true });
    node(&mut state, 2).pod = None;
    assert_eq!(decide(&spec(3), &state), Step::ReleaseVolume(2));
    let advice = "annotate its claim with kvorum.io/allow-deletion=true";
    let mut thin = state.clone();
    thin.keyspaces[0].replication_factor = 1;
    assert_waits(&spec(3), &thin, advice);
    make_unready(&mut state, 1);
    assert_waits(&spec(3), &state, advice);
    lose_quorum(&mut state);
    assert_waits(&spec(3), &state, advice);
}

#[test]
fn volume_on_dead_machine_reports_remedy() {
    let mut state = healthy(3);
    node(&mut state, 2).volume = Volume::Terminating;
    let problem = Some("delete its Node".into());
    node(&mut state, 2).pod = Some(Pod { terminating: true, problem, ..Pod::default() });
    assert_waits(&spec(3), &state, "delete its Node");
}

#[test]
fn lost_claim_is_kept_during_other_outage() {
    let mut state = healthy(5);
    node(&mut state, 1).volume = Volume::Lost;
    crash(&mut state, 2);
    assert_waits(&spec(5), &state, "restore the volume of node 1, or delete its claim");
}

#[test]
fn a_refused_stop_holds_up_no_scale_out() {
    let mut state = healthy(3);
    node(&mut state, 1).volume = Volume::Terminating;
    state.refusals.insert(1, "level all".into());
    assert_waits(&spec(3), &state, "level all; to accept the outage, delete its pod");
    assert_eq!(decide(&spec(4), &state), Step::Add(4, None));
}

#[test]
fn only_unbound_claims_follow_class_and_zones() {
    let mut spec = spec(3);
    let mut state = healthy(3);
    node(&mut state, 1).class = Some("typo".into());
    node(&mut state, 2).pinned_zone = Some("x".into());
    assert_eq!(decide(&spec, &state), Step::Done);
    node(&mut state, 2).unbound = true;
    assert_eq!(decide(&spec, &state), Step::RecreateClaim(2));
    spec.zones = vec!["x".into()];
    assert_eq!(decide(&spec, &state), Step::Done);
    node(&mut state, 1).unbound = true;
    assert_eq!(decide(&spec, &state), Step::RecreateClaim(1));
}

#[test]
fn oversized_bootstrap_reports_remedy() {
    let mut state = healthy(5);
    lose_quorum(&mut state);
    state.bootstrap = Some(5);
    assert_waits(&spec(3), &state, "began with 5 nodes");
}

#[test]
fn volume_replacement_is_gated_for_serving_node() {
    let mut state = healthy(3);
    node(&mut state, 1).volume = Volume::Terminating;
    assert_eq!(decide(&spec(3), &state), Step::ReplaceVolume { node: 1, gated: true });
    node(&mut state, 2).volume = Volume::Terminating;
    crash(&mut state, 2);
    assert_eq!(decide(&spec(3), &state), Step::ReplaceVolume { node: 2, gated: false });
    let mut state = healthy(3);
    node(&mut state, 1).volume = Volume::Lost;
    assert_eq!(decide(&spec(3), &state), Step::ReleaseVolume(1));
}

#[test]
fn second_volume_replacement_waits_for_first_pod() {
    let mut state = healthy(3);
    node(&mut state, 1).volume = Volume::Terminating;
    node(&mut state, 2).volume = Volume::Terminating;
    node(&mut state, 1).pod = Some(Pod { terminating: true, ..Pod::default() });
    assert!(matches!(decide(&spec(3), &state), Step::Wait("ReplacingVolume", _)));
}

#[test]
fn lost_volume_does_not_block_rollback() {
    let mut state = healthy(3);
    node(&mut state, 1).volume = Volume::Lost;
    node(&mut state, 3).template = Some("bad".into());
    crash(&mut state, 3);
    assert_eq!(decide(&spec(3), &state), Step::Restart { node: 3, gated: false });
}

#[test]
fn feature_level_and_partitions_rise_on_request() {
    let mut spec = spec(3);
    let mut state = healthy(3);
    state.nodes.iter_mut().for_each(|node| node.member.as_mut().unwrap().max_feature_level = 2);
    spec.partitions = Some(8);
    assert_eq!(decide(&spec, &state), Step::Done);
    spec.feature_level = FeatureLevel::Raise;
    assert_eq!(decide(&spec, &state), Step::RaiseFeatureLevel);
    spec.partitions = Some(32);
    assert_eq!(decide(&spec, &state), Step::Split(32));
}
