//! Log compaction policy.
//!
//! Retained entries occupy memory, but a follower that lacks a compacted entry needs a snapshot of
//! the whole partition. So a leader retains the entries that live followers and snapshot receivers
//! still need, within the memory limits of the group and of the node.

use kvorum_core::{Change, NodeId};

use super::storage::Log;
use crate::raft::options::Limits;

/// Drops applied entries beyond the retention limit. A leader passes its `followers` with their
/// match indexes; it keeps fewer entries if all are caught up, and more for a live follower that
/// lags or a snapshot at `pinned`, unless memory is `short`.
pub(crate) fn compact(
    log: &mut Log,
    followers: Option<Vec<(NodeId, u64)>>,
    limits: &Limits,
    short: bool,
    is_up: impl Fn(NodeId) -> bool,
    pinned: Option<u64>,
    out: &mut Vec<Change>,
) {
    let kept = limits.kept_log_bytes;

    let mut index = log.excess(kept);
    if let Some(others) = followers {
        if others.iter().all(|(_, matched)| *matched >= log.state().applied) {
            index = log.excess(kept / 8);
        }
        // One that lacks what is gone already needs a snapshot anyway.
        let lags = |at: &u64| *at >= log.state().compacted;
        let up = others.into_iter().filter(|(node, _)| is_up(*node));
        let needed = up.map(|(_, matched)| matched).filter(lags).chain(pinned).min();
        let lagging = if short { kept } else { limits.lagging_log_bytes.max(kept) };
        let most = log.excess(lagging);
        index = index.min(needed.unwrap_or(u64::MAX)).max(most);
    }
    let index = index.min(log.state().applied);
    if index >= log.state().compacted + limits.least_dropped {
        log.compact_to(index, out);
    }
}
