//! The fuzz target of the reader. It fixes up the checksums that a fuzzer cannot guess.

use bytes::Bytes;

use crate::file::{Codec, File, append_checksum};
use crate::manifest::{Manifest, SegmentHeader};
use crate::names::{self, Name};
use crate::reader::{decode_blocks, decode_manifest};
use crate::{Keys, format_time, parse_time};

/// The key of the encrypted fixture.
pub(crate) const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
const ID: &str = "20260101T000000.000Z-00000000";

/// Reads the input as a file without its checksum, as a decompressed body, and as text.
///
/// # Panics
/// If what it decodes does not round-trip.
pub fn reader(input: &[u8]) {
    let path = Name::Manifest.path(ID);
    let mut bytes = input.to_vec();
    append_checksum(&path, &mut bytes);
    if let Ok(file) = File::check(path, bytes.into()) {
        let _ = file.header::<SegmentHeader>();
        let _ = decode_manifest(ID, &file, Keys::parse(KEY).as_ref());
        if let Ok(content) = (Codec { id: ID.to_owned(), cipher: None }).body(&file) {
            body(&content);
        }
    }
    body(&Bytes::copy_from_slice(input));
    if let Ok(text) = std::str::from_utf8(input) {
        let _ = (Keys::parse(text), names::is_id(text), names::is_ours(text));
        if let Ok(time) = parse_time(text).map(format_time) {
            assert_eq!(parse_time(&time).map(format_time), Ok(time), "a time round-trips");
        }
    }
}

fn body(content: &Bytes) {
    let _ = serde_json::from_slice::<Manifest>(content);
    let mut encoded = Vec::new();
    for block in decode_blocks(content.clone(), String::new()).flatten() {
        let _ = (block.keys(), block.newest());
        block.encode(&mut encoded);
    }
    assert!(content.starts_with(&encoded), "blocks round-trip");
}
