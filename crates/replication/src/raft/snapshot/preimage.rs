//! Copy-on-write pre-images: records as of the snapshot's log position.
//!
//! They are held in memory and spill to the store. A restart ends the snapshot and discards them.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_commands::FullKey;
use kvorum_core::codec::{
    get_bytes, get_header, get_optional, put_bytes, put_header, put_optional,
};
use kvorum_core::{
    Change, Cursor, Hlc, Intent, KeyspaceId, Record, ScanLimit, Slot, Store, Version, Want, Writer,
};

use crate::raft::error::Corrupted;
use crate::raft::log::LogKeys;
use crate::raft::message::{SnapshotMeta, record_at};
use crate::wire::WireError;

/// The kind of the records.
const KIND: u8 = b'a';
/// Bytes of changes that are committed to the store at once.
const COMMIT_BYTES: usize = 256 << 10;

/// A pre-image; `None` if the key was absent.
type Old = Option<Record>;

/// The pre-images of one snapshot.
#[derive(Debug)]
pub(crate) struct Preimages {
    keys: LogKeys,
    /// The key prefix of its spilled records.
    prefix: Bytes,
    kept: BTreeMap<FullKey, Old>,
    bytes: usize,
    /// Bytes that are kept in memory at most.
    most: usize,
    /// Some of it is in the store.
    stored: bool,
}

/// The result of spilling to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Spill {
    Done,
    /// The current frame of the store is full.
    FrameFull,
    /// The disk is full.
    DiskFull,
}

impl Preimages {
    pub(crate) fn new(keys: LogKeys, meta: &SnapshotMeta, most: usize) -> Preimages {
        let mut prefix = BytesMut::from(&keys.key(KIND, Some(meta.term))[..]);
        prefix.put_u64(meta.attempt);
        let prefix = prefix.freeze();
        Preimages { keys, prefix, kept: BTreeMap::new(), bytes: 0, most, stored: false }
    }

    /// Whether a key has a pre-image.
    pub(crate) fn has(&self, at: &FullKey, store: &dyn Store) -> bool {
        let stored = || store.header(KeyspaceId::RAFT, self.keys.slot, &self.key(at)).is_some();
        self.kept.contains_key(at) || (self.stored && stored())
    }

    /// Adds a pre-image.
    pub(crate) fn insert(&mut self, at: FullKey, old: Old) {
        self.bytes += weight(&at, old.as_ref());
        self.kept.insert(at, old);
    }

    /// Moves the pre-images to the store if they exceed the memory limit.
    pub(crate) fn spill(&mut self, store: &mut dyn Store) -> Spill {
        if self.bytes <= self.most {
            return Spill::Done;
        }
        if store.room_for(Intent::Value, 1 + self.bytes / COMMIT_BYTES, self.bytes).is_err() {
            return Spill::DiskFull;
        }
        while !self.kept.is_empty() {
            let (mut changes, mut bytes) = (Vec::new(), 0);
            for (at, old) in &self.kept {
                let change = Change::Put(self.record(at, old.as_ref()));
                bytes += change.weight();
                if !changes.is_empty() && bytes > COMMIT_BYTES.min(store.max_commit_bytes()) {
                    break;
                }
                changes.push(change);
            }
            // No sync is needed: a crash ends the snapshot anyway.
            if store.commit_unawaited(&changes).is_err() {
                return Spill::FrameFull;
            }
            self.stored = true;
            for _ in &changes {
                if let Some((at, old)) = self.kept.pop_first() {
                    self.bytes -= weight(&at, old.as_ref());
                }
            }
        }
        Spill::Done
    }

