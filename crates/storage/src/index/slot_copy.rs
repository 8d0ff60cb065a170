//! An exact copy of a large slot as of one moment, taken piece by piece while the slot changes.

use std::collections::BTreeMap;

use super::{Entry, SlotId, SlotIndex};

/// A piece also ends at so many bytes of keys.
pub(crate) const PIECE_KEY_BYTES: usize = 512 << 10;

#[derive(Clone, Debug)]
pub(super) struct SlotCopy {
    pub(super) id: SlotId,
    /// The keys from this one on are still to be copied.
    next: Vec<u8>,
    /// What those that have changed since were at that moment.
    before: BTreeMap<Vec<u8>, Option<Entry>>,
    /// The slot as it was cleared. It changes no more.
    pub(super) cleared: Option<SlotIndex>,
}

impl SlotCopy {
    pub(super) const fn new(id: SlotId) -> SlotCopy {
        SlotCopy { id, next: Vec::new(), before: BTreeMap::new(), cleared: None }
    }

    /// Whether it still reads this slot of the index.
    pub(super) fn reads(&self, id: SlotId) -> bool {
        self.id == id && self.cleared.is_none()
    }

    /// Notes that a key of the slot changes, whose entry was `old`.
    pub(super) fn note(&mut self, key: &[u8], old: Option<&Entry>) {
        if *key >= *self.next && !self.before.contains_key(key) {
            self.before.insert(key.to_vec(), old.copied());
        }
    }

    /// Shows the next keys in order, at most twice `most`. Returns whether they were the last.
    pub(super) fn advance(
        &mut self,
        present: Option<&SlotIndex>,
        most: usize,
        mut visit: impl FnMut(&[u8], &Entry),
    ) -> bool {
        let slot = self.cleared.as_ref().or(present);
        let rest = slot.into_iter().flat_map(|slot| slot.range(&self.next, None));
        let mut piece: Vec<_> = rest.take(most + 1).map(|(key, it)| (key.as_slice(), it)).collect();
        let ends = [
            first_beyond(piece.iter().map(|(key, _)| *key), most),
            first_beyond(self.before.keys().map(Vec::as_slice), most),
        ];
        let end = ends.into_iter().flatten().min().map(<[u8]>::to_vec);
        let later = end.as_ref().map(|end| self.before.split_off(end)).unwrap_or_default();
        let changed = std::mem::replace(&mut self.before, later);
        piece.retain(|(key, _)| {
            end.as_deref().is_none_or(|end| *key < end) && !changed.contains_key(*key)
        });
        piece.extend(changed.iter().filter_map(|(key, old)| Some((key.as_slice(), old.as_ref()?))));
        // The stable sort merges the two runs.
        piece.sort_by_key(|(key, _)| *key);
        piece.into_iter().for_each(|(key, entry)| visit(key, entry));
        let is_done = end.is_none();
        self.next = end.unwrap_or_default();
        is_done
    }
}

/// The first of these keys that does not fit into a piece.
fn first_beyond<'k>(keys: impl Iterator<Item = &'k [u8]>, most: usize) -> Option<&'k [u8]> {
    let mut bytes = 0;
    let found = keys.enumerate().find(|(at, key)| {
        bytes += key.len();
        *at == most || bytes > PIECE_KEY_BYTES
    });
    found.map(|(_, key)| key)
}
