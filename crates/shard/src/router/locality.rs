//! Region-aware routing: the replicas of a local consistency level, and the distance to a node.

use std::time::Duration;

use kvorum_core::{Consistency, Error, NodeId, Request};
use kvorum_replication::Peers;

use super::Context;
use crate::admission::Route;

/// Round-trip times in one step of this size count as equal.
const DISTANCE_STEP: Duration = Duration::from_millis(20);

impl Context<'_> {
    /// Limits a client's request at a local level to the replicas of this node's region.
    ///
    /// # Errors
    /// There are none; nothing was executed.
    pub(super) fn localize(&self, route: &mut Route, request: &mut Request) -> Result<(), Error> {
        if !route.level.is_local() {
            // A count has its own level, whatever the request names.
            request.consistency = request.consistency.map(Consistency::global);
            return Ok(());
        }
        let regions = self.layout.regions();
        if !regions.in_use() && self.region.is_empty() {
            // Without regions, it means the same.
            route.level = route.level.global();
            request.consistency = Some(route.level);
            return Ok(());
        }
        let local = self.counted_replicas(*route).count();
        route.need = route.level.required(local);
        if local > 0 {
            return Ok(());
        }
        let placement = self.layout.placement(route.partition.placement);
        let planned = placement.is_some_and(|one| one.regions.replicas.contains_key(self.region));
        if planned || !regions.in_use() {
            let text = format!(
                "region {} has no replica of the key yet; `kvorum cluster status` shows the progress",
                self.region
            );
            return Err(Error::NotServing(text.into()));
        }
        let level = route.level;
        let global = route.level.global();
        Err(Error::invalid(match self.region {
            "" => format!("{level} needs a node with a region; set --region, or use {global}"),
            region => format!(
                "the key has no replica in region {region}, which {level} needs; use {global}, or \
                 add the region with `kvorum keyspace alter --regions`"
            ),
        }))
    }

    /// The replicas that count for a request of this node's clients, those of its region first.
    pub(super) fn counted_replicas(&self, route: Route) -> impl Iterator<Item = NodeId> + Clone {
        let regions = self.layout.regions();
        let all = self.layout.replicas(route.partition);
        let remote = if route.level.is_local() || !regions.in_use() { &[] } else { all };
        let near = move |node: &NodeId| match regions.in_use() {
            true => regions.of(*node) == self.region,
            false => !route.level.is_local() || self.region.is_empty(),
        };
        all.iter().copied().filter(near).chain(remote.iter().copied().filter(move |n| !near(n)))
    }

    pub(super) fn connected_replicas(&self, route: Route) -> impl Iterator<Item = NodeId> {
        self.counted_replicas(route).filter(|node| self.links.is_up(*node))
    }

    /// Orders nodes: those of this region first, then by round-trip time.
    pub(super) fn distance(&self, node: NodeId) -> (bool, u128) {
        let steps = self.pace.round_trip(node).as_millis() / DISTANCE_STEP.as_millis();
        (self.layout.regions().of(node) != self.region, steps)
    }
}
