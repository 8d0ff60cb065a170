//! Tombstone GC: agreement on the GC horizon, at or below which tombstones can be purged.
//!
//! A replica keeps two HLC timestamps. At or below its *write fence* (a closed timestamp) it
//! rejects new client writes. At or below its *GC horizon*, which never exceeds the fence, it
//! rejects new records from any source. Replicas with the same horizon agree on every record at or
//! below it that was ever acknowledged or read, so they can purge tombstones and reject late
//! arrivals. Stored keys, metrics and the API call the horizon `floor` and the fence `promise`.
//!
//! The first live member raises the horizon in a [`Round`]. A replica that misses the commit learns
//! the new horizon during anti-entropy ([`Horizon::adopt`]). A member under pressure asks for an
//! early round, which follows the same rules with a more recent horizon.
//!
//! The *incarnation* of a replica's data is the version since which it has honoured its fence. Data
//! loss starts a new incarnation, for which earlier fences and clean comparisons do not count.
//!
//! **Invariant:** a fence or horizon is durable before it is sent or used to purge tombstones.
//!
//! **Invariant:** both are monotonic within an incarnation.

mod message;
mod round;
pub(super) mod watermarks;

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::{Hlc, Lsn, Mono, NodeId, Version, limits, mutated};

pub use self::message::HorizonMessage;
use self::round::{Round, Step};
use self::watermarks::Watermarks;
use super::Options;
use super::pending::OpIds;
use super::pressure::early_horizon;
use crate::leaderless::Mutation;
use crate::{Context, Message, OpId, Report};

/// The timeout for members to raise their write fence.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before something is tried again for which the log had no room.
const PAUSE: Duration = Duration::from_millis(10);
/// Partitions begin their rounds at so many different times of an interval.
const SPREAD: u32 = 64;

/// The GC horizon of one replica, and the round that raises it.
#[derive(Debug, Default)]
pub(super) struct Horizon {
    /// What is durable.
    durable: Watermarks,
    /// What is to be durable.
    wanted: Watermarks,
    /// What is on its way to the disk, and the number under which its arrival is told.
    writing: Option<(u64, Watermarks)>,
    /// How often something was written.
    writes: u64,
    loaded: bool,
    /// In this incarnation no write fence at or below is given: it could be taken for one of the
    /// incarnation before.
    since: Hlc,
    /// The other members with which a comparison was clean, and up to which write fence.
    clean: BTreeMap<NodeId, Hlc>,
    /// Who asked for a write fence that is not durable yet.
    asked: Option<(NodeId, OpId, Hlc)>,
    draining: Option<Drain>,
    /// No operation coordinated here is in flight at or below this timestamp.
    drained: Hlc,
    /// The write fence of the latest early round.
    expedited: Hlc,
    round: Option<Round>,
    next_round: Mono,
    /// When to try to write again.
    retry: Option<Mono>,
    /// This replica has found that it has lost its write fence.
    lost: bool,
}

/// A [`HorizonMessage::Drain`] that is not answered yet.
#[derive(Debug)]
struct Drain {
    proposer: NodeId,
    op: OpId,
    at: Hlc,
    /// Operations with lower ids began before the request.
    barrier: OpId,
    /// When to check again.
    wake: Mono,
}

/// The result of adopting a peer's GC horizon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Adoption {
    /// It is not above this replica's.
    Kept,
    /// It is this replica's GC horizon from now on.
    Adopted,
    /// It is above the local write fence, so this replica has lost state and must be rebuilt.
    Lost,
}

impl Horizon {
    /// Everything up to here is settled: all members hold the same of it. Durable.
    pub(super) const fn horizon(&self) -> Hlc {
        self.durable.horizon
    }

    /// The GC horizon, once it was read from the store.
    pub(super) fn known(&self) -> Option<Hlc> {
        self.loaded.then_some(self.durable.horizon)
    }

    /// This replica takes no new writes of clients up to here. Durable.
    pub(super) const fn fence(&self) -> Hlc {
        self.durable.fence
    }

