//! Flap damping: after an outage, a member must be stable for a hold-down time before it is given
//! leadership. Each further outage doubles that time.
//!
//! The other members keep the history, because a node in a restart loop forgets its own.

use std::time::Duration;

use kvorum_core::Mono;

/// The hold-down time after the first outage.
const HOLD_DOWN: Duration = Duration::from_secs(10);
const MAX_DOUBLINGS: u32 = 5;
/// Outages are forgotten after this long without one.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// The recent outages of one member.
#[derive(Debug, Default)]
pub(super) struct Stability {
    /// The start of its current uptime; `None` during an outage and before the first contact.
    up_since: Option<Mono>,
    outages: u32,
    /// It has used its one graceful restart, which does not count as an outage.
    restarted: bool,
    /// Ticks without a message while messages were expected.
    silent_ticks: usize,
}

impl Stability {
    pub(super) const fn heard(&mut self) {
        self.silent_ticks = 0;
    }

    /// Notes a tick in which the member is connected. Silence for `timeout_ticks` is an outage.
    pub(super) fn tick(&mut self, expected: bool, timeout_ticks: usize, now: Mono) {
        self.silent_ticks += usize::from(expected);
        if self.silent_ticks >= timeout_ticks {
            self.failed(false);
        } else if now.since(*self.up_since.get_or_insert(now)) >= FORGET_AFTER {
            (self.outages, self.restarted) = (0, false);
        }
    }

    /// Begins an outage, unless one is in progress.
    pub(super) const fn failed(&mut self, graceful: bool) {
        if self.up_since.take().is_none() {
            return;
        }
        if graceful && !self.restarted {
            self.restarted = true;
        } else {
            self.outages = self.outages.saturating_add(1);
        }
    }

    pub(super) fn is_stable(&self, now: Mono) -> bool {
        let hold_down = match self.outages.checked_sub(1) {
            Some(doublings) => HOLD_DOWN * (1 << doublings.min(MAX_DOUBLINGS)),
            None => Duration::ZERO,
        };
        self.up_since.is_some_and(|since| now.since(since) >= hold_down)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hold_down_doubles_to_cap_then_resets() {
        let mut member = Stability::default();
        let mut now = Mono(0);
        let mut outage = |uptime, graceful| {
            now = now + uptime;
            member.tick(false, 1, now);
            member.failed(graceful);
            member.tick(false, 1, now);
            (0..1000).find(|s| member.is_stable(now + Duration::from_secs(*s))).unwrap()
        };
        let restarts = [true; 8].map(|graceful| outage(Duration::ZERO, graceful));
        assert_eq!(restarts, [0, 10, 20, 40, 80, 160, 320, 320]);
        assert_eq!(outage(FORGET_AFTER, false), 10);
    }
}
