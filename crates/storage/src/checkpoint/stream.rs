//! Reads the payload of a checkpoint's block through a window of bounded size.
//!
//! A block holds whole slots, and one slot may be most of the index.

use std::io;
use std::ops::Range;

use kvorum_core::codec::Reader;

use super::ENTRY;
use crate::encryption::BlockFile;

/// The length of one read. A longer payload is not held in memory.
pub(super) const WINDOW: usize = 1 << 20;
/// The longest entry with its key.
const MAX_ITEM: usize = ENTRY + u16::MAX as usize;

/// A range of a file that ends with a known CRC.
#[derive(Clone)]
pub(super) struct Extent {
    file: BlockFile,
    unread: Range<u64>,
    crc: u32,
    expected: u32,
}

impl Extent {
    /// `crc` is that of the bytes before the range, and `expected` that at its end.
    pub(super) const fn new(file: BlockFile, range: Range<u64>, crc: u32, expected: u32) -> Extent {
        Extent { file, unread: range, crc, expected }
    }

    /// Whether it has its CRC.
    pub(super) fn verify(mut self) -> io::Result<bool> {
        let mut window = Vec::new();
        while !self.unread.is_empty() {
            window.clear();
            if !self.append_to(&mut window)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads the next window. False if it does not decrypt, or is the last and the CRC is wrong.
    fn append_to(&mut self, bytes: &mut Vec<u8>) -> io::Result<bool> {
        let len = (self.unread.end - self.unread.start).min(WINDOW as u64);
        let start = bytes.len();
        bytes.resize(start + len as usize, 0);
        let window = bytes.get_mut(start..).unwrap_or_default();
        match self.file.read_at(window, self.unread.start) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(false),
            read => read?,
        }
        self.crc = crc32c::crc32c_append(self.crc, window);
        self.unread.start += len;
        Ok(!self.unread.is_empty() || self.crc == self.expected)
    }
}

/// A payload that is consumed item by item.
pub(super) struct Payload {
    window: Vec<u8>,
    consumed: usize,
    rest: Option<Extent>,
    error: Option<io::Error>,
}

impl Payload {
    /// The bytes from `start` on.
    pub(super) const fn in_memory(bytes: Vec<u8>, start: usize) -> Payload {
        Payload { window: bytes, consumed: start, rest: None, error: None }
    }

    /// The bytes of an extent. Their CRC is checked before the last of them is consumed.
    pub(super) const fn stored(extent: Extent) -> Payload {
        Payload { window: Vec::new(), consumed: 0, rest: Some(extent), error: None }
    }

    /// Consumes what `parse` takes, which is at most the longest entry. Nothing if that or a read
    /// fails.
    #[inline]
    pub(super) fn take<T>(
        &mut self,
        parse: impl FnOnce(&mut Reader<&[u8]>) -> Option<T>,
    ) -> Option<T> {
        if self.rest.is_some() && self.window.len() - self.consumed < MAX_ITEM {
            self.refill()?;
        }
        let mut reader = Reader::new(self.window.get(self.consumed..)?);
        let item = parse(&mut reader)?;
        self.consumed = self.window.len() - reader.0.len();
        Some(item)
    }

    /// Whether all bytes were read and consumed.
    ///
    /// # Errors
    /// That of a read, which is no sign of corruption.
    pub(super) fn finish(self) -> io::Result<bool> {
        self.error.map_or(Ok(self.rest.is_none() && self.consumed == self.window.len()), Err)
    }

    fn refill(&mut self) -> Option<()> {
        self.window.drain(..std::mem::take(&mut self.consumed));
        match self.rest.as_mut()?.append_to(&mut self.window) {
            Ok(intact) => intact.then(|| drop(self.rest.take_if(|rest| rest.unread.is_empty()))),
            Err(error) => {
                self.error = Some(error);
                None
            }
        }
    }
}
