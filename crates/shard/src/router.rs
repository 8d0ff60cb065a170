//! Takes each request to the replica that executes it, and its answer back.
//!
//! The [`Router`] owns every pending request. It admits, forwards and retries them, and answers the peers
//! that have forwarded one. It calls no group: what must happen on this node is a [`Decision`], which
//! the shard carries out.

mod delayed;
mod fencing;
mod forwarding;
mod leaders;
mod locality;
mod orphans;
mod pending;
mod progress;
mod relay;
mod reroute;
mod scripts;
mod shedding;
mod single;

use std::collections::VecDeque;
use std::time::Duration;

use kvorum_control::Fence;
use kvorum_core::{
    Error, Executed, KeyspaceId, Layout, Mono, NodeId, Op, Outcome, PartitionId, Queue, Reply,
    Request, RequestId, RequestLimits, Store, limits, mutated,
};
use kvorum_replication::pace::Pace;
use kvorum_replication::{Event, Message, Ticket};

use self::delayed::{DelayedRequest, DelayedRequests};
use self::fencing::Fences;
use self::leaders::Leaders;
use self::orphans::Orphans;
pub(crate) use self::pending::Origin;
use self::pending::{Pending, Requests, Stage};
use self::relay::Relays;
use self::scripts::Sources;
use self::shedding::Shedding;
use crate::admission::{self, Route};
use crate::groups::Groups;
use crate::links::Links;
use crate::local_lease::Contacts;
use crate::time::ClusterClock;
use crate::{Mutation, Options, Out};

/// A reply up to this size passes however full the clients' buffers are, so that those that do not read
/// cannot lock out the others.
const SMALL_REPLY: usize = 32 << 10;
const NO_REPLY_ROOM: Error = Error::Overloaded { what: Queue::Replies, executed: Executed::No };

/// The pending requests of a node, and what it has learned about where to send them.
#[derive(Debug)]
pub(crate) struct Router {
    requests: Requests,
    delayed: DelayedRequests,
    shedding: Shedding,
    leaders: Leaders,
    relays: Relays,
    orphans: Orphans,
    pub(crate) fences: Fences,
    sources: Sources,
    /// Empty between steps.
    decisions: VecDeque<Decision>,
    /// See [`Shard::limit_replies`](crate::Shard::limit_replies).
    pub(crate) reply_room: usize,
}

/// What the shard must do for a request.
#[derive(Debug)]
pub(crate) enum Decision {
    /// Answer a client of this node.
    Reply { ticket: Ticket, outcome: Outcome<Reply> },
    /// Let the local replica of a strong partition evaluate it.
    Evaluate {
        group: usize,
        ticket: Ticket,
        request: Request,
        attempt: Option<RequestId>,
        from_peer: bool,
    },
    /// Let the local replica of an eventual partition coordinate it.
    Coordinate { group: usize, ticket: Ticket, request: Request },
    /// Let the local replica answer an operator's read by itself.
    Inspect { group: usize, ticket: Ticket, request: Request },
}

/// What the router sees of its shard. It changes only the links.
pub(crate) struct Context<'a> {
    pub(crate) now: Mono,
    pub(crate) options: &'a Options,
    pub(crate) layout: &'a Layout,
    /// This node's region; empty if it has none.
    pub(crate) region: &'a str,
    /// Identifies this process in request ids.
    pub(crate) session: u64,
    /// Every node has feature level 6.
    pub(crate) has_new_formats: bool,
    pub(crate) time: &'a ClusterClock,
    pub(crate) contacts: &'a Contacts,
    pub(crate) groups: &'a Groups,
    pub(crate) pace: &'a Pace,
    pub(crate) store: &'a dyn Store,
    pub(crate) links: &'a mut Links,
    pub(crate) out: &'a mut Vec<Out>,
}

impl Context<'_> {
    const fn must_not_stamp(&self) -> bool {
        self.time.is_ahead() && !mutated!(self.options, Mutation::TrustSuspectClock)
    }
}

