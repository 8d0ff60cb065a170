//! Every scenario passes, and fails under its mutation.

use clap::ValueEnum as _;
use kvorum_sim::checkers::Property;
use kvorum_sim::mutations::Mutation;
use kvorum_sim::scenarios::{PROOFS, Scenario};
use kvorum_sim::trace::Trace;

/// One for each layout.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=2;

#[test]
fn scenarios_are_clean() {
    for scenario in Scenario::value_variants() {
        // That one has its own layout, and takes as long as all others together.
        for seed in SEEDS.filter(|seed| *seed == 1 || *scenario != Scenario::FiftyNodes) {
            let outcome = scenario.run(seed, None, Trace::default()).unwrap();
            assert_eq!(outcome.violations, [], "{scenario:?}, seed {seed}");
        }
    }
}

#[test]
fn scenarios_miss_their_rules() {
    for (scenario, rule, expected) in PROOFS.iter().copied() {
        for seed in SEEDS {
            let outcome = scenario.run(seed, Some(rule), Trace::default()).unwrap();
            let violated = |property| outcome.violations.iter().any(|v| v.property == property);
            let missed: Vec<_> = expected.iter().filter(|property| !violated(**property)).collect();
            assert!(missed.is_empty(), "{rule:?}, seed {seed}: {:?}", outcome.violations);
        }
    }
}

#[test]
fn every_property_is_expected_to_notice_something() {
    let random = Mutation::noticed_by_simulation().flat_map(|(_, expected)| expected);
    let expected: Vec<_> = random.chain(PROOFS.iter().flat_map(|proof| proof.2)).collect();
    for property in &Property::ALL {
        assert!(expected.contains(&property), "{property}");
    }
}