    /// Up to where nothing new is taken from anybody: the GC horizon, durable or not.
    pub(super) const fn refused(&self) -> Hlc {
        self.wanted.horizon
    }

    /// Up to where no new writes of clients are taken: the write fence, durable or not.
    pub(super) const fn refused_to_clients(&self) -> Hlc {
        self.wanted.fence
    }

    /// An early round waits for the repair of the records up to here.
    pub(super) const fn expedited(&self) -> Hlc {
        self.expedited
    }

    /// Whether an early round waits for a clean comparison with `peer`.
    pub(super) fn awaits_comparison(&self, peer: NodeId) -> bool {
        self.clean.get(&peer).copied().unwrap_or_default() < self.expedited
    }

    /// Loads the stored state; must be called first. Returns whether the replica is incomplete: its
    /// write fence is unknown, a rebuild was interrupted, or it joins empty.
    pub(super) fn load(&mut self, options: &Options, ctx: &mut Context<'_>) -> bool {
        if std::mem::replace(&mut self.loaded, true) {
            return false;
        }
        let interval = options.limits.gc_interval;
        let turn = u32::from(options.partition.number) % SPREAD;
        self.next_round = ctx.now.mono + interval / SPREAD * (turn + 1);
        match Watermarks::read(ctx.store, options.partition) {
            Ok(Some(marks)) => (self.durable, self.wanted) = (marks, marks),
            // Later incarnations of this process begin later.
            Ok(None) => {
                let hlc = ctx.clock.latest();
                let writer = ctx.clock.writer();
                self.wanted.incarnation = Version { hlc, writer };
                self.wanted.incomplete = options.assignment.since(ctx.me) != 0;
            }
            Err(_) => self.wanted.incomplete = true,
        }
        self.wanted.incomplete
    }

    /// Another replica has told its GC horizon.
    pub(super) fn adopt(&mut self, ctx: &mut Context<'_>, peer: NodeId, horizon: Hlc) -> Adoption {
        if horizon <= self.wanted.horizon || self.wanted.incomplete {
            return Adoption::Kept;
        }
        let fence = self.wanted.fence;
        if horizon <= fence {
            self.wanted.horizon = horizon;
            return Adoption::Adopted;
        }
        if !std::mem::replace(&mut self.lost, true) {
            ctx.out.report(Report::LostFence { peer, floor: horizon, promise: fence });
        }
        Adoption::Lost
    }

    /// Whether this replica has lost its write fence, and nothing has been done about it.
    pub(super) const fn is_lost(&self) -> bool {
        self.lost
    }

    /// A comparison with a member was clean. `through` is the smaller of both write fences at the
    /// two snapshots; all that these showed is durable on both.
    ///
    /// This is forgotten on disconnect, since the peer may return with another disk. It survives a
    /// rebuild within one peer process, which never again grants a fence at or below its earlier
    /// ones.
    pub(super) fn clean_with(&mut self, peer: NodeId, through: Hlc) {
        let known = self.clean.entry(peer).or_default();
        *known = through.max(*known);
    }

    /// Whether the replica lacks data: it is being rebuilt, or has joined and not caught up.
    pub(super) const fn is_incomplete(&self) -> bool {
        self.wanted.incomplete
    }

    /// Whether it lacks only what another disk of this node has acknowledged.
    pub(super) const fn is_stale(&self) -> bool {
        self.wanted.stale
    }

    /// Whether the stored state is that of the present incarnation.
    pub(super) fn is_incarnation_durable(&self) -> bool {
        self.durable.incarnation == self.wanted.incarnation
    }

    /// Rounds and comparisons hold for one assignment only.
    pub(super) fn begin_epoch(&mut self) {
        self.clean.clear();
        self.round = None;
    }

    /// The connection to a member was lost.
    pub(super) fn peer_lost(&mut self, peer: NodeId) {
        self.clean.remove(&peer);
        self.round.take_if(|round| round.early().is_some());
        self.asked.take_if(|(from, ..)| *from == peer);
    }

