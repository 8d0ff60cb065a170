//! Moves, recoveries and splits, stage by stage. Unless a test says otherwise, n4 replaces n3.

use std::time::Duration;

use kvorum_core::Consistency::{self, One, Quorum};
use kvorum_core::layout::MoveStage::{CatchUp, Cleanup, Fenced, Joint, Stable, Swap};
use kvorum_core::layout::{Assignment, MoveStage};
use kvorum_core::{
    Error, Hlc, KeyspaceId, NodeId, Op, Outcome, PartitionId, Reply, Slot, Store, mirror,
};

use super::world::{PARTITION, World, delete, get, id, put, scan};
use crate::Group;
use crate::leaderless::{Limits, Mutation, teardown};

/// Returns whether its guarantee held.
type Scenario = fn(&mut World) -> bool;

const PROOFS: [(Mutation, Scenario); 6] = [
    (Mutation::NoJointFence, a_stale_write_is_not_lost),
    (Mutation::NoSwapFence, a_stale_scan_is_refused),
    (Mutation::NoJointQuorum, a_write_after_the_catch_up_is_not_lost),
    (Mutation::CatchUpFromOneSource, the_target_has_what_one_source_missed),
    (Mutation::SkipHandOver, a_write_at_one_is_handed_over),
    (Mutation::CollectAcrossEpochs, a_stale_proposer_purges_nothing),
];
/// These need regions. `regions` catches the last two, and the simulator's scenarios the others.
const REGIONAL: [Mutation; 6] = [
    Mutation::LocalLevelsAreGlobal,
    Mutation::CountRemoteReplicas,
    Mutation::RebuildIgnoresRegion,
    Mutation::CatchUpIgnoresRegion,
    Mutation::RestampAllAfterMajority,
    Mutation::ServeDroppedRegion,
];
const ALL: [usize; 4] = [1, 2, 3, 4];

/// The mutations that show without a move and without regions.
pub(super) fn other_mutations() -> impl Iterator<Item = Mutation> {
    let plain = Mutation::ALL.into_iter().filter(|mutation| !REGIONAL.contains(mutation));
    plain.filter(|mutation| PROOFS.iter().all(|(one, _)| one != mutation))
}

#[test]
fn each_guarantee_holds_and_fails_without_its_rule() {
    for (mutation, scenario) in PROOFS {
        assert!(scenario(&mut cluster(None)), "the scenario of {mutation:?} fails");
        assert!(!scenario(&mut cluster(Some(mutation))), "{mutation:?} goes unnoticed");
    }
}

fn a_stale_write_is_not_lost(world: &mut World) -> bool {
    adopt(world, &[1, 2, 4], CatchUp);
    a_write_on_n1_and_n3_is_refused_or_found(world)
}

fn a_write_after_the_catch_up_is_not_lost(world: &mut World) -> bool {
    adopt(world, &ALL, CatchUp);
    a_write_on_n1_and_n3_is_refused_or_found(world)
}

fn a_write_on_n1_and_n3_is_refused_or_found(world: &mut World) -> bool {
    let written = ask(world, &[3, 1], put("a", "1"), Quorum);
    world.crash(id(3));
    adopt(world, &[1, 2, 4], Cleanup);
    written.is_err() || finds(world, &[2, 4], "a")
}

fn a_stale_scan_is_refused(world: &mut World) -> bool {
    adopt(world, &ALL, CatchUp);
    adopt(world, &[1, 2, 4], Fenced);
    adopt(world, &[1, 4], Cleanup);
    ask(world, &[1, 4], put("a", "1"), Quorum).unwrap();
    ask(world, &[3, 2], scan(), Quorum) == Err(Error::StaleLayout)
}

fn the_target_has_what_one_source_missed(world: &mut World) -> bool {
    ask(world, &[1, 2], put("a", "1"), Quorum).unwrap();
    adopt(world, &ALL, CatchUp);
    holds(world, 4, "a")
}

fn a_write_at_one_is_handed_over(world: &mut World) -> bool {
    ask(world, &[3], put("a", "1"), One).unwrap();
    world.crash(id(3));
    adopt(world, &[1, 2, 4], CatchUp);
    adopt(world, &[1, 2, 4], Cleanup);
    let waits = !is_done(world, 4, Cleanup);
    world.start(id(3));
    adopt(world, &[3], Cleanup);
    waits && is_done(world, 4, Cleanup) && finds(world, &[2, 4], "a")
}

fn a_stale_proposer_purges_nothing(world: &mut World) -> bool {
    ask(world, &ALL, delete("a"), Quorum).unwrap();
    adopt(world, &[2, 3, 4], CatchUp);
    collect(world, &[1, 2, 3]);
    holds(world, 2, "a")
}

