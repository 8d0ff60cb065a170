//! The corruption sweep. `KVORUM_TRIALS` and `KVORUM_FIRST_TRIAL` select the seeds.

use kvorum_sim::corruption::{
    BLOCK_COMBINATIONS, COMBINATIONS, TABLE_COMBINATIONS, TailLoss, block_trial, lost_tail,
    lost_value, table_trial, trial,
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
fn lost_unapplied_value_affects_only_its_key() {
    for seed in 0..4 {
        lost_value(seed, 1).unwrap();
        lost_value(seed, 3).unwrap();
    }
}
