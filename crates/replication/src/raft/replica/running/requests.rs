//! The clients' requests at a running replica: queues them, answers them, and fails them when the
//! leader changes.

use kvorum_core::{Consistency, Error, Mono, Op, Request, RequestId, mutated};

use super::Running;
use crate::raft::Mutation;
use crate::raft::options::Options;
use crate::raft::read::{PendingRead, serve_reads};
use crate::raft::split::own_prefix;
use crate::raft::suspended::{BRIEF_HOLD, HELD_TOO_LONG, REFUSAL_MARGIN, Unanswered};
use crate::{Context, Event, Ticket};

impl Running {
    /// Queues a request for the end of the turn, or rejects it.
    pub(super) fn request(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        ticket: Ticket,
        mut request: Request,
        request_id: Option<RequestId>,
    ) {
        let parked = self.reads.unpark(ticket);
        let reads = !request.op.is_write();
        let is_split = options.children.is_some() || self.consensus.log().state().is_sealed();
        if is_split && !(reads && mutated!(options, Mutation::ReadAfterSplit)) {
            return ctx.out.reply(ticket, Err(Error::StaleLayout));
        }
        match request.op {
            // A lease would have to be renewed by entries for as long as anybody watches.
            Op::Feed(_) => request.consistency = Some(Consistency::Safe),
            Op::Dump(_) => request.consistency = Some(Consistency::Lease),
            _ => {}
        }
        let follows = reads
            && !self.is_incomplete()
            && request.consistency.is_some_and(Consistency::by_any_replica);
        if !self.consensus.leads() && !follows {
            let leader = self.consensus.leader();
            ctx.out.reply(ticket, Err(Error::NotLeader { leader }));
            return;
        }
        let time_ms = self.consensus.log().clock_ms(ctx);
        let cache = ctx.pace.runtime.uses(request.keyspace);
        if self.consensus.leads()
            && std::mem::replace(&mut self.uses_term, self.consensus.term()) != self.uses_term
        {
            cache.begin_term(time_ms);
        }
        if self.consensus.leads() || cache.evicts_by_use() {
            self.uses.record(cache, &request.op, time_ms);
        }
        if matches!(request.op, Op::Kill { .. }) {
            let reads = self.suspended_reads.kill(ctx.out);
            return self.proposals.kill(ticket, request.deadline, reads, ctx.out);
        }
        if reads {
            match own_prefix(&request.op, options) {
                Ok(ops) if ops.len() < request.op.parts().len() => {
                    request.op = Op::Batch(ops.into());
                }
                Ok(_) => {}
                Err(error) => return ctx.out.reply(ticket, Err(error)),
            }
            let arrived_ms = self.consensus.log().clock_ms(ctx);
            let needs_index = !matches!(request.op, Op::Feed(read) if !read.is_linearizable());
            let read = PendingRead { ticket, request, arrived_ms, may_park: ctx.may_park };
            if let Some(parked) = parked {
                self.reads.resume(read, parked);
            } else if needs_index {
                self.reads.push(read);
            } else {
                self.feed.hold(read, ctx.now.mono);
            }
            return;
        }
        if request_id.is_some_and(|id| self.proposals.adopt_attempt(ticket, id, ctx)) {
            return;
        }
        if let Err(error) = self.proposals.push(ticket, request, request_id, options, ctx) {
            ctx.out.reply(ticket, Err(error));
        }
    }

    /// Fails the requests that depended on an earlier leader or term.
    pub(super) fn observe_leader(&mut self, options: &Options, ctx: &mut Context<'_>) {
        let leads = self.consensus.leads();
        let leader = self.consensus.leader();
        let current = (self.consensus.term(), leader);
        let changed = std::mem::replace(&mut self.followed, current) != current;
        if leads && changed {
            ctx.out.count(Event::Elected);
        }
        self.reads.observe_leader(&self.consensus, changed, options, ctx.now.mono);
        let interrupted = changed || leader.is_none() || self.is_incomplete();
        if interrupted && (leads || !mutated!(options, Mutation::FollowerReadSurvivesTerm)) {
            self.reads.redirect(&self.consensus, ctx);
            if self.is_incomplete() {
                self.suspended_reads.fail_all(&Error::NotLeader { leader }, ctx.out);
            } else {
                self.suspended_reads.fail_dependent(&Error::NotLeader { leader }, ctx.out);
            }
            for read in self.proposals.take_reads() {
                ctx.out.reply(read.ticket, Err(Error::NotLeader { leader }));
            }
        }
        if changed || !leads {
            self.proposals.deposed(options, leader, ctx.out);
            self.feed.fail_overdue(Mono(u64::MAX), &Error::NotLeader { leader }, ctx);
        }
    }

