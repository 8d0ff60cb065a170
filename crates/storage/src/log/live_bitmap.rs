//! Where the live records of a segment begin, so that compaction need not read the dead ones.
//!
//! It is a hint that exists only in memory. The segment's count of live records decides when it is empty.

use super::record::Layout;

/// The bytes of a segment that one bit stands for.
pub(crate) const GRANULE: usize = 32;

const _: () = assert!(GRANULE <= Layout::Legacy.header_len(), "two records could share a bit");

const WORD_BITS: usize = u64::BITS as usize;

/// One bit per granule, set if a live record begins in it.
#[derive(Clone, Debug)]
pub(crate) struct LiveBitmap(Vec<u64>);

impl LiveBitmap {
    pub(crate) fn new(segment_bytes: u32) -> LiveBitmap {
        LiveBitmap(vec![0; (segment_bytes as usize).div_ceil(GRANULE * WORD_BITS)])
    }

    /// The memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        size_of_val(self.0.as_slice())
    }

    pub(crate) fn set(&mut self, offset: u32, is_live: bool) {
        let granule = offset as usize / GRANULE;
        let mask = 1 << (granule % WORD_BITS);
        if let Some(word) = self.0.get_mut(granule / WORD_BITS) {
            *word = if is_live { *word | mask } else { *word & !mask };
        }
    }

    /// The offsets of the granules in which a live record begins, from the one at `offset` on.
    pub(crate) fn granules_from(&self, offset: u32) -> impl Iterator<Item = u32> {
        let first = offset as usize / GRANULE;
        let words = self.0.iter().enumerate().skip(first / WORD_BITS);
        let granules = words.flat_map(|(number, word)| {
            let rests =
                std::iter::successors(Some(*word), |rest| Some(rest & rest.wrapping_sub(1)));
            let rests = rests.take_while(|rest| *rest != 0);
            rests.map(move |rest| number * WORD_BITS + rest.trailing_zeros() as usize)
        });
        granules.filter(move |granule| *granule >= first).map(|granule| (granule * GRANULE) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_granules_of_live_records() {
        let mut bitmap = LiveBitmap::new(1 << 16);
        for offset in [4096, 4140, 6143, 6200, 65_500] {
            bitmap.set(offset, true);
        }
        bitmap.set(6200, false);
        let from = |offset| bitmap.granules_from(offset).collect::<Vec<_>>();
        assert_eq!(from(0), [4096, 4128, 6112, 65_472]);
        assert_eq!(from(4128), [4128, 6112, 65_472]);
        assert_eq!(bitmap.bytes(), 256);
    }
}
