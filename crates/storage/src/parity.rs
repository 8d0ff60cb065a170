//! XOR parity, from which any one bad block of a stripe is rebuilt.
//!
//! A *stripe* is a run of data blocks followed by their XOR. The last data block ends with a checksum
//! that is the XOR of one hash per block. Parity gives the error and the checksum its position, at
//! the cost of two hashes per candidate. The hashes are seeded with the block's position, so a stale
//! or misdirected block is found even if its records verify.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::log::BLOCK;

/// Length of a stripe's checksum.
pub(crate) const CHECKSUM: usize = 8;

/// The result of [`repair`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repair {
    Intact,
    /// The block with this index was bad. The data is intact now.
    Repaired(usize),
    /// Several blocks are bad. Nothing was changed.
    Failed,
}

/// The length of the stripe that holds `len` bytes.
pub(crate) const fn stripe_len(len: usize, block: usize) -> usize {
    (len + CHECKSUM).next_multiple_of(block) + block
}

/// Turns data into a stripe: appends padding, the checksum and the parity block.
pub(crate) fn append(buffer: &mut Vec<u8>, block: usize, seed: u32) {
    let len = stripe_len(buffer.len(), block);
    buffer.resize(len, 0);
    let (data, parity) = buffer.split_at_mut(len - block);
    let sum = residue(data, block, seed);
    if let Some(checksum) = data.last_chunk_mut() {
        *checksum = sum.to_le_bytes();
    }
    data.chunks_exact(block).for_each(|data| xor(parity, data));
}

/// Verifies a stripe, and rebuilds a bad data block in place.
pub(crate) fn repair(stripe: &mut [u8], block: usize, seed: u32) -> Repair {
    let mut error = [0; BLOCK];
    stripe.chunks_exact(block).for_each(|bytes| xor(&mut error, bytes));
    let (data, _parity) = stripe.split_at_mut(stripe.len().saturating_sub(block));
    let count = data.len() / block;
    let residue = residue(data, block, seed);
    if residue == 0 {
        return if error == [0; BLOCK] { Repair::Intact } else { Repair::Repaired(count) };
    }
    for (index, bytes) in data.chunks_exact_mut(block).enumerate() {
        let before = term(bytes, index, count, seed);
        xor(bytes, &error);
        if before ^ term(bytes, index, count, seed) == residue {
            return Repair::Repaired(index);
        }
        xor(bytes, &error);
    }
    Repair::Failed
}

/// XORs `from` into the front of `into`. Lengths are multiples of eight.
pub(crate) fn xor(into: &mut [u8], from: &[u8]) {
    for (into, from) in into.as_chunks_mut().0.iter_mut().zip(from.as_chunks().0) {
        *into = (u64::from_ne_bytes(*into) ^ u64::from_ne_bytes(*from)).to_ne_bytes();
    }
}

/// Zero if the data blocks match their checksum.
fn residue(data: &[u8], block: usize, seed: u32) -> u64 {
    let count = data.len() / block;
    let blocks = data.chunks_exact(block).enumerate();
    blocks.fold(0, |sum, (index, bytes)| sum ^ term(bytes, index, count, seed))
}

/// What one of `count` data blocks contributes to the residue.
fn term(bytes: &[u8], index: usize, count: usize, seed: u32) -> u64 {
    let seed = u64::from(seed) << 32 | index as u64;
    match bytes.split_last_chunk::<CHECKSUM>().filter(|_| index + 1 == count) {
        Some((data, checksum)) => xxh3_64_with_seed(data, seed) ^ u64::from_le_bytes(*checksum),
        None => xxh3_64_with_seed(bytes, seed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repairs_one_bad_block_but_not_two() {
        for len in [1, BLOCK - CHECKSUM, BLOCK - CHECKSUM + 1, 3 * BLOCK] {
            let mut stripe: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            append(&mut stripe, BLOCK, 5);
            assert_eq!(repair(&mut stripe, BLOCK, 5), Repair::Intact);
            assert_eq!(repair(&mut stripe, BLOCK, 6), Repair::Failed, "another position");
            let data = stripe.len() - BLOCK;
            for index in 0..stripe.len() / BLOCK {
                let mut damaged = stripe.clone();
                damaged[index * BLOCK..][..BLOCK].fill(7);
                assert_eq!(repair(&mut damaged, BLOCK, 5), Repair::Repaired(index));
                assert_eq!(damaged[..data], stripe[..data]);
            }
            stripe[..2 * BLOCK].fill(7);
            let before = stripe.clone();
            assert_eq!(repair(&mut stripe, BLOCK, 5), Repair::Failed);
            assert_eq!(stripe, before);
        }
    }
}
