//! The stages of an eventual partition's move, and its recovery from a lost majority.
//!
//! The protocol is described in `docs/design/0023-eventual-moves.md`.
//!
//! **Invariant:** every barrier counts quorums of reports, so a wrongly abandoned node costs no write
//! that a quorum has acknowledged.

use kvorum_core::layout::{Assignment, MoveStage, Regions};
use kvorum_core::{NodeId, PartitionId};

use crate::local_lease::LocalLeases;
use crate::regions::{LocalMove, is_gone, local_moves};
use crate::view::{ClusterView, ReplicaReport};

/// The next stage of a move once its barrier holds, or its rollback.
pub(crate) fn advance(
    partition: PartitionId,
    assignment: &Assignment,
    view: &ClusterView,
    regions: &Regions,
    abandoned: &dyn Fn(NodeId) -> bool,
    leases: &LocalLeases,
    version: u64,
) -> Option<Assignment> {
    let replicas = Replicas { partition, assignment, view };
    let mut new = Assignment { version, ..assignment.clone() };
    match assignment.stage {
        MoveStage::Stable => return None,
        MoveStage::Cleanup => {
            if replicas.have_handed_over(abandoned) {
                (new.stage, new.leaving) = (MoveStage::Stable, Vec::new());
            } else {
                new.leaving.retain(|node| !abandoned(*node) || view.reaches(*node));
                if new.leaving == assignment.leaving {
                    return None;
                }
                if assignment.forced == assignment.version {
                    new.forced = version;
                }
            }
            if is_merging(assignment) {
                new.fence = version;
            }
        }
        // Every acknowledged write is on the current set too, so the targets hand nothing over.
        _ if replicas.must_roll_back(abandoned) => {
            (new.stage, new.next, new.leaving) = (MoveStage::Stable, Vec::new(), Vec::new());
        }
        _ if !replicas.pass_barrier(regions, abandoned, leases) => return None,
        MoveStage::Joint => (new.stage, new.fence) = (MoveStage::CatchUp, assignment.version),
        MoveStage::CatchUp => new.stage = MoveStage::Swap,
        MoveStage::Swap => (new.stage, new.fence) = (MoveStage::Fenced, assignment.version),
        MoveStage::Fenced => {
            new.current = std::mem::take(&mut new.next);
            new.leaving = assignment.hosts().filter(|node| !new.current.contains(node)).collect();
            new.stage = if new.leaving.is_empty() { MoveStage::Stable } else { MoveStage::Cleanup };
        }
    }
    Some(without_former_hosts(new))
}

/// The assignment that continues with the nodes in `view`; `None` if it needs no change.
///
/// A write may survive on a single node, so the survivors first merge their data.
pub(crate) fn recover(
    partition: PartitionId,
    assignment: &Assignment,
    view: &ClusterView,
    spare: NodeId,
    version: u64,
) -> Option<Assignment> {
    let replicas = Replicas { partition, assignment, view };
    let Assignment { current, next, leaving, stage, .. } = assignment;
    let covers = |set: &[NodeId]| {
        let need = if is_merging(assignment) { set.len() } else { set.len().div_ceil(2) };
        count(set, |node| replicas.is_intact(node)) >= need.max(1)
    };
    if covers(current) && assignment.hosts().all(|node| view.reaches(node)) {
        return None;
    }
    let complete = Some(current)
        .filter(|set| covers(set))
        .or(Some(next).filter(|set| *stage >= MoveStage::Swap && covers(set)));
    let survivors = |set: &Vec<NodeId>| -> Vec<NodeId> {
        set.iter().copied().filter(|node| view.reaches(*node)).collect()
    };
    let sets = complete.into_iter().chain([current, next, leaving]);
    let (current, joined) = match sets.map(survivors).find(|set| !set.is_empty()) {
        Some(set) => (set, assignment.joined.clone()),
        None => (vec![spare], vec![(spare, version)]),
    };
    let leaves = |node: &NodeId| view.reaches(*node) && !current.contains(node);
    Some(without_former_hosts(Assignment {
        version,
        leaving: assignment.hosts().filter(leaves).collect(),
        current,
        next: Vec::new(),
        stage: MoveStage::Cleanup,
        fence: version,
        joined,
        forced: if complete.is_some() { assignment.forced } else { version },
    }))
}

/// The reports of one partition's replicas.
struct Replicas<'a> {
    partition: PartitionId,
    assignment: &'a Assignment,
    view: &'a ClusterView,
}

