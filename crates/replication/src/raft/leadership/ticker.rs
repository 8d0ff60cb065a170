//! Tick scheduling.
//!
//! An idle replica wakes only for heartbeats and then runs the elapsed ticks at once, which saves
//! wake-ups without delaying failure detection. Heartbeats are aligned across nodes as far as their
//! clocks agree, so one turn sends a node's own and receives those of its peers.
//!
//! A replica that wakes up late is on a busy machine, where heartbeats are sent and read late too.
//! It slows its election timer for a while instead of blaming its peers.
//!
//! **Invariant:** a replica with any reason to tick sooner is not idle. This is re-evaluated after
//! every turn in which it was active.

use kvorum_core::Mono;

use crate::raft::consensus::HEARTBEAT_TICKS;
use crate::raft::options::Limits;

/// A late wake-up slows the election timer by this factor, for [`BUSY_TICKS`] ticks.
const BUSY_SLOWDOWN: u64 = 3;
const BUSY_TICKS: u64 = 50;

/// The tick schedule of one replica.
#[derive(Debug, Default)]
pub(crate) struct Ticker {
    ticks: u64,
    next_tick: Mono,
    heartbeat: Mono,
    /// The first tick at which the election timer runs at full speed again.
    busy_until: u64,
}

impl Ticker {
    pub(crate) fn new(limits: &Limits, now: Mono) -> Ticker {
        let mut ticker = Ticker::default();
        ticker.schedule(limits, now);
        ticker
    }

    /// The next wake-up. An idle replica sleeps until the next heartbeat.
    pub(crate) const fn deadline(&self, idle: bool) -> Mono {
        if idle { self.heartbeat } else { self.next_tick }
    }

    pub(crate) fn is_due(&self, now: Mono) -> bool {
        self.next_tick <= now
    }

    pub(crate) fn is_heartbeat_due(&self, now: Mono) -> bool {
        self.heartbeat <= now
    }

    /// Counts a tick and returns its number.
    pub(crate) const fn advance(&mut self) -> u64 {
        self.ticks += 1;
        self.ticks
    }

    /// Whether the current tick advances the election timer.
    pub(crate) const fn counts_for_election(&self) -> bool {
        self.ticks >= self.busy_until || self.ticks.is_multiple_of(BUSY_SLOWDOWN)
    }

    /// Returns the number of ticks due and schedules the next. The number is capped, or all
    /// replicas of a process that was suspended would campaign.
    pub(crate) fn take_ticks(&mut self, limits: &Limits, idle: bool, now: Mono) -> u32 {
        if now.since(self.deadline(idle)) >= limits.tick {
            self.busy_until = self.ticks + BUSY_TICKS;
        }
        let late = now.since(self.next_tick).as_micros() / limits.tick.as_micros().max(1);
        self.schedule(limits, now);
        u32::try_from(late).unwrap_or(u32::MAX).saturating_add(1).min(HEARTBEAT_TICKS)
    }

    /// Aligns the ticks of all groups of a node, so that their heartbeats share frames.
    fn schedule(&mut self, limits: &Limits, now: Mono) {
        self.next_tick = now.next_multiple(limits.tick);
        self.heartbeat = now.next_multiple(limits.tick * HEARTBEAT_TICKS);
    }
}
