//! The rules of the shard itself, each kept, and each broken by its mutation.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Action, Error, Executed, Op, Reply, Step, Txn};
use kvorum_replication::Ticket;

use super::world::{TIMEOUT, World, get, id, key_in, put};
use super::{bulk, control, local_lease, relay, sessions, time};
use crate::links::{Links, Received};
use crate::wire::Envelope;
use crate::{Class, In, Mutation, Options, Out};

/// Whether the rule that a mutation breaks is kept.
fn keeps(rule: Mutation, broken: Option<Mutation>) -> bool {
    match rule {
        Mutation::TrustSuspectClock => time::leaves_stamping_to_the_earlier_clock(broken),
        Mutation::FollowOwnClock => time::ignores_a_step_of_its_own_clock(broken),
        Mutation::TrustClockAtStart => time::learns_the_time_at_startup(broken),
        Mutation::KeepClockReadings => time::counts_only_fresh_readings(broken),
        Mutation::OverfillFrames => seals_frames_its_header_can_count(broken),
        Mutation::NoRelay => relay::serves_across_a_cut(broken),
        Mutation::RelayLossAsRefusal => relay::reports_a_lost_write_as_unknown(broken),
        Mutation::RelayWithoutId => relay::executes_a_relayed_write_once(broken),
        Mutation::AppendsOnDataLane => bulk::keeps_the_data_stream_free(broken),
        Mutation::IgnoreWaiting => does_nothing_that_waited_too_long(broken),
        Mutation::ResendAsNew => executes_nothing_twice(broken),
        Mutation::AcknowledgeIncomplete => sessions::acknowledges_only_answered_writes(broken),
        Mutation::KeepMovedData => control::frees_the_source_of_a_move(broken),
        Mutation::BlindMetadataWrite => control::keeps_concurrent_commands(broken),
        Mutation::IgnoreSeals => control::holds_requests_while_sealed(broken),
        Mutation::IgnoreLocalLease => local_lease::refuses_when_isolated(broken),
        Mutation::KeepEpoch => sessions::fences_abandoned_writes(broken),
    }
}

#[test]
fn every_rule_is_kept() {
    for rule in Mutation::ALL {
        assert!(keeps(rule, None), "{rule:?}");
    }
}

#[test]
fn every_mutation_is_noticed() {
    for rule in Mutation::ALL {
        assert!(!keeps(rule, Some(rule)), "{rule:?} goes unnoticed");
    }
}

fn executes_nothing_twice(broken: Option<Mutation>) -> bool {
    let mut world = World::strong(4, |options| options.mutation = broken);
    let key = key_in(0);
    let ask = |world: &mut World, op| {
        let ticket = world.ask(id(4), op);
        world.end_turn(id(4));
        ticket
    };
    ask(&mut world, put(&key, "0"));
    world.live(Duration::from_secs(1));
    let add = Step { key: key.clone().into(), action: Action::Add(1), previous: false };
    ask(&mut world, Op::Txn(Txn::always(add)));
    // The leader takes it, and its answer is lost.
    world.deliver((id(4), id(1), Class::Data));
    world.disconnect(id(4), id(1));
    world.connect(id(4), id(1));
    world.live(Duration::from_secs(1));
    let read = ask(&mut world, get(&key));
    world.live(Duration::from_millis(100));
    match world.answer(read) {
        Some(Ok(Reply::Found(item))) => item.value == "1",
        other => panic!("{other:?}"),
    }
}

fn seals_frames_its_header_can_count(broken: Option<Mutation>) -> bool {
    let large = |me| Options {
        frame_bytes: 64 << 20,
        max_peer_bytes: 64 << 20,
        mutation: broken,
        ..Options::new(id(me))
    };
    let mut from = Links::new(&large(1), 1);
    let mut to = Links::new(&large(2), 1);
    from.up(id(2));
    to.up(id(1));
    let mut out = Vec::new();
    let many = u64::from(u16::MAX) + 10;
    for n in 0..many {
        let error = Error::Unavailable { need: 2, live: 0 };
        let envelope = Envelope::Forwarded { id: Ticket(n), outcome: Err(error) };
        from.push(id(2), &envelope, &mut out);
    }
    from.flush(&mut out);
    let mut envelopes = Vec::new();
    let frames = out.into_iter().map(|out| match out {
        Out::Send { frame, .. } => frame,
        other => panic!("{other:?}"),
    });
    let received: Vec<Received> =
        frames.map(|frame: Bytes| to.receive(id(1), frame, &mut envelopes)).collect();
    received.iter().all(|received| *received == Received::Fresh) && envelopes.len() as u64 == many
}

fn does_nothing_that_waited_too_long(broken: Option<Mutation>) -> bool {
    let mut world = World::new(3, |options| options.mutation = broken);
    let write = world.ask(id(1), put("k", "v"));
    world.end_turn(id(1));
    let frame = world.streams.get_mut(&(id(1), id(2), Class::Data)).unwrap().pop_front().unwrap();
    let arrived = world.now;
    // The receiver is busy until the coordinator has given up.
    world.pass(TIMEOUT + Duration::from_millis(1));
    let given_up = Error::Timeout { need: 2, acked: 0, executed: Executed::Unknown };
    assert_eq!(world.answer(write), Some(Err(given_up)));
    world.turn(id(2), In::Frame { from: id(1), body: frame, arrived });
    world.node(id(2)).store.client_records() == 0
}
