//! Log frames: the records of one turn, written and synced together.

use bytes::BufMut;
use kvorum_core::Lsn;
use kvorum_core::codec::{Reader, set_u32};

use super::MAX_LSN;
use super::record::RecordRef;
use crate::corruption::{Cause, Corruption};
use crate::encryption::{Blocks, Incarnation};

/// The first bytes of every frame.
const MAGIC: u32 = u32::from_le_bytes(*b"KFRM");
/// Length of a frame's header.
pub(crate) const HEADER: usize = 40;
/// Length of what follows the header of a segment's first frame.
pub(crate) const OPENING: usize = 64;
/// The flag of a segment's first frame.
const OPENS: u16 = 1;

/// The proven end of the previous segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PrevEnd {
    pub(crate) segment: u32,
    /// The offset behind its last frame that counts; anything later in it is void.
    pub(crate) end: u32,
    /// The last LSN before `end`.
    pub(crate) last: Lsn,
}

/// Log-wide metadata in the first frame of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Preamble {
    pub(crate) log_id: u128,
    pub(crate) start: u32,
    pub(crate) prev: Option<PrevEnd>,
    pub(crate) marker: Option<Corruption>,
}

/// The metadata of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The LSN of the first record, or of the next one to come if there is none.
    pub(crate) first: Lsn,
    /// How many records there are; their LSNs are consecutive.
    pub(crate) count: u32,
    /// Everything up to here was durable before this frame was written.
    pub(crate) synced: Lsn,
}

/// A frame that was read and verified, every record of it included.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame<'a> {
    pub(crate) summary: Summary,
    pub(crate) opening: Option<Preamble>,
    /// Offset of the frame in its segment.
    pub(crate) offset: usize,
    /// The offset behind the frame and its padding.
    pub(crate) end: usize,
    records_at: usize,
    records: &'a [u8],
}

/// Room for the header (and the opening) at the front of an empty buffer.
pub(crate) fn begin(buffer: &mut Vec<u8>, opening: bool) {
    buffer.clear();
    buffer.resize(HEADER + if opening { OPENING } else { 0 }, 0);
}

/// Fills in the front of a frame whose records are complete, and pads it to whole blocks.
/// `begin` was told the same about the opening; `offset` and `incarnation` are the segment's.
pub(crate) fn finish(
    buffer: &mut Vec<u8>,
    summary: Summary,
    opening: Option<&Preamble>,
    offset: u32,
    incarnation: &Incarnation,
) {
    let mut front = Vec::with_capacity(HEADER + OPENING);
    let front_len = HEADER + if opening.is_some() { OPENING } else { 0 };
    front.put_u32_le(MAGIC);
    front.put_u32_le(0);
    front.put_u16_le(if opening.is_some() { OPENS } else { 0 });
    front.put_u16_le(0);
    front.put_u32_le(u32::try_from(buffer.len() - front_len.min(buffer.len())).unwrap_or(u32::MAX));
    front.put_u64_le(summary.first.0);
    front.put_u64_le(summary.synced.0);
    front.put_u32_le(summary.count);
    front.put_u32_le(0);
    if let Some(opening) = opening {
        opening.encode(&mut front);
    }
    let sum = checksum(&front, offset, incarnation.seed);
    set_u32(&mut front, 4, sum);
    if let Some(to) = buffer.get_mut(..front.len()) {
        to.copy_from_slice(&front);
    }
    buffer.resize(buffer.len().next_multiple_of(incarnation.block()), 0);
}

/// The checksum of a frame's front: bound to the incarnation of the segment and to the place in it.
fn checksum(front: &[u8], offset: u32, seed: u32) -> u32 {
    let placed = crc32c::crc32c_append(seed, &offset.to_le_bytes());
    crc32c::crc32c_append(placed, front.get(8..).unwrap_or_default())
}

impl Preamble {
    fn encode(&self, out: &mut Vec<u8>) {
        let prev = self.prev.unwrap_or(PrevEnd { segment: 0, end: 0, last: Lsn(0) });
        out.put_u128_le(self.log_id);
        out.put_u32_le(self.start);
        out.put_u32_le(prev.segment);
        out.put_u32_le(prev.end);
        out.put_u64_le(prev.last.0);
        out.put_u32_le(u32::from(self.marker.map_or(0, |corruption| corruption.cause.code())));
        out.put_u32_le(self.marker.map_or(0, |corruption| corruption.segment));
        out.put_u64_le(self.marker.map_or(0, |corruption| corruption.first.0));
        out.put_u64_le(self.marker.map_or(0, |corruption| corruption.last.0));
        out.put_u32_le(0);
    }

