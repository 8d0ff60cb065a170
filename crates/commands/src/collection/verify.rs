//! Checks that the pages of a collection or string fit its metadata.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::{Store, Stored, ValueType};
use xxhash_rust::xxh3::xxh3_64;

use super::entry::{Cell, Element, Entry, overflow_pages};
use super::pages::{Pages, weight};
use super::{Collection, PagedString, delta};
use crate::action::Value;
use crate::overlay::FullKey;

/// Why a collection cannot be verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A record fails its checksum, or has an unknown format.
    Unreadable,
    /// The records are intact, but from different versions of the collection.
    Torn,
}

/// Reads a whole collection or paged string, and returns the keys of the pages that its metadata reaches.
///
/// # Errors
/// [`Defect`], if a page is unreadable or missing, or a count disagrees.
pub fn verify_collection(store: &mut dyn Store, key: &FullKey) -> Result<BTreeSet<Bytes>, Defect> {
    let stored = store.value(key.0, key.1, &key.2).ok().flatten();
    let (Stored { header, .. }, bytes) = stored.ok_or(Defect::Unreadable)?;
    if header.value_type == ValueType::PAGED_STRING {
        let string = PagedString::decode(key, bytes).map_err(|_| Defect::Unreadable)?;
        let mut walk = Walk { store, pages: &string.pages, reached: BTreeSet::new(), bytes: 0 };
        string.verify(&mut walk)?;
        return walk.finish();
    }
    let collection =
        Collection::decode(key.clone(), Value { header, bytes }).map_err(|_| Defect::Unreadable)?;
    let mut walk = Walk { store, pages: &collection.pages, reached: BTreeSet::new(), bytes: 0 };
    let [elements, groups] = &collection.trees;
    // A new score changes no count and no size, but both copies of the member.
    let is_sorted_set = header.value_type == ValueType::ZSET;
    let mut unmatched = BTreeSet::new();
    elements.verify(&mut walk, |element| unmatched.extend(is_sorted_set.then(|| hash(element))))?;
    let mut has_surplus = false;
    collection.map.verify(&mut walk, |element| {
        has_surplus |= is_sorted_set
            && !unmatched.remove(&hash(element))
            && !collection.may_be_stale(&element.value).unwrap_or(false);
    })?;
    groups.verify(&mut walk, |_| {})?;
    ensure(unmatched.is_empty() && !has_surplus)?;
    walk.finish()
}

/// The pages that a traversal has read.
pub(super) struct Walk<'w> {
    store: &'w mut dyn Store,
    pages: &'w Pages,
    reached: BTreeSet<Bytes>,
    bytes: u64,
}

impl Walk<'_> {
    /// A page; empty if it does not exist.
    pub(super) fn read(&mut self, number: u64) -> Result<Bytes, Defect> {
        let (base_key, delta_key) = self.pages.id().page_keys(number);
        let base = self.record(base_key)?;
        match self.record(delta_key)? {
            delta if delta.is_empty() => Ok(base),
            delta => delta::apply(&base, &delta).ok_or(Defect::Torn),
        }
    }

    fn record(&mut self, key: Bytes) -> Result<Bytes, Defect> {
        let stored = self.store.value(self.pages.keyspace, self.pages.slot, &key);
        let Some((_, bytes)) = stored.map_err(|_| Defect::Unreadable)? else {
            return Ok(Bytes::new());
        };
        // Each page has one owner, which also rules out cycles.
        ensure(self.reached.insert(key))?;
        self.bytes += weight(bytes.len());
        Ok(bytes)
    }

    fn finish(self) -> Result<BTreeSet<Bytes>, Defect> {
        ensure(self.pages.is_estimate() || self.bytes == self.pages.stored_bytes())?;
        Ok(self.reached)
    }

    /// Reads an element, with its overflow pages.
    pub(super) fn element(&mut self, entry: &Entry<'_>, within: &Bytes) -> Result<Element, Defect> {
        Ok(Element { key: self.cell(entry.key, within)?, value: self.cell(entry.value, within)? })
    }

    fn cell(&mut self, cell: Cell<'_>, within: &Bytes) -> Result<Bytes, Defect> {
        match cell {
            Cell::Inline(bytes) => Ok(within.slice_ref(bytes)),
            Cell::Overflow { page, len } => {
                let mut bytes = Vec::new();
                for (number, len) in overflow_pages(page, len) {
                    let chunk = self.read(number)?;
                    ensure(chunk.len() == len)?;
                    bytes.extend_from_slice(&chunk);
                }
                Ok(bytes.into())
            }
        }
    }
}

/// A member of a sorted set has the same hash in the map and in the tree, because the tree's keys are
/// a value of the map followed by its key.
fn hash(Element { key, value }: &Element) -> u64 {
    xxh3_64(&[&value[..], key].concat())
}

pub(super) fn ensure(holds: bool) -> Result<(), Defect> {
    holds.then_some(()).ok_or(Defect::Torn)
}
