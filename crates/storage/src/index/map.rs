//! The ordered map of one slot: a sorted list of [leaves](super::leaf), usually of just one.

use super::leaf::{Leaf, MAX_BUILT, Row};
use super::{Entry, IndexKey};

/// Keys and their entries.
#[derive(Clone, Debug)]
pub(super) enum KeyMap {
    One(Leaf),
    Many(Box<Leaves>),
}

/// Leaves that are not empty.
#[derive(Clone, Debug)]
pub(super) struct Leaves {
    /// The lower bound of each leaf but the first.
    bounds: Vec<IndexKey>,
    leaves: Vec<Leaf>,
}

impl Default for KeyMap {
    fn default() -> KeyMap {
        KeyMap::One(Leaf::default())
    }
}

impl KeyMap {
    /// The map of rows in ascending order. Each run, of 1 to [`MAX_BUILT`] rows, becomes a leaf.
    pub(super) fn from_sorted(mut runs: Vec<Vec<Row>>) -> KeyMap {
        if runs.len() <= 1 {
            return KeyMap::One(Leaf::new(runs.pop().unwrap_or_default(), 0));
        }
        let firsts = runs.iter().skip(1).filter_map(|rows| rows.first());
        let bounds = firsts.map(|row| row.key.clone()).collect();
        let leaves = runs.into_iter().map(|rows| Leaf::new(rows, 0)).collect();
        KeyMap::Many(Box::new(Leaves { bounds, leaves }))
    }

    /// The leaf that a key belongs in.
    #[inline]
    pub(super) fn leaf(&self, key: &[u8]) -> Option<&Leaf> {
        self.leaves().get(self.position(key))
    }

    pub(super) fn get_mut(&mut self, key: &[u8]) -> Option<&mut Entry> {
        let at = self.position(key);
        self.leaves_mut().get_mut(at)?.get_mut(key)
    }

    /// Sets the entry of a key and returns the one it had.
    #[inline]
    pub(super) fn insert(&mut self, key: &[u8], entry: Entry) -> Option<Entry> {
        loop {
            let at = self.position(key);
            match self.leaves_mut().get_mut(at)?.insert(key, entry) {
                Some(old) => return old,
                None => self.grow(at),
            }
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let at = self.position(key);
        let old = self.leaves_mut().get_mut(at)?.remove(key)?;
        self.shrink(at, at);
        Some(old)
    }

    /// Removes the keys `from..to` and visits each, in no order.
    pub(super) fn remove_range(
        &mut self,
        from: &[u8],
        to: &[u8],
        mut removed: impl FnMut(&IndexKey, &Entry),
    ) {
        let first = self.position(from);
        let last = self.position(to);
        let from = IndexKey::new(from);
        let to = IndexKey::new(to);
        for leaf in self.leaves_mut().get_mut(first..=last).unwrap_or_default() {
            leaf.remove_range(&from, &to, &mut removed);
        }
        self.shrink(first, last);
    }

    pub(super) fn into_leaves(self) -> Vec<Leaf> {
        match self {
            KeyMap::One(leaf) => vec![leaf],
            KeyMap::Many(many) => many.leaves,
        }
    }

    /// All entries, in no order.
    pub(super) fn unordered(&self) -> impl Iterator<Item = (&IndexKey, &Entry)> {
        self.leaves().iter().flat_map(Leaf::unordered)
    }

    /// All entries, in no order.
    pub(super) fn unordered_mut(&mut self) -> impl Iterator<Item = (&IndexKey, &mut Entry)> {
        self.leaves_mut().iter_mut().flat_map(Leaf::unordered_mut)
    }

    /// The entries from `from` on, and before `to` if there is one, in order.
    pub(super) fn range<'a>(
        &'a self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a IndexKey, &'a Entry)> + use<'a> {
        let end = to.map_or(self.leaves().len(), |to| self.position(to) + 1);
        let leaves = self.leaves().get(self.position(from)..end).unwrap_or_default();
        let from = IndexKey::new(from);
        let to = to.map(IndexKey::new);
        leaves.iter().flat_map(move |leaf| leaf.range(&from, to.as_ref()))
    }

    #[inline]
    fn position(&self, key: &[u8]) -> usize {
        match self {
            KeyMap::One(_) => 0,
            KeyMap::Many(many) => many.bounds.partition_point(|bound| bound.as_slice() <= key),
        }
    }

    #[inline]
    fn leaves(&self) -> &[Leaf] {
        match self {
            KeyMap::One(leaf) => std::slice::from_ref(leaf),
            KeyMap::Many(many) => &many.leaves,
        }
    }

    #[inline]
    fn leaves_mut(&mut self) -> &mut [Leaf] {
        match self {
            KeyMap::One(leaf) => std::slice::from_mut(leaf),
            KeyMap::Many(many) => &mut many.leaves,
        }
    }

    /// Rebuilds a full leaf with more room, or splits it.
    #[cold]
    fn grow(&mut self, at: usize) {
        let Some(leaf) = self.leaves_mut().get_mut(at) else { return };
        let mut rows = leaf.take_sorted();
        let upper =
            rows.split_off(if rows.len() > MAX_BUILT { rows.len() / 2 } else { rows.len() });
        *leaf = Leaf::growing(rows);
        let Some(bound) = upper.first().map(|row| row.key.clone()) else { return };
        let upper = Leaf::growing(upper);
        match self {
            KeyMap::One(lower) => {
                let leaves = vec![std::mem::take(lower), upper];
                *self = KeyMap::Many(Box::new(Leaves { bounds: vec![bound], leaves }));
            }
            KeyMap::Many(many) => {
                many.bounds.insert(at, bound);
                many.leaves.insert(at + 1, upper);
            }
        }
    }

    /// Rebuilds the sparse leaves among `first..=last`, and drops the empty ones.
    fn shrink(&mut self, first: usize, last: usize) {
        let mut emptied = false;
        for leaf in self.leaves_mut().get_mut(first..=last).unwrap_or_default() {
            if leaf.len() == 0 {
                (*leaf, emptied) = (Leaf::default(), true);
            } else if leaf.is_sparse() {
                *leaf = Leaf::growing(leaf.take_sorted());
            }
        }
        let (KeyMap::Many(many), true) = (&mut *self, emptied) else { return };
        let Leaves { bounds, leaves } = &mut **many;
        // The first leaf that stays needs no bound.
        let mut stays = leaves.iter().map(|leaf| leaf.len() > 0);
        let mut follows = stays.next() == Some(true);
        bounds.retain(|_| stays.next() == Some(true) && std::mem::replace(&mut follows, true));
        leaves.retain(|leaf| leaf.len() > 0);
        if leaves.len() <= 1 {
            *self = KeyMap::One(leaves.pop().unwrap_or_default());
        }
    }
}

#[cfg(test)]
mod tests;