    /// Answers applied writes and ready reads, unless an earlier leader may still hold a lease.
    pub(super) fn reply(&mut self, options: &Options, ctx: &mut Context<'_>) {
        if self.reads.lease().is_silent(ctx.now.mono) {
            if self.proposals.entries() == 0 {
                // No client waits for these entries.
                drop(self.applier.take_applied());
            }
            return;
        }
        let mut reads = self.proposals.settle(self.applier.take_applied(), options, ctx);
        self.reads.send_withheld(&self.consensus, ctx);
        let state = self.consensus.log().state();
        let is_behind = if state.is_partly_applied() {
            !mutated!(options, Mutation::ReadAmidParts)
        } else {
            !self.applier.is_done()
        };
        if is_behind || self.is_incomplete() {
            // The store holds half a write, or is behind the log's clock, by which these would judge
            // expiry.
            reads.into_iter().for_each(|read| self.proposals.push_deferred_read(read));
            return;
        }
        let mut ready = self.reads.take_ready(self.applier.staged_index().unwrap_or(state.applied));
        ready.append(&mut reads);
        let mut ready: Vec<_> =
            ready.into_iter().filter_map(|read| self.feed.hold(read, ctx.now.mono)).collect();
        for read in self.feed.serve(self.applier.history(), self.consensus.log(), options, ctx) {
            self.fetcher.hold(read, options, ctx);
        }
        let reads = (&mut ready, &mut self.read_place, &mut self.suspended_reads);
        let deletions = self.applier.deletions();
        let defer = |read| self.proposals.push_deferred_read(read);
        let blocked =
            serve_reads(&self.consensus, deletions, options, ctx, reads, &mut self.reads, defer);
        if !ready.is_empty() {
            let resume = ctx.pace.runtime.time_share.wait(&mut self.read_place, ctx.now.mono);
            self.retry = self.retry.into_iter().chain(resume).min();
            if mutated!(options, Mutation::RequeueThrottledReads) {
                ready.into_iter().for_each(|read| self.reads.push(read));
            } else {
                self.reads.put_back(ready);
            }
        }
        for read in blocked {
            self.fetcher.hold(read, options, ctx);
        }
        self.resume_reads(options, ctx);
    }

    /// Refuses the reads that can wait no longer for the parts of a write to be applied. Unlike after a
    /// timeout, a Redis session then sends them again.
    pub(super) fn refuse_reads_behind_parts(&mut self, ctx: &mut Context<'_>) {
        if !self.consensus.log().state().is_partly_applied() {
            self.partly_applied_since = None;
            return;
        }
        let now = ctx.now.mono;
        if now.since(*self.partly_applied_since.get_or_insert(now)) >= BRIEF_HOLD {
            let soon = now + REFUSAL_MARGIN;
            let deferred = self.proposals.take_overdue_deferred_reads(soon);
            for read in self.reads.take_overdue(soon).into_iter().chain(deferred) {
                ctx.out.reply(read.ticket, Err(HELD_TOO_LONG));
            }
        }
    }

    /// Runs the suspended reads, and hands on those that cannot be answered.
    fn resume_reads(&mut self, options: &Options, ctx: &mut Context<'_>) {
        let mut unanswered = Vec::new();
        let deletions = self.applier.deletions();
        let resume =
            self.suspended_reads.run(&self.consensus, deletions, options, ctx, &mut unanswered);
        self.retry = self.retry.into_iter().chain(resume).min();
        for read in unanswered {
            match read {
                Unanswered::Late(read) => self.proposals.push_deferred_read(read),
                Unanswered::Blocked(read) => self.fetcher.hold(read, options, ctx),
                Unanswered::Conflict(read) => self.proposals.push_slow_read(read),
            }
        }
    }
}
