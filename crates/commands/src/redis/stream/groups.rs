//! The storage of consumer groups, their consumers and their pending entries lists (PELs).

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::codec::{DecodeError, get_optional, get_varint, put_optional, put_varint};

use super::id::Id;
use crate::collection::{Element, Tree};
use crate::error::Result;

/// The prefix of the groups. No group has the number zero.
const GROUPS: &[u8] = &[0];
const CONSUMERS: u64 = 1;
const NAMES: u64 = 2;
const GROUP_PEL: u64 = 3;
const CONSUMER_PEL: u64 = 4;
const IDLE_INDEX: u64 = 5;
/// The owner of a pending entry that no consumer has.
pub(super) const UNOWNED: u64 = 0;

/// The pending entries that a filtered listing reads at a time.
const SCAN_STEP: u64 = 64;
const DANGLING: DecodeError = DecodeError("a pending entry or its consumer is missing");

/// The groups of an open stream.
pub(super) struct Groups<'c, 'e, 'a> {
    pub(super) tree: Tree<'c, 'e, 'a>,
    last_number: &'c mut u64,
    changed: &'c mut bool,
}

pub(super) struct Group {
    pub(super) name: Bytes,
    number: u64,
    pub(super) last_delivered: Id,
    /// The number of entries ever added up to `last_delivered`, if known.
    pub(super) entries_read: Option<u64>,
    has_idle_index: bool,
}

pub(super) struct Consumer {
    pub(super) name: Bytes,
    pub(super) number: u64,
    /// Its last attempt to read or claim.
    pub(super) seen_ms: u64,
    /// The last one that has given it a pending entry.
    pub(super) active_ms: Option<u64>,
}

/// An entry that was delivered but not acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Pending {
    pub(super) id: Id,
    /// The number of its consumer.
    pub(super) owner: u64,
    pub(super) delivered_ms: u64,
    pub(super) deliveries: u64,
}

/// The PEL of a group, or of one of its consumers.
pub(super) struct Pel<'g> {
    group: &'g Group,
    owner: Option<u64>,
}

impl<'c, 'e, 'a> Groups<'c, 'e, 'a> {
    pub(super) const fn new(
        tree: Tree<'c, 'e, 'a>,
        last_number: &'c mut u64,
        changed: &'c mut bool,
    ) -> Self {
        Groups { tree, last_number, changed }
    }

    pub(super) fn count(&mut self) -> Result<u64> {
        self.with_prefix(GROUPS).map(len)
    }

    /// All groups, sorted by name.
    pub(super) fn all(&mut self) -> Result<Vec<Group>> {
        self.list(GROUPS, Group::decode)
    }

    pub(super) fn group(&mut self, name: &Bytes) -> Result<Option<Group>> {
        let (_, value) = self.tree.find(&key(GROUPS, name))?;
        Ok(value.map(|value| Group::decode(name.clone(), value)).transpose()?)
    }

    /// Creates a group; its name is free.
    pub(super) fn create(
        &mut self,
        name: Bytes,
        last_delivered: Id,
        entries_read: Option<u64>,
    ) -> Result<()> {
        *self.last_number += 1;
        self.update(&Group {
            name,
            number: *self.last_number,
            last_delivered,
            entries_read,
            has_idle_index: false,
        })
    }

    pub(super) fn update(&mut self, group: &Group) -> Result<()> {
        let mut value = BytesMut::with_capacity(32);
        put_varint(&mut value, group.number);
        value.put_slice(&group.last_delivered.encode());
        put_optional(&mut value, group.entries_read, put_varint);
        if group.has_idle_index {
            value.put_u8(1);
        }
        self.put(key(GROUPS, &group.name), value.freeze())
    }

    pub(super) fn destroy(&mut self, group: &Group) -> Result<()> {
        let contents = self.with_prefix(&varints(&[group.number]))?;
        self.splice(contents, &[])?;
        self.delete(&key(GROUPS, &group.name))
    }

    pub(super) fn consumer_count(&mut self, group: &Group) -> Result<u64> {
        self.with_prefix(&group.prefix(CONSUMERS)).map(len)
    }

    /// The consumers of a group, sorted by name.
    pub(super) fn consumers(&mut self, group: &Group) -> Result<Vec<Consumer>> {
        self.list(&group.prefix(CONSUMERS), Consumer::decode)
    }

    pub(super) fn consumer(&mut self, group: &Group, name: &Bytes) -> Result<Option<Consumer>> {
        let (_, value) = self.tree.find(&key(&group.prefix(CONSUMERS), name))?;
        Ok(value.map(|value| Consumer::decode(name.clone(), value)).transpose()?)
    }

