//! Leader placement and leadership transfer.

use std::time::Duration;

use kvorum_core::{Error, Expiry, NodeId, Op};

use super::world::World;
use crate::raft::Mutation;
use crate::{Event, LeaderPreference, Ticket};

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn put(key: &str) -> Op {
    Op::Put { key: key.to_owned().into(), value: "v".into(), expiry: Expiry::Never, tag: 0 }
}

/// Three members, of which the first leads.
fn led(seed: u64) -> World {
    let mut world = World::new(seed, 3);
    world.run(Duration::from_secs(1));
    assert_eq!(world.leader(node(1)), Some(node(1)));
    world
}

/// Asks a node every millisecond for a while.
fn load(world: &mut World, on: NodeId, millis: usize) -> Vec<Ticket> {
    let mut tickets = Vec::new();
    for _ in 0..millis {
        tickets.push(world.ask(on, put("k"), Duration::from_secs(2)));
        world.run(Duration::from_millis(1));
    }
    tickets
}

#[test]
fn leaving_leader_transfers_under_load_answering_all_writes() {
    for seed in 100..110 {
        let mut world = led(seed);
        let mut tickets = load(&mut world, node(1), 50);
        world.becomes(node(1), LeaderPreference::Leaving);
        tickets.extend(load(&mut world, node(1), 300));
        assert_ne!(world.leader(node(1)), Some(node(1)), "seed {seed}");
        let mut done = 0;
        for ticket in tickets {
            match world.answers_to(ticket)[..] {
                [Ok(_)] => done += 1,
                [Err(Error::NotLeader { .. })] => {}
                ref other => panic!("seed {seed}: {other:?}"),
            }
        }
        assert!(done >= 50, "seed {seed}: {done}");
        world.run(Duration::from_secs(20));
        assert_ne!(world.leader(node(1)), Some(node(1)), "seed {seed}: it is not handed back");
        assert_eq!(world.counted(Event::LeadershipTransferred), 1, "seed {seed}");
    }
}

#[test]
fn no_transfer_when_all_members_are_leaving() {
    let mut world = led(120);
    world.unwilling.extend((1..=3).map(|id| (node(id), LeaderPreference::Leaving)));
    let tickets = load(&mut world, node(1), 500);
    world.run(Duration::from_millis(50));
    assert!(tickets.iter().all(|ticket| world.answers_to(*ticket)[0].is_ok()));
    assert_eq!(world.counted(Event::LeadershipTransferred), 0);
}

#[test]
fn reluctant_member_leads_again_only_when_willing() {
    let mut world = led(121);
    world.unwilling.insert(node(1), LeaderPreference::Reluctant);
    world.run(Duration::from_secs(30));
    assert_eq!(world.leader(node(1)), Some(node(2)));
    assert_eq!(world.counted(Event::LeadershipTransferred), 1);
    world.unwilling.clear();
    world.run(Duration::from_secs(6));
    assert_eq!(world.leader(node(3)), Some(node(1)));
}

#[test]
fn reluctant_member_leads_as_last_resort() {
    let mut world = led(122);
    world.unwilling.insert(node(3), LeaderPreference::Reluctant);
    world.crash(node(1));
    world.run(Duration::from_millis(100));
    assert_eq!(world.leader(node(3)), Some(node(2)), "the other one comes first");
    world.crash(node(2));
    world.restart(node(1));
    world.becomes(node(1), LeaderPreference::Leaving);
    world.run(Duration::from_secs(4));
    assert_eq!(world.leader(node(1)), Some(node(3)));
    world.insist(put("k")).unwrap();
}

#[test]
fn transfer_to_lost_member_blocks_writes_until_detected() {
    let mut world = led(123);
    // Node 2 hears nothing more, and nobody knows yet.
    world.hide_cuts = true;
    world.cut.insert((node(1), node(2)));
    world.becomes(node(1), LeaderPreference::Leaving);
    world.run(Duration::from_millis(110));
    assert_eq!(world.counted(Event::LeadershipTransferred), 1);
    let refused = world.ask(node(1), put("k"), Duration::from_secs(2));
    world.run(Duration::from_millis(20));
    assert!(matches!(world.answers_to(refused)[0], Err(Error::NotLeader { .. })));
    world.unwilling.clear();
    world.crash(node(2));
    let taken = world.ask(node(1), put("k"), Duration::from_secs(2));
    world.run(Duration::from_millis(20));
    assert!(world.answers_to(taken)[0].is_ok(), "{:?}", world.answers_to(taken));
}

#[test]
fn idle_group_transfers_to_restarted_member() {
    let mut world = led(124);
    world.insist(put("k")).unwrap();
    world.run(Duration::from_secs(1));
    for id in [2, 3] {
        world.crash(node(id));
        world.restart(node(id));
        world.run(Duration::from_secs(1));
    }
    assert_eq!(world.leader(node(1)), Some(node(1)));
    world.becomes(node(1), LeaderPreference::Leaving);
    world.run(Duration::from_millis(200));
    assert_eq!(world.leader(node(1)), Some(node(2)));
}

