//! The content of a page: a sequence of entries, each a key cell and a value cell.
//!
//! ```text
//! inline cell:   2 * length varint | bytes
//! overflow cell: 2 * length + 1 varint | page number varint
//! ```
//!
//! A long overflow cell has consecutive pages. The top byte of its number is then the binary logarithm of
//! their size.

use std::ops::Range;

use bytes::Bytes;
use kvorum_core::codec::DecodeError;

use super::pager::Pager;
use crate::error::Result;

/// The position of the chunk size in the page field of an overflow cell.
const CHUNK_SHIFT: u32 = 56;

pub(super) const MALFORMED: DecodeError = DecodeError("a page is missing or truncated");

/// A key and its value. A type that needs only one of them leaves the other empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Element {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
}

#[derive(Clone, Copy)]
pub(super) enum Cell<'p> {
    Inline(&'p [u8]),
    Overflow { page: u64, len: usize },
}

/// An element as it lies in a page.
#[derive(Clone)]
pub(super) struct Entry<'p> {
    pub(super) key: Cell<'p>,
    pub(super) value: Cell<'p>,
    /// Its bytes in the page.
    pub(super) span: Range<usize>,
}

/// The entries of a page. Checksums rule out truncation, which would only end them early.
pub(super) const fn entries(page: &[u8]) -> Entries<'_> {
    Entries { page, at: 0 }
}

/// Pages have no index, so most of a search is spent in here.
#[derive(Clone)]
pub(super) struct Entries<'p> {
    page: &'p [u8],
    at: usize,
}

impl<'p> Iterator for Entries<'p> {
    type Item = Entry<'p>;

    // Inlined, it computes only the fields that its caller reads.
    #[inline(always)]
    fn next(&mut self) -> Option<Entry<'p>> {
        let (key, middle) = Cell::at(self.page, self.at)?;
        let (value, end) = Cell::at(self.page, middle)?;
        Some(Entry { key, value, span: std::mem::replace(&mut self.at, end)..end })
    }

    #[inline]
    fn nth(&mut self, skipped: usize) -> Option<Entry<'p>> {
        self.pass_many(skipped);
        self.next()
    }

    #[inline]
    fn last(mut self) -> Option<Entry<'p>> {
        let mut last = self.clone();
        let mut start = self.at;
        while self.pass().is_some() {
            last.at = std::mem::replace(&mut start, self.at);
        }
        last.next()
    }
}

impl<'p> Entries<'p> {
    /// Passes an entry without decoding it, and returns the page from its value cell on.
    #[inline(always)]
    pub(super) fn pass(&mut self) -> Option<&'p [u8]> {
        let middle = cell_end(self.page, self.at)?;
        self.at = cell_end(self.page, middle)?;
        self.page.get(middle..)
    }

    #[inline]
    pub(super) fn pass_many(&mut self, count: usize) {
        for _ in 0..count {
            if self.pass().is_none() {
                break;
            }
        }
    }

    /// Passes the short keys whose length or last byte differs from that of `key`, which most do.
    #[inline]
    pub(super) fn pass_other_keys(&mut self, key: &[u8]) {
        // The last byte of an empty cell is its length.
        let last = key.last().unwrap_or(&0);
        while let Some(&head) = self.page.get(self.at)
            && is_short(head)
            && let key_last = self.at + usize::from(head / 2)
            && !(self.page.get(key_last) == Some(last) && usize::from(head / 2) == key.len())
            && let Some(end) = cell_end(self.page, key_last + 1)
        {
            self.at = end;
        }
    }
}

/// Whether a cell with this first byte is inline, and its length takes only that byte.
#[inline(always)]
const fn is_short(head: u8) -> bool {
    head & 0x81 == 0
}

#[inline(always)]
fn cell_end(page: &[u8], offset: usize) -> Option<usize> {
    match *page.get(offset)? {
        head if is_short(head) => Some(offset + 1 + usize::from(head / 2)),
        _ => long_cell_end(page, offset),
    }
}

/// Inlined, it would slow down the loops over short cells.
#[inline(never)]
fn long_cell_end(page: &[u8], offset: usize) -> Option<usize> {
    Cell::at(page, offset).map(|(_, end)| end)
}

/// A copy of a page with a span replaced.
pub(super) fn spliced(page: &[u8], span: Range<usize>, with: &[u8]) -> Bytes {
    let before = page.get(..span.start).unwrap_or_default();
    let after = page.get(span.end..).unwrap_or_default();
    let mut spliced = Vec::with_capacity(before.len() + with.len() + after.len());
    for part in [before, with, after] {
        spliced.extend_from_slice(part);
    }
    spliced.into()
}

