//! A common form for the events that a watcher saw and the operations of a committed entry.
//!
//! An entry logs collections last, so its order counts only for each key. Puts are also ordered by
//! their versions, and placed among the flushes.

use std::fmt;
use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_core::{
    BatchOpKind, EventKind, Header, KeyEvent, KeyspaceId, Slot, Version, WriteBatch,
};

use crate::journal::{overlap, touches};

/// A change of a key, or of a range of slots if the key is empty.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    slot: Slot,
    key: Bytes,
    kind: Kind,
}

#[derive(Debug, PartialEq, Eq)]
enum Kind {
    Put { value: Value, earlier_flushes: usize },
    Delete,
    Expire,
    Flush { last: Slot },
}

/// A record, which prints without its bytes.
#[derive(PartialEq, Eq)]
pub(super) struct Value(Header, Bytes);

impl Value {
    /// Readers get expiry in cluster time, which equals log time only if the clocks agreed.
    pub(super) fn new(header: Header, bytes: Bytes, clocks_agreed: bool) -> Value {
        let expire_ms = if clocks_agreed { header.expire_ms } else { header.expire_ms.min(1) };
        Value(Header { expire_ms, ..header }, bytes)
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The changes that a committed batch makes to the keys of some slots.
pub(super) fn committed(
    batch: &WriteBatch,
    keyspace: KeyspaceId,
    slots: &RangeInclusive<Slot>,
    clocks_agreed: bool,
) -> Vec<Change> {
    let ops = batch.ops().filter(|op| op.keyspace == keyspace && touches(op, slots));
    normalize(ops.filter_map(|op| {
        let (key, kind) = match op.kind {
            BatchOpKind::Put { key, header, value } => {
                let shown = if header.value_type.is_collection() { &[] } else { value };
                let value = Value::new(header, batch.bytes().slice_ref(shown), clocks_agreed);
                (key, Kind::Put { value, earlier_flushes: 0 })
            }
            BatchOpKind::Delete { key, expired: true, .. } => (key, Kind::Expire),
            BatchOpKind::Delete { key, .. } => (key, Kind::Delete),
            BatchOpKind::Clear { last } => (&[][..], Kind::Flush { last }),
            BatchOpKind::DeleteRange { .. } => return None,
        };
        Some(Change { slot: op.slot, key: batch.bytes().slice_ref(key), kind })
    }))
}

/// The changes that the events of an entry report for some slots.
///
/// # Errors
/// The puts are not in the order of their commands.
pub(super) fn seen(
    events: &[KeyEvent],
    slots: &RangeInclusive<Slot>,
    clocks_agreed: bool,
) -> Result<Vec<Change>, String> {
    let versions = events.iter().filter_map(|event| match event.kind {
        EventKind::Put { header, .. } => Some(header.version),
        _ => None,
    });
    let versions: Vec<Version> = versions.collect();
    if !versions.is_sorted() {
        return Err(format!("an entry has its puts in the order {versions:?}"));
    }
    Ok(normalize(events.iter().filter_map(|event| {
        let (kind, last) = match event.kind.clone() {
            EventKind::Put { header, value } => {
                let value = Value::new(header, value, clocks_agreed);
                (Kind::Put { value, earlier_flushes: 0 }, event.slot)
            }
            EventKind::Delete => (Kind::Delete, event.slot),
            EventKind::Expire => (Kind::Expire, event.slot),
            EventKind::Flush { last } => (Kind::Flush { last }, last),
        };
        overlap(&(event.slot..=last), slots)?;
        Some(Change { slot: event.slot, key: event.key.clone(), kind })
    })))
}

fn normalize(changes: impl Iterator<Item = Change>) -> Vec<Change> {
    let mut changes = changes.collect::<Vec<_>>();
    let mut flushes = 0;
    for change in &mut changes {
        match &mut change.kind {
            Kind::Put { earlier_flushes, .. } => *earlier_flushes = flushes,
            Kind::Flush { .. } => flushes += 1,
            Kind::Delete | Kind::Expire => {}
        }
    }
    changes.sort_by(|one, other| one.key.cmp(&other.key));
    changes
}
