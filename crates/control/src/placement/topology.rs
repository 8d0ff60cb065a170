//! The active nodes: their zones, weights and free space, and the share that each is due.

use std::collections::BTreeMap;

use kvorum_core::NodeId;

use crate::draft::Draft;
use crate::health::{Health, RESERVE_PERCENT};
use crate::view::ClusterView;

/// An active node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Site {
    pub(super) node: NodeId,
    /// The first node of its zone. A node without a zone is one of its own.
    pub(super) zone: NodeId,
}

/// The nodes that replicas can be placed on.
#[derive(Clone, Default)]
pub(super) struct Topology {
    sites: BTreeMap<NodeId, Site>,
    zones: BTreeMap<NodeId, Vec<(Site, f64)>>,
    /// The bytes that each reachable node can still take; negative if it takes nothing.
    room: BTreeMap<NodeId, i128>,
    successors: BTreeMap<NodeId, NodeId>,
}

impl Topology {
    pub(super) fn new(draft: &Draft, view: &ClusterView) -> Topology {
        let mut topology =
            Topology { successors: draft.metadata.successors.clone(), ..Topology::default() };
        let mut names = BTreeMap::new();
        for (node, record) in draft.metadata.members().filter(|(node, _)| draft.is_active(*node)) {
            let name = &record.info.zone;
            let zone = if name.is_empty() { node } else { *names.entry(name).or_insert(node) };
            let site = Site { node, zone };
            topology.sites.insert(node, site);
            topology.zones.entry(zone).or_default().push((site, record.info.weight.max(1).into()));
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

    /// The lowest limit on replicas per zone with which a set of `size` can be placed.
    pub(super) fn zone_limit(&self, size: usize) -> usize {
        let places =
            |limit| self.zones.values().take(size).map(|zone| zone.len().min(limit)).sum::<usize>();
        (1..size).find(|&limit| places(limit) >= size).unwrap_or(size)
    }

    /// Divides `replicas` by weight, with at most `per_node` on a node and `per_zone` in a zone.
    pub(super) fn shares(
        &self,
        replicas: usize,
        per_node: usize,
        per_zone: usize,
    ) -> Vec<(Site, f64)> {
        let (per_node, per_zone) = (per_node as f64, per_zone as f64);
        let share = |weight: f64, level: f64| (weight * level).min(per_node);
        let sum = |zone: &[(Site, f64)], level| {
            zone.iter().map(|&(_, weight)| share(weight, level)).sum::<f64>()
        };
        let total = |level| self.zones.values().map(|zone| sum(zone, level).min(per_zone)).sum();
        let common = water_level(per_node, replicas as f64, total);
        let mut shares = Vec::new();
        for zone in self.zones.values() {
            let level = water_level(common, per_zone, |level| sum(zone, level));
            shares.extend(zone.iter().map(|&(site, weight)| (site, share(weight, level))));
        }
        shares
    }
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
