//! Tick scheduling.
//!
//! An idle replica wakes only for heartbeats and then runs the elapsed ticks at once, which saves
//! wake-ups without delaying failure detection. Heartbeats are aligned across nodes as far as their
//! clocks agree, so one turn sends a node's own and receives those of its peers.
//!
//! **Invariant:** a replica with any reason to tick sooner is not idle. This is re-evaluated after
//! every turn in which it was active.

use kvorum_core::Mono;

use crate::raft::consensus::HEARTBEAT_TICKS;
use crate::raft::options::Limits;

/// The tick schedule of one replica.
#[derive(Debug, Default)]
pub(crate) struct Ticker {
    ticks: u64,
    next_tick: Mono,
    heartbeat: Mono,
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

    /// Returns the number of ticks due and schedules the next. The number is capped, or all
    /// replicas of a process that was suspended would campaign.
    pub(crate) fn take_ticks(&mut self, limits: &Limits, now: Mono) -> u32 {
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
