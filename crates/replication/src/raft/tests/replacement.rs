//! A replica reports that it is rebuilt only once the group can afford to lose another one.

use std::time::Duration;

use kvorum_core::{Expiry, NodeId, Op};

use super::world::World;

const TIMEOUT: Duration = Duration::from_secs(60);

fn put(key: usize) -> Op {
    Op::Put { key: key.to_string().into(), value: "v".into(), expiry: Expiry::Never, tag: 0 }
}

#[test]
fn the_next_disk_may_be_wiped_the_moment_a_replica_is_rebuilt() {
    for seed in 0..100 {
        let mut world = World::new(seed, 3);
        world.insist(put(0)).unwrap();
        world.loss = if seed % 2 == 0 { 0 } else { 10 };
        for round in 0..6 {
            let node = NodeId::new(world.random.between(1, 4).try_into().unwrap()).unwrap();
            world.crash(node);
            world.wipe(node);
            let deadline = world.now + TIMEOUT;
            while world.rebuilding.contains(&node) {
                assert!(world.step(deadline), "seed {seed}, round {round}: {node} is stuck");
                if let Some(leader) = world.some_leader()
                    && world.random.between(0, 20) == 0
                {
                    world.ask(leader, put(1), TIMEOUT);
                }
            }
        }
        world.loss = 0;
        world.insist(put(1)).unwrap();
        world.run(Duration::from_secs(5));
        assert!(world.nodes.keys().all(|node| world.count(*node) == 2), "seed {seed}");
    }
}

#[test]
fn a_replica_that_restarts_before_it_votes_again_is_still_rebuilding() {
    let mut world = World::new(1, 3);
    let [second, third] = [2, 3].map(|id| NodeId::new(id).unwrap());
    world.insist(put(0)).unwrap();
    world.run(Duration::from_secs(1));
    world.crash(second);
    world.crash(third);
    world.corrupt_log(third);
    for _ in 0..2 {
        world.crash(third);
        world.restart(third);
        world.run(Duration::from_secs(5));
        assert!(world.is_rebuilding(third));
    }
    assert_eq!(world.given_up.len(), 1, "the second start finds no corruption");
    world.restart(second);
    world.run(TIMEOUT);
    assert!(!world.is_rebuilding(third));
}
