//! The overlay's map of unapplied writes.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use foldhash::fast::FixedState;
use hashbrown::{Equivalent, HashMap};
use kvorum_core::{KeyspaceId, Slot};

use super::{FullKey, Write};

/// An empty map keeps memory for this many keys.
const IDLE_CAPACITY: usize = 2048;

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
#[derive(Debug, Default)]
pub(super) struct Writes {
    by_key: HashMap<FullKey, Write, FixedState>,
    /// The keys of the pages. Only deleting or copying a collection needs their order, so it is kept
    /// from the first such command on, until writes are released.
    page_order: OnceCell<BTreeSet<FullKey>>,
}

impl Writes {
    pub(super) fn new(seed: u64) -> Writes {
        Writes { by_key: HashMap::with_hasher(FixedState::with_seed(seed)), ..Writes::default() }
    }

    #[inline]
    pub(super) fn get(&self, key: KeyRef<'_>) -> Option<&Write> {
        self.by_key.get(&key)
    }

    pub(super) fn get_mut(&mut self, key: &FullKey) -> Option<&mut Write> {
        self.by_key.get_mut(key)
    }

    #[inline]
    pub(super) fn insert(&mut self, key: FullKey, write: Write) -> Option<Write> {
        if let Some(order) = self.page_order.get_mut().filter(|_| key.0.holds_pages()) {
            order.insert(key.clone());
        }
        self.by_key.insert(key, write)
    }

    pub(super) fn remove(&mut self, key: &FullKey) -> Option<Write> {
        if let Some(order) = self.page_order.get_mut() {
            order.remove(key);
        }
        self.by_key.remove(key)
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Write) -> bool) {
        self.by_key.retain(|_, write| keeps(write));
        self.page_order.take();
    }

    pub(super) fn clear(&mut self) {
        self.by_key.clear();
        self.by_key.shrink_to(IDLE_CAPACITY);
        self.page_order.take();
    }

    /// The written keys of the keyspace of `from` that follow it and are `below_end`, in no order.
    pub(super) fn between(
        &self,
        from: &FullKey,
        below_end: impl Fn(&FullKey) -> bool,
    ) -> Vec<&FullKey> {
        let is_within = |key: &&FullKey| key.0 == from.0 && below_end(key);
        let keys = self.by_key.keys();
        if !from.0.holds_pages() {
            return keys.filter(|key| *key >= from).filter(is_within).collect();
        }
        let pages = || keys.filter(|key| key.0.holds_pages()).cloned().collect();
        self.page_order.get_or_init(pages).range(from..).take_while(is_within).collect()
    }
}
