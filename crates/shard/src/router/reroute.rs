//! Reroutes the requests that a change of the layout affects.

use std::time::Duration;

use kvorum_core::{Error, Executed, Request};
use kvorum_replication::Ticket;

use super::pending::{Origin, Pending, Stage};
use super::{Context, Router};
use crate::admission;

/// How long a request waits for two nodes to agree on the layout.
const LAYOUT_DELAY: Duration = Duration::from_millis(5);

impl Router {
    /// Follows a new layout, before the groups that it no longer has are dropped.
    pub(crate) fn switch_layout(&mut self, ctx: &Context<'_>) {
        self.leaders.switch_layout(ctx.layout);
        self.adopt_orphans(ctx);
    }

    /// Continues the requests of dropped groups, whose indices are in ascending order.
    pub(crate) fn reroute_orphans(&mut self, dropped: &[usize], ctx: &mut Context<'_>) {
        let orphaned = |stage: &Stage| matches!(stage, Stage::Group(index) if dropped.binary_search(index).is_ok());
        for ticket in self.requests.tickets(orphaned) {
            let Some(pending) = self.requests.take(ticket) else { continue };
            self.reroute_orphan(ticket, pending, ctx);
        }
    }

    /// Keeps listening for the answers to the writes of partitions that the layout no longer has.
    fn adopt_orphans(&mut self, ctx: &Context<'_>) {
        for entry in ctx.groups.iter() {
            let partition = entry.partition;
            let is_gone = ctx.layout.assignment(partition).is_none();
            let Some(group) = ctx.groups.index(partition).filter(|_| is_gone) else { continue };
            for write in entry.group.sent_writes() {
                let first = self.requests.get(write.ticket).and_then(|pending| pending.stamped);
                self.orphans.adopt(
                    (group, partition),
                    first.unwrap_or(write.ticket),
                    write,
                    ctx.now,
                );
            }
        }
    }

    /// Continues a request whose group is gone.
    fn reroute_orphan(&mut self, ticket: Ticket, mut pending: Pending, ctx: &mut Context<'_>) {
        let lost = Error::CoordinatorLost { executed: Executed::Unknown };
        if !pending.is_write {
            self.retry_stale(pending, ctx);
        } else if pending.strong_partition.is_some() {
            self.retry_at_leader(pending, lost, ctx);
        } else if let Some(request) = pending.request.take().filter(|request| {
            let route = admission::route(request, None, ctx.layout, ctx.now);
            route.is_ok_and(|route| ctx.layout.replicas(route.partition).contains(&ctx.options.me))
        }) {
            // A child of the split re-stamps it with the same clock, so with a higher version.
            pending.stamped.get_or_insert(ticket);
            self.await_layout(pending, *request, ctx);
        } else {
            self.answer(pending.origin, Err(lost), ctx);
        }
    }

    /// Retries a request that was refused with [`Error::StaleLayout`].
    pub(super) fn retry_stale(&mut self, mut pending: Pending, ctx: &mut Context<'_>) {
        if pending.strong_partition.is_some() && !matches!(pending.origin, Origin::Peer { .. }) {
            return self.retry_at_leader(pending, Error::NotLeader { leader: None }, ctx);
        }
        let Some(request) = pending.request.take() else {
            return self.answer(pending.origin, Err(Error::StaleLayout), ctx);
        };
        pending.hop();
        let route = admission::route(&request, None, ctx.layout, ctx.now);
        let untried = route
            .is_ok_and(|route| usize::from(pending.hops) < ctx.counted_replicas(route).count());
        if untried && matches!(pending.stage, Stage::Forwarded { .. }) {
            self.reroute(pending, *request, ctx);
        } else {
            self.await_layout(pending, *request, ctx);
        }
    }

    pub(super) fn await_layout(
        &mut self,
        mut pending: Pending,
        request: Request,
        ctx: &Context<'_>,
    ) {
        pending.stage = Stage::Backoff { until: ctx.now + LAYOUT_DELAY };
        (pending.hops, pending.request) = (0, Some(Box::new(request)));
        self.requests.insert(pending);
    }

    /// Sends a request again, by the current layout.
    pub(super) fn reroute(&mut self, pending: Pending, request: Request, ctx: &mut Context<'_>) {
        let placement = ctx.layout.keyspace(request.keyspace).map(|keyspace| keyspace.placement);
        if pending.strong_partition.is_some_and(|partition| Some(partition.placement) == placement)
        {
            return self.route_to_leader(pending, request, ctx);
        }
        // The client's retry finds out whether another keyspace has taken the name.
        let route = match placement {
            None => Err(Error::NotServing("the keyspace has been dropped or replaced".into())),
            Some(_) => admission::route(&request, pending.attempt, ctx.layout, ctx.now),
        };
        if let Err(error) =
            route.and_then(|route| self.dispatch(pending.clone(), route, request, ctx))
        {
            self.answer(pending.origin, Err(pending.overall_error(error)), ctx);
        }
    }
}
