//! Expiry under wrong clocks, in both keyspace modes.

use std::time::Duration;

use kvorum_core::{
    Consistency, Error, Executed, Expiry, Hlc, Mode, Mono, Now, Op, Outcome, Reply, Request, Writer,
};

use super::world::{TIMEOUT, World, get, id, put, request};
use crate::time::{ClusterClock, Reading};
use crate::{Mutation, Options};

const HOURS_MS: i64 = 3 * 3_600_000;
const MODES: [Mode; 2] = [Mode::Eventual, Mode::Strong];
const SKEW: Outcome<Reply> = Err(Error::ClockSkew { executed: Executed::No });

/// A cluster that has just started, with these clock errors.
fn start(mode: Mode, skews_ms: &[i64], broken: Option<Mutation>) -> World {
    World::with_clocks(mode, skews_ms, |options| {
        options.clock_sync_interval = Options::new(options.me).clock_sync_interval;
        options.mutation = broken;
    })
}

fn wait(world: &mut World, ms: u64) {
    world.live(Duration::from_millis(ms));
}

fn isolate(world: &mut World, node: usize) {
    for other in (1..=world.nodes.len()).filter(|other| *other != node) {
        world.disconnect(id(node), id(other));
    }
}

pub(super) fn run_at(
    world: &mut World,
    node: usize,
    op: Op,
    level: Option<Consistency>,
) -> Outcome<Reply> {
    let request = Request { consistency: level, ..request(op, world.now + 3 * TIMEOUT) };
    let ticket = world.submit(id(node), request);
    world.end_turn(id(node));
    world.settle();
    let answer = (0..2000).find_map(|_| {
        wait(world, 5);
        world.answer(ticket)
    });
    answer.unwrap()
}

fn run(world: &mut World, node: usize, op: Op) -> Outcome<Reply> {
    run_at(world, node, op, None)
}

fn expiring(key: &'static str, ttl_ms: u64) -> Op {
    let expiry = Expiry::After(Duration::from_millis(ttl_ms));
    Op::Put { key: key.into(), value: "v".into(), expiry, tag: 0 }
}

/// The TTL as a front end of the node would report it.
fn ttl_ms(world: &mut World, node: usize, key: &str) -> Option<u64> {
    let Reply::Found(item) = run(world, node, get(key)).unwrap() else { return None };
    let system = world.clocks(id(node));
    let now = world.node(id(node)).shard.time_base().convert(system);
    Some(item.header.expire_ms.saturating_sub(now.wall_ms))
}

/// Whether a TTL of one second, set through `writer`, lasts one second for all `readers`.
fn expires_on_time(world: &mut World, writer: usize, readers: &[usize]) -> bool {
    let written = run(world, writer, expiring("lock", 1000)).is_ok();
    wait(world, 700);
    let held = readers.iter().all(|n| matches!(ttl_ms(world, *n, "lock"), Some(200..=330)));
    wait(world, 330);
    written && held && readers.iter().all(|n| ttl_ms(world, *n, "lock").is_none())
}

fn survives_a_step(mode: Mode, node: usize, skew_ms: i64, broken: Option<Mutation>) -> bool {
    let world = &mut start(mode, &[0; 3], broken);
    run(world, 1, expiring("hour", 3_600_000)).unwrap();
    [skew_ms, 0].into_iter().all(|skew_ms| {
        world.skews_ms[node - 1] = skew_ms;
        expires_on_time(world, node, &[1, 2, 3])
            && world.node(id(node)).shard.is_clock_skewed() == (skew_ms != 0)
            && matches!(ttl_ms(world, node, "hour"), Some(3_590_000..3_600_000))
    })
}

pub(super) fn ignores_a_step_of_its_own_clock(broken: Option<Mutation>) -> bool {
    survives_a_step(Mode::Eventual, 1, HOURS_MS, broken)
}

pub(super) fn learns_the_time_at_startup(broken: Option<Mutation>) -> bool {
    expires_on_time(&mut start(Mode::Eventual, &[-HOURS_MS, 0, 0], broken), 1, &[1, 2, 3])
}

pub(super) fn counts_only_fresh_readings(broken: Option<Mutation>) -> bool {
    let world = &mut start(Mode::Eventual, &[0, 0, HOURS_MS], broken);
    run(world, 1, expiring("hour", 3_600_000)).unwrap();
    isolate(world, 3);
    world.skews_ms = vec![HOURS_MS, 0, 0];
    ttl_ms(world, 1, "hour").is_some()
}

