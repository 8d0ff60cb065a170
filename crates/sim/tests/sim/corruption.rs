//! The corruption sweep. `KVORUM_TRIALS` and `KVORUM_FIRST_TRIAL` select the seeds.

use kvorum_core::Mode;
use kvorum_sim::corruption::{
    Absence, BLOCK_COMBINATIONS, COMBINATIONS, TABLE_COMBINATIONS, TailLoss, block_trial,
    is_proved_when_one_replica_counts, lost_tail, lost_tail_in_power_cut, lost_value, table_trial,
    trial, unproved_writes,
};
use kvorum_sim::mutations::Mutation;

fn sweep(test: &str, trials: u64, trial: fn(u64) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let number = |name, default| std::env::var(name).map_or(Ok(default), |n| n.parse::<u64>());
    let first = number("KVORUM_FIRST_TRIAL", 0)?;
    let seeds = first..first + number("KVORUM_TRIALS", trials)?;
    let failures: Vec<_> =
        seeds.filter_map(|seed| Some(format!("{:#}", trial(seed).err()?))).collect();
    let replay = "KVORUM_FIRST_TRIAL=N KVORUM_TRIALS=1 cargo test -p kvorum-sim corruption::";
    assert!(failures.is_empty(), "{}\nreplay: {replay}{test}", failures.join("\n"));
    Ok(())
}

#[test]
fn one_flipped_bit_per_node_loses_nothing() {
    sweep("one_flipped_bit", COMBINATIONS, trial).unwrap();
}

#[test]
fn one_bad_block_per_node_loses_nothing() {
    sweep("one_bad_block", BLOCK_COMBINATIONS, block_trial).unwrap();
}

#[test]
#[ignore = "slow"]
fn bad_block_with_disk_index_loses_nothing() {
    sweep("bad_block_with_disk_index", TABLE_COMBINATIONS, table_trial).unwrap();
}

#[test]
fn replica_with_lost_tail_elects_no_stale_leader() {
    for seed in 0..4 {
        lost_tail(seed, TailLoss::WithoutTrace, None).unwrap();
        let trusting = Mutation::Raft(kvorum_replication::raft::Mutation::TrustTail);
        let error =
            lost_tail(seed, TailLoss::WithoutTrace, Some(trusting)).unwrap_err().to_string();
        assert!(error.contains("without the replica that has the write"), "{error}");
    }
}

#[test]
fn lost_last_frame_waits_for_the_intact_replica() {
    for seed in 0..8 {
        lost_tail(seed, TailLoss::AfterProcessCrash, None).unwrap();
    }
}

#[test]
fn write_that_all_replicas_have_takes_one_sync() {
    for mode in [Mode::Strong, Mode::Eventual] {
        let counts = |healthy| {
            let mut counts =
                Vec::from_iter((0..8).map(|seed| unproved_writes(seed, mode, healthy).unwrap()));
            counts.sort_unstable();
            counts
        };
        // Each tick proves a frame.
        let healthy = counts(true);
        assert!(healthy[0] >= 90, "{mode:?}: {healthy:?}");
        assert_eq!(counts(false), [0; 8], "{mode:?}");
    }
}

#[test]
fn eventual_reads_and_writes_at_all_wait_for_proofs() {
    for seed in 0..4 {
        assert!(is_proved_when_one_replica_counts(seed, true).unwrap(), "seed {seed}");
        assert!(is_proved_when_one_replica_counts(seed, false).unwrap(), "seed {seed}");
    }
}

#[test]
fn write_that_a_replica_lacks_is_proved() {
    for mode in [Mode::Strong, Mode::Eventual] {
        for absence in [Absence::Down, Absence::Frozen] {
            let run = |seed, mutated| lost_tail_in_power_cut(seed, mode, absence, mutated);
            (0..3).try_for_each(|seed| run(seed, false)).unwrap();
            // A power cut may also keep the file that was not synced.
            let error = (0..20).find_map(|seed| run(seed, true).err()).unwrap().to_string();
            assert!(error.contains("without the replica that has the write"), "{error}");
        }
    }
}

#[test]
fn lost_unapplied_value_affects_only_its_key() {
    for seed in 0..4 {
        lost_value(seed, 1).unwrap();
        lost_value(seed, 3).unwrap();
    }
}
