//! Waits out the lease under which a region's only replica serves `LOCAL_QUORUM`.
//!
//! That replica is a quorum by itself, so no fence on another node stops it. A move may go on
//! without it only once it has stopped serving.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::{Mono, NodeId};

use crate::view::ClusterView;

/// How long a peer's answer supports the lease, from when the probe was sent.
pub const LOCAL_LEASE: Duration = Duration::from_secs(5);
/// Covers the drift between two monotonic clocks.
const MARGIN: Duration = Duration::from_millis(500);

/// Since when each node has been unreachable in every report.
#[derive(Debug, Default)]
pub(crate) struct LocalLeases {
    unreachable_since: BTreeMap<NodeId, Mono>,
    reporters: Vec<NodeId>,
    now: Mono,
}

impl LocalLeases {
    /// Must see every change of the view, because a brief connection renews a lease.
    pub(crate) fn observe(&mut self, view: &ClusterView, now: Mono) {
        // A node that was out of reach may have been connected to anybody until now.
        if view.reports.keys().any(|node| !self.reporters.contains(node)) {
            self.unreachable_since.clear();
        }
        self.reporters = view.reports.keys().copied().collect();
        let reports = || view.reports.values();
        let candidates = reports().take(1).flat_map(|report| &report.unreachable);
        self.unreachable_since = candidates
            .filter(|node| reports().all(|report| report.unreachable.contains(node)))
            .map(|node| (*node, *self.unreachable_since.get(node).unwrap_or(&now)))
            .collect();
        self.now = now;
    }

    /// Whether no reporting node supports a lease of `node` any more.
    pub(crate) fn has_expired(&self, node: NodeId) -> bool {
        let since = self.unreachable_since.get(&node);
        since.is_some_and(|since| self.now.since(*since) >= LOCAL_LEASE + MARGIN)
    }
}
