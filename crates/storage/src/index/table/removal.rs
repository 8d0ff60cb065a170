//! Range deletion, which must read every key in the range.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::Table;
use crate::index::{Entry, IndexKey, SlotId};
use crate::log::record::{Kind, RecordRef};

impl Table {
    /// See [`Index::remove`](crate::index::Index::remove).
    pub(in crate::index) fn remove(
        &mut self,
        removal: &RecordRef<'_>,
        mut removed: impl FnMut(usize, &Entry),
    ) {
        let RecordRef { keyspace, slot, key: from, value: to, .. } = *removal;
        let unit = (keyspace, slot);
        if removal.kind == Kind::Deleted {
            if let Some(entry) = self.set(unit, from, None) {
                removed(from.len(), &entry);
            }
            return;
        }
        if from >= to || self.stats(unit).keys == 0 {
            return;
        }
        let mut gone = Vec::new();
        self.scan((unit, from), |place, entry| {
            if place >= (unit, to) {
                return ControlFlow::Break(());
            }
            gone.push((IndexKey::new(place.1), *entry));
            ControlFlow::Continue(())
        });
        for (key, entry) in gone {
            self.replace(unit, key.as_slice(), Some(entry), None);
            removed(key.as_slice().len(), &entry);
        }
    }

    /// How many keys lie in a range of a slot, `most` at most, and the first one behind those.
    pub(crate) fn count_in(
        &self,
        unit: SlotId,
        from: &[u8],
        to: &[u8],
        most: usize,
    ) -> (usize, Option<Bytes>) {
        let mut count = 0;
        let mut next = None;
        if from >= to || self.stats(unit).keys == 0 {
            return (count, next);
        }
        self.scan((unit, from), |place, _| {
            if place >= (unit, to) {
                return ControlFlow::Break(());
            }
            if count == most {
                next = Some(Bytes::copy_from_slice(place.1));
                return ControlFlow::Break(());
            }
            count += 1;
            ControlFlow::Continue(())
        });
        (count, next)
    }
}
