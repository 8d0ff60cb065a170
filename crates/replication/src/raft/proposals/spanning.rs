//! Proposes the parts of a write that [spans entries](crate::raft::spanning).
//!
//! **Invariant:** its parts are consecutive in the log. If anything else gets in between, the write is
//! abandoned, and evaluated again under its request id.

use std::time::Duration;

use kvorum_core::{Error, Mono, RequestId, Reservation, limits, mutated};

use super::{Proposals, Proposed};
use crate::raft::Mutation;
use crate::raft::apply::Applier;
use crate::raft::consensus::Consensus;
use crate::raft::log::Position;
use crate::raft::options::Options;
use crate::raft::spanning::Parts;
use crate::raft::suspended::PROGRESS_INTERVAL;
use crate::{Context, Event, Outbox, Ticket};

/// The answer to an abandoned write, which its node then sends again.
const REDIRECT: Error = Error::NotLeader { leader: None };
/// The least time between two parts, so that a wide window does not make one turn long.
const PART_INTERVAL: Duration = Duration::from_millis(1);

/// A write from its first part until it is applied.
#[derive(Debug)]
pub(super) struct SpanningWrite {
    parts: Parts,
    /// The position of its last part, and of its [`Proposed`].
    last: Position,
    started: Mono,
    next_part: Mono,
    /// It is so large that no other entry is proposed until it is applied.
    fills_log: bool,
    next_report: Mono,
    /// The commit index and the applied index at the last report.
    reported: (u64, u64),
    _memory: Reservation,
}

impl SpanningWrite {
    /// Whether some parts are not in the log.
    pub(super) fn is_open(&self) -> bool {
        self.parts.len() > 0
    }

    /// Since when it has kept other writes from being evaluated, if it still does.
    pub(super) fn holds_since(&self) -> Option<Mono> {
        (self.is_open() || self.fills_log).then_some(self.started)
    }

    fn next(&self) -> Position {
        Position { index: self.last.index + 1 - self.parts.len() as u64, ..self.last }
    }
}

impl Proposals {
    /// Takes an entry that has become several. Its replies wait for the last.
    pub(super) fn begin_spanning(
        &mut self,
        mut entry: Proposed,
        parts: Parts,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        entry.position.index += parts.len() as u64 - 1;
        // The overlay and the parts each hold the effects.
        let mut memory = ctx.pace.runtime.memory.reservation();
        memory.force(2 * entry.bytes);
        self.spanning = Some(Box::new(SpanningWrite {
            parts,
            last: entry.position,
            started: ctx.now.mono,
            next_part: ctx.now.mono,
            fills_log: entry.bytes as u64 >= options.limits.max_uncommitted_bytes,
            next_report: ctx.now.mono,
            reported: (0, 0),
            _memory: memory,
        }));
        ctx.out.count(Event::Spanned);
        self.proposed_bytes += entry.bytes;
        self.proposed.push_back(entry);
    }

    /// Proposes the next part if it is due and the window has room, or abandons the write.
    pub(super) fn propose_parts(
        &mut self,
        consensus: &mut Consensus,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        while let Some(write) = self.spanning.as_mut().filter(|write| write.is_open()) {
            let (last, committed) = consensus.last_and_committed();
            let is_next = write.next() == Position { term: consensus.term(), index: last + 1 };
            if !consensus.takes_proposals()
                || !is_next && !mutated!(options, Mutation::ContinueInterruptedParts)
            {
                return self.abandon_spanning(ctx.out);
            }
            let uncommitted = usize::try_from(last - committed).unwrap_or(usize::MAX);
            if !write.parts.fits_window(uncommitted, window_bytes(consensus, options, ctx)) {
                return;
            }
            if ctx.now.mono < write.next_part {
                self.resumes_at = Some(write.next_part);
                return;
            }
            write.next_part = ctx.now.mono + PART_INTERVAL;
            if let Err(refused) = write.parts.check_room(ctx.store) {
                return self.fail_last_entry(&Error::no_room(refused), ctx.out);
            }
            let position = write.parts.pop().and_then(|payload| consensus.propose(payload));
            if position.is_none() {
                return self.fail_last_entry(&REDIRECT, ctx.out);
            }
            ctx.out.count(Event::Proposed);
        }
    }

    /// Extends the deadline of the write while its parts are committed or applied.
    pub(super) fn supervise_spanning(&mut self, consensus: &Consensus, ctx: &mut Context<'_>) {
        let Some(write) = &mut self.spanning else { return };
        let Some(entry) = self.proposed.iter_mut().find(|entry| entry.position == write.last)
        else {
            self.spanning = None;
            return;
        };
        let now = ctx.now.mono;
        let reached = (consensus.last_and_committed().1, consensus.log().state().applied);
        if write.next_report <= now && write.reported != reached {
            write.next_report = now + PROGRESS_INTERVAL;
            write.reported = reached;
            for reply in &mut entry.replies {
                reply.deadline = reply.deadline.max(now + limits::DEFAULT_DEADLINE);
                ctx.out.progress(reply.ticket);
            }
        }
    }

    /// Gives the reply to another attempt of the write. Returns the ticket that it was meant for.
    pub(super) fn adopt_spanning(
        &mut self,
        ticket: Ticket,
        id: RequestId,
        now: Mono,
    ) -> Option<Ticket> {
        let write = self.spanning.as_mut()?;
        let entry = self.proposed.iter_mut().find(|entry| entry.position == write.last)?;
        let reply =
            entry.replies.iter_mut().find(|reply| reply.id == Some((id.session, id.seq)))?;
        write.next_report = now;
        write.reported = (0, 0);
        Some(std::mem::replace(&mut reply.ticket, ticket))
    }

    /// Redirects a write whose last part will never be proposed.
    pub(super) fn abandon_spanning(&mut self, out: &mut Outbox) {
        if self.spanning.as_ref().is_some_and(|write| write.is_open()) {
            self.fail_last_entry(&REDIRECT, out);
        }
    }

    fn fail_last_entry(&mut self, error: &Error, out: &mut Outbox) {
        self.spanning = None;
        // Its overlay holds the effects.
        self.evaluator = None;
        if let Some(entry) = self.proposed.pop_back() {
            self.proposed_bytes -= entry.bytes;
            entry.replies.into_iter().for_each(|reply| out.reply(reply.ticket, Err(error.clone())));
        }
    }
}

/// The most bytes of uncommitted parts. It takes more of them to keep a long link busy.
fn window_bytes(consensus: &Consensus, options: &Options, ctx: &Context<'_>) -> usize {
    let mut scales: Vec<usize> =
        consensus.other_voters().map(|(node, _)| ctx.pace.window_scale(node)).collect();
    scales.sort_unstable();
    // The nearest followers complete the majority.
    let farthest = consensus.majority().checked_sub(2).and_then(|at| scales.get(at));
    options.limits.part_window_bytes * farthest.copied().unwrap_or(1)
}

/// Appends an empty entry after the parts of an abandoned write, so that the replicas discard them.
pub(super) fn discard_abandoned_parts(consensus: &mut Consensus, applier: &Applier) {
    let (last, _) = consensus.last_and_committed();
    if applier.staged_index() == Some(last) {
        consensus.propose(Vec::new());
    }
}
