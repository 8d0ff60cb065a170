//! The value cache: recently read values by log address.
//!
//! The bytes at an address never change, so nothing is ever invalidated. Values lie in a ring
//! buffer under a lossy set-associative index, as in MICA (Lim et al., NSDI 2014): the memory is
//! bounded exactly and an eviction costs nothing. A value that is hit shortly before it would be
//! overwritten is appended again, which approximates LRU.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::log::Address;

/// The entries of a set: one cache line.
const WAYS: usize = 4;

/// The index grows by so many sets with each value, so that hardly one is lost before it is full.
const SETS_PER_VALUE: usize = 2;

/// The index takes at most this part of the cache.
const INDEX_SHARE: usize = 8;

/// A value takes at most this part of the ring.
const VALUE_SHARE: usize = 32;

/// Longer values are left to the page cache: each would evict hundreds of short ones, and a hit
/// would still copy it.
const MAX_VALUE_BYTES: usize = 64 << 10;

/// A hit renews a value in this oldest part of the ring.
const RENEWED_SHARE: usize = 8;

/// Values that have passed their checksum.
#[derive(Debug)]
pub(crate) struct ValueCache {
    /// Grows up to `capacity`.
    ring: Vec<u8>,
    capacity: usize,
    /// The position of the next value. Positions count bytes and never wrap.
    head: u64,
    /// Grows up to `max_sets` by linear hashing, one set at a time.
    sets: Vec<Set>,
    max_sets: usize,
}

#[derive(Clone, Copy, Debug, Default)]
#[repr(align(64))]
struct Set([Way; WAYS]);

/// The default points to no record: segments count from one.
#[derive(Clone, Copy, Debug, Default)]
struct Way {
    address: u64,
    position: u64,
}

impl ValueCache {
    /// A cache that takes at most `bytes`, and only as it fills.
    pub(crate) fn new(bytes: u64) -> ValueCache {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        let max_sets =
            (bytes / INDEX_SHARE / size_of::<Set>()).checked_ilog2().map_or(0, |n| 1 << n);
        let capacity = if max_sets == 0 { 0 } else { bytes - max_sets * size_of::<Set>() };
        let ring = Vec::new();
        let sets = Vec::new();
        ValueCache { ring, capacity, head: capacity as u64, sets, max_sets }
    }

    /// The memory in use.
    pub(crate) fn bytes(&self) -> u64 {
        (self.ring.len() + size_of_val(self.sets.as_slice())) as u64
    }

    /// The value of `len` bytes of the record at an address.
    pub(crate) fn get(&mut self, address: Address, len: usize) -> Option<Bytes> {
        let position = self.position(address)?;
        let value = Bytes::copy_from_slice(self.ring.get(self.offset(position)..)?.get(..len)?);
        if self.head - position > (self.capacity - self.capacity / RENEWED_SHARE) as u64 {
            self.insert(address, &value);
        }
        Some(value)
    }

    /// Adds a value, unless it is empty or too long.
    pub(crate) fn insert(&mut self, address: Address, value: &[u8]) {
        if value.is_empty() || value.len() > MAX_VALUE_BYTES.min(self.capacity / VALUE_SHARE) {
            return;
        }
        if self.offset(self.head) + value.len() > self.capacity {
            self.head = self.head.next_multiple_of(self.capacity as u64);
        }
        let offset = self.offset(self.head);
        let end = offset + value.len();
        if self.sets.is_empty() {
            // Pages take memory only once they are written, and a reallocation would stall the turn.
            self.ring.reserve_exact(self.capacity);
            self.sets.reserve_exact(self.max_sets);
        }
        if self.ring.len() < end {
            self.ring.resize(end, 0);
        }
        let Some(place) = self.ring.get_mut(offset..end) else { return };
        place.copy_from_slice(value);
        for _ in 0..SETS_PER_VALUE.min(self.max_sets - self.sets.len()) {
            self.split();
        }
        self.link(Way { address: pack(address), position: self.head });
        self.head += value.len() as u64;
    }

