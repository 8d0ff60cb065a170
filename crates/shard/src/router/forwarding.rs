//! Forwarding of eventual-keyspace requests to a coordinating replica.
//!
//! The receiving node retries a request that was not executed on each replica in turn. It does not
//! retry a write with an unknown outcome, because eventual keyspaces do not deduplicate requests.

use kvorum_core::{Error, Executed, Queue, Request};
use kvorum_replication::Peers;

use super::pending::{Origin, Pending};
use super::relay::Path;
use super::{Context, Router};
use crate::admission::{self, Route};

impl Router {
    /// Sends a request to another replica of its partition that can take it. A replica forwards only
    /// what it must not stamp or lacks a quorum for.
    pub(super) fn forward(
        &mut self,
        pending: Pending,
        route: Route,
        request: Request,
        ctx: &mut Context<'_>,
    ) -> Result<(), Error> {
        let Route { partition, need, .. } = route;
        let skewed =
            ctx.groups.index(partition).is_some() && pending.is_write && ctx.must_not_stamp();
        let refusal =
            |other| if skewed { Error::ClockSkew { executed: Executed::No } } else { other };
        if matches!(pending.origin, Origin::Peer { .. }) {
            return Err(refusal(Error::StaleLayout));
        }
        let Some(path) = self.coordinator(route, pending.hops, ctx) else {
            return Err(if self.is_congested(partition, ctx) {
                Error::Overloaded { what: Queue::Peer, executed: Executed::No }
            } else {
                refusal(Error::Unavailable { need, live: ctx.connected_replicas(route).count() })
            });
        };
        self.send_along(path, pending, request, ctx);
        Ok(())
    }

    /// Whether this replica reaches too few others for a client's request, while one of them may
    /// reach enough.
    pub(super) fn needs_other_coordinator(
        &self,
        pending: &Pending,
        route: Route,
        ctx: &Context<'_>,
    ) -> bool {
        let paths = || ctx.counted_replicas(route).filter_map(|node| self.path_to(node, ctx));
        route.need > 1
            && ctx.connected_replicas(route).nth(route.need - 1).is_none()
            && !matches!(pending.origin, Origin::Peer { .. })
            && paths().count() + 1 >= route.need
    }

    /// The next replica to try, round robin. The first lap prefers connected and willing replicas;
    /// the second covers those behind a relay.
    fn coordinator(&self, route: Route, hops: u8, ctx: &Context<'_>) -> Option<Path> {
        let replicas = ctx.counted_replicas(route);
        let count = replicas.clone().count();
        let hops = usize::from(hops);
        let lap = hops.checked_div(count)?;
        let turns = hops % count;
        let around = replicas.clone().skip(turns).chain(replicas.take(turns));
        around
            .filter_map(|node| self.path_to(node, ctx))
            .filter(|path| lap == 0 || lap == 1 && path.relay_to.is_some())
            .filter(|path| ctx.links.has_room(path.next_hop))
            .min_by_key(|path| {
                (path.relay_to.is_some(), ctx.links.leader_preference(path.next_hop))
            })
    }

    /// Forwards a refused request to the next replica. After the last one, `error` is the answer.
    pub(super) fn try_next_replica(
        &mut self,
        mut pending: Pending,
        error: Error,
        ctx: &mut Context<'_>,
    ) {
        pending.hop();
        self.forward_again(pending, Some(error), ctx);
    }

    /// Retries a request that was not executed. `last` is the last replica's refusal.
    pub(super) fn forward_again(
        &mut self,
        mut pending: Pending,
        last: Option<Error>,
        ctx: &mut Context<'_>,
    ) {
        let origin = pending.origin;
        let request =
            pending.request.take().ok_or(Error::CoordinatorLost { executed: Executed::No });
        let sent = request.and_then(|mut request| {
            let mut route = admission::route(&request, None, ctx.layout, ctx.now)?;
            ctx.localize(&mut route, &mut request)?;
            self.forward(pending, route, *request, ctx)
        });
        match sent {
            Ok(()) => {}
            Err(error @ Error::Overloaded { .. }) => self.answer(origin, Err(error), ctx),
            Err(error) => self.answer(origin, Err(last.unwrap_or(error)), ctx),
        }
    }
}
