//! Routing of strong-keyspace requests to the Raft leader.
//!
//! A non-leader rejects a request as not executed and names the leader it knows. The receiving node
//! retries until a leader answers or the request times out.
//!
//! That node assigns each write a request id. If the target is lost, the write is retried under the
//! same id and the replicas deduplicate it. The client sees an unknown outcome only on timeout.
//!
//! A leader that is not connected is reached through a [relay](super::relay). An attempt may
//! therefore arrive after its retry, which the replicas deduplicate too.

mod session;
mod unblocked;

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_control::Fence;
use kvorum_core::layout::Assignment;
use kvorum_core::{
    Error, Executed, Hlc, Layout, Mono, NodeId, Outcome, PartitionId, Queue, Reply, Request,
    RequestId, Version, mutated,
};
use kvorum_replication::{LeaderPreference, Peers};

use self::session::Session;
use self::unblocked::Unblocked;
use super::pending::{Origin, Pending, Stage};
use super::relay::Path;
use super::{Context, Decision, Router};
use crate::Mutation;

/// The pause before a retry while no leader is known.
const LEADER_BACKOFF: Duration = Duration::from_millis(20);
/// Requests fail at once when a majority of the replicas has been unreachable for this long.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(1);
/// The redirects that a request follows between two backoffs.
const REDIRECTS_PER_BACKOFF: u8 = 3;

/// The cache of known leaders of strong partitions.
#[derive(Debug, Default)]
pub(crate) struct Leaders {
    /// Who leads.
    leaders: BTreeMap<PartitionId, NodeId>,
    /// What the clock of the log has shown, for partitions of which no replica is here.
    reached: BTreeMap<PartitionId, Hlc>,
    /// Since when requests miss a connection to these nodes, whether there ever was one or not.
    missed: BTreeMap<NodeId, Mono>,
    session: Session,
    unblocked: Unblocked,
}

impl Leaders {
    /// There is a connection to a node.
    pub(crate) fn connected(&mut self, node: NodeId) {
        self.missed.remove(&node);
    }

    pub(crate) fn switch_layout(&mut self, layout: &Layout) {
        self.leaders.retain(|partition, leader| {
            layout.assignment(*partition).is_some_and(|one| one.is_on(*leader))
        });
        self.reached.retain(|partition, _| layout.assignment(*partition).is_some());
        self.session.switch_layout(layout);
    }

    fn learn(&mut self, partition: PartitionId, leader: Option<NodeId>) {
        match leader {
            Some(leader) => self.leaders.insert(partition, leader),
            None => self.leaders.remove(&partition),
        };
    }
}

impl Router {
    /// Hands a request to the local replica of its partition, or forwards it towards the leader.
    pub(super) fn route_to_leader(
        &mut self,
        mut pending: Pending,
        mut request: Request,
        ctx: &mut Context<'_>,
    ) {
        let Some(partition) = pending.strong_partition else { return };
        // It would pass the fence of a peer under this node's new version.
        if self.fences.is_outdated(&request) {
            return self.answer(pending.origin, Err(pending.overall_error(Fence::ERROR)), ctx);
        }
        if matches!(pending.origin, Origin::Client(_))
            && self.leaders.unblocked.note(&request.op, ctx.now)
        {
            // The unblock logs the new epoch, which makes every later leader return the attempts of
            // the round that are in flight.
            self.leaders.session.fence();
        }
        self.leaders.unblocked.cancel(&mut request.op);
        let here = ctx.groups.index(partition);
        self.prepare_attempt(&mut pending, partition, here, ctx);
        let leader = self.leaders.leaders.get(&partition).copied();
        // A read that any replica may answer goes to the nearest first; if that one cannot, to the
        // leader like the others.
        let anywhere = pending.hops == 0 && request.consistency.is_some_and(|l| l.by_any_replica());
        let local = anywhere
            || match leader {
                // A leaving node is not asked, so it cannot name its successor, which may be here.
                Some(leader)
                    if ctx.links.leader_preference(leader) == LeaderPreference::Leaving =>
                {
                    pending.hops.is_multiple_of(REDIRECTS_PER_BACKOFF)
                }
                Some(leader) => leader == ctx.options.me,
                None => pending.hops == 0 || !ctx.may_miss_leader(partition),
            };
        if matches!(pending.origin, Origin::Peer { .. }) || local {
            if let Some(group) = here {
                let from_peer = matches!(pending.origin, Origin::Peer { .. });
                pending.stage = Stage::Group(group);
                pending.request = (!from_peer).then(|| Box::new(request.clone()));
                let by_any_replica = !pending.is_write
                    && request.consistency.is_some_and(|level| level.by_any_replica());
                pending.replica_read = by_any_replica.then(|| Box::new(request.clone()));
                let attempt = pending.attempt;
                let ticket = self.requests.insert(pending);
                self.decisions.push_back(Decision::Evaluate {
                    group,
                    ticket,
                    request,
                    attempt,
                    from_peer,
                });
                return;
            }
            if matches!(pending.origin, Origin::Peer { .. }) {
                self.answer(pending.origin, Err(Error::StaleLayout), ctx);
                return;
            }
        }
        // A node that is leaving may be gone before it answers.
        let path = |node: NodeId| {
            self.path_to(node, ctx).filter(|path| {
                ctx.links.leader_preference(path.next_hop) < LeaderPreference::Leaving
            })
        };
        let has_room = |path: &Path| ctx.links.has_room(path.next_hop);
        let others = || {
            ctx.layout
                .assignment(partition)
                .into_iter()
                .flat_map(Assignment::hosts)
                .filter_map(path)
                .filter(has_room)
        };
        let direct = || others().filter(|path| path.relay_to.is_none());
        let next = || {
            let turns = usize::from(pending.hops).checked_rem(others().count())?;
            direct().chain(others().filter(|path| path.relay_to.is_some())).nth(turns)
        };
        let rank = |path: &Path| (ctx.distance(path.next_hop), Some(path.next_hop) == leader);
        let nearest = anywhere.then(|| direct().min_by_key(rank));
        // If the leader's window is full, wait: the other replicas would only redirect.
        match nearest.flatten().or_else(|| path(leader?)).or_else(next).filter(has_room) {
            Some(path) => self.send_along(path, pending, request, ctx),
            None => self.back_off(pending, request, ctx),
        }
    }

