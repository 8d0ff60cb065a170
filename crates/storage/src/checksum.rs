//! Correction of single-bit errors.
//!
//! The syndrome of a CRC-32C locates a flipped bit, but wider damage may have the same syndrome.
//! A correction therefore counts only if an independent hash confirms it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The Castagnoli polynomial, reflected.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// Whether a read of a file, on any thread, needed a correction. Clones share the flag.
#[derive(Clone, Debug, Default)]
pub(crate) struct Corrected(Arc<AtomicBool>);

impl Corrected {
    /// Records the outcome of an attempt, and returns it.
    pub(crate) fn note(&self, corrected: bool) -> bool {
        self.0.fetch_or(corrected, Ordering::Relaxed);
        corrected
    }

    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The hash that confirms corrections: the low half of XXH3.
#[inline]
pub(crate) fn hash(seed: u32, bytes: &[u8]) -> u32 {
    xxh3_64_with_seed(bytes, seed.into()) as u32
}

/// Zero if `bytes` begin with the CRC of their remainder.
#[inline]
pub(crate) fn syndrome(seed: u32, bytes: &[u8]) -> u32 {
    let Some((sum, rest)) = bytes.split_first_chunk() else { return u32::MAX };
    u32::from_le_bytes(*sum) ^ crc32c::crc32c_append(seed, rest)
}

/// Whether `bytes` consist of a CRC, data, and the [`hash`] of that data.
pub(crate) fn ends_with_hash(seed: u32, bytes: &[u8]) -> bool {
    let parts = bytes.get(4..).and_then(<[u8]>::split_last_chunk);
    parts.is_some_and(|(data, stored)| hash(seed, data) == u32::from_le_bytes(*stored))
}

/// Corrects one bit of `bytes`, which begin with the CRC of their remainder. On failure they are
/// unchanged.
pub(crate) fn correct(seed: u32, bytes: &mut [u8], confirm: impl Fn(&[u8]) -> bool) -> bool {
    let syndrome = syndrome(seed, bytes);
    let bit = if syndrome.is_power_of_two() {
        Some(syndrome.trailing_zeros() as usize)
    } else {
        let mut register = 1_u32;
        (32..bytes.len() * 8).rev().find(|_| {
            register = (register >> 1) ^ ((register & 1) * POLYNOMIAL);
            register == syndrome
        })
    };
    try_bits(bytes, bit, confirm)
}

/// Flips the first of the candidate bits that makes `bytes` valid, if there is one.
pub(crate) fn try_bits(
    bytes: &mut [u8],
    bits: impl IntoIterator<Item = usize>,
    is_valid: impl Fn(&[u8]) -> bool,
) -> bool {
    bits.into_iter().any(|bit| {
        flip(bytes, bit);
        let valid = is_valid(bytes);
        if !valid {
            flip(bytes, bit);
        }
        valid
    })
}

/// Flips a bit, counted from the least significant one of the first byte.
pub(crate) fn flip(bytes: &mut [u8], bit: usize) {
    if let Some(byte) = bytes.get_mut(bit / 8) {
        *byte ^= 1 << (bit % 8);
    }
}
