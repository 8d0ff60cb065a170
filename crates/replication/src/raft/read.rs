//! Lease reads, ReadIndex reads and follower reads.
//!
//! A linearizable read waits until its read index is applied: the commit index at some moment after
//! the read arrived. That index comes from
//!
//! - the leader alone, while it holds a [`lease`];
//! - the leader, after a majority has confirmed that it still led when the read had arrived
//!   (ReadIndex: Ongaro, "Consensus: Bridging Theory and Practice", 2014, section 6.4);
//! - on a follower, a request to the leader, which uses one of the above.
//!
//! Follower reads fail when the term or the leader changes. Otherwise they could reveal entries
//! that a new leader commits while it waits out its predecessor's lease.

mod lease;
mod queue;

use std::collections::BTreeMap;

use kvorum_commands::{
    CorruptValue, Deletions, Environment, Place, ReadError, Reader, collect_misses, defer_misses,
};
use kvorum_core::{Error, Hlc, Mono, NodeId, Now, PREFETCHED, Slot, Store, Want, mutated};

use self::lease::Lease;
pub(crate) use self::queue::PendingRead;
use self::queue::{FollowerRequests, ParkedRead, ReadQueue, is_safe};
use crate::raft::Mutation;
use crate::raft::consensus::Consensus;
use crate::raft::error::Corrupted;
use crate::raft::log::Log;
use crate::raft::message::{RaftMessage, ReadIndex, ReadIndexResponse};
use crate::raft::options::Options;
use crate::raft::random::Random;
use crate::raft::repair::Blocked;
use crate::raft::suspended::SuspendedReads;
use crate::{Context, Event, Input, Message, Ticket};

/// The read path of one replica, as leader or follower.
pub(crate) struct Reads {
    queue: ReadQueue,
    lease: Lease,
    /// Responses withheld while an earlier leader may hold a lease: request number and read index.
    withheld: BTreeMap<NodeId, (u64, u64)>,
    /// Followers whose read index is beyond the entries they are known to have: request number and
    /// read index.
    owed: BTreeMap<NodeId, (u64, u64)>,
}

impl Reads {
    pub(crate) fn new(log: &Log, options: &Options, now: Mono) -> Reads {
        // The seed is new at every start, so these round numbers have not been used before.
        let first = Random::new(options.seed ^ now.0).between(1, 1 << 31);
        Reads {
            queue: ReadQueue::new((first as u64) << 24),
            // A child's log starts after one entry, so it waits out its parent's lease.
            lease: Lease::new(
                log.last() > 0
                    && !(options.is_child && mutated!(options, Mutation::NoWaitForParentLease)),
                &options.limits,
                now,
            ),
            withheld: BTreeMap::new(),
            owed: BTreeMap::new(),
        }
    }

    pub(crate) const fn lease(&self) -> &Lease {
        &self.lease
    }

    pub(crate) const fn lease_mut(&mut self) -> &mut Lease {
        &mut self.lease
    }

