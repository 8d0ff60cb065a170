//! Every scenario passes, and fails under its mutation.

use clap::ValueEnum as _;
use kvorum_sim::checkers::Property;
use kvorum_sim::mutations::Mutation;
use kvorum_sim::scenarios::{PROOFS, Scenario};
use kvorum_sim::trace::Trace;

/// One for each layout.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=2;

#[cfg(test)]
fn are_clean(seed: u64, is_wanted: fn(Scenario) -> bool) {
    for scenario in Scenario::value_variants().iter().filter(|scenario| is_wanted(**scenario)) {
        let outcome = scenario.run(seed, None, Trace::default()).unwrap();
        assert_eq!(outcome.violations, [], "{scenario:?}, seed {seed}");
    }
}

#[test]
fn scenarios_are_clean() {
    are_clean(1, |scenario| scenario != Scenario::FiftyNodes);
}

#[test]
#[ignore = "slow"]
fn scenarios_are_clean_in_the_other_layout() {
    are_clean(2, |scenario| scenario != Scenario::FiftyNodes);
}

/// This one has its own layout, and takes as long as all others together.
#[test]
#[ignore = "slow"]
fn fifty_nodes_are_clean() {
    are_clean(1, |scenario| scenario == Scenario::FiftyNodes);
}

#[test]
#[ignore = "slow"]
fn scenarios_miss_their_rules() {
    let mut unnoticed = Vec::new();
    for (scenario, rule, expected) in PROOFS.iter().copied() {
        for seed in SEEDS {
            let outcome = scenario.run(seed, Some(rule), Trace::default()).unwrap();
            let violated = |property| outcome.violations.iter().any(|v| v.property == property);
            if !expected.iter().copied().all(violated) {
                unnoticed.push(format!("{rule:?}, seed {seed}: {:?}", outcome.violations));
            }
        }
    }
    assert!(unnoticed.is_empty(), "{unnoticed:#?}");
}

#[test]
fn every_property_is_expected_to_notice_something() {
    let random = Mutation::noticed_by_simulation().flat_map(|(_, expected)| expected);
    let expected: Vec<_> = random.chain(PROOFS.iter().flat_map(|proof| proof.2)).collect();
    for property in &Property::ALL {
        assert!(expected.contains(&property), "{property}");
    }
}
