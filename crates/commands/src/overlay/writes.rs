//! The overlay's map of unapplied writes.

use std::collections::BTreeMap;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::{Equivalent, HashMap};
use kvorum_core::{KeyspaceId, Slot};

use super::{FullKey, Write};

/// An empty map keeps memory for this many keys.
const IDLE_CAPACITY: usize = 2048;
/// The most pages that are hashed.
const MAX_HASHED_PAGES: usize = 1024;

/// A borrowed [`FullKey`], with the same hash.
#[derive(Clone, Copy, Hash)]
pub(crate) struct KeyRef<'k>(pub(crate) KeyspaceId, pub(crate) Slot, pub(crate) &'k [u8]);

impl<'k> From<&'k FullKey> for KeyRef<'k> {
    fn from((keyspace, slot, key): &'k FullKey) -> KeyRef<'k> {
        KeyRef(*keyspace, *slot, key)
    }
}

impl From<KeyRef<'_>> for FullKey {
    fn from(KeyRef(keyspace, slot, key): KeyRef<'_>) -> FullKey {
        (keyspace, slot, Bytes::copy_from_slice(key))
    }
}

impl Equivalent<FullKey> for KeyRef<'_> {
    fn equivalent(&self, (keyspace, slot, key): &FullKey) -> bool {
        (self.0, self.1, self.2) == (*keyspace, *slot, &key[..])
    }
}

/// Writes by key.
///
/// Deleting or copying a collection lists its pages, for which it visits all that are hashed. So those are
/// limited, and further ones are ordered, which makes their lookups slower.
#[derive(Debug, Default)]
pub(super) struct Writes {
    keys: Hashed,
    pages: Hashed,
    further_pages: BTreeMap<FullKey, Write>,
}

type Hashed = HashMap<FullKey, Write, FixedState>;

impl Writes {
    pub(super) fn new(seed: u64) -> Writes {
        let hashed = || Hashed::with_hasher(FixedState::with_seed(seed));
        Writes { keys: hashed(), pages: hashed(), further_pages: BTreeMap::new() }
    }

    #[inline]
    pub(super) fn get(&self, key: KeyRef<'_>) -> Option<&Write> {
        if !key.0.holds_pages() {
            return self.keys.get(&key);
        }
        match self.pages.get(&key) {
            None if !self.further_pages.is_empty() => self.further_pages.get(&key.into()),
            found => found,
        }
    }

    pub(super) fn get_mut(&mut self, key: &FullKey) -> Option<&mut Write> {
        if !key.0.holds_pages() {
            return self.keys.get_mut(key);
        }
        self.pages.get_mut(key).or_else(|| self.further_pages.get_mut(key))
    }

    #[inline]
    pub(super) fn insert(&mut self, key: FullKey, write: Write) -> Option<Write> {
        if !key.0.holds_pages() {
            return self.keys.insert(key, write);
        }
        let is_hashed = match self.pages.len() < MAX_HASHED_PAGES {
            true => !self.further_pages.contains_key(&key),
            false => self.pages.contains_key(&key),
        };
        if is_hashed {
            self.pages.insert(key, write)
        } else {
            self.further_pages.insert(key, write)
        }
    }

    pub(super) fn remove(&mut self, key: &FullKey) -> Option<Write> {
        if !key.0.holds_pages() {
            return self.keys.remove(key);
        }
        self.pages.remove(key).or_else(|| self.further_pages.remove(key))
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Write) -> bool) {
        self.keys.retain(|_, write| keeps(write));
        self.pages.retain(|_, write| keeps(write));
        self.further_pages.retain(|_, write| keeps(write));
    }

    pub(super) fn clear(&mut self) {
        self.keys.clear();
        self.keys.shrink_to(IDLE_CAPACITY);
        self.pages.clear();
        self.further_pages.clear();
    }

    /// The written keys of the keyspace of `from` that follow it and are `below_end`, in no order.
    pub(super) fn between(
        &self,
        from: &FullKey,
        below_end: impl Fn(&FullKey) -> bool,
    ) -> Vec<&FullKey> {
        let is_within = |key: &&FullKey| key.0 == from.0 && below_end(key);
        let hashed = if from.0.holds_pages() { &self.pages } else { &self.keys };
        let hashed = hashed.keys().filter(|key| *key >= from).filter(is_within);
        let ordered = self.further_pages.range(from..).map(|(key, _)| key).take_while(is_within);
        hashed.chain(ordered).collect()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::{Hlc, Version};

    use super::*;

    fn page(number: usize) -> FullKey {
        (KeyspaceId::DEFAULT.pages(), Slot::default(), format!("{number:05}").into())
    }

    fn write(stamp: usize) -> Write {
        let stamp = Hlc(stamp as u64);
        Write { value: None, stamp, version: Version::default(), deferred: false, sequence: 0 }
    }

    #[test]
    fn a_page_has_one_write_however_many_there_are() {
        const PAGES: usize = 3 * MAX_HASHED_PAGES;
        let mut writes = Writes::new(1);
        (0..PAGES).for_each(|number| assert!(writes.insert(page(number), write(number)).is_none()));
        assert_eq!(writes.pages.len(), MAX_HASHED_PAGES);
        assert!(writes.insert(page(1), write(1)).is_some());
        // This makes room among the hashed pages, where no ordered one may get a second write.
        writes.retain(|write| write.stamp.0 % 2 == 1);
        for number in (0..PAGES).rev() {
            assert_eq!(writes.insert(page(number), write(0)).is_some(), number % 2 == 1);
            assert_eq!(writes.get((&page(number)).into()).unwrap().stamp, Hlc(0));
        }
        let listed = writes.between(&page(10), |key| *key < page(PAGES - 10));
        assert_eq!(listed.len(), PAGES - 20);
        assert!((0..PAGES).all(|number| writes.remove(&page(number)).is_some()));
        assert!(writes.between(&page(0), |_| true).is_empty());
    }
}