    /// Gives a client's write its request id, up to date for the attempt that is about to be sent.
    fn prepare_attempt(
        &mut self,
        pending: &mut Pending,
        partition: PartitionId,
        here: Option<usize>,
        ctx: &Context<'_>,
    ) {
        let session = &mut self.leaders.session;
        let seq = match pending.origin {
            Origin::Client(ticket) if pending.is_write => {
                let seq = session.begin(partition);
                pending.origin = Origin::Session { ticket, partition, seq };
                seq
            }
            Origin::Session { seq, .. } => seq,
            Origin::Client(_) | Origin::Peer { .. } => return,
        };
        let first = session.first_incomplete(partition);
        let first_incomplete = first
            .filter(|_| !mutated!(ctx.options, Mutation::AcknowledgeIncomplete))
            .unwrap_or(seq);
        let epoch = session.epoch();
        let since = pending.attempt.and_then(|attempt| attempt.since);
        let session = ctx.session;
        pending.attempt = Some(RequestId { session, seq, since, first_incomplete, epoch });
        if since.is_none() {
            let reached = || self.leaders.reached.get(&partition).copied().unwrap_or_default();
            pending.known = here.map_or_else(reached, |group| ctx.groups.reached(group));
        }
    }

    /// Records the final outcome of a write of this node's session.
    pub(super) fn complete_write(
        &mut self,
        partition: PartitionId,
        seq: u64,
        outcome: &Outcome<Reply>,
        ctx: &Context<'_>,
    ) {
        let unknown = outcome.as_ref().is_err_and(|error| error.executed() == Executed::Unknown);
        self.leaders.session.complete(
            partition,
            seq,
            unknown && !mutated!(ctx.options, Mutation::KeepEpoch),
        );
    }

    /// Learns from an answer the leader behind a relay, and the clock of a log that is not here.
    pub(super) fn learn_from_reply(
        &mut self,
        pending: &Pending,
        outcome: &Outcome<Reply>,
        ctx: &Context<'_>,
    ) {
        let Some(partition) = pending.strong_partition else { return };
        if let (Stage::Forwarded { relay_to: Some(target), .. }, Ok(_)) = (pending.stage, outcome) {
            self.leaders.leaders.entry(partition).or_insert(target);
        }
        if ctx.groups.index(partition).is_none()
            && let Some(version) = outcome.as_ref().ok().and_then(newest_version)
        {
            let reached = self.leaders.reached.entry(partition).or_default();
            *reached = version.hlc.max(*reached);
        }
    }

    /// Retries a request that a replica has refused, or whose outcome is unknown. A peer that has
    /// forwarded the request retries by itself, and gets the error.
    pub(super) fn retry_at_leader(
        &mut self,
        mut pending: Pending,
        error: Error,
        ctx: &mut Context<'_>,
    ) {
        if error.executed() == Executed::Unknown {
            pending.mark_maybe_executed();
        }
        let mut leader = None;
        if let (Error::NotLeader { leader: told }, Some(partition)) =
            (&error, pending.strong_partition)
        {
            // A replica that knows no leader may only be cut off from it.
            let asked = match pending.stage {
                Stage::Forwarded { to, relay_to, .. } => relay_to.unwrap_or(to),
                Stage::Group(_) | Stage::Backoff { .. } => ctx.options.me,
            };
            let cached = self.leaders.leaders.get(&partition).copied();
            leader =
                told.or(cached.filter(|&node| node != asked && self.path_to(node, ctx).is_some()));
            self.leaders.learn(partition, leader.filter(|&leader| leader != ctx.options.me));
        }
        let Some(request) = pending.request.take() else {
            self.answer(pending.origin, Err(error), ctx);
            return;
        };
        pending.hop();
        let stale = pending.attempt.is_some_and(|id| id.epoch < self.leaders.session.epoch());
        let follow = leader.is_some_and(|leader| leader != ctx.options.me || stale)
            && !pending.hops.is_multiple_of(REDIRECTS_PER_BACKOFF);
        if follow {
            self.reroute(pending, *request, ctx);
        } else {
            self.back_off(pending, *request, ctx);
        }
    }