    /// This replica has lost something: a new incarnation begins, which is incomplete at first.
    pub(super) fn begin_rebuild(&mut self, ctx: &mut Context<'_>, stale: bool) {
        self.clean.clear();
        (self.round, self.asked) = (None, None);
        // The node's own clock is not moved: this may be done while the wall clock is wrong.
        let mut clock = ctx.clock.clone();
        clock.observe(self.wanted.incarnation.hlc);
        self.wanted.incarnation = clock.tick(ctx.now.wall_ms);
        self.wanted.incomplete = true;
        self.wanted.stale = stale;
        self.lost = false;
    }

    /// Records the GC horizon and write fence of a complete replica during a rebuild.
    pub(super) fn learn(&mut self, horizon: Hlc, fence: Hlc) {
        self.wanted.horizon = self.wanted.horizon.max(horizon);
        self.wanted.fence = self.wanted.fence.max(fence).max(horizon);
    }

    /// This replica is complete again once the LSN is durable; nothing if the log has no room for
    /// the record that says so.
    pub(super) fn end_rebuild(&mut self, options: &Options, ctx: &mut Context<'_>) -> Option<Lsn> {
        self.wanted.incomplete = false;
        let stale = std::mem::take(&mut self.wanted.stale);
        let lsn = self.keep(options, ctx);
        self.wanted.incomplete = lsn.is_none();
        self.wanted.stale = stale && lsn.is_none();
        self.since = self.wanted.fence;
        lsn
    }

    /// Takes a message.
    pub(super) fn take(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        ids: &mut OpIds,
        (from, op): (NodeId, OpId),
        body: HorizonMessage,
    ) {
        match body {
            HorizonMessage::Pressure => {
                if self.round.as_ref().and_then(Round::early).is_none() {
                    self.propose(options, ctx, ids, true);
                }
            }
            // Operations that begin from now on must be stamped above the fence.
            HorizonMessage::Drain(at)
                if at.wall_ms() >= ctx.now.wall_ms
                    || ctx.clock_suspect
                    || self.wanted.incomplete =>
            {
                decline(ctx, from, op);
            }
            HorizonMessage::Drain(at) => {
                let barrier = ids.next(ctx.clock.writer());
                let wake = ctx.now.mono;
                self.draining = Some(Drain { proposer: from, op, at, barrier, wake });
            }
            HorizonMessage::Expedite(at) => {
                self.expedited = self.expedited.max(at.min(self.durable.fence));
            }
            HorizonMessage::Propose(at) => self.raise_fence(options, ctx, (from, op), at),
            HorizonMessage::Ask if self.wanted.incomplete => decline(ctx, from, op),
            HorizonMessage::Ask => {
                let Watermarks { incarnation, fence, .. } = self.durable;
                let with = self.clean.iter().map(|(node, through)| (*node, *through)).collect();
                send(
                    ctx,
                    from,
                    op,
                    HorizonMessage::Clean { epoch: options.epoch(), incarnation, fence, with },
                );
            }
            HorizonMessage::Commit { horizon, incarnations } => {
                self.commit(options, ctx.me, horizon, &incarnations);
            }
            HorizonMessage::Compare(_) if self.wanted.incomplete => decline(ctx, from, op),
            HorizonMessage::Compare(horizon) => {
                if self.adopt(ctx, from, horizon) == Adoption::Lost {
                    return decline(ctx, from, op);
                }
                let Watermarks { horizon, fence, .. } = self.durable;
                send(ctx, from, op, HorizonMessage::Told { horizon, fence });
            }
            HorizonMessage::Fenced { .. }
            | HorizonMessage::Drained
            | HorizonMessage::Clean { .. }
            | HorizonMessage::Told { .. }
            | HorizonMessage::Declined => {
                let Some(round) = &mut self.round else { return };
                let step = round.answered(options, from, op, body);
                self.follow(options, ctx, ids, step);
            }
        }
    }

