//! What the gossip of nodes in a bad world must still do.

mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Mono, Now};
use proptest::prelude::{any, proptest};

use self::world::{World, id};
use super::datagram::{Header, Sealer};
use super::*;

const SEEDS: u64 = 12;
/// How soon a node that is gone is suspect, and down.
const SUSPECT_WITHIN: Duration = Duration::from_secs(3);
const DOWN_WITHIN: Duration = Duration::from_secs(10);
/// How soon all nodes are alive again once nothing keeps them apart.
const ALIVE_WITHIN: Duration = Duration::from_secs(5);

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn settled(nodes: u32, seed: u64) -> World {
    let mut world = World::new(nodes, seed);
    let took = world.settle(ALIVE_WITHIN);
    assert!(took.is_some(), "seed {seed}: {nodes} nodes do not find each other");
    world.run(Duration::from_millis(seed * 137 % 2000));
    world
}

/// All of `by` come to think that of `of` within `most`.
fn assert_within(
    world: &mut World,
    seed: u64,
    by: &[u32],
    of: u32,
    state: MemberState,
    most: Duration,
) {
    let by: Vec<NodeId> = by.iter().map(|node| id(*node)).collect();
    let all = |world: &World| by.iter().all(|by| world.state(*by, id(of)) == state);
    let took = world.until(most, all);
    assert!(took.is_some(), "seed {seed}: node {of} is not {} after {most:?}", state.name());
}

#[test]
fn nodes_discover_each_other_and_gossip_health() {
    for nodes in [1, 2, 3, 5, 12] {
        let mut world = settled(nodes, 7);
        let health = HealthReport { disk_percent: 5, serving: true, ..HealthReport::default() };
        world.gossip(id(1)).set_health_report(health);
        let told = world.until(seconds(5), |world| {
            world.running().iter().skip(1).all(|by| world.health(*by, id(1)) == Some(health))
        });
        assert!(told.is_some(), "{nodes} nodes");
        assert!(world.refused.is_empty(), "{:?}", world.refused);
    }
}

fn with_load(load: Load) -> HealthReport {
    HealthReport { load, ..HealthReport::default() }
}

#[test]
fn request_rate_spreads_within_two_seconds() {
    for seed in 0..SEEDS {
        for nodes in [3, 5] {
            let mut world = settled(nodes, seed);
            for (reads, writes) in [(500, 0), (0, 900), (0, 0)] {
                let health = with_load(Load { reads, writes, ..Load::default() });
                world.gossip(id(1)).set_health_report(health);
                let spread = |world: &World| {
                    (2..=nodes).all(|by| world.health(id(by), id(1)) == Some(health))
                };
                assert!(world.until(seconds(2), spread).is_some(), "seed {seed}, {nodes} nodes");
            }
        }
    }
}

#[test]
fn idle_node_sends_only_periodic_reports() {
    let mut world = settled(3, 1);
    world.run(seconds(5));
    let mut seen = BTreeSet::new();
    for memory_bytes in 1..=30 {
        world.gossip(id(1)).set_health_report(with_load(Load { memory_bytes, ..Load::default() }));
        world.run(seconds(1));
        seen.insert(world.health(id(2), id(1)).unwrap().load.memory_bytes);
    }
    seen.remove(&0);
    assert_eq!(seen.len(), 3, "{seen:?}");
}

#[test]
fn busy_cluster_marks_dead_node_down_in_time() {
    for (seed, nodes) in [(0, 3), (1, 5), (2, 9), (3, 16), (4, 30)] {
        let mut world = settled(nodes, seed);
        world.lost_per_mille = 50;
        let mut reads = 0;
        let mut serve = |world: &mut World, span: Duration| {
            for _ in 0..span.as_secs() {
                reads += 1;
                let health = with_load(Load { reads, ..Load::default() });
                for node in world.running() {
                    world.gossip(node).set_health_report(health);
                }
                world.run(seconds(1));
            }
        };
        serve(&mut world, seconds(10));
        world.kill(id(1));
        serve(&mut world, DOWN_WITHIN);
        for by in world.running() {
            assert_eq!(world.state(by, id(1)), MemberState::Down, "{nodes} nodes");
        }
    }
}

