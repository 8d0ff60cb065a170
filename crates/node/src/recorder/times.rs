//! Cumulative time in turns and syncs. Their share of a request's latency is the difference of two
//! readings.

use std::time::Duration;

use kvorum_core::Mono;

/// Time spent since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Spent {
    /// By turns, without their syncs.
    pub(super) turns: Duration,
    /// By writing and syncing the log.
    pub(super) syncs: Duration,
}

/// Accumulates the time spent in turns and syncs.
#[derive(Debug, Default)]
pub(crate) struct Times {
    ended: Spent,
    /// Since when a turn runs.
    turn: Option<Mono>,
    /// Since when a thread syncs.
    sync: Option<Mono>,
}

impl Times {
    pub(crate) const fn turn_begun(&mut self, now: Mono) {
        self.turn = Some(now);
    }

    pub(crate) fn turn_ended(&mut self, took: Duration) {
        self.turn = None;
        self.ended.turns += took;
    }

    /// A sync has begun that ends later.
    pub(crate) const fn sync_begun(&mut self, now: Mono) {
        self.sync = Some(now);
    }

    pub(crate) fn synced(&mut self, took: Duration) {
        self.sync = None;
        self.ended.syncs += took;
    }

    /// The time spent until now, including a turn or sync in progress.
    pub(super) fn spent(&self, now: Mono) -> Spent {
        let open = |since: Option<Mono>| since.map_or(Duration::ZERO, |since| now.since(since));
        Spent {
            turns: self.ended.turns + open(self.turn),
            syncs: self.ended.syncs + open(self.sync),
        }
    }
}

impl Spent {
    /// The time spent since an earlier reading.
    pub(super) const fn since(self, earlier: Spent) -> Spent {
        Spent {
            turns: self.turns.saturating_sub(earlier.turns),
            syncs: self.syncs.saturating_sub(earlier.syncs),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_and_syncs_count_only_request_overlap() {
        let ms = Duration::from_millis;
        let at = |ms: u64| Mono(ms * 1000);
        let mut times = Times::default();
        times.sync_begun(at(0));
        times.turn_begun(at(10));
        let taken = times.spent(at(10));
        times.turn_ended(ms(3));
        times.synced(ms(15));
        times.turn_begun(at(20));
        let spent = times.spent(at(22)).since(taken);
        assert_eq!(spent, Spent { turns: ms(5), syncs: ms(5) });
    }
}
