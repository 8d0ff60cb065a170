//! A few seeds on every test run; `just slow simulation` runs many.

use std::time::Duration;

use kvorum_sim::mutations::Mutation;
use kvorum_sim::settings::Settings;
use kvorum_sim::trace::Trace;
use kvorum_sim::{Outcome, run_seed};

fn run(seed: u64, seconds: u64, mutation: Option<Mutation>) -> anyhow::Result<Outcome> {
    run_seed(seed, Duration::from_secs(seconds), mutation, Trace::default())
}

#[test]
fn no_seed_violates_a_property() {
    for seed in 1..=12 {
        let outcome = run(seed, 20, None).unwrap();
        let replay = format!("cargo run -p kvorum-sim -- --first {seed} --seeds 1 --seconds 20");
        assert_eq!(outcome.violations, [], "replay: {replay} --trace");
        assert!(outcome.operations.0 > 0, "seed {seed}: no operation succeeded");
    }
}

#[test]
fn the_same_seed_takes_the_same_course_twice() {
    for seed in [3, 4, 5] {
        let first = run(seed, 15, None).unwrap();
        let second = run(seed, 15, None).unwrap();
        assert_eq!(first.trace, second.trace, "seed {seed}");
        assert_eq!(first.operations, second.operations, "seed {seed}");
    }
    assert_ne!(run(3, 15, None).unwrap().trace, run(4, 15, None).unwrap().trace);
}

#[test]
fn a_store_that_skips_its_syncs_is_noticed() {
    let mutation = Some(Mutation::named("SkipSync").unwrap());
    let noticed = (1..=20).any(|seed| !run(seed, 30, mutation).unwrap().violations.is_empty());
    assert!(noticed, "a checker that notices nothing is worthless");
}

#[test]
#[ignore = "slow"]
fn detects_counting_superseded_acks_in_first_attempt() {
    let mutation = Some(Mutation::named("CountSupersededInFirstAttempt").unwrap());
    // About one seed in sixteen shows it, the first of these among them.
    let noticed = (348..400).any(|seed| {
        let violations = run(seed, 30, mutation).unwrap().violations;
        violations.iter().any(|violation| violation.property.number() == "E7")
    });
    assert!(noticed, "a checker that notices nothing is worthless");
}

#[test]
fn a_sweep_that_leaks_pages_is_noticed() {
    let mutation = Some(Mutation::named("LeakPages").unwrap());
    let noticed = (1..=20).any(|seed| !run(seed, 20, mutation).unwrap().violations.is_empty());
    assert!(noticed, "the workload has no collection with pages, or nothing checks them");
}

#[test]
fn detects_endless_turn_in_raft_replica() {
    let mutation = Some(Mutation::named("ConfirmInEveryPass").unwrap());
    let violations = run(16, 1, mutation).unwrap().violations;
    assert!(violations.iter().any(|violation| violation.property.number() == "A6"));
}

#[test]
#[ignore = "slow"]
fn a_turn_that_does_not_end_is_noticed() {
    let mutation = Some(Mutation::named("RequeueThrottledReads").unwrap());
    // It takes a sole voter, which confirms a read index within the turn, and a slow spell.
    let may_show = |seed: &u64| {
        let settings = Settings::draw(*seed, Duration::from_secs(30));
        settings.policy.replication_factor == Some(1) && settings.shard.stopwatch.is_some()
    };
    let noticed = (1..=1000).filter(may_show).any(|seed| {
        let violations = run(seed, 30, mutation).unwrap().violations;
        violations.iter().any(|violation| violation.property.number() == "A6")
    });
    assert!(noticed, "no command is slow, or nothing checks that turns end");
}

#[test]
#[ignore = "slow"]
fn detects_write_overtaking_long_del() {
    let mutation = Some(Mutation::named("OvertakeLongCommands").unwrap());
    let noticed = (1..=20).any(|seed| {
        let violations = run(seed, 30, mutation).unwrap().violations;
        violations.iter().any(|violation| violation.property.number() == "S9")
    });
    assert!(noticed, "no client pipelines behind a long command, or nothing checks its replies");
}
