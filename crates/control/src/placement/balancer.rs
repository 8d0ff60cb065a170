//! Balances the replicas of a set of partitions with few copies.
//!
//! First every replica set is repaired: right size, active nodes, region and zone limits. Then replicas pass
//! from the node furthest above its share to one below it, along a shortest augmenting path, until
//! no such pair is more than one replica apart. Paths that add no copy are used up first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kvorum_core::layout::{Assignment, RegionPolicy};
use kvorum_core::{NodeId, PartitionId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Spread;
use super::topology::{Limit, Site, Topology};
use crate::draft::same_set;

/// One replica, in the fixed-point unit of a node's excess over its share.
const REPLICA: i64 = 1_000_000;
/// Shares are multiples of this. The digits below it break ties.
const GRAIN: i64 = 1000;
/// How many movable replicas are compared to pick one.
const CHOICES: usize = 64;

/// What one partition needs.
pub(super) struct Demand {
    pub(super) partition: PartitionId,
    pub(super) assignment: Assignment,
    /// The nodes that the search starts from.
    pub(super) start: Vec<NodeId>,
    /// The replicas that stay if no node can replace them, best first.
    pub(super) fallback: Vec<NodeId>,
    /// The number of replicas.
    pub(super) size: usize,
    pub(super) regions: RegionPolicy,
    pub(super) bytes: u64,
}

/// Each node's excess over its share in other keyspaces.
#[derive(Default)]
pub(super) struct Surplus(BTreeMap<NodeId, i64>);

impl Surplus {
    /// The excess before any move.
    pub(super) fn of<'a>(
        topology: &Topology,
        demands: impl Iterator<Item = &'a Demand>,
    ) -> Surplus {
        let nodes: Vec<NodeId> = demands.flat_map(|demand| &demand.start).copied().collect();
        let all = nodes.len();
        let shares = topology.shares(all, all, |_| Limit { region: all, zone: all });
        let mut excess: BTreeMap<_, _> =
            shares.into_iter().map(|(site, share)| (site.node, -fixed(share))).collect();
        for node in nodes {
            *excess.entry(node).or_default() += REPLICA;
        }
        Surplus(excess)
    }

    fn tie_break(&self, node: NodeId) -> i64 {
        let tenths = self.0.get(&node).map_or(0, |excess| excess.div_euclid(REPLICA / 10));
        tenths.clamp(-GRAIN / 3, GRAIN / 3)
    }
}

/// A placement in the making.
pub(super) struct Balancer<'a> {
    topology: Topology,
    sets: Vec<ReplicaSet<'a>>,
    loads: BTreeMap<Site, Load>,
    /// The nodes that may still give or take, by excess and then in pseudo-random order.
    ranking: BTreeSet<(i64, u64, Site)>,
}

struct ReplicaSet<'a> {
    demand: &'a Demand,
    /// By region.
    limits: BTreeMap<NodeId, Limit>,
    members: Vec<Site>,
}

#[derive(Default)]
struct Load {
    excess: i64,
    tie_break: i64,
    /// The positions of its sets, in pseudo-random order.
    sets: BTreeSet<(u64, usize)>,
}

impl<'a> Balancer<'a> {
    /// Plans the partitions. Without a `spread`, it copies only what the repair needs.
    pub(super) fn solve(
        topology: &Topology,
        demands: &'a [Demand],
        ties: &Surplus,
        spread: Option<Spread>,
    ) -> Self {
        let sets = demands.iter().map(|demand| ReplicaSet {
            demand,
            limits: topology.limits(&demand.regions, demand.size),
            members: Vec::new(),
        });
        let sets: Vec<_> = sets.collect();
        let replicas = demands.iter().map(|demand| demand.size).sum();
        let shares = topology.shares(replicas, sets.len(), |region| Limit {
            region: sets.iter().map(|set| set.limit(region).region).sum(),
            zone: sets.iter().map(|set| set.limit(region).zone).sum(),
        });
        let loads = shares.into_iter().map(|(site, share)| {
            (
                site,
                Load {
                    excess: -fixed(share),
                    tie_break: ties.tie_break(site.node),
                    ..Load::default()
                },
            )
        });
        let mut balancer = Balancer {
            topology: topology.clone(),
            sets,
            loads: loads.collect(),
            ranking: BTreeSet::new(),
        };
        for (at, demand) in demands.iter().enumerate() {
            for site in demand.start.iter().filter_map(|&node| topology.site(node)) {
                balancer.toggle(at, site);
            }
        }
        balancer.rank_all();
        for at in 0..demands.len() {
            balancer.repair(at);
        }
        if balancer.moves_any() {
            balancer.level(0, REPLICA);
        }
        match spread {
            Some(Spread::Even) => balancer.level(1, REPLICA),
            // The half keeps ties from deciding at a difference of exactly two.
            Some(Spread::Rough) => balancer.level(1, 2 * REPLICA + REPLICA / 2),
            None => {}
        }
        balancer
    }

