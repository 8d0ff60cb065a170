//! Log frames: the records of one turn, written and synced together.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use bytes::BufMut;
use kvorum_core::Lsn;
use kvorum_core::codec::{Reader, set_u32};

use super::MAX_LSN;
use super::record::{HASHES, Kind, RecordRef};
use crate::checksum;
use crate::corruption::{Cause, Corruption};
use crate::encryption::{BlockFile, Blocks, Incarnation};
use crate::parity::{self, Repair};

/// The first bytes of every frame.
const MAGIC: u32 = u32::from_le_bytes(*b"KFRM");
/// Length of a frame's header.
pub(crate) const HEADER: usize = 40;
/// Length of what follows the header of a segment's first frame.
pub(crate) const OPENING: usize = 64;
/// The flag of a segment's first frame.
const OPENS: u16 = 1;
/// The flag of the last frame of a clean stop.
const CLOSES: u16 = 2;
/// What stands for that flag in a segment without parity, whose readers may not know it: the start of
/// the padding of an empty frame, which they ignore.
const CLOSED: &[u8] = b"KEND";
/// Offset of the hash that confirms a correction of the header.
const HASH: usize = 36;
/// The smallest unit that a disk writes atomically.
const SECTOR: usize = 512;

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
    /// Its process wrote nothing after it.
    pub(crate) closes: bool,
}

/// A frame whose header verifies, and the state of its records.
#[derive(Clone, Debug)]
pub(crate) struct Frame {
    pub(crate) summary: Summary,
    pub(crate) opening: Option<Preamble>,
    /// Offset of the frame in its segment.
    pub(crate) offset: usize,
    /// The offset behind the frame, its padding and its parity.
    pub(crate) end: usize,
    /// One of its blocks is bad on the disk.
    repaired: bool,
    records: Range<usize>,
    /// The offsets of records and members whose value is damaged, ascending.
    damaged: Vec<usize>,
    /// The members that an unreadable header hides, ascending.
    hidden: Vec<Range<usize>>,
}

/// A record or member in a frame. Its header and key are verified.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Item<'a> {
    /// `None` for a member.
    pub(crate) lsn: Option<Lsn>,
    /// Offset in the segment.
    pub(crate) offset: usize,
    pub(crate) record: RecordRef<'a>,
    /// Its value does not verify.
    pub(crate) damaged: bool,
}

/// Room for the header (and the opening) at the front of an empty buffer.
pub(crate) fn begin(buffer: &mut Vec<u8>, opening: bool) {
    buffer.clear();
    buffer.resize(HEADER + if opening { OPENING } else { 0 }, 0);
}

/// Fills in the front of a frame whose records are complete, pads it and adds its parity.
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
    let opens = if opening.is_some() { OPENS } else { 0 };
    front.put_u16_le(opens | if summary.closes { CLOSES } else { 0 });
    front.put_u16_le(0);
    front.put_u32_le(u32::try_from(buffer.len() - front_len.min(buffer.len())).unwrap_or(u32::MAX));
    front.put_u64_le(summary.first.0);
    front.put_u64_le(summary.synced.0);
    front.put_u32_le(summary.count);
    front.put_u32_le(0);
    if let Some(opening) = opening {
        opening.encode(&mut front);
    }
    let hash =
        header_hash(front.get(4..).unwrap_or_default(), placed_seed(offset, incarnation.seed));
    set_u32(&mut front, HASH, hash);
    let sum = checksum(&front, offset, incarnation.seed);
    set_u32(&mut front, 4, sum);
    if let Some(to) = buffer.get_mut(..front.len()) {
        to.copy_from_slice(&front);
    }
    if incarnation.parity {
        parity::append(buffer, incarnation.block(), placed_seed(offset, incarnation.seed));
    } else {
        buffer.resize(incarnation.frame_len(buffer.len()), 0);
    }
}

/// The checksum of a frame's front: bound to the incarnation of the segment and to the place in it.
fn checksum(front: &[u8], offset: u32, seed: u32) -> u32 {
    crc32c::crc32c_append(placed_seed(offset, seed), front.get(8..).unwrap_or_default())
}

