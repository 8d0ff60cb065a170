//! The overlay: writes that are evaluated but not applied, layered over the store.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};
use kvorum_core::{
    BatchOp, BatchOpKind, Header, Hlc, Intent, KeyspaceId, ReadError, Slot, Store, Version,
};

use crate::action::Value;

/// A larger effect buffer is freed instead of reused.
const REUSED_BYTES: usize = 512 << 10;

/// A key with its keyspace and slot, ordered as the store scans them.
pub type FullKey = (KeyspaceId, Slot, Bytes);

/// Unapplied writes, and the encoded effects of those that are in no entry yet.
#[derive(Debug, Default)]
pub struct Overlay {
    writes: BTreeMap<FullKey, Write>,
    /// Flushes, oldest first. Each hides the store and all earlier writes.
    flushes: Vec<(KeyspaceId, Version)>,
    /// The timestamp of the newest write.
    newest: Hlc,
    effects: BytesMut,
    weight: usize,
    undo: Vec<Undo>,
}

/// A state that [`Overlay::roll_back`] can restore until the effects are taken.
#[derive(Clone, Copy, Debug)]
pub struct Savepoint {
    undo: usize,
    flushes: usize,
    effects: usize,
    weight: usize,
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
}

#[derive(Debug)]
struct Undo {
    key: FullKey,
    replaced: Option<Write>,
    intent: Intent,
}

impl Overlay {
    /// The log bytes of the effects not yet taken ([`BatchOp::weight`]).
    #[must_use]
    pub const fn weight(&self) -> usize {
        self.weight
    }

    /// Adds an effect on a record that commands do not read.
    pub fn emit(&mut self, op: BatchOp<'_>) {
        op.encode(&mut self.effects);
        self.weight += op.weight();
    }

    /// Moves the effects to `out`, encoded as a write batch. They stay visible until released.
    pub fn take_effects(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.effects);
        self.effects.clear();
        if self.effects.capacity() > REUSED_BYTES {
            self.effects = BytesMut::new();
        }
        self.undo.clear();
        self.weight = 0;
    }

    /// Drops the writes of the entries stamped up to `applied`, which the store now has.
    pub fn release(&mut self, applied: Hlc) {
        if self.newest <= applied {
            self.writes.clear();
        } else {
            self.writes.retain(|_, write| write.stamp > applied);
        }
        self.flushes.retain(|(_, version)| version.hlc > applied);
    }

    /// The current state.
    #[must_use]
    pub fn savepoint(&self) -> Savepoint {
        Savepoint {
            undo: self.undo.len(),
            flushes: self.flushes.len(),
            effects: self.effects.len(),
            weight: self.weight,
        }
    }

    /// Undoes the writes since a savepoint.
    pub fn roll_back(&mut self, savepoint: Savepoint) {
        for Undo { key, replaced, .. } in self.undo.drain(savepoint.undo..).rev() {
            match replaced {
                Some(write) => self.writes.insert(key, write),
                None => self.writes.remove(&key),
            };
        }
        self.flushes.truncate(savepoint.flushes);
        self.effects.truncate(savepoint.effects);
        self.weight = savepoint.weight;
    }

    /// The most demanding kind of write since a savepoint, and the log bytes of all of them.
    #[must_use]
    pub fn cost_since(&self, savepoint: Savepoint) -> (Intent, usize) {
        let intents = self.undo.iter().skip(savepoint.undo).map(|undo| undo.intent);
        (intents.min().unwrap_or(Intent::Delete), self.weight - savepoint.weight)
    }

    /// Deletes a key if it has expired at the entry stamped `stamp`.
    pub fn expire(&mut self, store: &dyn Store, key: FullKey, stamp: Hlc) {
        if let Some(old) = self.header(store, &key).filter(|old| !old.live_at(stamp.wall_ms())) {
            self.delete(key, &old, stamp);
        }
    }

    /// The header of a key's value, expired or not.
    pub(crate) fn header(&self, store: &dyn Store, key: &FullKey) -> Option<Header> {
        match self.find(key) {
            Some(value) => value.map(|value| value.header),
            None => store.header(key.0, key.1, &key.2).map(|stored| stored.header),
        }
    }

    /// A key's value, expired or not. Corruption does not matter if it has expired at `time_ms`.
    pub(crate) fn value(
        &self,
        store: &mut dyn Store,
        key: &FullKey,
        time_ms: u64,
    ) -> Result<Option<Value>, CorruptValue> {
        if let Some(value) = self.find(key) {
            return Ok(value.cloned());
        }
        match store.value(key.0, key.1, &key.2) {
            Ok(found) => Ok(found.map(|(stored, bytes)| Value { header: stored.header, bytes })),
            Err(ReadError::Corrupt(header)) if header.live_at(time_ms) => {
                Err(CorruptValue { key: key.clone(), version: header.version })
            }
            Err(ReadError::Corrupt(header)) => Ok(Some(Value { header, bytes: Bytes::new() })),
        }
    }

    /// The version of a key's last value, even if that has expired or its removal is pending.
    pub(crate) fn last_version(&self, store: &dyn Store, key: &FullKey) -> Option<Version> {
        let stored = || store.header(key.0, key.1, &key.2).map(|stored| stored.header.version);
        self.writes.get(key).map(|write| write.version).or_else(stored)
    }

    pub(crate) fn put(&mut self, key: FullKey, value: Value, intent: Intent) {
        let kind = BatchOpKind::Put { key: &key.2, header: value.header, value: &value.bytes };
        self.emit(BatchOp { keyspace: key.0, slot: key.1, kind });
        let version = value.header.version;
        self.insert(key, Write { value: Some(value), stamp: version.hlc, version }, intent);
    }

    pub(crate) fn delete(&mut self, key: FullKey, old: &Header, stamp: Hlc) {
        let (version, expired) = (old.version, !old.live_at(stamp.wall_ms()));
        let kind = BatchOpKind::Delete { key: &key.2, version, expired };
        self.emit(BatchOp { keyspace: key.0, slot: key.1, kind });
        self.insert(key, Write { value: None, stamp, version }, Intent::Delete);
    }

    /// Deletes all keys of a keyspace. `slots` are all slots of the partition.
    pub(crate) fn flush(
        &mut self,
        keyspace: KeyspaceId,
        slots: &RangeInclusive<Slot>,
        version: Version,
    ) {
        let kind = BatchOpKind::Clear { last: *slots.end() };
        self.emit(BatchOp { keyspace, slot: *slots.start(), kind });
        self.flushes.push((keyspace, version));
    }

    fn insert(&mut self, key: FullKey, write: Write, intent: Intent) {
        self.newest = write.stamp;
        let replaced = self.writes.insert(key.clone(), write);
        self.undo.push(Undo { key, replaced, intent });
    }

    /// `None` if the store decides; `Some(None)` if the key is deleted.
    fn find(&self, key: &FullKey) -> Option<Option<&Value>> {
        let flushed = self.flushes.iter().rfind(|(keyspace, _)| *keyspace == key.0);
        match self.writes.get(key) {
            Some(write) if flushed.is_none_or(|(_, at)| *at < write.version) => {
                Some(write.value.as_ref())
            }
            _ => flushed.map(|_| None),
        }
    }
}
