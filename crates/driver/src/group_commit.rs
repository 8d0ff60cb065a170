//! Decides when the log is synced: one sync at a time, shared by as much input as possible.

use std::time::Duration;

use kvorum_core::Lsn;

/// How many consecutive turns may defer their sync because more input has arrived.
const MAX_DEFERRALS: u32 = 2;

/// A moving average of how long syncs take, which a single stall barely moves.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyncTime(Duration);

impl SyncTime {
    /// A sync has this share in the average.
    const WEIGHT: u32 = 16;
    /// A sync counts as at most this much longer than twice the average.
    const OUTLIER: Duration = Duration::from_millis(2);

    /// Adds a sync.
    pub fn record(&mut self, took: Duration) {
        let sample = took.min(2 * self.0 + SyncTime::OUTLIER);
        self.0 = (self.0 * (SyncTime::WEIGHT - 1) + sample) / SyncTime::WEIGHT;
    }

    /// The average.
    #[must_use]
    pub const fn average(self) -> Duration {
        self.0
    }
}

/// The schedule of a log's syncs.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    /// A sync is in flight.
    pub(crate) syncing: bool,
    deferrals: u32,
    durable_at_last_tick: Lsn,
}

impl GroupCommit {
    pub(crate) const fn new(durable: Lsn) -> GroupCommit {
        GroupCommit { syncing: false, deferrals: 0, durable_at_last_tick: durable }
    }

    /// Whether to sync in this turn. Input that has already arrived is likely to need a sync too,
    /// so it is given the chance to share this one.
    pub(crate) const fn should_sync(&mut self, more_input: bool) -> bool {
        if self.syncing {
            return false;
        }
        let defer = more_input && self.deferrals < MAX_DEFERRALS;
        self.deferrals = if defer { self.deferrals + 1 } else { 0 };
        !defer
    }

    /// Whether no sync has made progress since the last call, and none is in flight.
    pub(crate) fn idle_since_last_tick(&mut self, durable: Lsn) -> bool {
        std::mem::replace(&mut self.durable_at_last_tick, durable) == durable && !self.syncing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_input_defers_a_sync_twice() {
        let mut commit = GroupCommit::new(Lsn(0));
        let synced = [true, true, true, true, false].map(|more| commit.should_sync(more));
        assert_eq!(synced, [false, false, true, false, true]);
    }
}