    /// The name of the consumer of each pending entry.
    pub(super) fn owner_names(&mut self, group: &Group, pending: &[Pending]) -> Result<Vec<Bytes>> {
        let mut names = Vec::with_capacity(pending.len());
        for run in pending.chunk_by(|one, next| one.owner == next.owner) {
            let Some(Pending { owner, .. }) = run.first() else { continue };
            let name = match *owner {
                UNOWNED => Bytes::new(),
                owner => {
                    self.tree.find(&varints(&[group.number, NAMES, owner]))?.1.ok_or(DANGLING)?
                }
            };
            names.extend(std::iter::repeat_n(name, run.len()));
        }
        Ok(names)
    }

    /// Gives a new consumer its number. It exists once it is [stored](Self::put_consumer).
    pub(super) fn number_consumer(&mut self, group: &Group, name: &Bytes) -> Result<u64> {
        *self.last_number += 1;
        self.put(varints(&[group.number, NAMES, *self.last_number]), name.clone())?;
        Ok(*self.last_number)
    }

    /// The active time is left out if it is the time at which the consumer was seen.
    pub(super) fn put_consumer(&mut self, group: &Group, consumer: &Consumer) -> Result<()> {
        let Consumer { ref name, number, seen_ms, active_ms } = *consumer;
        let value = match active_ms {
            Some(active_ms) if active_ms == seen_ms => varints(&[number, seen_ms]),
            active_ms => varints(&[number, seen_ms, active_ms.unwrap_or(0)]),
        };
        self.put(key(&group.prefix(CONSUMERS), name), value)
    }

    /// Deletes a consumer with its pending entries, and returns their number.
    pub(super) fn delete_consumer(&mut self, group: &Group, consumer: &Consumer) -> Result<u64> {
        let prefix = group.pel_of(consumer.number).prefix();
        let ids = self.list(&prefix, |mut id, _| Id::decode(&mut id))?;
        for id in ids.iter().filter(|_| group.has_idle_index) {
            let pending = self.pending(group, *id)?.ok_or(DANGLING)?;
            self.delete(&group.idle_key(&pending))?;
        }
        self.delete_from_group_pel(group, &ids)?;
        let own = self.with_prefix(&prefix)?;
        self.splice(own, &[])?;
        self.delete(&varints(&[group.number, NAMES, consumer.number]))?;
        self.delete(&key(&group.prefix(CONSUMERS), &consumer.name))?;
        Ok(ids.len() as u64)
    }

    pub(super) fn pending_count(&mut self, pel: &Pel<'_>) -> Result<u64> {
        self.with_prefix(&pel.prefix()).map(len)
    }

    /// How many pending entries each consumer of a group has, by one pass over all of them.
    pub(super) fn pending_by_owner(&mut self, group: &Group) -> Result<BTreeMap<u64, u64>> {
        let owner = |_, mut value: Bytes| get_varint(&mut value);
        let mut counts = BTreeMap::new();
        for owner in self.list(&group.pel().prefix(), owner)? {
            *counts.entry(owner).or_default() += 1;
        }
        Ok(counts)
    }

    /// The smallest and the greatest pending id of a group.
    pub(super) fn pending_bounds(&mut self, group: &Group) -> Result<Option<[Id; 2]>> {
        let prefix = group.pel().prefix();
        let positions = self.with_prefix(&prefix)?;
        if positions.is_empty() {
            return Ok(None);
        }
        let mut id_at = |position| -> Result<Id> {
            let element = self.tree.at(position)?.ok_or(DANGLING)?;
            Ok(Id::decode(&mut element.key.slice(prefix.len()..))?)
        };
        Ok(Some([id_at(positions.start)?, id_at(positions.end - 1)?]))
    }

    pub(super) fn pending(&mut self, group: &Group, id: Id) -> Result<Option<Pending>> {
        let (_, value) = self.tree.find(&group.pel().key(id))?;
        Ok(value.map(|value| Pending::decode(id, value)).transpose()?)
    }

