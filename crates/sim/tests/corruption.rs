//! The corruption sweep. `KVORUM_TRIALS` and `KVORUM_FIRST_TRIAL` select the seeds.

use kvorum_sim::corruption::{COMBINATIONS, lost_value, trial};

#[test]
fn one_flipped_bit_anywhere_on_any_number_of_nodes_loses_nothing() {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let first = number("KVORUM_FIRST_TRIAL", 0);
    let seeds = first..first + number("KVORUM_TRIALS", COMBINATIONS);
    let failures: Vec<_> =
        seeds.filter_map(|seed| Some(format!("{:#}", trial(seed).err()?))).collect();
    let replay = "KVORUM_FIRST_TRIAL=N KVORUM_TRIALS=1 cargo test -p kvorum-sim --test corruption";
    assert!(failures.is_empty(), "{}\nreplay: {replay}", failures.join("\n"));
}

#[test]
fn a_value_lost_in_an_unapplied_entry_costs_only_its_key() {
    for seed in 0..4 {
        lost_value(seed, 1).unwrap();
        lost_value(seed, 3).unwrap();
    }
}
