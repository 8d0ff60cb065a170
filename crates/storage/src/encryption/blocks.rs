//! Block I/O on encrypted and plaintext files.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::cipher::{Cipher, PAYLOAD};
use crate::checksum::Corrected;
use crate::disk::DiskFile;
use crate::log::BLOCK;

/// The first block is the file's header, in the clear. What is encrypted begins behind it.
const CLEAR: u64 = BLOCK as u64;
/// How many blocks are read at once.
const WINDOW: usize = 64;

/// One incarnation of a file. Offsets are logical: after the header, they exclude authentication
/// tags.
#[derive(Clone)]
pub(crate) struct BlockFile {
    file: Arc<dyn DiskFile>,
    cipher: Option<Arc<Cipher>>,
    corrected: Corrected,
}

/// Blocks of a segment as they were read.
#[derive(Debug, Default)]
pub(crate) struct Blocks {
    /// The offset of the first one.
    pub(crate) from: usize,
    pub(crate) bytes: Vec<u8>,
    /// The offsets of those that do not decrypt, ascending. They are zeros in `bytes`.
    unreadable: Vec<usize>,
}

impl Blocks {
    /// Blocks that are all readable.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) const fn new(from: usize, bytes: Vec<u8>) -> Blocks {
        Blocks { from, bytes, unreadable: Vec::new() }
    }

    /// The bytes of a range of offsets, readable or not; empty if it was not read.
    pub(crate) fn get(&self, range: Range<usize>) -> &[u8] {
        self.bytes.get(shifted(&range, self.from)).unwrap_or_default()
    }

    /// As [`Blocks::get`], for a repair.
    pub(crate) fn get_mut(&mut self, range: Range<usize>) -> &mut [u8] {
        self.bytes.get_mut(shifted(&range, self.from)).unwrap_or_default()
    }

    /// Notes that the blocks of a range hold what was written, even those that did not decrypt.
    pub(crate) fn mark_readable(&mut self, range: Range<usize>) {
        let position = |offset| self.unreadable.partition_point(|block| *block < offset);
        let repaired = position(range.start)..position(range.end);
        self.unreadable.drain(repaired);
    }

    /// The readable bytes from `offset` on, up to the first gap or `end`.
    pub(crate) fn readable(&mut self, offset: usize, end: usize) -> &mut [u8] {
        let next = self.unreadable.partition_point(|block| block + PAYLOAD <= offset);
        let end = end.min(self.unreadable.get(next).copied().unwrap_or(self.end()));
        self.bytes.get_mut(offset - self.from..end - self.from).unwrap_or_default()
    }

    /// The offset behind the last one.
    pub(crate) fn end(&self) -> usize {
        self.from + self.bytes.len()
    }
}

impl BlockFile {
    pub(super) fn new(
        file: Arc<dyn DiskFile>,
        cipher: Option<Arc<Cipher>>,
        corrected: Corrected,
    ) -> BlockFile {
        BlockFile { file, cipher, corrected }
    }

    /// The length.
    ///
    /// # Errors
    /// Those of the operating system.
    pub(crate) fn size(&self) -> io::Result<u64> {
        let size = self.file.size()?;
        let blocks = size.saturating_sub(CLEAR) / BLOCK as u64;
        Ok(if self.cipher.is_some() { CLEAR + blocks * PAYLOAD as u64 } else { size })
    }

