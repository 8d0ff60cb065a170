//! The overlay: writes that are evaluated but not applied, layered over the store.
//!
//! The records of collections are written back: only their last state in an entry is logged, so
//! commands on one collection share the cost of its metadata and inner pages.

mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use bytes::{Bytes, BytesMut};
use kvorum_core::{
    BatchOp, BatchOpKind, Change, Cursor, Header, Hlc, Intent, KeyStats, KeyspaceId, LookupError,
    NodeId, NotifyEvent, ScanLimit, Slot, Store, Version, Want, WriteBatch,
};

pub(crate) use self::writes::KeyRef;
use self::writes::Writes;
use crate::action::Value;
use crate::collection::AssembledPages;
use crate::error::CommandError;
use crate::notify::Notifications;

/// A larger effect buffer is freed instead of reused.
const REUSED_BYTES: usize = 512 << 10;

/// The stored keys that one call of [`Overlay::list`] examines.
const LIST_PAGE: ScanLimit = ScanLimit { items: 256, bytes: 256 << 10 };

/// A key with its keyspace and slot, ordered as the store scans them.
pub type FullKey = (KeyspaceId, Slot, Bytes);

/// Whether a read goes through the store's value cache.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caching {
    Cached,
    Bypassed,
}

/// Unapplied writes, and the encoded effects of those that are in no entry yet.
#[derive(Debug, Default)]
pub struct Overlay {
    writes: Writes,
    pub(crate) assembled: AssembledPages,
    /// Flushes, oldest first. Each hides the store and all earlier writes.
    flushes: Vec<Flush>,
    /// The number of flushes so far.
    sequence: u64,
    /// The timestamp of the newest write.
    newest: Hlc,
    /// That of the newest intent of a move, until it is applied.
    newest_intent: Option<Hlc>,
    effects: BytesMut,
    weight: usize,
    /// Upper bound on the key and value of any of them, in bytes.
    longest: usize,
    undo: Vec<Undo>,
    /// Some writes of the open entry may be deferred.
    has_deferred: bool,
    /// The number of collections created; with the entry's timestamp it makes their ids.
    created: u32,
    notifications: Notifications,
    removals: Removals,
}

/// Running totals of what operations have taken out, beyond what their writes show.
#[derive(Clone, Copy, Debug, Default)]
struct Removals {
    /// How often a key was deleted, or elements were taken from a collection.
    count: u64,
    /// The bytes of the pages that were left to the sweep.
    garbage_bytes: u64,
    /// The elements that were added to lists, less those that were taken from any collection.
    enqueued: i64,
    /// The keys that have expired and that were evicted since [`Overlay::take_stats`].
    expired: u32,
    evicted: u32,
}

/// How the writes of an operation change the size of the live data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Growth {
    /// Negative if it shrinks.
    pub bytes: i64,
    /// They delete a key or take elements from a collection, and enqueue no more than they take.
    pub consumes: bool,
}

/// A state that [`Overlay::roll_back`] can restore until the effects are taken.
#[derive(Clone, Copy, Debug)]
pub struct Savepoint {
    undo: usize,
    flushes: usize,
    effects: usize,
    notifications: usize,
    weight: usize,
    removals: Removals,
}

/// A stored value that fails its checksum.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a value fails its checksum")]
pub struct CorruptValue {
    /// Its key.
    pub key: FullKey,
    /// Its version.
    pub version: Version,
}

#[derive(Debug)]
struct Write {
    /// `None` for a delete.
    value: Option<Value>,
    /// The timestamp of its entry.
    stamp: Hlc,
    /// The version of the value that was stored or removed.
    version: Version,
    /// It is logged at the end of the entry, unless it is replaced before.
    deferred: bool,
    /// The number of flushes before it.
    sequence: u64,
}

#[derive(Debug)]
struct Flush {
    keyspace: KeyspaceId,
    stamp: Hlc,
    sequence: u64,
}

#[derive(Debug)]
struct Undo {
    key: FullKey,
    replaced: Option<Write>,
    intent: Intent,
    /// Blocked commands may be waiting for this write.
    wakes: bool,
}

impl Overlay {
    /// An empty overlay. Clients must not know the seed of its hashes.
    #[must_use]
    pub fn new(seed: u64) -> Overlay {
        Overlay { writes: Writes::new(seed), ..Overlay::default() }
    }

    /// The log bytes of the effects not yet taken ([`BatchOp::weight`]).
    #[must_use]
    pub const fn weight(&self) -> usize {
        self.weight
    }

