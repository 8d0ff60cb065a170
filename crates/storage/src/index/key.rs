//! Index keys: short ones inline, long ones on the heap.

use std::borrow::Borrow;
use std::cmp::Ordering;

/// The longest key that needs no allocation, in bytes.
const INLINE: usize = 22;
/// The allocator's smallest step between two block sizes.
const MIN_STEP: usize = 16;

/// A key with a 24-byte inline representation, ordered bytewise.
#[derive(Clone, Debug)]
pub(crate) enum IndexKey {
    Inline { len: u8, bytes: [u8; INLINE] },
    Heap(Box<[u8]>),
}

impl IndexKey {
    pub(crate) fn new(key: &[u8]) -> IndexKey {
        let mut bytes = [0; INLINE];
        match (bytes.get_mut(..key.len()), u8::try_from(key.len())) {
            (Some(place), Ok(len)) => {
                place.copy_from_slice(key);
                IndexKey::Inline { len, bytes }
            }
            _ => IndexKey::Heap(key.into()),
        }
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        match self {
            IndexKey::Inline { len, bytes } => bytes.get(..usize::from(*len)).unwrap_or_default(),
            IndexKey::Heap(bytes) => bytes,
        }
    }

    /// An inline key as integers that sort like its bytes, which saves a call of `memcmp`. The
    /// padding is zero, so the length breaks ties.
    #[inline]
    fn words(&self) -> Option<(u128, u64, u8)> {
        let IndexKey::Inline { len, bytes } = self else { return None };
        Some((
            u128::from_be_bytes(*bytes.first_chunk()?),
            u64::from_be_bytes(*bytes.last_chunk()?),
            *len,
        ))
    }

    /// Bytes on the heap that a key of this length takes. The allocator has four block sizes per
    /// doubling, so that is up to a quarter more than the length.
    pub(crate) const fn heap_bytes(len: usize) -> usize {
        if len <= INLINE {
            return 0;
        }
        let step = len.next_power_of_two() / 8;
        len.next_multiple_of(if step > MIN_STEP { step } else { MIN_STEP })
    }
}

impl Borrow<[u8]> for IndexKey {
    fn borrow(&self) -> &[u8] {
        self.as_slice()
    }
}

impl PartialEq for IndexKey {
    fn eq(&self, other: &IndexKey) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for IndexKey {}

impl PartialOrd for IndexKey {
    fn partial_cmp(&self, other: &IndexKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for IndexKey {
    #[inline]
    fn cmp(&self, other: &IndexKey) -> Ordering {
        match (self.words(), other.words()) {
            (Some(one), Some(other)) => one.cmp(&other),
            _ => self.as_slice().cmp(other.as_slice()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sorts_bytewise_with_trailing_zeros() {
        let keys: Vec<_> = (0..25)
            .flat_map(|zeros| [&[][..], &[1], &[255]].map(|end| [&vec![0; zeros], end].concat()))
            .collect();
        for (one, other) in keys.iter().flat_map(|one| keys.iter().map(move |other| (one, other))) {
            assert_eq!(IndexKey::new(one).cmp(&IndexKey::new(other)), one.cmp(other));
        }
    }

    #[test]
    fn heap_bytes_match_allocator_size_classes() {
        let counted = [22, 23, 64, 65, 129, 1024, 1025, 2049, 4096].map(IndexKey::heap_bytes);
        assert_eq!(counted, [0, 32, 64, 80, 160, 1024, 1280, 2560, 4096]);
    }

    #[test]
    fn inline_and_heap_keys_keep_bytes_and_order() {
        assert_eq!(size_of::<IndexKey>(), 24);
        for len in [0, 1, 21, 22, 23, 4096] {
            let bytes = vec![7; len];
            assert_eq!(IndexKey::new(&bytes).as_slice(), bytes);
        }
        assert!(IndexKey::new(&[1; 22]) < IndexKey::new(&[1; 23]));
        assert!(IndexKey::new(&[2; 22]) > IndexKey::new(&[1; 23]));
    }
}