#[test]
fn dead_node_becomes_suspect_then_down() {
    for seed in 0..SEEDS {
        for nodes in [3, 5] {
            let mut world = settled(nodes, seed);
            world.lost_per_mille = 50;
            world.kill(id(1));
            let others: Vec<u32> = (2..=nodes).collect();
            let dead = world.now;
            for by in &others {
                let doubted = |world: &World| world.state(id(*by), id(1)) != MemberState::Alive;
                let left = SUSPECT_WITHIN.saturating_sub(world.now.since(dead));
                assert!(world.until(left, doubted).is_some(), "seed {seed}, {nodes} nodes");
            }
            let left = DOWN_WITHIN.saturating_sub(world.now.since(dead));
            assert_within(&mut world, seed, &others, 1, MemberState::Down, left);
            let suspects = world
                .log
                .iter()
                .filter(|(_, _, of, state)| *of == id(1) && *state == MemberState::Suspect);
            assert_eq!(suspects.count(), others.len(), "nobody is down who was not suspect before");
        }
    }
}

#[test]
fn packet_loss_never_marks_live_node_down() {
    for seed in 0..SEEDS {
        let mut world = settled(3, seed);
        world.lost_per_mille = 300;
        world.run(seconds(60));
        let down = world.log.iter().filter(|(_, _, _, state)| *state == MemberState::Down);
        assert_eq!(down.count(), 0, "seed {seed}: {:?}", world.log);
        assert_eq!(world.closed, 0, "seed {seed}: no stream is closed");
        world.lost_per_mille = 0;
        assert!(world.settle(ALIVE_WITHIN).is_some(), "seed {seed}");
    }
}

#[test]
fn only_majority_side_marks_nodes_down() {
    for seed in 0..SEEDS {
        for (nodes, away) in [(2, vec![2]), (3, vec![3]), (5, vec![4, 5]), (4, vec![3, 4])] {
            let mut world = settled(nodes, seed);
            world.part(&away);
            world.run(DOWN_WITHIN);
            let is_majority = |side: usize| side > nodes as usize / 2;
            for by in world.running() {
                for of in world.running().into_iter().filter(|of| *of != by) {
                    let apart = |node: NodeId| away.contains(&node.get());
                    let side = if apart(by) { away.len() } else { nodes as usize - away.len() };
                    let expected = match (apart(by) == apart(of), is_majority(side)) {
                        (true, _) => MemberState::Alive,
                        (false, true) => MemberState::Down,
                        (false, false) => MemberState::Suspect,
                    };
                    let got = world.state(by, of);
                    assert_eq!(got, expected, "seed {seed}: node {by} on {of} of {nodes}");
                }
            }
            world.heal();
            assert!(world.settle(ALIVE_WITHIN).is_some(), "seed {seed}, {nodes} nodes");
        }
    }
}

#[test]
fn partial_partition_marks_nobody_down() {
    for seed in 0..SEEDS {
        let mut world = settled(3, seed);
        world.cut.insert((id(1), id(2)));
        world.run(seconds(20));
        world.cut.insert((id(2), id(1)));
        world.run(seconds(20));
        let down = world.log.iter().filter(|(_, _, _, state)| *state == MemberState::Down);
        assert_eq!(down.count(), 0, "seed {seed}: {:?}", world.log);
        world.heal();
        assert!(world.settle(ALIVE_WITHIN).is_some(), "seed {seed}");
    }
}

#[test]
fn deaf_node_is_marked_down_but_only_suspects() {
    for seed in 0..SEEDS {
        let mut world = settled(3, seed);
        world.cut.extend([(id(1), id(3)), (id(2), id(3))]);
        assert_within(&mut world, seed, &[1, 2], 3, MemberState::Down, DOWN_WITHIN);
        world.run(seconds(20));
        for node in [1, 2] {
            assert_eq!(world.state(id(3), id(node)), MemberState::Suspect);
            assert_eq!(world.state(id(3 - node), id(node)), MemberState::Alive, "seed {seed}");
        }
        world.heal();
        assert!(world.settle(ALIVE_WITHIN).is_some(), "seed {seed}");
    }
}

