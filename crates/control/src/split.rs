//! Splits: from the request to the retirement of the parent.

use std::collections::BTreeMap;
use std::iter;
use std::time::Duration;

use kvorum_core::layout::{Assignment, MoveStage, Placement};
use kvorum_core::{Mode, Mono, PartitionId};

use crate::draft::Draft;
use crate::health::Health;
use crate::view::ClusterView;
use crate::{moves, regions};

/// The most partitions of a keyspace.
pub(crate) const MAX_PARTITIONS: u16 = 4096;
/// How long a parent stays for a reachable replica that has not applied the split entry.
const STRAGGLER_GRACE: Duration = Duration::from_secs(10);

/// The number of partitions for a keyspace that becomes sharded. Fewer Raft groups batch better.
pub(crate) fn initial_partitions(mode: Mode, nodes: usize) -> u16 {
    recommended_partitions(mode, nodes) / if mode == Mode::Strong { 2 } else { 1 }
}

/// The number of partitions that leaves a sharded keyspace room for more nodes.
pub(crate) fn recommended_partitions(mode: Mode, nodes: usize) -> u16 {
    let (per_node, least) = match mode {
        Mode::Eventual => (32, 256),
        Mode::Strong => (4, 16),
    };
    let count = u16::try_from((nodes * per_node).next_power_of_two()).unwrap_or(u16::MAX);
    count.clamp(least, MAX_PARTITIONS)
}

/// Requests a split of the sharded keyspaces that have fewer than four partitions per three nodes.
pub(crate) fn request_for_growth(draft: &mut Draft, view: &ClusterView) {
    let nodes = draft.active_nodes();
    let coarse = draft.keyspaces().filter_map(|(keyspace, placement)| {
        let count = placement.partitions.len();
        let wanted = recommended_partitions(keyspace.mode, nodes);
        let outgrown = count > 1 && count * 3 < nodes * 4 && count < wanted.into();
        (outgrown && nodes > placement.replication.into()).then_some((keyspace.placement, wanted))
    });
    for (placement, wanted) in coarse.collect::<Vec<_>>() {
        let before = draft.metadata.splits.clone();
        draft.metadata.splits.entry(placement).or_insert(wanted);
        if draft.check_size(view).is_err() {
            draft.metadata.splits = before;
        }
    }
}

/// Starts the requested splits that are ready. Returns whether there was one.
pub(crate) fn start_pending(draft: &mut Draft, view: &ClusterView) -> bool {
    let mut ready = draft.metadata.splits.clone();
    ready.retain(|&placement, _| is_ready(draft, view, placement));
    for (&placement, &count) in &ready {
        draft.metadata.splits.remove(&placement);
        if draft.metadata.next_placement < PartitionId::METADATA.placement {
            start(draft, placement, count);
        }
    }
    !ready.is_empty()
}

fn is_ready(draft: &Draft, view: &ClusterView, placement: u16) -> bool {
    let mode = draft.mode(placement);
    let regions = draft.metadata.regions();
    draft.parent(placement).is_none()
        && draft.assignments(placement).all(|(partition, assignment)| {
            let health = Health::new(view, partition, assignment);
            let target = draft.target(partition, assignment);
            let repair_first = moves::is_repair(view, assignment, target)
                && health.obstacle(mode, target).is_none()
                && regions::awaited(&regions, view, mode, assignment, target).is_none();
            let mut reports = assignment.hosts().filter_map(|node| view.reports.get(&node));
            assignment.stage == MoveStage::Stable
                && !repair_first
                && reports.all(|report| report.version >= assignment.version)
                && health.obstacle(mode, &assignment.current).is_none()
        })
}

fn start(draft: &mut Draft, id: u16, count: u16) {
    let Some(parent) = draft.layout.placements.get(&id) else { return };
    let fan_out = usize::from(count) / parent.partitions.len();
    let child =
        |one: &Assignment| Assignment { version: draft.version(), forced: 0, ..one.clone() };
    let partitions = parent.partitions.iter().flat_map(|one| iter::repeat_n(child(one), fan_out));
    let children = Placement {
        partitions: partitions.collect(),
        replication: parent.replication,
        parent: Some(id),
        regions: parent.regions.clone(),
    };
    if draft.mode(id) == Mode::Eventual {
        draft.layout.placements.remove(&id);
    }
    let new = draft.add_placement(children);
    for keyspace in draft.layout.keyspaces.iter_mut().filter(|one| one.placement == id) {
        keyspace.placement = new;
    }
}

/// Since when all children of each strong split have been serving.
#[derive(Debug, Default)]
pub(crate) struct Retirement {
    serving_since: BTreeMap<u16, Mono>,
}

impl Retirement {
    /// Drops the parents whose children no longer need them. Returns the placements of the children.
    pub(crate) fn retire_parents(
        &mut self,
        draft: &mut Draft,
        view: &ClusterView,
        now: Mono,
    ) -> Vec<u16> {
        let before = std::mem::take(&mut self.serving_since);
        let splits = draft.layout.placements.keys().filter_map(|&id| Some((id, draft.parent(id)?)));
        let mut ended = Vec::new();
        for (id, parent) in splits.collect::<Vec<_>>() {
            let mut serving = true;
            let mut complete = true;
            for (partition, child) in draft.assignments(id) {
                let health = Health::new(view, partition, child);
                serving &= health.leader().is_some() && health.has_majority(&child.current);
                complete &=
                    child.hosts().all(|node| !view.reaches(node) || health.is_healthy(node));
            }
            if !serving {
                continue;
            }
            let since = *before.get(&id).unwrap_or(&now);
            self.serving_since.insert(id, since);
            if complete || now.since(since) >= STRAGGLER_GRACE {
                draft.layout.placements.remove(&parent);
                ended.push(id);
            }
        }
        ended
    }
}
