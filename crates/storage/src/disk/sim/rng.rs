//! Seeded choice of the writes that survive a power failure.

use super::Survival;
use super::state::SECTOR;

/// Decides what survives: SplitMix64 (Steele, Lea and Flood, "Fast Splittable Pseudorandom Number
/// Generators", 2014), or one answer for everything.
pub(super) struct Rng {
    survival: Survival,
    state: u64,
}

impl Rng {
    pub(super) fn new(survival: Survival) -> Rng {
        let state = if let Survival::Random(seed) = survival { seed } else { 0 };
        Rng { survival, state }
    }

    fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    pub(super) fn survives(&mut self) -> bool {
        match self.survival {
            Survival::Nothing => false,
            Survival::Everything => true,
            Survival::Random(_) => self.next() & 1 == 1,
        }
    }

    /// A length up to `len`.
    pub(super) fn below(&mut self, len: usize) -> usize {
        match self.survival {
            Survival::Nothing => 0,
            Survival::Everything => len,
            Survival::Random(_) => match self.next() % (2 * len as u64 + 2) {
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
