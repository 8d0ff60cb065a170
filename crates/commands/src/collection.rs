//! The storage of hashes, lists, sets, sorted sets and streams, and of long [strings](string).
//!
//! A collection is a metadata record under its key, plus [pages](pages) in the same slot of the
//! [companion keyspace](kvorum_core::KeyspaceId::pages). It has a hash table ([`Map`]) and two
//! counted B+trees ([`Tree`]), of which each type uses what it needs. Their roots are in the
//! metadata, so a small collection is one record.
//!
//! ```text
//! metadata: as for all pages | map | tree | tree | extra
//! ```
//!
//! **Invariant:** every change rewrites the metadata, so its version is that of the whole
//! collection, and pages are reachable from exactly one metadata record or garbage marker.

mod assembled;
mod delta;
mod entry;
mod garbage;
mod map;
mod pager;
mod pages;
mod sizes;
mod stale;
mod string;
#[cfg(test)]
mod tests;
mod timer;
mod tree;
mod unlinked;
mod verify;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::codec::DecodeError;
use kvorum_core::{Cursor, Header, Intent, NotifyEvent, Slot, ValueType};

pub(crate) use self::assembled::AssembledPages;
pub(crate) use self::entry::Element;
pub use self::garbage::{
    GARBAGE, audited_pages, evict, expire, is_retained, page_prefix, pages_of_collection,
    pages_of_garbage,
};
pub(crate) use self::garbage::{delete, replace};
pub(crate) use self::map::Map;
use self::map::MapRoot;
use self::pager::Pager;
pub use self::pages::PAGE;
pub(crate) use self::pages::is_delta;
use self::pages::{CollectionId, ID_BYTES, Pages};
pub use self::sizes::PageSizes;
pub(crate) use self::stale::SCORE_BYTES;
pub(crate) use self::string::PagedString;
pub use self::string::{Rewind, ValueCache};
pub use self::timer::is_timer;
pub(crate) use self::timer::{cancel_timer, timer_owner};
pub(crate) use self::tree::Tree;
use self::tree::TreeRoot;
use self::unlinked::UnlinkedCells;
pub use self::unlinked::{is_unlink_marker, unlinked_keys};
pub use self::verify::{Defect, verify_collection};
use crate::action::Value;
use crate::db::Db;
use crate::error::CommandError;
use crate::evaluate::{Budget, Evaluation};
use crate::overlay::FullKey;

/// An open collection, which buffers its changes until [`Db::save`].
pub(crate) struct Collection {
    key: FullKey,
    value_type: ValueType,
    /// The record that it was read from.
    header: Option<Header>,
    /// The number of elements in that record.
    stored_len: u64,
    pages: Pages,
    map: MapRoot,
    trees: [TreeRoot; 2],
    /// A few bytes for the type's own use.
    pub(crate) extra: Bytes,
    /// Whether saving it retries the commands blocked on its key. A stream sets this where needed.
    pub(crate) wakes: bool,
}

impl Collection {
    pub(crate) fn new(
        key: FullKey,
        value_type: ValueType,
        evaluation: &mut Evaluation<'_>,
    ) -> Collection {
        let pages = Pages::new(&key, CollectionId::next(evaluation));
        let (map, trees, extra) = Default::default();
        Collection {
            key,
            value_type,
            header: None,
            stored_len: 0,
            pages,
            map,
            trees,
            extra,
            wakes: true,
        }
    }

    pub(crate) fn decode(
        key: FullKey,
        Value { header, mut bytes }: Value,
    ) -> Result<Collection, DecodeError> {
        let input = &mut bytes;
        let collection = Collection {
            stored_len: 0,
            pages: Pages::decode(&key, input)?,
            map: MapRoot::decode(input)?,
            trees: [TreeRoot::decode(input)?, TreeRoot::decode(input)?],
            extra: std::mem::take(input),
            key,
            value_type: header.value_type,
            header: Some(header),
            wakes: header.value_type != ValueType::STREAM,
        };
        Ok(Collection { stored_len: collection.len(), ..collection })
    }