#[test]
fn values_transfer_once_despite_target_crash() {
    let world = &mut cluster(None);
    for n in 0..1500 {
        world.request(id(1), put(&format!("{{{}}}{n}", n % 2), "moved"), Quorum, None);
        world.settle();
    }
    world.trace.clear();
    let sent = |world: &World| world.trace.concat().matches("=moved").count();
    for node in ALL {
        world.assign(id(node), &stage(CatchUp));
    }
    while sent(world) == 0 {
        run(world, 1);
    }
    assert!(!is_done(world, 4, CatchUp));
    world.crash(id(4));
    world.start(id(4));
    run(world, 100);
    adopt(world, &ALL, Cleanup);
    assert!(ALL.iter().all(|node| is_done(world, *node, Cleanup)));
    assert_eq!((world.shown(id(4), Hlc(0)).len(), sent(world)), (1500, 1500));
}

#[test]
fn source_parks_a_fetch_of_cold_values() {
    let world = &mut cluster(None);
    ask(world, &[1, 2, 3], put("a", "1"), Quorum).unwrap();
    world.parked = Some(Vec::new());
    for node in ALL {
        world.node(id(node)).store.evict();
    }
    adopt(world, &ALL, CatchUp);
    assert!(!holds(world, 4, "a"));
    let (node, input) = world.parked.take().unwrap().pop().unwrap();
    assert_eq!(world.node(node).store.finish_reads().len(), 1);
    world.input(node, input);
    run(world, 100);
    assert!(holds(world, 4, "a") && is_done(world, 4, CatchUp));
}

#[test]
fn a_write_waits_for_whichever_side_is_behind() {
    for ahead in [&[1][..], &[2, 3, 4]] {
        let world = &mut cluster(None);
        ask(world, &ALL, put("a", "1"), Quorum).unwrap();
        adopt(world, ahead, CatchUp);
        world.request(id(1), delete("a"), Quorum, None);
        run(world, 3);
        assert_eq!(world.replies, []);
        adopt(world, &ALL, CatchUp);
        assert!(matches!(world.replies[..], [(_, Ok(Reply::Written { was_live: true, .. }))]));
    }
}

#[test]
fn read_during_move_repairs_new_replica() {
    let world = &mut cluster(None);
    ask(world, &[1, 3], put("a", "1"), Quorum).unwrap();
    adopt(world, &ALL, Joint);
    assert!(finds(world, &[3, 1, 4], "a"));
    assert!(holds(world, 4, "a"));
}

#[test]
fn target_fetches_corrupt_value_from_intact_replica() {
    let world = &mut cluster(None);
    ask(world, &ALL, put("a", "1"), Quorum).unwrap();
    assert!(world.node(id(3)).store.corrupt(KeyspaceId::DEFAULT, b"a"));
    adopt(world, &ALL, CatchUp);
    adopt(world, &ALL, Cleanup);
    assert!(matches!(ask(world, &[4], get("a"), One), Ok(Reply::Found(item)) if item.value == "1"));
}

#[test]
fn stale_disk_resurrects_nothing_during_move() {
    let world = &mut cluster(None);
    restore_n2_from_before_a_purge(world);
    adopt(world, &ALL, CatchUp);
    assert!(ALL.iter().all(|node| is_done(world, *node, CatchUp) && !holds(world, *node, "a")));
    world.crash(id(3));
    adopt(world, &[1, 2, 4], Stable);
    ask(world, &ALL, delete("b"), Quorum).unwrap();
    collect(world, &[1, 2, 4]);
    assert!(!holds(world, 4, "b"));
}

#[test]
fn survivors_merge_their_data_without_resurrecting_deletes() {
    let world = &mut cluster(None);
    restore_n2_from_before_a_purge(world);
    world.crash(id(3));
    ask(world, &[1], put("b", "1"), One).unwrap();
    assert!(world.node(id(2)).replica.is_rebuilding());
    recover(world);
    assert!(holds(world, 2, "b") && !holds(world, 1, "a") && !holds(world, 2, "a"));
}

#[test]
fn rebuilding_survivors_continue_from_their_union() {
    let world = &mut cluster(None);
    world.crash(id(3));
    for (node, key) in [(1, "a"), (2, "b")] {
        ask(world, &[node], put(key, "1"), One).unwrap();
        world.input(id(node), crate::Input::Rebuild);
    }
    recover(world);
    assert!(holds(world, 2, "a") && holds(world, 1, "b") && finds(world, &[1, 2], "a"));
}