pub(super) fn leaves_stamping_to_the_earlier_clock(broken: Option<Mutation>) -> bool {
    let world = &mut start(Mode::Eventual, &[HOURS_MS, 0, 0], broken);
    isolate(world, 3);
    matches!(run(world, 1, put("k", "v")),
        Ok(Reply::Written { version, .. }) if version.writer == Writer::new(id(2), 1))
}

#[test]
fn single_clock_step_does_not_affect_expiry() {
    for mode in MODES {
        for node in 1..=3 {
            for skew_ms in [HOURS_MS, -HOURS_MS, 400] {
                assert!(survives_a_step(mode, node, skew_ms, None), "{mode:?} {node} {skew_ms}");
            }
        }
    }
}

#[test]
fn small_steps_do_not_accumulate_with_node_down() {
    for (mode, step_ms) in MODES.into_iter().flat_map(|mode| [(mode, 8), (mode, -200)]) {
        let world = &mut start(mode, &[0; 3], None);
        run(world, 1, expiring("k", 60_000)).unwrap();
        isolate(world, 3);
        for _ in 0..500 {
            world.skews_ms[0] += step_ms;
            wait(world, 10);
        }
        assert!(matches!(ttl_ms(world, 1, "k"), Some(54_900..55_020)), "{mode:?} {step_ms}");
        assert!(expires_on_time(world, 1, &[1, 2]), "{mode:?} {step_ms}");
    }
}

#[test]
fn tolerates_skewed_minority_and_gateway_at_start() {
    for mode in MODES {
        let world = &mut start(mode, &[HOURS_MS, HOURS_MS, 0, 0, 0], None);
        world.skews_ms.push(HOURS_MS);
        world.add_gateway();
        for node in 1..=6 {
            assert!(expires_on_time(world, node, &[1, 3, 6]), "{mode:?} {node}");
            let true_ms = world.clocks(id(3)).wall_ms;
            assert!(world.node(id(node)).shard.clock().wall_ms() <= true_ms);
        }
    }
}

#[test]
fn one_synchronized_peer_provides_time() {
    for skews_ms in [[0, 0, HOURS_MS], [HOURS_MS, 0, 0]] {
        let world = &mut start(Mode::Eventual, &[0, 0, skews_ms[2]], None);
        isolate(world, 3);
        wait(world, 1500);
        isolate(world, 2);
        world.skews_ms = skews_ms.to_vec();
        world.connect(id(1), id(3));
        assert!(expires_on_time(world, 3, &[1, 3]), "{skews_ms:?}");
    }
}

#[test]
fn time_follows_a_majority_without_shortening_new_ttls() {
    for (mode, nodes) in MODES.into_iter().flat_map(|mode| [(mode, 1), (mode, 3)]) {
        let world = &mut start(mode, &vec![0; nodes], None);
        run(world, 1, expiring("hour", 3_600_000)).unwrap();
        world.skews_ms[..=nodes / 2].fill(HOURS_MS);
        assert!(expires_on_time(world, 1, &[1, nodes]), "{mode:?} {nodes}");
        assert_eq!(ttl_ms(world, nodes, "hour"), None);
        world.skews_ms.fill(0);
        assert!(expires_on_time(world, 1, &[1, nodes]), "{mode:?} {nodes}, back");
    }
}

#[test]
fn disagreeing_clocks_refuse_ttl_until_third_decides() {
    for mode in MODES {
        let world = &mut start(mode, &[0, -HOURS_MS, 0], None);
        isolate(world, 3);
        for node in [1, 2] {
            run(world, node, put("lock", "v")).unwrap();
            assert_eq!(run(world, node, expiring("lock", 1000)), SKEW, "{mode:?}");
        }
        world.connect(id(3), id(1));
        world.connect(id(3), id(2));
        wait(world, 500);
        assert!(expires_on_time(world, 2, &[1, 2, 3]), "{mode:?}");
    }
}

#[test]
fn an_unsynchronized_node_reports_nothing_as_expired() {
    let world = &mut start(Mode::Eventual, &[HOURS_MS, 0, 0], None);
    isolate(world, 3);
    let expiry = Expiry::At(world.clocks(id(2)).wall_ms + 60_000);
    run(world, 2, Op::Put { key: "k".into(), value: "v".into(), expiry, tag: 0 }).unwrap();
    assert_eq!(run(world, 1, get("k")), SKEW);
    assert!(ttl_ms(world, 2, "k").is_some());
    isolate(world, 2);
    assert_eq!(run(world, 1, put("k", "w")), SKEW, "no other replica can stamp it");
    world.connect(id(1), id(2));
    world.connect(id(1), id(3));
    let Ok(Reply::Written { version, .. }) = run(world, 1, put("k", "w")) else { panic!() };
    assert_eq!(version.writer, Writer::new(id(1), 1));
}

