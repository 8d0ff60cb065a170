//! The lease of a region's only replica.

use kvorum_control::LOCAL_LEASE;
use kvorum_core::{Consistency, Error, Outcome, Reply};

use super::time::run_at;
use super::world::{World, get, id, key_in};
use crate::{Mutation, Options};

const REFUSED: Outcome<Reply> = Err(Error::Unavailable { need: 2, live: 1 });

/// Partition 0 is on nodes 1, 2 and 3. Node 4 could replace node 1.
fn start(broken: Option<Mutation>) -> World {
    let mut world = World::in_regions(&["eu", "us", "ap", "eu"], |options| {
        options.clock_sync_interval = Options::new(options.me).clock_sync_interval;
        options.mutation = broken;
    });
    world.live(LOCAL_LEASE);
    world
}

fn cut_off(world: &mut World, peers: &[usize]) {
    for &peer in peers {
        world.disconnect(id(1), id(peer));
    }
}

fn read(world: &mut World, level: Consistency) -> Outcome<Reply> {
    run_at(world, 1, get(&key_in(0)), Some(level))
}

pub(super) fn refuses_when_isolated(broken: Option<Mutation>) -> bool {
    let mut world = start(broken);
    cut_off(&mut world, &[2, 3, 4]);
    world.live(LOCAL_LEASE);
    assert!(read(&mut world, Consistency::LocalOne).is_ok());
    read(&mut world, Consistency::LocalQuorum) == REFUSED
}

#[test]
fn either_the_region_or_a_majority_renews() {
    for unreachable in [[2, 3], [3, 4]] {
        let mut world = start(None);
        cut_off(&mut world, &unreachable);
        world.live(2 * LOCAL_LEASE);
        assert_eq!(read(&mut world, Consistency::LocalQuorum), Ok(Reply::Missing(None)));
    }
}

#[test]
fn a_suspension_ends_the_lease() {
    let mut world = start(None);
    cut_off(&mut world, &[2, 3, 4]);
    assert!(read(&mut world, Consistency::LocalQuorum).is_ok());
    world.skews_ms[0] = 60_000;
    assert_eq!(read(&mut world, Consistency::LocalQuorum), REFUSED);
}
