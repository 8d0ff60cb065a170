//! Protects writes at `LOCAL_QUORUM`, which may be on the replicas of one region only.
//!
//! **Invariant:** only an operator gives up on a region. Its nodes may be cut off and still
//! acknowledge writes, so no timeout evicts them or completes a move without them.

use kvorum_core::layout::{Assignment, Regions};
use kvorum_core::{Mode, NodeId};

use crate::draft::{Draft, same_set};
use crate::health::Health;
use crate::view::ClusterView;

/// The replicas in one region before and after a move.
pub(crate) struct LocalMove {
    pub(crate) current: Vec<NodeId>,
    pub(crate) next: Vec<NodeId>,
}

/// The regions whose replicas a move changes; none if the partition stays within one region.
pub(crate) fn local_moves(
    regions: &Regions,
    current: &[NodeId],
    next: &[NodeId],
) -> Vec<LocalMove> {
    let all = || current.iter().chain(next).copied();
    if !regions.span(all()) {
        return Vec::new();
    }
    let mut names: Vec<&str> = all().map(|node| regions.of(node)).collect();
    names.sort_unstable();
    names.dedup();
    let moves = names.into_iter().map(|name| LocalMove {
        current: regions.within(name, current).collect(),
        next: regions.within(name, next).collect(),
    });
    moves.filter(|one| !same_set(&one.current, &one.next)).collect()
}

/// Whether a node is down and will not be waited for.
pub(crate) fn is_gone(regions: &Regions, view: &ClusterView, node: NodeId) -> bool {
    regions.departing.contains(&node) && !view.reaches(node)
}

/// A node that is down, and without which a region's writes cannot move to `target`.
pub(crate) fn awaited(
    regions: &Regions,
    view: &ClusterView,
    mode: Mode,
    assignment: &Assignment,
    target: &[NodeId],
) -> Option<NodeId> {
    if mode == Mode::Strong {
        return None;
    }
    let is_missed = |&node: &NodeId| !view.reaches(node) && !is_gone(regions, view, node);
    let mut moves = local_moves(regions, &assignment.current, target).into_iter();
    moves.find_map(|LocalMove { current, .. }| {
        let reached = current.iter().filter(|&&node| view.reaches(node)).count();
        current.iter().copied().find(is_missed).filter(|_| 2 * reached < current.len())
    })
}

/// Whether a leaving node must hand over before the move ends, as its region keeps no replica.
pub(crate) fn must_hand_over(regions: &Regions, assignment: &Assignment, node: NodeId) -> bool {
    assignment.leaving.contains(&node)
        && !regions.departing.contains(&node)
        && regions.within(regions.of(node), &assignment.current).next().is_none()
}

/// Whether the rest of a node's region is reachable and has the writes that the node acknowledged.
pub(crate) fn allows_eviction(draft: &Draft, view: &ClusterView, node: NodeId) -> bool {
    let regions = draft.metadata.regions();
    if !regions.span(draft.metadata.members().map(|(member, _)| member)) {
        return true;
    }
    let region = regions.of(node);
    let eventual = draft.keyspaces().filter(|(keyspace, _)| keyspace.mode == Mode::Eventual);
    let partitions = eventual.flat_map(|(keyspace, _)| draft.assignments(keyspace.placement));
    let mut held = partitions.filter(|(_, assignment)| assignment.current.contains(&node));
    let neighbours = || draft.active_in(region).filter_map(|other| view.reports.get(&other));
    // A region's only replica loses its lease only if it misses a node that it knows of.
    let loses_lease = neighbours().any(|report| !report.never_met.contains(&node));
    neighbours().next().is_some()
        && held.all(|(partition, assignment)| {
            let local: Vec<NodeId> = regions.within(region, &assignment.current).collect();
            let healthy = Health::new(view, partition, assignment).healthy(&local);
            // The only replica of a region is no more durable than a write at ONE.
            if local.len() == 1 { loses_lease } else { 2 * healthy >= local.len() }
        })
}
