//! An open stream and the storage of its entries.

use std::ops::{Range, RangeInclusive};

use bytes::{Bytes, BytesMut};
use kvorum_core::codec::{get_bytes, get_size, put_bytes, put_size};
use kvorum_core::{Frame, NotifyEvent, ValueType};

use super::groups::{Group, Groups};
use super::id::Id;
use super::summary::Summary;
use crate::collection::{Collection, Element, Tree};
use crate::db::Db;
use crate::error::Result;

/// Redis's default `stream-node-max-entries`.
const BLOCK_ENTRIES: u64 = 100;
/// Redis's default `stream-node-max-bytes`.
const BLOCK_BYTES: u64 = 4096;

/// A stream, which buffers its changes until [`Stream::save`].
pub(super) struct Stream<'d, 'e, 'a> {
    db: &'d mut Db<'e, 'a>,
    collection: Collection,
    pub(super) summary: Summary,
    /// As it was read.
    stored: Summary,
    groups_changed: bool,
    /// It replaces the key, and so is saved even if it is empty.
    pub(super) is_imported: bool,
}

/// An entry with its fields and values.
pub(super) struct Entry {
    pub(super) id: Id,
    pub(super) fields: Vec<Frame>,
}

impl<'d, 'e, 'a> Stream<'d, 'e, 'a> {
    pub(super) fn new(db: &'d mut Db<'e, 'a>, collection: Collection) -> Result<Self> {
        let summary = Summary::decode(collection.extra.clone(), collection.len())?;
        Ok(Stream {
            db,
            collection,
            summary,
            stored: summary,
            groups_changed: false,
            is_imported: false,
        })
    }

    pub(super) fn open(db: &'d mut Db<'e, 'a>, key: &Bytes) -> Result<Option<Self>> {
        db.open(key, ValueType::STREAM)?.map(|collection| Stream::new(db, collection)).transpose()
    }

    /// Opens a stream with one of its groups, if both exist.
    pub(super) fn open_group(
        db: &'d mut Db<'e, 'a>,
        key: &Bytes,
        name: &Bytes,
    ) -> Result<Option<(Self, Group)>> {
        let Some(mut stream) = Stream::open(db, key)? else { return Ok(None) };
        let group = stream.groups().group(name)?;
        Ok(group.map(|group| (stream, group)))
    }

    /// Stores it if it has changed.
    pub(super) fn save(mut self) -> Result<()> {
        if self.summary == self.stored && !self.groups_changed && !self.is_imported {
            return Ok(());
        }
        // Groups and consumers draw numbers, and the creation of a group has its own event.
        if self.summary.last_number != self.stored.last_number && self.db.event().is_none() {
            self.db.notify(self.collection.key(), NotifyEvent::XGroupCreateConsumer);
        }
        self.collection.extra = self.summary.encode();
        self.db.save(self.collection)
    }

    /// Makes saving retry the commands that are blocked on it.
    pub(super) const fn wake(&mut self) {
        self.collection.wakes = true;
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.db.now_ms()
    }

    pub(super) fn block_entries(&self) -> u64 {
        match self.db.evaluation.environment.runtime.stream_block_entries {
            None => BLOCK_ENTRIES,
            Some(entries @ 1..BLOCK_BYTES) => entries,
            Some(_) => BLOCK_BYTES,
        }
    }

    /// Allows entries of format 4 in the tree of the groups.
    pub(super) fn enable_auxiliary(&mut self) {
        self.collection.enable_auxiliary();
    }

    /// Allows the consumers of format 5, unless the cluster may not use that yet.
    pub(super) const fn enable_active_times(&mut self) -> bool {
        let is_allowed = self.db.evaluation.environment.runtime.has_new_formats;
        if is_allowed {
            self.collection.enable_active_times();
        }
        is_allowed
    }

    /// See [`Db::announce`].
    pub(super) const fn announce(&mut self, event: NotifyEvent) {
        self.db.announce(event);
    }

    pub(super) fn id_at(&mut self, position: u64) -> Result<Option<Id>> {
        Ok(self.tree().at(position)?.map(|mut entry| Id::decode(&mut entry.key)).transpose()?)
    }

    /// Deletes an entry as XDEL does, and returns whether it was there.
    pub(super) fn delete(&mut self, id: Id) -> Result<bool> {
        let positions = self.positions(id..=id)?;
        if positions.is_empty() {
            return Ok(false);
        }
        self.remove(positions)?;
        self.summary.max_deleted_id = id.max(self.summary.max_deleted_id);
        Ok(true)
    }

