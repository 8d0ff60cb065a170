//! Seeded pseudorandom numbers, which make election timeouts reproducible.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};

/// A seeded generator.
#[derive(Clone, Debug)]
pub(crate) struct Random(SplitMix64);

impl Random {
    /// The sequence of a seed.
    pub(crate) fn new(seed: u64) -> Random {
        Random(SplitMix64::seed_from_u64(seed))
    }

    /// Another sequence that follows from this one.
    pub(crate) fn fork(&mut self) -> Random {
        Random::new(self.0.next_u64())
    }

    /// The next number of the range `from..to`; `from` if that is empty.
    pub(crate) fn between(&mut self, from: usize, to: usize) -> usize {
        let width = to.saturating_sub(from).max(1) as u64;
        from + usize::try_from(self.0.next_u64() % width).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeded_sequence_is_deterministic_and_in_range() {
        let draws = |seed| {
            let mut random = Random::new(seed);
            (0..100).map(|_| random.between(15, 30)).collect::<Vec<_>>()
        };
        assert_eq!(draws(1), draws(1));
        assert_ne!(draws(1), draws(2));
        assert!(draws(3).iter().all(|ticks| (15..30).contains(ticks)));
        assert_eq!(Random::new(1).between(7, 7), 7);
    }
}
