//! A leader's search for the [moves of keys](kvorum_commands::moves) whose driver has gone.

use kvorum_commands::moves::stalled_moves;
use kvorum_core::mutated;

use crate::raft::Mutation;
use crate::raft::options::Options;
use crate::{Context, Report};

/// Asks the shard to finish the moves that have stalled at a log time.
pub(crate) fn report_stalled_moves(
    time_ms: u64,
    ticks: u64,
    options: &Options,
    ctx: &mut Context<'_>,
) {
    if mutated!(options, Mutation::AbandonStalledMoves) {
        return;
    }
    for pages in options.keyspaces.iter().filter(|one| one.holds_pages()) {
        let mut stalled = stalled_moves(ctx.store, pages.owner(), *options.slots.start(), time_ms);
        // The shard takes only a few, and those to an unavailable destination must not always be first.
        let first = (ticks as usize).checked_rem(stalled.len()).unwrap_or(0);
        stalled.rotate_left(first);
        for (key, intent) in stalled {
            ctx.out.report(Report::StalledMove { key, intent });
        }
    }
}
