//! The rank above which no key is evicted.
//!
//! A sample is a run of neighbouring keys. With a common hash tag these have similar names, and may all be
//! hot. So a victim must also rank low among the keys of a whole rotation of the cursor.

use std::collections::VecDeque;

/// The ranks that stand for one rotation.
const RANKS: u64 = 256;
/// Victims come from the lowest part of them.
const SHARE: usize = 4;

pub(super) type Rank = (u8, u64);

#[derive(Debug, Default)]
pub(super) struct Threshold {
    /// Of evenly spaced keys, with the count at which each was examined.
    ranks: VecDeque<(u64, Rank)>,
    examined: u64,
}

impl Threshold {
    /// Notes the next keys behind the cursor, of so many in all. A key without a rank must stay.
    pub(super) fn observe(&mut self, sample: impl Iterator<Item = Option<Rank>>, keys: u64) {
        let stride = keys.div_ceil(RANKS);
        for rank in sample {
            self.examined += 1;
            let is_due = self.ranks.back().is_none_or(|(last, _)| last + stride <= self.examined);
            self.ranks.extend(rank.filter(|_| is_due).map(|rank| (self.examined, rank)));
        }
        self.ranks.retain(|(at, _)| at + keys > self.examined);
    }

    /// Whether the cursor has been around once.
    pub(super) const fn is_calibrated(&self, keys: u64) -> bool {
        self.examined >= keys
    }

    pub(super) fn highest(&self) -> Option<Rank> {
        let mut ranks = Vec::from_iter(self.ranks.iter().map(|(_, rank)| *rank));
        ranks.sort_unstable();
        ranks.get(ranks.len() / SHARE).copied()
    }
}
