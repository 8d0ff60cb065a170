//! A string in pages, so that it may be longer than a log entry and a change of a part costs little.
//!
//! ```text
//! metadata: as for all pages | length varint | page size varint | changes varint |
//!           timestamp of the last change u64 | digest u64
//! ```
//!
//! A page is stored without its trailing zeros, and not at all until it has other bytes. The digest is the
//! sum of the hashes of the pages.

mod recall;
mod rewind;
mod value_cache;

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{DecodeError, get_size, get_varint, put_size, put_varint};
use kvorum_core::{Hlc, Reservation, limits};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::recall::MAX_XOR_BYTES;
pub use self::rewind::Rewind;
pub use self::value_cache::ValueCache;
use super::pages::{CollectionId, Pages};
use super::verify::{Defect, Walk, ensure};
use crate::error::CommandError;
use crate::evaluate::{Budget, Evaluation};
use crate::overlay::{Caching, FullKey};

/// Upper bound on the log bytes of a page or an undo record beyond its content.
const RECORD_OVERHEAD: usize = 256;
/// The pages of a longer range would evict too much from the value cache.
const MAX_CACHED_READ: usize = 1 << 20;

/// An open string, which buffers its changes until [`PagedString::save`].
pub(crate) struct PagedString {
    pub(super) pages: Pages,
    len: usize,
    page_bytes: usize,
    /// The number of partial changes, and the timestamp of the last.
    changes: u64,
    changed: Hlc,
    digest: u64,
}

/// Bytes that were assembled from pages. Many of them count against the request memory while they live.
struct Buffer {
    bytes: Vec<u8>,
    memory: Reservation,
}

impl PagedString {
    pub(crate) fn new(
        key: &FullKey,
        page_bytes: usize,
        evaluation: &mut Evaluation<'_>,
    ) -> PagedString {
        let mut pages = Pages::new(key, CollectionId::next(evaluation));
        pages.extend_format();
        PagedString { pages, len: 0, page_bytes, changes: 0, changed: Hlc(0), digest: 0 }
    }

    pub(crate) fn decode(key: &FullKey, mut metadata: Bytes) -> Result<PagedString, DecodeError> {
        let input = &mut metadata;
        let string = PagedString {
            pages: Pages::decode(key, input)?,
            len: get_size(input)?,
            page_bytes: get_size(input)?,
            changes: get_varint(input)?,
            changed: Hlc(input.try_get_u64_le()?),
            digest: input.try_get_u64_le()?,
        };
        let is_valid = string.len <= limits::HARD_MAX_STRONG_VALUE
            && (1..=limits::HARD_MAX_VALUE).contains(&string.page_bytes);
        is_valid.then_some(string).ok_or(DecodeError("the size of a string is out of range"))
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Bytes of its pages on one replica, with their overhead in the log.
    pub(crate) const fn stored_bytes(&self) -> u64 {
        self.pages.stored_bytes()
    }

    /// Whether the write with this timestamp has created it as it is, and so has logged all its pages.
    pub(super) fn is_as_created(&self, stamp: Hlc) -> bool {
        self.changes == 0 && self.pages.id().created() == stamp
    }

    /// The stored bytes in a range within its length.
    pub(crate) fn read<'a>(
        &self,
        range: Range<usize>,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<Bytes, CommandError> {
        Ok(Bytes::from_owner(self.assemble(range, evaluation, budget)?.0))
    }

    /// Also returns the timestamp of the last change to these pages.
    fn assemble<'a>(
        &self,
        range: Range<usize>,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<(Buffer, Hlc), CommandError> {
        let indexes = self.indexes(&range);
        evaluation.check_inline_pages(indexes.len())?;
        let mut buffer = Buffer::with_capacity(range.len(), evaluation)?;
        let mut changed = Hlc(0);
        let caching =
            if range.len() > MAX_CACHED_READ { Caching::Bypassed } else { Caching::Cached };
        for index in indexes {
            // Zeroing the longest value at once would stall the node.
            buffer.bytes.resize(range.end.min((index + 1) * self.page_bytes) - range.start, 0);
            match self.pages.fetch(index as u64, true, caching, evaluation) {
                Ok(page) => {
                    let start = index * self.page_bytes;
                    let skipped = range.start.saturating_sub(start);
                    let bytes = page.bytes.get(skipped..).unwrap_or_default();
                    overwrite(&mut buffer.bytes, start + skipped - range.start, bytes);
                    changed = changed.max(page.changed);
                }
                // All misses are read together.
                Err(CommandError::Cold) => {}
                Err(error) => return Err(error),
            }
            budget.meter(evaluation).work(self.page_bytes + 500)?;
        }
        if evaluation.store.has_missed() { Err(CommandError::Cold) } else { Ok((buffer, changed)) }
    }

    /// A byte within its length. Its page stays in the buffer, for a change.
    pub(crate) fn byte(
        &mut self,
        offset: usize,
        evaluation: &mut Evaluation<'_>,
    ) -> Result<Option<u8>, CommandError> {
        if offset >= self.len {
            return Ok(None);
        }
        let page = self.page((offset / self.page_bytes) as u64, evaluation)?;
        Ok(Some(page.get(offset % self.page_bytes).copied().unwrap_or(0)))
    }

    /// Reads a page through the buffer.
    fn page(
        &mut self,
        number: u64,
        evaluation: &mut Evaluation<'_>,
    ) -> Result<Bytes, CommandError> {
        if let Some(page) = self.pages.cached(number) {
            return Ok(page);
        }
        let stored = self.pages.fetch(number, true, Caching::Cached, evaluation)?;
        Ok(self.pages.remember(number, stored))
    }

    /// Overwrites or appends bytes, after zeros if it is shorter than `offset`.
    pub(crate) fn write<'a>(
        &mut self,
        offset: usize,
        bytes: &Bytes,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<(), CommandError> {
        let end = offset + bytes.len();
        let indexes = self.indexes(&(offset..end));
        evaluation.check_inline_pages(indexes.len())?;
        self.changes += u64::from(self.pages.is_stored());
        if self.pages.is_stored() && bytes.len() > MAX_XOR_BYTES {
            // Each page may be logged twice: in an undo record, and as it becomes.
            evaluation
                .overlay
                .reserve(2 * (indexes.len() + 1) * (self.page_bytes + RECORD_OVERHEAD));
        }
        for index in indexes {
            budget.meter(evaluation).work(self.page_bytes + 500)?;
            let number = index as u64;
            let old = match self.page(number, evaluation) {
                Err(CommandError::Cold) => continue,
                page => page?,
            };
            let start = index * self.page_bytes;
            let range = offset.max(start)..end.min(start + self.page_bytes);
            let new = bytes.slice(range.start - offset..range.end - offset);
            if self.pages.is_stored() {
                let replaced = old.get(range.start - start..).unwrap_or_default();
                if bytes.len() <= MAX_XOR_BYTES {
                    self.log_xor(range.clone(), replaced, &new, evaluation);
                } else if range.start < self.len || range.start == offset {
                    self.log_undo(range.start..range.end.min(self.len), replaced, evaluation);
                }
            }
            let page = patched(&old, range.start - start, new);
            self.digest =
                self.digest.wrapping_sub(hash(number, &old)).wrapping_add(hash(number, &page));
            // A page that has become blank stays, because its version tells when it has changed.
            let is_blanked = page.is_empty() && !old.is_empty();
            self.pages.write(number, if is_blanked { Bytes::from_static(&[0]) } else { page });
        }
        if self.pages.is_stored() {
            self.end_undo(evaluation);
        }
        self.len = self.len.max(end);
        self.changed = evaluation.version.hlc;
        if evaluation.store.has_missed() { Err(CommandError::Cold) } else { Ok(()) }
    }

    /// Stores the changed pages, and returns the metadata.
    pub(crate) fn save<'a>(
        mut self,
        evaluation: &mut Evaluation<'a>,
        budget: &mut Budget<'a>,
    ) -> Result<Bytes, CommandError> {
        self.pages.save(evaluation, budget)?;
        let mut out = BytesMut::with_capacity(64);
        self.pages.encode(&mut out);
        put_size(&mut out, self.len);
        put_size(&mut out, self.page_bytes);
        put_varint(&mut out, self.changes);
        out.put_u64_le(self.changed.0);
        out.put_u64_le(self.digest);
        Ok(out.freeze())
    }