/// The requests that were forwarded over a link that is lost, by what becomes of them.
#[derive(Debug, Default)]
pub(crate) struct Stranded {
    /// Whoever leads next is asked under the same request id, so nothing is done twice.
    for_leader: Vec<Pending>,
    for_next_replica: Vec<(Pending, Error)>,
    failed: Vec<(Origin, Error)>,
}

impl Router {
    pub(crate) fn new(options: &Options) -> Router {
        Router {
            requests: Requests::default(),
            delayed: DelayedRequests::default(),
            shedding: Shedding::new(options.max_wait, options.overload_interval, options.seed),
            leaders: Leaders::default(),
            relays: Relays::default(),
            fences: Fences::default(),
            sources: Sources::default(),
            orphans: Orphans::default(),
            decisions: VecDeque::new(),
            reply_room: usize::MAX,
        }
    }

    /// The oldest decision that has not been carried out.
    pub(crate) fn next_decision(&mut self) -> Option<Decision> {
        self.decisions.pop_front()
    }

    /// When the next request times out or ends its backoff.
    pub(crate) fn next_deadline(&self) -> Option<Mono> {
        self.requests.next_deadline().into_iter().chain(self.delayed.deadline()).min()
    }

    /// The number of pending requests, and their bytes.
    pub(crate) const fn pending(&self) -> (usize, usize) {
        (self.requests.count(), self.requests.bytes())
    }

    /// Whether only readers of the change feed are pending.
    pub(crate) fn is_drained(&self) -> bool {
        self.requests.all_read_feed()
    }

    /// See [`Requests::note_parked`].
    pub(crate) fn note_parked(&mut self, ticket: Ticket, since: Mono) -> Option<(usize, Mono)> {
        self.requests.note_parked(ticket, since)
    }

    /// Whether a peer has forwarded this pending request.
    pub(crate) fn is_from(&self, ticket: Ticket, peer: NodeId) -> bool {
        let origin = self.requests.get(ticket).map(|pending| pending.origin);
        matches!(origin, Some(Origin::Peer { node, .. }) if node == peer)
    }

    /// Notes the queue delay of a turn, for load shedding.
    pub(crate) fn waited(&mut self, now: Mono, span: Duration) {
        self.shedding.waited(now, span);
    }

    /// The replies of this turn have left the shard.
    pub(crate) const fn end_of_turn(&mut self) {
        self.requests.replied_bytes = 0;
    }

    /// Takes a request of a client, or of a peer that does not hold the partition and may have named
    /// it.
    pub(crate) fn submit(
        &mut self,
        origin: Origin,
        mut request: Request,
        attempt: Option<RequestId>,
        ctx: &mut Context<'_>,
    ) {
        request.deadline = request.deadline.min(ctx.now + limits::MAX_DEADLINE);
        if request.layout_version == Request::CURRENT_LAYOUT {
            request.layout_version = ctx.layout.version();
        }
        if let Err(error) = self.admit(origin, request, attempt, ctx) {
            self.answer(origin, Err(error), ctx);
        }
    }

    /// The same for a peer's request, which may lack the sources of its [`scripts`].
    pub(crate) fn submit_forwarded(
        &mut self,
        origin: Origin,
        mut request: Request,
        attempt: Option<RequestId>,
        ctx: &mut Context<'_>,
    ) {
        if self.sources.complete(&mut request.op) {
            self.submit(origin, request, attempt, ctx);
        } else {
            self.answer(origin, Err(Error::NotLeader { leader: Some(ctx.options.me) }), ctx);
        }
    }

