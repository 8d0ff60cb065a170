//! The stages of an eventual partition's move, and its recovery from a lost majority.
#![allow(dead_code)]

use kvorum_core::layout::{Assignment, MoveStage};
use kvorum_core::{NodeId, PartitionId};

use crate::view::ClusterView;

/// The next stage of a move, once the barrier of the present one holds.
pub(crate) fn advance(
    partition: PartitionId,
    assignment: &Assignment,
    view: &ClusterView,
    abandoned: &dyn Fn(NodeId) -> bool,
    version: u64,
) -> Option<Assignment> {
    let done = |node: NodeId| {
        let replica = view.reports.get(&node).and_then(|report| report.replicas.get(&partition));
        replica.is_some_and(|replica| replica.progress.done >= assignment.version)
    };
    if !assignment.hosts().all(|node| abandoned(node) || done(node)) {
        return None;
    }
    let mut new = Assignment { version, ..assignment.clone() };
    let lost = assignment.next.iter().any(|node| abandoned(*node) && !new.current.contains(node));
    match assignment.stage {
        MoveStage::Stable => return None,
        MoveStage::Joint | MoveStage::CatchUp if lost => settle(&mut new, &assignment.current),
        MoveStage::Joint => (new.stage, new.fence) = (MoveStage::CatchUp, assignment.version),
        MoveStage::CatchUp => new.stage = MoveStage::Swap,
        MoveStage::Swap => (new.stage, new.fence) = (MoveStage::Fenced, assignment.version),
        MoveStage::Fenced => settle(&mut new, &assignment.next),
        MoveStage::Cleanup => {
            (new.stage, new.leaving) = (MoveStage::Stable, Vec::new());
            new.joined.retain(|(node, _)| assignment.current.contains(node));
        }
    }
    Some(new)
}

fn settle(assignment: &mut Assignment, members: &[NodeId]) {
    assignment.leaving = assignment.hosts().filter(|node| !members.contains(node)).collect();
    (assignment.current, assignment.next) = (members.to_vec(), Vec::new());
    assignment.stage = MoveStage::Cleanup;
}

/// The assignment that continues with the nodes in `view`; `None` if it needs no change.
pub(crate) fn recover(
    _partition: PartitionId,
    assignment: &Assignment,
    view: &ClusterView,
    spare: NodeId,
    version: u64,
) -> Option<Assignment> {
    let survives = |node: &NodeId| view.reports.contains_key(node);
    if assignment.hosts().all(|node| survives(&node)) {
        return None;
    }
    let mut new = Assignment::initial(assignment.hosts().filter(survives).collect());
    new.joined = assignment.joined.iter().copied().filter(|(node, _)| survives(node)).collect();
    if new.current.is_empty() {
        (new.current, new.joined) = (vec![spare], vec![(spare, version)]);
    }
    Some(Assignment { version, fence: version, forced: version, ..new })
}
