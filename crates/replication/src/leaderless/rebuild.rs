//! Rebuilding a replica whose data is incomplete, from the other replicas.
//!
//! Before the loss this replica may have been one of the majority that acknowledged a write. The
//! other majority − 1 holders are among the n − 1 other members, so any n − majority + 1 of these
//! include one of them: the *cover*. The replica copies everything that `cover` members hold,
//! tombstones included, each in pages of its own, and counts again when it has. A member that is
//! itself rebuilding is no source. With one replica only, or with too few complete ones, the
//! replica stays as it is: it cannot know what it lost.
//!
//! A write at `LOCAL_QUORUM` may be in this region only, so the region needs a cover of its own.
//! Members that have lost their data too are excused from it; the other regions then restore it.
//!
//! It first fetches the GC horizons and write fences of `cover` members, and stores nothing until
//! it knows the highest: records at or below the horizon may have been purged. Sources must have
//! that same horizon. One with a lower horizon may still return deleted data and is sent the new
//! horizon; a higher one restarts the rebuild. A local record at or below the horizon that a source
//! lacks is a leftover.
//!
//! **Invariant:** a source's next page is asked for when the former one is stored durably here,
//! so the rebuild holds one page per source and goes at the pace of the log.
//!
//! Page requests, estimated at the size of the previous page, and the search for leftovers count
//! against this node's background rate limit. The sources do not charge theirs.
//!
//! **Invariant:** a record that a source cannot read is stored as corrupt, never skipped. Value
//! repair then fetches it from any member that has it.

use std::cmp::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Cursor, Hlc, Lsn, Mono, NodeId, Want, mutated};

use super::horizon::Horizon;
use super::ingest::{Stop, copy};
use super::leftovers::KeyRange;
use super::pending::OpIds;
use super::serve::PAGE;
use super::{HorizonMessage, Options};
use crate::leaderless::Mutation;
use crate::pace::Grant;
use crate::{Context, Message, OpId, PageItem, ScannedPage};

/// How long a source may take for a page before it is asked again.
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before a source that could not help, or a full disk, is tried again.
const PAUSE: Duration = Duration::from_millis(500);
/// How many bytes the first page of a source is taken to have.
const FIRST_PAGE: usize = 4 << 10;

/// The progress of a rebuild.
#[derive(Debug)]
pub(super) struct Rebuild {
    /// All other members.
    sources: Vec<Source>,
    /// How many of them must be copied.
    cover: usize,
    /// What is settled is known, as far as `cover` members know it.
    knows: bool,
    /// The last record that must be durable for everything copied to be.
    last: Option<Lsn>,
    /// When to look again.
    wake: Option<Mono>,
}

#[derive(Debug)]
struct Source {
    node: NodeId,
    /// The position of the keyspace being copied in the options' list.
    keyspace: usize,
    /// Where its next page begins.
    from: Cursor,
    telling: HorizonQuery,
    state: State,
    /// The keys it has told of last, while leftovers are looked for between them.
    range: Option<KeyRange>,
    /// How many bytes its next page is taken to have.
    expected: usize,
    /// Whether it was complete at its last response.
    complete: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Idle,
    Asked { op: OpId, until: Mono },
    Paused { until: Mono },
    Done,
}

/// The state of the request for a source's GC horizon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HorizonQuery {
    Unasked,
    Asked { op: OpId, until: Mono },
    Told,
}

/// Whether a rebuild is still running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rebuilding {
    Still,
    /// Everything is copied; it is durable once this LSN is.
    Over(Option<Lsn>),
}

impl Rebuild {
    pub(super) fn new(options: &Options, me: NodeId) -> Rebuild {
        let others = options.members.iter().copied().filter(|&node| node != me);
        let mut sources: Vec<Source> = others.map(|node| Source::new(options, node)).collect();
        sources.sort_by_key(|source| !options.is_near(source.node));
        Rebuild {
            sources,
            cover: options.members.len().div_ceil(2),
            knows: mutated!(options, Mutation::RebuildWithoutHorizon),
            last: None,
            wake: None,
        }
    }

    /// When the rebuild wants to be woken.
    pub(super) const fn wake(&self) -> Option<Mono> {
        self.wake
    }

    /// Whether a source was asked for a page under this id.
    pub(super) fn asked(&self, op: OpId) -> bool {
        self.sources.iter().any(|source| source.state.is_asked(op))
    }

    /// Whether it is known what must not be stored any more.
    pub(super) const fn knows(&self) -> bool {
        self.knows
    }

