//! Fuzzing of records, frames, headers and checkpoints: valid input must round-trip.
//!
//! Checksums in the input are fixed up first, since a fuzzer cannot guess them.

use std::sync::Arc;

use kvorum_core::codec::{Reader, set_u32};

use crate::checkpoint::{self, Base};
use crate::disk::{Disk, MemDisk};
use crate::encryption::{Blocks, Incarnation, Keyring};
use crate::log::BLOCK;
use crate::log::frame::{self, Frame, Item};
use crate::log::record::{HEADER, Layout, RecordRef};
use crate::log::segment::{DATA, SegmentHeader};

const SEED: u32 = 5;
/// Lengths of what stands before the parts of a checkpoint.
const CHECKPOINT_HEADER: usize = 48;
const PART_HEADER: usize = 32;

/// Reads the input as what its first byte says.
///
/// # Panics
/// If something is written back otherwise than it was read.
pub fn formats(input: &[u8]) {
    let Some((kind, bytes)) = input.split_first() else { return };
    match kind % 4 {
        0 => record(bytes),
        1 => frame(bytes),
        2 => segment_header(bytes),
        _ => checkpoint(bytes),
    }
}

fn record(bytes: &[u8]) {
    let Some(record) = RecordRef::parse(bytes) else { return };
    let mut written = Vec::new();
    record.encode(SEED, &mut written);
    assert_eq!(RecordRef::decode(&written, SEED), Some(record));
    // Parsing skips the CRC and the hashes.
    for range in
        [4..Layout::Legacy.header_len(), HEADER.min(record.layout.header_len())..record.len()]
    {
        assert_eq!(written.get(range.clone()), bytes.get(range), "a record has one form");
    }
}

fn frame(bytes: &[u8]) {
    let mut bytes = bytes.to_vec();
    bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
    let incarnation = Incarnation::plain(SEED);
    seal_frame(&mut bytes, DATA, &incarnation);
    let mut blocks = Blocks::new(DATA, bytes);
    let Some(frame) = Frame::at(&mut blocks, DATA, &incarnation).filter(Frame::is_intact) else {
        return;
    };
    let mut written = Vec::new();
    frame::begin(&mut written, frame.opening.is_some());
    let mut last = None;
    for Item { lsn, offset, record, .. } in frame.items(&blocks) {
        assert_eq!(offset, DATA + written.len());
        record.encode(SEED, &mut written);
        last = lsn.or(last);
    }
    assert!(last.is_none_or(|last| last == frame.summary.last()));
    frame::finish(&mut written, frame.summary, frame.opening.as_ref(), DATA as u32, &incarnation);
    assert_eq!(written.len(), frame.end - frame.offset);
    let mut blocks = Blocks::new(DATA, written.clone());
    let again =
        Frame::at(&mut blocks, DATA, &incarnation).map(|again| (again.summary, again.opening));
    assert_eq!(again, Some((frame.summary, frame.opening)));
    assert_eq!(frame::length(&mut blocks, DATA, &incarnation), Some(written.len()));
}

/// Puts the checksums of a frame and of its records right.
pub(super) fn seal_frame(bytes: &mut [u8], offset: usize, incarnation: &Incarnation) {
    let opens = bytes.get(8).is_some_and(|flags| flags & 1 == 1);
    let front = frame::HEADER + if opens { frame::OPENING } else { 0 };
    let len = read_u32(bytes, 12);
    let mut at = front;
    while let Some(record) = bytes.get(at..).and_then(RecordRef::parse) {
        let end = at + record.len();
        if end > front.saturating_add(len) {
            break;
        }
        let sum =
            crc32c::crc32c_append(incarnation.seed, bytes.get(at + 4..end).unwrap_or_default());
        set_u32(bytes, at, sum);
        at = end;
    }
    let placed = crc32c::crc32c_append(incarnation.seed, &(offset as u32).to_le_bytes());
    let sum = crc32c::crc32c_append(placed, bytes.get(8..front).unwrap_or_default());
    set_u32(bytes, 4, sum);
}

fn segment_header(bytes: &[u8]) {
    let mut block = bytes.to_vec();
    block.resize(BLOCK, 0);
    seal_segment_header(&mut block);
    let Ok(header) = SegmentHeader::decode(&block) else { return };
    let disk = MemDisk::default();
    let file = disk.create("a", u64::from(header.bytes % (1 << 20)));
    let (Ok(file), true) = (file, (2 * BLOCK..1 << 20).contains(&(header.bytes as usize))) else {
        return;
    };
    assert!(header.write(&*file).is_ok());
    assert!(matches!(SegmentHeader::read(&*file, header.number), Ok(Ok(again)) if again == header));
}

/// Puts the checksum of a segment's header right.
pub(super) fn seal_segment_header(block: &mut [u8]) {
    let format = block.get(8..12).unwrap_or_default().to_vec();
    let len = if format == 2_u32.to_le_bytes() { 72 } else { 64 };
    let body = crc32c::crc32c(block.get(16..len).unwrap_or_default());
    set_u32(block, 12, crc32c::crc32c_append(body, &format));
    set_u32(block, 72, crc32c::crc32c(block.get(..72).unwrap_or_default()));
}

fn checkpoint(bytes: &[u8]) {
    const NUMBER: u64 = 3;
    let mut bytes = bytes.to_vec();
    seal_checkpoint(&mut bytes, NUMBER);
    let disk = MemDisk::default();
    let Ok(file) = disk.create("a", 0) else { return };
    assert!(file.write_at(&bytes, 0).is_ok());
    let keyring = Keyring::plain();
    let loaded = Base::load(Arc::clone(&file), NUMBER, &keyring, crate::Parallel::default());
    let Ok(Some(base)) = loaded else { return assert!(loaded.is_ok(), "memory can be read") };
    assert!(
        matches!(checkpoint::verify(file, NUMBER, &keyring), Ok(intact) if intact != base.corrected)
    );
    assert!(base.min() <= base.max() && base.bytes == bytes.len() as u64);
}

/// Puts the checksums of a checkpoint that is not encrypted right.
pub(super) fn seal_checkpoint(bytes: &mut [u8], number: u64) {
    let front = crc32c::crc32c(bytes.get(..12).unwrap_or_default());
    let body = bytes.get(16..CHECKPOINT_HEADER).unwrap_or_default();
    set_u32(bytes, 12, crc32c::crc32c_append(front, body));
    let store_id = crc32c::crc32c(bytes.get(16..32).unwrap_or_default());
    let seed = crc32c::crc32c_append(store_id, &number.to_le_bytes());
    let mut at = CHECKPOINT_HEADER;
    let hash = if read_u32(bytes, 8) < 3 { 0 } else { 4 };
    while at + PART_HEADER <= bytes.len() {
        let end = (at + PART_HEADER + hash).saturating_add(read_u32(bytes, at + 8));
        let Some(part) = bytes.get(at + 8..end) else { return };
        let sum = crc32c::crc32c_append(seed, part);
        set_u32(bytes, at + 4, sum);
        at = end;
    }
}

fn read_u32(bytes: &[u8], at: usize) -> usize {
    let number = bytes.get(at..).and_then(|bytes| Reader::new(bytes).u32().ok());
    number.map_or(0, |number| number as usize)
}