#[test]
fn isolated_node_uses_monotonic_clock() {
    let world = &mut start(Mode::Eventual, &[0; 3], None);
    run(world, 1, expiring("k", 3000)).unwrap();
    isolate(world, 1);
    world.skews_ms[0] = HOURS_MS;
    let one = Some(Consistency::One);
    assert!(matches!(run_at(world, 1, get("k"), one), Ok(Reply::Found(_))));
    assert_eq!(run_at(world, 1, expiring("new", 1000), one), SKEW, "it may have been suspended");
    wait(world, 2100);
    assert!(matches!(run_at(world, 1, get("k"), one), Ok(Reply::Missing(_))));
    world.skews_ms[0] = 0;
    run_at(world, 1, expiring("new", 1000), one).unwrap();
}

#[test]
fn node_with_future_versions_still_coordinates_writes() {
    let world = &mut start(Mode::Eventual, &[0; 3], None);
    isolate(world, 1);
    let ahead = Hlc::from_wall_ms(world.clocks(id(1)).wall_ms + HOURS_MS.unsigned_abs());
    world.node(id(1)).shard.observe(ahead);
    world.connect(id(1), id(2));
    assert!(expires_on_time(world, 1, &[1, 2]));
}

#[test]
fn future_version_affects_only_its_key() {
    let world = &mut start(Mode::Eventual, &[HOURS_MS, 0, 0], None);
    isolate(world, 1);
    run_at(world, 1, put("alone", "old"), Some(Consistency::One)).unwrap();
    world.skews_ms[0] = 0;
    world.connect(id(1), id(2));
    world.connect(id(1), id(3));
    wait(world, 5000);
    for node in [2, 3, 1] {
        let Ok(Reply::Written { version, .. }) = run(world, node, put("other", "v")) else {
            panic!()
        };
        assert!(version.hlc.wall_ms() <= world.clocks(id(2)).wall_ms, "node {node}");
        // Some of these are superseded and re-stamped.
        let racing = [3, 3, 2, 2, 1].map(|node| world.ask(id(node), put("contended", "v")));
        [3, 2, 1].into_iter().for_each(|node| world.end_turn(id(node)));
        wait(world, 100);
        for ticket in racing {
            let Some(Ok(Reply::Written { version, .. })) = world.answer(ticket) else { panic!() };
            assert!(version.hlc.wall_ms() <= world.clocks(id(2)).wall_ms, "node {node}");
        }
        let value = format!("new {node}");
        run(world, node, put("alone", &value)).unwrap();
        assert!(
            matches!(run(world, 1, get("alone")), Ok(Reply::Found(item)) if item.value == value)
        );
    }
}

#[test]
fn delayed_requests_obey_deadline_and_byte_limit() {
    let world = &mut start(Mode::Eventual, &[0; 3], None);
    world.node(id(1)).shard.options.max_pending_bytes = 15_000;
    let soon = Duration::from_millis(50);
    let large = request(put("k", &"v".repeat(10_000)), world.now + soon);
    let first = world.submit(id(1), large.clone());
    let second = world.submit(id(1), large);
    assert!(matches!(world.answer(second), Some(Err(Error::Overloaded { .. }))));
    world.pass(soon);
    let timeout = Error::Timeout { need: 2, acked: 0, executed: Executed::No };
    assert_eq!(world.answer(first), Some(Err(timeout)));
}

#[test]
fn fast_peer_is_not_followed_without_majority() {
    let options = Options::new(id(1));
    let mut clock = ClusterClock::new(&options, &[1, 2, 3].map(id));
    for round in 1..100 {
        let now = Now { mono: Mono(round * 2_000_000), wall_ms: 1_700_000_000_000 + round * 2000 };
        clock.advance(now, &options);
        clock.start_round(&[id(2)], Hlc::default(), &options);
        let fast_ms = now.wall_ms + (round - 1) * 100;
        clock.on_reading(id(2), round, Reading { system_ms: fast_ms, cluster_ms: Some(fast_ms) });
        assert_eq!((clock.now(), clock.is_confirmed()), (now, true));
    }
}
