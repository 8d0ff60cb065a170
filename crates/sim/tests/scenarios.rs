//! Every scenario passes, and fails under its mutation.

use clap::ValueEnum as _;
use kvorum_sim::scenarios::Scenario;
use kvorum_sim::trace::Trace;

const SEEDS: std::ops::RangeInclusive<u64> = 1..=2;

#[test]
fn scenarios_are_clean() {
    for scenario in Scenario::value_variants() {
        for seed in SEEDS {
            let outcome = scenario.run(seed, None, Trace::default()).unwrap();
            assert_eq!(outcome.violations, [], "{scenario:?}, seed {seed}");
        }
    }
}

#[test]
fn scenarios_miss_their_rules() {
    for scenario in Scenario::value_variants() {
        let (rule, expected) = scenario.proves();
        for seed in SEEDS {
            let outcome = scenario.run(seed, Some(rule), Trace::default()).unwrap();
            let violated = |property| outcome.violations.iter().any(|v| v.property == property);
            let missed: Vec<_> = expected.iter().filter(|property| !violated(**property)).collect();
            assert!(missed.is_empty(), "{scenario:?}, seed {seed}: {:?}", outcome.violations);
        }
    }
}
