//! The active nodes: their regions, zones, weights and free space, and the share that each is due.

use std::collections::BTreeMap;

use kvorum_core::NodeId;
use kvorum_core::layout::RegionPolicy;

use crate::draft::Draft;
use crate::health::{Health, RESERVE_PERCENT};
use crate::metadata::NodeInfo;
use crate::view::ClusterView;

/// An active node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Site {
    pub(super) node: NodeId,
    /// The first node of its zone. A node without a zone is one of its own.
    pub(super) zone: NodeId,
    /// The first node of its region.
    pub(super) region: NodeId,
}

/// The most replicas that a region and each of its zones may hold.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limit {
    pub(super) region: usize,
    pub(super) zone: usize,
}

/// The nodes of a zone with their weights.
type Zone = Vec<(Site, f64)>;

#[derive(Clone, Default)]
struct Region {
    name: String,
    nodes: usize,
    zones: BTreeMap<NodeId, Zone>,
}

/// The nodes that replicas can be placed on.
#[derive(Clone, Default)]
pub(super) struct Topology {
    sites: BTreeMap<NodeId, Site>,
    regions: BTreeMap<NodeId, Region>,
    /// The bytes that each reachable node can still take; negative if it takes nothing.
    room: BTreeMap<NodeId, i128>,
    successors: BTreeMap<NodeId, NodeId>,
}

impl Topology {
    pub(super) fn new(draft: &Draft, view: &ClusterView) -> Topology {
        let mut topology =
            Topology { successors: draft.metadata.successors.clone(), ..Topology::default() };
        let mut regions = BTreeMap::new();
        let mut zones = BTreeMap::new();
        for (node, record) in draft.metadata.members().filter(|(node, _)| draft.is_active(*node)) {
            let NodeInfo { region: name, zone, weight, .. } = &record.info;
            let region = *regions.entry(name).or_insert(node);
            let zone =
                if zone.is_empty() { node } else { *zones.entry((region, zone)).or_insert(node) };
            let site = Site { node, zone, region };
            topology.sites.insert(node, site);
            let region = topology.regions.entry(region).or_default();
            region.name.clone_from(name);
            region.nodes += 1;
            region.zones.entry(zone).or_default().push((site, (*weight).max(1).into()));
            if let Some(report) = view.reports.get(&node) {
                topology.room.insert(node, report.room(RESERVE_PERCENT).map_or(-1, i128::from));
            }
        }
        for (partition, assignment) in
            draft.layout.placements.keys().flat_map(|&id| draft.assignments(id))
        {
            let health = Health::new(view, partition, assignment);
            for node in health.added(&assignment.next) {
                let copied = health.replica(node).map_or(0, |replica| replica.bytes);
                topology.reserve(node, health.bytes().saturating_sub(copied).into());
            }
        }
        topology
    }

    pub(super) fn site(&self, node: NodeId) -> Option<Site> {
        self.sites.get(&node).copied()
    }

    pub(super) fn successor(&self, node: NodeId) -> Option<Site> {
        self.site(*self.successors.get(&node)?)
    }

    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        self.room.contains_key(&node)
    }

    pub(super) fn has_room(&self, node: NodeId, bytes: u64) -> bool {
        self.room.get(&node).is_some_and(|&room| room >= bytes.into())
    }

    /// Takes space, or gives it back if `bytes` is negative.
    pub(super) fn reserve(&mut self, node: NodeId, bytes: i128) {
        self.room.entry(node).and_modify(|room| *room -= bytes);
    }

    /// The limits of each region for a set of `size` replicas.
    pub(super) fn limits(&self, policy: &RegionPolicy, size: usize) -> BTreeMap<NodeId, Limit> {
        let all = || self.regions.values();
        let leads = |region: &Region| policy.leader.as_ref() == Some(&region.name);
        let quotas: Vec<usize> = if !policy.replicas.is_empty() {
            all().map(|one| policy.replicas.get(&one.name).map_or(0, |&n| n.into())).collect()
        } else if all().any(leads) {
            self.deal(size, leads)
        } else if all().any(|region| region.name.is_empty()) {
            // Labelling the nodes one by one must not move replicas between the two halves.
            let zones = || all().flat_map(|region| region.zones.values()).map(Vec::len);
            let limit = Limit { region: size, zone: lowest_limit(zones, size) };
            return self.regions.keys().map(|&region| (region, limit)).collect();
        } else {
            vec![lowest_limit(|| all().map(|region| region.nodes), size); self.regions.len()]
        };
        let limits = self.regions.iter().zip(quotas).map(|((&id, region), quota)| {
            let zone =
                lowest_limit(|| region.zones.values().map(Vec::len), quota.min(region.nodes));
            (id, Limit { region: quota, zone })
        });
        limits.collect()
    }

    /// Gives `size` replicas to the regions in turn, starting with the leader's.
    fn deal(&self, size: usize, leads: impl Fn(&Region) -> bool) -> Vec<usize> {
        let mut quotas: Vec<(&Region, usize)> = self.regions.values().map(|one| (one, 0)).collect();
        for _ in 0..size {
            let open = quotas.iter_mut().filter(|(region, quota)| *quota < region.nodes);
            let next = open.min_by_key(|(region, quota)| (*quota, !leads(region), &region.name));
            if let Some((_, quota)) = next {
                *quota += 1;
            }
        }
        quotas.into_iter().map(|(_, quota)| quota).collect()
    }

    /// Divides `replicas` by weight, with at most `per_node` on a node and within each region's `limit`.
    pub(super) fn shares(
        &self,
        replicas: usize,
        per_node: usize,
        limit: impl Fn(NodeId) -> Limit,
    ) -> Vec<(Site, f64)> {
        let per_node = per_node as f64;
        let regions: Vec<_> = self.regions.iter().map(|(&id, one)| (one, limit(id))).collect();
        let share = |weight: f64, level: f64| (weight * level).min(per_node);
        let in_zone =
            |zone: &Zone, level| zone.iter().map(|&(_, weight)| share(weight, level)).sum::<f64>();
        let in_region = |&(region, limit): &(&Region, Limit), level| {
            region
                .zones
                .values()
                .map(|zone| in_zone(zone, level).min(limit.zone as f64))
                .sum::<f64>()
        };
        let total = |level| {
            regions.iter().map(|one| in_region(one, level).min(one.1.region as f64)).sum::<f64>()
        };
        let common = water_level(per_node, replicas as f64, total);
        let mut shares = Vec::new();
        for one @ (region, limit) in &regions {
            let regional = water_level(common, limit.region as f64, |level| in_region(one, level));
            for zone in region.zones.values() {
                let level = water_level(regional, limit.zone as f64, |level| in_zone(zone, level));
                shares.extend(zone.iter().map(|&(site, weight)| (site, share(weight, level))));
            }
        }
        shares
    }
}

/// The lowest limit on replicas per group of nodes with which a set of `size` can be placed.
fn lowest_limit<I: Iterator<Item = usize>>(groups: impl Fn() -> I, size: usize) -> usize {
    let places = |limit| groups().take(size).map(|nodes| nodes.min(limit)).sum::<usize>();
    (1..size).find(|&limit| places(limit) >= size).unwrap_or(size)
}

/// The level up to `high` at which a monotone function reaches `goal`, by bisection.
fn water_level(mut high: f64, goal: f64, volume: impl Fn(f64) -> f64) -> f64 {
    if volume(high) <= goal {
        return high;
    }
    let mut low = 0.0;
    for _ in 0..64 {
        let middle = f64::midpoint(low, high);
        if volume(middle) < goal { low = middle } else { high = middle }
    }
    high
}
