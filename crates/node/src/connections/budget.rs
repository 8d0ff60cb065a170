//! The node-wide budget for the buffers of client connections.
//!
//! Many clients send a whole pipeline before they read a reply. If the node stopped reading too,
//! both would wait for ever, so it buffers. Over budget it stops reading from clients with unread
//! replies. That slows down a client that does read; one that does not is deadlocked, and has the
//! rest of its pipeline refused after a timeout.
//!
//! The timeouts count from a client's last transfer, not from when the budget ran out. Otherwise an
//! idle client would keep its buffers, because refusing an active one frees the budget first.

use std::cell::Cell;
use std::time::Duration;

use kvorum_core::Mono;

use crate::client_buffers::BufferShare;

/// How often a throttled connection checks the budget again.
pub(super) const RECHECK: Duration = Duration::from_millis(100);
/// How often any other connection with unread replies checks it.
pub(super) const IDLE_RECHECK: Duration = Duration::from_secs(1);
/// A throttled client that reads nothing for this long has its unexecuted input discarded.
const OVERFLOW_TIMEOUT: Duration = Duration::from_secs(10);
/// If the node is still over budget after this long, the client is disconnected.
pub(super) const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Above the [overdraft limit](BufferShare::overdraft_limit) reading is paced, and a client with more than
/// [`UNIT`] is disconnected when it has stalled for this long.
const OVERDRAFT_TIMEOUT: Duration = Duration::from_millis(300);

/// Threads tell each other their bytes in this unit, so that a small reply changes no shared counter.
const UNIT: usize = 64 << 10;

/// The bytes that all connections buffer together, as one thread sees them.
pub(crate) struct Budget {
    pub(super) limit: usize,
    /// The bytes of this thread.
    used: Cell<usize>,
    /// The whole units among them.
    published: BufferShare,
}

/// One connection's share of the [`Budget`].
#[derive(Default)]
pub(super) struct Share {
    bytes: usize,
    /// Since when it has had unread replies and transferred nothing.
    stalled_since: Option<Mono>,
    /// Its input is discarded from now on.
    pub(super) overflowed: bool,
}

/// The action to take on a stalled connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    DiscardInput,
    Disconnect,
}

impl Budget {
    pub(crate) const fn new(published: BufferShare) -> Budget {
        Budget { limit: published.limit(), used: Cell::new(0), published }
    }

    pub(super) fn is_full(&self) -> bool {
        self.published.total() + self.used.get() % UNIT > self.limit
    }

    /// Whether the buffers are so far beyond the limit that the node is in danger.
    pub(super) fn is_overdrawn(&self) -> bool {
        self.published.total() > self.published.overdraft_limit()
    }

    /// Whether the node cannot afford to wait for a throttled client any longer.
    pub(super) fn must_reclaim(&self, share: &mut Share, now: Mono) -> bool {
        self.is_overdrawn() && share.bytes > UNIT && share.stall(now) >= OVERDRAFT_TIMEOUT
    }

    /// Whether a client with unread replies must go at once. Only writes take the buffers this far, because
    /// their replies cannot be refused.
    pub(super) fn is_exhausted_by(&self, share: &Share) -> bool {
        share.bytes > UNIT && self.published.total() > self.published.overdraft_limit() / 4 * 5
    }

    /// Records how many bytes a connection buffers now.
    pub(super) fn update(&self, share: &mut Share, bytes: usize) {
        let before = self.used.replace(self.used.get() - share.bytes + bytes) / UNIT;
        let after = self.used.get() / UNIT;
        if after != before {
            self.published.resize(after * UNIT);
        }
        share.bytes = bytes;
    }
}

impl Share {
    /// The client has read something, or has nothing left to read.
    pub(super) const fn progressed(&mut self) {
        self.stalled_since = None;
    }

    /// The client has sent something. That is no progress once its pipeline has been refused.
    pub(super) const fn received(&mut self) {
        if !self.overflowed {
            self.progressed();
        }
    }

    /// The client has unread replies. Returns for how long it has transferred nothing.
    pub(super) fn stall(&mut self, now: Mono) -> Duration {
        now.since(*self.stalled_since.get_or_insert(now))
    }

    /// The connection is still throttled. Only a client that is still `sending` is deadlocked.
    pub(super) fn stalled(&mut self, now: Mono, sending: bool) -> Option<Eviction> {
        let stalled = self.stall(now);
        if self.overflowed {
            let is_due = OVERFLOW_TIMEOUT + stalled >= DISCONNECT_TIMEOUT;
            return is_due.then_some(Eviction::Disconnect);
        }
        if !sending {
            return (stalled >= DISCONNECT_TIMEOUT).then_some(Eviction::Disconnect);
        }
        self.overflowed = stalled >= OVERFLOW_TIMEOUT;
        if self.overflowed {
            // However long it was stalled, it gets the rest of the timeout to read its error.
            self.stalled_since = Some(now);
        }
        self.overflowed.then_some(Eviction::DiscardInput)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_share_the_limit() {
        let one = Budget::new(BufferShare::new(3 * UNIT));
        let other = Budget::new(one.published.sibling());
        let mut share = Share::default();
        one.update(&mut share, 2 * UNIT);
        other.update(&mut Share::default(), 2 * UNIT);
        assert!(one.is_full() && other.is_full());
        one.update(&mut share, 0);
        assert!(!one.is_full() && !other.is_full());
    }

    #[test]
    fn connections_share_one_limit() {
        let budget = Budget::new(BufferShare::new(100));
        let mut a = Share::default();
        let mut b = Share::default();
        budget.update(&mut a, 60);
        budget.update(&mut a, 70);
        assert!(!budget.is_full());
        budget.update(&mut b, 40);
        assert!(budget.is_full());
        budget.update(&mut a, 0);
        assert!(!budget.is_full());
    }

    #[test]
    fn only_a_client_that_stops_reading_is_evicted() {
        let mut share = Share::default();
        let at = |s| Mono(0) + Duration::from_secs(s);
        for second in 0..=60 {
            share.progressed();
            assert_eq!(share.stalled(at(second), true), None);
        }
        assert_eq!(share.stalled(at(70), false), None);
        assert_eq!(share.stalled(at(70), true), Some(Eviction::DiscardInput));
        assert_eq!(share.stalled(at(71), true), None);
        assert_eq!(share.stalled(at(90), true), Some(Eviction::Disconnect));
    }

    #[test]
    fn idle_time_before_the_budget_ran_out_counts() {
        let at = |s| Mono(0) + Duration::from_secs(s);
        let mut idle = Share::default();
        let mut sending = Share::default();
        idle.stall(at(0));
        sending.stall(at(0));
        sending.received();
        assert_eq!(idle.stalled(at(30), false), Some(Eviction::Disconnect));
        assert_eq!(sending.stalled(at(30), true), None);
    }

    #[test]
    fn refused_client_always_has_time_to_read_its_error() {
        let at = |s| Mono(0) + Duration::from_secs(s);
        let mut share = Share::default();
        share.stall(at(0));
        assert_eq!(share.stalled(at(100), true), Some(Eviction::DiscardInput));
        assert_eq!(share.stalled(at(119), true), None);
        assert_eq!(share.stalled(at(120), true), Some(Eviction::Disconnect));
    }
}
