//! Entry ids and their syntax in arguments.

use std::fmt;
use std::ops::RangeInclusive;

use bytes::{Buf, Bytes};
use kvorum_core::Frame;
use kvorum_core::codec::DecodeError;
use kvorum_rdb::StreamId;

use crate::error::{Result, fail};

/// Redis refuses a longer id, even if it only has leading zeros.
const MAX_TEXT: usize = 127;

/// Milliseconds in the upper half, a sequence number in the lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(u128);

impl Id {
    pub(super) const MIN: Id = Id(0);
    pub(super) const MAX: Id = Id(u128::MAX);
    pub(super) const ALL: RangeInclusive<Id> = Id::MIN..=Id::MAX;

    pub(super) fn new(ms: u64, sequence: u64) -> Id {
        Id(u128::from(ms) << 64 | u128::from(sequence))
    }

    pub(super) const fn ms(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub(super) fn next(self) -> Option<Id> {
        self.0.checked_add(1).map(Id)
    }

    /// All greater ids.
    pub(super) fn successors(self) -> RangeInclusive<Id> {
        self.next().map_or(Id::MAX..=Id::MIN, |next| next..=Id::MAX)
    }

    /// Parses `ms` or `ms-sequence`.
    pub(super) fn parse(word: &[u8]) -> Result<Id> {
        Id::parse_with(word, 0)
    }

    pub(super) fn parse_all(words: &[Bytes]) -> Result<Vec<Id>> {
        words.iter().map(|word| Id::parse(word)).collect()
    }

    /// Parses an id, `-` or `+`.
    pub(super) fn parse_bound(word: &[u8], default_sequence: u64) -> Result<Id> {
        match word {
            b"-" => Ok(Id::MIN),
            b"+" => Ok(Id::MAX),
            _ => Id::parse_with(word, default_sequence),
        }
    }

    /// Parses the start of an interval, which `(` makes exclusive.
    pub(super) fn parse_start(word: &[u8]) -> Result<Id> {
        let Some(word) = word.strip_prefix(b"(") else { return Id::parse_bound(word, 0) };
        Id::parse(word)?.next().map_or_else(|| fail("invalid start ID for the interval"), Ok)
    }

    pub(super) fn parse_interval(start: &[u8], end: &[u8]) -> Result<RangeInclusive<Id>> {
        let start = Id::parse_start(start)?;
        let Some(end) = end.strip_prefix(b"(") else {
            return Ok(start..=Id::parse_bound(end, u64::MAX)?);
        };
        match Id::parse_with(end, u64::MAX)?.0.checked_sub(1) {
            Some(end) => Ok(start..=Id(end)),
            None => fail("invalid end ID for the interval"),
        }
    }

    /// The stored form, which sorts like the ids.
    pub(super) const fn encode(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    pub(super) fn decode(input: &mut impl Buf) -> Result<Id, DecodeError> {
        Ok(Id(input.try_get_u128()?))
    }

    fn parse_with(word: &[u8], default_sequence: u64) -> Result<Id> {
        let number = |text: &str| text.trim_ascii_start().parse::<u64>().ok();
        let text = Some(word).filter(|word| word.len() <= MAX_TEXT);
        let id = text.and_then(|word| std::str::from_utf8(word).ok()).and_then(|text| {
            Some(match text.split_once('-') {
                Some((ms, sequence)) => Id::new(number(ms)?, number(sequence)?),
                None => Id::new(number(text)?, default_sequence),
            })
        });
        id.map_or_else(|| fail("Invalid stream ID specified as stream command argument"), Ok)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.ms(), self.0 as u64)
    }
}

impl From<Id> for Frame {
    fn from(id: Id) -> Frame {
        let mut ms = itoa::Buffer::new();
        let mut sequence = itoa::Buffer::new();
        Frame::Bulk([ms.format(id.ms()), "-", sequence.format(id.0 as u64)].concat().into())
    }
}

impl From<StreamId> for Id {
    fn from(id: StreamId) -> Id {
        Id::new(id.ms, id.seq)
    }
}

impl From<Id> for StreamId {
    fn from(id: Id) -> StreamId {
        StreamId { ms: id.ms(), seq: id.0 as u64 }
    }
}
