//! The transitions of nodes that need no operator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_core::{Mono, NodeId};

use crate::draft::Draft;
use crate::health::{Health, RESERVE_PERCENT};
use crate::metadata::{Metadata, NodeState};
use crate::policy::Policy;
use crate::view::ClusterView;
use crate::{regions, split};

/// The replication factor that a small cluster grows to.
const DEFAULT_REPLICATION: u8 = 3;
/// After this long, a node that is down loses its metadata vote, and moves go on without it.
const FAILED_AFTER: Duration = Duration::from_secs(30);
/// How long a removal waits for its node to reconnect and hand over writes that only it holds.
const REMOVAL_GRACE: Duration = Duration::from_secs(5);

/// Since when each node has been down, for the leader and a majority of the reports.
#[derive(Debug, Default)]
pub(crate) struct Downtime {
    since: BTreeMap<NodeId, Mono>,
    now: Mono,
}

impl Downtime {
    pub(crate) fn observe(&mut self, metadata: &Metadata, view: &ClusterView, now: Mono) {
        let mut votes = BTreeMap::<NodeId, usize>::new();
        for node in view.reports.values().flat_map(|report| &report.unreachable) {
            *votes.entry(*node).or_default() += 1;
        }
        votes.retain(|&node, votes| {
            *votes > view.reports.len() / 2
                && !view.reaches(node)
                && metadata.state(node) != NodeState::Removed
        });
        self.since =
            votes.keys().map(|node| (*node, *self.since.get(node).unwrap_or(&now))).collect();
        self.now = now;
    }

    /// Evicts the nodes that have been down for too long, if others can take over.
    pub(crate) fn evict(&self, draft: &mut Draft, view: &ClusterView, policy: &Policy) {
        if policy.evict_after.is_zero() {
            return;
        }
        for node in self.down_for(policy.evict_after) {
            if matches!(draft.metadata.state(node), NodeState::Active | NodeState::Joining)
                && is_replaceable(draft, view, node)
            {
                draft.set_state(node, NodeState::Evicted);
            }
        }
    }

    /// The nodes that have been down for longer than a restart takes.
    pub(crate) fn failed(&self, policy: &Policy) -> BTreeSet<NodeId> {
        let never = policy.evict_after.is_zero();
        self.down_for(if never { FAILED_AFTER } else { policy.evict_after.min(FAILED_AFTER) })
            .collect()
    }

    /// The nodes that no move waits for.
    pub(crate) fn abandoned(&self, metadata: &Metadata, policy: &Policy) -> BTreeSet<NodeId> {
        let removing = self
            .down_for(REMOVAL_GRACE)
            .filter(|&node| metadata.state(node) == NodeState::Removing);
        let expired = self.down_for(policy.evict_after).filter(|_| !policy.evict_after.is_zero());
        metadata.nodes_in(&[NodeState::Evicted]).chain(removing).chain(expired).collect()
    }

    fn down_for(&self, span: Duration) -> impl Iterator<Item = NodeId> {
        self.since.iter().filter(move |(_, at)| self.now.since(**at) >= span).map(|(node, _)| *node)
    }
}

/// Whether a node has no data, or enough nodes remain and one of them can take some of it.
fn is_replaceable(draft: &Draft, view: &ClusterView, node: NodeId) -> bool {
    let others = || view.reports.iter().filter(|(other, _)| draft.is_active(**other));
    let all = draft.keyspaces().flat_map(|(keyspace, _)| draft.assignments(keyspace.placement));
    let held: Vec<_> = all.filter(|(_, assignment)| assignment.current.contains(&node)).collect();
    let Some(widest) = held.iter().map(|(_, one)| one.current.len()).max() else { return true };
    // One keyspace with a higher factor than the default must not keep the others from healing.
    others().count() >= widest.min(draft.metadata.default_replication.into())
        && regions::allows_eviction(draft, view, node)
        && held.iter().any(|&(partition, assignment)| {
            let health = Health::new(view, partition, assignment);
            let bytes = Some(health.bytes());
            let placement = draft.layout.placements.get(&partition.placement);
            let pinned = placement.is_some_and(|one| !one.regions.replicas.is_empty());
            health.has_sources(draft.mode(partition.placement))
                && others().any(|(other, report)| {
                    !assignment.current.contains(other)
                        && (!pinned || draft.region(*other) == draft.region(node))
                        && report.room(RESERVE_PERCENT) >= bytes
                })
        })
}

/// Lets a new cluster that had too few nodes for its replication factor grow to it.
pub(crate) fn raise_replication(draft: &mut Draft, policy: &Policy) {
    let born = draft.metadata.default_replication;
    let wanted = policy.replication_factor.unwrap_or(DEFAULT_REPLICATION);
    if draft.metadata.cluster_id != 0 || born >= wanted || usize::from(born) != draft.active_nodes()
    {
        return;
    }
    draft.metadata.default_replication = wanted;
    let ids: Vec<u16> = draft.keyspaces().map(|(keyspace, _)| keyspace.placement).collect();
    for id in ids {
        draft.layout.placements.entry(id).and_modify(|placement| placement.replication = wanted);
    }
}

/// Records the settings that nodes report, and activates those that have joined or returned.
pub(crate) fn adopt_reports(draft: &mut Draft, view: &ClusterView) {
    let mut grown = false;
    for (node, report) in &view.reports {
        let Some(record) = draft.metadata.nodes.get_mut(node) else { continue };
        grown |= record.state == NodeState::Joining;
        match record.state {
            NodeState::Removed => continue,
            NodeState::Joining | NodeState::Evicted => record.state = NodeState::Active,
            NodeState::Active | NodeState::Draining | NodeState::Removing => {}
        }
        record.info = report.info.clone();
    }
    if grown {
        split::request_for_growth(draft, view);
    }
}

/// Completes the removal of the nodes that have no replica left.
pub(crate) fn finish_removals(draft: &mut Draft) {
    for node in draft.metadata.nodes_in(&[NodeState::Removing]).collect::<Vec<_>>() {
        if !draft.all_assignments().any(|assignment| assignment.is_on(node)) {
            draft.set_state(node, NodeState::Removed);
            draft.metadata.successors.remove(&node);
            draft.metadata.targets.retain(|_, target| !target.contains(&node));
        }
    }
}
