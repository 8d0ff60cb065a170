//! Preferred leaders: even by count after a change of placement, then adjusted by measured load.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kvorum_core::{Mode, Mono, NodeId, PartitionId};

use crate::draft::Draft;
use crate::health::Health;
use crate::view::ClusterView;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// How long an imbalance must last, and so the least time between two rounds of transfers.
const SUSTAINED: Duration = Duration::from_secs(30);
/// Requests per second below which a node is never relieved.
const MIN_LOAD: u64 = 200;
const MAX_TRANSFERS: usize = 8;

/// Evens out the preferred leaders of a placement within its leader region, changing few of them.
pub(crate) fn spread(draft: &mut Draft, placement: u16) {
    let mut led = BTreeMap::<NodeId, Vec<PartitionId>>::new();
    for partition in draft.assignments(placement).map(|(id, _)| id).collect::<Vec<_>>() {
        for (position, node) in candidates(draft, partition).into_iter().enumerate() {
            led.entry(node).or_default().extend((position == 0).then_some(partition));
            if position == 0 {
                draft.prefer_leader(partition, node);
            }
        }
    }
    while let Some((&busiest, own)) = led.iter().max_by_key(|(_, own)| own.len()) {
        // Breadth-first search for a chain of transfers that ends at a node with two fewer.
        let mut reached = BTreeMap::from([(busiest, None)]);
        let mut queue = VecDeque::from([busiest]);
        let mut end = None;
        while let Some(from) = queue.pop_front().filter(|_| end.is_none()) {
            for &partition in led.get(&from).into_iter().flatten() {
                for to in candidates(draft, partition) {
                    let Some(count) = led.get(&to).map(Vec::len) else { continue };
                    reached.entry(to).or_insert_with(|| {
                        queue.push_back(to);
                        Some((from, partition))
                    });
                    if count + 1 < own.len() && end.is_none_or(|(least, _)| count < least) {
                        end = Some((count, to));
                    }
                }
            }
        }
        let Some((_, mut to)) = end else {
            led.retain(|node, _| !reached.contains_key(node));
            continue;
        };
        while let Some(&Some((from, partition))) = reached.get(&to) {
            draft.prefer_leader(partition, to);
            led.entry(from).or_default().retain(|other| *other != partition);
            led.entry(to).or_default().push(partition);
            to = from;
        }
    }
}

/// The replicas that may be preferred: those in the leader region, if there are any.
fn candidates(draft: &Draft, partition: PartitionId) -> Vec<NodeId> {
    let mut nodes = draft.assignment(partition).map(|one| one.current.clone()).unwrap_or_default();
    let placement = draft.layout.placements.get(&partition.placement);
    if let Some(region) = placement.and_then(|one| one.regions.leader.as_deref())
        && nodes.iter().any(|&node| draft.region(node) == region)
    {
        nodes.retain(|&node| draft.region(node) == region);
    }
    nodes
}

/// Moves leadership off nodes that stay much busier than their followers.
#[derive(Debug, Default)]
pub(crate) struct LoadBalancer {
    sampled_at: Mono,
    /// Since when every sample has been imbalanced.
    imbalanced_since: Option<Mono>,
    /// The number of those samples, and their sum for each partition.
    samples: u64,
    sums: BTreeMap<PartitionId, u64>,
}

impl LoadBalancer {
    pub(crate) fn step(&mut self, draft: &mut Draft, view: &ClusterView, now: Mono) {
        if now.since(self.sampled_at) < SAMPLE_INTERVAL {
            return;
        }
        let mut window = std::mem::take(self);
        self.sampled_at = now;
        let loads = sample(draft, view);
        if best_transfer(draft, view, &loads).is_none() {
            return;
        }
        window.samples += 1;
        for (partition, load) in loads {
            *window.sums.entry(partition).or_default() += load;
        }
        if now.since(*window.imbalanced_since.get_or_insert(now)) < SUSTAINED {
            *self = LoadBalancer { sampled_at: now, ..window };
            return;
        }
        // Deciding by the mean ignores a hot spot that wanders.
        let means =
            window.sums.iter().map(|(partition, sum)| (*partition, sum / window.samples)).collect();
        for _ in 0..MAX_TRANSFERS {
            let Some((partition, leader)) = best_transfer(draft, view, &means) else { break };
            draft.prefer_leader(partition, leader);
        }
    }
}

/// The load of the busy strong partitions whose placement is at rest.
fn sample(draft: &Draft, view: &ClusterView) -> BTreeMap<PartitionId, u64> {
    let strong = draft.keyspaces().filter(|(keyspace, _)| keyspace.mode == Mode::Strong);
    let placements =
        strong.map(|(keyspace, _)| keyspace.placement).filter(|&id| draft.is_at_rest(id));
    let loads =
        placements.flat_map(|id| draft.assignments(id)).filter_map(|(partition, assignment)| {
            let health = Health::new(view, partition, assignment);
            Some((partition, health.replica(health.leader()?)?.load))
        });
    loads.filter(|(_, load)| *load > 0).collect()
}

/// The transfer that most reduces the variance of load, among those worth an election.
fn best_transfer(
    draft: &Draft,
    view: &ClusterView,
    loads: &BTreeMap<PartitionId, u64>,
) -> Option<(PartitionId, NodeId)> {
    let partitions = || {
        loads.iter().filter_map(|(&partition, &load)| {
            let assignment = draft.assignment(partition)?;
            Some((partition, assignment, *assignment.current.first()?, load))
        })
    };
    let mut totals = BTreeMap::<NodeId, u64>::new();
    for (_, _, leader, load) in partitions() {
        *totals.entry(leader).or_default() += load;
    }
    let total = |node| totals.get(&node).copied().unwrap_or(0);
    let mut transfers = BTreeSet::new();
    for (partition, assignment, leader, load) in partitions() {
        let health = Health::new(view, partition, assignment);
        for follower in candidates(draft, partition) {
            let high = total(leader);
            let gap = total(leader).saturating_sub(total(follower));
            let substantial = high >= MIN_LOAD && gap > high / 3 && load >= high / 100;
            // The margin keeps noise from sending the partition back.
            let narrows = load <= gap / 4 * 3;
            if substantial && narrows && health.is_healthy(follower) && draft.is_active(follower) {
                transfers.insert((load.saturating_mul(gap - load), partition, follower));
            }
        }
    }
    transfers.pop_last().map(|(_, partition, follower)| (partition, follower))
}
