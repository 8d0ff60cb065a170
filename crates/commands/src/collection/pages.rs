//! The pages of one collection: records with the key `1 | id | number u64`, big endian.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{DecodeError, get_varint, put_varint};
use kvorum_core::{Change, Intent, KeyspaceId, Slot, ValueType, Version};

use crate::action::Value;
use crate::db::Db;
use crate::error::{CommandError, Fault, Result};
use crate::evaluate::Evaluation;
use crate::overlay::{FullKey, Overlay};

/// The key prefix of all pages.
pub const PAGE: &[u8] = &[1];
/// The cold pages that a bulk read passes over before it gives up and restarts.
const MAX_SKIPPED: usize = 8192;
/// The length of a [`CollectionId`].
pub(super) const ID_BYTES: usize = 12;

/// The timestamp of the entry that created a collection, and a counter. Never reused in a slot.
#[derive(Clone, Copy)]
pub(super) struct CollectionId([u8; ID_BYTES]);

impl CollectionId {
    pub(super) fn next(evaluation: &mut Evaluation<'_>) -> CollectionId {
        let mut id = [0; ID_BYTES];
        let out = &mut id.as_mut_slice();
        out.put_u64(evaluation.version.hlc.0);
        out.put_u32(evaluation.overlay.next_collection());
        CollectionId(id)
    }

    pub(super) fn key(self, prefix: &[u8], suffix: &[u8]) -> Bytes {
        [prefix, &self.0, suffix].concat().into()
    }

    pub(super) fn page_prefix(self) -> Bytes {
        self.key(PAGE, &[])
    }
}

/// The allocator and write buffer of an open collection.
pub(super) struct Pages {
    keyspace: KeyspaceId,
    slot: Slot,
    id: CollectionId,
    next: u64,
    stored_bytes: u64,
    cache: BTreeMap<u64, Cached>,
}

struct Cached {
    /// Empty for a page that does not exist.
    bytes: Bytes,
    /// It exists outside this buffer.
    stored: bool,
    dirty: bool,
}

impl Pages {
    pub(super) const fn new(key: &FullKey, id: CollectionId) -> Pages {
        Pages {
            keyspace: key.0.pages(),
            slot: key.1,
            id,
            next: 0,
            stored_bytes: 0,
            cache: BTreeMap::new(),
        }
    }

    pub(super) fn decode(key: &FullKey, input: &mut Bytes) -> Result<Pages, DecodeError> {
        let mut id = [0; ID_BYTES];
        input.try_copy_to_slice(&mut id)?;
        let next = get_varint(input)?;
        let stored_bytes = get_varint(input)?;
        Ok(Pages { next, stored_bytes, ..Pages::new(key, CollectionId(id)) })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_slice(&self.id.0);
        put_varint(out, self.next);
        put_varint(out, self.stored_bytes);
    }

    pub(super) const fn id(&self) -> CollectionId {
        self.id
    }

    pub(super) const fn rename(&mut self, id: CollectionId) {
        self.id = id;
    }

    pub(super) const fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    /// Whether there are any.
    pub(super) const fn any(&self) -> bool {
        self.stored_bytes > 0
    }

    pub(super) fn save(mut self, overlay: &mut Overlay, version: Version) {
        for (number, Cached { bytes, stored, dirty }) in std::mem::take(&mut self.cache) {
            if !dirty || bytes.is_empty() && !stored {
                continue;
            }
            let key = self.key(number);
            let value = Value::new(version, ValueType::STRING, bytes);
            if value.bytes.is_empty() {
                overlay.delete(key, &value.header, version);
            } else {
                overlay.put_deferred(
                    key,
                    value,
                    if stored { Intent::Value } else { Intent::NewKey },
                    false,
                );
            }
        }
    }

    pub(super) fn key(&self, number: u64) -> FullKey {
        (self.keyspace, self.slot, self.id.key(PAGE, &number.to_be_bytes()))
    }
}

/// Reads and writes the pages of a collection.
pub(super) struct Pager<'c, 'e, 'a> {
    pages: &'c mut Pages,
    pub(super) db: &'c mut Db<'e, 'a>,
    skipped: usize,
}

impl<'c, 'e, 'a> Pager<'c, 'e, 'a> {
    pub(super) const fn new(pages: &'c mut Pages, db: &'c mut Db<'e, 'a>) -> Self {
        Pager { pages, db, skipped: 0 }
    }

    /// A page; empty if it does not exist.
    pub(super) fn read(&mut self, number: u64) -> Result<Bytes> {
        if let Some(cached) = self.pages.cache.get(&number) {
            self.db.work(cached.bytes.len().min(1024) + 64)?;
            return Ok(cached.bytes.clone());
        }
        let bytes = self.db.page(&self.pages.key(number))?.unwrap_or_default();
        self.pages.cache.insert(
            number,
            Cached { bytes: bytes.clone(), stored: !bytes.is_empty(), dirty: false },
        );
        Ok(bytes)
    }

    /// `None` for a miss, so that a bulk read can go on and all its misses are read together. It must
    /// end with [`Pager::check_misses`].
    pub(super) fn skip_cold<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(Fault::Abort(CommandError::Cold)) if self.skipped < MAX_SKIPPED => {
                self.skipped += 1;
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Fails if a page was skipped because it is cold.
    pub(super) fn check_misses(&self) -> Result<()> {
        if self.db.has_missed() { Err(CommandError::Cold.into()) } else { Ok(()) }
    }

    /// Replaces a page that has been read or is new. An empty one is deleted.
    pub(super) fn write(&mut self, number: u64, bytes: Bytes) {
        let absent = Cached { bytes: Bytes::new(), stored: false, dirty: false };
        let cached = self.pages.cache.entry(number).or_insert(absent);
        self.pages.stored_bytes = (self.pages.stored_bytes + weight(bytes.len()))
            .saturating_sub(weight(cached.bytes.len()));
        (cached.bytes, cached.dirty) = (bytes, true);
    }

    /// Writes a new page and returns its number.
    pub(super) fn allocate(&mut self, bytes: Bytes) -> u64 {
        self.pages.next += 1;
        self.write(self.pages.next, bytes);
        self.pages.next
    }

    /// Deletes a page of a known length without reading it.
    pub(super) fn free(&mut self, number: u64, len: usize) {
        let stored = self.pages.cache.get(&number).is_none_or(|cached| cached.stored);
        self.pages.stored_bytes = self.pages.stored_bytes.saturating_sub(weight(len));
        self.pages.cache.insert(number, Cached { bytes: Bytes::new(), stored, dirty: true });
    }
}

pub(crate) fn read_page(
    evaluation: &mut Evaluation<'_>,
    key: &FullKey,
) -> Result<Option<Bytes>, CommandError> {
    Ok(evaluation.stored(key, true)?.map(|value| value.bytes))
}

pub(super) const fn weight(len: usize) -> u64 {
    if len == 0 { 0 } else { (len + Change::OVERHEAD) as u64 }
}
