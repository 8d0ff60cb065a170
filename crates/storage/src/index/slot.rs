//! The index of one slot, with incrementally maintained counts and digests.

use kvorum_core::digest::{self, MAX_BITS};

use super::leaf::{Leaf, Row};
use super::map::KeyMap;
use super::slots::Content;
use super::sums::{Hashing, MANY, Sums};
use super::{Entry, IndexKey};

/// The keys of one slot of one keyspace. Most slots of a small store are empty: they allocate
/// nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlotIndex {
    entries: KeyMap,
    len: u32,
    key_bytes: usize,
    tombstones: u32,
    /// How many are tombstones or expire.
    purgeable: u32,
    sums: Sums,
}

impl Content for SlotIndex {
    fn is_blank(&self) -> bool {
        self.is_empty() && self.sums == Sums::default()
    }
}

impl SlotIndex {
    /// A slot with these keys, in their order, that is not hashed yet.
    pub(super) fn new(runs: Vec<Vec<Row>>) -> SlotIndex {
        let len = runs.iter().map(|run| run.len() as u32).sum();
        let entries = KeyMap::from_sorted(runs);
        let mut key_bytes = 0;
        let mut tombstones = 0;
        let mut purgeable = 0;
        for (key, entry) in entries.unordered() {
            key_bytes += key.as_slice().len();
            tombstones += u32::from(entry.tombstone());
            purgeable += u32::from(entry.purgeable());
        }
        SlotIndex { entries, len, key_bytes, tombstones, purgeable, sums: Sums::default() }
    }

    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.leaf(key)?.get(key)
    }

    #[inline]
    pub(super) fn leaf(&self, key: &[u8]) -> Option<&Leaf> {
        self.entries.leaf(key)
    }

    /// The entry of a key, to be changed in what is neither counted nor hashed: not in its header.
    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut Entry> {
        self.entries.get_mut(key)
    }

    /// All entries, in no order.
    pub(crate) fn unordered(&self) -> impl Iterator<Item = (&IndexKey, &Entry)> {
        self.entries.unordered()
    }

    /// All entries, to be changed in what is neither counted nor hashed.
    pub(super) fn unordered_mut(&mut self) -> impl Iterator<Item = (&IndexKey, &mut Entry)> {
        self.entries.unordered_mut()
    }

    pub(crate) const fn len(&self) -> usize {
        self.len as usize
    }

    /// The lengths of all keys together.
    pub(crate) const fn key_bytes(&self) -> usize {
        self.key_bytes
    }

    pub(super) fn into_leaves(self) -> Vec<Leaf> {
        self.entries.into_leaves()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The entries from `from` on, and before `to` if there is one, in order.
    pub(crate) fn range<'a>(
        &'a self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a IndexKey, &'a Entry)> + use<'a> {
        self.entries.range(from, to)
    }

    /// How many keys are not tombstones.
    pub(super) fn live(&self) -> u64 {
        u64::from(self.len) - self.tombstones()
    }

    pub(super) fn tombstones(&self) -> u64 {
        u64::from(self.tombstones)
    }

    /// How many values have an expiry.
    pub(super) fn expiring(&self) -> u64 {
        u64::from(self.purgeable.saturating_sub(self.tombstones))
    }

    pub(super) fn is_purgeable(&self) -> bool {
        self.purgeable > 0
    }

    pub(crate) fn sums(&self) -> &Sums {
        &self.sums
    }

    /// Puts sums right that were found wrong.
    pub(super) fn correct(&mut self, sums: Sums) {
        self.sums = sums;
    }

    /// Sets the entry of a key and returns the one it had.
    pub(super) fn insert(
        &mut self,
        key: &[u8],
        entry: Entry,
        hashing: Option<Hashing>,
    ) -> Option<Entry> {
        self.count(key, &entry);
        let old = self.entries.insert(key, entry);
        if let Some(old) = &old {
            self.discount(key, old);
        }
        if let Some(hashing) = hashing {
            self.sums.replace(hashing, key, old.as_ref(), Some(&entry));
            if self.len() > MANY && self.sums.buckets().is_none() {
                self.hash(hashing);
            }
        }
        old
    }

    /// Takes out one key.
    pub(super) fn delete(&mut self, key: &[u8], hashing: Option<Hashing>) -> Option<Entry> {
        let entry = self.entries.remove(key)?;
        self.discount(key, &entry);
        if let Some(hashing) = hashing {
            self.sums.replace(hashing, key, Some(&entry), None);
        }
        self.sums.shrink(self.len());
        Some(entry)
    }

    /// Takes out the keys of a range and tells of each.
    pub(super) fn remove(
        &mut self,
        from: &[u8],
        to: &[u8],
        hashing: Option<Hashing>,
        mut removed: impl FnMut(&IndexKey, &Entry),
    ) {
        if from >= to {
            return;
        }
        if to.strip_prefix(from) == Some(&[0]) {
            if let Some(entry) = self.delete(from, hashing) {
                removed(&IndexKey::new(from), &entry);
            }
            return;
        }
        self.entries.remove_range(from, to, |key, entry| {
            self.len -= 1;
            self.key_bytes -= key.as_slice().len();
            self.tombstones -= u32::from(entry.tombstone());
            self.purgeable -= u32::from(entry.purgeable());
            if let Some(hashing) = hashing {
                self.sums.replace(hashing, key.as_slice(), Some(entry), None);
            }
            removed(key, entry);
        });
        self.sums.shrink(self.len());
    }

    /// How finely the slot is divided: in 2^bits buckets.
    pub(super) fn bits(&self) -> u8 {
        if self.sums.buckets().is_some() { MAX_BITS } else { digest::bits_for(self.len()) }
    }

    /// The sums of 2^`bits` buckets, or of as many as the slot has if they are fewer.
    pub(super) fn bucket_sums(&self, hashing: Hashing, bits: u8) -> Vec<u64> {
        let bits = bits.min(self.bits());
        match self.sums.buckets() {
            _ if bits == 0 => vec![self.sums.total()],
            Some(buckets) => digest::fold(buckets, bits),
            None => hashing.sums(self.entries.unordered(), bits),
        }
    }

    /// Sums everything again.
    pub(super) fn hash(&mut self, hashing: Hashing) {
        self.sums = Sums::new(self.len());
        for (key, entry) in self.entries.unordered() {
            self.sums.replace(hashing, key.as_slice(), None, Some(entry));
        }
    }

    fn count(&mut self, key: &[u8], entry: &Entry) {
        self.key_bytes += key.len();
        self.len += 1;
        self.tombstones += u32::from(entry.tombstone());
        self.purgeable += u32::from(entry.purgeable());
    }

    fn discount(&mut self, key: &[u8], entry: &Entry) {
        self.key_bytes -= key.len();
        self.len -= 1;
        self.tombstones -= u32::from(entry.tombstone());
        self.purgeable -= u32::from(entry.purgeable());
    }
}