    /// Checks that the pages have the digest in the metadata.
    pub(super) fn verify(&self, walk: &mut Walk<'_>) -> Result<(), Defect> {
        let mut digest = 0_u64;
        for index in self.indexes(&(0..self.len)) {
            digest = digest.wrapping_add(hash(index as u64, &walk.read(index as u64)?));
        }
        ensure(digest == self.digest)
    }

    /// The pages that a range of bytes touches.
    fn indexes(&self, range: &Range<usize>) -> Range<usize> {
        if range.is_empty() {
            return 0..0;
        }
        range.start / self.page_bytes..range.end.div_ceil(self.page_bytes)
    }
}

impl Buffer {
    /// An empty one with room for so many bytes and a timestamp.
    fn with_capacity(len: usize, evaluation: &Evaluation<'_>) -> Result<Buffer, CommandError> {
        let memory = evaluation.environment.runtime.memory.reservation();
        let mut buffer = Buffer { bytes: Vec::new(), memory };
        buffer.reserve(len)?;
        buffer.bytes = Vec::with_capacity(len + size_of::<Hlc>());
        Ok(buffer)
    }

    fn extend(&mut self, bytes: &[u8]) -> Result<(), CommandError> {
        self.reserve(self.bytes.len() + bytes.len())?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn reserve(&mut self, len: usize) -> Result<(), CommandError> {
        if len > limits::DEFAULT_MAX_VALUE {
            self.memory.resize(len)?;
        }
        Ok(())
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Copies as much of `bytes` as fits behind `offset`.
fn overwrite(target: &mut [u8], offset: usize, bytes: &[u8]) {
    let target = target.get_mut(offset..).unwrap_or_default();
    let len = target.len().min(bytes.len());
    target.split_at_mut(len).0.copy_from_slice(bytes.split_at(len).0);
}

/// A page with new bytes at an offset, without trailing zeros.
fn patched(old: &[u8], offset: usize, new: Bytes) -> Bytes {
    let page = if offset == 0 && new.len() >= old.len() {
        new
    } else {
        let mut page = old.to_vec();
        page.resize(old.len().max(offset + new.len()), 0);
        overwrite(&mut page, offset, &new);
        page.into()
    };
    page.slice(..trimmed(&page).len())
}

fn trimmed(page: &[u8]) -> &[u8] {
    page.split_at(page.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)).0
}

fn hash(number: u64, page: &[u8]) -> u64 {
    match trimmed(page) {
        [] => 0,
        bytes => xxh3_64_with_seed(bytes, number),
    }
}