impl Replicas<'_> {
    fn pass_barrier(
        &self,
        regions: &Regions,
        abandoned: &dyn Fn(NodeId) -> bool,
        leases: &LocalLeases,
    ) -> bool {
        let Assignment { current, next, stage, .. } = self.assignment;
        // Half of an even set is enough, but then one lost disk removes the fence.
        let fenced = is_majority(current, |node| self.has_adopted(node))
            || 2 * count(current, |node| self.has_adopted(node)) == current.len()
                && current.iter().all(|&node| self.has_adopted(node) || abandoned(node));
        let ready = |node| match stage {
            MoveStage::Joint => self.has_adopted(node),
            _ => self.is_done(node) && self.is_intact(node),
        };
        // Local quorums need the same of each region whose replicas change.
        let passes_locally = |LocalMove { current, next }: &LocalMove| {
            let gone = |node| is_gone(regions, self.view, node);
            let has_stopped = |node| gone(node) && (current.len() > 1 || leases.has_expired(node));
            (2 * count(current, |node| self.has_adopted(node)) >= current.len()
                || current.iter().all(|&node| self.has_adopted(node) || has_stopped(node)))
                && (is_majority(next, ready) || next.iter().all(|&node| ready(node) || gone(node)))
        };
        fenced
            && local_moves(regions, current, next).iter().all(passes_locally)
            && is_majority(next, ready)
            && self.targets().all(|node| ready(node) || abandoned(node))
    }

    /// Whether a target is given up, or the next set alone makes the partition unavailable.
    fn must_roll_back(&self, abandoned: &dyn Fn(NodeId) -> bool) -> bool {
        let Assignment { current, next, stage, .. } = self.assignment;
        // A target may hold the only complete copy.
        if 2 * count(current, |node| self.is_intact(node)) < current.len() {
            return false;
        }
        let caught_up = *stage >= MoveStage::Swap;
        let counts = |node| if caught_up { self.is_intact(node) } else { self.view.reaches(node) };
        let target_lost = self.targets().any(abandoned);
        if is_majority(current, counts) {
            target_lost || !is_majority(next, counts)
        } else {
            (target_lost || !is_majority(next, |node| !abandoned(node)))
                && !(caught_up && is_majority(next, counts))
        }
    }

    fn have_handed_over(&self, abandoned: &dyn Fn(NodeId) -> bool) -> bool {
        let Assignment { current, leaving, .. } = self.assignment;
        let done = |node| self.is_done(node) && self.is_intact(node);
        let received = if is_merging(self.assignment) {
            is_majority(current, done) && current.iter().all(|&node| done(node) || abandoned(node))
        } else {
            leaving.is_empty()
                || is_majority(current, done)
                || 2 * count(current, done) == current.len()
                    && current.iter().all(|&node| done(node) || abandoned(node))
        };
        received && leaving.iter().all(|&node| self.is_done(node) || abandoned(node))
    }

    fn targets(&self) -> impl Iterator<Item = NodeId> {
        self.assignment.next.iter().copied().filter(|node| !self.assignment.current.contains(node))
    }

    fn has_adopted(&self, node: NodeId) -> bool {
        self.view.reports.get(&node).is_some_and(|report| report.version >= self.assignment.version)
    }

    fn is_done(&self, node: NodeId) -> bool {
        self.report(node).is_some_and(|replica| replica.progress.done >= self.assignment.version)
    }

    fn is_intact(&self, node: NodeId) -> bool {
        self.report(node).is_some_and(|replica| !replica.rebuilding)
    }

    fn report(&self, node: NodeId) -> Option<&ReplicaReport> {
        self.view.reports.get(&node)?.replicas.get(&self.partition)
    }
}

/// Whether the survivors of a recovery are merging their data.
pub(crate) fn is_merging(assignment: &Assignment) -> bool {
    assignment.stage == MoveStage::Cleanup && assignment.fence == assignment.version
}

fn without_former_hosts(assignment: Assignment) -> Assignment {
    let joined = assignment.joined.iter().copied().filter(|(node, _)| assignment.is_on(*node));
    Assignment { joined: joined.collect(), ..assignment }
}

fn count(set: &[NodeId], test: impl Fn(NodeId) -> bool) -> usize {
    set.iter().filter(|node| test(**node)).count()
}

