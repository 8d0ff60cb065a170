//! Histories that each property must accept or refuse.

use kvorum_core::{NodeId, Version, Wait, WaiterId, Want};
use kvorum_replication::Ticket;

use super::*;
use crate::history::Written;
use crate::strong::collections::{Command, Elements, digest};
use crate::strong::object::{Invocation, Watch};

const WORLD: RunFacts = RunFacts {
    healed: Mono(0),
    disks_kept: true,
    time_unknown: false,
    log_time_stalled: None,
    epoch_ms: 0,
    clock_error_ms: 10,
    gc_lag_ms: 0,
};

const fn written(number: u64, ttl_ms: u64) -> Written {
    Written { number, len: 20, ttl_ms }
}

fn operation(asked: Invocation, invoked: u64, completed: u64, ending: Completion) -> Operation {
    let completed = Some((Mono(completed), ending));
    Operation { completed, ..Operation::new(0, asked, Mono(invoked)) }
}

fn told(saw: StepResult) -> Completion {
    Completion::Response(Response { held: true, steps: vec![saw] })
}

fn put(number: u64, ttl_ms: u64, invoked: u64, ending: Completion) -> Operation {
    let asked = Invocation::plain(TxnStep::Put(0, written(number, ttl_ms)), Want::Value);
    operation(asked, invoked, invoked + 10, ending)
}

fn done(existed: bool) -> Completion {
    told(StepResult { existed, before: None, sum: None })
}

fn read(seen: Option<u64>, invoked: u64) -> Operation {
    let saw = StepResult { existed: seen.is_some(), before: Some(seen), sum: None };
    operation(Invocation::plain(TxnStep::Read(0), Want::Value), invoked, invoked + 10, told(saw))
}

fn add(sum: u64, invoked: u64) -> Operation {
    let saw = StepResult { existed: sum > 1, before: None, sum: Some(sum) };
    let asked = Invocation::transaction(Vec::new(), vec![TxnStep::Add(0)], Vec::new());
    operation(asked, invoked, invoked + 10, told(saw))
}

fn violated(history: &[Operation]) -> Vec<Property> {
    check(history, WORLD).into_iter().map(|violation| violation.property).collect()
}

const S1: Property = Property::StrongIsLinearizable;

#[test]
fn detects_stale_read_unless_concurrent() {
    assert_eq!(violated(&[put(7, 0, 100, done(false)), read(None, 200)]), [S1]);
    assert_eq!(violated(&[put(7, 0, 100, done(false)), read(None, 105)]), []);
    assert_eq!(violated(&[put(7, 0, 100, done(true))]), [S1]);
}

#[test]
fn only_unknown_failures_may_become_visible() {
    let refused = put(7, 0, 100, Completion::Failed(Executed::No));
    assert_eq!(violated(&[refused, read(Some(7), 200)]), [S1, Property::NotExecutedNeverShows]);
    let unknown = || put(7, 0, 100, Completion::Failed(Executed::Unknown));
    assert_eq!(violated(&[unknown(), read(Some(7), 200)]), []);
    assert_eq!(violated(&[unknown(), read(None, 200), read(Some(7), 300)]), []);
}

#[test]
fn detects_mistimed_expiry_and_resurrection() {
    let put = || put(7, 1_000, 0, done(false));
    assert_eq!(
        violated(&[put(), read(None, 900_000)]),
        [Property::ExpiryFollowsTrueTime],
        "too early"
    );
    assert_eq!(
        violated(&[put(), read(Some(7), 1_100_000)]),
        [Property::ExpiryFollowsTrueTime],
        "too late"
    );
    assert_eq!(violated(&[put(), read(Some(7), 900_000), read(None, 1_100_000)]), []);
    assert_eq!(violated(&[put(), read(None, 1_000_000), read(Some(7), 1_001_000)]), [S1]);
}

#[test]
fn increments_that_were_lost_or_doubled_are_noticed() {
    let look = |count| Operation { final_check: true, ..read(Some(count), 1_000) };
    let s3 = Property::IncrementsCountOnce;
    assert_eq!(violated(&[add(1, 0), add(2, 100), look(2)]), []);
    assert_eq!(violated(&[add(1, 0), add(2, 100), look(1)]), [S1, s3]);
    assert_eq!(violated(&[add(1, 0), add(2, 100), look(3)]), [S1, s3]);
    assert_eq!(violated(&[add(1, 0), add(1, 100)]), [S1, s3]);
}

#[test]
fn a_final_check_that_fails_is_noticed() {
    let failed = put(7, 0, 100, Completion::Failed(Executed::No));
    let look = Operation { final_check: true, ..failed };
    assert_eq!(violated(std::slice::from_ref(&look)), [Property::StrongRecoversAfterHealing]);
    let again = put(8, 0, 200, done(false));
    let again = Operation { final_check: true, ..again };
    assert_eq!(violated(&[look.clone(), again.clone()]), []);
    assert_eq!(violated(&[again, look]), [Property::StrongRecoversAfterHealing]);
}

#[test]
fn detects_read_beyond_staleness_bound() {
    let stale = |seen, invoked, max_ms| {
        let level = Some(Consistency::Stale { max_ms });
        Operation { level, ..read(seen, invoked) }
    };
    let put = |number, invoked| put(number, 0, invoked, done(number > 7));
    let history = |last| [put(7, 1_000), put(8, 20_000), read(Some(8), 40_000), last];
    assert_eq!(violated(&history(stale(Some(7), 60_000, 50))), []);
    assert_eq!(violated(&history(stale(Some(8), 60_000, 0))), []);
    assert_eq!(violated(&history(stale(Some(7), 60_000, 30))), [Property::AnswersAreNotTooOld]);
    assert_eq!(violated(&history(stale(Some(9), 60_000, 50))), [Property::AnswersAreNotTooOld]);
}

