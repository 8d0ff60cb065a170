//! Range digests, which let a snapshot skip data that the receiver already has.
//!
//! A key's version identifies one write and is the same on all replicas, so equal keys and versions
//! imply equal values.

use std::hash::Hasher as _;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{get_size, put_bytes, put_header, put_size, put_slot};
use kvorum_core::{Header, Record};
use xxhash_rust::xxh3::Xxh3;

use crate::wire::WireError;

/// The count and hash of the records in a key range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RangeDigest {
    records: usize,
    digest: u128,
}

impl RangeDigest {
    /// Hashes records in key order. `seed` differs per snapshot, so clients cannot craft colliding
    /// keys.
    pub(crate) fn of<'a>(records: impl Iterator<Item = &'a Record>, seed: u64) -> RangeDigest {
        let mut sum = RangeHasher::new(seed);
        records.for_each(|record| sum.add(record, &record.header()));
        sum.digest()
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        put_size(out, self.records);
        out.put_u128_le(self.digest);
    }

    /// # Errors
    /// [`WireError`] if the input holds no digest.
    pub(crate) fn decode(input: &mut Bytes) -> Result<RangeDigest, WireError> {
        Ok(RangeDigest { records: get_size(input)?, digest: input.try_get_u128_le()? })
    }
}

/// Computes a [`RangeDigest`] incrementally.
pub(crate) struct RangeHasher {
    records: usize,
    hasher: Xxh3,
    /// Reused between records.
    buffer: BytesMut,
}

impl RangeHasher {
    pub(crate) fn new(seed: u64) -> RangeHasher {
        RangeHasher { records: 0, hasher: Xxh3::with_seed(seed), buffer: BytesMut::new() }
    }

    pub(crate) fn add(&mut self, record: &Record, header: &Header) {
        self.records += 1;
        self.buffer.clear();
        self.buffer.put_u32_le(record.keyspace.0);
        put_slot(&mut self.buffer, record.slot);
        put_bytes(&mut self.buffer, &record.key);
        put_header(&mut self.buffer, header);
        self.hasher.write(&self.buffer);
    }

    pub(crate) fn digest(&self) -> RangeDigest {
        RangeDigest { records: self.records, digest: self.hasher.digest128() }
    }

    /// Whether more records were added than `expected` covers.
    pub(crate) const fn exceeds(&self, expected: RangeDigest) -> bool {
        self.records > expected.records
    }
}