    /// Upper bound on the weight of any one write that is not yet taken.
    #[must_use]
    pub const fn heaviest(&self) -> usize {
        self.longest + Change::OVERHEAD + 1
    }

    /// Adds an effect on a record that commands do not read.
    pub fn emit(&mut self, op: BatchOp<'_>) {
        op.encode(&mut self.effects);
        self.weight += op.weight();
    }

    /// Makes room for so many bytes of further effects, so that no later slice has to copy them all.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.effects.reserve(bytes);
    }

    /// Adds to the weight, for an effect that is small in the log but costly to apply.
    pub(crate) const fn add_weight(&mut self, bytes: usize) {
        self.weight += bytes;
    }

    /// Has the next entries record keyspace notifications, given the partition's first slot and its leader, or not.
    pub const fn record_notifications(&mut self, source: Option<(Slot, NodeId)>) {
        self.notifications.enable(source);
    }

    /// Whether notifications are recorded.
    pub(crate) const fn notifies(&self) -> bool {
        self.notifications.is_enabled()
    }

    /// Records a notification about a key that this entry writes.
    pub(crate) fn notify(&mut self, key: &FullKey, event: NotifyEvent) {
        self.weight += self.notifications.push(key, event);
    }

    /// Changes the event of the newest notification.
    pub(crate) fn relabel_notification(&mut self, event: NotifyEvent) {
        self.notifications.relabel(event);
    }

    /// Takes back the newest notification.
    pub(crate) fn retract_notification(&mut self) {
        self.notifications.truncate(self.notifications.len().saturating_sub(1));
    }

    /// Moves the effects to `out`, encoded as a write batch. They stay visible until released.
    pub fn take_effects(&mut self, out: &mut Vec<u8>) {
        self.close_effects(usize::MAX);
        out.extend_from_slice(&self.effects);
        self.effects.clear();
        if self.effects.capacity() > REUSED_BYTES {
            self.effects = BytesMut::new();
        }
    }

    /// Takes the effects without a copy, to be cut into several entries. No record of notifications
    /// is much longer than `record_bytes`.
    pub fn take_batch(&mut self, record_bytes: usize) -> WriteBatch {
        self.close_effects(record_bytes);
        self.undo = Vec::new();
        WriteBatch::decode(std::mem::take(&mut self.effects).freeze()).unwrap_or_default()
    }

    fn close_effects(&mut self, record_bytes: usize) {
        if std::mem::take(&mut self.has_deferred) {
            (0..self.undo.len()).for_each(|write| _ = self.write_back(write));
        }
        self.notifications.take(self.newest, record_bytes, &mut self.effects);
        self.undo.clear();
        self.assembled.clear();
        self.weight = 0;
        self.longest = 0;
    }

    /// Drops the writes of the entries stamped up to `applied`, which the store now has.
    pub fn release(&mut self, applied: Hlc) {
        self.assembled.clear();
        if self.newest <= applied {
            self.writes.clear();
        } else {
            self.writes.retain(|write| write.stamp > applied);
        }
        self.flushes.retain(|flush| flush.stamp > applied);
        self.newest_intent.take_if(|stamp| *stamp <= applied);
    }

    /// Notes that the last write is the intent or the open receipt of a move.
    pub(crate) const fn note_intent(&mut self) {
        self.newest_intent = Some(self.newest);
    }

    /// Whether it may hold an intent.
    pub(crate) const fn has_intents(&self) -> bool {
        self.newest_intent.is_some()
    }

    /// The current state.
    #[must_use]
    pub fn savepoint(&self) -> Savepoint {
        Savepoint {
            undo: self.undo.len(),
            flushes: self.flushes.len(),
            effects: self.effects.len(),
            notifications: self.notifications.len(),
            weight: self.weight,
            removals: self.removals,
        }
    }

    /// Undoes the writes since a savepoint.
    pub fn roll_back(&mut self, savepoint: Savepoint) {
        self.assembled.clear();
        for Undo { key, replaced, .. } in self.undo.drain(savepoint.undo..).rev() {
            match replaced {
                Some(write) => self.writes.insert(key, write),
                None => self.writes.remove(&key),
            };
        }
        self.flushes.truncate(savepoint.flushes);
        self.effects.truncate(savepoint.effects);
        self.notifications.truncate(savepoint.notifications);
        self.weight = savepoint.weight;
        self.removals = savepoint.removals;
    }

    /// The most demanding kind of write since a savepoint, and the log bytes of all of them.
    #[must_use]
    pub fn cost_since(&self, savepoint: Savepoint) -> (Intent, usize) {
        let intents = self.undo.iter().skip(savepoint.undo).map(|undo| undo.intent);
        (intents.min().unwrap_or(Intent::Delete), self.weight - savepoint.weight)
    }

    /// The growth since a savepoint. It looks up every written key in the store.
    #[must_use]
    pub fn growth_since(&self, savepoint: Savepoint, store: &dyn Store) -> Growth {
        let mut bytes =
            -(self.removals.garbage_bytes - savepoint.removals.garbage_bytes).cast_signed();
        let mut seen = BTreeSet::new();
        // Only the first write of a key has replaced its state at the savepoint.
        for undo in self.undo.iter().skip(savepoint.undo).filter(|undo| seen.insert(&undo.key)) {
            let (keyspace, slot, key) = &undo.key;
            let old = match &undo.replaced {
                _ if self.has_flush(*keyspace) => None,
                Some(write) => write.value.as_ref().map(|value| value.bytes.len()),
                None => {
                    store.header(*keyspace, *slot, key).map(|old| old.header.value_len as usize)
                }
            };
            let new = self.find(&undo.key).flatten().map(|value| value.bytes.len());
            let size = |len: Option<usize>| {
                len.map_or(0, |len| (key.len() + len + Change::OVERHEAD) as i64)
            };
            bytes += size(new) - size(old);
        }
        let flushes = self.flushes.len() > savepoint.flushes;
        let removes = flushes || self.removals.count > savepoint.removals.count;
        Growth { bytes, consumes: removes && self.removals.enqueued <= savepoint.removals.enqueued }
    }

    /// Notes that a key is deleted, or that elements are taken from a collection.
    pub(crate) const fn note_removal(&mut self) {
        self.removals.count += 1;
    }

    pub(crate) const fn note_eviction(&mut self) {
        self.removals.evicted += 1;
    }

    /// Takes the counts of the open entry.
    pub fn take_stats(&mut self) -> KeyStats {
        KeyStats {
            expired_keys: std::mem::take(&mut self.removals.expired).into(),
            evicted_keys: std::mem::take(&mut self.removals.evicted).into(),
            ..KeyStats::default()
        }
    }

    /// Notes elements that are added to a list or, if negative, taken from any collection.
    pub(crate) const fn note_enqueued(&mut self, elements: i64) {
        self.removals.enqueued += elements;
    }

    /// Notes that pages of this size are left to the sweep.
    pub(crate) const fn note_garbage(&mut self, bytes: u64) {
        self.removals.garbage_bytes += bytes;
    }

    /// The keys written since a savepoint that may unblock a command; `None` after a flush.
    #[must_use]
    pub fn signals_since(&self, savepoint: Savepoint) -> Option<impl Iterator<Item = &Bytes>> {
        let writes = self.undo.iter().skip(savepoint.undo).filter(|undo| undo.wakes);
        (self.flushes.len() == savepoint.flushes).then(|| writes.map(|undo| &undo.key.2))
    }

    /// Whether a key has a record, expired or not.
    #[must_use]
    pub fn contains(&self, store: &dyn Store, key: &FullKey) -> bool {
        self.header(store, key).is_some()
    }

    /// Frees the states that the operation of `version` has itself replaced since a savepoint. From
    /// then on it can only be rolled back whole.
    pub(crate) fn squash(&mut self, savepoint: Savepoint, version: Version) {
        for undo in self.undo.iter_mut().skip(savepoint.undo) {
            undo.replaced.take_if(|write| write.deferred && write.version == version);
        }
    }

    /// A number that no other collection of this entry gets.
    pub(crate) const fn next_collection(&mut self) -> u32 {
        self.created = self.created.wrapping_add(1);
        self.created
    }

    /// Some keys with a prefix, expired or not, in order from `from` to slot `last`, and where to go
    /// on.
    pub(crate) fn list(
        &self,
        store: &mut dyn Store,
        keyspace: KeyspaceId,
        (from, last): (&Cursor, Slot),
        prefix: &[u8],
    ) -> (BTreeMap<FullKey, Header>, Option<Cursor>) {
        let page = store.page(keyspace, from, last, prefix, LIST_PAGE, Want::Header);
        let stored =
            page.items.into_iter().map(|(r, stored)| ((keyspace, r.slot, r.key), stored.header));
        let mut keys: BTreeMap<_, _> = stored.filter(|(key, _)| self.find(key).is_none()).collect();
        let is_before_next = |(_, slot, key): &FullKey| {
            page.next.as_ref().is_none_or(|next| (*slot, key) < (next.slot, &next.key))
        };
        let first = (keyspace, from.slot, from.key.clone());
        for key in self.writes.between(&first, |key| key.1 <= last && is_before_next(key)) {
            if let Some(value) = self.find(key).flatten().filter(|_| key.2.starts_with(prefix)) {
                keys.insert(key.clone(), value.header);
            }
        }
        (keys, page.next)
    }

    /// The number of keys in these slots; expired ones may count.
    pub(crate) fn count(
        &self,
        store: &dyn Store,
        keyspace: KeyspaceId,
        slots: &RangeInclusive<Slot>,
    ) -> u64 {
        let flushed = self.has_flush(keyspace);
        let stored = if flushed { 0 } else { store.live(keyspace, *slots.start(), *slots.end()) };
        self.writes.between(&(keyspace, Slot::default(), Bytes::new()), |_| true).into_iter().fold(
            stored,
            |count, key| {
                let was_counted = !flushed && store.header(key.0, key.1, &key.2).is_some();
                (count + u64::from(self.find(key).flatten().is_some()))
                    .saturating_sub(was_counted.into())
            },
        )
    }

    /// The header of a key's value, expired or not.
    pub(crate) fn header(&self, store: &dyn Store, key: &FullKey) -> Option<Header> {
        match self.find(key) {
            Some(value) => value.map(|value| value.header),
            None => store.header(key.0, key.1, &key.2).map(|stored| stored.header),
        }
    }

    /// A key's value, expired or not. Corruption does not matter if it has expired at `time_ms`.
    pub(crate) fn value<'k>(
        &self,
        store: &mut dyn Store,
        key: impl Into<KeyRef<'k>>,
        time_ms: u64,
    ) -> Result<Option<Value>, CommandError> {
        self.read(store, key.into(), time_ms, Caching::Cached)
    }

    /// As [`Overlay::value`], with a choice about the value cache.
    pub(crate) fn read(
        &self,
        store: &mut dyn Store,
        key: KeyRef<'_>,
        time_ms: u64,
        caching: Caching,
    ) -> Result<Option<Value>, CommandError> {
        if let Some(value) = self.find(key) {
            return Ok(value.cloned());
        }
        let KeyRef(keyspace, slot, bytes) = key;
        let found = match caching {
            Caching::Cached => store.cached_value(keyspace, slot, bytes),
            Caching::Bypassed if store.locate(keyspace, slot, bytes, Want::Value) => {
                store.copied_value(keyspace, slot, bytes)
            }
            Caching::Bypassed => Err(LookupError::Cold),
        };
        match found {
            Ok(found) => Ok(found.map(|(stored, bytes)| Value { header: stored.header, bytes })),
            Err(LookupError::Corrupt(header)) if header.live_at(time_ms) => {
                Err(CorruptValue { key: key.into(), version: header.version }.into())
            }
            Err(LookupError::Cold) => Err(CommandError::Cold),
            Err(LookupError::Corrupt(header)) => Ok(Some(Value { header, bytes: Bytes::new() })),
        }
    }

    /// The version of a key's last value, even if that has expired or its removal is pending.
    pub(crate) fn last_version(&self, store: &dyn Store, key: &FullKey) -> Option<Version> {
        let stored = || store.header(key.0, key.1, &key.2).map(|stored| stored.header.version);
        self.writes.get(key.into()).map(|write| write.version).or_else(stored)
    }

    pub(crate) fn put(&mut self, key: FullKey, value: Value, intent: Intent) {
        let kind = BatchOpKind::Put { key: &key.2, header: value.header, value: &value.bytes };
        self.emit(BatchOp { keyspace: key.0, slot: key.1, kind });
        let version = value.header.version;
        let write = Write {
            value: Some(value),
            stamp: version.hlc,
            version,
            deferred: false,
            sequence: self.sequence,
        };
        self.insert(key, write, intent, true);
    }

    /// As [`Overlay::put`], but logged only if the entry does not write the key again.
    pub(crate) fn put_deferred(&mut self, key: FullKey, value: Value, intent: Intent, wakes: bool) {
        let version = value.header.version;
        let len = value.bytes.len();
        let overhead = 2 * key.2.len() + Change::OVERHEAD + 1;
        let write = Write {
            value: Some(value),
            stamp: version.hlc,
            version,
            deferred: true,
            sequence: self.sequence,
        };
        self.has_deferred = true;
        self.insert(key, write, intent, wakes);
        let replaced = self.undo.last().and_then(|undo| undo.replaced.as_ref());
        self.weight += match replaced.filter(|old| old.deferred).and_then(|old| old.value.as_ref())
        {
            Some(old) => len.saturating_sub(old.bytes.len()),
            None => len + overhead,
        };
    }

    /// The numbers of the writes since a savepoint, for [`Overlay::write_back`].
    pub(crate) const fn writes_since(&self, savepoint: Savepoint) -> Range<usize> {
        savepoint.undo..self.undo.len()
    }

    /// The number of writes since a savepoint.
    #[must_use]
    pub const fn count_since(&self, savepoint: Savepoint) -> usize {
        self.undo.len() - savepoint.undo
    }

    /// Logs the key of a write if that is deferred, and returns the bytes that this has taken.
    pub(crate) fn write_back(&mut self, number: usize) -> usize {
        let Some(Undo { key, .. }) = self.undo.get(number) else { return 0 };
        let Some(write) = self.writes.get_mut(key).filter(|write| write.deferred) else { return 0 };
        write.deferred = false;
        let version = write.version;
        let flushed = self
            .flushes
            .iter()
            .any(|flush| flush.keyspace == key.0 && flush.sequence > write.sequence);
        let kind = match write.value.as_ref().filter(|_| !flushed) {
            Some(value) => {
                BatchOpKind::Put { key: &key.2, header: value.header, value: &value.bytes }
            }
            // WATCH must learn that the key has existed.
            None => BatchOpKind::Delete { key: &key.2, version, expired: false },
        };
        let op = BatchOp { keyspace: key.0, slot: key.1, kind };
        // Growing by doubling would copy hundreds of megabytes in one slice.
        self.effects.reserve(self.weight.saturating_sub(self.effects.len()));
        op.encode(&mut self.effects);
        op.weight()
    }

    /// Notes that no write of the open entry is deferred any more, if the savepoint is its beginning.
    pub(crate) const fn written_back(&mut self, savepoint: Savepoint) {
        self.has_deferred &= savepoint.undo > 0;
    }

    pub(crate) fn delete(&mut self, key: FullKey, old: &Header, deletion: Version) {
        let stamp = deletion.hlc;
        let version = old.version;
        let expired = !old.live_at(stamp.wall_ms());
        self.removals.expired += u32::from(expired && !key.0.holds_pages());
        // WATCH must not take the removal of an expired value for a change.
        let logged = if expired { version } else { deletion };
        let kind = BatchOpKind::Delete { key: &key.2, version: logged, expired };
        self.emit(BatchOp { keyspace: key.0, slot: key.1, kind });
        self.insert(
            key,
            Write { value: None, stamp, version, deferred: false, sequence: self.sequence },
            Intent::Delete,
            true,
        );
    }

    /// Deletes all keys of a keyspace. `slots` are all slots of the partition.
    pub(crate) fn flush(&mut self, keyspace: KeyspaceId, slots: &RangeInclusive<Slot>, stamp: Hlc) {
        let kind = BatchOpKind::Clear { last: *slots.end() };
        self.emit(BatchOp { keyspace, slot: *slots.start(), kind });
        self.assembled.clear();
        self.sequence += 1;
        self.flushes.push(Flush { keyspace, stamp, sequence: self.sequence });
    }

    /// Whether a flush of this keyspace is not applied yet.
    pub(crate) fn has_flush(&self, keyspace: KeyspaceId) -> bool {
        self.flushes.iter().any(|flush| flush.keyspace == keyspace)
    }

    /// The number of flushes so far.
    pub(crate) const fn flush_count(&self) -> u64 {
        self.sequence
    }

    fn insert(&mut self, key: FullKey, write: Write, intent: Intent, wakes: bool) {
        self.newest = write.stamp;
        let value_len = write.value.as_ref().map_or(0, |value| value.bytes.len());
        self.longest = self.longest.max(2 * key.2.len() + value_len);
        let wakes = wakes && !key.0.holds_pages();
        self.assembled.remove((&key).into());
        let replaced = self.writes.insert(key.clone(), write);
        self.undo.push(Undo { key, replaced, intent, wakes });
    }

    /// `None` if the store decides; `Some(None)` if the key is deleted.
    fn find<'k>(&self, key: impl Into<KeyRef<'k>>) -> Option<Option<&Value>> {
        let key = key.into();
        let flushed = self.flushes.iter().rfind(|flush| flush.keyspace == key.0);
        match self.writes.get(key) {
            Some(write) if flushed.is_none_or(|flush| flush.sequence <= write.sequence) => {
                Some(write.value.as_ref())
            }
            _ => flushed.map(|_| None),
        }
    }
}
