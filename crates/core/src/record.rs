//! Records: the unit of storage, replication and anti-entropy.

use bytes::Bytes;

use crate::{Hlc, KeyspaceId, Slot, Version};

/// The data type of a value. Storage and replication carry it without interpreting it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueType(pub u8);

impl ValueType {
    /// A byte string; also the type of tombstones and of records in formats without a type.
    pub const STRING: ValueType = ValueType(0);
    /// A Redis hash. The value of a collection is its metadata, which no client sees.
    pub const HASH: ValueType = ValueType(1);
    /// A Redis list.
    pub const LIST: ValueType = ValueType(2);
    /// A Redis set.
    pub const SET: ValueType = ValueType(3);
    /// A Redis sorted set.
    pub const ZSET: ValueType = ValueType(4);
    /// A Redis stream.
    pub const STREAM: ValueType = ValueType(5);
    /// A string whose value is the metadata of its pages. Clients see it as a plain one.
    pub const PAGED_STRING: ValueType = ValueType(6);

    const NAMES: [&'static str; 6] = ["string", "hash", "list", "set", "zset", "stream"];
    const LOST: u8 = 0x80;

    /// Its name, as TYPE returns it.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES.get(usize::from(self.visible().0)).unwrap_or(&"unknown")
    }

    /// The type with a name, in any case.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<ValueType> {
        let mut types = (0..).map(ValueType).zip(Self::NAMES);
        types.find(|(_, known)| known.as_bytes().eq_ignore_ascii_case(name)).map(|(one, _)| one)
    }

    /// Whether it is anything but a string.
    #[must_use]
    pub const fn is_collection(self) -> bool {
        self.visible().0 != Self::STRING.0
    }

    /// Whether its value is metadata, which may own pages.
    #[must_use]
    pub const fn has_pages(self) -> bool {
        self.intact().0 != Self::STRING.0
    }

    /// The type that a client sees.
    #[must_use]
    pub const fn visible(self) -> ValueType {
        if self.intact().0 == Self::PAGED_STRING.0 { Self::STRING } else { self.intact() }
    }

    /// Marks a placeholder for a value that could not be read: zeros of the same length. A store
    /// indexes it as corrupt, under the unmarked type.
    #[must_use]
    pub const fn lost(self) -> ValueType {
        ValueType(self.0 | Self::LOST)
    }

    /// Whether it has the mark of [`ValueType::lost`].
    #[must_use]
    pub const fn is_lost(self) -> bool {
        self.0 & Self::LOST != 0
    }

    /// The type without that mark.
    #[must_use]
    pub const fn intact(self) -> ValueType {
        ValueType(self.0 & !Self::LOST)
    }
}

/// One mutation of one key: a value or a tombstone. The unit of the log and of replication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The keyspace of the key.
    pub keyspace: KeyspaceId,
    /// The slot of the key.
    pub slot: Slot,
    /// The key.
    pub key: Bytes,
    /// The version; of two records for a key the one with the larger version wins.
    pub version: Version,
    /// The data type of the value.
    pub value_type: ValueType,
    /// A client's own integer (`version` of the `/kv` interface); zero when unused.
    pub tag: u32,
    /// When the record stops being visible, in milliseconds since 1970; zero means never.
    pub expire_ms: u64,
    /// The value, or nothing for a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    /// The record of a value with this header.
    #[must_use]
    pub fn with_header(
        keyspace: KeyspaceId,
        slot: Slot,
        key: Bytes,
        header: &Header,
        value: Bytes,
    ) -> Record {
        let Header { version, value_type, tag, expire_ms, .. } = *header;
        let value = (!header.tombstone).then_some(value);
        Record { keyspace, slot, key, version, value_type, tag, expire_ms, value }
    }

    /// The placeholder for an unreadable value with this header; see [`ValueType::lost`].
    #[must_use]
    pub fn lost(keyspace: KeyspaceId, slot: Slot, key: Bytes, header: &Header) -> Record {
        let marked = Header { value_type: header.value_type.lost(), ..*header };
        Record::with_header(keyspace, slot, key, &marked, vec![0; header.value_len as usize].into())
    }

    /// What the index knows of the record without its value.
    #[must_use]
    pub fn header(&self) -> Header {
        Header {
            version: self.version,
            tombstone: self.value.is_none(),
            value_type: self.value_type,
            tag: self.tag,
            expire_ms: self.expire_ms,
            value_len: u32::try_from(self.value.as_ref().map_or(0, Bytes::len)).unwrap_or(u32::MAX),
        }
    }

    /// Bytes of key and value: the measure of queues and budgets.
    #[must_use]
    pub fn weight(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// A record without key and value: enough to compare, to expire and to answer EXISTS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The version.
    pub version: Version,
    /// Whether the record is a deletion.
    pub tombstone: bool,
    /// The data type of the value.
    pub value_type: ValueType,
    /// The client's own integer.
    pub tag: u32,
    /// When the record stops being visible, in milliseconds since 1970; zero means never.
    pub expire_ms: u64,
    /// Length of the value in bytes.
    pub value_len: u32,
}

impl Header {
    /// About how many bytes a read of the value returns. Only its metadata has the length of a paged
    /// string; one that is much longer than this draws on the request memory.
    #[must_use]
    pub const fn read_len_hint(&self) -> u32 {
        if self.value_type.0 == ValueType::PAGED_STRING.0 { 256 << 10 } else { self.value_len }
    }

    /// Whether a reader at wall-clock time `wall_ms` sees a value: neither deleted nor expired.
    #[must_use]
    pub const fn live_at(&self, wall_ms: u64) -> bool {
        !self.tombstone && (self.expire_ms == 0 || self.expire_ms > wall_ms)
    }

    /// Whether the record may be removed from a replica whose GC horizon is `horizon`: it deletes
    /// the key or expires, and both its version and its expiry lie at or below the GC horizon. All
    /// replicas have seen it by then, and nothing older is taken from anybody any more.
    #[must_use]
    pub const fn may_be_purged(&self, horizon: Hlc) -> bool {
        let ends = self.tombstone || self.expire_ms != 0;
        // Milliseconds are compared, because not every expiry can be expressed as a reading.
        ends && self.version.hlc.0 <= horizon.0 && self.expire_ms <= horizon.wall_ms()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Writer;

    #[test]
    fn only_old_tombstones_and_expired_values_are_purgeable() {
        let now = 1_700_000_000_000;
        let horizon = Hlc::from_wall_ms(now);
        let version = |hlc| Version { hlc, writer: Writer(1) };
        let tombstone = Header {
            version: version(horizon),
            tombstone: true,
            value_type: ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value_len: 0,
        };
        let value = Header { tombstone: false, ..tombstone };
        assert!(tombstone.may_be_purged(horizon));
        assert!(!Header { version: version(horizon.next()), ..tombstone }.may_be_purged(horizon));
        assert!(!value.may_be_purged(horizon), "a value that stays");
        assert!(Header { expire_ms: now, ..value }.may_be_purged(horizon));
        assert!(Header { expire_ms: 1, ..value }.may_be_purged(horizon));
        assert!(!Header { expire_ms: now + 1, ..value }.may_be_purged(horizon));
        assert!(!Header { expire_ms: u64::MAX, ..value }.may_be_purged(horizon));
        assert!(!Header { expire_ms: 1 << 62, ..value }.may_be_purged(horizon));
    }
}
