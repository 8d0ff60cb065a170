//! AES-256-GCM for the blocks of one file, with correction of single-bit errors.
//!
//! GHASH is linear: flipping bit `i` of a 16-byte word of ciphertext adds `x^i` times a power of
//! the hash key to the tag, whatever the nonce and the data. So the difference between the stored
//! and the recomputed tag locates the bit. Recomputed tags reuse nonces and must never leave here.

use std::io;
use std::sync::OnceLock;

use aws_lc_rs::aead::{Aad, LessSafeKey, Nonce};
use zeroize::Zeroizing;

use crate::checksum;
use crate::log::BLOCK;

/// Length of an authentication tag, and of a word of GHASH.
const TAG: usize = 16;
/// Bytes of the log in an encrypted block.
pub(super) const PAYLOAD: usize = BLOCK - TAG;

/// The key of a file incarnation.
pub(super) struct Cipher {
    key: LessSafeKey,
    /// The tag difference for the last bit of each word, with the word's number. Sorted.
    syndromes: OnceLock<Zeroizing<Vec<(u128, usize)>>>,
}

impl Cipher {
    pub(super) const fn new(key: LessSafeKey) -> Cipher {
        Cipher { key, syndromes: OnceLock::new() }
    }

    /// Encrypts whole blocks, the first of which has this number.
    pub(super) fn encrypt(&self, first: usize, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        assert!(bytes.len().is_multiple_of(PAYLOAD), "only whole blocks can be encrypted");
        for (place, block) in (first..).zip(bytes.chunks_exact(PAYLOAD)) {
            let sealed =
                self.key.seal_out_of_place_append(nonce(place), Aad::empty(), block, &[], out);
            sealed.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Authenticates and decrypts a block in place. A failure destroys it.
    pub(super) fn decrypt(&self, place: usize, block: &mut [u8]) -> bool {
        self.key.open_in_place(nonce(place), Aad::empty(), block).is_ok()
    }

    /// As [`Cipher::decrypt`], for a block with one flipped bit.
    pub(super) fn decrypt_corrected(&self, place: usize, block: &mut [u8]) -> bool {
        let Some(bit) = self.locate(place, block) else { return false };
        // GCM counts from the most significant bit of a byte.
        checksum::flip(block, bit ^ 7);
        self.decrypt(place, block)
    }

    fn locate(&self, place: usize, block: &[u8]) -> Option<usize> {
        let mut text: [u8; PAYLOAD] = *block.first_chunk()?;
        // Counter mode is its own inverse: the second pass restores the ciphertext.
        self.seal(place, &mut text)?;
        let mut syndrome = self.seal(place, &mut text)? ^ u128::from_be_bytes(*block.last_chunk()?);
        if syndrome.is_power_of_two() {
            return Some(PAYLOAD * 8 + syndrome.leading_zeros() as usize);
        }
        let known = self.syndromes.get_or_init(|| self.tabulate().unwrap_or_default().into());
        for bit in (0..128).rev() {
            if let Ok(at) = known.binary_search_by_key(&syndrome, |(syndrome, _)| *syndrome) {
                return Some(known.get(at)?.1 * 128 + bit);
            }
            // Multiplication by x in GF(2^128).
            syndrome = (syndrome >> 1) ^ ((syndrome & 1) * (0xE1 << 120));
        }
        None
    }

    fn tabulate(&self) -> Option<Vec<(u128, usize)>> {
        let base = self.seal(0, &mut [0; PAYLOAD])?;
        let mut syndromes = Vec::with_capacity(PAYLOAD / TAG);
        for word in 0..PAYLOAD / TAG {
            let mut text = [0; PAYLOAD];
            *text.get_mut(word * TAG + TAG - 1)? = 1;
            syndromes.push((self.seal(0, &mut text)? ^ base, word));
        }
        syndromes.sort_unstable();
        Some(syndromes)
    }

    fn seal(&self, place: usize, text: &mut [u8]) -> Option<u128> {
        let tag = self.key.seal_in_place_separate_tag(nonce(place), Aad::empty(), text).ok()?;
        Some(u128::from_be_bytes(tag.as_ref().try_into().ok()?))
    }
}

/// The nonce of a block: its place in the file, whose key no other file has.
pub(super) fn nonce(place: usize) -> Nonce {
    let mut nonce = [0; 12];
    let (place_bytes, _) = nonce.split_at_mut(8);
    place_bytes.copy_from_slice(&(place as u64).to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}
