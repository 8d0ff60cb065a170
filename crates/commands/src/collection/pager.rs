//! A command's metered access to the pages of a collection.

use bytes::Bytes;
use kvorum_core::{Change, PREFETCHED};

use super::entry::{Cell, MALFORMED, chunked, overflow_pages};
use super::pages::{KEY_BYTES, Pages, weight};
use super::sizes::PageSizes;
use crate::db::Db;
use crate::error::{CommandError, Fault, Result};
use crate::overlay::Caching;

/// The cold pages that a bulk read passes over before it gives up and restarts.
const MAX_SKIPPED: usize = 8192;

/// Reads and writes the pages of a collection.
pub(super) struct Pager<'c, 'e, 'a> {
    pub(super) pages: &'c mut Pages,
    pub(super) db: &'c mut Db<'e, 'a>,
    skipped: usize,
}

impl<'c, 'e, 'a> Pager<'c, 'e, 'a> {
    pub(super) const fn new(pages: &'c mut Pages, db: &'c mut Db<'e, 'a>) -> Self {
        Pager { pages, db, skipped: 0 }
    }

    pub(super) const fn sizes(&self) -> PageSizes {
        self.db.evaluation.environment.runtime.page_sizes
    }

    /// Whether a large root should move from the metadata to a page. One of a new collection stays,
    /// since many are never changed.
    pub(super) fn spills(&self) -> bool {
        self.pages.is_stored() && self.db.evaluation.may_add_records(self.db.keyspace)
    }

    /// A page; empty if it does not exist.
    pub(super) fn read(&mut self, number: u64) -> Result<Bytes> {
        self.load(number, true)
    }

    /// Brings pages into the buffer.
    pub(super) fn read_ahead(&mut self, mut numbers: Vec<u64>) -> Result<()> {
        numbers.retain(|number| !self.pages.is_cached(*number));
        for group in numbers.chunks(PREFETCHED) {
            self.pages.prefetch(group, self.db.evaluation.store);
            for number in group {
                let page = self.read(*number);
                self.skip_cold(page)?;
            }
        }
        self.check_misses()
    }

    fn load(&mut self, number: u64, is_mutable: bool) -> Result<Bytes> {
        if let Some(bytes) = self.pages.cached(number) {
            self.db.work(bytes.len().min(1024) + 64)?;
            return Ok(bytes);
        }
        let page = self.pages.fetch(number, is_mutable, Caching::Cached, self.db.evaluation);
        // A miss counts too, because a bulk read goes on after it.
        self.db.reserve(page.as_ref().map_or(0, |page| page.bytes.len()) + 64)?;
        Ok(self.pages.remember(number, page?))
    }

    /// The bytes of an overflow cell.
    pub(super) fn read_overflow(&mut self, page: u64, len: usize) -> Result<Bytes> {
        let bytes = match overflow_pages(page, len).next() {
            Some((number, first_len)) if first_len == len => self.load(number, false)?,
            _ => self.read_chunks(page, len)?,
        };
        Ok(Some(bytes).filter(|bytes| bytes.len() == len).ok_or(MALFORMED)?)
    }

    fn read_chunks(&mut self, page: u64, len: usize) -> Result<Bytes> {
        self.db.evaluation.check_inline_pages(overflow_pages(page, len).len())?;
        self.db.reserve(len)?;
        let mut bytes = Vec::with_capacity(len);
        for (number, len) in overflow_pages(page, len) {
            let chunk = match self.pages.cached(number) {
                Some(chunk) => Ok(chunk),
                None => self
                    .pages
                    .fetch(number, false, Caching::Cached, self.db.evaluation)
                    .map(|it| it.bytes),
            };
            bytes.extend_from_slice(
                &self.skip_cold(chunk.map_err(Fault::from))?.unwrap_or_default(),
            );
            self.db.work(len)?;
        }
        self.check_misses()?;
        Ok(bytes.into())
    }

    /// Writes the bytes of an overflow cell, and returns its page field.
    pub(super) fn write_overflow(&mut self, bytes: &Bytes) -> u64 {
        let PageSizes { string_page, whole_string, .. } = self.sizes();
        if bytes.len() <= whole_string {
            return self.allocate(bytes.clone());
        }
        self.pages.extend_format();
        let mut chunks = bytes.chunks(string_page).map(|chunk| bytes.slice_ref(chunk));
        let first = self.allocate(chunks.next().unwrap_or_default());
        for chunk in chunks {
            self.allocate(chunk);
        }
        chunked(first, string_page)
    }

    /// Deletes the pages of an overflow cell, or leaves them to the sweep.
    pub(super) fn free_overflow(&mut self, page: u64, len: usize) {
        let chunks = overflow_pages(page, len);
        if chunks.len() * (KEY_BYTES + Change::OVERHEAD) <= self.pages.max_deletion_bytes {
            return chunks.for_each(|(number, len)| self.pages.free(number, len));
        }
        // The sweep finds a cell through a leaf, so it gets one of its own.
        let mut leaf = Vec::new();
        Cell::Overflow { page, len }.put(&mut leaf);
        Cell::Inline(&[]).put(&mut leaf);
        let bytes = weight(leaf.len()) + (len + chunks.len() * Change::OVERHEAD) as u64;
        let number = self.allocate(leaf.into());
        self.pages.unlinked_cells.push(number, bytes);
    }

    /// `None` for a miss, so that a bulk read can go on and all its misses are read together. It must
    /// end with [`Pager::check_misses`].
    #[inline]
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
        self.pages.write(number, bytes);
    }

    /// Writes a new page and returns its number.
    pub(super) fn allocate(&mut self, bytes: Bytes) -> u64 {
        let number = self.pages.next_number();
        self.write(number, bytes);
        number
    }
}
