//! Plans the replica set of every partition.
//!
//! A plan starts from where the replicas are or are being copied to, not from the previous plan, so
//! a queued move that has become pointless costs nothing.

mod balancer;
mod topology;
mod voters;

use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::layout::{Assignment, MoveStage};
use kvorum_core::{NodeId, PartitionId};

use self::balancer::{Balancer, Demand, Surplus};
use self::topology::Topology;
use crate::draft::{Draft, same_set};
use crate::health::Health;
use crate::leaders;
use crate::view::ClusterView;

/// How evenly the unsharded keyspaces are spread.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Spread {
    /// A difference of up to two replicas is left alone, so a join copies no sole keyspace.
    Rough,
    Even,
}

/// Renews the targets, and gives partitions without replicas their first ones. Moves towards the
/// `failed` nodes get another target.
pub(crate) fn plan(
    draft: &mut Draft,
    view: &ClusterView,
    failed: &BTreeSet<NodeId>,
    spread: Spread,
) {
    let mut topology = Topology::new(draft, view);
    // Later placements offset the rounding of earlier ones: new ones for free, fine ones cheaply.
    let order = draft.keyspaces().map(|(keyspace, placement)| {
        let new = placement.partitions.iter().any(|one| one.current.is_empty());
        (new, placement.partitions.len(), keyspace.placement)
    });
    let order: BTreeSet<_> = order.collect();
    let (unsharded, sharded): (Vec<_>, Vec<_>) =
        order.iter().copied().partition(|(_, count, _)| *count == 1);
    let demands = |&(_, _, placement): &(bool, usize, u16)| demands(draft, view, failed, placement);
    let unsharded: Vec<Demand> = unsharded.iter().flat_map(demands).collect();
    let sharded: Vec<Vec<Demand>> = sharded.iter().map(demands).collect();

    // The unsharded keyspaces are balanced together, like the partitions of one keyspace.
    let ties = Surplus::of(&topology, sharded.iter().flatten());
    // A leader of the previous release would never make the moves that an upgraded node waits for.
    let spread = (spread == Spread::Even || draft.metadata.has_new_formats()).then_some(spread);
    let pool = Balancer::solve(&topology, &unsharded, &ties, spread);
    let mut surplus = Surplus::default();
    let mut targets = pool.commit(&mut topology, &mut surplus);
    for demands in &sharded {
        let mut solution =
            Balancer::solve(&topology, demands, &Surplus::default(), Some(Spread::Even));
        // The totals are no reason to touch a keyspace that is balanced in itself.
        if solution.moves_any() {
            solution = Balancer::solve(&topology, demands, &surplus, Some(Spread::Even));
        }
        targets.extend(solution.commit(&mut topology, &mut surplus));
    }
    let voters = voters::choose(draft, view, failed);
    if let Some(group) = draft.layout.placements.get_mut(&PartitionId::METADATA.placement) {
        group.replication = u8::try_from(voters.len()).unwrap_or(u8::MAX);
    }
    targets.push((PartitionId::METADATA, voters));
    record(draft, view, targets);
    for (_, _, placement) in order.into_iter().filter(|(new, ..)| *new) {
        leaders::spread(draft, placement);
    }
}

fn demands(draft: &Draft, view: &ClusterView, failed: &BTreeSet<NodeId>, id: u16) -> Vec<Demand> {
    let Some(placement) = draft.layout.placements.get(&id) else { return Vec::new() };
    let active = draft.active_nodes();
    let demands = draft.assignments(id).map(|(partition, assignment)| {
        let health = Health::new(view, partition, assignment);
        // An operator's rebalance spreads unsharded keyspaces more evenly than this plan may; keep its result.
        let queued = draft.target(partition, assignment);
        let keep = placement.partitions.len() == 1
            && queued.iter().all(|&node| view.reaches(node) && draft.is_active(node));
        let mut start = if keep { queued } else { assignment.target() }.to_vec();
        start.retain(|&node| {
            assignment.current.contains(&node)
                || draft.is_active(node) && !failed.contains(&node) && !health.is_out_of_space(node)
        });
        let mut fallback: Vec<NodeId> = assignment.hosts().collect();
        fallback.sort_by_key(|node| (!view.reaches(*node), !assignment.current.contains(node)));
        Demand {
            partition,
            regions: placement.regions.clone(),
            start,
            fallback,
            assignment: assignment.clone(),
            size: active.max(assignment.current.len()).min(placement.replication.into()),
            bytes: health.estimated_bytes(&draft.metadata.layout, placement),
        }
    });
    demands.collect()
}

fn record(draft: &mut Draft, view: &ClusterView, targets: Vec<(PartitionId, Vec<NodeId>)>) {
    let mut led = BTreeMap::<NodeId, usize>::new();
    for (_, placement) in draft.keyspaces() {
        if let [only] = placement.partitions.as_slice()
            && let Some(&leader) = only.current.first()
        {
            *led.entry(leader).or_default() += 1;
        }
    }
    draft.metadata.targets.clear();
    for (partition, mut target) in targets {
        let Some(assignment) = draft.assignment(partition) else { continue };
        target.sort_unstable();
        if assignment.current.is_empty() {
            target.sort_by_key(|node| (!view.reaches(*node), led.get(node).copied()));
            if let Some(&leader) = target.first() {
                *led.entry(leader).or_default() += 1;
            }
            draft.assign(partition, Assignment::initial(target));
        } else if assignment.stage != MoveStage::Stable || !same_set(&target, &assignment.current) {
            draft.metadata.targets.insert(partition, target);
        }
    }
}
