//! Subtrees and long cells that were cut off unread, and the search by which the sweep finds their pages.
//!
//! An *unlink marker* is an already expired record with the key `0 | id | number u64`:
//!
//! ```text
//! value: format u8 | for each subtree: page number varint | height varint
//! ```
//!
//! The search keeps no state. Pages are deleted before their parents, so it finds the rest after any
//! interruption.

use bytes::Bytes;
use kvorum_core::{Intent, LookupError, Store, Want};

use super::delta;
use super::entry::{Cell, entries, overflow_pages, put_varint, take_varint};
use super::garbage::{GARBAGE, marker};
use super::pages::{CollectionId, KEY_BYTES, PAGING_FORMAT, Pages};
use super::tree::link;
use crate::evaluate::Evaluation;
use crate::overlay::FullKey;

/// No tree is higher.
const MAX_HEIGHT: u64 = 64;

/// The subtrees that one removal has cut off.
#[derive(Default)]
pub(super) struct Unlinked {
    roots: Vec<u8>,
    pub(super) elements: u64,
}

impl Unlinked {
    pub(super) fn push(&mut self, page: u64, height: u64, elements: u64) {
        put_varint(&mut self.roots, page);
        put_varint(&mut self.roots, height);
        self.elements += elements;
    }

    /// Writes their marker. The collection's pages must have been saved.
    pub(super) fn save(self, pages: &mut Pages, evaluation: &mut Evaluation<'_>) {
        let name = pages.id().key(GARBAGE, &pages.next_number().to_be_bytes());
        let value = marker(evaluation.version, [&[PAGING_FORMAT][..], &self.roots].concat().into());
        let key = (pages.keyspace, pages.slot, name);
        evaluation.overlay.put_deferred(key, value, Intent::Delete, false);
    }
}

/// The leaves that hold unlinked cells, and the stored bytes of both.
pub(super) struct UnlinkedCells {
    leaves: Vec<u64>,
    bytes: u64,
}

impl UnlinkedCells {
    pub(super) const NONE: UnlinkedCells = UnlinkedCells { leaves: Vec::new(), bytes: 0 };

    pub(super) fn push(&mut self, leaf: u64, bytes: u64) {
        self.leaves.push(leaf);
        self.bytes += bytes;
    }

    /// Writes their marker, if there are any. The collection's pages must have been saved.
    pub(super) fn save(self, pages: &mut Pages, evaluation: &mut Evaluation<'_>) {
        if self.leaves.is_empty() {
            return;
        }
        pages.subtract_estimate(self.bytes);
        evaluation.overlay.note_garbage(self.bytes);
        let mut unlinked = Unlinked::default();
        for leaf in self.leaves {
            unlinked.push(leaf, 0, 0);
        }
        unlinked.save(pages, evaluation);
    }
}

/// Whether a key of a companion keyspace is that of an unlink marker.
#[must_use]
pub fn is_unlink_marker(key: &[u8]) -> bool {
    key.len() == KEY_BYTES && key.starts_with(GARBAGE)
}

/// About `most` keys under an unlink marker, in the order in which they must be deleted. The marker is
/// the last once nothing else is left. What is cold or unreadable stays, with the pages above it.
#[must_use]
pub fn unlinked_keys(store: &mut dyn Store, marker: &FullKey, most: usize) -> Vec<FullKey> {
    let id = marker.2.get(GARBAGE.len()..).and_then(<[u8]>::first_chunk).copied();
    let value = store.cached_value(marker.0, marker.1, &marker.2);
    let (Some(id), Ok(Some((_, value)))) = (id, value) else { return Vec::new() };
    let mut search = Search { store, marker, id: CollectionId(id), keys: Vec::new(), left: most };
    let mut roots = value.get(1..).unwrap_or_default();
    let mut is_done = true;
    while let Some((page, height)) = take_varint(&mut roots).zip(take_varint(&mut roots)) {
        is_done &= search.subtree(page, height.min(MAX_HEIGHT));
    }
    search.keys.extend(is_done.then(|| marker.clone()));
    search.keys
}

struct Search<'s> {
    store: &'s mut dyn Store,
    marker: &'s FullKey,
    id: CollectionId,
    keys: Vec<FullKey>,
    /// How many more pages may be listed or missed.
    left: usize,
}

/// Each method returns whether everything that it covers is listed or gone.
impl Search<'_> {
    fn subtree(&mut self, number: u64, height: u64) -> bool {
        if self.left == 0 {
            return false;
        }
        let page = match self.read(number) {
            Ok(Some(page)) => page,
            Ok(None) => return true,
            Err(_) => return self.skip(),
        };
        let mut is_done = true;
        for entry in entries(&page) {
            is_done &= match height {
                0 => self.cell(entry.key) && self.cell(entry.value),
                _ => self.subtree(link(&entry).1, height - 1),
            };
        }
        is_done && self.list(number)
    }

    fn cell(&mut self, cell: Cell<'_>) -> bool {
        let Cell::Overflow { page, len } = cell else { return true };
        // Chunks are deleted in order, so a binary search finds the first that is left.
        let chunks = overflow_pages(page, len);
        let mut deleted = 0;
        let mut end = chunks.len();
        let first = overflow_pages(page, len).next().map_or(0, |(number, _)| number);
        while deleted < end {
            let middle = deleted.midpoint(end);
            match self.exists(first + middle as u64) {
                Some(true) => end = middle,
                Some(false) => deleted = middle + 1,
                None => return self.skip(),
            }
        }
        (first + deleted as u64..first + chunks.len() as u64).all(|number| {
            match self.exists(number) {
                Some(true) => self.list(number),
                Some(false) => true,
                None => self.skip(),
            }
        })
    }

    fn list(&mut self, number: u64) -> bool {
        if self.left == 0 {
            return false;
        }
        self.left -= 1;
        self.keys.push((self.marker.0, self.marker.1, self.id.page_keys(number).0));
        true
    }

    const fn skip(&mut self) -> bool {
        self.left = self.left.saturating_sub(1);
        false
    }

    /// `None` for a miss, or when the search is over.
    fn exists(&mut self, number: u64) -> Option<bool> {
        let (keyspace, slot, _) = *self.marker;
        let (key, _) = self.id.page_keys(number);
        let is_located = self.left > 0 && self.store.locate(keyspace, slot, &key, Want::Header);
        is_located.then(|| self.store.header(keyspace, slot, &key).is_some())
    }

    fn read(&mut self, number: u64) -> Result<Option<Bytes>, LookupError> {
        let (keyspace, slot, _) = *self.marker;
        let (base_key, delta_key) = self.id.page_keys(number);
        let base = self.store.cached_value(keyspace, slot, &base_key);
        let delta = self.store.cached_value(keyspace, slot, &delta_key)?;
        let Some((stored, base)) = base? else { return Ok(None) };
        let page = delta.map_or(Some(base.clone()), |(_, delta)| delta::apply(&base, &delta));
        page.map(Some).ok_or(LookupError::Corrupt(stored.header))
    }
}
