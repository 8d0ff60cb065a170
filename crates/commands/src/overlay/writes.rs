//! The overlay's map of unapplied writes.

use std::collections::{BTreeMap, HashMap};

use foldhash::fast::FixedState;

use super::{FullKey, Write};

/// An empty map keeps memory for this many keys.
const IDLE_CAPACITY: usize = 2048;

/// Writes by key. Keys are hashed, because every command looks one up. Pages are ordered, because
/// deleting or copying a collection lists them.
#[derive(Debug, Default)]
pub(super) struct Writes {
    keys: HashMap<FullKey, Write, FixedState>,
    pages: BTreeMap<FullKey, Write>,
}

impl Writes {
    pub(super) fn new(seed: u64) -> Writes {
        Writes { keys: HashMap::with_hasher(FixedState::with_seed(seed)), pages: BTreeMap::new() }
    }

    #[inline]
    pub(super) fn get(&self, key: &FullKey) -> Option<&Write> {
        if key.0.holds_pages() { self.pages.get(key) } else { self.keys.get(key) }
    }

    pub(super) fn get_mut(&mut self, key: &FullKey) -> Option<&mut Write> {
        if key.0.holds_pages() { self.pages.get_mut(key) } else { self.keys.get_mut(key) }
    }

    #[inline]
    pub(super) fn insert(&mut self, key: FullKey, write: Write) -> Option<Write> {
        if key.0.holds_pages() {
            self.pages.insert(key, write)
        } else {
            self.keys.insert(key, write)
        }
    }

    pub(super) fn remove(&mut self, key: &FullKey) -> Option<Write> {
        if key.0.holds_pages() { self.pages.remove(key) } else { self.keys.remove(key) }
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Write) -> bool) {
        self.keys.retain(|_, write| keeps(write));
        self.pages.retain(|_, write| keeps(write));
    }

    pub(super) fn clear(&mut self) {
        self.keys.clear();
        self.keys.shrink_to(IDLE_CAPACITY);
        self.pages.clear();
    }

    /// The written keys of the keyspace of `from` that follow it and are `below_end`, in no order.
    pub(super) fn between(
        &self,
        from: &FullKey,
        below_end: impl Fn(&FullKey) -> bool,
    ) -> Vec<&FullKey> {
        let is_within = |key: &&FullKey| key.0 == from.0 && below_end(key);
        if from.0.holds_pages() {
            self.pages.range(from..).map(|(key, _)| key).take_while(is_within).collect()
        } else {
            self.keys.keys().filter(|key| *key >= from).filter(is_within).collect()
        }
    }
}