fn is_majority(set: &[NodeId], test: impl Fn(NodeId) -> bool) -> bool {
    2 * count(set, test) > set.len()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::view::NodeReport;

    const PARTITION: PartitionId = PartitionId { placement: 0, number: 0 };

    fn ids(nodes: &[u32]) -> Vec<NodeId> {
        nodes.iter().copied().filter_map(NodeId::new).collect()
    }

    /// Node 4 replaces node 3.
    fn moving(stage: MoveStage) -> Assignment {
        Assignment {
            version: 5,
            stage,
            next: ids(&[1, 2, 4]),
            ..Assignment::initial(ids(&[1, 2, 3]))
        }
    }

    /// The nodes that have done their work, and those that are behind and incomplete.
    fn view(done: &[u32], behind: &[u32]) -> ClusterView {
        let report = |node: NodeId| {
            let rebuilding = behind.contains(&node.get());
            let version = if rebuilding { 0 } else { u64::MAX };
            let mut replica = ReplicaReport { rebuilding, ..ReplicaReport::default() };
            replica.progress.done = version;
            let replicas = [(PARTITION, replica)].into();
            (node, Arc::new(NodeReport { version, replicas, ..NodeReport::default() }))
        };
        ClusterView { reports: ids(&[done, behind].concat()).into_iter().map(report).collect() }
    }

    fn step(old: &Assignment, view: &ClusterView, abandoned: &[u32]) -> Option<Assignment> {
        advance(
            PARTITION,
            old,
            view,
            &Regions::default(),
            &|node| abandoned.contains(&node.get()),
            &LocalLeases::default(),
            old.version + 1,
        )
    }

    #[test]
    fn move_awaits_dead_source_only_for_handoff() {
        let view = view(&[1, 2, 4], &[]);
        let stages: Vec<_> =
            std::iter::successors(Some(moving(MoveStage::Joint)), |old| step(old, &view, &[]))
                .collect();
        assert_eq!(stages.iter().map(|one| one.fence).collect::<Vec<_>>(), [0, 5, 5, 7, 7]);
        assert_eq!(stages[4].leaving, ids(&[3]));
        assert_eq!(step(&stages[4], &view, &[3]).unwrap().stage, MoveStage::Stable);
    }

    #[test]
    fn barrier_needs_fenced_majority_despite_abandoned_nodes() {
        for stage in [MoveStage::Joint, MoveStage::CatchUp, MoveStage::Swap, MoveStage::Fenced] {
            assert_eq!(step(&moving(stage), &view(&[1, 4], &[2]), &[2, 3]), None);
            assert_eq!(step(&moving(stage), &view(&[1, 2, 3], &[4]), &[]), None);
        }
    }

    #[test]
    fn lost_target_or_next_quorum_rolls_back_move() {
        let back = Some(Assignment { version: 6, ..Assignment::initial(ids(&[1, 2, 3])) });
        for stage in [MoveStage::Joint, MoveStage::Fenced] {
            assert_eq!(step(&moving(stage), &view(&[1, 2, 3], &[]), &[4]), back);
            assert_eq!(step(&moving(stage), &view(&[1, 3], &[]), &[]), back);
        }
    }

    #[test]
    fn a_rollback_never_drops_the_only_complete_copy() {
        let old = Assignment { current: ids(&[1]), next: ids(&[4]), ..moving(MoveStage::Swap) };
        assert_eq!(step(&old, &view(&[], &[1]), &[4]), None);
    }

    #[test]
    fn two_replica_move_ends_when_retained_replica_abandoned() {
        let copying =
            Assignment { current: ids(&[1, 2]), next: ids(&[1, 4]), ..moving(MoveStage::CatchUp) };
        let cleaning = Assignment {
            current: ids(&[1, 4]),
            next: Vec::new(),
            leaving: ids(&[2]),
            ..moving(MoveStage::Cleanup)
        };
        for old in [copying, cleaning] {
            assert_eq!(step(&old, &view(&[2, 4], &[]), &[]), None);
            let new = step(&old, &view(&[2, 4], &[]), &[1]).unwrap();
            assert_eq!((new.stage, new.current), (MoveStage::Stable, old.current));
        }
    }

    #[test]
    fn recovery_keeps_survivors_forces_only_on_possible_loss() {
        let run = |stage, view: ClusterView| {
            let new = recover(PARTITION, &moving(stage), &view, ids(&[7])[0], 9).unwrap();
            assert!(is_merging(&new));
            (new.hosts().collect::<Vec<_>>(), new.forced)
        };
        assert_eq!(run(MoveStage::Joint, view(&[1, 2], &[])), (ids(&[1, 2]), 0));
        assert_eq!(run(MoveStage::Swap, view(&[1, 4], &[])), (ids(&[1, 4]), 0));
        assert_eq!(run(MoveStage::CatchUp, view(&[1], &[4])), (ids(&[1, 4]), 9));
        assert_eq!(run(MoveStage::Joint, view(&[1], &[2, 3, 4])), (ids(&[1, 2, 3, 4]), 9));
        assert_eq!(run(MoveStage::Joint, view(&[7], &[])), (ids(&[7]), 9));
    }
}
