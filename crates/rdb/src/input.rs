//! Buffered input with its offset and checksum, and the encodings of lengths and strings.

use std::io::{self, Read};

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

use crate::error::{Error, ErrorKind};
use crate::item::Element;
use crate::lzf;

const BUFFER_BYTES: usize = 64 << 10;

pub(crate) struct Input<R> {
    source: R,
    buffer: Vec<u8>,
    /// The unread part of the buffer is `start..end`.
    start: usize,
    end: usize,
    /// The offset of the buffer's first byte, and the checksum of what precedes it.
    base: u64,
    digest: Digest,
    limit: u64,
}

/// The length of a string that was skipped because it exceeds the limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Oversized(pub u64);

impl From<Oversized> for Element {
    fn from(Oversized(bytes): Oversized) -> Element {
        Element::Oversized { bytes }
    }
}

/// What precedes the bytes of a string.
enum Prefix {
    Plain(u64),
    Integer(i32),
    Lzf { compressed: u64, len: u64 },
}

impl<R: Read> Input<R> {
    pub(crate) fn new(source: R, limit: usize) -> Input<R> {
        Input {
            source,
            buffer: vec![0; BUFFER_BYTES],
            start: 0,
            end: 0,
            base: 0,
            digest: Digest::new(CrcAlgorithm::Crc64Redis),
            limit: limit as u64,
        }
    }

    pub(crate) fn offset(&self) -> u64 {
        self.base + self.start as u64
    }

    /// The most bytes that one string, stream entry or list of pending entries may occupy.
    pub(crate) fn limit(&self) -> u64 {
        self.limit
    }

    /// The CRC-64 of everything before the offset.
    pub(crate) fn checksum(&self) -> u64 {
        let mut digest = self.digest;
        digest.update(self.buffer.split_at(self.start).0);
        digest.finalize()
    }

    pub(crate) fn is_at_end(&mut self) -> Result<bool, Error> {
        Ok(self.fill()?.is_empty())
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Error> {
        self.array().map(|[byte]| byte)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut array = [0; N];
        let mut filled = 0;
        self.consume(N as u64, |chunk| {
            array.iter_mut().skip(filled).zip(chunk).for_each(|(to, from)| *to = *from);
            filled += chunk.len();
        })?;
        Ok(array)
    }

    /// Grows with the bytes that arrive, so that a damaged length allocates nothing by itself.
    pub(crate) fn bytes(&mut self, len: u64) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::with_capacity(len.min(BUFFER_BYTES as u64) as usize);
        self.consume(len, |chunk| bytes.extend_from_slice(chunk))?;
        Ok(bytes)
    }

    pub(crate) fn skip(&mut self, len: u64) -> Result<(), Error> {
        self.consume(len, |_| {})
    }

    /// An expiry in Unix milliseconds, where -1 means none.
    pub(crate) fn expiry(&mut self) -> Result<Option<u64>, Error> {
        let ms = i64::from_le_bytes(self.array()?);
        Ok((ms != -1).then_some(ms.max(0).unsigned_abs()))
    }

    /// A length, or any other unsigned number in the same encoding.
    pub(crate) fn number(&mut self) -> Result<u64, Error> {
        let first = self.byte()?;
        self.number_after(first)
    }

    pub(crate) fn skip_numbers(&mut self, count: usize) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// A string, or its length if it exceeds the limit. Either way it is consumed.
    pub(crate) fn string(&mut self) -> Result<Result<Bytes, Oversized>, Error> {
        let offset = self.offset();
        let bytes = match self.prefix()? {
            Prefix::Integer(integer) => integer.to_string().into_bytes(),
            Prefix::Plain(len) if len > self.limit => {
                return self.skip(len).map(|()| Err(Oversized(len)));
            }
            Prefix::Plain(len) => self.bytes(len)?,
            Prefix::Lzf { compressed, len } if compressed.max(len) > self.limit => {
                return self.skip(compressed).map(|()| Err(Oversized(compressed.max(len))));
            }
            Prefix::Lzf { compressed, len } => {
                lzf::decompress(&self.bytes(compressed)?, len as usize)
                    .ok_or(Error::damaged(offset, "invalid compressed string"))?
            }
        };
        Ok(Ok(bytes.into()))
    }

    /// A string without which reading cannot go on.
    pub(crate) fn name(&mut self) -> Result<Bytes, Error> {
        let offset = self.offset();
        let name = self.string()?;
        name.map_err(|Oversized(bytes)| ErrorKind::TooLong { bytes, limit: self.limit }.at(offset))
    }

    pub(crate) fn skip_string(&mut self) -> Result<(), Error> {
        match self.prefix()? {
            Prefix::Integer(_) => Ok(()),
            Prefix::Plain(len) | Prefix::Lzf { compressed: len, .. } => self.skip(len),
        }
    }

    fn prefix(&mut self) -> Result<Prefix, Error> {
        Ok(match self.byte()? {
            0xc0 => Prefix::Integer(i8::from_le_bytes(self.array()?).into()),
            0xc1 => Prefix::Integer(i16::from_le_bytes(self.array()?).into()),
            0xc2 => Prefix::Integer(i32::from_le_bytes(self.array()?)),
            0xc3 => Prefix::Lzf { compressed: self.number()?, len: self.number()? },
            first => Prefix::Plain(self.number_after(first)?),
        })
    }

    fn number_after(&mut self, first: u8) -> Result<u64, Error> {
        match first {
            0x00..=0x3f => Ok(first.into()),
            0x40..=0x7f => Ok(u16::from_be_bytes([first & 0x3f, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(Error::damaged(self.offset() - 1, "invalid length")),
        }
    }

    /// Passes the next `len` bytes to `sink`, in chunks.
    fn consume(&mut self, mut len: u64, mut sink: impl FnMut(&[u8])) -> Result<(), Error> {
        let offset = self.offset();
        while len > 0 {
            let unread = self.fill()?;
            if unread.is_empty() {
                return Err(ErrorKind::Truncated.at(offset));
            }
            let step = len.min(unread.len() as u64);
            sink(unread.split_at(step as usize).0);
            self.start += step as usize;
            len -= step;
        }
        Ok(())
    }

    /// The unread bytes of the buffer, which are empty only at the end of the input.
    fn fill(&mut self) -> Result<&[u8], Error> {
        if self.start == self.end {
            self.digest.update(self.buffer.split_at(self.end).0);
            self.base += self.end as u64;
            self.start = 0;
            self.end = 0;
            self.end = loop {
                match self.source.read(&mut self.buffer) {
                    Ok(read) => break read,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(ErrorKind::Io(error).at(self.base)),
                }
            };
        }
        Ok(self.buffer.get(self.start..self.end).unwrap_or_default())
    }
}