    pub(super) fn groups(&mut self) -> Groups<'_, 'e, 'a> {
        let tree = self.collection.second_tree(self.db);
        Groups::new(tree, &mut self.summary.last_number, &mut self.groups_changed)
    }

    /// Appends an entry; `id` is greater than the last id.
    pub(super) fn append(&mut self, id: Id, fields: &[Bytes]) -> Result<()> {
        let bytes: usize = fields.iter().map(|field| field.len() + 1).sum();
        let mut value = BytesMut::with_capacity(bytes + 8);
        put_size(&mut value, fields.len());
        fields.iter().for_each(|field| put_bytes(&mut value, field));
        let block_len = (BLOCK_BYTES / value.len() as u64).clamp(1, self.block_entries());
        let element = Element { key: Bytes::copy_from_slice(&id.encode()), value: value.freeze() };
        let Summary { len, first_id, entries_added, trimmed, .. } = self.summary;
        self.tree().splice(len..len, &[element])?;
        self.summary = Summary {
            first_id: if len == 0 { id } else { first_id },
            last_id: id,
            entries_added: entries_added.saturating_add(1),
            block_len,
            trimmed: if len == 0 { 0 } else { trimmed },
            len: len + 1,
            ..self.summary
        };
        Ok(())
    }

    /// Removes the entries at these positions.
    pub(super) fn remove(&mut self, positions: Range<u64>) -> Result<()> {
        if positions.is_empty() {
            return Ok(());
        }
        self.tree().splice(positions.clone(), &[])?;
        self.summary.len = self.collection.len();
        if positions.start == 0 {
            self.summary.first_id = self.id_at(0)?.unwrap_or_default();
            self.summary.trimmed += positions.end;
        }
        Ok(())
    }

    /// The positions of the entries with these ids.
    pub(super) fn positions(&mut self, ids: RangeInclusive<Id>) -> Result<Range<u64>> {
        let Summary { first_id, last_id, len, .. } = self.summary;
        let (from, to) = ids.into_inner();
        if from > to.min(last_id) {
            return Ok(0..0);
        }
        let from_key = from.encode();
        let to_key = to.encode();
        let mut tree = self.tree();
        let start = if from <= first_id {
            0
        } else {
            tree.partition_point(|key| *key < *from_key.as_slice())?
        };
        let end = if to >= last_id {
            len
        } else {
            tree.partition_point(|key| *key <= *to_key.as_slice())?
        };
        Ok(start..end)
    }

    pub(super) fn contains(&mut self, id: Id) -> Result<bool> {
        Ok(!self.positions(id..=id)?.is_empty())
    }

    pub(super) fn entry(&mut self, id: Id) -> Result<Option<Entry>> {
        let (_, value) = self.tree().find(&id.encode())?;
        value.map(|value| self.decode(id, value)).transpose()
    }

    /// The first `count` entries with these ids, oldest first.
    pub(super) fn oldest(&mut self, ids: RangeInclusive<Id>, count: u64) -> Result<Vec<Entry>> {
        let Range { start, end } = self.positions(ids)?;
        self.entries(start..end.min(start.saturating_add(count)))
    }

    /// The last `count` entries with these ids, newest first.
    pub(super) fn newest(&mut self, ids: RangeInclusive<Id>, count: u64) -> Result<Vec<Entry>> {
        let Range { start, end } = self.positions(ids)?;
        let mut entries = self.entries(start.max(end.saturating_sub(count))..end)?;
        entries.reverse();
        Ok(entries)
    }

    fn entries(&mut self, positions: Range<u64>) -> Result<Vec<Entry>> {
        if positions.is_empty() {
            return Ok(Vec::new());
        }
        let elements = self.tree().range(positions)?.into_iter();
        elements
            .map(|Element { mut key, value }| self.decode(Id::decode(&mut key)?, value))
            .collect()
    }

    fn decode(&mut self, id: Id, mut value: Bytes) -> Result<Entry> {
        let count = get_size(&mut value)?;
        self.db.reserve(count.saturating_mul(size_of::<Frame>()))?;
        let fields = (0..count).map(|_| get_bytes(&mut value).map(Frame::Bulk));
        Ok(Entry { id, fields: fields.collect::<Result<_, _>>()? })
    }

    fn tree(&mut self) -> Tree<'_, 'e, 'a> {
        self.collection.tree(self.db)
    }
}

impl From<Entry> for Frame {
    fn from(Entry { id, fields }: Entry) -> Frame {
        Frame::Array(vec![id.into(), Frame::Array(fields)])
    }
}