    /// The first `count` pending entries with these ids that are `wanted`.
    pub(super) fn select(
        &mut self,
        pel: &Pel<'_>,
        ids: RangeInclusive<Id>,
        count: u64,
        wanted: impl Fn(&Pending) -> bool,
    ) -> Result<Vec<Pending>> {
        let Range { mut start, end } = self.positions(pel, ids)?;
        let id_offset = pel.prefix().len();
        let mut selected = Vec::new();
        while start < end && (selected.len() as u64) < count {
            let step = start..end.min(start + SCAN_STEP);
            start = step.end;
            for Element { key, value } in self.tree.range(step)? {
                if selected.len() as u64 == count {
                    break;
                }
                let id = Id::decode(&mut key.slice(id_offset..))?;
                let pending = match pel.owner {
                    Some(_) => self.pending(pel.group, id)?.ok_or(DANGLING)?,
                    None => Pending::decode(id, value)?,
                };
                selected.extend(Some(pending).filter(&wanted));
            }
        }
        Ok(selected)
    }

    /// Adds or replaces a pending entry, which may change its owner.
    pub(super) fn assign(&mut self, group: &Group, pending: &Pending) -> Result<()> {
        let old = self.pending(group, pending.id)?;
        if group.has_idle_index {
            if let Some(old) = old {
                self.delete(&group.idle_key(&old))?;
            }
            self.put(group.idle_key(pending), Bytes::new())?;
        }
        let owner = old.map(|old| old.owner);
        if owner != Some(pending.owner) {
            if let Some(owner) = owner {
                self.delete(&group.pel_of(owner).key(pending.id))?;
            }
            self.put(group.pel_of(pending.owner).key(pending.id), Bytes::new())?;
        }
        self.put(group.pel().key(pending.id), pending.encode())
    }

    /// Records the first delivery of entries, given in ascending order, to a consumer.
    pub(super) fn deliver(
        &mut self,
        group: &Group,
        owner: u64,
        ids: &[Id],
        now_ms: u64,
    ) -> Result<()> {
        let (Some(&first), Some(&last)) = (ids.first(), ids.last()) else { return Ok(()) };
        let pending = |id| Pending { id, owner, delivered_ms: now_ms, deliveries: 1 };
        // Only XGROUP SETID and XCLAIM's FORCE leave pending entries among the new ones.
        if group.has_idle_index || !self.positions(&group.pel(), first..=last)?.is_empty() {
            return ids.iter().try_for_each(|id| self.assign(group, &pending(*id)));
        }
        for (pel, value) in
            [(group.pel(), pending(first).encode()), (group.pel_of(owner), Bytes::new())]
        {
            let prefix = pel.prefix();
            let start = pel.key(first);
            let element =
                |id: &Id| Element { key: key(&prefix, &id.encode()), value: value.clone() };
            let position = self.tree.partition_point(|key| *key < *start)?;
            self.splice(position..position, &ids.iter().map(element).collect::<Vec<_>>())?;
        }
        Ok(())
    }

    /// Removes a pending entry.
    pub(super) fn release(&mut self, group: &Group, pending: &Pending) -> Result<()> {
        if group.has_idle_index {
            self.delete(&group.idle_key(pending))?;
        }
        self.delete(&group.pel().key(pending.id))?;
        self.delete(&group.pel_of(pending.owner).key(pending.id))
    }

    /// Builds the idle index of a group, unless it has one.
    pub(super) fn index_idle(&mut self, group: &mut Group) -> Result<()> {
        if std::mem::replace(&mut group.has_idle_index, true) {
            return Ok(());
        }
        for pending in self.select(&group.pel(), Id::ALL, u64::MAX, |_| true)? {
            self.put(group.idle_key(&pending), Bytes::new())?;
        }
        self.update(group)
    }

    /// The pending entry with a rank in the idle index, where the longest idle comes first.
    pub(super) fn idlest(&mut self, group: &Group, rank: usize) -> Result<Option<Pending>> {
        let Some(position) = self.with_prefix(&group.prefix(IDLE_INDEX))?.nth(rank) else {
            return Ok(None);
        };
        let key = self.tree.at(position)?.ok_or(DANGLING)?.key;
        self.pending(group, Id::decode(&mut &key.last_chunk::<16>().ok_or(DANGLING)?[..])?)
    }

    /// Deletes ascending ids, by halves until they are adjacent in the PEL.
    fn delete_from_group_pel(&mut self, group: &Group, ids: &[Id]) -> Result<()> {
        let (Some(&first), Some(&last)) = (ids.first(), ids.last()) else { return Ok(()) };
        let positions = self.positions(&group.pel(), first..=last)?;
        if len(positions.clone()) <= ids.len() as u64 {
            return self.splice(positions, &[]);
        }
        let (front, back) = ids.split_at(ids.len() / 2);
        self.delete_from_group_pel(group, front)?;
        self.delete_from_group_pel(group, back)
    }

