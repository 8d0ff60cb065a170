//! Forwarding of eventual-keyspace requests to a coordinating replica.
//!
//! The receiving node retries a request that was not executed on each replica in turn. It does not
//! retry a write with an unknown outcome, because eventual keyspaces do not deduplicate requests.

use kvorum_core::{Error, Executed, Mono, NodeId, Queue, Request};
use kvorum_replication::Peers;

use crate::admission::{self, Route};
use crate::pending::{Origin, Pending, Stage};
use crate::relay::Path;
use crate::shard::{Shard, Turn};

impl Shard {
    /// Sends a request to another replica of its partition that can take it. A replica forwards only
    /// what it must not stamp or lacks a quorum for.
    pub(crate) fn forward(
        &mut self,
        pending: Pending,
        route: Route,
        request: Request,
        turn: &mut Turn<'_>,
    ) -> Result<(), Error> {
        let Route { partition, need, .. } = route;
        let skewed =
            self.groups.index(partition).is_some() && pending.is_write && self.must_not_stamp();
        let refusal =
            |other| if skewed { Error::ClockSkew { executed: Executed::No } } else { other };
        if matches!(pending.origin, Origin::Peer { .. }) {
            return Err(refusal(Error::StaleLayout));
        }
        let Some(path) = self.coordinator(route, pending.hops, turn.now.mono) else {
            return Err(if self.is_congested(partition, turn.now.mono) {
                Error::Overloaded { what: Queue::Peer, executed: Executed::No }
            } else {
                refusal(Error::Unavailable { need, live: self.connected_replicas(route).count() })
            });
        };
        self.send_along(path, pending, request, turn);
        Ok(())
    }

    /// Whether this replica reaches too few others for a client's request, while one of them may
    /// reach enough.
    pub(crate) fn needs_other_coordinator(
        &self,
        pending: &Pending,
        route: Route,
        now: Mono,
    ) -> bool {
        let paths = || self.counted_replicas(route).filter_map(|node| self.path_to(node, now));
        route.need > 1
            && self.connected_replicas(route).nth(route.need - 1).is_none()
            && !matches!(pending.origin, Origin::Peer { .. })
            && paths().count() + 1 >= route.need
    }

    fn connected_replicas(&self, route: Route) -> impl Iterator<Item = NodeId> {
        self.counted_replicas(route).filter(|node| self.links.is_up(*node))
    }

    /// The next replica to try, round robin. The first lap prefers connected and willing replicas;
    /// the second covers those behind a relay.
    fn coordinator(&self, route: Route, hops: u8, now: Mono) -> Option<Path> {
        let replicas = self.counted_replicas(route);
        let count = replicas.clone().count();
        let hops = usize::from(hops);
        let lap = hops.checked_div(count)?;
        let turns = hops % count;
        let around = replicas.clone().skip(turns).chain(replicas.take(turns));
        around
            .filter_map(|node| self.path_to(node, now))
            .filter(|path| lap == 0 || lap == 1 && path.relay_to.is_some())
            .filter(|path| self.links.has_room(path.next_hop))
            .min_by_key(|path| {
                (path.relay_to.is_some(), self.links.leader_preference(path.next_hop))
            })
    }

    /// Whether another replica may succeed where a forwarded request was not executed.
    pub(crate) fn may_try_next_replica(pending: &Pending, error: &Error) -> bool {
        let cannot = matches!(
            error,
            Error::NotServing(_)
                | Error::Unavailable { .. }
                | Error::ClockSkew { executed: Executed::No }
                | Error::CoordinatorLost { executed: Executed::No }
        );
        cannot
            && matches!(pending.stage, Stage::Forwarded { .. })
            && pending.strong_partition.is_none()
            && pending.request.is_some()
    }

    /// Forwards a refused request to the next replica. After the last one, `error` is the answer.
    pub(crate) fn try_next_replica(
        &mut self,
        mut pending: Pending,
        error: Error,
        turn: &mut Turn<'_>,
    ) {
        pending.hop();
        self.forward_again(pending, Some(error), turn);
    }

    /// Retries a request that was not executed. `last` is the last replica's refusal.
    pub(crate) fn forward_again(
        &mut self,
        mut pending: Pending,
        last: Option<Error>,
        turn: &mut Turn<'_>,
    ) {
        let origin = pending.origin;
        let request =
            pending.request.take().ok_or(Error::CoordinatorLost { executed: Executed::No });
        let sent = request.and_then(|mut request| {
            let mut route = admission::route(&request, None, self.layout(), turn.now.mono)?;
            self.localize(&mut route, &mut request)?;
            self.forward(pending, route, *request, turn)
        });
        match sent {
            Ok(()) => {}
            Err(error @ Error::Overloaded { .. }) => self.answer(origin, Err(error), turn),
            Err(error) => self.answer(origin, Err(last.unwrap_or(error)), turn),
        }
    }
}
