//! The hybrid logical clock that stamps versions.

use crate::limits::MAX_SKEW_MS;
use crate::{Hlc, Version, Writer};

/// The first counter of the readings that follow the wall clock while the hybrid clock is ahead. An
/// ordinary millisecond does not count so far, so they repeat none of its readings.
const BEHIND_COUNTER: u64 = 1 << 15;

/// A node's hybrid logical clock (HLC): monotonic and ahead of every timestamp it has observed.
#[derive(Clone, Debug)]
pub struct HybridClock {
    last: Hlc,
    /// The last reading of [`HybridClock::tick_above`] that was below `last`.
    behind: Hlc,
    writer: Writer,
}

impl HybridClock {
    /// A clock for `writer` that has already seen `highest` (restored from the log).
    #[must_use]
    pub const fn new(writer: Writer, highest: Hlc) -> HybridClock {
        HybridClock { last: highest, behind: Hlc(0), writer }
    }

    /// Stamps a new version, larger than everything stamped or observed before.
    pub fn tick(&mut self, wall_ms: u64) -> Version {
        self.last = self.last.next().max(Hlc::from_wall_ms(wall_ms));
        Version { hlc: self.last, writer: self.writer }
    }

    /// Stamps a new version that need only be larger than `floor`.
    ///
    /// One version from a wrong clock takes this clock far ahead for good. If all later ones followed
    /// it, no tombstone could be collected until time had caught up. So they follow the wall clock.
    pub fn tick_above(&mut self, floor: Hlc, wall_ms: u64) -> Version {
        let now = Hlc(Hlc::from_wall_ms(wall_ms).0 + BEHIND_COUNTER);
        let hlc = now.max(self.behind.next()).max(floor.next());
        if !self.is_ahead(wall_ms) || hlc.wall_ms() > wall_ms.saturating_add(MAX_SKEW_MS) {
            return self.tick(wall_ms);
        }
        self.behind = hlc;
        Version { hlc, writer: self.writer }
    }

    /// Whether it is further ahead of the wall clock than the skew of correct clocks explains.
    #[must_use]
    pub const fn is_ahead(&self, wall_ms: u64) -> bool {
        self.last.wall_ms() > wall_ms.saturating_add(2 * MAX_SKEW_MS)
    }

    /// Who stamps with this clock; new at every start of the node.
    #[must_use]
    pub const fn writer(&self) -> Writer {
        self.writer
    }

    /// Notes a reading seen in a peer's record.
    pub fn observe(&mut self, seen: Hlc) {
        self.last = self.last.max(seen);
    }

    /// The newest reading stamped or observed.
    #[must_use]
    pub const fn latest(&self) -> Hlc {
        self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    #[test]
    fn a_reading_from_the_future_affects_only_the_versions_that_must_exceed_it() {
        let now_ms = 1_700_000_000_000;
        let future = Hlc::from_wall_ms(now_ms + 86_400_000);
        let mut clock = HybridClock::new(Writer::default(), future);
        let first = clock.tick_above(Hlc::default(), now_ms);
        let second = clock.tick_above(Hlc::default(), now_ms);
        assert!(first < second && second.hlc.wall_ms() == now_ms);
        assert!(clock.tick_above(future, now_ms).hlc > future);
        assert_eq!(clock.tick_above(second.hlc, now_ms + 1).hlc.wall_ms(), now_ms + 1);
    }

    #[test]
    fn it_never_goes_back_when_the_wall_clock_does() {
        let writer = Writer::new(NodeId::new(3).unwrap(), 1);
        let mut clock = HybridClock::new(writer, Hlc::default());
        let first = clock.tick(1_700_000_000_000);
        let second = clock.tick(1_600_000_000_000);
        assert!(second > first);
        clock.observe(Hlc::from_wall_ms(1_800_000_000_000));
        assert!(clock.tick(1_700_000_000_000).hlc > Hlc::from_wall_ms(1_800_000_000_000));
    }
}
