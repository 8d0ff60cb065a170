//! The pages of one collection or string: records with the key `1 | id | number u64`, big endian.
//!
//! A page may have a [delta](super::delta), under its key followed by a zero. Its metadata begins with:
//!
//! ```text
//! format u8 | id 12 bytes | last page number varint | stored bytes varint | from format 2 on: flags u8
//! ```
//!
//! **Invariant:** a page is never left without its delta, because it may then name pages that others own.

use std::array;
use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{DecodeError, get_varint, put_varint};
use kvorum_core::format::COLLECTION;
use kvorum_core::{Change, Hlc, Intent, KeyspaceId, PREFETCHED, Slot, Store, ValueType, Want};

use super::delta;
use super::entry::MALFORMED;
use super::map::FIRST_BUCKET;
use super::unlinked::UnlinkedCells;
use crate::action::Value;
use crate::error::CommandError;
use crate::evaluate::{Budget, Evaluation};
use crate::overlay::{Caching, FullKey, KeyRef};

/// The key prefix of all pages.
pub const PAGE: &[u8] = &[1];
/// The length of a [`CollectionId`].
pub(super) const ID_BYTES: usize = 12;
/// The length of a page's key.
pub(super) const KEY_BYTES: usize = 1 + ID_BYTES + 8;
/// The format without flags.
const PLAIN_FORMAT: u8 = 1;
/// The format with flags, and that of unlink markers and undo records.
pub(super) const PAGING_FORMAT: u8 = 2;
/// The format of a sorted set with stale entries, which a reader of format 2 would take for members.
const STALE_FORMAT: u8 = 3;
/// The format of a hash with field expiries, and of a stream that uses the additions of Redis 8.
pub(super) const AUXILIARY_FORMAT: u8 = 4;
/// The format of a stream with a consumer that was seen after it was last active.
const ACTIVE_TIMES_FORMAT: u8 = 5;

/// Some pages may have deltas.
const DELTAS: u8 = 1;
/// Subtrees were unlinked unread, so the stored bytes are an estimate.
const ESTIMATE: u8 = 2;
/// Something else needs format 2: a string, a packed map in a page, or an element in several.
const EXTENDED: u8 = 4;
/// The map has [stale entries](super::stale).
const STALE: u8 = 8;
/// The second tree may have entries that older formats lack.
const AUXILIARY: u8 = 16;
/// Consumers may have an active time of their own.
const ACTIVE_TIMES: u8 = 32;

/// The timestamp of the entry that created a collection, and a counter. Never reused in a slot.
#[derive(Clone, Copy)]
pub(super) struct CollectionId(pub(super) [u8; ID_BYTES]);

impl CollectionId {
    pub(super) fn next(evaluation: &mut Evaluation<'_>) -> CollectionId {
        let mut id = [0; ID_BYTES];
        let out = &mut id.as_mut_slice();
        out.put_u64(evaluation.version.hlc.0);
        out.put_u32(evaluation.overlay.next_collection());
        CollectionId(id)
    }

    pub(super) fn created(self) -> Hlc {
        Hlc(self.0.as_slice().get_u64())
    }

    pub(super) fn key(self, prefix: &[u8], suffix: &[u8]) -> Bytes {
        [prefix, &self.0, suffix].concat().into()
    }

    /// The keys of a page and of its delta.
    pub(super) fn page_keys(self, number: u64) -> (Bytes, Bytes) {
        let delta = Bytes::copy_from_slice(&self.delta_key(number));
        (delta.slice(..KEY_BYTES), delta)
    }

    /// Without its last byte, it is the key of the page.
    fn delta_key(self, number: u64) -> [u8; KEY_BYTES + 1] {
        let mut key = [0; KEY_BYTES + 1];
        key[..1].copy_from_slice(PAGE);
        key[1..=ID_BYTES].copy_from_slice(&self.0);
        key[1 + ID_BYTES..KEY_BYTES].copy_from_slice(&number.to_be_bytes());
        key
    }
}