    /// Removes all elements in constant time, and keeps the expiry.
    pub(crate) fn clear(&mut self, evaluation: &mut Evaluation<'_>) {
        let new = Collection::new(self.key.clone(), self.value_type, evaluation);
        *self = Collection { header: self.header, stored_len: self.stored_len, ..new };
    }

    /// Roughly the most that the changes of its pages add to an entry. It only grows.
    pub(crate) const fn written_bytes(&self) -> usize {
        self.pages.written_bytes
    }

    /// From now on, an element whose deletion would add more bytes to the entry is left to the sweep.
    pub(crate) const fn limit_deletions(&mut self, bytes: usize) {
        self.pages.max_deletion_bytes = bytes;
    }

    pub(crate) fn key(&self) -> &Bytes {
        &self.key.2
    }

    /// The number of elements: those of the first tree, or else of the map.
    pub(crate) const fn len(&self) -> u64 {
        let in_tree = self.trees[0].len();
        if in_tree > 0 || matches!(self.value_type, ValueType::ZSET) {
            in_tree
        } else {
            self.map.len()
        }
    }

    /// Whether its map is packed into the metadata, in insertion order.
    pub(crate) const fn is_packed(&self) -> bool {
        self.map.is_packed()
    }

    /// Bytes of its records on one replica, with their overhead in the log.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.pages.stored_bytes() + self.header.map_or(0, |header| header.value_len.into())
    }

    pub(crate) fn map<'c, 'e, 'a>(&'c mut self, db: &'c mut Db<'e, 'a>) -> Map<'c, 'e, 'a> {
        Map::new(&mut self.map, Pager::new(&mut self.pages, db))
    }

    /// The tree of the elements.
    pub(crate) fn tree<'c, 'e, 'a>(&'c mut self, db: &'c mut Db<'e, 'a>) -> Tree<'c, 'e, 'a> {
        Tree::new(&mut self.trees[0], Pager::new(&mut self.pages, db))
    }

    /// The second tree, for the consumer groups of a stream or the field expiries of a hash.
    pub(crate) fn second_tree<'c, 'e, 'a>(
        &'c mut self,
        db: &'c mut Db<'e, 'a>,
    ) -> Tree<'c, 'e, 'a> {
        Tree::new(&mut self.trees[1], Pager::new(&mut self.pages, db))
    }

    /// Allows entries of format 4 in the second tree.
    pub(crate) fn enable_auxiliary(&mut self) {
        self.pages.mark_auxiliary();
    }

    /// Allows the consumers of format 5 there.
    pub(crate) const fn enable_active_times(&mut self) {
        self.pages.mark_active_times();
    }

    pub(crate) const fn has_auxiliary(&self) -> bool {
        self.pages.has_auxiliary()
    }

    pub(crate) fn save<'a>(
        mut self,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
        event: Option<NotifyEvent>,
    ) -> Result<(), CommandError> {
        let Evaluation { overlay, store, version, .. } = evaluation;
        let old = self.header.or_else(|| overlay.header(*store, &self.key));
        let added = self.len().cast_signed() - self.stored_len.cast_signed();
        if added < 0 || self.value_type == ValueType::LIST {
            overlay.note_enqueued(added);
        }
        if self.len() == 0 && self.value_type != ValueType::STREAM {
            // Storing an empty result is only a deletion.
            if let Some(event) = event.filter(|event| !event.name().ends_with("store")) {
                overlay.notify(&self.key, event);
            }
            if let Some(old) = old {
                delete(overlay, *store, self.key, &old, *version);
            }
            return Ok(());
        }
        if let Some(old) = old.filter(|_| !self.pages.is_stored()) {
            replace(overlay, *store, &self.key, &old, *version);
        }
        let is_new = old.is_none_or(|old| !old.live_at(version.hlc.wall_ms()));
        for event in is_new.then_some(NotifyEvent::New).into_iter().chain(event) {
            overlay.notify(&self.key, event);
        }
        if self.is_consumed() {
            overlay.note_removal();
        }
        self.pages.save(evaluation, budget)?;
        std::mem::replace(&mut self.pages.unlinked_cells, UnlinkedCells::NONE)
            .save(&mut self.pages, evaluation);
        self.save_unlinked(evaluation);
        self.set_timer(evaluation);
        let mut value = Value::new(evaluation.version, self.value_type, self.encode());
        if let Some(header) = self.header {
            (value.header.tag, value.header.expire_ms) = (header.tag, header.expire_ms);
        }
        let intent = if old.is_some() { Intent::Value } else { Intent::NewKey };
        evaluation.overlay.put_deferred(self.key, value, intent, self.wakes);
        Ok(())
    }

    /// Leaves the unlinked subtrees to the sweep. Their size is taken to be their share of the elements.
    fn save_unlinked(&mut self, evaluation: &mut Evaluation<'_>) {
        let all: Vec<_> = self.trees.iter_mut().flat_map(|tree| tree.unlinked.drain(..)).collect();
        if all.is_empty() {
            return;
        }
        let removed: u64 = all.iter().map(|unlinked| unlinked.elements).sum();
        let kept = self.map.len() + self.trees.iter().map(TreeRoot::len).sum::<u64>();
        let share = u128::from(self.pages.stored_bytes()) * u128::from(removed);
        let bytes = u64::try_from(share / u128::from(removed + kept)).unwrap_or(u64::MAX);
        self.pages.subtract_estimate(bytes);
        evaluation.overlay.note_garbage(bytes);
        for unlinked in all {
            unlinked.save(&mut self.pages, evaluation);
        }
    }

    /// Whether elements were taken out. A worker may also rotate a list, or take entries of a stream
    /// through a consumer group, and neither changes the length.
    fn is_consumed(&self) -> bool {
        let is_queue = matches!(self.value_type, ValueType::LIST | ValueType::STREAM);
        self.header.is_some()
            && (self.len() < self.stored_len || is_queue && self.len() == self.stored_len)
    }

    fn encode(&self) -> Bytes {
        let roots =
            self.trees.iter().map(TreeRoot::root_bytes).sum::<usize>() + self.map.root_bytes();
        let mut out = BytesMut::with_capacity(64 + roots + self.extra.len());
        self.pages.encode(&mut out);
        self.map.encode(&mut out);
        self.trees.iter().for_each(|tree| tree.encode(&mut out));
        out.put_slice(&self.extra);
        out.freeze()
    }
}

