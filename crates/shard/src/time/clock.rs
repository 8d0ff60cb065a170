//! The cluster clock: the monotonic clock plus a base that only a majority can move.
//!
//! Each round samples the system clocks of all connected nodes. A sample is an interval as wide as
//! its round trip. The base moves forward only as far as a majority of the samples is ahead, and
//! back only as far as a majority is behind. Every majority includes a correct clock, so a minority
//! cannot move the base out of the range of the correct ones. With all samples this is the median.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_core::{Hlc, Mono, NodeId, Now, limits, mutated};

use super::message::{ClockMessage, Reading};
use crate::{Mutation, Options};

/// Clocks this close agree.
const AGREEMENT_MS: i64 = limits::MAX_SKEW_MS.cast_signed();
/// A system clock that moves further against the monotonic clock has stepped.
const STEP_MS: i64 = AGREEMENT_MS / 2;
/// A system clock this close to cluster time is used as it is, being more precise than a sample.
const PRECISION_MS: u64 = 10;
/// How long a round waits for all peers before it concludes from those that have answered.
const ROUND_TIMEOUT: Duration = Duration::from_millis(200);
/// Samples further apart in time are never combined.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(2);
/// How long requests wait for the clock to be confirmed.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// Cluster time minus monotonic time, in milliseconds. Zero stands for the system clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeBase(pub i64);

impl TimeBase {
    /// Replaces the system time of `now` with cluster time.
    #[must_use]
    pub const fn convert(self, now: Now) -> Now {
        let wall_ms = self.time_ms(now.mono);
        if self.0 == 0 || wall_ms.abs_diff(now.wall_ms) <= PRECISION_MS {
            now
        } else {
            Now { wall_ms, ..now }
        }
    }

    const fn time_ms(self, at: Mono) -> u64 {
        (at.0 / 1000).saturating_add_signed(self.0)
    }
}

/// One node's estimate of cluster time. Clocks are stored as bases, which do not change with time.
#[derive(Debug)]
pub(crate) struct ClusterClock {
    state: State,
    /// The nodes whose clocks count.
    nodes: Vec<NodeId>,
    /// False on a gateway, whose system clock counts for nothing.
    votes: bool,
    interval: Duration,
    base: i64,
    /// The latest reading of the machine's clocks.
    system: Now,
    /// The system clock's base as of the last step.
    system_base: i64,
    /// A step that the peers have not been told.
    stepped: bool,
    /// The same for a step of cluster time.
    moved: bool,
    /// The latest time returned; corrections within the precision do not take it back.
    latest_ms: u64,
    /// While unsynchronized: how far this node is ahead of the time that a majority has reached.
    ahead_ms: Option<i64>,
    round: Round,
    next_round: Mono,
    delay_until: Option<Mono>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The system clock is cluster time, as on a single node.
    Local,
    /// No clock has been read yet.
    New,
    /// Runs from the system time at startup, which may be wrong.
    Unsynchronized,
    Confirmed,
    /// The system clock has stepped. It may be right: all clocks were set, or the machine was
    /// suspended. Or a peer's cluster time has stepped.
    Holdover,
}

#[derive(Debug, Default)]
struct Round {
    number: u64,
    started: Mono,
    awaited: BTreeSet<NodeId>,
    /// Absent once the round has concluded. Late samples still count.
    timeout: Option<Mono>,
    samples: BTreeMap<NodeId, Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    system: Interval,
    cluster: Option<Interval>,
}

/// Bounds on a base.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Interval {
    low: i64,
    high: i64,
}

impl ClusterClock {
    pub(crate) fn new(options: &Options, nodes: &[NodeId]) -> ClusterClock {
        let interval = options.clock_sync_interval;
        let local = nodes == [options.me]
            || interval.is_zero()
            || mutated!(options, Mutation::FollowOwnClock);
        ClusterClock {
            state: if local { State::Local } else { State::New },
            nodes: nodes.to_vec(),
            votes: nodes.contains(&options.me),
            interval,
            base: 0,
            system: Now::default(),
            system_base: 0,
            stepped: false,
            moved: false,
            latest_ms: 0,
            ahead_ms: None,
            round: Round::default(),
            next_round: Mono(0),
            delay_until: None,
        }
    }

    pub(crate) fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    /// Changes the nodes whose clocks count, and keeps the time.
    pub(crate) fn set_nodes(&mut self, options: &Options, nodes: &[NodeId]) {
        if self.nodes == nodes {
            return;
        }
        let new = ClusterClock::new(options, nodes);
        if new.state == State::Local {
            self.confirm();
            (self.state, self.base) = (State::Local, 0);
        } else if self.state == State::Local {
            let base = base_of(self.system.wall_ms, self.system.mono);
            (self.state, self.base, self.system_base) = (State::Confirmed, base, base);
        }
        (self.nodes, self.votes, self.next_round) = (new.nodes, new.votes, self.system.mono);
        self.round = Round { number: self.round.number, ..Round::default() };
    }

