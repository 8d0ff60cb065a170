//! The properties that the fuzz targets `rdb` and `restore` check.

use std::io::{self, Read};

use crate::output::Output;
use crate::payload::{REDIS_8_8, close};
use crate::{Element, Error, ErrorKind, Reader, decode_libraries, decode_value, encode_value};

/// Enough for every string of the corpus.
const LIMIT_BYTES: usize = 32 << 10;

/// Any input is read to its end or refused with an offset inside it. Neither depends on how the
/// input is split, and a smaller limit only skips more.
///
/// # Panics
/// If not.
pub fn file(input: &[u8]) {
    let outcome = read_twice(input);
    if let Err(error) = &outcome {
        assert!(error.offset <= input.len() as u64, "{error} is outside the input");
    }
    let validated = validate(input, LIMIT_BYTES);
    assert_eq!(format!("{validated:?}"), format!("{outcome:?}"), "skipping values hides damage");
    if let (Ok(()), Err(error)) = (outcome, validate(input, 64)) {
        assert!(matches!(error.kind, ErrorKind::TooLong { .. }), "with a small limit: {error}");
    }
}

/// Any body of a DUMP payload is decoded or refused, and what is decoded survives a round trip.
///
/// # Panics
/// If not.
pub fn payload(body: &[u8]) {
    // A fuzzer would not find a checksum, so the body gets a valid footer in each dialect.
    for version in [REDIS_8_8, 80] {
        let payload = close(Output(body.to_vec()), version);
        let _ = decode_libraries(&payload, LIMIT_BYTES);
        let Ok((kind, elements)) = decode_value(&payload, LIMIT_BYTES, &mut |_| true) else {
            continue;
        };
        // The difference between two expiries has no encoding if it is the greatest number.
        if elements
            .iter()
            .any(|one| matches!(one, Element::Field { expires_at_ms: Some(u64::MAX), .. }))
        {
            continue;
        }
        let encoded = encode_value(&kind, &elements, &mut |_| true).unwrap_or_default();
        assert_eq!(decode_value(&encoded, usize::MAX, &mut |_| true), Ok((kind, elements)));
    }
}

/// Reads the items and none of their elements.
pub(crate) fn validate(input: &[u8], limit_bytes: usize) -> Result<(), Error> {
    let mut reader = Reader::new(input, limit_bytes)?;
    while reader.next_item()?.is_some() {}
    assert_eq!(reader.offset(), input.len() as u64, "the end was reported early");
    Ok(())
}

fn read_twice(input: &[u8]) -> Result<(), Error> {
    let mut whole = Reader::new(input, LIMIT_BYTES)?;
    let mut split = Reader::new(Trickle(input), LIMIT_BYTES)?;
    while same(whole.next_item(), split.next_item())?.is_some() {
        // This also rejects a score that is NaN, which does not equal itself.
        while same(whole.next_element(), split.next_element())?.is_some() {}
    }
    Ok(())
}

fn same<T: PartialEq>(one: Result<T, Error>, other: Result<T, Error>) -> Result<T, Error> {
    let other = other.map_err(|error| error.to_string());
    let equal = one.as_ref().map_err(Error::to_string) == other.as_ref().map_err(String::clone);
    assert!(equal, "the result depends on how the input is split");
    one
}

/// Returns at most seven bytes at a time.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Read::take(&mut self.0, 7).read(buffer)
    }
}
