//! Seeded choice of the writes that survive a power failure.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};

use super::Survival;
use super::state::SECTOR;

/// Decides what survives: at random, or with one answer for everything.
pub(super) struct Rng {
    survival: Survival,
    random: SplitMix64,
}

impl Rng {
    pub(super) fn new(survival: Survival) -> Rng {
        let seed = if let Survival::Random(seed) = survival { seed } else { 0 };
        Rng { survival, random: SplitMix64::seed_from_u64(seed) }
    }

    pub(super) fn survives(&mut self) -> bool {
        match self.survival {
            Survival::Nothing => false,
            Survival::Everything => true,
            Survival::Random(_) => self.random.next_u64() & 1 == 1,
        }
    }

    /// A length up to `len`.
    pub(super) fn below(&mut self, len: usize) -> usize {
        match self.survival {
            Survival::Nothing => 0,
            Survival::Everything => len,
            Survival::Random(_) => match self.random.next_u64() % (2 * len as u64 + 2) {
                part if part > len as u64 => len,
                part => usize::try_from(part).unwrap_or(len) / SECTOR * SECTOR,
            },
        }
    }

    /// Swaps neighbours: a directory change may reach the device before an earlier one.
    pub(super) fn reorder<T>(&mut self, changes: &mut [T]) {
        if matches!(self.survival, Survival::Random(_)) {
            for index in 1..changes.len() {
                if self.survives() {
                    changes.swap(index - 1, index);
                }
            }
        }
    }
}
