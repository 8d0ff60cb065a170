//! Recovery from a lost majority.

use std::collections::BTreeSet;

use kvorum_core::layout::{Assignment, MoveStage};
use kvorum_core::{Error, Hlc, Mode, NodeId, Outcome, PartitionId, counted};

use crate::draft::{Draft, refuse};
use crate::health::{Health, majority};
use crate::metadata::{EPOCH_SHIFT, Metadata, NodeRecord, NodeState};
use crate::plan::Loss;
use crate::view::ClusterView;
use crate::{eventual, lifecycle, moves};

/// Rebuilds the layout on the reachable nodes, if any partition has lost its majority.
pub(super) fn recover(
    draft: &mut Draft,
    view: &ClusterView,
    keep: &[NodeId],
) -> Outcome<Vec<Loss>> {
    let old = draft.metadata.clone();
    let mut view = view.clone();
    view.reports.retain(|&node, _| old.state(node) != NodeState::Removed);
    let view = &view;
    let survey = Survey { metadata: &old, view };
    let lost = survey.lost();
    if lost.is_empty() {
        draft.note("no partition has lost its majority, so there is nothing to recover");
        return Ok(Vec::new());
    }
    // A node that went down after the dry run would take writes with it that nobody agreed to lose.
    if let Some(node) = keep.iter().find(|node| !view.reaches(**node)) {
        let why =
            format!("node {node} was to be kept, but is unreachable; start it, or plan again");
        return Err(Error::NotServing(why.into()));
    }
    // Reports can be compared only if all describe the same layout.
    if let Some((node, _)) = view.reports.iter().find(|(_, one)| one.version != old.version()) {
        let why = format!("node {node} runs another metadata version; try again");
        return Err(Error::NotServing(why.into()));
    }
    // A node counts as lost only if no survivor is connected to it.
    for (node, _) in old.members().filter(|(node, _)| !view.reaches(*node)) {
        if let Some((peer, _)) =
            view.reports.iter().find(|(_, one)| !one.unreachable.contains(&node))
        {
            let why =
                format!("node {node} is still connected to node {peer}; stop it or try again");
            return Err(Error::NotServing(why.into()));
        }
    }
    // A partition without any survivor restarts empty on the node with the most free space.
    let Some((&spare, _)) = view.reports.iter().max_by_key(|(_, report)| report.free_bytes) else {
        refuse!("no member of the cluster is reachable");
    };
    // A new epoch outranks every version that the lost majority may have committed.
    draft.skip_versions(epoch_step(&old, view) << EPOCH_SHIFT);
    let version = draft.version();
    let mut losses = Vec::new();
    for (keyspace, partition, assignment) in old.partitions() {
        let splitting =
            keyspace.placement != partition.placement || survey.parent(partition).is_some();
        let is_lost = lost.contains(&partition);
        let health = Health::new(view, partition, assignment);
        let mut sources: Vec<_> =
            health.replicas().filter(|(_, one)| !one.rebuilding || one.keys > 0).collect();
        let new = match keyspace.mode {
            Mode::Eventual => eventual::recover(partition, assignment, view, spare, version),
            Mode::Strong if is_lost => {
                // The best survivor becomes the only voter, and the others copy from it.
                let best = survey.best(partition).unwrap_or(spare);
                sources.retain(|(node, _)| *node == best);
                let alone = moves::forced(assignment, best, version);
                let others = assignment
                    .target()
                    .iter()
                    .copied()
                    .filter(|&node| node != best && view.reaches(node));
                let next: Vec<NodeId> =
                    [best].into_iter().chain(others).take(assignment.target().len()).collect();
                // The planner regrows these: voters to an odd number, children after their split.
                let later = splitting || partition == PartitionId::METADATA;
                Some(if later { alone } else { moves::towards(&alone, &next, version) })
            }
            Mode::Strong => Some(without_unreachable(
                &survey.settled(partition, assignment),
                view,
                splitting,
                version,
            )),
        };
        if let Some(new) = new {
            draft.assign(partition, new);
        }
        if is_lost
            && keyspace.placement == partition.placement
            && partition != PartitionId::METADATA
        {
            let keys = sources.iter().map(|(_, replica)| replica.keys).max().unwrap_or(0);
            let sources = sources.iter().map(|(node, _)| *node).collect();
            losses.push(Loss { keyspace: keyspace.name.clone(), partition, sources, keys });
        }
    }
    keep_survivors(draft, &old, view);
    note_losses(draft, &losses, lost.contains(&PartitionId::METADATA));
    Ok(losses)
}

