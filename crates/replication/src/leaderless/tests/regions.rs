//! Local levels, with n1 to n3 in one region and n4 and n5 in another.

use kvorum_core::Consistency::{All, LocalOne, LocalQuorum};
use kvorum_core::layout::{Assignment, MoveStage};
use kvorum_core::{Error, Outcome, Reply, Version};

use super::moves::ask;
use super::world::{World, get, id, put};
use crate::leaderless::Mutation;

const REGIONS: [&str; 5] = ["eu", "eu", "eu", "us", "us"];

#[test]
fn local_consistency_needs_only_own_region() {
    let world = &mut cluster(None);
    ask(world, &[4, 5], put("a", "1"), LocalQuorum).unwrap();
    assert!(matches!(ask(world, &[5], get("a"), LocalOne), Ok(Reply::Found(_))));
    let refused = ask(world, &[1, 4, 5], put("a", "2"), LocalQuorum);
    assert_eq!(refused, Err(Error::Unavailable { need: 2, live: 1 }));
}

#[test]
fn write_at_all_supersedes_minority_local_write() {
    let wins = |mutation| {
        let world = &mut cluster(mutation);
        (world.node(id(2)).skew_ms, world.node(id(4)).skew_ms) = (200, 400);
        ask(world, &[2], put("a", "1"), LocalOne).unwrap();
        let local = version(&ask(world, &[4, 5], put("a", "2"), LocalQuorum));
        world.request(id(1), put("a", "3"), All, None);
        while let Some(at) = world.flights.iter().position(|flight| flight.to <= id(3)) {
            world.deliver(at);
            (1..=3).for_each(|node| world.sync(id(node)));
        }
        world.settle();
        version(&world.replies.remove(0).1) > local
    };
    assert!(wins(None));
    assert!(!wins(Some(Mutation::RestampAllAfterMajority)));
}

#[test]
fn dropped_region_cannot_hide_write_at_all() {
    let read = |mutation| {
        let world = &mut cluster(mutation);
        let all = world.ids();
        let kept = vec![id(1), id(2), id(3)];
        let moving = Assignment { next: kept.clone(), fence: 4, ..Assignment::initial(all) };
        let fenced = Assignment { version: 5, stage: MoveStage::Fenced, ..moving };
        let moved =
            Assignment { leaving: vec![id(4), id(5)], fence: 4, ..Assignment::initial(kept) };
        let cleanup = Assignment { version: 6, stage: MoveStage::Cleanup, ..moved };
        for node in 1..=5 {
            world.assign(id(node), if node <= 3 { &cleanup } else { &fenced });
        }
        world.locate(&REGIONS);
        ask(world, &[1, 2, 3], put("a", "1"), All).unwrap();
        [
            ask(world, &[4, 5], get("a"), LocalQuorum),
            ask(world, &[4, 5, 1, 2], get("a"), LocalQuorum),
        ]
    };
    assert!(matches!(read(None), [Err(Error::Unavailable { .. }), Ok(Reply::Found(_))]));
    assert!(matches!(read(Some(Mutation::ServeDroppedRegion)), [Ok(Reply::Missing(None)), _]));
}

fn cluster(mutation: Option<Mutation>) -> World {
    let mut world = World::new(5, mutation);
    world.locate(&REGIONS);
    world
}

fn version(outcome: &Outcome<Reply>) -> Version {
    let Ok(Reply::Written { version, .. }) = outcome else { panic!("{outcome:?}") };
    *version
}
