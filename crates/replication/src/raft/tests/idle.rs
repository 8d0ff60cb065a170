//! Wake-ups of idle replicas.

use std::time::Duration;

use kvorum_core::{Expiry, Mono, NodeId, Op};

use super::world::World;

/// How often heartbeats are due, in microseconds.
const BEAT: u64 = 400_000;

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

/// Three members that have been at rest for a while, just after their heartbeats.
fn resting(seed: u64) -> World {
    let mut world = World::new(seed, 3);
    world.run(Duration::from_secs(4));
    world.run(Duration::from_micros(BEAT - world.now.0 % BEAT + 50_000));
    world
}

#[test]
fn replicas_wake_only_at_heartbeat_times() {
    let mut world = resting(1);
    for _ in 0..5 {
        let next = Mono((world.now.0 / BEAT + 1) * BEAT);
        for id in 1..=3 {
            assert_eq!(world.wakes(node(id)), Some(next), "node {id}");
        }
        world.run(Duration::from_micros(BEAT));
    }
}

#[test]
fn whoever_has_something_to_do_wakes_up_sooner() {
    let mut world = resting(2);
    let op = Op::Put { key: "k".into(), value: "v".into(), expiry: Expiry::Never, tag: 0 };
    world.ask(node(1), op, Duration::from_secs(2));
    let tick = Duration::from_millis(100);
    assert!(world.wakes(node(1)).unwrap() <= world.now + tick);
}

#[test]
fn silent_leader_is_replaced_within_election_timeout() {
    for seed in 10..30 {
        let mut world = resting(seed);
        assert_eq!(world.leader(node(2)), Some(node(1)));
        world.hide_cuts = true;
        world.cut.extend([2, 3].map(|id| (node(1), node(id))));
        // The longest election timeout, from the last heartbeat on.
        world.run(Duration::from_secs(2));
        let leads = world.leader(node(2)).is_some_and(|leader| leader != node(1));
        assert!(leads, "seed {seed}: {:?}", world.leader(node(2)));
    }
}

/// Where a machine is busy, heartbeats lie there when the node goes on, and time has passed as
/// well.
#[test]
fn one_heartbeat_that_is_late_deposes_nobody() {
    for seed in 10..30 {
        let mut world = resting(seed);
        let term = world.last(node(1)).0;
        for _ in 0..5 {
            // The followers find the heartbeat together with their own ticks, and the next one is
            // lost.
            world.run(Duration::from_millis(340));
            world.pause(node(2));
            world.pause(node(3));
            world.run(Duration::from_millis(20));
            world.resume();
            world.run(Duration::from_millis(40));
            world.hide_cuts = true;
            world.cut.extend([2, 3].map(|id| (node(1), node(id))));
            world.run(Duration::from_millis(400));
            world.cut.clear();
        }
        world.run(Duration::from_secs(1));
        assert_eq!(world.leader(node(2)), Some(node(1)), "seed {seed}");
        let op = Op::Put { key: "k".into(), value: "v".into(), expiry: Expiry::Never, tag: 0 };
        world.insist(op).unwrap();
        assert_eq!(world.last(node(1)).0, term, "seed {seed}");
    }
}