    /// Takes what a member tells of its GC horizon, or its refusal. False if this was not asked
    /// for.
    pub(super) fn on_horizon(
        &mut self,
        now: Mono,
        horizon: &mut Horizon,
        (from, op): (NodeId, OpId),
        body: &HorizonMessage,
    ) -> bool {
        let asked =
            |telling| matches!(telling, HorizonQuery::Asked { op: asked, .. } if asked == op);
        let mut sources = self.sources.iter_mut();
        let Some(source) = sources.find(|s| s.node == from && asked(s.telling)) else {
            return false;
        };
        source.telling = match *body {
            HorizonMessage::Told { horizon: reading, fence } => {
                horizon.learn(reading, fence);
                HorizonQuery::Told
            }
            _ => HorizonQuery::Asked { op: OpId::NONE, until: now + PAUSE },
        };
        let told =
            self.sources.iter().filter(|source| source.telling == HorizonQuery::Told).count();
        self.knows |= told >= self.cover;
        true
    }

    /// Notes whether a source that answers a page request is complete.
    pub(super) fn on_state(&mut self, (from, op): (NodeId, OpId), complete: bool) {
        let mut sources = self.sources.iter_mut();
        if let Some(source) = sources.find(|one| one.node == from && one.state.is_asked(op)) {
            source.complete = complete;
        }
    }

    /// Takes a source's page, or its refusal because it is rebuilding itself.
    pub(super) fn on_page(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        horizon: &mut Horizon,
        (from, op): (NodeId, OpId),
        page: Option<ScannedPage>,
    ) {
        let mut sources = self.sources.iter_mut();
        let asked = sources.find(|source| source.node == from && source.state.is_asked(op));
        let Some(source) = asked else { return };
        let pause = State::Paused { until: ctx.now.mono + PAUSE };
        source.got(ctx, page.as_ref().map_or(&[], |page| &page.items));
        let Some(page) = page else {
            // What it told before may have been incomplete as well.
            source.restart(options);
            source.state = pause;
            return;
        };
        let Some(&(keyspace, ..)) = options.keyspaces.get(source.keyspace) else { return };
        let settled = horizon.refused();
        match page.horizon.cmp(&settled) {
            _ if mutated!(options, Mutation::RebuildWithoutHorizon) => {}
            Ordering::Equal => horizon.learn(page.horizon, page.fence),
            Ordering::Less => {
                source.state = pause;
                let body = HorizonMessage::Compare(settled);
                return ctx.out.send(from, Message::Horizon { op: OpId::NONE, body });
            }
            Ordering::Greater => {
                horizon.learn(page.horizon, page.fence);
                self.sources.iter_mut().for_each(|source| source.restart(options));
                return;
            }
        }
        let ScannedPage { items, next, .. } = page;
        let held = items.iter().map(|item| (item.slot, item.key.clone())).collect();
        let begun = source.from.clone();
        let copied = copy(options, ctx, keyspace, items, settled, &mut self.last);
        let to = copied.as_ref().map_or_else(|stop| Some(stop.place().clone()), |()| next.clone());
        source.range = Some(KeyRange { keyspace, from: begun, to, held });
        match copied {
            Ok(()) => source.go_on(options, next),
            // The same place again: the request waits until what is stored is durable.
            Err(Stop::FrameFull(place)) => {
                source.from = place;
                source.state = State::Idle;
            }
            Err(Stop::NoSpace(place)) => {
                source.from = place;
                source.state = pause;
            }
        }
    }

    /// No answer of a member is to be expected any more; it goes on where it was.
    pub(super) fn on_lost(&mut self, node: NodeId) {
        for source in &mut self.sources {
            if source.node != node {
                continue;
            }
            if matches!(source.state, State::Asked { .. }) {
                source.state = State::Idle;
            }
            if matches!(source.telling, HorizonQuery::Asked { .. }) {
                source.telling = HorizonQuery::Unasked;
            }
        }
    }

    /// Asks sources for their next pages; tells when all is copied.
    pub(super) fn advance(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        settled: Hlc,
        ids: &mut OpIds,
    ) -> Rebuilding {
        let now = ctx.now.mono;
        if !self.knows {
            self.ask_horizons(ctx, settled, ids);
            return Rebuilding::Still;
        }
        let looking = self.look_for_leftovers(options, ctx, settled);
        for source in &mut self.sources {
            if source.state.is_over(now) {
                source.state = State::Idle;
            }
        }
        let done = self.sources.iter().filter(|source| source.state == State::Done).count();
        let source = |node| self.sources.iter().find(|source| source.node == node);
        let covers_region = options.covers_region(
            &options.members,
            ctx.peers,
            |node| source(node).is_some_and(|source| source.state == State::Done),
            |node| source(node).is_none_or(|source| !source.complete),
        ) || mutated!(options, Mutation::RebuildIgnoresRegion);
        if done >= self.cover && covers_region && looking.is_none() {
            // The replica may have to ask again.
            self.wake = Some(now + PAUSE);
            return Rebuilding::Over(self.last);
        }
        let mut allowed = None;
        let mut engaged = self.sources.iter().filter(|source| source.state.is_engaged()).count();
        for source in &mut self.sources {
            let idle = source.state == State::Idle && source.range.is_none();
            let wanted = engaged < self.cover || !covers_region && options.is_near(source.node);
            if idle && wanted && ctx.peers.is_up(source.node) {
                if let Grant::NotBefore(later) = ctx.pace.background.take(now, 0, source.expected) {
                    allowed = Some(later);
                    break;
                }
                source.ask(options, ctx, ids.next(ctx.clock.writer()), self.last);
                engaged += 1;
            }
        }
        let waits = self.next_wake(now, engaged < self.cover || !covers_region).into_iter();
        self.wake = waits.chain(allowed).chain(looking).min();
        Rebuilding::Still
    }