    /// Answers a request to drain once the `oldest` pending operation is younger than the request.
    pub(super) fn drain(&mut self, options: &Options, ctx: &mut Context<'_>, oldest: Option<OpId>) {
        let Some(drain) = &mut self.draining else { return };
        if oldest.is_some_and(|id| id < drain.barrier)
            && !mutated!(options, Mutation::FenceWithoutDrain)
        {
            drain.wake = ctx.now.mono + PAUSE;
            return;
        }
        self.drained = drain.at;
        send(ctx, drain.proposer, drain.op, HorizonMessage::Drained);
        self.draining = None;
    }

    /// Raises the write fence to `at` unless that could block live writes, so every member refuses
    /// a proposer with a fast clock.
    fn raise_fence(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        (from, op): (NodeId, OpId),
        at: Hlc,
    ) {
        let latest = options.lagging(ctx.now.wall_ms.saturating_add(limits::MAX_SKEW_MS));
        let allowed = at <= latest.max(self.drained) && at > self.since && at >= self.wanted.fence;
        if !allowed || ctx.clock_suspect || self.wanted.incomplete {
            return decline(ctx, from, op);
        }
        self.wanted.fence = at;
        self.asked = Some((from, op, at));
        self.answer_fence(ctx);
    }

    fn answer_fence(&mut self, ctx: &mut Context<'_>) {
        let durable = self.durable;
        let known = |at: Hlc| at <= durable.fence && durable.incarnation == self.wanted.incarnation;
        if let Some((to, op, _)) = self.asked.take_if(|(.., at)| known(*at)) {
            send(ctx, to, op, HorizonMessage::Fenced { incarnation: durable.incarnation });
        }
    }

    fn commit(
        &mut self,
        options: &Options,
        me: NodeId,
        horizon: Hlc,
        incarnations: &[(NodeId, Version)],
    ) {
        let mine = incarnations.contains(&(me, self.wanted.incarnation))
            || mutated!(options, Mutation::CommitIgnoresIncarnation);
        if mine && horizon <= self.wanted.fence && !self.wanted.incomplete {
            self.wanted.horizon = self.wanted.horizon.max(horizon);
        }
    }

    /// Something became durable. Tells whether the GC horizon has risen.
    pub(super) fn became_durable(&mut self, ctx: &mut Context<'_>, number: u64) -> bool {
        let Some((_, marks)) = self.writing.take_if(|(writing, _)| *writing == number) else {
            return false;
        };
        let risen = marks.horizon > self.durable.horizon;
        self.durable = marks;
        if risen {
            ctx.out.report(Report::HorizonRaised { floor: marks.horizon });
        }
        self.answer_fence(ctx);
        risen
    }

    /// Writes what has changed, if anything has. Called behind every input that may have changed it.
    pub(super) fn keep(&mut self, options: &Options, ctx: &mut Context<'_>) -> Option<Lsn> {
        // New versions must stay above the fence, even if time steps back.
        ctx.clock.observe(self.wanted.fence);
        let newest = self.writing.as_ref().map_or(self.durable, |(_, marks)| *marks);
        self.retry = None;
        if newest == self.wanted {
            return None;
        }
        match self.wanted.write(ctx.store, options.partition) {
            Ok(lsn) => {
                self.writes += 1;
                self.writing = Some((self.writes, self.wanted));
                ctx.out.notify(Some(lsn), self.writes);
                Some(lsn)
            }
            // The next turn has another frame.
            Err(_) => {
                self.retry = Some(ctx.now.mono + PAUSE);
                None
            }
        }
    }

    /// When this wants to be woken.
    pub(super) fn wake(&self) -> Mono {
        let round = self.round.as_ref().map_or(self.next_round, |round| round.wake);
        let drain = self.draining.as_ref().map(|drain| drain.wake);
        [self.retry, drain].into_iter().flatten().fold(round, Mono::min)
    }