    /// Loads the values of these records into the CPU cache, with overlapping misses.
    pub(crate) fn prefetch<const N: usize>(&self, addresses: [Option<Address>; N]) {
        let sets = addresses.map(|address| self.sets.get(self.set_of(pack(address?))));
        std::hint::black_box(sets.map(|set| set.map(|Set([way, ..])| way.address)));
        let offsets = addresses.map(|address| Some(self.offset(self.position(address?)?)));
        let lines = |offset: usize| [0, 64].map(|step| self.ring.get(offset + step).copied());
        std::hint::black_box(offsets.map(|offset| offset.map(lines)));
    }

    /// The position of a value that has not been overwritten.
    #[inline]
    fn position(&self, address: Address) -> Option<u64> {
        let address = pack(address);
        let Set(ways) = self.sets.get(self.set_of(address))?;
        let way = ways.iter().find(|way| way.address == address)?;
        (self.head - way.position <= self.capacity as u64).then_some(way.position)
    }

    /// Replaces the way of the same address, or else the oldest of its set.
    fn link(&mut self, new: Way) {
        let at = self.set_of(new.address);
        let ways = self.sets.get_mut(at).into_iter().flat_map(|Set(ways)| ways);
        if let Some(way) = ways.min_by_key(|way| (way.address != new.address, way.position)) {
            *way = new;
        }
    }

    /// Adds a set, and moves there what belongs to it.
    fn split(&mut self) {
        let source = self.sets.len() - self.sets.len().checked_ilog2().map_or(0, |bit| 1 << bit);
        self.sets.push(Set::default());
        let Set(ways) = self.sets.get_mut(source).map(std::mem::take).unwrap_or_default();
        ways.into_iter().filter(|way| way.address != 0).for_each(|way| self.link(way));
    }

    #[inline]
    fn set_of(&self, address: u64) -> usize {
        let mask = self.sets.len().next_power_of_two() - 1;
        let set = xxh3_64(&address.to_le_bytes()) as usize & mask;
        if set < self.sets.len() { set } else { set & (mask / 2) }
    }

    #[inline]
    fn offset(&self, position: u64) -> usize {
        position.checked_rem(self.capacity as u64).unwrap_or(0) as usize
    }
}

fn pack(address: Address) -> u64 {
    u64::from(address.segment) << 32 | u64::from(address.offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u32) -> Address {
        Address { segment: 1 + number / 1000, offset: number % 1000 * 168 }
    }

    fn value(number: u32) -> Vec<u8> {
        number.to_le_bytes().repeat(1 + number as usize % 50)
    }

    /// Reads through the cache and tells whether it was a hit.
    fn read(cache: &mut ValueCache, number: u32) -> bool {
        let found = cache.get(address(number), value(number).len());
        match &found {
            Some(found) => assert_eq!(*found, value(number)),
            None => cache.insert(address(number), &value(number)),
        }
        found.is_some()
    }

    #[test]
    fn hits_are_correct_and_memory_is_bounded() {
        for limit in [0, 100, 512, 7000, 100_000] {
            let mut cache = ValueCache::new(limit);
            let mut random = limit;
            let mut hits = 0;
            for _ in 0..50_000 {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                hits += u32::from(read(&mut cache, (random >> 33) as u32 % 1500));
                let held = cache.ring.capacity() + size_of_val(cache.sets.as_slice());
                assert!(held as u64 <= limit);
            }
            assert_eq!(hits > 0, limit >= 512, "{hits} hits in {limit} bytes");
        }
    }

    #[test]
    fn values_that_fit_are_hit() {
        let mut cache = ValueCache::new(64 << 20);
        let mut pass = || (0..100_000).filter(|number| read(&mut cache, *number)).count();
        assert_eq!(pass(), 0);
        assert!(pass() > 97_000);
        assert!(cache.bytes() < 20 << 20, "it takes memory only as it fills");
    }

    #[test]
    fn large_values_take_no_memory() {
        let mut cache = ValueCache::new(64 << 20);
        cache.insert(address(0), &vec![1; (64 << 10) + 1]);
        assert_eq!(cache.bytes(), 0);
        cache.insert(address(1), &vec![1; 64 << 10]);
        assert!(cache.get(address(1), 64 << 10).is_some());
    }

    #[test]
    fn a_hot_value_outlives_a_stream_of_others() {
        let mut cache = ValueCache::new(1 << 20);
        read(&mut cache, 0);
        let misses =
            (1..100_000).filter(|number| read(&mut cache, *number) || !read(&mut cache, 0));
        assert!(misses.count() < 50);
    }
}