    fn admit(
        &mut self,
        origin: Origin,
        request: Request,
        attempt: Option<RequestId>,
        ctx: &mut Context<'_>,
    ) -> Result<(), Error> {
        let route = admission::route(&request, attempt, ctx.layout, ctx.now)?;
        // It waits until the clock is confirmed, or behind others that did.
        if ctx.time.delays_requests() || !self.delayed.is_empty() {
            let room = ctx.options.max_pending_bytes.saturating_sub(self.requests.bytes());
            let full = Error::Overloaded { what: Queue::Pending, executed: Executed::No };
            let delayed = DelayedRequest { origin, request, attempt };
            return self.delayed.push(delayed, room).then_some(()).ok_or(full);
        }
        // Adding nodes is the cure for overload.
        if request.keyspace != KeyspaceId::METADATA && self.shedding.sheds() {
            ctx.out.push(Out::Count(Event::Refused));
            return Err(Error::Overloaded { what: Queue::Turn, executed: Executed::No });
        }
        let is_write = request.op.is_write();
        let reply_bytes = admission::reply_bytes(&request, route, ctx.layout, ctx.store);
        let promised = self.requests.replied_bytes + self.requests.expected_bytes;
        if reply_bytes > SMALL_REPLY && self.lacks_reply_room(origin, promised) {
            return Err(NO_REPLY_ROOM);
        }
        let mut weight = admission::request_bytes(&request) + reply_bytes;
        let memory = admission::reserve(&request, &mut weight, &ctx.pace.runtime.memory)?;
        let replied = if is_write { 0 } else { self.requests.replied_bytes };
        self.check_pending_limits(replied + weight, ctx)?;
        // Whoever takes it says where it stands.
        let stage = Stage::Backoff { until: ctx.now };
        let pending = Pending {
            is_write,
            reply_bytes,
            is_feed: matches!(request.op, Op::Feed(_)),
            attempt,
            _memory: memory,
            ..Pending::new(origin, stage, weight)
        };
        self.dispatch(pending, route, request, ctx)
    }

    /// Passes an admitted request to a local group or to a peer.
    fn dispatch(
        &mut self,
        mut pending: Pending,
        mut route: Route,
        mut request: Request,
        ctx: &mut Context<'_>,
    ) -> Result<(), Error> {
        // A peer has chosen this replica for being in its own region.
        let is_forwarded = matches!(pending.origin, Origin::Peer { .. });
        if !is_forwarded {
            ctx.localize(&mut route, &mut request)?;
        }
        (pending.need, pending.strong_partition) =
            (route.need, route.strong.then_some(route.partition));
        if route.strong {
            // Groups of strong partitions know no defaults.
            request.consistency = Some(route.level);
            self.route_to_leader(pending, request, ctx);
            return Ok(());
        }
        if !ctx.layout.replicas(route.partition).contains(&ctx.options.me)
            || (route.level.is_local()
                && !is_forwarded
                && ctx.layout.regions().of(ctx.options.me) != ctx.region)
            || (pending.is_write && ctx.must_not_stamp())
            || self.needs_other_coordinator(&pending, route, ctx)
        {
            // Another node's clock could stamp it below its first version.
            return if pending.stamped.is_some() {
                Err(Error::StaleLayout)
            } else {
                self.forward(pending, route, request, ctx)
            };
        }
        let Some(group) = ctx.groups.index(route.partition) else {
            self.await_layout(pending, request, ctx);
            return Ok(());
        };
        ctx.contacts.check_lease(route, ctx.options, ctx.layout, ctx.time.system_now())?;
        (pending.stage, pending.request) = (Stage::Group(group), Some(Box::new(request.clone())));
        let ticket = self.requests.insert(pending);
        self.decisions.push_back(Decision::Coordinate { group, ticket, request });
        Ok(())
    }

    /// Whether a client of this node must wait with a large reply, when so many bytes precede it.
    const fn lacks_reply_room(&self, origin: Origin, bytes: usize) -> bool {
        bytes >= self.reply_room && !matches!(origin, Origin::Peer { .. })
    }

    /// Fails if one more pending request of `bytes` would exceed the node's limits.
    const fn check_pending_limits(&self, bytes: usize, ctx: &Context<'_>) -> Result<(), Error> {
        if self.requests.count() >= ctx.options.max_pending_requests
            || self.requests.bytes() + bytes > ctx.options.max_pending_bytes
        {
            return Err(Error::Overloaded { what: Queue::Pending, executed: Executed::No });
        }
        Ok(())
    }

