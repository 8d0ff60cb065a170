//! Scheduling of anti-entropy sessions with one peer.

use std::time::Duration;

use kvorum_core::{Hlc, Mono, NodeId};

use super::answer::Responder;
use super::session::{Flow, Session};
use super::transfer::Tally;
use super::walk::Position;
use super::{Decline, SyncContext, SyncMessage, SyncResult};
use crate::{Message, OpId, Report};

/// How soon a session is tried again while as many are in flight as a node may begin.
const SOON: Duration = Duration::from_millis(20);
/// How soon a replica that is comparing itself with another one is asked again.
pub(super) const ENGAGED: Duration = Duration::from_millis(500);
/// How long nothing is begun after a session in which a replica could take no more; doubled each
/// time, up to [`MOST_BACKOFF`].
const BACKOFF: Duration = Duration::from_secs(1);
const MOST_BACKOFF: Duration = Duration::from_secs(60);
/// The longest backoff while an early GC round waits.
const EXPEDITED_BACKOFF: Duration = Duration::from_secs(2);

/// The anti-entropy state and schedule for one peer.
#[derive(Debug)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    /// The session this replica has begun.
    pub(super) session: Option<Session>,
    /// The session that the peer initiated, and the local write fence at its start.
    pub(super) answering: Option<(OpId, Hlc)>,
    /// When it was answered last.
    pub(super) answered: Mono,
    /// When the last session began, on whichever side.
    pub(super) began: Mono,
    /// A session should begin.
    pub(super) wanted: bool,
    /// But not before.
    pub(super) not_before: Mono,
    /// How many sessions in a row have ended because a replica could take no more.
    pub(super) refusals: u32,
    /// What the last session did not come to.
    pub(super) rest: Option<Position>,
}

impl Peer {
    pub(super) fn wake(&self) -> Option<Mono> {
        match &self.session {
            Some(session) => Some(session.wake()),
            None => self.wanted.then_some(self.not_before),
        }
    }

    pub(super) fn is_engaged(&self, at: &SyncContext<'_, '_>) -> bool {
        // A session that has failed on the other side is told by nobody.
        let is_heard = at.ctx.now.mono.since(self.answered) < at.options.limits.session_timeout;
        self.session.is_some() || self.answering.is_some() && is_heard
    }

    /// Schedules a session, unless one is running.
    pub(super) fn expedite(&mut self) {
        self.wanted |= self.session.is_none();
        self.not_before = self.not_before.min(self.began + EXPEDITED_BACKOFF);
    }

    /// Begins a session if one is wanted and can be had, and this replica is not `engaged` with
    /// another one.
    pub(super) fn go_on(&mut self, at: &mut SyncContext<'_, '_>, engaged: Option<NodeId>) {
        if !self.wanted || self.session.is_some() || self.not_before > at.ctx.now.mono {
            return;
        }
        if !at.ctx.peers.is_up(self.node) {
            self.wanted = false;
            return;
        }
        if engaged.is_some_and(|with| with != self.node) {
            self.not_before = at.ctx.now.mono + ENGAGED;
            return;
        }
        let Some(permit) = at.ctx.pace.sessions.permit() else {
            self.not_before = at.ctx.now.mono + SOON;
            return;
        };
        self.wanted = false;
        self.began = at.ctx.now.mono;
        self.session = Some(Session::begin(at, self.node, self.rest.take(), permit));
        at.ctx.out.report(Report::SessionBegun { with: self.node });
    }

    /// Answers a message of the other replica.
    pub(super) fn answer(
        &mut self,
        at: &mut SyncContext<'_, '_>,
        session: OpId,
        step: u32,
        body: SyncMessage,
    ) {
        let options = at.options;
        if let SyncMessage::Open(opening) = &body {
            at.horizon.adopt(at.ctx, self.node, opening.horizon);
            self.answering = Some((session, at.horizon.fence()));
            self.began = at.ctx.now.mono;
        }
        self.answered = at.ctx.now.mono;
        let known = self.answering.is_some_and(|(known, _)| known == session);
        let mut answerer = Responder { options, horizon: at.horizon, ctx: at.ctx };
        let answer = match known {
            true => answerer.answer(body),
            false => Some(SyncMessage::Declined(Decline::Unknown)),
        };
        // Without an answer the other replica tries again later.
        let (Some(body), Ok(after)) = (answer, answerer.after()) else { return };
        let message = Message::Sync { session, step, body };
        at.ctx.out.send_after(after, self.node, message);
    }

    pub(super) fn on_answer(&mut self, at: &mut SyncContext<'_, '_>, step: u32, body: SyncMessage) {
        let Some(session) = &mut self.session else { return };
        if let SyncMessage::Opened(opening) = &body {
            at.horizon.adopt(at.ctx, self.node, opening.horizon);
        }
        let flow = session.on_message(at, step, body);
        self.after(at, flow);
    }

    /// Sees to the end of a session.
    pub(super) fn after(&mut self, at: &mut SyncContext<'_, '_>, flow: Flow) {
        if flow == Flow::Going {
            return;
        }
        let (Some(mut session), with) = (self.session.take(), self.node) else { return };
        let Tally { pushed, fetched, chunks, bytes, refused, .. } = session.tally();
        self.rest = session.take_rest();
        let now = at.ctx.now.mono;
        self.wanted |= self.rest.is_some() && pushed + fetched > 0;
        self.not_before = now;
        self.refusals = if refused.is_some() { self.refusals.saturating_add(1) } else { 0 };
        if self.refusals > 0 {
            let doubled = BACKOFF.saturating_mul(1 << (self.refusals - 1).min(16));
            self.not_before = now + doubled.min(MOST_BACKOFF);
        }
        let failure = match flow {
            Flow::Failed(reason) => {
                self.wanted = false;
                Some(reason)
            }
            Flow::Going | Flow::Over(_) => refused,
        };
        if let Some(reason) = failure {
            at.ctx.out.report(Report::SessionFailed { with, reason });
        }
        let result = if let Flow::Over(result) = flow { result } else { SyncResult::default() };
        at.ctx.out.report(Report::SessionEnded {
            with,
            clean: result.through.is_some() && result.complete,
            sent: pushed,
            received: fetched,
            chunks,
            bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
        });
        if result.through.is_some() {
            session.tell(at, result);
            at.conclude(with, result, self.began);
        }
    }
}