    /// Asks those members for their GC horizons that have not told them.
    fn ask_horizons(&mut self, ctx: &mut Context<'_>, settled: Hlc, ids: &mut OpIds) {
        self.wake = (self.cover <= self.sources.len()).then(|| ctx.now.mono + PAUSE);
        for source in &mut self.sources {
            let silent = match source.telling {
                HorizonQuery::Unasked => true,
                HorizonQuery::Asked { until, .. } => until <= ctx.now.mono,
                HorizonQuery::Told => false,
            };
            if silent && ctx.peers.is_up(source.node) {
                let op = ids.next(ctx.clock.writer());
                let body = HorizonMessage::Compare(settled);
                source.telling = HorizonQuery::Asked { op, until: ctx.now.mono + PAGE_TIMEOUT };
                ctx.out.send(source.node, Message::Horizon { op, body });
            }
        }
    }

    /// Looks on for leftovers where a source has told all it holds; tells when to go on with that.
    fn look_for_leftovers(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        settled: Hlc,
    ) -> Option<Mono> {
        let now = ctx.now.mono;
        for source in self.sources.iter_mut().filter(|source| source.range.is_some()) {
            if let Grant::NotBefore(later) = ctx.pace.background.take(now, 0, 0) {
                return Some(later);
            }
            let last = &mut self.last;
            source.range.take_if(|range| range.step(options, ctx, settled, last));
        }
        self.sources.iter().any(|source| source.range.is_some()).then_some(now)
    }

    fn next_wake(&self, now: Mono, sources_missing: bool) -> Option<Mono> {
        if self.cover > self.sources.len() {
            return None;
        }
        let timers = self.sources.iter().filter_map(|source| match source.state {
            State::Asked { until, .. } | State::Paused { until } => Some(until),
            State::Idle | State::Done => None,
        });
        timers.chain(sources_missing.then(|| now + PAUSE)).min()
    }
}

impl Source {
    fn new(options: &Options, node: NodeId) -> Source {
        let from = Cursor::start_of(*options.slots.start());
        let state = if options.keyspaces.is_empty() { State::Done } else { State::Idle };
        let telling = HorizonQuery::Unasked;
        let expected = FIRST_PAGE;
        Source { node, keyspace: 0, from, telling, state, range: None, expected, complete: true }
    }

    fn restart(&mut self, options: &Options) {
        let Source { node, telling, expected, complete, .. } = *self;
        *self = Source { telling, expected, complete, ..Source::new(options, node) };
    }

    /// A page has come: what was taken from the rate limit for it is put right.
    fn got(&mut self, ctx: &mut Context<'_>, items: &[PageItem]) {
        let value = |item: &PageItem| item.value.as_ref().map_or(0, Bytes::len);
        let bytes = items.iter().map(|item| item.key.len() + value(item)).sum();
        ctx.pace.background.correct(self.expected, items.len(), bytes);
        self.expected = bytes;
    }

    /// The page is stored: on to the next page, the next keyspace, or the end.
    fn go_on(&mut self, options: &Options, next: Option<Cursor>) {
        self.state = State::Idle;
        if let Some(next) = next {
            self.from = next;
            return;
        }
        self.keyspace += 1;
        self.from = Cursor::start_of(*options.slots.start());
        if self.keyspace >= options.keyspaces.len() {
            self.state = State::Done;
        }
    }

    /// Asks for the next page once everything up to `last` is durable.
    fn ask(&mut self, options: &Options, ctx: &mut Context<'_>, op: OpId, last: Option<Lsn>) {
        let Some(&(keyspace, ..)) = options.keyspaces.get(self.keyspace) else { return };
        self.state = State::Asked { op, until: ctx.now.mono + PAGE_TIMEOUT };
        let message = Message::Scan {
            op,
            epoch: options.epoch(),
            keyspace,
            from: self.from.clone(),
            prefix: Bytes::new(),
            limit: ctx.pace.step(self.node, PAGE),
            want: Want::Value,
            skip_dead_at_ms: None,
            timeout: PAGE_TIMEOUT,
        };
        ctx.out.send_after(last, self.node, message);
    }
}

impl State {
    fn is_asked(self, id: OpId) -> bool {
        matches!(self, State::Asked { op, .. } if op == id)
    }

    /// Whether this state ends by itself now.
    fn is_over(self, now: Mono) -> bool {
        matches!(self, State::Asked { until, .. } | State::Paused { until } if until <= now)
    }

    const fn is_engaged(self) -> bool {
        matches!(self, State::Asked { .. } | State::Done)
    }
}