/// The allocator and write buffer of an open collection or string.
pub(super) struct Pages {
    pub(super) keyspace: KeyspaceId,
    pub(super) slot: Slot,
    id: CollectionId,
    last: u64,
    stored_bytes: u64,
    flags: u8,
    /// It was decoded, and is not being created.
    is_stored: bool,
    /// Without the boxes, its first node would be too large for the allocator's fast path.
    cache: BTreeMap<u64, Box<Cached>>,
    /// Roughly the effects of the pages written or freed since it was opened, if none gets a delta.
    pub(super) written_bytes: usize,
    /// A cell whose deletion would add more bytes to the entry is unlinked instead.
    pub(super) max_deletion_bytes: usize,
    pub(super) unlinked_cells: UnlinkedCells,
}

#[derive(Default)]
struct Cached {
    /// Empty for a page that does not exist.
    bytes: Bytes,
    stored: StoredPage,
    is_dirty: bool,
}

/// A page as it exists outside the write buffer; the default if it does not.
#[derive(Clone, Debug, Default)]
pub(super) struct StoredPage {
    pub(super) bytes: Bytes,
    /// The timestamp of its last change.
    pub(super) changed: Hlc,
    base_len: usize,
    /// The base was written by the open entry, which logs it anyway.
    is_fresh: bool,
    delta: Bytes,
}

impl Pages {
    pub(super) const fn new(key: &FullKey, id: CollectionId) -> Pages {
        Pages {
            keyspace: key.0.pages(),
            slot: key.1,
            id,
            last: 0,
            stored_bytes: 0,
            flags: 0,
            is_stored: false,
            cache: BTreeMap::new(),
            written_bytes: 0,
            max_deletion_bytes: usize::MAX,
            unlinked_cells: UnlinkedCells::NONE,
        }
    }

    pub(super) fn decode(key: &FullKey, input: &mut Bytes) -> Result<Pages, DecodeError> {
        let format = input.try_get_u8()?;
        COLLECTION.check(format.into()).map_err(|_| DecodeError("unknown format version"))?;
        let mut id = [0; ID_BYTES];
        input.try_copy_to_slice(&mut id)?;
        Ok(Pages {
            last: get_varint(input)?,
            stored_bytes: get_varint(input)?,
            flags: if format == PLAIN_FORMAT { 0 } else { input.try_get_u8()? },
            is_stored: true,
            ..Pages::new(key, CollectionId(id))
        })
    }