fn placed_seed(offset: u32, seed: u32) -> u32 {
    crc32c::crc32c_append(seed, &offset.to_le_bytes())
}

/// The hash of a frame's front, which is given without its magic.
fn header_hash(front: &[u8], seed: u32) -> u32 {
    let fields = checksum::hash(seed, front.get(4..HASH - 4).unwrap_or_default());
    checksum::hash(fields, front.get(HEADER - 4..).unwrap_or_default())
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
        let first = Lsn(reader.u64().ok()?);
        let last = Lsn(reader.u64().ok()?);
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

impl Frame {
    /// As [`Frame::at`], where a frame is known to begin, so that a bad first block is repaired too.
    pub(crate) fn expected_at(
        blocks: &mut Blocks,
        offset: usize,
        incarnation: &Incarnation,
    ) -> Option<Frame> {
        let repaired = Prefix::at(blocks, offset, incarnation).is_none()
            && length_from_parity(blocks, offset, incarnation)
                .is_some_and(|len| repair(blocks, offset..offset + len, incarnation));
        let frame = Frame::at(blocks, offset, incarnation)?;
        Some(Frame { repaired: repaired || frame.repaired, ..frame })
    }

    /// Reads the frame at `offset`, repairing a bad block or single-bit errors in `blocks`. `None`
    /// unless the effect of every record on the index is known.
    pub(crate) fn at(
        blocks: &mut Blocks,
        offset: usize,
        incarnation: &Incarnation,
    ) -> Option<Frame> {
        let prefix = Prefix::at(blocks, offset, incarnation)?;
        let Prefix { summary, opening, len } = prefix;
        let whole = prefix.frame_len();
        let end = offset + incarnation.frame_len(whole);
        if end > blocks.end() {
            return None;
        }
        let records = offset + whole - len..offset + whole;
        let mut frame = Frame {
            summary,
            opening,
            offset,
            end,
            repaired: incarnation.parity && repair(blocks, offset..end, incarnation),
            records,
            damaged: Vec::new(),
            hidden: Vec::new(),
        };
        let mut at = frame.records.start;
        for _ in 0..summary.count {
            let record = frame.verify(blocks, at..frame.records.end, incarnation)?;
            let mut member = at + record.len();
            at = member + record.members_len as usize;
            while member < at {
                let Some(record) = frame.verify(blocks, member..at, incarnation) else {
                    frame.hidden.push(member..at);
                    break;
                };
                member += record.len();
            }
        }
        (at == frame.records.end).then_some(frame)
    }

    /// Verifies the first record of a range, and notes it if only its value is damaged.
    fn verify<'a>(
        &mut self,
        blocks: &'a mut Blocks,
        range: Range<usize>,
        incarnation: &Incarnation,
    ) -> Option<RecordRef<'a>> {
        let offset = range.start;
        let readable = blocks.readable(range.start, range.end);
        if super::verify(readable, incarnation) {
            return RecordRef::parse(blocks.get(range));
        }
        let readable = readable.len();
        let record = RecordRef::decode_header(blocks.get(range), incarnation.seed)?;
        // The values of these kinds hold keys.
        if record.value_offset() > readable || matches!(record.kind, Kind::Removed | Kind::Applied)
        {
            return None;
        }
        self.damaged.push(offset);
        Some(record)
    }

    /// Bytes of records.
    pub(crate) fn payload(&self) -> usize {
        self.records.len()
    }

    /// Offset of the first record in the segment.
    pub(crate) const fn records_at(&self) -> usize {
        self.records.start
    }

    pub(crate) const fn is_intact(&self) -> bool {
        self.damaged.is_empty() && self.hidden.is_empty()
    }

    /// Whether parity has made up for a bad block, and the frame holds anything worth rewriting.
    pub(crate) const fn needs_rewrite(&self) -> bool {
        self.repaired && (self.summary.count > 0 || self.opening.is_some())
    }

    /// Whether an item's value or any of its members is damaged.
    pub(crate) fn is_corrupt(&self, item: &Item<'_>) -> bool {
        let span = item.offset..item.offset + item.record.len() + item.record.members_len as usize;
        let damaged = self.damaged.get(self.damaged.partition_point(|at| *at < span.start));
        damaged.is_some_and(|at| span.contains(at))
            || self.hidden.iter().any(|it| span.contains(&it.start))
    }

    /// Whether an incomplete write could explain the damage. A sector that holds the hash of a
    /// verified header was written.
    pub(crate) fn may_be_torn(&self, blocks: &Blocks, incarnation: &Incarnation) -> bool {
        if self.is_intact() {
            return false;
        }
        let hashes =
            self.items(blocks).map(|item| item.offset + HASHES).chain([self.offset + HASH]);
        let written: BTreeSet<usize> =
            hashes.filter(|at| at % SECTOR <= SECTOR - 4).map(|at| at / SECTOR).collect();
        let damaged = self.items(blocks).filter(|item| item.damaged);
        let mut sectors = damaged
            .flat_map(|it| it.offset / SECTOR..(it.offset + it.record.len()).div_ceil(SECTOR));
        let encrypted = incarnation.block() != super::BLOCK;
        encrypted || !self.hidden.is_empty() || sectors.any(|sector| !written.contains(&sector))
    }

    /// The records and their members, in order. `blocks` are those the frame was read from.
    pub(crate) fn items<'a>(&self, blocks: &'a Blocks) -> impl Iterator<Item = Item<'a>> {
        let mut at = self.records.start;
        let mut next_record = self.records.start;
        let mut lsns = (self.summary.first.0..).map(Lsn);
        let mut hidden = self.hidden.iter().peekable();
        std::iter::from_fn(move || {
            let offset = hidden.next_if(|it| it.start == at).map_or(at, |it| it.end);
            let record = RecordRef::parse(blocks.get(offset..self.records.end))?;
            at = offset + record.len();
            let mut lsn = None;
            if offset == next_record {
                (lsn, next_record) = (lsns.next(), at + record.members_len as usize);
            }
            Some(Item { lsn, offset, record, damaged: self.damaged.binary_search(&offset).is_ok() })
        })
    }
}

