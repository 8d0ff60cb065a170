//! The share of the node's time for what the front end computes itself: matching channel patterns
//! and compiling scripts, and running them in a database without a keyspace. Beyond it, such commands
//! wait, so that heartbeats leave in time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_core::Mono;
use kvorum_node::NodeView;

/// How far the work may run ahead of its share, which is half of the time.
const BURST: Duration = Duration::from_millis(100);
/// The longest pause, in case the process was suspended during the work.
const MAX_DEBT: Duration = Duration::from_millis(500);

/// A token bucket, as the time at which it is full again.
#[derive(Default)]
pub(crate) struct TimeBudget(AtomicU64);

impl TimeBudget {
    /// Runs some work and charges its duration.
    pub(crate) fn charge<T>(&self, node: &dyn NodeView, work: impl FnOnce() -> T) -> T {
        let start = node.stopwatch();
        let result = work();
        self.add(start, node.stopwatch());
        result
    }

    /// How long further work must wait.
    pub(crate) fn pause(&self, now: Mono) -> Option<Duration> {
        Some(self.full_at().since(now).saturating_sub(BURST)).filter(|pause| !pause.is_zero())
    }

    /// Charges the time between two readings of the clock.
    pub(crate) fn add(&self, start: Mono, end: Mono) {
        let charged =
            |full_at| Some((Mono(full_at).max(start) + 2 * end.since(start)).min(end + MAX_DEBT).0);
        // The function never refuses.
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, charged);
    }

    fn full_at(&self) -> Mono {
        Mono(self.0.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceeding_burst_causes_bounded_pause() {
        let budget = TimeBudget::default();
        let at = |ms| Mono(0) + Duration::from_millis(ms);
        let pause_ms = |ms| budget.pause(at(ms)).map(|pause| pause.as_millis());
        budget.add(at(0), at(90));
        assert_eq!(pause_ms(90), None);
        budget.add(at(90), at(190));
        assert_eq!([190, 280].map(pause_ms), [Some(90), None]);
        budget.add(at(1000), at(60_000));
        assert_eq!(pause_ms(60_000), Some(400));
    }
}
