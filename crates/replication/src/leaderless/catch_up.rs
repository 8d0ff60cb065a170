//! Catch-up: during a move, a replica fetches what it lacks from one source after another.
//!
//! It fills a target, completes the retained members, takes over from leaving ones, merges the
//! survivors of a recovery, and restores a replica that loses data meanwhile (`plan`). Only differences
//! are sent (`pass`), so a value crosses the network once and no progress needs to be stored.
//!
//! A *stale* replica is on a disk that was replaced for a while. It catches up without a move too. If
//! too few members are complete, it ends once it has read what all of them hold, incomplete ones
//! included, because those wait for it. A member that is down is waited for.
//!
//! An incomplete replica treats GC horizons and leftovers as a `rebuild` does. A complete one ignores
//! records at or below its horizon.
//!
//! **Invariant:** one request is in flight. It is sent when the previous page is durable and the
//! background rate limit allows it.

mod listing;
mod message;
mod pass;
mod plan;
mod serve;

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_core::{Hlc, Mono, NodeId, Slot, mutated};

pub use self::message::{CatchUpMessage, Difference, SlotSpan};
use self::pass::Pass;
use self::plan::Plan;
pub(super) use self::serve::serve;
use super::horizon::Horizon;
use super::ingest::Stop;
use super::pending::OpIds;
use super::{HorizonMessage, Options};
use crate::leaderless::Mutation;
use crate::pace::Grant;
use crate::{Context, Message, OpId};

/// The first pause after a failed step. It doubles ...
const MIN_PAUSE: Duration = Duration::from_millis(4);
/// ... up to this, at which the source counts as unavailable.
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// The progress of a catch-up.
#[derive(Debug)]
pub(super) struct CatchUp {
    plan: Plan,
    stale: bool,
    sources: Vec<Source>,
    asked: Option<Request>,
    damaged: BTreeSet<Slot>,
    /// The size of the last response, as the estimate of the next.
    expected: usize,
    wake: Mono,
}

#[derive(Debug)]
struct Request {
    to: NodeId,
    op: OpId,
    until: Mono,
}

#[derive(Debug)]
struct Source {
    node: NodeId,
    pass: Pass,
    /// Whether it was complete at its last response.
    complete: bool,
    /// At its last response on this connection it was rebuilding, and had nothing to give.
    refuses: bool,
    pause: Duration,
    not_before: Mono,
}

impl CatchUp {
    /// `None` if the stage asks nothing of this replica.
    pub(super) fn new(options: &Options, me: NodeId, horizon: &Horizon) -> Option<CatchUp> {
        let plan = Plan::new(options, me, horizon.is_incomplete())?;
        let source = |&node| Source {
            node,
            pass: Pass::new(options),
            complete: true,
            refuses: false,
            pause: Duration::ZERO,
            not_before: Mono(0),
        };
        let sources = plan.sources.iter().map(source).collect();
        Some(CatchUp {
            plan,
            stale: horizon.is_stale(),
            sources,
            asked: None,
            damaged: BTreeSet::new(),
            expected: 0,
            wake: Mono(0),
        })
    }

    /// When [`CatchUp::advance`] is wanted.
    pub(super) const fn wake(&self) -> Mono {
        self.wake
    }

    /// Sends the next request if it can. Returns true once everything is stored.
    pub(super) fn advance(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        ids: &mut OpIds,
    ) -> bool {
        let now = ctx.now.mono;
        if let Some(Request { to, .. }) = self.asked.take_if(|request| request.until <= now)
            && let Some(source) = self.sources.iter_mut().find(|source| source.node == to)
        {
            source.back_off(now, MAX_PAUSE);
        }
        if self.asked.is_some() {
            return false;
        }
        if self.is_over(options, ctx) {
            // The log may have no room to record that.
            self.wake = now + MIN_PAUSE;
            return true;
        }
        self.wake = now + MAX_PAUSE;
        self.revisit_stale_sources(options, ctx);
        let usable = self
            .sources
            .iter_mut()
            .filter(|source| !source.pass.is_over() && ctx.peers.is_up(source.node));
        let Some(source) = usable.min_by_key(|source| (source.not_before.max(now), source.pause))
        else {
            return false;
        };
        self.wake = source.not_before;
        if now < source.not_before {
            return false;
        }
        self.wake = now + MIN_PAUSE;
        let Ok(stored) = ctx.store.commit(&[]) else { return false };
        if let Grant::NotBefore(later) = ctx.pace.background.take(now, 0, self.expected) {
            self.wake = later;
        } else if let Some(body) = source.pass.request(ctx, source.node) {
            let to = source.node;
            let op = ids.next(ctx.clock.writer());
            self.wake = now + CatchUpMessage::TIMEOUT;
            self.asked = Some(Request { to, op, until: self.wake });
            ctx.out.send_after(
                Some(stored),
                to,
                Message::CatchUp { op, epoch: options.epoch(), body },
            );
        }
        false
    }