/// The prefix before a frame's records.
#[derive(Clone, Copy)]
struct Prefix {
    summary: Summary,
    opening: Option<Preamble>,
    /// Bytes of records.
    len: usize,
}

impl Prefix {
    /// Reads the front of the frame at `offset`, correcting a single-bit error.
    fn at(blocks: &mut Blocks, offset: usize, incarnation: &Incarnation) -> Option<Prefix> {
        let bytes = blocks.readable(offset, offset + HEADER + OPENING);
        let read = |bytes: &[u8]| Prefix::read(bytes, offset, incarnation.seed);
        if let Some(prefix) = read(bytes) {
            return Some(prefix);
        }
        let seed = placed_seed(u32::try_from(offset).ok()?, incarnation.seed);
        let confirm = |front: &[u8]| {
            front.get(HASH - 4..HEADER - 4) == Some(&header_hash(front, seed).to_le_bytes())
        };
        let corrected = match (u32::from_le_bytes(*bytes.first_chunk()?) ^ MAGIC).count_ones() {
            0 => [HEADER, HEADER + OPENING].into_iter().any(|len| {
                checksum::correct(seed, bytes.get_mut(4..len).unwrap_or_default(), confirm)
            }),
            1 => checksum::try_bits(bytes, 0..32, |bytes| read(bytes).is_some()),
            _ => return None,
        };
        incarnation.corrected.note(corrected);
        read(bytes)
    }

