//! Evaluation on the leader: overlay, batches, flush, WATCH and expiry.

use std::time::Duration;

use kvorum_core::{
    Action, Answer, Compare, Condition, Error, Executed, Expiry, NodeId, Op, Outcome, Reply,
    RequestId, Step, Txn, Want,
};

use super::world::{KEYSPACE, PARTITION, World, stored};
use crate::raft::Mutation;
use crate::{Event, Report, Ticket};

const SECOND: Duration = Duration::from_secs(1);
const FLUSH: Op = Op::Flush { partition: PARTITION };

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

/// A world that node 1 leads.
fn world(mutation: Option<Mutation>) -> World {
    let mut world = World::without_rule(1, 3, mutation);
    world.limits.group_commit = Duration::ZERO;
    world.crash_all();
    world.run(2 * SECOND);
    assert_eq!(world.some_leader(), Some(node(1)));
    world
}

/// Checks that a property holds, and that it fails without its rule.
fn needs(mutation: Mutation, holds: fn(&mut World) -> bool) {
    assert!(holds(&mut world(None)));
    assert!(!holds(&mut world(Some(mutation))), "{mutation:?} goes unnoticed");
}

fn put(key: &'static str, value: &str) -> Op {
    Op::Put { key: key.into(), value: value.to_owned().into(), expiry: Expiry::Never, tag: 0 }
}

fn put_for_a_millisecond(key: &'static str) -> Op {
    Op::Put { key: key.into(), value: "v".into(), expiry: Expiry::After(SECOND / 1000), tag: 0 }
}

fn get(key: &'static str) -> Op {
    Op::Get { key: key.into(), want: Want::Value }
}

fn delete(key: &'static str) -> Op {
    Op::Delete { key: key.into() }
}

fn put_if(key: &'static str, condition: Condition) -> Op {
    let put = Step::new(key.into(), Action::Put { value: "set".into(), expiry: None, tag: 0 });
    Op::Txn(Txn { compare: vec![Compare { key: key.into(), condition }], ..Txn::always(put) })
}

fn id(seq: u64) -> RequestId {
    RequestId { seq, ..RequestId::default() }
}

fn outcome(world: &mut World, ticket: Ticket) -> Outcome<Reply> {
    world.run(SECOND);
    world.answers_to(ticket)[0].clone()
}

fn run(world: &mut World, op: Op, id: RequestId) -> Outcome<Reply> {
    let ticket = world.ask_as(world.some_leader().unwrap(), op, id, SECOND);
    outcome(world, ticket)
}

/// Evaluates all operations before any is applied, and returns the outcome of the last.
fn concurrently(world: &mut World, ops: impl IntoIterator<Item = Op>) -> Outcome<Reply> {
    let tickets: Vec<_> = ops.into_iter().map(|op| world.ask(node(1), op, SECOND)).collect();
    outcome(world, *tickets.last().unwrap())
}

fn fail_over(world: &mut World) {
    world.crash(node(1));
    world.run(3 * SECOND);
}

fn held(outcome: &Outcome<Reply>) -> bool {
    matches!(outcome, Ok(Reply::Txn(Answer { held: true, .. })))
}

fn batch(ops: impl IntoIterator<Item = Op>) -> Op {
    Op::Batch(ops.into_iter().collect())
}

fn summary(outcome: Outcome<Reply>) -> Vec<String> {
    let Ok(Reply::Batch(replies)) = outcome else { panic!("{outcome:?}") };
    let text = |reply| match reply {
        Reply::Found(item) => String::from_utf8(item.value.into()).unwrap(),
        Reply::Missing(_) => "nil".into(),
        _ => "OK".into(),
    };
    replies.into_iter().map(text).collect()
}

#[test]
fn group_commit_batches_writes_with_bounded_delay() {
    let mut world = World::new(1, 3);
    world.run(2 * SECOND);
    (world.fastest_sync, world.slowest_sync) = (50_000, 60_000);
    let before = world.counted(Event::Proposed);
    for _ in 0..10 {
        world.ask(node(1), put("k", "1"), SECOND);
    }
    assert_eq!(world.counted(Event::Proposed), before + 1);
    world.run(world.limits.group_commit);
    assert_eq!(world.counted(Event::Proposed), before + 2);
}

#[test]
fn failed_comparison_waits_for_observed_write() {
    needs(Mutation::ReplyBeforeCommit, |world| {
        world.ask(node(1), put("k", "1"), SECOND);
        let ticket = world.ask(node(1), put_if("k", Condition::Absent), SECOND);
        world.answers_to(ticket).is_empty() && !held(&outcome(world, ticket))
    });
}

#[test]
fn write_refused_during_transfer_leaves_no_trace() {
    needs(Mutation::KeepDroppedEffects, |world| {
        world.cut.insert((node(1), node(2)));
        world.transfer_leadership(node(1), node(2));
        let refused = concurrently(world, [put("k", "1")]);
        assert_eq!(refused.unwrap_err().executed(), Executed::No);
        held(&world.insist(put_if("k", Condition::Absent)))
    });
}

#[test]
fn delayed_attempt_cannot_succeed_after_failed_retry() {
    needs(Mutation::ForgetNoOpReplies, |world| {
        world.insist(put("k", "1")).unwrap();
        let retry = RequestId { since: Some(world.reached(node(1))), ..id(1) };
        assert!(!held(&run(world, put_if("k", Condition::Absent), retry)));
        world.insist(delete("k")).unwrap();
        fail_over(world);
        !held(&run(world, put_if("k", Condition::Absent), id(1)))
    });
}

