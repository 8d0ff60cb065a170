//! Reads the records that a [bitmap](crate::log::live_bitmap) names, without their frames.

use std::io;

use super::work::{Chunk, Extent};
use crate::log::live_bitmap::GRANULE;
use crate::log::record::RecordRef;

/// A task ends after it has gathered this many bytes of records, ...
const BATCH_BYTES: usize = 256 << 10;
/// ... or made so many reads.
const BATCH_READS: usize = 256;
/// The most granules that a task is given.
pub(super) const BATCH_RECORDS: usize = 4096;
/// Copying this many dead bytes costs about as much as another read.
const MAX_GAP: u32 = 8 << 10;
/// A read covers the granules within so many bytes.
const MAX_SPAN: u32 = 256 << 10;
/// What is read after the last granule, so that most records need no second read.
const READ_AHEAD: usize = 1024;

/// Verified records of a segment, for compaction.
#[derive(Debug, Default)]
pub(super) struct Records {
    bytes: Vec<u8>,
    /// For each, its position in `bytes` and its offset in the segment.
    places: Vec<(usize, u32)>,
    /// The offset at which to read on.
    pub(super) next: u32,
}

impl Records {
    /// None up to this offset.
    pub(super) fn ending_at(next: u32) -> Records {
        Records { next, ..Records::default() }
    }

    /// The record with this number, and its offset in the segment.
    pub(super) fn get(&self, number: usize) -> Option<(RecordRef<'_>, u32)> {
        let (at, offset) = *self.places.get(number)?;
        Some((RecordRef::parse(self.bytes.get(at..)?)?, offset))
    }
}

impl From<Chunk> for Records {
    fn from(Chunk { offset, bytes, records, next, .. }: Chunk) -> Records {
        let places = records.into_iter().map(|at| (at as usize, offset + at)).collect();
        Records { bytes, places, next }
    }
}

/// A read of live records.
pub(super) struct LiveRead {
    pub(super) extent: Extent,
    /// The ascending offsets of the granules in which they begin.
    pub(super) granules: Vec<u32>,
}

/// The bytes of a segment that were read last.
#[derive(Default)]
struct Window {
    offset: usize,
    bytes: Vec<u8>,
    reads: usize,
}

impl LiveRead {
    /// Leaves out a record that does not verify. Only its frame can repair it.
    pub(super) fn run(&self) -> io::Result<Records> {
        let mut records = Records::default();
        let mut window = Window::default();
        for (number, &granule) in self.granules.iter().enumerate() {
            if records.bytes.len() >= BATCH_BYTES || window.reads >= BATCH_READS {
                break;
            }
            let start = granule as usize;
            let front = GRANULE + RecordRef::MAX_HEADER;
            if !window.covers(start, front) {
                let len = self.span(number) + READ_AHEAD;
                window.read(&self.extent, start, len)?;
            }
            for offset in start..start + GRANULE {
                if let Some(bytes) = self.record_at(&mut window, offset)? {
                    records.places.push((records.bytes.len(), offset as u32));
                    records.bytes.extend_from_slice(bytes);
                    break;
                }
            }
            records.next = granule + GRANULE as u32;
        }
        Ok(records)
    }

    /// The distance from a granule to the last one that is worth reading with it.
    fn span(&self, number: usize) -> usize {
        let rest = self.granules.get(number..).unwrap_or_default();
        let first = rest.first().copied().unwrap_or_default();
        let pairs = rest.iter().zip(rest.iter().skip(1));
        let near = pairs.take_while(|(a, b)| *b - *a <= MAX_GAP && *b - first <= MAX_SPAN);
        near.last().map_or(0, |(_, last)| (last - first) as usize)
    }

    /// The record that begins exactly here, if one does. Checksums have the segment's secret seed, so
    /// the bytes of a value cannot pass for one.
    fn record_at<'w>(&self, window: &'w mut Window, offset: usize) -> io::Result<Option<&'w [u8]>> {
        let seed = self.extent.incarnation.seed;
        let Some((value_offset, len)) = RecordRef::peek_lengths(window.tail(offset)) else {
            return Ok(None);
        };
        if offset + len > self.extent.end as usize {
            return Ok(None);
        }
        if !window.covers(offset, len) {
            // The length is believed only once the header verifies.
            if !window.covers(offset, value_offset) {
                window.read(&self.extent, offset, value_offset + READ_AHEAD)?;
            }
            if !RecordRef::has_valid_header(window.tail(offset), value_offset, seed) {
                return Ok(None);
            }
            window.read(&self.extent, offset, len)?;
        }
        let bytes = window.tail(offset).get(..len);
        Ok(bytes.filter(|bytes| RecordRef::decode(bytes, seed).is_some()))
    }
}

impl Window {
    fn covers(&self, offset: usize, len: usize) -> bool {
        self.tail(offset).len() >= len
    }

    fn tail(&self, offset: usize) -> &[u8] {
        offset.checked_sub(self.offset).and_then(|at| self.bytes.get(at..)).unwrap_or_default()
    }

    fn read(&mut self, extent: &Extent, offset: usize, len: usize) -> io::Result<()> {
        self.offset = offset;
        self.bytes.resize(len.min((extent.end as usize).saturating_sub(offset)), 0);
        self.reads += 1;
        extent.file.read_at(&mut self.bytes, offset as u64)
    }
}
