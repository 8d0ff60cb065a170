//! Shards with a control plane.

use std::sync::Arc;
use std::time::Duration;

use kvorum_control::{Command, Metadata, NodeInfo, Plan, Policy};
use kvorum_core::format::FEATURE_LEVELS;
use kvorum_core::{
    Action, Executed, Hlc, HybridClock, KeyspaceId, Op, Outcome, Reply, Slot, Step, Store, Txn,
    Writer,
};
use kvorum_replication::Ticket;

use super::world::{World, get, id, key_in, put};
use crate::{ControlOptions, In, Mutation, Out, Shard};

/// Four nodes, of which the first three vote in the metadata group.
fn cluster(broken: Option<Mutation>) -> World {
    with_control(World::strong(4, |options| options.mutation = broken))
}

pub(super) fn with_control(mut world: World) -> World {
    for node in &mut world.nodes {
        let options = node.shard.options.clone();
        let bootstrap = Arc::clone(node.shard.layout());
        let clock = HybridClock::new(Writer::new(options.me, 1), Hlc::default());
        let metadata = Arc::new(Metadata::genesis(&bootstrap));
        let info = NodeInfo { weight: 1, feature_levels: FEATURE_LEVELS, ..NodeInfo::default() };
        let control = ControlOptions {
            info,
            policy: Policy::SERVER,
            bootstrap,
            data_lost: false,
            encrypted: false,
        };
        node.shard = Shard::with_control(options, control, metadata, clock);
    }
    for a in 1..=4 {
        (1..a).for_each(|b| world.connect(id(a), id(b)));
    }
    run(&mut world, 3);
    world
}

fn run(world: &mut World, seconds: u32) {
    for _ in 0..seconds * 50 {
        world.live(Duration::from_millis(20));
        (1..=4).for_each(|node| world.sync(id(node)));
    }
}

fn administer(world: &mut World, node: usize, command: Command, dry_run: bool) -> Ticket {
    let ticket = world.next_ticket();
    world.turn(id(node), In::Admin { ticket, command, dry_run });
    ticket
}

fn outcome(world: &World, wanted: Ticket) -> &Outcome<Box<Plan>> {
    let found = world.others.iter().find_map(|(_, out)| match out {
        Out::Admin { ticket, outcome } if *ticket == wanted => Some(outcome),
        _ => None,
    });
    found.expect("the command is answered")
}

fn value(world: &mut World, node: usize, key: &str) -> Vec<u8> {
    let ticket = world.ask(id(node), get(key));
    run(world, 1);
    match world.answer(ticket) {
        Some(Ok(Reply::Found(item))) => item.value.to_vec(),
        other => panic!("{other:?}"),
    }
}

pub(super) fn keeps_concurrent_commands(broken: Option<Mutation>) -> bool {
    let mut world = cluster(broken);
    let tickets = [1_u16, 2, 3, 4]
        .map(|node| administer(&mut world, node.into(), Command::CreateDatabase(node), false));
    run(&mut world, 2);
    assert!(tickets.iter().all(|ticket| outcome(&world, *ticket).is_ok()));
    world.nodes.iter().all(|node| node.shard.layout().keyspaces().len() == 5)
}

pub(super) fn frees_the_source_of_a_move(broken: Option<Mutation>) -> bool {
    let mut world = cluster(broken);
    let key = key_in(0);
    let stored = |world: &World| {
        world.nodes[0]
            .store
            .header(KeyspaceId::DEFAULT, Slot::of(key.as_bytes()), key.as_bytes())
            .is_some()
    };
    world.ask(id(1), put(&key, "v"));
    run(&mut world, 1);
    assert!(stored(&world));
    administer(&mut world, 2, Command::Drain(id(1)), false);
    run(&mut world, 15);
    assert_eq!(world.nodes[0].shard.layout().partitions_on(id(1)).count(), 0);
    assert_eq!(value(&mut world, 1, &key), b"v");
    !stored(&world)
}

/// No command follows the seal, so the reconciler lifts it.
pub(super) fn holds_requests_while_sealed(broken: Option<Mutation>) -> bool {
    let mut world = cluster(broken);
    let seal =
        Command::Set { name: format!("sealed.{}", KeyspaceId::DEFAULT.0), value: "1".into() };
    let sealed = administer(&mut world, 4, seal, false);
    run(&mut world, 1);
    assert!(outcome(&world, sealed).is_ok());
    let key = key_in(0);
    let write = world.ask(id(1), put(&key, "sealed"));
    run(&mut world, 14);
    let refused = world.answer(write).unwrap().is_err_and(|error| error.executed() == Executed::No);
    world.ask(id(1), put(&key, "lifted"));
    run(&mut world, 1);
    assert_eq!(value(&mut world, 4, &key), b"lifted");
    refused
}

#[test]
fn a_dry_run_changes_nothing() {
    let mut world = cluster(None);
    let before = Arc::clone(world.nodes[0].shard.layout());
    let ticket = administer(&mut world, 4, Command::Drain(id(1)), true);
    run(&mut world, 2);
    assert!(outcome(&world, ticket).as_ref().unwrap().moves.len() >= 12);
    assert!(world.nodes.iter().all(|node| *node.shard.layout() == before));
}