#[test]
fn an_abandoned_write_cannot_land_after_its_successor() {
    needs(Mutation::IgnoreEpoch, |world| {
        run(world, put("k", "2"), RequestId { epoch: 1, ..id(2) }).unwrap();
        fail_over(world);
        run(world, put("k", "1"), id(1)).is_err() && stored(world, b"k")[1] == Some(b"2".into())
    });
}

#[test]
fn retried_batch_never_reads_own_later_write() {
    needs(Mutation::RereadOnRetry, |world| {
        let ops = batch([get("k"), put("k", "1"), get("k"), put("k", "2"), get("k")]);
        assert_eq!(summary(run(world, ops.clone(), id(1))), ["nil", "OK", "1", "OK", "2"]);
        fail_over(world);
        summary(run(world, ops, id(1))) == ["nil", "OK", "1", "OK"]
    });
}

#[test]
fn batch_stops_at_reply_limit_or_failing_operation() {
    let world = &mut world(None);
    world.insist(put("big", &"x".repeat(300 << 10))).unwrap();
    for last in [get("big"), put("k", "1")] {
        assert_eq!(summary(world.insist(batch([get("big"), get("big"), last]))).len(), 2);
    }
    // A large read is not logged for the sake of a later write.
    assert_eq!(summary(world.insist(batch([get("big"), put("k", "1")]))).len(), 1);
    let too_long = put("k", &"x".repeat(9 << 20));
    assert_eq!(
        summary(world.insist(batch([put("a", "1"), too_long.clone(), put("k", "1")]))),
        ["OK"]
    );
    assert!(matches!(world.insist(batch([too_long, put("k", "1")])), Err(Error::Invalid(_))));
    assert_eq!(world.insist(get("k")), Ok(Reply::Missing(None)));
}

#[test]
fn retried_pop_returns_large_value() {
    let world = &mut world(None);
    world.insist(put("k", &"x".repeat(7 << 20))).unwrap();
    let pop =
        Op::Txn(Txn::always(Step { key: "k".into(), action: Action::Delete, previous: true }));
    let first = run(world, pop.clone(), id(1)).unwrap();
    assert!(first.weight() > 7 << 20);
    fail_over(world);
    assert!(run(world, pop, id(1)) == Ok(first));
}

#[test]
fn flush_hides_only_earlier_writes() {
    let world = &mut world(None);
    world.insist(put("a", "1")).unwrap();
    let after = batch([get("a"), get("b"), put("c", "3"), get("c")]);
    assert_eq!(
        summary(concurrently(world, [put("b", "2"), FLUSH, after])),
        ["nil", "nil", "OK", "3"]
    );
    assert_eq!([1, 2, 3].map(|id| world.count(node(id))), [1; 3]);
}

fn watch(world: &mut World) -> Op {
    let watched = world.insist(Op::Txn(Txn::always(Step::new("k".into(), Action::Watch))));
    let Ok(Reply::Txn(answer)) = watched else { panic!("{watched:?}") };
    put_if("k", Condition::AbsentSince(answer.steps[0].version.unwrap()))
}

#[test]
fn watch_notices_exactly_the_keys_that_were_created() {
    for (ops, untouched) in [
        (vec![put("k", "1"), delete("k")], false),
        (vec![put("k", "1"), FLUSH], false),
        (vec![put_for_a_millisecond("k")], false),
        (vec![put("other", "1"), delete("other"), delete("k")], true),
        (vec![FLUSH], true),
    ] {
        let unapplied = &mut world(None);
        let exec = watch(unapplied);
        assert_eq!(
            held(&concurrently(unapplied, ops.iter().cloned().chain([exec]))),
            untouched,
            "{ops:?}"
        );

        let applied = &mut world(None);
        let exec = watch(applied);
        concurrently(applied, ops.clone()).unwrap();
        fail_over(applied);
        assert_eq!(held(&applied.insist(exec)), untouched, "{ops:?}");
    }
}

#[test]
fn watch_aborts_after_deletion_or_restart() {
    needs(Mutation::ForgetDeletions, |world| {
        let exec = watch(world);
        concurrently(world, [put("k", "1"), delete("k")]).unwrap();
        let aborted = !held(&world.insist(exec.clone()));
        world.crash_all();
        aborted && !held(&world.insist(exec))
    });
}

#[test]
fn corrupt_follower_value_does_not_stop_apply() {
    let world = &mut world(None);
    concurrently(world, [put("k", "1")]).unwrap();
    assert!(world.nodes.get_mut(&node(2)).unwrap().store.corrupt(KEYSPACE, b"k"));
    concurrently(world, [Op::Txn(Txn::always(Step::new("k".into(), Action::Add(1))))]).unwrap();
    assert_eq!(stored(world, b"k"), vec![Some(b"2".to_vec()); 3]);
    assert_eq!(world.given_up, []);
}

#[test]
fn oversized_commit_halts_replica_without_data_loss() {
    let world = &mut world(None);
    world.expects_reports = true;
    world.insist(put("k", &"x".repeat(1 << 20))).unwrap();
    // The follower has logged the entry, and learns only with the next heartbeat that it committed.
    world.run(SECOND / 100);
    world.nodes.get_mut(&node(2)).unwrap().store.max_commit = 64 << 10;
    world.run(SECOND);
    assert_eq!((&world.reports[..], world.wakes(node(2))), (&[Report::Halted][..], None));
    world.insist(put("other", "1")).unwrap();
    world.crash(node(2));
    world.nodes.get_mut(&node(2)).unwrap().store.max_commit = 16 << 20;
    world.restart(node(2));
    world.run(3 * SECOND);
    assert_eq!((world.count(node(2)), world.chunks), (2, 0));
}