fn batched(batch: u64, operation: Operation) -> Operation {
    Operation { batch: Some(Ticket(batch)), ..operation }
}

#[test]
fn pipelined_read_sees_only_earlier_writes() {
    let history = |before, after| {
        [read(before, 0), put(7, 0, 0, done(false)), read(after, 0)].map(|o| batched(1, o))
    };
    assert_eq!(violated(&history(None, Some(7))), []);
    assert_eq!(violated(&history(Some(7), Some(7))), [Property::PipelinesAreOrdered]);
    assert_eq!(violated(&history(None, None)), [Property::PipelinesAreOrdered]);
}

#[test]
fn abandoned_write_cannot_land_after_successor() {
    let history = |existed, seen| {
        let abandoned = put(7, 0, 0, Completion::Failed(Executed::Unknown));
        [batched(1, abandoned), batched(2, put(8, 0, 100, done(existed))), read(Some(seen), 200)]
    };
    assert_eq!(violated(&history(true, 8)), []);
    assert_eq!(violated(&history(false, 8)), []);
    assert_eq!(violated(&history(false, 7)), [Property::PipelinesAreOrdered]);
}

#[test]
fn an_abandoned_batch_executes_only_a_prefix() {
    let history = |steps: [TxnStep; 2]| {
        let unknown = || Completion::Failed(Executed::Unknown);
        let [first, second] =
            steps.map(|step| batched(1, operation(Invocation::always(&[step]), 0, 10, unknown())));
        [first, second, read(Some(1), 100)]
    };
    let put = TxnStep::Put(0, written(7, 0));
    assert_eq!(violated(&history([TxnStep::Add(0), put])), []);
    assert_eq!(violated(&history([put, TxnStep::Add(0)])), [Property::PipelinesAreOrdered]);
}

#[test]
fn watch_must_notice_short_lived_value() {
    let step =
        |step, at, existed| operation(Invocation::always(&[step]), at, at + 10, done(existed));
    let watch = || step(TxnStep::Watch(0, 3), 0, false);
    let exec = |held| {
        let watch = Some(Watch { at: 0, number: 3, since: Version::default() });
        let ending = Completion::Response(Response { held, steps: Vec::new() });
        operation(Invocation { watch, ..Invocation::always(&[]) }, 300, 310, ending)
    };
    let touched = |held| {
        [watch(), put(7, 0, 100, done(false)), step(TxnStep::Delete(0), 200, true), exec(held)]
    };
    assert_eq!(violated(&[watch(), exec(true)]), []);
    assert_eq!(violated(&[watch(), exec(false)]), []);
    assert_eq!(violated(&touched(false)), []);
    assert_eq!(violated(&touched(true)), [S1]);
}

#[test]
fn rollback_excuses_no_earlier_read_or_refused_write() {
    let late = |seen| Operation { after_rollback: true, ..read(seen, 300) };
    assert_eq!(violated(&[put(7, 0, 100, done(false)), late(None)]), []);
    assert_eq!(violated(&[put(7, 0, 100, done(false)), read(None, 200), late(None)]), [S1]);
    let refused = put(7, 0, 100, Completion::Failed(Executed::No));
    assert_eq!(violated(&[refused, late(Some(7))]), [Property::NotExecutedNeverShows]);
}

fn command(command: Command, invoked: u64, reply: &[u64]) -> Operation {
    let saw = StepResult { existed: false, before: None, sum: Some(digest(reply.iter().copied())) };
    operation(Invocation::always(&[TxnStep::Command(command)]), invoked, invoked + 10, told(saw))
}

/// Pushes 7, 8 and 9 to an empty list.
fn push(invoked: u64) -> Operation {
    command(Command::Push(Elements { first: 7, count: 3, len: 20 }), invoked, &[3])
}

#[test]
fn detects_lost_duplicated_or_reordered_element() {
    let history = |first, second, rest| {
        let pop = |invoked, element| command(Command::Pop(1), invoked, &[element]);
        violated(&[push(0), pop(100, first), pop(200, second), command(Command::Range, 300, rest)])
    };
    assert_eq!(history(7, 8, &[9]), []);
    assert_eq!(history(7, 8, &[]), [S1]);
    assert_eq!(history(7, 7, &[8, 9]), [S1]);
    assert_eq!(history(8, 7, &[9]), [S1]);
}

#[test]
fn timed_out_blocking_pop_takes_nothing() {
    let history = |conclusive, popped, rest| {
        let waiter = WaiterId { node: NodeId::FIRST, number: 1 };
        let wait = Wait { waiter, since_ms: 0, duration: Wait::ROUND, renews: false };
        let pop = command(Command::BlockingPop { wait, conclusive }, 100, popped);
        violated(&[push(0), pop, command(Command::Range, 200, rest)])
    };
    assert_eq!(history(true, &[9], &[7, 8]), []);
    assert_eq!(history(true, &[], &[7, 8, 9]), [S1], "the list was never empty");
    assert_eq!(history(false, &[], &[7, 8, 9]), []);
    assert_eq!(history(false, &[], &[7, 8]), [S1]);
}

#[test]
fn a_script_that_is_not_atomic_is_noticed() {
    let history = |count, hash| {
        let script = Command::Script(5);
        let increment = Command::Increment;
        let both = [command(script, 100, &[1, 7]), command(increment, 105, &[count])];
        violated(&[[push(0), command(Command::GetAll, 200, hash)], both].concat())
    };
    assert_eq!(history(2, &[1, 2, 5, 7]), []);
    assert_eq!(history(1, &[1, 1, 5, 7]), [S1], "a lost update");
    assert_eq!(history(2, &[1, 2]), [S1], "a write of the script is missing");
}