    pub(super) fn moves_any(&self) -> bool {
        self.sets.iter().any(|set| !same_set(&set.target(), &set.demand.start))
    }

    /// Returns the targets, and accounts for the space and the shares that they take.
    pub(super) fn commit(
        self,
        topology: &mut Topology,
        surplus: &mut Surplus,
    ) -> Vec<(PartitionId, Vec<NodeId>)> {
        *topology = self.topology;
        for (site, load) in &self.loads {
            *surplus.0.entry(site.node).or_default() += load.excess;
        }
        self.sets.iter().map(|set| (set.demand.partition, set.target())).collect()
    }

    fn repair(&mut self, at: usize) {
        while let Some(set) = self.sets.get(at) {
            let mut members = set.members.clone();
            members.sort_by_key(|&site| {
                (set.crowding(site), !self.topology.is_reachable(site.node), self.excess(site))
            });
            let (out, into) = if members.len() > set.demand.size {
                (members.pop(), None)
            } else if members.len() < set.demand.size
                && let Some(site) = self.recruit(set, None).or_else(|| self.last_resort(set))
            {
                (None, Some(site))
            } else {
                let worst_first = members.into_iter().rev();
                let mut crowded = worst_first.filter(|&site| set.crowding(site) != (false, false));
                crowded.find_map(|site| Some((site, self.recruit(set, Some(site))?))).unzip()
            };
            if out.or(into).is_none() {
                return;
            }
            out.into_iter().chain(into).for_each(|site| self.toggle(at, site));
        }
    }

    /// A further member, perhaps in the place of another: a named successor, a node that has the
    /// data, or the emptiest.
    fn recruit(&self, set: &ReplicaSet<'_>, replaced: Option<Site>) -> Option<Site> {
        let current = &set.demand.assignment.current;
        let successors = current.iter().filter_map(|&node| self.topology.successor(node));
        let holders = current.iter().filter_map(|&node| self.topology.site(node));
        successors
            .chain(holders)
            .chain(self.emptiest())
            .find(|&site| set.fits(replaced, site) && self.can_store(set, site))
    }

    /// A replica in the wrong zone is better than none, though never in a region that the operator
    /// has ruled out. A new partition even takes a node that is down.
    fn last_resort(&self, set: &ReplicaSet<'_>) -> Option<Site> {
        let allowed = |site: &Site| {
            set.demand.regions.replicas.is_empty()
                || set.count(None, *site).region < set.limit(site.region).region
        };
        let others = || self.emptiest().filter(|site| !set.members.contains(site) && allowed(site));
        let new = set.demand.assignment.current.is_empty();
        others().find(|&site| self.can_store(set, site)).or_else(|| {
            others().filter(|_| new).min_by_key(|site| !self.topology.is_reachable(site.node))
        })
    }

    /// Evens out the excess up to a `gap`, with transfers that each add at most `max_cost` copies.
    fn level(&mut self, max_cost: i8, gap: i64) {
        self.rank_all();
        while let (Some(&(low, ..)), Some(&(high, _, source))) =
            (self.ranking.first(), self.ranking.last())
        {
            // Only nodes below their share receive, or those above it would trade replicas while
            // the node that is due them is down.
            let ceiling = (high - gap).min(-GRAIN / 2);
            if low >= ceiling || high < GRAIN / 2 {
                return;
            }
            let mut reached = BTreeMap::new();
            let end = self.search(source, ceiling, max_cost, &mut reached);
            if end.and_then(|end| self.augment(end, max_cost, &reached)).is_none() {
                self.ranking.retain(|(.., site)| *site != source && !reached.contains_key(site));
            }
        }
    }

    /// Breadth-first search for a node with an excess below `ceiling`; notes each node's predecessor.
    fn search(
        &self,
        source: Site,
        ceiling: i64,
        max_cost: i8,
        reached: &mut BTreeMap<Site, Site>,
    ) -> Option<Site> {
        let mut queue = VecDeque::from([source]);
        while let Some(from) = queue.pop_front() {
            let sets = || self.sets_of(from).map(|(_, set)| set);
            if max_cost == 0 && sets().all(ReplicaSet::is_unchanged) {
                continue;
            }
            for &(excess, _, to) in &self.ranking {
                if to == source
                    || reached.contains_key(&to)
                    || !sets().any(|set| self.allows(set, from, to, max_cost))
                {
                    continue;
                }
                reached.insert(to, from);
                if excess < ceiling {
                    return Some(to);
                }
                queue.push_back(to);
            }
        }
        None
    }

    /// Carries out the transfers of a path, from its end. Fails if one has ruled out another.
    fn augment(&mut self, mut to: Site, max_cost: i8, path: &BTreeMap<Site, Site>) -> Option<()> {
        while let Some(&from) = path.get(&to) {
            let movable =
                self.sets_of(from).filter(|(_, set)| self.allows(set, from, to, max_cost));
            let (at, _) = movable
                .take(CHOICES)
                .min_by_key(|(_, set)| (set.cost(from, to), !set.is_unchanged()))?;
            self.toggle(at, from);
            self.toggle(at, to);
            to = from;
        }
        Some(())
    }

