//! Detects a disk that is too slow for a Raft leader.
//!
//! Every acknowledged write of a strong keyspace waits for the leader's disk or for those of two
//! followers, and clients wait for the leader in any case. A fail-slow disk makes its node a bad
//! leader long before it makes it a bad replica. Hysteresis keeps leadership from flapping:
//! slowness must last, and recovery must last longer.

use std::time::Duration;

use kvorum_core::Mono;

/// How long the syncs are looked at together.
const PERIOD: Duration = Duration::from_secs(5);
/// In a period of trouble more than one sync in a hundred takes longer than this.
const SLOW: Duration = Duration::from_millis(500);
/// In a period of health no more than one sync in a hundred takes longer than this.
const WELL: Duration = Duration::from_millis(250);
/// A disk is slow when all periods have been of trouble for so long.
const TROUBLE: Duration = Duration::from_secs(30);
/// It is well again when all periods with syncs have been of health for so long.
const HEALTH: Duration = Duration::from_secs(60);

/// Classifies a disk by its sync latencies.
#[derive(Debug)]
pub(super) struct SlowDiskDetector {
    /// When this period began.
    began: Mono,
    syncs: u64,
    /// How many of them took longer than [`SLOW`].
    slow: u64,
    /// How many of them took longer than [`WELL`].
    not_well: u64,
    /// Since when a sync is in flight.
    in_flight: Option<Mono>,
    /// Since when there has been trouble, if there is.
    trouble: Option<Mono>,
    /// Since when there has been none, if the disk is slow.
    health: Option<Mono>,
    is_slow: bool,
}

impl SlowDiskDetector {
    /// A disk of which nothing is known is not slow.
    pub(super) const fn new(now: Mono) -> SlowDiskDetector {
        SlowDiskDetector {
            began: now,
            syncs: 0,
            slow: 0,
            not_well: 0,
            in_flight: None,
            trouble: None,
            health: None,
            is_slow: false,
        }
    }

    /// Whether the disk is slow.
    pub(super) const fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// A sync has begun that ends later.
    pub(super) const fn begun(&mut self, now: Mono) {
        self.in_flight = Some(now);
    }

    /// A sync has ended.
    pub(super) fn synced(&mut self, took: Duration) {
        self.in_flight = None;
        self.count(took);
    }

    fn count(&mut self, took: Duration) {
        self.syncs += 1;
        self.slow += u64::from(took > SLOW);
        self.not_well += u64::from(took > WELL);
    }

    /// Time has passed. Tells whether the verdict has changed.
    pub(super) fn look(&mut self, now: Mono) -> bool {
        if now.since(self.began) < PERIOD {
            return false;
        }
        if let Some(hanging) = self.in_flight.map(|began| now.since(began)).filter(|h| *h > SLOW) {
            self.count(hanging);
        }
        let trouble = self.slow * 100 > self.syncs;
        let healthy = self.not_well * 100 <= self.syncs;
        if trouble {
            self.trouble.get_or_insert(self.began);
        } else {
            self.trouble = None;
        }
        if !healthy {
            self.health = None;
        } else if self.syncs > 0 {
            self.health.get_or_insert(self.began);
        }
        let lasts = |since: Option<Mono>, span| since.is_some_and(|s| now.since(s) >= span);
        let was_slow = self.is_slow;
        self.is_slow = match was_slow {
            false => lasts(self.trouble, TROUBLE),
            true => !lasts(self.health, HEALTH),
        };
        (self.began, self.syncs, self.slow, self.not_well) = (now, 0, 0, 0);
        was_slow != self.is_slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A disk and its clock.
    struct Watched(SlowDiskDetector, Mono);

    impl Watched {
        fn new() -> Watched {
            Watched(SlowDiskDetector::new(Mono(0)), Mono(0))
        }

        /// Syncs of which one in a hundred and one more take this long, for so many seconds.
        fn live(&mut self, took_ms: u64, seconds: u64) -> bool {
            for _ in 0..seconds {
                for sync in 0..100 {
                    let took = if sync < 2 { took_ms } else { 1 };
                    self.0.synced(Duration::from_millis(took));
                }
                self.pass(1);
            }
            self.0.is_slow()
        }

        /// Nothing is synced for so many seconds.
        fn pass(&mut self, seconds: u64) {
            for _ in 0..seconds {
                self.1 = self.1 + Duration::from_secs(1);
                self.0.look(self.1);
            }
        }
    }

    #[test]
    fn disk_is_flagged_after_thirty_slow_seconds() {
        let mut disk = Watched::new();
        assert!(!disk.live(501, 29));
        assert!(disk.live(501, 1));
        let mut disk = Watched::new();
        assert!(!disk.live(499, 300));
    }

    #[test]
    fn trouble_that_is_interrupted_is_none() {
        let mut disk = Watched::new();
        for _ in 0..5 {
            assert!(!disk.live(600, 25));
            assert!(!disk.live(1, 5));
        }
        for _ in 0..5 {
            assert!(!disk.live(600, 25));
            disk.pass(5);
        }
        assert!(!disk.0.is_slow());
    }

    #[test]
    fn recovery_requires_one_healthy_minute() {
        let mut disk = Watched::new();
        assert!(disk.live(600, 30));
        assert!(disk.live(300, 300), "neither slow nor well");
        assert!(disk.live(100, 55));
        assert!(disk.live(300, 5));
        assert!(disk.live(100, 55));
        assert!(!disk.live(100, 5));
    }

    #[test]
    fn a_slow_disk_that_nobody_uses_stays_slow() {
        let mut disk = Watched::new();
        assert!(disk.live(600, 30));
        disk.pass(600);
        assert!(disk.0.is_slow());
    }

    #[test]
    fn a_sync_that_does_not_end_is_slow() {
        let mut disk = Watched::new();
        disk.0.begun(Mono(0));
        disk.pass(30);
        assert!(disk.0.is_slow());
    }
}