/// How much a recovery raises the epoch: the rank of the first member that has kept its log.
///
/// Two recoveries that do not know of each other share no such member. So they get different epochs,
/// as the proposers of Paxos get different ballots, and their stamps get different marks.
fn epoch_step(old: &Metadata, view: &ClusterView) -> u64 {
    let has_kept_log = |(node, record): (NodeId, &NodeRecord)| {
        view.reports.get(&node).is_some_and(|report| report.info.log_id == record.info.log_id)
    };
    let rank = old.members().position(has_kept_log).unwrap_or(0) as u64;
    // A full cycle of marks would repeat that of the lost entries.
    1 + rank % (Hlc::MARKS - 1)
}

fn keep_survivors(draft: &mut Draft, old: &Metadata, view: &ClusterView) {
    let kept =
        |node: &NodeId| !matches!(old.state(*node), NodeState::Draining | NodeState::Removing);
    let needed = draft.keyspaces().map(|(_, placement)| placement.replication).max().unwrap_or(1);
    let too_few = view.reports.keys().copied().filter(kept).count() < needed.into();
    for (node, _) in old.members() {
        if !view.reaches(node) {
            draft.set_state(node, NodeState::Removed);
            draft.note(format!("node {node} is removed for good: make sure that it is stopped"));
        } else if too_few && !kept(&node) {
            draft.set_state(node, NodeState::Active);
            draft.note(format!("node {node} is no longer drained, because too few nodes are left"));
        }
    }
    lifecycle::adopt_reports(draft, view);
    draft.metadata.successors.clear();
    draft.metadata.targets.clear();
    draft.metadata.survivors =
        view.reports.iter().map(|(node, one)| (*node, one.info.log_id)).collect();
    if view.reports.len() < needed.into() {
        draft.note("afterwards, restore the replication factor by adding nodes with `kvorum server --join`");
    }
}

fn note_losses(draft: &mut Draft, losses: &[Loss], metadata_lost: bool) {
    let empty = losses.iter().filter(|loss| loss.sources.is_empty()).count();
    if losses.len() > empty {
        let partitions = counted(losses.len() - empty, "partition");
        draft.note(format!("{partitions} may lose acknowledged writes that no survivor received"));
    }
    if empty > 0 {
        draft
            .note(format!("{} will start empty: no replica survives", counted(empty, "partition")));
    }
    if metadata_lost {
        draft.note("the latest changes of nodes, keyspaces and users may be lost");
    }
}

/// Takes the removed nodes out of a strong partition that has kept its majority.
fn without_unreachable(
    old: &Assignment,
    view: &ClusterView,
    splitting: bool,
    version: u64,
) -> Assignment {
    let mut new = old.clone();
    if old.hosts().all(|node| view.reaches(node)) {
        return new;
    }
    for set in [&mut new.current, &mut new.next, &mut new.leaving] {
        set.retain(|&node| view.reaches(node));
    }
    // A replica without state must not mistake the rest for the initial voters.
    if new.current != old.current {
        new.fence = version;
    }
    new.joined.retain(|&(node, _)| view.reaches(node));
    if splitting {
        Assignment { version, ..new }
    } else {
        moves::towards(&new, new.target(), version)
    }
}

/// What is left of the cluster.
struct Survey<'a> {
    metadata: &'a Metadata,
    view: &'a ClusterView,
}

