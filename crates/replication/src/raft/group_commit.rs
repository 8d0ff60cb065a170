//! Group commit: how long queued writes wait for others to share their entry, and so its syncs.
//!
//! They wait while an entry is in flight. That alone splits clients that each await their reply
//! into two groups that take turns. So after a large entry they also wait for its clients to
//! write again, but no longer than that entry took, which is what a second entry would cost them.
//! If the clients are not back by then, later entries skip this wait, with exponential backoff.

use std::time::Duration;

use kvorum_core::Mono;

/// The fewest concurrent writes for which clients are awaited.
const MIN_WRITES: usize = 8;

/// The most entries that skip the wait after it has timed out.
const MAX_BACKOFF: u32 = 256;

/// The longest window, however slow the disk is.
const MAX_WINDOW: Duration = Duration::from_millis(50);

/// How long writes may wait. An entry is in flight for at least a sync, and for up to two if it
/// has just missed the start of one. A shorter window would end every wait early.
pub(crate) fn window(least: Duration, sync_time: Duration) -> Duration {
    least.max((2 * sync_time).min(MAX_WINDOW))
}

/// The group commit state of a leader, or of the writes that a node passes on.
#[derive(Debug, Default)]
pub struct GroupCommit {
    /// When the last entry was proposed.
    proposed: Mono,
    /// The end of the wait.
    until: Mono,
    /// With nothing in flight, the length of the queue that ends the wait.
    expected: Option<usize>,
    /// The entries that still skip the wait.
    skips: u32,
    backoff: u32,
}

impl GroupCommit {
    /// Until when `queued` writes wait, if they do.
    pub fn waits_until(&self, now: Mono, in_flight: bool, queued: usize) -> Option<Mono> {
        let waits = in_flight || self.expected.is_some_and(|expected| queued < expected);
        (waits && now < self.until).then_some(self.until)
    }

    /// An entry was proposed, from a queue of `queued` writes.
    pub fn proposed(&mut self, now: Mono, queued: usize, window: Duration) {
        if let Some(expected) = self.expected.take() {
            let timed_out = queued < expected && now >= self.until;
            self.backoff =
                if timed_out { (2 * self.backoff).clamp(1, MAX_BACKOFF) } else { self.backoff / 2 };
            self.skips = if timed_out { self.backoff } else { 0 };
        }
        (self.proposed, self.until) = (now, now + window);
    }

    /// The last entry in flight has answered so many writes, while others are queued.
    pub fn answered(&mut self, now: Mono, answered: usize, queued: usize, window: Duration) {
        if answered + queued < MIN_WRITES {
            return;
        }
        if let Some(skips) = self.skips.checked_sub(1) {
            self.skips = skips;
            return;
        }
        // Stragglers are not awaited.
        self.expected = Some(queued + answered - answered / 8);
        self.until = now + now.since(self.proposed).min(window);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_millis(3);

    /// Commits an entry of 16 writes in 1 ms, with 16 more queued, and returns the end of the wait.
    fn commit(group: &mut GroupCommit, now: Mono, queued: usize) -> Option<Mono> {
        group.proposed(now, queued, WINDOW);
        group.answered(Mono(now.0 + 1000), 16, 16, WINDOW);
        group.waits_until(Mono(now.0 + 1000), false, 16)
    }

    #[test]
    fn wait_is_bounded_by_commit_latency() {
        let mut group = GroupCommit::default();
        assert_eq!(commit(&mut group, Mono(0), 16), Some(Mono(2000)));
        assert_eq!(group.waits_until(Mono(1500), false, 29), Some(Mono(2000)));
        assert_eq!(group.waits_until(Mono(1500), false, 30), None);
        assert_eq!(group.waits_until(Mono(2000), false, 16), None);
        group.proposed(Mono(2000), 30, WINDOW);
        group.answered(Mono(52_000), 30, 0, WINDOW);
        assert_eq!(group.waits_until(Mono(52_000), false, 1), Some(Mono(55_000)), "a slow disk");
    }

    #[test]
    fn window_follows_slow_syncs() {
        let windows = [0, 1, 5, 400].map(|ms| window(WINDOW, Duration::from_millis(ms)));
        assert_eq!(windows.map(|window| window.as_millis()), [3, 3, 10, 50]);
    }

    #[test]
    fn few_clients_never_wait_on_idle_pipeline() {
        let mut group = GroupCommit::default();
        group.proposed(Mono(0), 4, WINDOW);
        assert_eq!(group.waits_until(Mono(500), true, 3), Some(Mono(3000)));
        group.answered(Mono(1000), 4, 3, WINDOW);
        assert_eq!(group.waits_until(Mono(1000), false, 3), None);
    }

    #[test]
    fn waiting_backs_off_until_clients_return() {
        let mut group = GroupCommit::default();
        let mut times = (0..).map(|entry| Mono(entry * 2000));
        let mut waits = |entries, queued| {
            let times = times.by_ref().take(entries);
            times.filter_map(|now| commit(&mut group, now, queued)).count()
        };
        assert!(waits(1000, 16) <= 12);
        assert!(waits(1000, 32) >= 1000 - MAX_BACKOFF as usize);
    }
}