#[test]
fn restarted_node_rejoins_promptly_even_with_blank_disk() {
    for seed in 0..SEEDS {
        for (away, start) in [(0, 2), (20, 2), (0, 1), (20, 1)] {
            let mut world = settled(3, seed);
            // It has been started three times before.
            for start in 2..=4 {
                world.kill(id(2));
                world.start(id(2), start);
                assert!(world.settle(ALIVE_WITHIN).is_some(), "seed {seed}");
            }
            world.kill(id(2));
            world.run(seconds(away));
            // With a blank disk it begins to count anew, and goes on above what the others know.
            world.start(id(2), if start == 2 { 5 } else { 1 });
            let took = world.settle(ALIVE_WITHIN);
            assert!(took.is_some(), "seed {seed}, away for {away} s, start {start}");
            // Not only because its streams have come back.
            world.run(seconds(10));
            let health = HealthReport { disk_percent: 7, ..HealthReport::default() };
            world.gossip(id(2)).set_health_report(HealthReport { serving: true, ..health });
            let told =
                |world: &World| world.health(id(1), id(2)).is_some_and(|p| p.disk_percent == 7);
            assert!(world.until(seconds(5), told).is_some(), "seed {seed}: start {start}");
            assert!(world.settle(Duration::ZERO).is_some(), "seed {seed}: {:?}", world.log);
        }
    }
}

#[test]
fn paused_node_is_detected_and_resumes_suspecting_nobody() {
    for seed in 0..SEEDS {
        let mut world = settled(3, seed);
        world.pause(id(3));
        let closed = |world: &World| world.closed >= 2;
        assert!(world.until(SUSPECT_WITHIN, closed).is_some(), "its streams are closed");
        assert_within(&mut world, seed, &[1, 2], 3, MemberState::Down, DOWN_WITHIN);
        world.run(seconds(30));
        let before = world.log.len();
        world.resume(id(3));
        assert!(world.settle(ALIVE_WITHIN).is_some(), "seed {seed}");
        world.run(seconds(10));
        let blamed = world.log[before..]
            .iter()
            .filter(|(_, by, _, state)| *by == id(3) && *state != MemberState::Alive);
        assert_eq!(blamed.count(), 0, "seed {seed}");
    }
}

#[test]
fn process_reusing_start_number_is_heard() {
    for seed in 0..SEEDS {
        let mut world = settled(3, seed);
        let start = world.kill(id(3));
        world.start(id(3), start);
        let health = HealthReport { rebuilding: true, ..HealthReport::default() };
        world.gossip(id(3)).set_health_report(health);
        let heard =
            |world: &World| [1, 2].map(|by| world.health(id(by), id(3))) == [Some(health); 2];
        assert!(world.until(seconds(5), heard).is_some(), "seed {seed}");
    }
}

#[test]
fn down_majority_excludes_removed_nodes() {
    for seed in 0..SEEDS {
        let mut world = settled(5, seed);
        let members = [1, 2, 3].map(id);
        for node in [3, 4, 5] {
            world.kill(id(node));
        }
        let now = world.now;
        for node in [1, 2] {
            world.gossip(id(node)).set_nodes(&members, (1..=5).map(id), now);
        }
        let down = |world: &World| world.state(id(1), id(3)) == MemberState::Down;
        assert!(world.until(seconds(15), down).is_some(), "seed {seed}");
        assert_eq!(world.gossip(id(1)).view(id(4)), None);
    }
}