#[test]
fn a_command_without_a_quorum_is_not_executed() {
    let mut world = cluster(None);
    (1..=3).for_each(|node| world.disconnect(id(4), id(node)));
    let ticket = administer(&mut world, 4, Command::CreateDatabase(1), false);
    run(&mut world, 2);
    assert_eq!(outcome(&world, ticket).as_ref().unwrap_err().executed(), Executed::No);
    (1..=3).for_each(|node| world.connect(id(4), id(node)));
    run(&mut world, 3);
    assert!(world.nodes.iter().all(|node| node.shard.layout().database(1).is_none()));
}

#[test]
fn writes_in_flight_during_a_split_run_once() {
    let mut world = cluster(None);
    let key = key_in(0);
    administer(&mut world, 2, Command::SplitKeyspace("default".into(), 32), false);
    for round in 0..200 {
        let node = id(round % 4 + 1);
        world.ask(node, Op::Txn(Txn::always(Step::new(key.clone().into(), Action::Add(1)))));
        world.sync(node);
        world.pass(Duration::from_millis(1));
        for stream in world.streams.keys().copied().collect::<Vec<_>>() {
            world.deliver(stream);
        }
    }
    assert_eq!(world.nodes[3].shard.layout().partitions(KeyspaceId::DEFAULT).count(), 32);
    run(&mut world, 3);
    assert_eq!(world.replies.iter().filter(|(_, outcome)| outcome.is_ok()).count(), 200);
    assert_eq!(value(&mut world, 4, &key), b"200");
}

#[test]
fn eventual_writes_report_existence_during_split() {
    let mut world = with_control(World::new(4, |options| options.leaderless.hints = false));
    let key = |round: usize| format!("k{round}");
    for round in 0..200 {
        world.ask(id(1), put(&key(round), "v"));
    }
    run(&mut world, 1);
    // Node 4 misses these keys, so only the other replicas can tell that they exist.
    (1..=3).for_each(|node| world.disconnect(id(node), id(4)));
    for round in 0..200 {
        world.ask(id(1), put(&format!("missed{round}"), "v"));
    }
    run(&mut world, 1);
    (1..=3).for_each(|node| world.connect(id(node), id(4)));
    administer(&mut world, 2, Command::SplitKeyspace("default".into(), 32), false);
    let mut expected = Vec::new();
    for round in 0..200 {
        let node = id(round % 4 + 1);
        let absent = format!("absent{round}");
        expected.push((world.ask(node, Op::Delete { key: key(round).into() }), true));
        expected.push((world.ask(node, Op::Delete { key: absent.into() }), false));
        expected.push((world.ask(node, put(&format!("new{round}"), "v")), false));
        expected.push((world.ask(id(4), put(&format!("missed{round}"), "w")), true));
        world.end_turn(id(4));
        world.sync(node);
        world.pass(Duration::from_millis(1));
        for stream in world.streams.keys().copied().collect::<Vec<_>>() {
            world.deliver(stream);
        }
    }
    assert_eq!(world.nodes[3].shard.layout().partitions(KeyspaceId::DEFAULT).count(), 32);
    run(&mut world, 1);
    for (ticket, existed) in expected {
        let answer = world.answer(ticket);
        let is_right =
            matches!(answer, Some(Ok(Reply::Written { was_live, .. })) if was_live == existed);
        assert!(is_right, "{ticket:?} should report {existed}: {answer:?}");
    }
}

#[test]
fn partition_unavailable_while_quorum_awaits_snapshot() {
    let mut world = with_control(World::strong(4, |options| {
        (options.raft.kept_log_bytes, options.raft.least_dropped) = (0, 1);
        options.raft.piece.items = 1;
    }));
    let layout = Arc::clone(world.nodes[0].shard.layout());
    let key = key_in(0);
    let partition = layout.partition_of(KeyspaceId::DEFAULT, Slot::of(key.as_bytes())).unwrap();
    let [leader, follower, lagging] = layout.replicas(partition).try_into().unwrap();
    let others = |node| (1..=4).map(id).filter(move |other| *other != node);
    others(lagging).for_each(|other| world.disconnect(lagging, other));
    run(&mut world, 3);
    for n in 0..300 {
        world.ask(leader, put(&format!("{{{key}}}{n}"), "v"));
    }
    run(&mut world, 2);
    others(follower).for_each(|other| world.disconnect(follower, other));
    others(lagging)
        .filter(|other| *other != follower)
        .for_each(|other| world.connect(lagging, other));
    let mut seen: Vec<_> = (0..2000)
        .map(|_| {
            // One hop at a time, so that the snapshot takes seconds.
            world.pass(Duration::from_millis(10));
            for stream in world.streams.keys().copied().collect::<Vec<_>>() {
                while world.deliver(stream) {}
            }
            (1..=4).for_each(|node| world.sync(id(node)));
            let state = world.node(leader).shard.cluster().unwrap();
            (state.view.leader(partition), state.partition_health().unavailable)
        })
        .collect();
    seen.dedup();
    assert!(seen.ends_with(&[(Some(leader), 1), (Some(leader), 0)]), "{seen:?}");
}

#[test]
fn capacity_report_includes_writes_since_measurement() {
    let mut world = cluster(None);
    let used_bytes = world.nodes[0].store.live_bytes();
    world.turn(id(1), In::Capacity { used_bytes, free_bytes: 100_000 });
    world.ask(id(1), put(&key_in(0), &"v".repeat(30_000)));
    run(&mut world, 2);
    let view = world.nodes[0].shard.cluster().unwrap().view;
    let report = &view.reports[&id(1)];
    assert!(report.used_bytes >= 30_000 && report.free_bytes <= 70_000, "{report:?}");
}
