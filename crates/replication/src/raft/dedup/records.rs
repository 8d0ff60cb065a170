//! Dedup records in the store: their kinds, and a scan over all of them.

use kvorum_core::{
    BatchOp, BatchOpKind, Change, Cursor, Header, KeyspaceId, Record, ScanLimit, Store, Stored,
    ValueType, Version, Want,
};

use crate::raft::log::{Ancestor, Lineage, LogKeys};

/// The kind byte of each record's key.
pub(crate) mod kind {
    pub(crate) const CLIENT: u8 = b'c';
    pub(crate) const REPLIES: u8 = b'd';
    pub(crate) const SESSION: u8 = b'n';
    pub(crate) const LEGACY_RING: u8 = b'r';
    pub(super) const ALL: [u8; 4] = [CLIENT, REPLIES, SESSION, LEGACY_RING];
}

/// A cursor over the dedup records of a group.
#[derive(Clone, Debug)]
pub(crate) struct DedupScan {
    keys: LogKeys,
    kinds: &'static [u8],
    from: Option<Cursor>,
    applied: u64,
}

impl DedupScan {
    /// A scan that does not chase the replies of entries after `applied`.
    pub(crate) const fn new(keys: LogKeys, applied: u64) -> DedupScan {
        DedupScan { keys, kinds: &kind::ALL, from: None, applied }
    }

    /// A scan of what a leader keeps in memory: all but the sessions of clients.
    pub(crate) const fn without_clients(keys: LogKeys, applied: u64) -> DedupScan {
        DedupScan {
            keys,
            kinds: &[kind::REPLIES, kind::SESSION, kind::LEGACY_RING],
            from: None,
            applied,
        }
    }

    /// A scan of a sealed group's node sessions and their replies.
    pub(super) const fn of_sessions(keys: LogKeys) -> DedupScan {
        DedupScan { keys, kinds: &[kind::REPLIES, kind::SESSION], from: None, applied: u64::MAX }
    }

    /// The next records, which have one kind; `None` at the end.
    pub(crate) fn next_page(
        &mut self,
        limit: ScanLimit,
        store: &mut dyn Store,
    ) -> Option<(u8, Vec<(Record, Stored)>)> {
        loop {
            let (&kind, rest) = self.kinds.split_first()?;
            let page = self.keys.page(kind, self.from.take(), limit, Want::Value, store);
            let last = self.keys.key(kind, Some(self.applied));
            self.from = page.next.filter(|next| kind != kind::REPLIES || next.key <= last);
            if self.from.is_none() {
                self.kinds = rest;
            }
            if !page.items.is_empty() {
                return Some((kind, page.items));
            }
        }
    }
}

/// The effect that stores a dedup record.
pub(crate) fn put_record<'a>(
    keys: LogKeys,
    key: &'a [u8],
    version: Version,
    value: &'a [u8],
) -> BatchOp<'a> {
    let value_type = ValueType::STRING;
    let value_len = value.len().try_into().unwrap_or(u32::MAX);
    let header = Header { version, tombstone: false, value_type, tag: 0, expire_ms: 0, value_len };
    keys.op(BatchOpKind::Put { key, header, value })
}

/// The effect that deletes a dedup record.
pub(super) fn delete_record(keys: LogKeys, key: &[u8]) -> BatchOp<'_> {
    keys.op(BatchOpKind::Delete { key, version: Version::default(), expired: false })
}

/// The part of a key after its kind, if it has `N` bytes.
pub(super) fn suffix<const N: usize>(key: &[u8]) -> Option<[u8; N]> {
    key.get(LogKeys::PREFIX..)?.try_into().ok()
}

/// The changes that delete all dedup records.
pub(crate) fn dedup_removal(keys: LogKeys) -> [Change; 4] {
    kind::ALL.map(|kind| keys.remove_kind(kind))
}

/// Whether a record has a dedup key of this group or of an ancestor.
pub(crate) fn is_dedup_record(keys: LogKeys, lineage: &Lineage, record: &Record) -> bool {
    lineage.ancestors.iter().map(Ancestor::keys).chain([keys]).any(|keys| {
        let of_kind = |kind: &u8| record.key.starts_with(&keys.key(*kind, None));
        record.keyspace == KeyspaceId::RAFT
            && record.slot == keys.slot
            && kind::ALL.iter().any(of_kind)
    })
}