#[test]
fn without_udp_streams_carry_the_gossip() {
    for seed in 0..SEEDS {
        let mut world = settled(3, seed);
        for node in [1, 2] {
            world.udp_cut.extend([(id(node), id(3)), (id(3), id(node))]);
        }
        world.run(seconds(60));
        let bad = world.log.iter().filter(|(_, _, _, state)| *state == MemberState::Down);
        assert_eq!((bad.count(), world.closed), (0, 0), "seed {seed}: {:?}", world.log);
        for (by, of) in [(1, 3), (2, 3), (3, 1), (3, 2)] {
            assert_eq!(world.state(id(by), id(of)), MemberState::Alive, "seed {seed}");
        }
        let health = HealthReport { disk_percent: 7, serving: true, ..HealthReport::default() };
        world.gossip(id(3)).set_health_report(health);
        let told = |world: &World| world.health(id(1), id(3)) == Some(health);
        assert!(world.until(seconds(5), told).is_some(), "seed {seed}: reports come through");
        world.pause(id(3));
        let closed = |world: &World| world.closed >= 2;
        assert!(world.until(SUSPECT_WITHIN, closed).is_some(), "seed {seed}");
        assert_within(&mut world, seed, &[1, 2], 3, MemberState::Down, DOWN_WITHIN);
        world.resume(id(3));
        assert!(world.settle(ALIVE_WITHIN).is_some(), "seed {seed}");
    }
}

#[test]
fn without_udp_busy_nodes_still_answer_each_other() {
    for seed in 0..SEEDS {
        let mut world = settled(3, seed);
        world.udp_cut.extend([(id(1), id(2)), (id(2), id(1))]);
        let answers = |world: &mut World| world.gossip(id(1)).view(id(2)).unwrap().heartbeat;
        let before = answers(&mut world);
        for _ in 0..300 {
            // Frames of the streams are signs of life all the time.
            world.run(Duration::from_millis(100));
            let now = world.present();
            world.gossip(id(1)).heard(id(2), now.mono, now.wall_ms);
            world.gossip(id(2)).heard(id(1), now.mono, now.wall_ms);
        }
        assert!(answers(&mut world) >= before + 20, "seed {seed}");
    }
}

#[test]
fn cluster_forms_without_udp() {
    for seed in 0..SEEDS {
        let mut world = World::new(3, seed);
        world.lost_per_mille = 1000;
        assert!(world.settle(seconds(10)).is_some(), "seed {seed}");
        world.run(seconds(20));
        assert_eq!(world.closed, 0, "seed {seed}");
        assert!(world.settle(Duration::ZERO).is_some(), "seed {seed}: {:?}", world.log);
    }
}

#[test]
fn the_same_seed_gives_the_same_story() {
    let story = |seed| {
        let mut world = World::new(5, seed);
        world.lost_per_mille = 100;
        world.run(seconds(5));
        world.part(&[1, 2]);
        world.run(seconds(12));
        world.heal();
        world.kill(id(3));
        world.run(seconds(12));
        (world.log, world.refused, world.closed)
    };
    assert_eq!(story(5), story(5));
    assert_ne!(story(5).0, story(6).0);
}

#[test]
fn node_with_wrong_secret_is_rejected() {
    let secret = |text: &'static [u8]| Secret::new(Bytes::from_static(text));
    let mut world = World::new(3, 1);
    world.secret = secret(b"a secret of the cluster");
    for node in 1..=2 {
        world.start(id(node), 2);
    }
    world.secret = secret(b"not a secret of the cluster");
    world.start(id(3), 2);
    world.run(seconds(10));
    assert_eq!(world.state(id(1), id(2)), MemberState::Alive);
    assert!(world.refused[&Refusal::Unauthentic] > 10);
    let view = world.gossip(id(1)).view(id(3)).unwrap();
    assert_eq!((view.heartbeat, view.health), (0, None), "nothing of it was taken");
}

