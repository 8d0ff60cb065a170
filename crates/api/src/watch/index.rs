//! What a watch covers, and the index that finds the watches of a key.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use kvorum_core::{EventKind, KeyEvent, Slot};

use super::slots::Slots;

/// The keys of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    Key(Bytes),
    Prefix(Bytes),
}

impl Target {
    /// The slots that its keys can have.
    pub fn slots(&self) -> Slots {
        match self {
            Target::Key(key) => Slot::of(key)..=Slot::of(key),
            Target::Prefix(_) => Slot::ALL,
        }
    }

    /// Whether an event in its slots concerns it.
    pub fn matches(&self, event: &KeyEvent) -> bool {
        match self {
            _ if matches!(event.kind, EventKind::Flush { .. }) => true,
            Target::Key(key) => event.key == *key,
            Target::Prefix(prefix) => event.key.starts_with(prefix),
        }
    }
}

type Ids = HashMap<Bytes, BTreeSet<u64>>;

/// Ids by target. A search costs one lookup for each distinct length of prefix.
#[derive(Debug, Default)]
pub struct Index {
    keys: Ids,
    /// By their length.
    prefixes: BTreeMap<usize, Ids>,
}

impl Index {
    pub fn insert(&mut self, target: &Target, id: u64) {
        let (ids, text) = self.table(target);
        ids.entry(text.clone()).or_default().insert(id);
    }

    pub fn remove(&mut self, target: &Target, id: u64) {
        let (ids, text) = self.table(target);
        if ids.get_mut(text).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            ids.remove(text);
        }
        if self.prefixes.get(&text.len()).is_some_and(Ids::is_empty) {
            self.prefixes.remove(&text.len());
        }
    }

    /// The ids whose targets include a key.
    pub fn find(&self, key: &[u8]) -> impl Iterator<Item = u64> {
        let lengths = self.prefixes.range(..=key.len());
        let prefixes = lengths.filter_map(|(length, ids)| ids.get(key.get(..*length)?));
        self.keys.get(key).into_iter().chain(prefixes).flatten().copied()
    }

    fn table<'a>(&mut self, target: &'a Target) -> (&mut Ids, &'a Bytes) {
        match target {
            Target::Key(key) => (&mut self.keys, key),
            Target::Prefix(prefix) => (self.prefixes.entry(prefix.len()).or_default(), prefix),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_finds_what_a_scan_finds(
            watches in prop::collection::vec(("[ab]{0,3}", any::<bool>(), any::<bool>()), 0..20),
            key in "[ab]{1,4}",
        ) {
            let mut index = Index::default();
            let mut expected = vec![];
            let mut removed = vec![];
            for (id, (text, is_key, stays)) in (0..).zip(watches) {
                let covers = if is_key { key == text } else { key.starts_with(&text) };
                let target =
                    if is_key { Target::Key(text.into()) } else { Target::Prefix(text.into()) };
                index.insert(&target, id);
                expected.extend((covers && stays).then_some(id));
                removed.extend((!stays).then_some((target, id)));
            }
            for (target, id) in removed {
                index.remove(&target, id);
            }
            let mut found: Vec<u64> = index.find(key.as_bytes()).collect();
            found.sort_unstable();
            prop_assert_eq!(found, expected);
            prop_assert!(index.prefixes.values().all(|ids| !ids.is_empty()));
        }
    }
}