    /// Takes a reading of the machine's clocks and returns it in cluster time.
    #[inline]
    pub(crate) fn advance(&mut self, system: Now, options: &Options) -> Now {
        if system != self.system {
            self.system = system;
            self.detect_step(options);
            self.update_latest();
        }
        self.now()
    }

    pub(crate) const fn now(&self) -> Now {
        Now { mono: self.system.mono, wall_ms: self.latest_ms }
    }

    pub(crate) const fn system_now(&self) -> Now {
        self.system
    }

    pub(crate) const fn system_ms(&self) -> u64 {
        self.system.wall_ms
    }

    pub(crate) const fn base(&self) -> TimeBase {
        TimeBase(self.base)
    }

    pub(crate) const fn is_confirmed(&self) -> bool {
        matches!(self.state, State::Local | State::Confirmed)
    }

    /// Whether the time has been confirmed at least once.
    pub(crate) const fn is_synchronized(&self) -> bool {
        !matches!(self.state, State::New | State::Unsynchronized)
    }

    /// Whether this node is unsynchronized and its peers would refuse its timestamps.
    pub(crate) const fn is_ahead(&self) -> bool {
        matches!(self.ahead_ms, Some(ms) if ms > STEP_MS)
    }

    /// Whether the system clock is known to be wrong.
    pub(crate) const fn is_skewed(&self) -> bool {
        let off = self.latest_ms.abs_diff(self.system.wall_ms) > STEP_MS.unsigned_abs();
        self.is_ahead() || (off && self.is_confirmed())
    }

    /// How far the majority is ahead of the system clock, if that is known.
    pub(crate) fn offset_ms(&self) -> Option<i64> {
        let ahead_ms = if self.is_synchronized() { 0 } else { self.ahead_ms? };
        Some(self.latest_ms.checked_signed_diff(self.system.wall_ms)? - ahead_ms)
    }

    /// Whether requests should wait for a confirmation.
    pub(crate) const fn delays_requests(&self) -> bool {
        self.delay_until.is_some()
    }

    pub(crate) fn next_deadline(&self) -> Option<Mono> {
        let timers = self.round.timeout.into_iter().chain(self.delay_until);
        (self.state != State::Local).then(|| timers.fold(self.next_round, Mono::min))
    }

    /// Runs the timers and returns whether a round is due.
    pub(crate) fn tick(&mut self) -> bool {
        let now = self.system.mono;
        self.delay_until.take_if(|until| *until <= now);
        if self.round.timeout.take_if(|timeout| *timeout <= now).is_some() {
            self.evaluate();
        }
        self.state != State::Local && self.next_round <= now
    }

    /// Starts a round and returns its probe.
    pub(crate) fn start_round(
        &mut self,
        peers: &[NodeId],
        hlc: Hlc,
        options: &Options,
    ) -> ClockMessage {
        let round = &mut self.round;
        let now = self.system.mono;
        round.number += 1;
        round.started = now;
        round.awaited = peers.iter().copied().collect();
        round.timeout = Some(now + ROUND_TIMEOUT);
        if !mutated!(options, Mutation::KeepClockReadings) {
            round.samples.clear();
        }
        // Aligned with the heartbeats, so that an idle node wakes no more often.
        self.next_round = (now + self.interval / 2).next_multiple(self.interval);
        let stepped = std::mem::take(&mut self.stepped);
        let moved = std::mem::take(&mut self.moved);
        ClockMessage::Probe { round: round.number, stepped, moved, hlc }
    }

    /// This node's answer to a probe.
    pub(crate) const fn reading(&self) -> Reading {
        let cluster_ms = match self.state {
            State::Confirmed => Some(self.base().time_ms(self.system.mono)),
            _ => None,
        };
        Reading { system_ms: self.system.wall_ms, cluster_ms }
    }

    /// Takes a peer's answer, and returns its round-trip time unless its round is over.
    pub(crate) fn on_reading(
        &mut self,
        from: NodeId,
        number: u64,
        reading: Reading,
    ) -> Option<Duration> {
        let round = &mut self.round;
        let now = self.system.mono;
        if number != round.number || !round.awaited.remove(&from) {
            return None;
        }
        let sent = round.started;
        let interval = |time_ms| Interval::of(time_ms, sent, now);
        let system = interval(reading.system_ms);
        let cluster = reading.cluster_ms.map(interval);
        round.samples.insert(from, Sample { system, cluster });
        round.timeout.take_if(|_| round.awaited.is_empty());
        self.evaluate();
        Some(now.since(sent))
    }

    pub(crate) fn on_peer_up(&mut self) {
        self.next_round = self.system.mono;
        if !self.is_confirmed() {
            self.delay_until.get_or_insert(self.system.mono + MAX_DELAY);
        }
    }

    pub(crate) fn on_peer_step(&mut self, peer: NodeId) {
        self.round.samples.remove(&peer);
        self.resample();
    }

    /// Withdraws the confirmation until a new round has concluded.
    pub(crate) fn hold_over(&mut self) {
        if self.state == State::Confirmed {
            let now = self.system.mono;
            (self.state, self.delay_until) = (State::Holdover, Some(now + MAX_DELAY));
            // Samples from before the step say nothing about it.
            self.round.awaited.clear();
            (self.round.timeout, self.next_round) = (None, now);
        }
    }

