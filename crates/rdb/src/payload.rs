//! The payloads of DUMP and FUNCTION DUMP: records as in a file, an RDB version and a checksum.
//!
//! A payload is written with the oldest version that can hold it, so that most servers accept it.

use std::cell::RefCell;
use std::io::{self, Read};

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

use crate::error::Error;
use crate::header::Dialect;
use crate::input::Input;
use crate::item::{Element, Kind};
use crate::output::Output;
use crate::reader::FUNCTION;
use crate::stream_writer;
use crate::value::{Encoding, Value};

pub(crate) const REDIS_7_0: u16 = 10;
pub(crate) const REDIS_7_4: u16 = 12;
pub(crate) const REDIS_8_6: u16 = 13;
pub(crate) const REDIS_8_8: u16 = 14;

/// Is told of the bytes that are processed, and returns false to stop.
pub type Progress<'a> = &'a mut dyn FnMut(usize) -> bool;

/// Why a payload cannot be decoded. The first two texts are Redis's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PayloadError {
    /// The footer is invalid.
    #[error("DUMP payload version or checksum are wrong")]
    Footer,
    /// The content is invalid or of an unsupported type, or [`Progress`] has stopped the decoding.
    #[error("Bad data format")]
    Format,
    /// A string or container exceeds the limit.
    #[error("the payload has a value of {0} bytes, which is too long")]
    Oversized(u64),
}

impl From<Error> for PayloadError {
    fn from(_: Error) -> PayloadError {
        PayloadError::Format
    }
}

/// Decodes the argument of RESTORE. `limit_bytes` is as in [`Reader::new`](crate::Reader::new).
///
/// # Errors
/// [`PayloadError`]
pub fn decode_value(
    payload: &[u8],
    limit_bytes: usize,
    progress: Progress<'_>,
) -> Result<(Kind, Vec<Element>), PayloadError> {
    let (body, dialect) = open(payload)?;
    let progress = RefCell::new(progress);
    let mut input = Input::new(Metered { rest: body, progress: &progress }, limit_bytes);
    let encoding = Encoding::of(input.byte()?, dialect).map_err(|_| PayloadError::Format)?;
    let (kind, mut value) = Value::open(&mut input, encoding)?;
    let mut elements = Vec::new();
    while let Some(element) = value.next(&mut input)? {
        if let Element::Oversized { bytes } | Element::OversizedIdmpMessage(bytes) = element {
            return Err(PayloadError::Oversized(bytes));
        }
        if !progress.borrow_mut()(element.weight()) {
            return Err(PayloadError::Format);
        }
        elements.push(element);
    }
    if elements.is_empty() || !input.is_at_end()? {
        return Err(PayloadError::Format);
    }
    Ok((kind, elements))
}

/// Encodes the reply of DUMP. `None` if `progress` stops it, or the elements do not fit the kind.
pub fn encode_value(kind: &Kind, elements: &[Element], progress: Progress<'_>) -> Option<Bytes> {
    let mut out = Output::default();
    let expiries = elements.iter().filter_map(|element| match element {
        Element::Field { expires_at_ms, .. } => *expires_at_ms,
        _ => None,
    });
    let earliest_ms = expiries.min();
    let type_byte = match kind {
        Kind::String => 0,
        Kind::List => 1,
        Kind::Set => 2,
        Kind::Hash if earliest_ms.is_some() => 24,
        Kind::Hash => 4,
        Kind::SortedSet => 5,
        Kind::Stream => {
            let version = stream_writer::write(elements, &mut out, progress)?;
            return Some(close(out, version));
        }
        Kind::Unsupported(_) => return None,
    };
    out.raw(&[type_byte]);
    if let Some(earliest_ms) = earliest_ms {
        out.raw(&earliest_ms.to_le_bytes());
    }
    if *kind != Kind::String {
        out.count(elements.len());
    }
    for element in elements {
        progress(element.weight()).then_some(())?;
        match element {
            Element::Value(bytes) => out.string(bytes),
            Element::Scored { member, score } => {
                out.string(member);
                out.raw(&score.to_le_bytes());
            }
            Element::Field { name, value, expires_at_ms } => {
                if let Some(earliest_ms) = earliest_ms {
                    out.number(
                        expires_at_ms.map_or(0, |at_ms| (at_ms - earliest_ms).saturating_add(1)),
                    );
                }
                out.string(name);
                out.string(value);
            }
            _ => return None,
        }
    }
    Some(close(out, if earliest_ms.is_some() { REDIS_7_4 } else { REDIS_7_0 }))
}

/// Decodes the argument of FUNCTION RESTORE into sources of at most `limit_bytes` together.
///
/// # Errors
/// [`PayloadError`]
pub fn decode_libraries(payload: &[u8], limit_bytes: usize) -> Result<Vec<Bytes>, PayloadError> {
    let mut input = Input::new(open(payload)?.0, limit_bytes);
    let mut sources = Vec::new();
    let mut total = 0;
    while !input.is_at_end()? {
        if input.byte()? != FUNCTION {
            return Err(PayloadError::Format);
        }
        let source = input.string()?.map_err(|oversized| PayloadError::Oversized(oversized.0))?;
        total += source.len() + size_of::<Bytes>();
        if total > limit_bytes {
            return Err(PayloadError::Oversized(total as u64));
        }
        sources.push(source);
    }
    Ok(sources)
}

/// Encodes the reply of FUNCTION DUMP.
pub fn encode_libraries<'a>(sources: impl IntoIterator<Item = &'a Bytes>) -> Bytes {
    let mut out = Output::default();
    for source in sources {
        out.raw(&[FUNCTION]);
        out.string(source);
    }
    close(out, REDIS_7_0)
}

/// Verifies and removes the footer.
pub(crate) fn open(payload: &[u8]) -> Result<(&[u8], Dialect), PayloadError> {
    let (checked, stored) = payload.split_last_chunk().ok_or(PayloadError::Footer)?;
    let (body, version) = checked.split_last_chunk().ok_or(PayloadError::Footer)?;
    let dialect = Dialect::of(u16::from_le_bytes(*version)).ok_or(PayloadError::Footer)?;
    if checksum(checked) != *stored {
        return Err(PayloadError::Footer);
    }
    Ok((body, dialect))
}

/// Appends the footer.
pub(crate) fn close(mut out: Output, version: u16) -> Bytes {
    out.raw(&version.to_le_bytes());
    out.raw(&checksum(&out.0));
    out.0.into()
}

fn checksum(bytes: &[u8]) -> [u8; 8] {
    let mut digest = Digest::new(CrcAlgorithm::Crc64Redis);
    digest.update(bytes);
    digest.finalize().to_le_bytes()
}

/// Reports progress while input is skipped, which yields no element.
struct Metered<'a, 'p> {
    rest: &'a [u8],
    progress: &'a RefCell<Progress<'p>>,
}

impl Read for Metered<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.rest.read(buffer)?;
        if self.progress.borrow_mut()(read) { Ok(read) } else { Err(io::ErrorKind::Other.into()) }
    }
}