    fn decode(reader: &mut Reader<&[u8]>) -> Option<Preamble> {
        let log_id = reader.u128().ok()?;
        let start = reader.u32().ok()?;
        let prev = PrevEnd {
            segment: reader.u32().ok()?,
            end: reader.u32().ok()?,
            last: Lsn(reader.u64().ok()?),
        };
        let code = reader.u32().ok()?;
        let segment = reader.u32().ok()?;
        let (first, last) = (Lsn(reader.u64().ok()?), Lsn(reader.u64().ok()?));
        let reserved = reader.u32().ok()?;
        let marker = match u8::try_from(code).ok()? {
            0 => None,
            code => Some(Corruption { cause: Cause::from_code(code)?, segment, first, last }),
        };
        let possible = reserved == 0 && prev.last.max(first).max(last) <= MAX_LSN;
        let prev = (prev.segment != 0).then_some(prev);
        possible.then_some(Preamble { log_id, start, prev, marker })
    }
}

impl Summary {
    /// The LSN of the last record, or of the one before the next if there is none.
    pub(crate) fn last(&self) -> Lsn {
        Lsn((self.first.0 + u64::from(self.count)).saturating_sub(1))
    }
}

impl<'a> Frame<'a> {
    /// Reads and verifies the frame that `bytes` begin with, which lies at `offset`.
    pub(crate) fn at(
        bytes: &'a [u8],
        offset: usize,
        incarnation: &Incarnation,
    ) -> Option<Frame<'a>> {
        let Prefix { summary, opening, len } = Prefix::read(bytes, offset, incarnation.seed)?;
        let front = HEADER + if opening.is_some() { OPENING } else { 0 };
        let whole = front.checked_add(len)?;
        let records = bytes.get(front..whole)?;
        // The padding is written with the rest: where it cannot be read, something is corrupted.
        let end = whole.next_multiple_of(incarnation.block());
        bytes.get(..end)?;
        let (records_at, end) = (offset + front, offset + end);
        let frame = Frame { summary, opening, offset, end, records_at, records };
        frame.verify(incarnation.seed).then_some(frame)
    }

    /// Whether all records verify and fill the frame exactly.
    fn verify(&self, seed: u32) -> bool {
        let mut rest = self.records;
        for _ in 0..self.summary.count {
            let Some(record) = RecordRef::decode(rest, seed) else { return false };
            rest = rest.get(record.len()..).unwrap_or_default();
        }
        rest.is_empty()
    }

    /// Bytes of records.
    pub(crate) fn payload(&self) -> usize {
        self.records.len()
    }

    /// The records, each with its LSN and its offset in the segment.
    pub(crate) fn records(&self) -> impl Iterator<Item = (Lsn, usize, RecordRef<'a>)> + use<'a> {
        let mut rest = self.records;
        let mut offset = self.records_at;
        let mut lsn = self.summary.first.0;
        std::iter::from_fn(move || {
            let (record, _) = RecordRef::parse(rest)?;
            let item = (Lsn(lsn), offset, record);
            rest = rest.get(record.len()..)?;
            offset += record.len();
            lsn += 1;
            Some(item)
        })
    }
}

/// The prefix before a frame's records.
struct Prefix {
    summary: Summary,
    opening: Option<Preamble>,
    /// Bytes of records.
    len: usize,
}

impl Prefix {
    /// Reads and verifies the front of the frame that begins with `bytes`.
    fn read(bytes: &[u8], offset: usize, seed: u32) -> Option<Prefix> {
        let mut reader = Reader::new(bytes);
        if reader.u32().ok()? != MAGIC {
            return None;
        }
        let sum = reader.u32().ok()?;
        let flags = reader.u16().ok()?;
        let reserved = reader.u16().ok()?;
        let len = usize::try_from(reader.u32().ok()?).ok()?;
        let (first, synced) = (Lsn(reader.u64().ok()?), Lsn(reader.u64().ok()?));
        let summary = Summary { first, synced, count: reader.u32().ok()? };
        if flags & !OPENS != 0 || reserved != 0 || reader.u32().ok()? != 0 {
            return None;
        }
        if first.max(synced) > MAX_LSN {
            return None;
        }
        let opens = flags & OPENS != 0;
        let front = HEADER + if opens { OPENING } else { 0 };
        if checksum(bytes.get(..front)?, u32::try_from(offset).ok()?, seed) != sum {
            return None;
        }
        let opening = if opens { Some(Preamble::decode(&mut reader)?) } else { None };
        Some(Prefix { summary, opening, len })
    }
}

/// What the first frame of a segment says, from its first block alone: its records are not
/// verified.
pub(crate) fn peek_opening(
    block: &[u8],
    offset: usize,
    incarnation: &Incarnation,
) -> Option<Preamble> {
    Prefix::read(block, offset, incarnation.seed)?.opening
}

/// How long the frame that begins with `bytes` is, as far as its front can be trusted.
pub(crate) fn length(bytes: &[u8], offset: usize, incarnation: &Incarnation) -> Option<usize> {
    let front = Prefix::read(bytes, offset, incarnation.seed)?;
    let opening = if front.opening.is_some() { OPENING } else { 0 };
    (HEADER + opening).checked_add(front.len)?.checked_next_multiple_of(incarnation.block())
}