#[test]
fn split_children_inherit_local_records() {
    let world = &mut World::with_limits(3, Limits { hint_keys: 0, ..Limits::SERVER }, None);
    ask(world, &[1, 2], put("a", "1"), Quorum).unwrap();
    run(world, 20);
    world.input(id(1), crate::Input::Rebuild);
    let store = &mut world.node(id(1)).store;
    let read = |store: &mut dyn Store, key: &str| mirror::get_local(store, key.as_bytes()).unwrap();
    let marks = read(store, "floor/0/0");
    let dirty = read(store, "dirty/0/0/3");
    assert!(marks.is_some() && dirty.is_some());
    let child = |number, key| (PartitionId { placement: 1, number }, Slot::of(key)..=Slot::of(key));
    let children = [child(1, b"a"), child(10, b"b")];
    let changes = teardown(store, PARTITION, &children);
    store.commit(&changes).unwrap();
    let keys = ["floor/1/1", "floor/1/1/mirror", "dirty/1/1/3", "floor/1/10", "dirty/1/10/3"];
    assert_eq!(
        keys.map(|key| read(store, key)),
        [marks.clone(), marks.clone(), dirty, marks.clone(), None]
    );
    let changes = teardown(store, children[0].0, &[]);
    store.commit(&changes).unwrap();
    assert_eq!(keys.map(|key| read(store, key)), [None, None, None, marks, None]);
}

pub(super) fn cluster(mutation: Option<Mutation>) -> World {
    let mut world = World::new(4, mutation);
    for node in 1..=3 {
        world.assign(id(node), &Assignment::initial(ids(&[1, 2, 3])));
    }
    world
}

/// The assignment in a stage of the move; `Stable` is its end.
pub(super) fn stage(stage: MoveStage) -> Assignment {
    let old = ids(&[1, 2, 3]);
    let new = ids(&[1, 2, 4]);
    let (version, fence) = match stage {
        Joint => (2, 0),
        CatchUp => (3, 2),
        Swap => (4, 2),
        Fenced => (5, 4),
        Cleanup => (6, 4),
        Stable => (7, 4),
    };
    let (current, next) = if version < 6 { (old, new) } else { (new, Vec::new()) };
    let leaving = ids(if stage == Cleanup { &[3] } else { &[] });
    Assignment {
        version,
        current,
        next,
        leaving,
        stage,
        fence,
        joined: vec![(id(4), 2)],
        forced: 0,
    }
}

pub(super) fn adopt(world: &mut World, nodes: &[usize], next: MoveStage) {
    for node in ids(nodes) {
        world.assign(node, &stage(next));
    }
    run(world, 100);
}

fn recover(world: &mut World) {
    let survivors = Assignment::initial(ids(&[1, 2]));
    let forced = Assignment { version: 9, fence: 9, forced: 9, stage: Cleanup, ..survivors };
    for &node in &forced.current {
        world.assign(node, &forced);
    }
    run(world, 100);
}

fn restore_n2_from_before_a_purge(world: &mut World) {
    ask(world, &ALL, put("a", "1"), Quorum).unwrap();
    let image = world.node(id(2)).store.clone();
    ask(world, &ALL, delete("a"), Quorum).unwrap();
    collect(world, &[1, 2, 3]);
    assert!(!holds(world, 1, "a"));
    world.crash(id(2));
    world.restore(id(2), image);
    world.start(id(2));
}

/// Gives tombstone GC the time and the comparisons that it needs.
pub(super) fn collect(world: &mut World, members: &[usize]) {
    for _ in 0..5 {
        world.pass(Limits::SERVER.gc_lag);
        run(world, 10);
        for one in ids(members) {
            for other in ids(members) {
                world.align(one, other);
            }
        }
    }
}

pub(super) fn run(world: &mut World, steps: usize) {
    for _ in 0..steps {
        world.settle();
        world.pass(Duration::from_millis(10));
    }
}

/// A request to the first of `nodes`, which reaches only the others.
pub(super) fn ask(
    world: &mut World,
    nodes: &[usize],
    op: Op,
    level: Consistency,
) -> Outcome<Reply> {
    let nodes = ids(nodes);
    for other in world.ids().into_iter().filter(|other| !nodes.contains(other)) {
        world.cut(nodes[0], other);
    }
    world.request(nodes[0], op, level, None);
    while world.replies.is_empty() {
        run(world, 1);
    }
    world.join_all();
    world.replies.remove(0).1
}

pub(super) fn finds(world: &mut World, nodes: &[usize], key: &str) -> bool {
    matches!(ask(world, nodes, get(key), Quorum).unwrap(), Reply::Found(_))
}

pub(super) fn holds(world: &mut World, node: usize, key: &str) -> bool {
    world.shown(id(node), Hlc(0)).contains_key(key.as_bytes())
}

fn is_done(world: &mut World, node: usize, with: MoveStage) -> bool {
    world.node(id(node)).replica.progress().done == stage(with).version
}

fn ids(nodes: &[usize]) -> Vec<NodeId> {
    nodes.iter().copied().map(id).collect()
}