    /// Whether no read is pending and the lease needs no renewal.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.withheld.is_empty() && !self.lease.is_wanted()
    }

    /// See [`ReadQueue::unpark`].
    pub(crate) fn unpark(&mut self, ticket: Ticket) -> Option<ParkedRead> {
        self.queue.unpark(ticket)
    }

    /// Takes back a parked read. It keeps its read index, since another can cost a round trip between
    /// regions, and a read of a large collection is parked once for each level of its tree.
    pub(crate) fn resume(&mut self, read: PendingRead, parked: ParkedRead) {
        self.queue.resume(read, parked);
    }

    pub(crate) fn push(&mut self, read: PendingRead) {
        if !read.request.consistency.is_some_and(is_safe) {
            self.lease.want();
        }
        self.queue.push(read);
    }

    /// Grants the bounded-staleness reads for which the last read index is recent enough.
    pub(crate) fn grant_stale(&mut self, options: &Options, now: Now) {
        self.queue.grant_known(now, mutated!(options, Mutation::StaleWithoutBound));
    }

    /// Takes the reads whose read index is applied.
    pub(crate) fn take_ready(&mut self, applied: u64) -> Vec<PendingRead> {
        self.queue.take_ready(applied)
    }

    /// Takes back reads that wait for evaluation time. They keep their read index: a sole voter
    /// confirms a new one at once, and would turn them away again and again within one turn.
    pub(crate) fn put_back(&mut self, reads: Vec<PendingRead>) {
        self.queue.put_back(reads);
    }

    /// Takes the reads whose deadline has passed.
    pub(crate) fn take_overdue(&mut self, now: Mono) -> Vec<PendingRead> {
        self.queue.take_overdue(now)
    }

    /// Starts or ends the lease; `changed` says that the term or the leader is new.
    pub(crate) fn observe_leader(
        &mut self,
        consensus: &Consensus,
        changed: bool,
        options: &Options,
        now: Mono,
    ) {
        if !consensus.leads() {
            self.lease.end();
            self.owed.clear();
        } else if changed {
            self.lease.begin(options, consensus.term(), now);
            self.owed.clear();
        }
    }

    /// Redirects the reads that depended on the previous leader.
    pub(crate) fn redirect(&mut self, consensus: &Consensus, ctx: &mut Context<'_>) {
        let (reads, requests) = self.queue.take_dependent();
        for read in reads {
            ctx.out.reply(read.ticket, Err(Error::NotLeader { leader: consensus.leader() }));
        }
        self.respond(consensus, ctx, requests, None);
    }

    /// Fails all reads.
    pub(crate) fn abandon(&mut self, consensus: &Consensus, ctx: &mut Context<'_>) {
        let (reads, requests) = self.queue.take_all();
        for read in reads {
            ctx.out.reply(read.ticket, Err(Error::NotLeader { leader: None }));
        }
        self.respond(consensus, ctx, requests, None);
    }

    /// Obtains a read index for this turn's reads: by lease, by heartbeat round or from the leader.
    pub(crate) fn begin_reads(
        &mut self,
        consensus: &mut Consensus,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        let now = ctx.system_now();
        let committed = self.note_created(consensus, options, ctx);
        if !consensus.leads() {
            self.ask_leader(consensus, options, ctx);
            return;
        }
        if !consensus.can_confirm() {
            return;
        }
        self.send_owed(consensus, ctx);
        if self.lease.holds(options, now, ctx.clock_suspect) {
            let requests = self.queue.grant(committed, now);
            self.respond(consensus, ctx, requests, Some(committed));
        }
        if let Some(round) = self.queue.begin_round(now) {
            consensus.confirm(round);
            ctx.out.count(Event::ReadRound);
            if mutated!(options, Mutation::ReadWithoutRound) {
                self.confirmed(consensus, ctx, round, 0);
            }
        }
    }

    /// Records the creation time of new entries for the lease. Returns the commit index.
    pub(crate) fn note_created(
        &mut self,
        consensus: &Consensus,
        options: &Options,
        ctx: &Context<'_>,
    ) -> u64 {
        let (last, committed) = consensus.last_and_committed();
        let round = || ctx.pace.farthest(&options.members) + ctx.sync_time;
        self.lease.note(last, committed, &options.limits, round, ctx.system_now());
        committed
    }

    /// A round has succeeded.
    pub(crate) fn confirmed(
        &mut self,
        consensus: &Consensus,
        ctx: &mut Context<'_>,
        round: u64,
        index: u64,
    ) {
        let requests = self.queue.confirmed(round, index);
        self.respond(consensus, ctx, requests, Some(index));
    }

    /// Handles a follower's read index request.
    pub(crate) fn on_request(
        &mut self,
        consensus: &Consensus,
        ctx: &mut Context<'_>,
        from: NodeId,
        number: u64,
    ) {
        if consensus.leads() {
            self.lease.want();
            self.queue.ask(from, number);
        } else {
            self.respond(consensus, ctx, FollowerRequests::from([(from, number)]), None);
        }
    }

    /// Handles the leader's read index response.
    ///
    /// # Errors
    /// [`Corrupted`] if it shows that this replica has lost state.
    pub(crate) fn on_response(
        &mut self,
        consensus: &mut Consensus,
        ctx: &mut Context<'_>,
        from: NodeId,
        response: ReadIndexResponse,
    ) -> Result<(), Corrupted> {
        let leader = consensus.leader();
        let follows = leader == Some(from) && !consensus.leads();
        if !follows || response.term != consensus.term() {
            return Ok(());
        }
        if !self.queue.waits_for(response.number) {
            // Ignore responses meant for an earlier incarnation. A repeated response advances the
            // commit index.
            let read_index = response.read_index.filter(|_| self.queue.has_asked(response.number));
            return read_index.map_or(Ok(()), |read_index| consensus.may_commit(read_index.commit));
        }
        let Some(ReadIndex { index, commit }) = response.read_index else {
            let (reads, _) = self.queue.take_dependent();
            for read in reads {
                ctx.out.reply(read.ticket, Err(Error::NotLeader { leader: None }));
            }
            return Ok(());
        };
        self.queue.confirmed(response.number, index);
        consensus.may_commit(commit)
    }

    /// Sends the responses withheld during the wait for earlier leases.
    pub(crate) fn send_withheld(&mut self, consensus: &Consensus, ctx: &mut Context<'_>) {
        for (node, (number, index)) in std::mem::take(&mut self.withheld) {
            self.respond_to(
                consensus,
                ctx,
                node,
                number,
                Some(index).filter(|_| consensus.leads()),
            );
        }
    }

    /// Asks the leader for the reads of this turn.
    fn ask_leader(&mut self, consensus: &Consensus, options: &Options, ctx: &mut Context<'_>) {
        let Some(leader) = consensus.leader().filter(|_| self.queue.wants_leader()) else {
            return;
        };
        if let Some(number) = self.queue.begin_round(ctx.system_now()) {
            ctx.out.send(leader, Message::Raft(RaftMessage::ReadIndexRequest(number).encode()));
            if mutated!(options, Mutation::FollowerReadWithoutIndex) {
                self.queue.confirmed(number, 0);
            }
        }
    }

    /// Sends followers their read index, or `None` if this replica does not lead. An index is
    /// withheld while an earlier lease may be valid.
    fn respond(
        &mut self,
        consensus: &Consensus,
        ctx: &mut Context<'_>,
        requests: FollowerRequests,
        index: Option<u64>,
    ) {
        if let Some(index) = index.filter(|_| self.lease.is_silent(ctx.now.mono)) {
            // The newest answer is also one to what was asked before.
            let late = requests.into_iter().map(|(node, number)| (node, (number, index)));
            self.withheld.extend(late);
            return;
        }
        for (node, number) in requests {
            self.respond_to(consensus, ctx, node, number, index);
        }
    }

    fn respond_to(
        &mut self,
        consensus: &Consensus,
        ctx: &mut Context<'_>,
        to: NodeId,
        number: u64,
        index: Option<u64>,
    ) {
        let commit = consensus.committed_at(to);
        if let Some(index) = index.filter(|index| *index > commit) {
            let owed = self.owed.entry(to).or_default();
            *owed = (number, index.max(owed.1));
        }
        let response = ReadIndexResponse {
            number,
            term: consensus.term(),
            read_index: index.map(|index| ReadIndex { index, commit }),
        };
        ctx.out.send(to, Message::Raft(RaftMessage::ReadIndexResponse(response).encode()));
    }

    /// Tells followers that what they wait for is committed, as soon as they are known to have it:
    /// the next heartbeat would be late.
    fn send_owed(&mut self, consensus: &Consensus, ctx: &mut Context<'_>) {
        for (node, (number, index)) in std::mem::take(&mut self.owed) {
            if !consensus.leads() {
                return;
            }
            if consensus.committed_at(node) < index {
                self.owed.insert(node, (number, index));
            } else {
                self.respond_to(consensus, ctx, node, number, Some(index));
            }
        }
    }
}