/// All valid frames of a segment in order, whatever lies between them.
pub(crate) fn scan<'a>(segment: &'a Blocks, incarnation: &Incarnation) -> Vec<Frame<'a>> {
    let mut frames = Vec::new();
    let mut offset = segment.from;
    while let Some(frame) = find(segment, offset, incarnation) {
        offset = frame.end;
        frames.push(frame);
    }
    frames
}

/// The next valid frame at or behind `offset`, block by block.
pub(crate) fn find<'a>(
    segment: &'a Blocks,
    offset: usize,
    incarnation: &Incarnation,
) -> Option<Frame<'a>> {
    let mut places = (offset..segment.end()).step_by(incarnation.block());
    places.find_map(|at| Frame::at(segment.at(at), at, incarnation))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::BlockFile;
    use crate::log::BLOCK;

    /// The frame that `blocks` begin with, behind a header, as it is read back.
    fn read(blocks: &[u8], seed: u32) -> Option<usize> {
        let incarnation = Incarnation::plain(seed);
        let mut segment = Blocks::default();
        let disk = crate::MemDisk::default();
        let file: BlockFile = incarnation.of(crate::Disk::create(&disk, "a", 0).unwrap()).unwrap();
        file.write_at(blocks, BLOCK as u64).unwrap();
        file.read_blocks(&mut segment, BLOCK, blocks.len()).unwrap();
        find(&segment, BLOCK, &incarnation).map(|frame| frame.offset)
    }

    fn opening() -> Preamble {
        Preamble {
            log_id: 7,
            start: 3,
            prev: Some(PrevEnd { segment: 1, end: 8192, last: Lsn(9) }),
            marker: Some(Corruption {
                cause: Cause::Frames,
                segment: 1,
                first: Lsn(4),
                last: Lsn(6),
            }),
        }
    }

    #[test]
    fn a_frame_reads_back_at_its_place_and_nowhere_else() {
        let mut buffer = Vec::new();
        begin(&mut buffer, true);
        RecordRef::rebuilt(1).encode(5, &mut buffer);
        RecordRef::rebuilt(1).encode(5, &mut buffer);
        let summary = Summary { first: Lsn(10), count: 2, synced: Lsn(9) };
        let (place, incarnation) = (2 * BLOCK, Incarnation::plain(5));
        finish(&mut buffer, summary, Some(&opening()), 2 * BLOCK as u32, &incarnation);
        assert_eq!(buffer.len(), BLOCK);
        let frame = Frame::at(&buffer, place, &incarnation).unwrap();
        assert_eq!((frame.summary, frame.opening), (summary, Some(opening())));
        assert_eq!((frame.end, frame.summary.last()), (3 * BLOCK, Lsn(11)));
        assert_eq!(frame.records().map(|(lsn, ..)| lsn).collect::<Vec<_>>(), [Lsn(10), Lsn(11)]);
        let behind_nothing = [&[0; BLOCK][..], &buffer].concat();
        assert_eq!(read(&behind_nothing, 5), Some(place));
        assert_eq!(read(&behind_nothing, 6), None, "another life");
        assert_eq!(read(&buffer, 5), None, "another place");
    }

    #[test]
    fn a_frame_with_lsns_that_no_log_reaches_is_no_frame() {
        for (first, synced, last, whole) in [
            (10, 9, 8, true),
            (u64::MAX, 9, 8, false),
            (10, u64::MAX, 8, false),
            (10, 9, u64::MAX, false),
        ] {
            let mut buffer = Vec::new();
            begin(&mut buffer, true);
            let prev = Some(PrevEnd { segment: 1, end: 8192, last: Lsn(last) });
            let summary = Summary { first: Lsn(first), count: 0, synced: Lsn(synced) };
            let opening = Preamble { prev, ..opening() };
            finish(&mut buffer, summary, Some(&opening), BLOCK as u32, &Incarnation::plain(5));
            assert_eq!(read(&buffer, 5).is_some(), whole, "{summary:?}");
        }
    }

    #[test]
    fn a_torn_frame_is_no_frame() {
        let mut buffer = Vec::new();
        begin(&mut buffer, false);
        let value = vec![1; 5000];
        let record = RecordRef { value: &value, ..RecordRef::rebuilt(1) };
        record.encode(5, &mut buffer);
        finish(
            &mut buffer,
            Summary { first: Lsn(1), count: 1, synced: Lsn(0) },
            None,
            4096,
            &Incarnation::plain(5),
        );
        assert_eq!(read(&buffer, 5), Some(BLOCK));
        buffer[BLOCK..].fill(0);
        assert_eq!(read(&buffer, 5), None);
    }
}
