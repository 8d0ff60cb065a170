//! The memory of cleared slots, which is freed piece by piece.
//!
//! The allocator returns freed memory to the kernel a second later, all at once and on whichever
//! thread allocates then. For ten million keys, that would stop the shard for tens of milliseconds.

use super::SlotIndex;
use super::leaf::Leaf;
use super::memory::KEY_BYTES;

/// About how many keys a piece has.
const PIECE_KEYS: usize = 1 << 17;

/// One piece. Dropping it frees it.
#[derive(Debug)]
pub(crate) struct Remains {
    _leaves: Vec<Leaf>,
}

impl Remains {
    /// About how much memory one takes.
    pub(crate) const BYTES: u64 = PIECE_KEYS as u64 * KEY_BYTES;

    /// Frees the first piece of these slots, and returns the others.
    pub(crate) fn of(slots: Vec<SlotIndex>) -> Vec<Remains> {
        let pieces = slots.iter().map(SlotIndex::len).sum::<usize>().div_ceil(PIECE_KEYS);
        let mut leaves: Vec<Leaf> = slots.into_iter().flat_map(SlotIndex::into_leaves).collect();
        // Neighbours go together, because the allocator returns only whole pages.
        leaves.sort_unstable_by_key(Leaf::address);
        let mut rest = Vec::new();
        for left in (2..=pieces).rev() {
            rest.push(Remains { _leaves: leaves.split_off(leaves.len() - leaves.len() / left) });
        }
        rest
    }
}