/// Copies the pages of a collection or string to a slot, and returns the metadata of the copy.
pub(crate) fn copy<'a>(
    evaluation: &mut Evaluation<'a>,
    from: &FullKey,
    metadata: &Bytes,
    slot: Slot,
    budget: &mut Budget<'a>,
) -> Result<Bytes, CommandError> {
    let source = Pages::decode(from, &mut metadata.clone())?;
    let id = CollectionId::next(evaluation);
    let weight = evaluation.overlay.weight().saturating_add(source.stored_bytes() as usize);
    budget.meter(evaluation).check_effects(weight)?;
    // Unlinked subtrees cannot be told from live pages, so the copy gets their markers too.
    let kinds = [source.any().then_some(PAGE), source.is_estimate().then_some(GARBAGE)];
    for kind in kinds.into_iter().flatten() {
        let prefix = source.id().key(kind, &[]);
        let mut next = Some(Cursor { slot: from.1, key: prefix.clone() });
        while let Some(cursor) = next {
            let keys;
            (keys, next) = evaluation.overlay.list(
                evaluation.store,
                source.keyspace,
                (&cursor, from.1),
                &prefix,
            );
            for key in keys.into_keys() {
                let Some(Value { header, bytes }) = evaluation.stored(&key, true)? else {
                    continue;
                };
                budget.meter(evaluation).work(bytes.len() + 1000)?;
                let name = id.key(kind, key.2.get(prefix.len()..).unwrap_or_default());
                let value =
                    Value { header: Header { version: evaluation.version, ..header }, bytes };
                evaluation.overlay.put_deferred((key.0, slot, name), value, Intent::NewKey, false);
                budget.meter(evaluation).check_effects(evaluation.overlay.weight())?;
            }
        }
    }
    let (format, rest) = metadata.split_at(1);
    Ok(id.key(format, rest.get(ID_BYTES..).unwrap_or_default()))
}
