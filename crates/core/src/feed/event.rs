//! Changes of keys, derived from the effects of an entry.

use bytes::Bytes;

use crate::{BatchOp, BatchOpKind, Header, Hlc, Slot, Version, WriteBatch, Writer};

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEvent {
    /// The slot of the key; the first slot of a flush.
    pub slot: Slot,
    /// The key; empty for a flush.
    pub key: Bytes,
    /// The version of a put or delete. An expiry or flush repeats that of the event before it in
    /// the entry, or has the entry's lowest.
    pub version: Version,
    /// What happened.
    pub kind: EventKind,
}

/// The kind of a [`KeyEvent`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was written.
    Put {
        /// Its type, tag and expiry.
        header: Header,
        /// Its value; empty for a collection, and the metadata for a paged string.
        value: Bytes,
    },
    /// The key was deleted.
    Delete,
    /// The key was removed because it had expired.
    Expire,
    /// All keys of the slots up to this one were deleted.
    Flush {
        /// The last slot, inclusive.
        last: Slot,
    },
}

impl KeyEvent {
    /// How many of an entry's events are known to lie at or before a version.
    #[must_use]
    pub fn count_through(events: &[KeyEvent], version: Version) -> usize {
        let is_seen = |event: &KeyEvent| {
            matches!(event.kind, EventKind::Put { .. } | EventKind::Delete)
                && event.version <= version
        };
        events.iter().rposition(is_seen).map_or(0, |at| at + 1)
    }
}

pub(super) fn decode(stamp: Hlc, batch: &WriteBatch) -> Vec<KeyEvent> {
    let shared = |bytes| batch.bytes().slice_ref(bytes);
    let mut newest = Version { hlc: stamp, writer: Writer(0) };
    let mut events = Vec::new();
    for BatchOp { slot, kind, .. } in batch.ops().filter(|op| op.keyspace == op.keyspace.owner()) {
        let (key, version, kind) = match kind {
            BatchOpKind::Put { key, header, value } => {
                let value = shared(if header.value_type.is_collection() { &[] } else { value });
                (key, header.version, EventKind::Put { header, value })
            }
            BatchOpKind::Delete { key, expired: true, .. } => (key, newest, EventKind::Expire),
            // Older releases log the version of the deleted value.
            BatchOpKind::Delete { key, version, .. } if version.hlc < stamp => {
                (key, newest, EventKind::Delete)
            }
            BatchOpKind::Delete { key, version, .. } => (key, version, EventKind::Delete),
            BatchOpKind::Clear { last } => (&[][..], newest, EventKind::Flush { last }),
            BatchOpKind::DeleteRange { .. } => continue,
        };
        newest = newest.max(version);
        events.push(KeyEvent { slot, key: shared(key), version, kind });
    }
    // Collections are logged at the end of the entry.
    events.sort_by_key(|event| event.version);
    events
}