    /// Schedules a round as soon as the current one has had its time.
    fn resample(&mut self) {
        self.next_round = self.next_round.min(self.round.timeout.unwrap_or(self.system.mono));
    }

    fn detect_step(&mut self, options: &Options) {
        let now = self.system.mono;
        let base = base_of(self.system.wall_ms, self.system.mono);
        match self.state {
            State::Local => return,
            State::New if mutated!(options, Mutation::TrustClockAtStart) => {
                (self.state, self.base) = (State::Confirmed, base);
            }
            State::New => {
                (self.state, self.base) = (State::Unsynchronized, base);
                self.delay_until = Some(now + MAX_DELAY);
            }
            _ if (base - self.system_base).abs() <= STEP_MS => return,
            State::Confirmed => {
                self.stepped = true;
                self.hold_over();
            }
            State::Holdover | State::Unsynchronized => {
                if self.state == State::Holdover && (base - self.base).abs() <= STEP_MS {
                    self.confirm();
                }
                self.stepped = true;
                self.resample();
            }
        }
        self.system_base = base;
    }

    /// Adjusts the base to the samples of this round.
    fn evaluate(&mut self) {
        if self.system.mono.since(self.round.started) > MAX_ROUND_TRIP {
            return self.resample();
        }
        let bounds = self.median_bounds();
        let agreed = bounds.is_some_and(|(first, last)| last.low - first.high <= AGREEMENT_MS);
        if !agreed && self.round.timeout.is_some() {
            return;
        }
        let before = self.base;
        let synchronized = self.is_synchronized();
        // Where system clocks do not decide, a peer passes on what a majority confirmed earlier. The
        // latest is the best, since a suspended machine falls behind.
        let peer = self.round.samples.values().filter_map(|sample| sample.cluster).max();
        match (peer, bounds) {
            (Some(peer), _) if !synchronized || !self.votes => {
                self.base = self.base.clamp(peer.low, peer.high);
            }
            // A confirmed node follows no single peer, whose monotonic clock may run fast.
            (Some(peer), _) if !agreed && !self.is_confirmed() => {
                self.base = self.base.max(peer.low);
            }
            (None, Some((first, _))) if !synchronized => {
                let own = base_of(self.system.wall_ms, self.system.mono);
                self.base = if agreed { own.min(first.high + STEP_MS) } else { own };
            }
            _ => {}
        }
        if let Some((first, last)) = bounds {
            self.base = self.base.max(first.low).min(last.high);
        }
        if agreed || peer.is_some() || (synchronized && bounds.is_some()) {
            self.confirm();
        } else if let Some((first, _)) = bounds {
            self.ahead_ms = Some((self.base - first.high).max(0));
        }
        // Another round narrows the error of a large correction, or finds a peer confirmed by then.
        let undecided = self.delays_requests() && self.round.awaited.is_empty();
        let moved = (self.base - before).abs() > STEP_MS && self.is_confirmed();
        if moved && synchronized {
            // The probes precede the delayed requests, so no peer grants their TTLs by the old time.
            (self.moved, self.next_round) = (true, self.system.mono);
        } else if moved || undecided {
            self.next_round = self.next_round.min(self.system.mono + ROUND_TIMEOUT);
        }
        self.update_latest();
    }

    /// The earliest and the latest clock that can be the median, whatever the missing samples are.
    /// Nothing without samples of a majority.
    fn median_bounds(&self) -> Option<(Interval, Interval)> {
        let Now { mono, wall_ms } = self.system;
        let own = self.votes.then(|| Interval::of(wall_ms, mono, mono));
        let all = self.round.samples.values().map(|sample| sample.system).chain(own);
        let (mut lows, mut highs): (Vec<_>, Vec<_>) = all.map(|one| (one.low, one.high)).unzip();
        lows.sort_unstable();
        highs.sort_unstable();
        let nth = |n: usize| Some(Interval { low: *lows.get(n)?, high: *highs.get(n)? });
        let majority = self.nodes.len() / 2 + 1;
        Some((nth(lows.len().checked_sub(majority)?)?, nth(majority - 1)?))
    }

    const fn confirm(&mut self) {
        (self.state, self.ahead_ms, self.delay_until) = (State::Confirmed, None, None);
    }

    const fn update_latest(&mut self) {
        let time_ms = self.base().convert(self.system).wall_ms;
        if time_ms > self.latest_ms || self.latest_ms - time_ms > 2 * PRECISION_MS {
            self.latest_ms = time_ms;
        }
    }
}

impl Interval {
    /// A clock that showed `time_ms`, rounded down, at some moment between `sent` and `received`.
    fn of(time_ms: u64, sent: Mono, received: Mono) -> Interval {
        Interval { low: base_of(time_ms, received) - 1, high: base_of(time_ms, sent) + 1 }
    }
}

/// Capped, so that sums and differences of bases cannot overflow.
fn base_of(time_ms: u64, at: Mono) -> i64 {
    time_ms.min(1 << 60).cast_signed() - (at.0 / 1000).cast_signed()
}