    /// Routes a request again whose backoff is over.
    pub(super) fn retry_after_backoff(&mut self, mut pending: Pending, ctx: &mut Context<'_>) {
        if let Some(request) = pending.request.take() {
            self.reroute(pending, *request, ctx);
        }
    }

    /// Delays the next attempt, or fails the request if no leader can be reached before its deadline.
    fn back_off(&mut self, mut pending: Pending, request: Request, ctx: &mut Context<'_>) {
        let too_late = request.deadline <= ctx.now + LEADER_BACKOFF;
        if too_late || matches!(pending.origin, Origin::Peer { .. }) {
            let error = pending.overall_error(self.timeout_error(&pending, ctx));
            self.answer(pending.origin, Err(error), ctx);
            return;
        }
        // A write that may have been executed keeps waiting: the next leader knows its outcome.
        let not_executed = pending.strong_partition.filter(|_| !pending.is_maybe_executed());
        if let Some(error) =
            not_executed.and_then(|partition| self.unavailable_error(partition, ctx))
        {
            self.answer(pending.origin, Err(error), ctx);
            return;
        }
        pending.stage = Stage::Backoff { until: ctx.now + LEADER_BACKOFF };
        pending.request = Some(Box::new(request));
        self.requests.insert(pending);
    }

    /// The error of a request that has not reached a leader in time.
    fn timeout_error(&self, pending: &Pending, ctx: &Context<'_>) -> Error {
        if pending.strong_partition.is_some_and(|partition| self.is_congested(partition, ctx)) {
            Error::Overloaded { what: Queue::Peer, executed: Executed::No }
        } else {
            Error::NotLeader { leader: None }
        }
    }

    /// Whether the send window on the way to some replica is full.
    pub(super) fn is_congested(&self, partition: PartitionId, ctx: &Context<'_>) -> bool {
        let replicas = ctx.layout.replicas(partition).iter();
        replicas
            .filter_map(|node| self.path_to(*node, ctx))
            .any(|path| !ctx.links.has_room(path.next_hop))
    }

    /// The error for a partition whose majority has been unreachable from this node for a
    /// while. Other nodes may reach them, so the client is told at once.
    fn unavailable_error(&mut self, partition: PartitionId, ctx: &Context<'_>) -> Option<Error> {
        // A replica behind a full send window may be the leader.
        if self.is_congested(partition, ctx) {
            return None;
        }
        let now = ctx.now;
        // During a move only the group knows its voters.
        let replicas = &ctx.layout.assignment(partition).filter(|one| one.next.is_empty())?.current;
        let mut live = replicas.len();
        for &node in replicas.iter().filter(|node| !ctx.links.is_up(**node)) {
            let since = *self.leaders.missed.entry(node).or_insert(now);
            live -= usize::from(
                now.since(since) >= UNREACHABLE_AFTER && self.path_to(node, ctx).is_none(),
            );
        }
        let need = replicas.len() / 2 + 1;
        (live < need).then_some(Error::Unavailable { need, live })
    }
}

impl Context<'_> {
    /// Whether there may be a leader that the local replica cannot hear.
    fn may_miss_leader(&self, partition: PartitionId) -> bool {
        let (Some(entry), Some(assignment)) =
            (self.groups.of(partition), self.layout.assignment(partition))
        else {
            return true;
        };
        let connected = assignment.current.iter().all(|node| self.links.is_up(*node));
        entry.group.leadership().and_then(|one| one.leader).is_none()
            && (!connected || entry.is_rebuilding() || !assignment.next.is_empty())
    }
}

fn newest_version(reply: &Reply) -> Option<Version> {
    match reply {
        Reply::Written { version, .. } => Some(*version),
        Reply::Found(item) => Some(item.header.version),
        Reply::Txn(answer) => answer.steps.iter().filter_map(|done| done.version).max(),
        Reply::Batch(replies) => replies.iter().filter_map(newest_version).max(),
        Reply::Missing(_) | Reply::Page(..) | Reply::Count(_) | Reply::Feed(_) | Reply::Dump(_) => {
            None
        }
    }
}
