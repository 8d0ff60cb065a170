//! Log compaction policy.
//!
//! Retained entries occupy memory, but a follower that lacks a compacted entry needs a snapshot of
//! the whole partition. So a leader retains the entries that live followers and snapshot receivers
//! still need, within the memory limits of the group and of the node. They also occupy disk space
//! and index memory, so a store under pressure retains few others, and a full one none.

use kvorum_core::{Change, Intent, NodeId};

use super::storage::Log;
use crate::Context;
use crate::raft::options::Limits;

/// Drops applied entries beyond the retention limit. A leader passes its `followers` with their
/// match indexes; it keeps fewer entries if all are caught up, and more for a live follower that
/// lags or a snapshot at `pinned`, unless memory is short.
pub(crate) fn compact(
    log: &mut Log,
    followers: Option<Vec<(NodeId, u64)>>,
    limits: &Limits,
    ctx: &Context<'_>,
    pinned: Option<u64>,
    out: &mut Vec<Change>,
) {
    let kept = if !ctx.store.is_under_pressure() {
        limits.kept_log_bytes
    } else if ctx.store.room_for(Intent::NewKey, 1, ctx.store.max_commit_bytes()).is_ok() {
        limits.kept_log_bytes / 16
    } else {
        0
    };

    let mut index = log.excess(kept);
    if let Some(others) = followers {
        if others.iter().all(|(_, matched)| *matched >= log.state().applied) {
            index = log.excess(kept / 8);
        }
        // One that lacks what is gone already needs a snapshot anyway.
        let lags = |at: &u64| *at >= log.state().compacted;
        let up = others.into_iter().filter(|(node, _)| ctx.peers.is_up(*node));
        let needed = up.map(|(_, matched)| matched).filter(lags).chain(pinned).min();
        let short = ctx.pace.kept_logs.bytes() > limits.node_log_bytes;
        let lagging = if short { 0 } else { limits.lagging_log_bytes };
        let most = log.excess(lagging.max(limits.kept_log_bytes));
        index = index.min(needed.unwrap_or(u64::MAX)).max(most);
    }
    let index = index.min(log.state().applied);
    if index >= log.state().compacted + limits.least_dropped || log.bytes() > kept + kept / 4 {
        log.compact_to(index, out);
    }
}