    /// A page of pre-images starting at `from`, and the key at which the next page starts.
    ///
    /// # Errors
    /// [`Corrupted`] if a record cannot be read.
    pub(crate) fn page(
        &self,
        from: &FullKey,
        limit: ScanLimit,
        store: &mut dyn Store,
    ) -> Result<(BTreeMap<FullKey, Old>, Option<FullKey>), Corrupted> {
        let (mut olds, mut end) = (BTreeMap::new(), None);
        if self.stored {
            let slot = self.keys.slot;
            let from = Cursor { slot, key: self.key(from) };
            let prefix = &self.prefix;
            let page = store.page(KeyspaceId::RAFT, &from, slot, prefix, limit, Want::Value);
            for (record, stored) in page.items {
                let value = record.value.filter(|_| !stored.corrupt);
                let value = value.ok_or(Corrupted("a snapshot pre-image fails its checksum"))?;
                let at = self.decode_key(&record.key)?;
                let old = decode(&at, value)?;
                olds.insert(at, old);
            }
            end = page.next.map(|next| self.decode_key(&next.key)).transpose()?;
        }
        let kept =
            self.kept.range(from..).take_while(|(at, _)| end.as_ref().is_none_or(|e| *at < e));
        olds.extend(kept.map(|(at, old)| (at.clone(), old.clone())));
        Ok((olds, end))
    }

    /// Drops the pre-images before `end`, or all of them.
    pub(crate) fn forget_before(&mut self, end: Option<&FullKey>) {
        self.kept = end.map(|end| self.kept.split_off(end)).unwrap_or_default();
        self.bytes = self.kept.iter().map(|(at, old)| weight(at, old.as_ref())).sum();
    }

    /// The change that deletes the spilled pre-images, if there are any.
    pub(crate) fn removal(&self) -> Option<Change> {
        self.stored.then(|| preimage_removal(self.keys))
    }

    fn key(&self, (keyspace, slot, key): &FullKey) -> Bytes {
        let mut out = BytesMut::from(&self.prefix[..]);
        out.put_u32(keyspace.0);
        out.put_u16(slot.get());
        out.put_slice(key);
        out.freeze()
    }

    fn decode_key(&self, key: &Bytes) -> Result<FullKey, WireError> {
        let wrong = WireError("invalid key of a snapshot pre-image");
        let rest = key.get(self.prefix.len()..).ok_or(wrong)?;
        let (keyspace, rest) = rest.split_first_chunk().ok_or(wrong)?;
        let (slot, rest) = rest.split_first_chunk().ok_or(wrong)?;
        let slot = Slot::new(u16::from_be_bytes(*slot)).ok_or(wrong)?;
        Ok((KeyspaceId(u32::from_be_bytes(*keyspace)), slot, key.slice_ref(rest)))
    }

    fn record(&self, at: &FullKey, old: Option<&Record>) -> Record {
        let mut value = BytesMut::new();
        put_optional(&mut value, old, |out, old| {
            put_header(out, &old.header());
            put_bytes(out, old.value.as_deref().unwrap_or_default());
        });
        // Each key is written once.
        let version = Version { hlc: Hlc(1), writer: Writer(0) };
        self.keys.record(self.key(at), version, value.freeze())
    }
}

fn decode(at: &FullKey, mut value: Bytes) -> Result<Old, WireError> {
    get_optional(&mut value, |input| {
        let header = get_header(input)?;
        Ok(record_at(at, &header, get_bytes(input)?))
    })
}

fn weight((_, _, key): &FullKey, old: Option<&Record>) -> usize {
    Change::OVERHEAD + old.map_or(key.len(), Record::weight)
}

/// The change that deletes all of a group's spilled pre-images.
pub(crate) fn preimage_removal(keys: LogKeys) -> Change {
    keys.remove_kind(KIND)
}

/// Whether the store has pre-images left over from before a restart.
pub(crate) fn has_preimages(keys: LogKeys, store: &mut dyn Store) -> bool {
    let (slot, prefix) = (keys.slot, keys.key(KIND, None));
    let from = Cursor { slot, key: prefix.clone() };
    let limit = ScanLimit { items: 1, bytes: 1 };
    let page = store.page(KeyspaceId::RAFT, &from, slot, &prefix, limit, Want::Header);
    !page.items.is_empty()
}