    /// Answers a request, unless that has been done.
    pub(crate) fn settle(
        &mut self,
        ticket: Ticket,
        outcome: Outcome<Reply>,
        ctx: &mut Context<'_>,
    ) {
        let Some(pending) = self.requests.take(ticket) else { return };
        match outcome {
            // It may have waited here for as long as this node was fenced.
            Ok(_)
                if pending
                    .replica_read
                    .as_ref()
                    .is_some_and(|read| self.fences.is_outdated(read)) =>
            {
                self.answer(pending.origin, Err(Fence::ERROR), ctx);
            }
            // The size of a collection, or of a value on another node, is known only now.
            Ok(reply @ (Reply::Found(_) | Reply::Txn(_) | Reply::Batch(_)))
                if !pending.is_write
                    && self.lacks_reply_room(pending.origin, self.requests.replied_bytes)
                    && reply.weight() > pending.reply_bytes + SMALL_REPLY =>
            {
                self.answer(pending.origin, Err(NO_REPLY_ROOM), ctx);
            }
            // A peer that misses a keyspace may only be behind; this node's layout decides.
            Err(Error::StaleLayout | Error::NoKeyspace(_)) => {
                self.retry_stale(pending, ctx);
            }
            Err(Error::Overloaded { what: Queue::ToReplica, executed: Executed::No })
                if pending.may_await_window(ctx.now) =>
            {
                self.await_window(pending, ctx);
            }
            Err(error) if pending.is_retryable(&error) => {
                self.retry_at_leader(pending, error, ctx);
            }
            Err(error) if pending.may_try_next_replica(&error) => {
                self.try_next_replica(pending, error, ctx);
            }
            outcome => {
                self.learn_from_reply(&pending, &outcome, ctx);
                let mut outcome = outcome.map_err(|error| pending.overall_error(error));
                if let Some(first) = pending.stamped {
                    self.orphans.correct(first, &mut outcome);
                }
                self.answer(pending.origin, outcome, ctx);
            }
        }
    }

    /// Lets an eventual request wait for room in the send windows. One large frame can fill a window,
    /// and its acknowledgement empties it.
    fn await_window(&mut self, mut pending: Pending, ctx: &Context<'_>) {
        pending.stage = Stage::Backoff { until: ctx.now + pending.window_backoff() };
        pending.window_waits = pending.window_waits.saturating_add(1);
        self.requests.insert(pending);
    }

    /// Gives the origin of a request its final outcome.
    pub(crate) fn answer(
        &mut self,
        origin: Origin,
        outcome: Outcome<Reply>,
        ctx: &mut Context<'_>,
    ) {
        let weight = match &outcome {
            Ok(reply @ (Reply::Found(_) | Reply::Txn(_) | Reply::Batch(_))) => reply.weight(),
            _ => 0,
        };
        self.requests.replied_bytes += weight;
        match origin {
            Origin::Client(ticket) => self.decisions.push_back(Decision::Reply { ticket, outcome }),
            Origin::Session { ticket, partition, seq } => {
                self.complete_write(partition, seq, &outcome, ctx);
                self.decisions.push_back(Decision::Reply { ticket, outcome });
            }
            Origin::Peer { node: to, id, incarnation } => {
                // The peer's id means nothing on a later connection.
                if ctx.links.incarnation(to) == Some(incarnation) {
                    ctx.links.push_reply(to, id, outcome, weight, ctx.out);
                }
            }
        }
    }

    /// Takes a peer's answer to a forwarded request.
    pub(crate) fn on_forwarded(
        &mut self,
        from: NodeId,
        id: Ticket,
        mut outcome: Outcome<Reply>,
        ctx: &mut Context<'_>,
    ) {
        // The peer's budget has covered a large reply so far. That of a write can no longer be refused.
        let is_read = self.requests.get(id).is_some_and(|pending| !pending.is_write);
        let bytes = outcome.as_ref().ok().filter(|_| is_read).map_or(0, Reply::weight);
        if bytes > RequestLimits::SMALL.reply {
            outcome = ctx.pace.runtime.memory.reservation().resize(bytes).and(outcome);
        }
        // Only the node that the request was last sent to may answer it.
        let stage = self.requests.get(id).map(|pending| pending.stage);
        if matches!(stage, Some(Stage::Forwarded { to, .. }) if to == from) {
            self.settle(id, outcome, ctx);
        }
    }