    /// Appends its part of the metadata. The pages must have been saved.
    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(match self.flags {
            0 => PLAIN_FORMAT,
            flags if flags & ACTIVE_TIMES != 0 => ACTIVE_TIMES_FORMAT,
            flags if flags & AUXILIARY != 0 => AUXILIARY_FORMAT,
            flags if flags & STALE == 0 => PAGING_FORMAT,
            _ => STALE_FORMAT,
        });
        out.put_slice(&self.id.0);
        put_varint(out, self.last);
        put_varint(out, self.stored_bytes);
        if self.flags != 0 {
            out.put_u8(self.flags);
        }
    }

    /// The same pages as they are now, which this metadata may not describe any more.
    pub(super) const fn reopened(&self) -> Pages {
        Pages {
            flags: self.flags | DELTAS,
            cache: BTreeMap::new(),
            unlinked_cells: UnlinkedCells::NONE,
            ..*self
        }
    }

    pub(super) const fn id(&self) -> CollectionId {
        self.id
    }

    pub(super) const fn is_stored(&self) -> bool {
        self.is_stored
    }

    pub(super) const fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    pub(super) const fn is_estimate(&self) -> bool {
        self.flags & ESTIMATE != 0
    }

    /// Whether there may be any.
    pub(super) const fn any(&self) -> bool {
        self.stored_bytes > 0 || self.is_estimate()
    }

    /// Notes a layout that format 1 does not have.
    pub(super) const fn extend_format(&mut self) {
        self.flags |= EXTENDED;
    }

    /// Notes whether the map has stale entries.
    pub(super) const fn mark_stale(&mut self, has_stale: bool) {
        self.flags = if has_stale { self.flags | STALE } else { self.flags & !STALE };
    }

    pub(super) const fn mark_auxiliary(&mut self) {
        self.flags |= AUXILIARY;
    }

    pub(super) const fn mark_active_times(&mut self) {
        self.flags |= ACTIVE_TIMES;
    }

    pub(super) const fn has_auxiliary(&self) -> bool {
        self.flags & AUXILIARY != 0
    }

    /// Notes that pages of about this size were left to the sweep.
    pub(super) const fn subtract_estimate(&mut self, bytes: u64) {
        self.stored_bytes = self.stored_bytes.saturating_sub(bytes);
        self.flags |= ESTIMATE;
    }

    /// A page number that has never been used.
    pub(super) const fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// A page that is in the buffer.
    pub(super) fn cached(&self, number: u64) -> Option<Bytes> {
        self.cache.get(&number).map(|cached| cached.bytes.clone())
    }

    pub(super) fn is_cached(&self, number: u64) -> bool {
        self.cache.contains_key(&number)
    }

    /// Loads the first pages into the CPU's cache.
    pub(super) fn prefetch(&self, numbers: &[u64], store: &dyn Store) {
        let keys: [_; PREFETCHED] = array::from_fn(|at| Some(self.id.delta_key(*numbers.get(at)?)));
        let lookups = keys.each_ref().map(|key| Some((self.slot, key.as_ref()?.get(..KEY_BYTES)?)));
        store.prefetch(self.keyspace, &lookups, Want::Value);
    }

    /// Adds a page to the buffer, so that it can be replaced. Returns its bytes.
    pub(super) fn remember(&mut self, number: u64, stored: StoredPage) -> Bytes {
        let bytes = stored.bytes.clone();
        self.cache
            .insert(number, Box::new(Cached { bytes: bytes.clone(), stored, is_dirty: false }));
        bytes
    }

    /// Reads a page past the buffer. One that is never modified has no delta.
    pub(super) fn fetch(
        &self,
        number: u64,
        is_mutable: bool,
        caching: Caching,
        evaluation: &mut Evaluation<'_>,
    ) -> Result<StoredPage, CommandError> {
        if !self.is_stored {
            return Ok(StoredPage::default());
        }
        let delta_key @ [base_key @ .., _] = &self.id.delta_key(number);
        let key = KeyRef(self.keyspace, self.slot, base_key);
        let is_shared =
            is_mutable && matches!(caching, Caching::Cached) && is_shared(number, evaluation);
        if is_shared && let Some(page) = evaluation.overlay.assembled.get(key) {
            return Ok(page.clone());
        }
        // Pages neither expire nor are locked.
        let Evaluation { overlay, store, .. } = evaluation;
        let mut read =
            |key| overlay.read(*store, KeyRef(self.keyspace, self.slot, key), 0, caching);
        let base = read(&base_key[..]);
        // After a miss the delta is looked up too, so that both are read at once.
        let delta = if is_mutable && self.flags & DELTAS != 0 && !matches!(base, Ok(None)) {
            read(delta_key)?
        } else {
            None
        };
        let Some(Value { header, bytes }) = base? else { return Ok(StoredPage::default()) };
        let mut page = StoredPage {
            changed: header.version.hlc,
            base_len: bytes.len(),
            is_fresh: header.version.hlc == evaluation.version.hlc,
            bytes,
            delta: Bytes::new(),
        };
        if let Some(Value { header, bytes }) = delta {
            page.bytes = delta::apply(&page.bytes, &bytes).ok_or(MALFORMED)?;
            page.changed = page.changed.max(header.version.hlc);
            page.delta = bytes;
        }
        if is_shared && !evaluation.store.has_missed() {
            evaluation.overlay.assembled.insert(key, page.clone());
        }
        Ok(page)
    }

    /// Replaces a page that is in the buffer or is new. An empty one is deleted.
    pub(super) fn write(&mut self, number: u64, bytes: Bytes) {
        let cached = self.cache.entry(number).or_default();
        self.written_bytes += if cached.is_dirty {
            bytes.len().saturating_sub(cached.bytes.len())
        } else {
            // The second record is the deletion of its delta.
            bytes.len() + 2 * (KEY_BYTES + Change::OVERHEAD)
        };
        cached.bytes = bytes;
        cached.is_dirty = true;
    }

    /// Deletes a page that was never modified, without reading it.
    pub(super) fn free(&mut self, number: u64, len: usize) {
        let stored = StoredPage { base_len: len, ..StoredPage::default() };
        self.cache
            .entry(number)
            .or_insert_with(|| Box::new(Cached { stored, ..Cached::default() }));
        self.write(number, Bytes::new());
    }

    /// Moves the changed pages to the overlay.
    pub(super) fn save<'a>(
        &mut self,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<(), CommandError> {
        for (number, cached) in std::mem::take(&mut self.cache) {
            let Cached { bytes, stored, is_dirty } = *cached;
            if !is_dirty || bytes == stored.bytes && bytes.is_empty() == (stored.base_len == 0) {
                continue;
            }
            let work = 500 + bytes.len() / 8;
            self.save_page(number, bytes, &stored, evaluation);
            let weight = evaluation.overlay.weight();
            let meter = budget.meter(evaluation);
            meter.check_effects(weight)?;
            meter.work(work)?;
        }
        Ok(())
    }

    fn save_page(
        &mut self,
        number: u64,
        bytes: Bytes,
        old: &StoredPage,
        evaluation: &mut Evaluation<'_>,
    ) {
        let delta_key @ [base_key @ .., _] = &self.id.delta_key(number);
        let may_have_delta = !old.bytes.is_empty()
            && !old.is_fresh
            && !bytes.is_empty()
            && evaluation.may_add_records(self.keyspace.owner());
        let delta = may_have_delta
            .then(|| delta::compose(&old.delta, &old.bytes, &bytes))
            .filter(|delta| delta::is_worthwhile(delta.len(), old.delta.len(), bytes.len()));
        let changed = evaluation.version.hlc;
        let new = if let Some(delta) = delta.map(Bytes::from) {
            self.flags |= DELTAS;
            self.save_record(delta_key, delta.clone(), old.delta.len(), evaluation);
            StoredPage { bytes, changed, delta, ..*old }
        } else {
            self.save_record(base_key, bytes.clone(), old.base_len, evaluation);
            self.save_record(delta_key, Bytes::new(), old.delta.len(), evaluation);
            StoredPage {
                base_len: bytes.len(),
                bytes,
                changed,
                is_fresh: true,
                delta: Bytes::new(),
            }
        };
        // A page that was not read is new or gone, and most new ones are never changed.
        if !old.bytes.is_empty() && !new.bytes.is_empty() && is_shared(number, evaluation) {
            evaluation.overlay.assembled.insert(KeyRef(self.keyspace, self.slot, base_key), new);
        }
    }

    /// Puts a record, or deletes it if `bytes` is empty.
    fn save_record(
        &mut self,
        key: &[u8],
        bytes: Bytes,
        old_len: usize,
        evaluation: &mut Evaluation<'_>,
    ) {
        self.stored_bytes =
            (self.stored_bytes + weight(bytes.len())).saturating_sub(weight(old_len));
        let key = KeyRef(self.keyspace, self.slot, key);
        let value = Value::new(evaluation.version, ValueType::STRING, bytes);
        if !value.bytes.is_empty() {
            let intent = if old_len > 0 { Intent::Value } else { Intent::NewKey };
            evaluation.overlay.put_deferred(key.into(), value, intent, false);
        } else if old_len > 0 {
            evaluation.overlay.delete(key.into(), &value.header, evaluation.version);
        }
    }
}

/// Whether a page is kept for the next commands. These seldom meet in one bucket of a hash table, and a
/// task must show each of its reads to the store.
const fn is_shared(number: u64, evaluation: &Evaluation<'_>) -> bool {
    number < FIRST_BUCKET && evaluation.environment.suspender.is_none()
}

/// Whether a record is the delta of a page.
pub(crate) fn is_delta((keyspace, _, key): &FullKey) -> bool {
    keyspace.holds_pages() && key.len() == KEY_BYTES + 1
}

pub(super) const fn weight(len: usize) -> u64 {
    if len == 0 { 0 } else { (len + Change::OVERHEAD) as u64 }
}