    /// Length of the frame without padding.
    const fn frame_len(&self) -> usize {
        HEADER + self.len + if self.opening.is_some() { OPENING } else { 0 }
    }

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
        let first = Lsn(reader.u64().ok()?);
        let synced = Lsn(reader.u64().ok()?);
        let is_marked = flags == 0 && len == 0 && bytes.get(HEADER..)?.starts_with(CLOSED);
        let closes = is_marked || flags & CLOSES != 0;
        let summary = Summary { first, synced, count: reader.u32().ok()?, closes };
        let _hash = reader.u32().ok()?;
        if flags & !(OPENS | CLOSES) != 0 || reserved != 0 {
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

/// The opening block and first LSN of a segment's first frame, even if its records do not verify.
pub(crate) fn peek_opening(
    blocks: &mut Blocks,
    offset: usize,
    incarnation: &Incarnation,
) -> Option<(Preamble, Lsn)> {
    let (opening, summary) = match Prefix::at(blocks, offset, incarnation) {
        Some(prefix) => (prefix.opening, prefix.summary),
        None => {
            Frame::expected_at(blocks, offset, incarnation).map(|it| (it.opening, it.summary))?
        }
    };
    Some((opening?, summary.first))
}

/// The padded length of the frame at `offset`, if its header verifies.
pub(crate) fn length(
    blocks: &mut Blocks,
    offset: usize,
    incarnation: &Incarnation,
) -> Option<usize> {
    Some(incarnation.frame_len(Prefix::at(blocks, offset, incarnation)?.frame_len()))
}

/// The length of the frame at `offset` whose first block is bad. That block is the XOR of the
/// following ones up to the parity block, and the header in it confirms where that is.
fn length_from_parity(blocks: &Blocks, offset: usize, incarnation: &Incarnation) -> Option<usize> {
    if !incarnation.parity {
        return None;
    }
    let block = incarnation.block();
    let mut front = [0; HEADER + OPENING];
    (offset + block..blocks.end()).step_by(block).find_map(|at| {
        parity::xor(&mut front, blocks.get(at..at + block));
        let len =
            incarnation.frame_len(Prefix::read(&front, offset, incarnation.seed)?.frame_len());
        (offset + len == at + block).then_some(len)
    })
}

/// Checks a frame against its parity. Returns whether a block was bad and is repaired.
fn repair(blocks: &mut Blocks, frame: Range<usize>, incarnation: &Incarnation) -> bool {
    let seed = placed_seed(u32::try_from(frame.start).unwrap_or(u32::MAX), incarnation.seed);
    let result = parity::repair(blocks.get_mut(frame.clone()), incarnation.block(), seed);
    if result != Repair::Failed {
        blocks.mark_readable(frame);
    }
    matches!(result, Repair::Repaired(_))
}

/// Reads `least` bytes of a range, and as much more as the frame at its start needs. If the header
/// of that frame is bad, it ends before the next one that verifies.
///
/// # Errors
/// Those of the operating system.
pub(crate) fn read_from(
    file: &BlockFile,
    incarnation: &Incarnation,
    range: Range<usize>,
    least: usize,
) -> io::Result<Blocks> {
    let mut blocks = Blocks::default();
    let mut len = least.min(range.len());
    loop {
        file.read_blocks(&mut blocks, range.start, len)?;
        let mut offsets = (range.start..blocks.end()).step_by(incarnation.block());
        let wanted = match length(&mut blocks, range.start, incarnation) {
            Some(wanted) => wanted,
            None if !incarnation.parity => len,
            None if offsets.any(|at| length(&mut blocks, at, incarnation).is_some()) => len,
            None => 2 * len,
        };
        if wanted <= len || len == range.len() {
            return Ok(blocks);
        }
        len = wanted.min(range.len());
    }
}

/// All frames of a segment in order, whatever lies between them, without a last one that may be
/// torn. The log is known to be durable up to `proved`.
pub(crate) fn scan(segment: &mut Blocks, incarnation: &Incarnation, proved: Lsn) -> Vec<Frame> {
    scan_with_proof(segment, incarnation, proved).0
}

/// As [`scan`], and the highest LSN that any frame header proves durable, even a torn frame's.
pub(crate) fn scan_with_proof(
    segment: &mut Blocks,
    incarnation: &Incarnation,
    proved: Lsn,
) -> (Vec<Frame>, Lsn) {
    let mut frames = Vec::new();
    let mut synced = Lsn(0);
    let mut offset = segment.from;
    let mut expected = offset;
    while offset < segment.end() {
        let read = if offset == expected { Frame::expected_at } else { Frame::at };
        let frame = read(segment, offset, incarnation);
        if let Some(prefix) = Prefix::at(segment, offset, incarnation) {
            synced = synced.max(prefix.summary.synced);
            expected = offset + incarnation.frame_len(prefix.frame_len());
        }
        offset = frame.as_ref().map_or(offset + incarnation.block(), |frame| frame.end);
        frames.extend(frame);
    }
    frames.pop_if(|last| {
        last.summary.last() > proved.max(synced) && last.may_be_torn(segment, incarnation)
    });
    // In a frame that nothing proves durable, a missing block is a tear and no fault of the disk.
    let is_proved = |frame: &&Frame| frame.summary.first <= proved.max(synced);
    incarnation.corrected.note(frames.iter().filter(is_proved).any(Frame::needs_rewrite));
    (frames, synced)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::BLOCK;

    /// The frame that `blocks` begin with, behind a header, as it is read back.
    fn read(blocks: &[u8], seed: u32) -> Option<usize> {
        let incarnation = Incarnation::plain(seed);
        let mut segment = Blocks::default();
        let disk = crate::MemDisk::default();
        let file: BlockFile = incarnation.of(crate::Disk::create(&disk, "a", 0).unwrap()).unwrap();
        file.write_at(blocks, BLOCK as u64).unwrap();
        file.read_blocks(&mut segment, BLOCK, blocks.len()).unwrap();
        scan(&mut segment, &incarnation, Lsn(0)).first().map(|frame| frame.offset)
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
    fn decodes_only_at_own_offset_and_incarnation() {
        let mut buffer = Vec::new();
        begin(&mut buffer, true);
        RecordRef::rebuilt(1).encode(5, &mut buffer);
        RecordRef::rebuilt(1).encode(5, &mut buffer);
        let summary = Summary { first: Lsn(10), count: 2, synced: Lsn(9), closes: false };
        let place = 2 * BLOCK;
        let incarnation = Incarnation::plain(5);
        finish(&mut buffer, summary, Some(&opening()), 2 * BLOCK as u32, &incarnation);
        assert_eq!(buffer.len(), BLOCK);
        let mut blocks = Blocks::new(place, buffer.clone());
        let frame = Frame::at(&mut blocks, place, &incarnation).unwrap();
        assert_eq!((frame.summary, frame.opening), (summary, Some(opening())));
        assert_eq!((frame.end, frame.summary.last()), (3 * BLOCK, Lsn(11)));
        assert_eq!(
            frame.items(&blocks).filter_map(|item| item.lsn).collect::<Vec<_>>(),
            [Lsn(10), Lsn(11)]
        );
        let behind_nothing = [&[0; BLOCK][..], &buffer].concat();
        assert_eq!(read(&behind_nothing, 5), Some(place));
        assert_eq!(read(&behind_nothing, 6), None, "another life");
        assert_eq!(read(&buffer, 5), None, "another place");
    }

    #[test]
    fn out_of_range_lsns_are_rejected() {
        for (first, synced, last, whole) in [
            (10, 9, 8, true),
            (u64::MAX, 9, 8, false),
            (10, u64::MAX, 8, false),
            (10, 9, u64::MAX, false),
        ] {
            let mut buffer = Vec::new();
            begin(&mut buffer, true);
            let prev = Some(PrevEnd { segment: 1, end: 8192, last: Lsn(last) });
            let summary =
                Summary { first: Lsn(first), count: 0, synced: Lsn(synced), closes: false };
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
            Summary { first: Lsn(1), count: 1, synced: Lsn(0), closes: false },
            None,
            4096,
            &Incarnation::plain(5),
        );
        assert_eq!(read(&buffer, 5), Some(BLOCK));
        buffer[BLOCK..].fill(0);
        assert_eq!(read(&buffer, 5), None);
    }
}