    /// Fills the buffer from `offset` on.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if a block is not what was written there, and those of the
    /// operating system.
    pub(crate) fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_with(buffer, offset, |raw, at| self.file.read_at(raw, at))
    }

    /// As [`BlockFile::read_at`], but only from the page cache.
    ///
    /// # Errors
    /// Also [`io::ErrorKind::WouldBlock`].
    pub(crate) fn try_read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_with(buffer, offset, |raw, at| self.file.try_read_at(raw, at))
    }

    fn read_with(
        &self,
        buffer: &mut [u8],
        offset: u64,
        read: impl Fn(&mut [u8], u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let Some(cipher) = &self.cipher else { return read(buffer, offset) };
        let whole = |_, readable| if readable { Ok(()) } else { Err(unreadable()) };
        self.decrypt(cipher, buffer, offset, read, whole)
    }

    /// The numbers of the blocks of the [underlying file](BlockFile::raw) that hold these bytes.
    pub(crate) fn raw_blocks(&self, offset: u64, len: usize) -> Range<u64> {
        let payload = if self.cipher.is_some() { PAYLOAD } else { BLOCK } as u64;
        let start = offset.saturating_sub(CLEAR);
        1 + start / payload..1 + (start + len as u64).div_ceil(payload)
    }

    /// Reads `len` bytes from the beginning of a block on. Blocks that do not decrypt are noted:
    /// they may be corrupted, and they may never have been written.
    ///
    /// # Errors
    /// Those of the operating system.
    pub(crate) fn read_blocks(&self, into: &mut Blocks, from: usize, len: usize) -> io::Result<()> {
        let Blocks { bytes, unreadable, .. } = into;
        into.from = from;
        bytes.clear();
        bytes.resize(len, 0);
        unreadable.clear();
        let Some(cipher) = &self.cipher else { return self.file.read_at(bytes, from as u64) };
        let read = |raw: &mut [u8], at| self.file.read_at(raw, at);
        self.decrypt(cipher, bytes, from as u64, read, |place, readable| {
            if !readable {
                unreadable.push(CLEAR as usize + place * PAYLOAD);
            }
            Ok(())
        })
    }

    /// Decrypts the blocks that the buffer lies in, and says of each place whether that worked.
    fn decrypt(
        &self,
        cipher: &Cipher,
        buffer: &mut [u8],
        offset: u64,
        read: impl Fn(&mut [u8], u64) -> io::Result<()>,
        mut say: impl FnMut(usize, bool) -> io::Result<()>,
    ) -> io::Result<()> {
        let start = place_of(offset)?;
        let end = start + buffer.len();
        let mut place = start / PAYLOAD;
        let last = end.div_ceil(PAYLOAD);
        let mut window = vec![0; (last - place).min(WINDOW) * BLOCK];
        while place < last {
            let count = (last - place).min(WINDOW);
            let blocks = window.get_mut(..count * BLOCK).unwrap_or_default();
            read(blocks, CLEAR + (place * BLOCK) as u64)?;
            for block in blocks.chunks_exact_mut(BLOCK) {
                let readable = self.decrypt_block(cipher, place, block)?;
                say(place, readable)?;
                let first = place * PAYLOAD;
                let wanted = start.max(first)..end.min(first + PAYLOAD);
                if readable {
                    copy(buffer, shifted(&wanted, start), block, shifted(&wanted, first));
                }
                place += 1;
            }
        }
        Ok(())
    }

    fn decrypt_block(&self, cipher: &Cipher, place: usize, block: &mut [u8]) -> io::Result<bool> {
        if *block == [0; BLOCK] {
            return Ok(false);
        }
        if cipher.decrypt(place, block) {
            return Ok(true);
        }
        self.file.read_at(block, CLEAR + (place * BLOCK) as u64)?;
        Ok(self.corrected.note(cipher.decrypt_corrected(place, block)))
    }

    /// The underlying file.
    pub(crate) fn raw(&self) -> &dyn DiskFile {
        &*self.file
    }

    /// Writes whole blocks at the place of a block that this incarnation has not written yet.
    ///
    /// # Errors
    /// Those of the operating system.
    pub(crate) fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let Some(cipher) = &self.cipher else { return self.file.write_at(bytes, offset) };
        let start = place_of(offset)?;
        assert!(start.is_multiple_of(PAYLOAD), "a block written in parts would repeat its nonce");
        let first = start / PAYLOAD;
        let mut encrypted = Vec::with_capacity(bytes.len() / PAYLOAD * BLOCK);
        cipher.encrypt(first, bytes, &mut encrypted)?;
        self.file.write_at(&encrypted, CLEAR + (first * BLOCK) as u64)
    }

    /// Writes the header, as it is, and whole blocks behind it.
    ///
    /// # Errors
    /// Those of the operating system.
    pub(crate) fn begin(&self, header: &[u8], bytes: &[u8]) -> io::Result<()> {
        let mut whole = header.to_vec();
        match &self.cipher {
            Some(cipher) => cipher.encrypt(0, bytes, &mut whole)?,
            None => whole.extend_from_slice(bytes),
        }
        self.file.write_at(&whole, 0)
    }

    /// As [`DiskFile::sync`].
    ///
    /// # Errors
    /// Those of the operating system.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}

impl fmt::Debug for BlockFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BlockFile")
    }
}

/// How far an offset lies behind the header.
fn place_of(offset: u64) -> io::Result<usize> {
    let behind = offset.checked_sub(CLEAR).and_then(|behind| usize::try_from(behind).ok());
    behind.ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

fn shifted(range: &Range<usize>, by: usize) -> Range<usize> {
    range.start - by..range.end - by
}

fn copy(to: &mut [u8], into: Range<usize>, from: &[u8], range: Range<usize>) {
    if let (Some(to), Some(from)) = (to.get_mut(into), from.get(range)) {
        to.copy_from_slice(from);
    }
}

fn unreadable() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "block authentication failed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::{KeyId, Keyring, Secret};
    use crate::{Disk as _, SimDisk};

    #[test]
    fn corrects_one_bit_and_confines_wider_corruption() {
        let disk = SimDisk::new();
        let keyring = Keyring::plain().with_new_key(&Secret::new([1; 32]));
        assert_ne!(keyring.active(), KeyId::NONE);
        let incarnation = keyring.new_incarnation(b"header", 0);
        let file = incarnation.of(disk.create("a", 0).unwrap()).unwrap();
        let clear: Vec<u8> = (0..3 * PAYLOAD).map(|at| (at / 7) as u8).collect();
        file.begin(&[0; BLOCK], &clear).unwrap();
        let mut part = vec![0; PAYLOAD + 50];
        file.read_at(&mut part, CLEAR + 4000).unwrap();
        assert_eq!(part, clear[4000..4000 + part.len()]);
        for byte in 0..BLOCK as u64 {
            let place = CLEAR + BLOCK as u64 + byte;
            for bit in 0..8 {
                assert!(disk.flip("a", place, bit));
                file.read_at(&mut part, CLEAR + 4000).unwrap();
                assert_eq!(part, clear[4000..4000 + part.len()]);
                disk.flip("a", place, bit);
            }
            assert!(incarnation.corrected.get() && disk.invert("a", place));
            let error = file.read_at(&mut part, CLEAR + 4000).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "byte {byte}");
            if byte == 9 {
                let mut blocks = Blocks::default();
                file.read_blocks(&mut blocks, BLOCK, 3 * PAYLOAD).unwrap();
                assert_eq!(blocks.readable(BLOCK, usize::MAX), &clear[..PAYLOAD]);
                assert!(blocks.readable(BLOCK + PAYLOAD, usize::MAX).is_empty());
                assert_eq!(blocks.readable(BLOCK + 2 * PAYLOAD, usize::MAX), &clear[2 * PAYLOAD..]);
            }
            disk.invert("a", place);
        }
        file.read_at(&mut part, CLEAR + 4000).unwrap();
    }
}
