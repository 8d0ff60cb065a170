//! The hybrid logical clock that stamps versions.

use crate::limits::MAX_SKEW_MS;
use crate::{Hlc, Version, Writer};

/// A node's hybrid logical clock (HLC): monotonic and ahead of every timestamp it has observed.
#[derive(Clone, Debug)]
pub struct HybridClock {
    last: Hlc,
    /// No reading up to this one may be stamped any more.
    behind: Hlc,
    /// The first and the last reading that [`HybridClock::tick`] has stamped above `behind`.
    ticked: Option<(Hlc, Hlc)>,
    writer: Writer,
}

impl HybridClock {
    /// A clock for `writer` that has already seen `highest` (restored from the log).
    #[must_use]
    pub const fn new(writer: Writer, highest: Hlc) -> HybridClock {
        HybridClock { last: highest, behind: Hlc(0), ticked: None, writer }
    }

    /// Stamps a new version, larger than everything stamped or observed before.
    pub fn tick(&mut self, wall_ms: u64) -> Version {
        self.last = self.last.next().max(Hlc::from_wall_ms(wall_ms));
        self.retire_ticks(wall_ms);
        let first = self.ticked.map_or(self.last, |(first, _)| first);
        self.ticked = Some((first, self.last));
        Version { hlc: self.last, writer: self.writer }
    }

    /// Stamps a new version that need only be larger than `floor`.
    ///
    /// One version from a wrong clock takes this clock far ahead for good. If all later ones followed
    /// it, no tombstone could be collected until time had caught up. So they follow the wall clock.
    pub fn tick_above(&mut self, floor: Hlc, wall_ms: u64) -> Version {
        self.retire_ticks(wall_ms);
        let hlc = Hlc::from_wall_ms(wall_ms).max(self.behind.next()).max(floor.next());
        let is_unused = self.ticked.is_none_or(|(first, _)| hlc < first);
        if !self.is_ahead(wall_ms)
            || !is_unused
            || hlc.wall_ms() > wall_ms.saturating_add(MAX_SKEW_MS)
        {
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

    /// Once the wall clock has reached the ticks, later readings only have to exceed them.
    fn retire_ticks(&mut self, wall_ms: u64) {
        let is_reached =
            |(_, last): &mut (Hlc, Hlc)| last.wall_ms() <= wall_ms.saturating_add(MAX_SKEW_MS);
        if let Some((_, last)) = self.ticked.take_if(is_reached) {
            self.behind = self.behind.max(last);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;

    #[test]
    fn future_timestamp_affects_only_dependent_versions() {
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
    fn timestamps_stay_unique_when_time_catches_up() {
        let now_ms = 1_700_000_000_000;
        let soon = Hlc::from_wall_ms(now_ms + 5000);
        let mut clock = HybridClock::new(Writer::default(), soon);
        let early = clock.tick(now_ms);
        clock.observe(Hlc::from_wall_ms(now_ms + 86_400_000));
        clock.tick(now_ms);
        assert_ne!(clock.tick_above(soon, now_ms + 4900), early);
    }

    #[test]
    fn monotonic_when_wall_clock_goes_back() {
        let writer = Writer::new(NodeId::new(3).unwrap(), 1);
        let mut clock = HybridClock::new(writer, Hlc::default());
        let first = clock.tick(1_700_000_000_000);
        let second = clock.tick(1_600_000_000_000);
        assert!(second > first);
        clock.observe(Hlc::from_wall_ms(1_800_000_000_000));
        assert!(clock.tick(1_700_000_000_000).hlc > Hlc::from_wall_ms(1_800_000_000_000));
    }
}