/// Prefetches the keys of the first reads, if there are several. A batch does so for its own.
fn prefetch(reads: &[PendingRead], store: &dyn Store) {
    let [first, _, ..] = reads else { return };
    let keys = std::array::from_fn(|at| {
        let key = reads.get(at)?.request.op.key()?;
        Some((Slot::of(key), &key[..]))
    });
    store.prefetch(first.request.keyspace, &keys, Want::Value);
}

/// Answers reads from the applied state. Those that need log time to advance go to `defer`.
/// Returns those that met a corrupt value, and leaves those in `reads` that wait for evaluation time.
pub(crate) fn serve_reads(
    consensus: &Consensus,
    deletions: &Deletions,
    options: &Options,
    ctx: &mut Context<'_>,
    (reads, place, suspended): (&mut Vec<PendingRead>, &mut Place, &mut SuspendedReads),
    path: &mut Reads,
    mut defer: impl FnMut(PendingRead),
) -> Vec<Blocked> {
    let mut blocked = Vec::new();
    let own_clock =
        mutated!(options, Mutation::ExpireByOwnClock).then(|| Hlc::from_wall_ms(ctx.system_ms));
    let clock = own_clock.unwrap_or(consensus.log().state().clock);
    let leader = consensus.leader();
    let now_ms = consensus.log().clock_ms(ctx);
    let offset = consensus.log().clock().offset();
    let sealed =
        consensus.log().state().is_sealed() && !mutated!(options, Mutation::ReadAfterSplit);
    let mut rest = std::mem::take(reads).into_iter();
    for position in 0.. {
        if position % PREFETCHED == 0 {
            prefetch(rest.as_slice(), ctx.store);
        }
        let Some(mut read) = rest.next() else { break };
        let runtime = &mut ctx.pace.runtime;
        let now = ctx.now.mono;
        if read.request.op.may_be_slow() && runtime.time_share.wait(place, now).is_some() {
            reads.push(read);
            continue;
        }
        if sealed {
            // The parent's read index says nothing about the children's writes.
            ctx.out.reply(read.ticket, Err(Error::StaleLayout));
            continue;
        }
        // Entries applied since its arrival may have lowered the estimate of log time.
        read.arrived_ms = read.arrived_ms.min(now_ms);
        let wall_ms = read.arrived_ms;
        runtime.begin_request(options.seed ^ read.ticket.0);
        let peers = ctx.peers;
        let inquire = &|inquiry| peers.inquire(inquiry);
        let environment = Environment { now, offset, inquire, ..Environment::new(runtime) };
        if read.may_park {
            defer_misses(read.request.keyspace, &read.request.op, ctx.store);
        }
        let mut reader = Reader {
            store: ctx.store,
            slots: &options.slots,
            deletions,
            clock,
            wall_ms,
            environment,
        };
        let answer = if reader.store.has_missed() {
            Err(ReadError::Cold)
        } else {
            reader.answer(read.request.keyspace, &read.request.op)
        };
        if matches!(answer, Err(ReadError::Cold)) {
            collect_misses(read.request.keyspace, &read.request.op, ctx.store);
        }
        let cold_read = ctx.store.read_misses();
        match answer {
            Ok(mut outcome) => {
                if let Ok(reply) = &mut outcome {
                    offset.translate_reply(reply);
                }
                ctx.out.reply(read.ticket, outcome);
            }
            // The answer depends on an expiry that the log has not reached. An entry records the
            // time first, so that a later leader with a slower clock cannot revive the key.
            Err(ReadError::LogTimeBehind) if consensus.leads() => defer(read),
            // Only the leader can advance log time.
            Err(ReadError::LogTimeBehind) => {
                ctx.out.reply(read.ticket, Err(Error::NotLeader { leader }));
            }
            Err(ReadError::Slow) => suspended.push(read, consensus, ctx),
            Err(ReadError::Cold) => match cold_read {
                Some(cold_read) => {
                    path.queue.park(&read);
                    let PendingRead { ticket, request, .. } = read;
                    ctx.out.park(cold_read, Input::Request { ticket, request, attempt: None });
                }
                None => ctx.out.reply(read.ticket, Err(Error::NotLeader { leader })),
            },
            Err(ReadError::Corrupted(CorruptValue { key, .. })) => {
                // The read waits until a peer has supplied an intact copy of the value.
                blocked.push(Blocked { ticket: read.ticket, request: read.request, id: None, key });
            }
        }
    }
    blocked
}
