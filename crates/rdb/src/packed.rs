//! The containers that are stored as one string: listpack, ziplist, intset and zipmap.

use bytes::{Buf, Bytes};

use crate::error::Error;

/// The last byte of every container but an intset.
const END: u8 = 0xff;

/// A cursor over the entries of a container. A clone shares the bytes.
#[derive(Clone, Debug)]
pub(crate) struct Packed {
    format: Format,
    /// The unread entries, without the end mark.
    rest: Bytes,
    /// The number of entries in the header, unless it was too large for its field.
    declared: Option<u64>,
    read: u64,
    /// Bytes per entry of an intset.
    width: usize,
    /// Where the container starts in the file.
    offset: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Listpack,
    Ziplist,
    Intset,
    Zipmap,
}

/// A container stores a string that is a canonical decimal number as an integer.
#[derive(Clone, Debug)]
pub(crate) enum Scalar {
    Integer(i64),
    String(Bytes),
}

impl From<Scalar> for Bytes {
    fn from(scalar: Scalar) -> Bytes {
        match scalar {
            Scalar::Integer(integer) => integer.to_string().into(),
            Scalar::String(bytes) => bytes,
        }
    }
}

impl Packed {
    pub(crate) fn new(format: Format, bytes: Bytes, offset: u64) -> Result<Packed, Error> {
        let mut packed = Packed { format, rest: bytes, declared: None, read: 0, width: 0, offset };
        packed.header().ok_or_else(|| packed.invalid())?;
        Ok(packed)
    }

    /// Whether all entries are read. Fails if the header has another number of them.
    pub(crate) fn is_finished(&self) -> Result<bool, Error> {
        if self.rest.is_empty() && self.declared.is_some_and(|declared| declared != self.read) {
            return Err(self.invalid());
        }
        Ok(self.rest.is_empty())
    }

    /// The next entry, which must exist.
    pub(crate) fn scalar(&mut self) -> Result<Scalar, Error> {
        let scalar = match self.format {
            Format::Listpack => self.listpack_entry(),
            Format::Ziplist => self.ziplist_entry(),
            Format::Intset => self.signed(self.width),
            Format::Zipmap => self.zipmap_entry(),
        };
        self.read += 1;
        scalar.ok_or_else(|| self.invalid())
    }

    pub(crate) fn string(&mut self) -> Result<Bytes, Error> {
        self.scalar().map(Bytes::from)
    }

    pub(crate) fn integer(&mut self) -> Result<i64, Error> {
        match self.scalar()? {
            Scalar::Integer(integer) => Ok(integer),
            Scalar::String(_) => Err(self.damaged("a string in place of an integer")),
        }
    }

    pub(crate) fn unsigned(&mut self) -> Result<u64, Error> {
        u64::try_from(self.integer()?).map_err(|_| self.damaged("a negative count or time"))
    }

    pub(crate) fn skip(&mut self, entries: u64) -> Result<(), Error> {
        (0..entries).try_for_each(|_| self.scalar().map(drop))
    }

    pub(crate) fn damaged(&self, what: &'static str) -> Error {
        Error::damaged(self.offset, what)
    }

    fn invalid(&self) -> Error {
        self.damaged(match self.format {
            Format::Listpack => "invalid listpack",
            Format::Ziplist => "invalid ziplist",
            Format::Intset => "invalid intset",
            Format::Zipmap => "invalid zipmap",
        })
    }

    /// Removes the header and the end mark.
    fn header(&mut self) -> Option<()> {
        let len = self.rest.len();
        self.declared = match self.format {
            Format::Intset => {
                self.width = self.length().filter(|width| [2, 4, 8].contains(width))?;
                self.declared = Some(self.length()? as u64);
                return Some(());
            }
            Format::Zipmap => {
                let pairs = self.byte()?;
                (pairs < 254).then_some(2 * u64::from(pairs))
            }
            Format::Listpack | Format::Ziplist => {
                self.length().filter(|total| *total == len)?;
                if self.format == Format::Ziplist {
                    let _tail_offset = self.length()?;
                }
                let entries = self.rest.try_get_u16_le().ok()?;
                (entries < u16::MAX).then_some(entries.into())
            }
        };
        self.rest.last().filter(|last| **last == END)?;
        self.rest.truncate(self.rest.len() - 1);
        Some(())
    }

    fn listpack_entry(&mut self) -> Option<Scalar> {
        let before = self.rest.len();
        let first = self.byte()?;
        let scalar = match first {
            0x00..=0x7f => Scalar::Integer(first.into()),
            0x80..=0xbf => self.take((first & 0x3f).into())?,
            // Thirteen bits; the shifts extend the sign.
            0xc0..=0xdf => {
                Scalar::Integer((i16::from_be_bytes([first, self.byte()?]) << 3 >> 3).into())
            }
            0xe0..=0xef => {
                let len = u16::from_be_bytes([first & 0x0f, self.byte()?]);
                self.take(len.into())?
            }
            0xf0 => {
                let len = self.length()?;
                self.take(len)?
            }
            0xf1 => self.signed(2)?,
            0xf2 => self.signed(3)?,
            0xf3 => self.signed(4)?,
            0xf4 => self.signed(8)?,
            _ => return None,
        };
        self.back_length((before - self.rest.len()) as u64)?;
        Some(scalar)
    }

    /// A listpack entry ends with its length, seven bits to a byte. The bytes are compared by value,
    /// because servers differ in whether a length of 2^14 - 1, 2^21 - 1 or 2^28 - 1 has a leading zero.
    fn back_length(&mut self, expected: u64) -> Option<()> {
        let mut len = 0;
        for _ in 0..5 {
            len = len << 7 | u64::from(self.byte()? & 0x7f);
            if len == expected {
                return Some(());
            }
        }
        None
    }

    fn ziplist_entry(&mut self) -> Option<Scalar> {
        let _previous_len = self.short_length()?;
        let first = self.byte()?;
        let len = match first {
            0x00..=0x3f => first.into(),
            0x40..=0x7f => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80..=0xbf => self.rest.try_get_u32().ok()? as usize,
            0xc0 => return self.signed(2),
            0xd0 => return self.signed(4),
            0xe0 => return self.signed(8),
            0xf0 => return self.signed(3),
            0xf1..=0xfd => return Some(Scalar::Integer((first - 0xf1).into())),
            0xfe => return self.signed(1),
            _ => return None,
        };
        self.take(len)
    }

    /// Fields and values alternate, and only a value has padding.
    fn zipmap_entry(&mut self) -> Option<Scalar> {
        let len = self.short_length()?;
        let padding = if self.read.is_multiple_of(2) { 0 } else { self.byte()? };
        let scalar = self.take(len)?;
        self.take(padding.into())?;
        Some(scalar)
    }

    /// One byte, or 254 and four more.
    fn short_length(&mut self) -> Option<usize> {
        match self.byte()? {
            END => None,
            254 => self.length(),
            len => Some(len.into()),
        }
    }

    fn length(&mut self) -> Option<usize> {
        self.rest.try_get_u32_le().ok().map(|len| len as usize)
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.try_get_u8().ok()
    }

    fn signed(&mut self, width: usize) -> Option<Scalar> {
        let unused_bits = 64 - 8 * width;
        let bits = self.rest.try_get_uint_le(width).ok()?;
        Some(Scalar::Integer((bits << unused_bits).cast_signed() >> unused_bits))
    }

    fn take(&mut self, len: usize) -> Option<Scalar> {
        (len <= self.rest.len()).then(|| Scalar::String(self.rest.split_to(len)))
    }
}