    /// Goes on with the round, or begins one, if it is time.
    pub(super) fn advance(&mut self, options: &Options, ctx: &mut Context<'_>, ids: &mut OpIds) {
        let now = ctx.now.mono;
        let step = match &self.round {
            Some(round) if round.wake <= now => round.waited(),
            None if self.next_round <= now => {
                self.next_round = now + options.limits.gc_interval;
                return self.propose(options, ctx, ids, false);
            }
            _ => return,
        };
        self.follow(options, ctx, ids, step);
    }

    /// Begins a round, if this replica should and anything could be purged.
    fn propose(&mut self, options: &Options, ctx: &mut Context<'_>, ids: &mut OpIds, early: bool) {
        let up = |node: &&NodeId| ctx.peers.is_up(**node);
        let first = options.members.iter().find(up) == Some(&ctx.me);
        let members: Vec<NodeId> = match mutated!(options, Mutation::IgnoreDownInRound) {
            true => options.members.iter().filter(up).copied().collect(),
            false => options.members.clone(),
        };
        let horizon = if early { early_horizon(ctx.now) } else { options.lagging(ctx.now.wall_ms) };
        let able = first && !options.is_moving() && !ctx.clock_suspect && !self.wanted.incomplete;
        let useful = horizon > self.wanted.fence
            && (early || self.is_half_done() || options.holds_purgeable(ctx.store));
        if !able || !useful || !members.iter().all(|node| ctx.peers.is_up(*node)) {
            return;
        }
        let op = ids.next(ctx.clock.writer());
        let round = Round::new(horizon, ctx.me, members, op, ctx.now.mono + TIMEOUT, early);
        let round = self.round.insert(round);
        if early {
            ask(ctx, round, &HorizonMessage::Drain(horizon));
        } else {
            self.follow(options, ctx, ids, Step::Propose(horizon));
        }
    }

    /// Whether somebody began a round that came to no end.
    fn is_half_done(&self) -> bool {
        self.wanted.fence > self.wanted.horizon
    }

    fn follow(&mut self, options: &Options, ctx: &mut Context<'_>, ids: &mut OpIds, step: Step) {
        let Some(round) = &mut self.round else { return };
        match step {
            Step::Wait => {}
            Step::Propose(at) => {
                let (members, op) = round.asked();
                let me = ctx.me;
                for &member in members.iter().filter(|member| **member != me) {
                    send(ctx, member, op, HorizonMessage::Propose(at));
                }
                let step = round.waiting();
                self.follow(options, ctx, ids, step);
            }
            Step::Fence(at) => {
                let (_, op) = round.asked();
                send(ctx, ctx.me, op, HorizonMessage::Propose(at));
            }
            Step::Ask(body) => {
                round.ask(options, ids.next(ctx.clock.writer()), ctx.now.mono);
                if let Some(at) = round.early() {
                    ask(ctx, round, &HorizonMessage::Expedite(at));
                }
                ask(ctx, round, &body);
            }
            Step::Commit(body) => {
                ask(ctx, round, &body);
                self.round = None;
            }
            Step::End => self.round = None,
        }
    }
}

/// Asks the proposer for an early round, which needs every member.
pub(super) fn request_early_round(options: &Options, ctx: &mut Context<'_>) {
    if let Some(&proposer) = options.members.first()
        && options.members.iter().all(|member| ctx.peers.is_up(*member))
    {
        send(ctx, proposer, OpId::NONE, HorizonMessage::Pressure);
    }
}

fn ask(ctx: &mut Context<'_>, round: &Round, body: &HorizonMessage) {
    let (members, op) = round.asked();
    for &member in members {
        send(ctx, member, op, body.clone());
    }
}

fn decline(ctx: &mut Context<'_>, to: NodeId, op: OpId) {
    send(ctx, to, op, HorizonMessage::Declined);
}

fn send(ctx: &mut Context<'_>, to: NodeId, op: OpId, body: HorizonMessage) {
    ctx.out.send(to, Message::Horizon { op, body });
}
