//! A leader's search for the [moves of keys](kvorum_commands::moves) whose driver has gone.

use kvorum_commands::FullKey;
use kvorum_commands::moves::stalled_moves;
use kvorum_core::moves::moving_key;
use kvorum_core::{Slot, mutated};

use crate::raft::Mutation;
use crate::raft::options::Options;
use crate::{Context, Report};

/// Asks the shard to finish the moves that have stalled at a log time. Returns the records to delete,
/// because a split has given their keys to another partition.
pub(crate) fn report_stalled_moves(
    time_ms: u64,
    ticks: u64,
    options: &Options,
    ctx: &mut Context<'_>,
) -> Vec<FullKey> {
    let first = *options.slots.start();
    let mut foreign = Vec::new();
    for pages in options.keyspaces.iter().filter(|one| one.holds_pages()) {
        let mut stalled = stalled_moves(ctx.store, pages.owner(), first, time_ms);
        // The shard takes only a few, and those to an unavailable destination must not always be first.
        let turn = (ticks as usize).checked_rem(stalled.len()).unwrap_or(0);
        stalled.rotate_left(turn);
        for (name, record) in stalled {
            let key = name.slice_ref(moving_key(&name).unwrap_or_default());
            if !options.slots.contains(&Slot::of(&key)) {
                foreign.push((*pages, first, name));
            } else if !mutated!(options, Mutation::AbandonStalledMoves) {
                ctx.out.report(Report::StalledMove { key, record });
            }
        }
    }
    foreign
}