/// A node of a cluster of three that is alone, and a datagram that it would take.
fn target() -> (Gossip, Header, Sealer) {
    let nodes: Vec<NodeId> = (1..=3).map(id).collect();
    let options = Options {
        me: id(1),
        cluster: fingerprint("test", &nodes),
        nodes,
        incarnation: Incarnation::of_start(4),
        process: 5,
        secret: None,
        interval: Duration::from_millis(500),
        addresses: Addresses::default(),
    };
    let header = Header {
        kind: Kind::Echo,
        cluster: options.cluster,
        from: id(2),
        incarnation: Incarnation::of_start(1),
        process: 6,
        to: id(1),
        known: Incarnation::default(),
        number: 1,
    };
    (Gossip::new(options, Mono(0)), header, Sealer::new(None))
}

#[test]
fn each_invalid_datagram_gets_specific_refusal() {
    let (mut gossip, header, sealer) = target();
    let mut take =
        |header: &Header| gossip.receive(Now::default(), Path::Udp, &sealer.seal(header, &[0; 8]));
    let refusals = [
        (Header { cluster: 1, ..header }, Refusal::OtherCluster),
        (Header { from: id(9), ..header }, Refusal::UnknownNode),
        (Header { from: id(1), ..header }, Refusal::UnknownNode),
        (Header { to: id(3), ..header }, Refusal::Misaddressed),
    ];
    for (header, refusal) in refusals {
        assert_eq!(take(&header), Err(refusal));
    }
    assert_eq!(take(&header), Ok((id(2), Kind::Echo)));
    assert_eq!(take(&header), Err(Refusal::Replayed));
    assert_eq!(take(&Header { number: 2, kind: Kind::Swim, ..header }), Err(Refusal::Malformed));
}

#[test]
fn one_vote_calls_nobody_down() {
    let (mut gossip, ..) = target();
    let mut now = Mono(0);
    while now < Mono(30_000_000) {
        now = gossip.next_deadline();
        gossip.tick(now);
        // Node 2 is alive, and says nothing of node 3.
        gossip.heard(id(2), now, 1);
    }
    assert_eq!(gossip.view(id(2)).unwrap().state, MemberState::Alive);
    assert_eq!(gossip.view(id(3)).unwrap().state, MemberState::Suspect);
}

#[test]
fn local_pause_does_not_make_peers_suspect() {
    let (mut gossip, ..) = target();
    gossip.tick(Mono(0));
    gossip.heard(id(2), Mono(0), 1);
    let sleep = seconds(60);
    for begun in [Mono(0), Mono(0) + sleep] {
        let awake = begun + sleep;
        gossip.tick(awake);
        assert_eq!(gossip.view(id(2)).unwrap().state, MemberState::Alive);
        assert!(gossip.next_deadline() > awake, "it has caught up");
        gossip.heard(id(2), awake, 1);
    }
}

proptest! {
    #[test]
    fn no_bytes_do_any_harm(bytes in proptest::collection::vec(any::<u8>(), 0..1500)) {
        let (mut gossip, ..) = target();
        assert!(gossip.receive(Now::default(), Path::Udp, &bytes).is_err());
        assert_eq!(gossip.view(id(2)).unwrap().state, MemberState::Suspect);
        assert_eq!(gossip.view(id(2)).unwrap().seen_ms, 0);
    }

    /// Bytes behind a good seal: what a node of another build might say.
    #[test]
    fn no_content_does_any_harm(
        contents in proptest::collection::vec(
            (0..3_usize, proptest::collection::vec(any::<u8>(), 0..60)),
            1..20,
        ),
        truncated in any::<bool>(),
    ) {
        let (mut gossip, header, sealer) = target();
        for (number, (kind, content)) in (1..).zip(contents) {
            let header = Header { number, kind: Kind::ALL[kind], ..header };
            let mut datagram = sealer.seal(&header, &content).to_vec();
            datagram.truncate(datagram.len() - usize::from(truncated));
            // Whether it is taken makes no difference here.
            let _ = gossip.receive(Now::default(), Path::Udp, &datagram);
            gossip.tick(Mono(number * 100_000));
            gossip.take_effects();
        }
        assert_ne!(gossip.view(id(3)).unwrap().state, MemberState::Down);
    }
}
