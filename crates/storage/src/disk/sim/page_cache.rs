//! Which blocks of the simulated disk can be read without waiting.

use std::collections::VecDeque;
use std::ops::Range;

use crate::log::BLOCK;

/// The blocks that were read last. Writes do not fill it, so that misses are common.
#[derive(Clone, Debug)]
pub(super) struct PageCache {
    /// File ids and block numbers, oldest first.
    blocks: VecDeque<(u64, u64)>,
    capacity: usize,
}

impl PageCache {
    pub(super) const fn new(capacity: usize) -> PageCache {
        PageCache { blocks: VecDeque::new(), capacity }
    }

    pub(super) fn holds(&self, file: u64, offset: u64, len: usize) -> bool {
        blocks(offset, len).all(|block| self.blocks.contains(&(file, block)))
    }

    pub(super) fn load(&mut self, file: u64, offset: u64, len: usize) {
        let loaded = blocks(offset, len);
        self.blocks.retain(|(other, block)| *other != file || !loaded.contains(block));
        self.blocks.extend(loaded.map(|block| (file, block)));
        let evicted = self.blocks.len().saturating_sub(self.capacity);
        self.blocks.drain(..evicted);
    }
}

const fn blocks(offset: u64, len: usize) -> Range<u64> {
    offset / BLOCK as u64..(offset + len as u64).div_ceil(BLOCK as u64)
}