/// Takes the first member away four times, and counts the elections.
fn flap(mut world: World, outage: fn(&mut World)) -> (World, usize) {
    world.run(Duration::from_secs(1));
    for _ in 0..4 {
        outage(&mut world);
        world.run(Duration::from_secs(8));
    }
    let elections = world.counted(Event::Elected) - 1;
    (world, elections)
}

#[test]
fn flapping_member_leads_again_only_once_stable() {
    const DOWN: Duration = Duration::from_secs(3);
    let outages: [fn(&mut World); 3] = [
        |world| {
            world.pause(node(1));
            world.run(DOWN);
            world.resume();
        },
        |world| {
            world.crash(node(1));
            world.run(DOWN);
            world.restart(node(1));
        },
        |world| {
            world.hide_cuts = true;
            world.cut.extend([2, 3].map(|id| (node(id), node(1))));
            world.run(2 * DOWN);
            world.cut.clear();
        },
    ];
    for (seed, outage) in (130..).zip(outages) {
        let (mut world, elections) = flap(World::new(seed, 3), outage);
        assert_eq!(elections, 1, "seed {seed}");
        world.run(Duration::from_secs(60));
        assert_ne!(world.leader(node(1)), Some(node(1)), "seed {seed}");
        world.run(Duration::from_secs(20));
        assert_eq!(world.leader(node(1)), Some(node(1)), "seed {seed}");
        assert!(flap(World::without_rule(seed, 3, Some(Mutation::NoHoldDown)), outage).1 > 4);
    }
}

#[test]
fn a_graceful_restart_incurs_no_hold_down() {
    let mut world = led(140);
    world.becomes(node(1), LeaderPreference::Leaving);
    world.run(Duration::from_millis(300));
    world.crash(node(1));
    world.run(Duration::from_secs(3));
    world.unwilling.clear();
    world.restart(node(1));
    world.run(Duration::from_secs(6));
    assert_eq!(world.leader(node(2)), Some(node(1)));
}

#[test]
fn slow_syncs_depose_no_leader() {
    let mut world = led(141);
    (world.fastest_sync, world.slowest_sync) = (3_000_000, 3_100_000);
    let write = world.ask(node(1), put("k"), Duration::from_secs(10));
    world.run(Duration::from_secs(10));
    assert!(world.answers_to(write)[0].is_ok());
    assert_eq!((world.counted(Event::Elected), world.leader(node(1))), (1, Some(node(1))));
}

#[test]
fn slow_syncs_do_not_prevent_an_election() {
    for (seed, sync_ms) in (0..24).zip([800, 1500, 2500].into_iter().cycle()) {
        let mut world = led(seed);
        (world.fastest_sync, world.slowest_sync) = (sync_ms * 1000, sync_ms * 1100);
        if seed % 2 == 0 {
            world.crash(node(1));
        } else {
            world.transfer_leadership(node(1), node(3));
        }
        let elected = (0..300).any(|_| {
            world.run(Duration::from_millis(100));
            world.counted(Event::Elected) > 1
        });
        assert!(elected, "seed {seed}: no leader after 30 s with syncs of {sync_ms} ms");
    }
}

#[test]
fn stalled_followers_extend_election_timeout_within_bound() {
    let mut world = led(142);
    world.hung.insert(node(1));
    for round in 0..24 {
        (1..=3).for_each(|id| world.pause(node(id)));
        world.run(Duration::from_millis(500));
        world.resume();
        world.run(Duration::from_millis(20));
        assert!(round > 4 || world.leader(node(2)) == Some(node(1)), "round {round}");
    }
    assert!(world.leader(node(2)).is_some_and(|leader| leader != node(1)));
}

#[test]
fn survivor_campaigns_as_soon_as_majority_returns() {
    for seed in 0..10 {
        let mut world = led(seed);
        world.crash(node(3));
        world.crash(node(1));
        world.run(Duration::from_millis(200));
        world.restart(node(3));
        world.run(Duration::from_millis(300));
        assert_eq!(world.some_leader(), Some(node(2)), "seed {seed}");
    }
}

/// One follower may time out just as the other loses its connection, which splits the vote.
#[test]
fn distant_split_vote_costs_no_election_timeout() {
    const ROUND_TRIP: Duration = Duration::from_millis(150);
    for seed in 0..10 {
        for silence_ms in (1000..2000).step_by(50) {
            let mut world = led(seed);
            world.latency = ROUND_TRIP / 2;
            world.pace.measured(node(2), ROUND_TRIP);
            world.run(Duration::from_secs(1));
            world.pause(node(1));
            world.run(Duration::from_millis(silence_ms));
            world.crash(node(1));
            // Two elections of two round trips each, and one to spare.
            world.run(5 * ROUND_TRIP);
            assert!(world.some_leader().is_some(), "seed {seed}, silent for {silence_ms} ms");
        }
    }
}