    fn positions(&mut self, pel: &Pel<'_>, ids: RangeInclusive<Id>) -> Result<Range<u64>> {
        let from = pel.key(*ids.start());
        let to = pel.key(*ids.end());
        self.tree.between(|key| *key < *from, |key| *key <= *to)
    }

    pub(super) fn with_prefix(&mut self, prefix: &[u8]) -> Result<Range<u64>> {
        self.tree.between(|key| key < prefix, |key| key < prefix || key.starts_with(prefix))
    }

    /// Decodes the elements with a prefix from the rest of their key and their value.
    pub(super) fn list<T>(
        &mut self,
        prefix: &[u8],
        decode: impl Fn(Bytes, Bytes) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>> {
        let positions = self.with_prefix(prefix)?;
        let elements = self.tree.range(positions)?.into_iter();
        elements
            .map(|Element { key, value }| Ok(decode(key.slice(prefix.len()..), value)?))
            .collect()
    }

    pub(super) fn put(&mut self, key: Bytes, value: Bytes) -> Result<()> {
        let (position, old) = self.tree.find(&key)?;
        if old.as_ref() == Some(&value) {
            return Ok(());
        }
        self.splice(position..position + u64::from(old.is_some()), &[Element { key, value }])
    }

    pub(super) fn delete(&mut self, key: &[u8]) -> Result<()> {
        let (position, old) = self.tree.find(key)?;
        self.splice(position..position + u64::from(old.is_some()), &[])
    }

    pub(super) fn splice(&mut self, positions: Range<u64>, elements: &[Element]) -> Result<()> {
        if positions.is_empty() && elements.is_empty() {
            return Ok(());
        }
        *self.changed = true;
        self.tree.splice(positions, elements)
    }
}

impl Group {
    pub(super) const fn pel(&self) -> Pel<'_> {
        Pel { group: self, owner: None }
    }

    /// The PEL of the consumer with this number.
    pub(super) const fn pel_of(&self, owner: u64) -> Pel<'_> {
        Pel { group: self, owner: Some(owner) }
    }

    fn idle_key(&self, pending: &Pending) -> Bytes {
        [&self.prefix(IDLE_INDEX)[..], &pending.delivered_ms.to_be_bytes(), &pending.id.encode()]
            .concat()
            .into()
    }

    fn prefix(&self, kind: u64) -> Bytes {
        varints(&[self.number, kind])
    }

    fn decode(name: Bytes, mut value: Bytes) -> Result<Group, DecodeError> {
        Ok(Group {
            name,
            number: get_varint(&mut value)?,
            last_delivered: Id::decode(&mut value)?,
            entries_read: get_optional(&mut value, get_varint)?,
            has_idle_index: !value.is_empty(),
        })
    }
}

impl Consumer {
    pub(super) fn decode(name: Bytes, mut value: Bytes) -> Result<Consumer, DecodeError> {
        let number = get_varint(&mut value)?;
        let seen_ms = get_varint(&mut value)?;
        let active_ms = if value.is_empty() { seen_ms } else { get_varint(&mut value)? };
        Ok(Consumer { name, number, seen_ms, active_ms: (active_ms > 0).then_some(active_ms) })
    }
}

impl Pending {
    pub(super) const fn idle_ms(&self, now_ms: u64) -> u64 {
        if self.owner == UNOWNED { u64::MAX } else { now_ms.saturating_sub(self.delivered_ms) }
    }

    fn encode(&self) -> Bytes {
        varints(&[self.owner, self.delivered_ms, self.deliveries])
    }

    fn decode(id: Id, mut value: Bytes) -> Result<Pending, DecodeError> {
        let mut next = || get_varint(&mut value);
        Ok(Pending { id, owner: next()?, delivered_ms: next()?, deliveries: next()? })
    }
}

impl Pel<'_> {
    fn prefix(&self) -> Bytes {
        match self.owner {
            Some(owner) => varints(&[self.group.number, CONSUMER_PEL, owner]),
            None => self.group.prefix(GROUP_PEL),
        }
    }

    fn key(&self, id: Id) -> Bytes {
        key(&self.prefix(), &id.encode())
    }
}

pub(super) fn key(prefix: &[u8], rest: &[u8]) -> Bytes {
    [prefix, rest].concat().into()
}

pub(super) fn varints(numbers: &[u64]) -> Bytes {
    let mut out = BytesMut::with_capacity(16);
    numbers.iter().for_each(|number| put_varint(&mut out, *number));
    out.freeze()
}

const fn len(positions: Range<u64>) -> u64 {
    positions.end - positions.start
}
