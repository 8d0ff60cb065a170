//! Self-verifying values: every byte derives from the write that produced it.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Expiry, Header, Item, Op, Outcome, Reply, Want};

use crate::history::{Seen, Written};

/// The length of the number that a value begins with, in bytes.
pub(crate) const SHORTEST: u64 = 8;

/// A key of a script, and the value that it is given.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe(Written);

impl Probe {
    /// Probes with different numbers have different keys, and no client writes their values.
    pub(crate) const fn new(number: usize, len: u32, ttl_ms: u64) -> Probe {
        Probe(Written { number: (1 << 50) + number as u64, len, ttl_ms })
    }

    pub(crate) fn key(self) -> Bytes {
        format!("probe-{:x}", self.0.number).into()
    }

    pub(crate) fn value(self) -> Bytes {
        whole(self.0)
    }

    pub(crate) fn put(self) -> Op {
        put(self.key(), self.0)
    }

    pub(crate) fn get(self) -> Op {
        Op::Get { key: self.key(), want: Want::Value }
    }

    /// Whether a read returned the value.
    pub(crate) fn is_in(self, outcome: &Outcome<Reply>) -> bool {
        matches!(outcome, Ok(Reply::Found(item)) if item.value == self.value())
    }
}

/// The write of a value.
pub(crate) fn put(key: Bytes, written: Written) -> Op {
    let value = whole(written);
    let expiry = expiry(written);
    Op::Put { key, value, expiry, tag: tag(written.number) }
}

/// The bytes of a value.
pub(crate) fn whole(written: Written) -> Bytes {
    generate(written.number, written.len as usize).into()
}

/// When a value expires.
pub(crate) const fn expiry(written: Written) -> Expiry {
    match written.ttl_ms {
        0 => Expiry::Never,
        ttl_ms => Expiry::After(Duration::from_millis(ttl_ms)),
    }
}

/// What an item shows to somebody who wanted this much of it.
pub(crate) fn seen(item: &Item, want: Want) -> Seen {
    let header = item.header;
    let number = match want {
        Want::Header if item.value.is_empty() => None,
        Want::Value if item.value.len() == header.value_len as usize => {
            Some(decode(&item.value, header.tag))
        }
        _ => Some(Seen::GARBLED),
    };
    let Header { version, value_len: len, expire_ms, .. } = header;
    Seen { version, number, len, expire_ms }
}

/// The number a value carries, if all its bytes and its tag are those of that number.
fn decode(value: &[u8], tagged: u32) -> u64 {
    number(value).filter(|number| tagged == tag(*number)).unwrap_or(Seen::GARBLED)
}

/// The number a value carries, if all its bytes are those of that number.
pub(crate) fn number(value: &[u8]) -> Option<u64> {
    let number = value.first_chunk::<8>().map_or(0, |head| u64::from_le_bytes(*head));
    (value == generate(number, value.len())).then_some(number)
}

/// The number, then bytes that follow from it: a multiplicative generator with the multiplier of
/// Steele and Vigna, "Computationally easy, spectrally good multipliers" (2021).
pub(crate) fn generate(number: u64, len: usize) -> Vec<u8> {
    let mut words = vec![[0; 8]; len.div_ceil(8)];
    let mut next = number;
    let mut state = number.wrapping_mul(2) + 1;
    for word in &mut words {
        *word = next.to_le_bytes();
        state = state.wrapping_mul(0xd134_2543_de82_ef95);
        next = state ^ state >> 32;
    }
    let mut bytes = words.into_flattened();
    bytes.truncate(len);
    bytes
}

/// The client's own integer that a value is stored with.
pub(crate) fn tag(number: u64) -> u32 {
    u32::try_from(number % 1_000).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_of_a_value_is_noticed() {
        let good: Vec<u8> = generate(77, 40);
        assert_eq!(decode(&good, tag(77)), 77);
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            if let Some(byte) = bad.get_mut(bit / 8) {
                *byte ^= 1 << (bit % 8);
            }
            assert_ne!(decode(&bad, tag(77)), 77, "bit {bit}");
        }
        assert_eq!(decode(&good, tag(78)), Seen::GARBLED);
    }
}
