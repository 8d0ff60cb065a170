//! The size of snapshot chunks. Only one is in flight, so a receiver that is distant or syncs slowly
//! needs larger ones.

use std::time::Duration;

use kvorum_core::ScanLimit;

/// The largest chunk, in base chunks. A node's two snapshots then take half of a link's send window.
const MAX_FACTOR: usize = 8;
/// A chunk is built and stored in one turn. A long one is worth it only if the round trip and a sync take
/// this long. Otherwise a chunk grows by at most this factor, and to this many records.
const DISTANT: Duration = Duration::from_millis(40);
const MAX_NEAR_FACTOR: usize = 4;
const MAX_NEAR_RECORDS: usize = 2048;
/// Chunks grow only if the round trip takes this long, or a base chunk [`MIN_BASE_TIME`].
const MIN_ROUND_TRIP: Duration = Duration::from_millis(10);
const MIN_BASE_TIME: Duration = Duration::from_millis(25);
/// A chunk that takes longer does not grow, so that the next is acknowledged before it is resent.
const MAX_TARGET: Duration = Duration::from_millis(500);

/// Doubles while the round trip or the sync dominates a chunk's time, and halves when the bandwidth does.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkSize {
    factor: usize,
    /// The time that the last chunk of the base size took, including the receiver's sync.
    base_time: Duration,
    is_distant: bool,
}

impl ChunkSize {
    pub(super) const BASE: ChunkSize =
        ChunkSize { factor: 1, base_time: Duration::ZERO, is_distant: false };

    /// Adjusts to a chunk that was stored `took` after it was built.
    pub(super) fn adjust(&mut self, took: Duration, round_trip: Duration, sync: Duration) {
        if self.factor == 1 {
            self.base_time = took;
        }
        let target = round_trip.saturating_mul(3).max(2 * self.base_time).min(MAX_TARGET);
        self.is_distant = round_trip + sync >= DISTANT;
        let most = if self.is_distant { MAX_FACTOR } else { MAX_NEAR_FACTOR };
        let is_quick = round_trip < MIN_ROUND_TRIP && self.base_time < MIN_BASE_TIME;
        if is_quick || took > 2 * target {
            self.factor = self.factor.div_ceil(2);
        } else if took < target {
            self.factor = most.min(2 * self.factor);
        }
    }

    pub(super) fn limit(self, base: ScanLimit) -> ScanLimit {
        let most = if self.is_distant { usize::MAX } else { MAX_NEAR_RECORDS.max(base.items) };
        ScanLimit { items: most.min(base.items * self.factor), bytes: base.bytes * self.factor }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The factor after chunks with these times, in milliseconds.
    fn factor(round_trip: u64, chunks: &[u64]) -> usize {
        let mut size = ChunkSize::BASE;
        for took in chunks {
            size.adjust(
                Duration::from_millis(*took),
                Duration::from_millis(round_trip),
                Duration::ZERO,
            );
        }
        size.limit(ScanLimit { items: 1, bytes: 1 }).bytes
    }

    #[test]
    fn chunks_grow_only_while_latency_dominates_their_time() {
        assert_eq!(factor(150, &[160, 300]), 4);
        assert_eq!(factor(150, &[160; 10]), MAX_FACTOR);
        assert_eq!(factor(1, &[2; 10]), 1, "a local network");
        assert_eq!(factor(1, &[40; 10]), MAX_NEAR_FACTOR, "slow syncs");
        assert_eq!(factor(1, &[40, 80, 80, 80]), 2, "a disk with little bandwidth");
        assert_eq!(factor(150, &[600; 10]), 1, "a slow link");
        assert_eq!(factor(150, &[160, 160, 160, 1100, 1100]), 2, "a link that became slow");
    }

    #[test]
    fn records_grow_beyond_a_short_turn_only_on_a_slow_link_or_disk() {
        let records = |base, round_trip, sync| {
            let mut size = ChunkSize::BASE;
            for _ in 0..10 {
                size.adjust(
                    Duration::from_millis(60),
                    Duration::from_millis(round_trip),
                    Duration::from_millis(sync),
                );
            }
            size.limit(ScanLimit { items: base, bytes: 1 }).items
        };
        assert_eq!(records(1024, 1, 1), MAX_NEAR_RECORDS);
        assert_eq!(records(1, 1, 1), MAX_NEAR_FACTOR);
        assert_eq!(records(1024, 50, 1), 1024 * MAX_FACTOR);
        assert_eq!(records(1024, 1, 50), 1024 * MAX_FACTOR);
    }
}
