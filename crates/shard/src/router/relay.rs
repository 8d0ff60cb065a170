//! Relaying of requests around a cut link, through one other node.
//!
//! The relay passes a request on unchanged and returns its outcome. It never retries, so the origin
//! alone tracks which attempts may have executed, and no request can loop. Routes are found by
//! trial, which costs a healthy cluster nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::{Error, Executed, Mono, NodeId, Op, Queue, Request, RequestId, mutated};
use kvorum_replication::{LeaderPreference, Peers, Ticket};

use super::pending::{Origin, Pending, Stage};
use super::scripts::without_sources;
use super::{Context, Router};
use crate::Mutation;
use crate::admission;
use crate::wire::Envelope;

/// How long a relay is not tried again for a target that it could not reach.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The route to a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Path {
    /// The connected node that is sent the request.
    pub(crate) next_hop: NodeId,
    /// The replica, if the next hop is only a relay.
    pub(crate) relay_to: Option<NodeId>,
}

/// The time of the last failure for each pair of relay and target.
#[derive(Debug, Default)]
pub(crate) struct Relays {
    failed: BTreeMap<(NodeId, NodeId), Mono>,
}

impl Router {
    /// The route to another node. A relay is kept for as long as it works.
    pub(super) fn path_to(&self, target: NodeId, ctx: &Context<'_>) -> Option<Path> {
        if ctx.links.is_up(target) {
            return (target != ctx.options.me).then_some(Path { next_hop: target, relay_to: None });
        }
        if mutated!(ctx.options, Mutation::NoRelay) {
            return None;
        }
        let relays = ctx.layout.nodes().iter().copied().filter(|&node| {
            node != ctx.options.me
                && ctx.links.is_up(node)
                && ctx.links.leader_preference(node) < LeaderPreference::Leaving
        });
        let regions = ctx.layout.regions();
        let is_detour = |node| ![ctx.region, regions.of(target)].contains(&regions.of(node));
        let rank = |node| (self.relays.failed.get(&(node, target)), is_detour(node), node);
        let (failed, _, next_hop) = relays.map(rank).min()?;
        failed
            .is_none_or(|at| ctx.now.since(*at) >= RETRY_AFTER)
            .then_some(Path { next_hop, relay_to: Some(target) })
    }

    /// Forwards a request along a path from [`Router::path_to`], and keeps a client's for a retry.
    pub(super) fn send_along(
        &mut self,
        path: Path,
        mut pending: Pending,
        mut request: Request,
        ctx: &mut Context<'_>,
    ) {
        let Path { next_hop: to, relay_to } = path;
        let deadline = request.deadline;
        let timeout = deadline.since(ctx.now);
        let id = self.requests.next_ticket();
        let attempt = pending.attempt;
        let is_own = !matches!(pending.origin, Origin::Peer { .. });
        // Only a direct first attempt does without the sources of its scripts.
        let omits = is_own && pending.hops == 0 && relay_to.is_none() && ctx.has_new_formats;
        let short = omits.then(|| without_sources(&request.op)).flatten();
        let whole = short.map(|short| std::mem::replace(&mut request.op, short));
        let envelope = Envelope::Forward { id, timeout, attempt, relay_to, request };
        let Some(place) = ctx.links.push(to, &envelope, ctx.out) else {
            let error = pending.overall_error(Error::Unavailable { need: pending.need, live: 0 });
            return self.answer(pending.origin, Err(error), ctx);
        };
        if let Envelope::Forward { request, .. } = envelope
            && is_own
        {
            pending.request =
                Some(Box::new(Request { op: whole.unwrap_or(request.op), ..request }));
        }
        pending.stage = Stage::Forwarded { to, relay_to, place, deadline };
        self.requests.insert(pending);
    }

    /// Passes a peer's request on to `target`.
    ///
    /// # Errors
    /// The request is invalid or there is no capacity for it; it was not sent.
    pub(crate) fn relay(
        &mut self,
        target: NodeId,
        origin: Origin,
        request: Request,
        attempt: Option<RequestId>,
        ctx: &mut Context<'_>,
    ) -> Result<(), Error> {
        let route = admission::route(&request, attempt, ctx.layout, ctx.now)?;
        if target == ctx.options.me
            || !ctx.layout.assignment(route.partition).is_some_and(|one| one.is_on(target))
        {
            return Err(Error::StaleLayout);
        }
        if let Origin::Peer { node, id, .. } = origin
            && !ctx.links.is_up(target)
        {
            ctx.links.push(node, &Envelope::Unreachable { id }, ctx.out);
            return Ok(());
        }
        if !ctx.links.has_room(target) {
            return Err(Error::Overloaded { what: Queue::Peer, executed: Executed::No });
        }
        let mut weight = admission::weight(&request, route, ctx.layout, ctx.store);
        // The link counts a large request from now on.
        admission::reserve(&request, &mut weight, &ctx.pace.runtime.memory)?;
        self.check_pending_limits(weight, ctx)?;
        let pending = Pending {
            is_write: request.op.is_write() && !mutated!(ctx.options, Mutation::RelayLossAsRefusal),
            is_feed: matches!(request.op, Op::Feed(_)),
            need: route.need,
            attempt: attempt.filter(|_| !mutated!(ctx.options, Mutation::RelayWithoutId)),
            ..Pending::new(origin, Stage::Backoff { until: ctx.now }, weight)
        };
        self.send_along(Path { next_hop: target, relay_to: None }, pending, request, ctx);
        Ok(())
    }

    /// Reroutes a request that the relay `from` could not pass on.
    pub(crate) fn on_unreachable(&mut self, from: NodeId, id: Ticket, ctx: &mut Context<'_>) {
        let target = match self.requests.get(id).map(|pending| pending.stage) {
            Some(Stage::Forwarded { to, relay_to: Some(target), .. }) if to == from => target,
            _ => return,
        };
        self.relays.failed.insert((from, target), ctx.now);
        match self.requests.take(id) {
            Some(pending) if pending.strong_partition.is_some() => {
                self.retry_after_backoff(pending, ctx);
            }
            Some(pending) => self.forward_again(pending, None, ctx),
            None => {}
        }
    }
}