    fn allows(&self, set: &ReplicaSet<'_>, from: Site, to: Site, max_cost: i8) -> bool {
        let inherited =
            || set.demand.start.iter().any(|&old| self.topology.successor(old) == Some(from));
        set.admits(from, to)
            && set.cost(from, to) <= max_cost
            && self.can_store(set, to)
            && (max_cost > 0 || !inherited())
    }

    fn can_store(&self, set: &ReplicaSet<'_>, site: Site) -> bool {
        if set.demand.assignment.current.contains(&site.node) {
            self.topology.is_reachable(site.node)
        } else {
            self.topology.has_room(site.node, set.demand.bytes)
        }
    }

    /// Adds a node to a set, or takes it out.
    fn toggle(&mut self, at: usize, site: Site) {
        let (Some(set), Some(load)) = (self.sets.get_mut(at), self.loads.get_mut(&site)) else {
            return;
        };
        let ranked = self.ranking.remove(&load.rank(site));
        let entry = (scramble(site, at), at);
        let sign = if load.sets.remove(&entry) {
            set.members.retain(|member| *member != site);
            -1
        } else {
            load.sets.insert(entry);
            set.members.push(site);
            1
        };
        load.excess += sign * REPLICA;
        if ranked {
            self.ranking.insert(load.rank(site));
        }
        if !set.demand.assignment.is_on(site.node) {
            self.topology.reserve(site.node, i128::from(sign) * i128::from(set.demand.bytes));
        }
    }

    fn rank_all(&mut self) {
        self.ranking = self.loads.iter().map(|(&site, load)| load.rank(site)).collect();
    }

    fn emptiest(&self) -> impl Iterator<Item = Site> {
        self.ranking.iter().map(|(.., site)| *site)
    }

    fn excess(&self, site: Site) -> i64 {
        self.loads.get(&site).map_or(0, |load| load.excess + load.tie_break)
    }

    fn sets_of(&self, site: Site) -> impl Iterator<Item = (usize, &ReplicaSet<'a>)> {
        let positions = self.loads.get(&site).into_iter().flat_map(|load| &load.sets);
        positions.filter_map(|&(_, at)| Some((at, self.sets.get(at)?)))
    }
}

impl ReplicaSet<'_> {
    /// The members. Nodes that should leave stay if the set would otherwise shrink.
    fn target(&self) -> Vec<NodeId> {
        let least = self.demand.size.min(self.demand.assignment.current.len());
        let mut target: Vec<NodeId> = self.members.iter().map(|site| site.node).collect();
        for &node in &self.demand.fallback {
            if target.len() < least && !target.contains(&node) {
                target.push(node);
            }
        }
        target
    }

    fn limit(&self, region: NodeId) -> Limit {
        self.limits.get(&region).copied().unwrap_or_default()
    }

    /// The members in the region and the zone of a site.
    fn count(&self, except: Option<Site>, site: Site) -> Limit {
        let members = || self.members.iter().filter(|member| Some(**member) != except);
        Limit {
            region: members().filter(|member| member.region == site.region).count(),
            zone: members().filter(|member| member.zone == site.zone).count(),
        }
    }

    /// Whether a member's region, and whether its zone, is over its limit.
    fn crowding(&self, site: Site) -> (bool, bool) {
        let count = self.count(None, site);
        let limit = self.limit(site.region);
        (count.region > limit.region, count.zone > limit.zone)
    }

    /// Whether a new member stays within the limits.
    fn fits(&self, replaced: Option<Site>, site: Site) -> bool {
        let count = self.count(replaced, site);
        let limit = self.limit(site.region);
        count.region < limit.region && count.zone < limit.zone && !self.members.contains(&site)
    }

    /// Whether a transfer crowds no region or zone further.
    fn admits(&self, from: Site, to: Site) -> bool {
        from.zone == to.zone && !self.members.contains(&to) || self.fits(Some(from), to)
    }

    /// The copies that a transfer adds to the plan.
    fn cost(&self, from: Site, to: Site) -> i8 {
        let has = |site: Site| i8::from(self.demand.start.contains(&site.node));
        has(from) - has(to)
    }

    fn is_unchanged(&self) -> bool {
        let start = &self.demand.start;
        self.members.len() == start.len()
            && self.members.iter().all(|site| start.contains(&site.node))
    }
}

impl Load {
    fn rank(&self, site: Site) -> (i64, u64, Site) {
        (self.excess + self.tie_break, scramble(site, self.sets.len()), site)
    }
}

/// Varies the order of equals, so that a node shares its partitions with many others.
fn scramble(site: Site, salt: usize) -> u64 {
    xxh3_64_with_seed(&(salt as u64).to_le_bytes(), site.node.get().into())
}

fn fixed(share: f64) -> i64 {
    (share * (REPLICA / GRAIN) as f64).round() as i64 * GRAIN
}