/// The page field of an overflow cell whose pages have a size that is a power of two.
pub(super) const fn chunked(first: u64, chunk_bytes: usize) -> u64 {
    first | (chunk_bytes.ilog2() as u64) << CHUNK_SHIFT
}

/// The numbers and lengths of the pages of an overflow cell.
pub(super) fn overflow_pages(
    page: u64,
    len: usize,
) -> impl ExactSizeIterator<Item = (u64, usize)> + DoubleEndedIterator {
    let first = page & ((1 << CHUNK_SHIFT) - 1);
    let chunk = match page >> CHUNK_SHIFT {
        0 => len.max(1),
        log => 1 << log.min(30),
    };
    (0..len.div_ceil(chunk)).map(move |at| (first + at as u64, chunk.min(len - at * chunk)))
}

impl<'p> Cell<'p> {
    /// The cell at an offset of a page, and its end.
    #[inline(always)]
    fn at(page: &'p [u8], offset: usize) -> Option<(Cell<'p>, usize)> {
        let first = *page.get(offset)?;
        if is_short(first) {
            let end = offset + 1 + usize::from(first / 2);
            return Some((Cell::Inline(page.get(offset + 1..end)?), end));
        }
        let mut rest = page.get(offset..)?;
        let head = take_varint(&mut rest)?;
        let len = usize::try_from(head / 2).ok()?;
        let cell = match head % 2 {
            0 => Cell::Inline(rest.split_off(..len)?),
            _ => Cell::Overflow { page: take_varint(&mut rest)?, len },
        };
        Some((cell, page.len() - rest.len()))
    }

    /// The cell for new bytes, which is inline if they are at most `inline`.
    pub(super) fn store(
        bytes: &'p Bytes,
        inline: usize,
        pager: &mut Pager<'_, '_, '_>,
    ) -> Cell<'p> {
        if bytes.len() <= inline {
            return Cell::Inline(bytes);
        }
        Cell::Overflow { page: pager.write_overflow(bytes), len: bytes.len() }
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        match self {
            Cell::Inline(bytes) => {
                put_varint(out, 2 * bytes.len() as u64);
                out.extend_from_slice(bytes);
            }
            Cell::Overflow { page, len } => {
                put_varint(out, 2 * len as u64 + 1);
                put_varint(out, page);
            }
        }
    }

    pub(super) const fn len(self) -> usize {
        match self {
            Cell::Inline(bytes) => bytes.len(),
            Cell::Overflow { len, .. } => len,
        }
    }

    /// Its bytes, given the page that it lies in.
    #[inline(always)]
    pub(super) fn load(self, within: &Bytes, pager: &mut Pager<'_, '_, '_>) -> Result<Bytes> {
        match self {
            Cell::Inline([]) => Ok(Bytes::new()),
            Cell::Inline(bytes) => Ok(within.slice_ref(bytes)),
            Cell::Overflow { page, len } => pager.read_overflow(page, len),
        }
    }

    /// Applies a function to its bytes.
    #[inline(always)]
    pub(super) fn with<T>(
        self,
        pager: &mut Pager<'_, '_, '_>,
        f: impl FnOnce(&[u8]) -> T,
    ) -> Result<T> {
        match self {
            Cell::Inline(bytes) => Ok(f(bytes)),
            Cell::Overflow { .. } => Ok(f(&self.load(&Bytes::new(), pager)?)),
        }
    }

    pub(super) fn free(self, pager: &mut Pager<'_, '_, '_>) {
        if let Cell::Overflow { page, len } = self {
            pager.free_overflow(page, len);
        }
    }
}

impl Entry<'_> {
    #[inline(always)]
    pub(super) fn load(&self, within: &Bytes, pager: &mut Pager<'_, '_, '_>) -> Result<Element> {
        pager.db.reserve(size_of::<Element>())?;
        Ok(Element { key: self.key.load(within, pager)?, value: self.value.load(within, pager)? })
    }

    pub(super) fn free(&self, pager: &mut Pager<'_, '_, '_>) {
        self.key.free(pager);
        self.value.free(pager);
    }
}

#[inline(always)]
pub(super) fn take_varint(input: &mut &[u8]) -> Option<u64> {
    let (number, rest) = match **input {
        [low @ ..0x80, ref rest @ ..] => (low.into(), rest),
        [low, high @ ..0x80, ref rest @ ..] => (u64::from(low & 0x7f) | u64::from(high) << 7, rest),
        _ => split_varint(input)?,
    };
    *input = rest;
    Some(number)
}

#[cold]
fn split_varint(mut input: &[u8]) -> Option<(u64, &[u8])> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *input.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((number, input));
        }
    }
    None
}

pub(super) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