    /// Takes a replica's answer for a partition that has no group here.
    pub(crate) fn on_parent_answer(
        &mut self,
        partition: PartitionId,
        from: NodeId,
        message: &Message,
    ) {
        self.orphans.on_parent_answer(partition, from, message);
    }

    /// Retries or fails the request that has been due longest. Returns false if none is due.
    pub(crate) fn expire_one(&mut self, ctx: &mut Context<'_>) -> bool {
        let overdue = self.requests.overdue(ctx.now);
        let Some(pending) = overdue.and_then(|ticket| self.requests.take(ticket)) else {
            return false;
        };
        if matches!(pending.stage, Stage::Backoff { .. }) {
            self.retry_after_backoff(pending, ctx);
        } else {
            let executed = pending.executed_if_lost();
            let error = Error::Timeout { need: pending.need, acked: 0, executed };
            self.answer(pending.origin, Err(error), ctx);
        }
        true
    }

    /// Forgets the writes of split partitions once all have timed out.
    pub(crate) fn expire_orphans(&mut self, now: Mono) {
        self.orphans.expire(now);
    }

    /// Takes the delayed requests once the clock is confirmed, or one of them has timed out.
    pub(crate) fn take_delayed(&mut self, time: &ClusterClock, now: Mono) -> Vec<DelayedRequest> {
        let due = |deadline| deadline <= now || !time.delays_requests();
        if self.delayed.deadline().is_some_and(due) { self.delayed.take() } else { Vec::new() }
    }

    /// Submits a request of [`Router::take_delayed`].
    pub(crate) fn resubmit(&mut self, delayed: DelayedRequest, ctx: &mut Context<'_>) {
        let DelayedRequest { origin, request, attempt } = delayed;
        // A peer that has lost its connection has already retried or failed the request.
        let lost = matches!(origin, Origin::Peer { node, incarnation, .. }
            if ctx.links.incarnation(node) != Some(incarnation));
        if !lost {
            self.submit(origin, request, attempt, ctx);
        }
    }

    /// The link to a node is complete.
    pub(crate) fn connected(&mut self, node: NodeId) {
        self.leaders.connected(node);
    }

    /// Takes out the requests that were forwarded to a node, before its link is marked as down.
    pub(crate) fn strand(&mut self, node: NodeId, links: &Links, options: &Options) -> Stranded {
        let mut stranded = Stranded::default();
        let lost = |stage: &Stage| matches!(stage, Stage::Forwarded { to, .. } if *to == node);
        for ticket in self.requests.tickets(lost) {
            let Some(mut pending) = self.requests.take(ticket) else { continue };
            let Stage::Forwarded { place, .. } = pending.stage else { continue };
            // An attempt whose frame never left this node was certainly not executed.
            let left = links.has_left(node, place);
            if pending.strong_partition.is_some() {
                if let Origin::Session { ticket, .. } = pending.origin
                    && mutated!(options, Mutation::ResendAsNew)
                {
                    pending.origin = Origin::Client(ticket);
                } else if left {
                    pending.mark_maybe_executed();
                }
                stranded.for_leader.push(pending);
                continue;
            }
            let error = if left {
                Error::CoordinatorLost { executed: pending.executed_if_lost() }
            } else {
                Error::Unavailable { need: pending.need, live: 0 }
            };
            if pending.may_try_next_replica(&error) {
                stranded.for_next_replica.push((pending, error));
            } else {
                stranded.failed.push((pending.origin, error));
            }
        }
        stranded
    }

    /// Retries or fails those requests, now that the link is down and cannot be chosen again.
    pub(crate) fn retry_stranded(&mut self, stranded: Stranded, ctx: &mut Context<'_>) {
        for pending in stranded.for_leader {
            self.retry_at_leader(pending, Error::NotLeader { leader: None }, ctx);
        }
        for (pending, error) in stranded.for_next_replica {
            self.try_next_replica(pending, error, ctx);
        }
        for (origin, error) in stranded.failed {
            self.answer(origin, Err(error), ctx);
        }
    }

    /// A node that was connected is lost, and with it its answers to dropped groups.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId) {
        self.orphans.on_peer_lost(node);
    }
}