impl Survey<'_> {
    /// The partitions without a majority. A splitting partition and its children count as one.
    fn lost(&self) -> BTreeSet<PartitionId> {
        let mut lost = BTreeSet::new();
        for (keyspace, partition, assignment) in self.metadata.partitions() {
            if keyspace.placement == partition.placement
                && !self.is_intact(keyspace.mode, partition, assignment)
            {
                lost.insert(self.parent(partition).unwrap_or(partition));
            }
        }
        let all = self.metadata.layout.assignments().map(|(partition, _)| partition);
        all.filter(|&partition| lost.contains(&self.parent(partition).unwrap_or(partition)))
            .collect()
    }

    fn is_intact(&self, mode: Mode, partition: PartitionId, assignment: &Assignment) -> bool {
        let health = Health::new(self.view, partition, assignment);
        let mostly = |set: &[NodeId], test: &dyn Fn(NodeId) -> bool| {
            set.iter().filter(|&&node| test(node)).count() >= majority(set)
        };
        if let Some(parent) = self.parent(partition).and_then(|parent| self.health(parent)) {
            return mostly(&assignment.current, &|node| {
                health.is_healthy(node) || parent.is_healthy(node)
            });
        }
        let assignment =
            if mode == Mode::Strong { &self.settled(partition, assignment) } else { assignment };
        // The voters may be the current set, the next, both, or an earlier target. Only a leader
        // proves that the replicas which are missing or still empty are not needed.
        let unproven = mode == Mode::Strong
            && assignment.stage != MoveStage::Stable
            && health.leader().is_none();
        // The merge after an earlier recovery needs every survivor.
        if eventual::is_merging(assignment)
            && !assignment.current.iter().all(|&node| self.view.reaches(node))
        {
            return false;
        }
        let reads_next = matches!(assignment.stage, MoveStage::Swap | MoveStage::Fenced);
        health.has_majority(&assignment.current)
            && mostly(assignment.target(), &|node| self.view.reaches(node))
            && (!reads_next || health.has_majority(&assignment.next))
            && (!unproven || assignment.hosts().all(|node| health.is_healthy(node)))
    }

    /// A strong assignment, with its move ended if only the metadata has missed the end.
    fn settled(&self, partition: PartitionId, assignment: &Assignment) -> Assignment {
        let done = assignment.stage != MoveStage::Stable
            && Health::new(self.view, partition, assignment).is_done();
        if done { moves::completed(assignment) } else { assignment.clone() }
    }

    /// The complete replica with the newest log, or else the incomplete one that has the most.
    fn best(&self, partition: PartitionId) -> Option<NodeId> {
        let health = self.health(partition)?;
        let best = health.replicas().max_by_key(|(_, one)| {
            let complete = !one.rebuilding && !one.awaits_snapshot && one.progress.last.1 > 0;
            // Positions are sampled at different times, so a follower may seem ahead of its leader.
            let (term, index) = one.progress.last;
            (complete, term, one.leads, index, one.keys)
        });
        // A child that no survivor has initialized follows its parent, whose log will do that.
        let initialized = best.is_some_and(|(_, one)| !one.rebuilding || one.progress.last.0 > 0);
        match self.parent(partition) {
            Some(parent) if !initialized => self.best(parent),
            _ => best.map(|(node, _)| node),
        }
    }

    fn health(&self, partition: PartitionId) -> Option<Health<'_>> {
        Some(Health::new(self.view, partition, self.metadata.layout.assignment(partition)?))
    }

    /// The partition that a child is being split from.
    fn parent(&self, child: PartitionId) -> Option<PartitionId> {
        let layout = &self.metadata.layout;
        let own = layout.placement(child.placement)?;
        let placement = own.parent?;
        let number = usize::from(child.number) * layout.placement(placement)?.partitions.len()
            / own.partitions.len();
        Some(PartitionId { placement, number: number.try_into().ok()? })
    }
}