    /// Takes a source's response.
    pub(super) fn on_response(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        horizon: &mut Horizon,
        (from, op): (NodeId, OpId),
        body: CatchUpMessage,
    ) {
        if self.asked.take_if(|request| (request.to, request.op) == (from, op)).is_none() {
            return;
        }
        let now = ctx.now.mono;
        let own = horizon.refused();
        let settled = !horizon.is_incomplete() || self.sources.iter().any(Source::is_read);
        let Some(source) = self.sources.iter_mut().find(|source| source.node == from) else {
            return;
        };
        let expected = std::mem::replace(&mut self.expected, body.weight());
        let takes_incomplete = self.stale || self.plan.exhaustive;
        let mut difference = match body {
            CatchUpMessage::Difference(difference) if difference.complete || takes_incomplete => {
                *difference
            }
            CatchUpMessage::Difference(_) | CatchUpMessage::Rebuilding => {
                // Its earlier responses may have been incomplete too.
                (source.pass, source.complete, source.refuses) = (Pass::new(options), false, true);
                return source.back_off(now, MAX_PAUSE);
            }
            _ => return source.back_off(now, MIN_PAUSE),
        };
        let was_partial = !source.complete && !std::mem::take(&mut source.refuses);
        if was_partial && difference.complete && !self.plan.exhaustive {
            // It has caught up meanwhile, perhaps in the slots that this pass has left behind.
            (source.pass, source.complete) = (Pass::new(options), true);
            return;
        }
        let page = &mut difference.page;
        ctx.pace.background.correct(expected, page.items.len(), self.expected);
        // A move yields to clients, unless a replica is missing.
        if options.is_joining(ctx.me)
            && ctx.pace.background.is_busy(now)
            && options.assignment.current.iter().all(|&node| ctx.peers.is_up(node))
        {
            ctx.pace.background.charge_yielding(now, page.items.len(), self.expected);
        }
        if horizon.is_incomplete() {
            horizon.learn(page.horizon, page.fence);
        } else {
            horizon.adopt(ctx, from, page.horizon);
        }
        source.complete = difference.complete;
        let restores = horizon.is_incomplete() && source.complete;
        if horizon.is_incomplete() && page.horizon > own {
            return self.sources.iter_mut().for_each(|source| source.pass = Pass::new(options));
        }
        if restores && page.horizon < own {
            ctx.out.send(
                from,
                Message::Horizon { op: OpId::NONE, body: HorizonMessage::Compare(own) },
            );
            return source.back_off(now, MIN_PAUSE);
        }
        if settled && !restores {
            page.items.retain(|item| item.header.version.hlc > own);
        }
        let may_be_purged =
            !source.complete && page.items.iter().any(|item| item.header.version.hlc <= own);
        let leftovers = if restores { own } else { Hlc::default() };
        source.pause = Duration::ZERO;
        source.not_before =
            match source.pass.take(options, ctx, difference, leftovers, &mut self.damaged) {
                Ok(()) => now,
                Err(Stop::FrameFull(_)) => now + MIN_PAUSE,
                Err(Stop::NoSpace(_)) => now + MAX_PAUSE,
            };
        // Only a later pass over a complete source removes such records again.
        for source in self.sources.iter_mut().filter(|source| may_be_purged && source.complete) {
            source.pass = Pass::new(options);
        }
    }

    /// The connection to a node is lost. Its pass resumes where it was.
    pub(super) fn on_lost(&mut self, node: NodeId) {
        self.asked.take_if(|request| request.to == node);
        // It may return with its original disk.
        for source in self.sources.iter_mut().filter(|source| self.stale && source.node == node) {
            source.refuses = false;
        }
    }

    /// While a stale replica waits for a member that is down, its stale sources may become complete.
    fn revisit_stale_sources(&mut self, options: &Options, ctx: &Context<'_>) {
        let is_blocked = |source: &Source| !source.has_answered() && !ctx.peers.is_up(source.node);
        if !self.stale || self.plan.exhaustive || !self.sources.iter().any(is_blocked) {
            return;
        }
        for source in self.sources.iter_mut().filter(|one| one.pass.is_over() && !one.complete) {
            source.pass = Pass::new(options);
            source.back_off(ctx.now.mono, MAX_PAUSE);
        }
    }

    fn is_over(&self, options: &Options, ctx: &Context<'_>) -> bool {
        let read = || self.sources.iter().filter(|source| source.is_read());
        let is_covered = |(set, need): &(Vec<NodeId>, usize)| {
            read().filter(|source| set.contains(&source.node)).count() >= *need
        };
        let is_skipped = |source: &Source| match self.plan.exhaustive {
            true => source.refuses && !options.is_merging(),
            false => source.pause == MAX_PAUSE || !ctx.peers.is_up(source.node),
        };
        let source = |node| self.sources.iter().find(|source| source.node == node);
        let covers_region = |set: &Vec<NodeId>| {
            options.covers_region(
                set,
                ctx.peers,
                |node| source(node).map_or(self.plan.complete, Source::is_read),
                |node| source(node).is_none_or(|source| !source.complete),
            ) || mutated!(options, Mutation::CatchUpIgnoresRegion)
        };
        self.plan.covers.iter().all(is_covered)
            && self.plan.local_covers.iter().all(covers_region)
            && self.sources.iter().all(|source| source.pass.is_over() || is_skipped(source))
            || self.stale && self.sources.iter().all(Source::has_answered)
            || mutated!(options, Mutation::CatchUpFromOneSource) && read().next().is_some()
    }
}

impl Source {
    const fn is_read(&self) -> bool {
        self.complete && self.pass.is_over()
    }

    /// Whether it has given all that it can.
    const fn has_answered(&self) -> bool {
        self.refuses || self.pass.is_over()
    }

    fn back_off(&mut self, now: Mono, least: Duration) {
        self.pause = (2 * self.pause).clamp(least, MAX_PAUSE);
        self.not_before = now + self.pause;
    }
}
