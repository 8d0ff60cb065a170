//! A replica at rest looks at the time only when heartbeats are due, and takes the ticks since then at
//! once: nodes without requests wake up as seldom as they can without noticing a lost leader later.
//!
//! All nodes have their heartbeats at the same moments, as far as their clocks agree, so one turn of a node
//! sends its own and takes those of the others.
//!
//! **Invariant:** whatever has a reason to look at the time sooner ends the rest. That is asked anew at the
//! end of every turn in which the replica has done something.

use kvorum_core::Mono;

use super::consensus::HEARTBEAT_TICKS;
use super::options::Limits;
use super::running::Running;

impl Running {
    /// When the next tick is to be taken: with those that follow it up to the next heartbeats, if nothing
    /// is in flight.
    pub(super) fn tick_due(&self) -> Mono {
        if self.rests() { self.heartbeat } else { self.next_tick }
    }

    /// Nothing here waits for time to pass, and the leader is well.
    fn rests(&self) -> bool {
        let (last, committed) = self.consensus.front();
        self.is_member
            && self.consensus.has_heard()
            && last == committed
            && self.todo.is_empty()
            && self.applying.is_done()
            && self.untold.is_empty()
            && self.behind.is_empty()
            && !self.copies()
            && !(self.reluctance.node && self.consensus.leads())
            && !self.lease.is_wanted()
            && !self.sweep.is_busy()
            && self.proposals.is_empty()
            && self.reads.is_empty()
    }

    /// Takes the ticks that have become due, and says how many: one, or those of a rest. The time that a
    /// process was stopped does not count, or its replicas would all want to lead.
    pub(super) fn take_ticks(&mut self, limits: &Limits, now: Mono) -> u32 {
        let late = now.since(self.next_tick).as_micros() / limits.tick.as_micros().max(1);
        self.schedule(limits, now);
        u32::try_from(late).unwrap_or(u32::MAX).saturating_add(1).min(HEARTBEAT_TICKS)
    }

    /// All groups of a node look at the time together, so that their heartbeats share frames.
    pub(super) fn schedule(&mut self, limits: &Limits, now: Mono) {
        self.next_tick = now.next_multiple(limits.tick);
        self.heartbeat = now.next_multiple(limits.tick * HEARTBEAT_TICKS);
    }
}
