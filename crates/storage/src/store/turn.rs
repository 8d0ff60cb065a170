//! The open frame: buffers one turn's records and assigns their log addresses.

use std::sync::Arc;

use kvorum_core::{Lsn, Refused};

use super::Store;
use crate::index::Address;
use crate::log::frame::{self, Preamble, PrevEnd, Summary};
use crate::log::record::RecordRef;
use crate::log::segment::{self, Segment, SegmentHeader};

/// A new segment is begun when less than this fraction of the current one is left, so that the
/// end of a segment does not cut turns into crumbs.
const LEAST_FRACTION: u32 = 16;

/// How many bytes of records gather in a frame that nobody waits for.
const UNAWAITED_BYTES: usize = 64 << 10;

/// The end of the log.
#[derive(Debug)]
pub(super) struct Tail {
    /// The segment of the last sealed frame, and the offset behind it.
    pub(super) segment: u32,
    pub(super) offset: u32,
    pub(super) next: Lsn,
    pub(super) durable: Lsn,
    /// The durable LSN at the last sync of the durable-LSN file.
    pub(super) proved: Lsn,
    /// The end of what is durable, as an address.
    pub(super) durable_end: Address,
    /// The same of what is proved.
    pub(super) proved_end: Address,
    pub(super) open: Option<OpenFrame>,
    /// How many bytes of records the next frame is to have room for.
    pub(super) expected: usize,
    pub(super) in_flight: Option<InFlight>,
    /// The last durable frame holds records that no later frame proves durable.
    pub(super) unsettled: bool,
    /// The next frame is the last of this process.
    pub(super) closing: bool,
    /// A write or sync has failed: nothing is written any more.
    pub(super) failed: bool,
    /// A buffer to fill the next frame in.
    pub(super) buffer: Vec<u8>,
}

/// The frame that this turn's records go to.
#[derive(Debug)]
pub(super) struct OpenFrame {
    pub(super) buffer: Vec<u8>,
    pub(super) at: Address,
    pub(super) seed: u32,
    /// The frame is the first of a new segment.
    pub(super) opens: bool,
    pub(super) first: Lsn,
    pub(super) count: u32,
    /// Somebody waits until a record of it is durable.
    pub(super) awaited: bool,
    /// Bytes of records that compaction has copied into it.
    pub(super) copied: usize,
    /// How long the buffer may get.
    room: usize,
}

/// The frame that is being written.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) buffer: Arc<Vec<u8>>,
    pub(super) at: Address,
    pub(super) last: Lsn,
    pub(super) count: u32,
    pub(super) opens: bool,
}

impl OpenFrame {
    fn last(&self) -> Lsn {
        self.summary(Lsn(0)).last()
    }

    pub(super) const fn summary(&self, synced: Lsn) -> Summary {
        Summary { first: self.first, count: self.count, synced, closes: false }
    }
}

impl Tail {
    /// The LSN that must be durable and proved before the record at `address` is.
    pub(super) fn pending(&self, address: Address) -> Option<Lsn> {
        if address < self.durable_end {
            return (address >= self.proved_end).then_some(self.durable);
        }
        match (&self.open, &self.in_flight) {
            (Some(open), _) if address >= open.at => Some(open.last()),
            (_, Some(in_flight)) if address >= in_flight.at => Some(in_flight.last),
            _ => None,
        }
    }

    /// The bytes from `address` on, if they are still in memory.
    pub(super) fn in_memory(&self, address: Address) -> Option<&[u8]> {
        let within = |at: Address, buffer: &'_ [u8]| -> Option<usize> {
            let inside = address.segment == at.segment && address.offset >= at.offset;
            let offset = (address.offset - at.offset.min(address.offset)) as usize;
            (inside && offset < buffer.len()).then_some(offset)
        };
        let open = self.open.as_ref();
        if let Some((open, offset)) = open.and_then(|o| Some((o, within(o.at, &o.buffer)?))) {
            return open.buffer.get(offset..);
        }
        let in_flight = self.in_flight.as_ref()?;
        let offset = within(in_flight.at, &in_flight.buffer)?;
        in_flight.buffer.get(offset..)
    }

    /// The LSN of the newest record.
    pub(super) const fn last(&self) -> Lsn {
        Lsn(self.next.0.saturating_sub(1))
    }
}

impl Store {
    /// Adds a record to the open frame and returns its LSN and address.
    ///
    /// # Errors
    /// [`Refused::FrameFull`] if the open frame has no room; the next one will.
    pub(super) fn append(&mut self, record: &RecordRef<'_>) -> Result<(Lsn, Address), Refused> {
        let open = self.open_frame(record.len())?;
        let place = open.at.offset + u32::try_from(open.buffer.len()).unwrap_or(u32::MAX);
        let address = Address { segment: open.at.segment, offset: place };
        record.encode(open.seed, &mut open.buffer);
        open.count += 1;
        open.awaited = true;
        if !record.moved {
            self.logged_bytes += record.len() as u64 + u64::from(record.members_len);
        }
        let lsn = self.tail.next;
        self.tail.next = Lsn(lsn.0 + 1);
        Ok((lsn, address))
    }

    /// The frame of this turn, if it has room for `need` bytes of records more.
    ///
    /// # Errors
    /// [`Refused::FrameFull`] if it has not; the next one will.
    pub(super) fn open_frame(&mut self, need: usize) -> Result<&mut OpenFrame, Refused> {
        if self.tail.open.is_none() {
            self.tail.open = Some(self.begin_frame(need));
        }
        let open = self.tail.open.as_mut();
        let open = open.ok_or(Refused::FrameFull)?;
        if open.buffer.len() + need > open.room {
            // Whoever was refused waits for the next one.
            open.awaited = true;
            return Err(Refused::FrameFull);
        }
        Ok(open)
    }

    /// Whether the frame that is open, if there is one, has room for `next` more bytes of records, and
    /// for `total` bytes beside what compaction copies: those, and all that whoever asks has let in since
    /// the last frame, written or not. At the end of a segment frames are short.
    #[must_use]
    pub fn takes(&self, total: usize, next: usize) -> bool {
        let most = self.options.frame_bytes();
        let fits = |open: &OpenFrame| {
            let expected = frame::HEADER + open.copied + total.min(most);
            expected.max(open.buffer.len() + next.min(most)) <= open.room
        };
        self.tail.open.as_ref().is_none_or(fits)
    }

    /// A turn is going to write about so many bytes of records: a frame that is begun for them has room
    /// for all. One that is refused in the middle of a turn may have been taken by other replicas.
    pub fn expect(&mut self, bytes: usize) {
        self.tail.expected = self.tail.expected.max(bytes.min(self.options.frame_bytes()));
    }

    /// Whether the open frame holds only what nobody waits for. That may gather for some turns,
    /// though not until it is in the way ([`UNAWAITED_BYTES`]).
    #[must_use]
    pub fn is_unawaited(&self) -> bool {
        let open = self.tail.open.as_ref();
        open.is_some_and(|open| !open.awaited && open.buffer.len() <= UNAWAITED_BYTES)
    }

    /// From now on somebody waits for what is in the open frame.
    pub fn wait_for_all(&mut self) {
        if let Some(open) = &mut self.tail.open {
            open.awaited = true;
        }
    }

    /// Begins a frame that has room for `need` bytes of records, in a new segment if the current
    /// one has too little left.
    pub(super) fn begin_frame(&mut self, need: usize) -> OpenFrame {
        let mut buffer = std::mem::take(&mut self.tail.buffer);
        let need = need.max(std::mem::take(&mut self.tail.expected));
        let limit = self.options.frame_bytes();
        let current = self.segments.get(&self.tail.segment);
        let left = current
            .map_or(0, |current| current.data_end().saturating_sub(self.tail.offset as usize));
        let least = (self.space.segment_bytes() / LEAST_FRACTION) as usize;
        let len = current.map_or(0, |current| current.incarnation.frame_len(frame::HEADER + need));
        let fits = left >= len.max(least)
            && !current.is_some_and(|current| self.contents().is_retired(current, &self.space));
        let (at, seed, room) = match current {
            Some(current) if fits => {
                let at = Address { segment: self.tail.segment, offset: self.tail.offset };
                let room = left - current.incarnation.frame_overhead();
                (at, current.incarnation.seed, room.min(frame::HEADER + limit))
            }
            _ => {
                let header = self.next_segment_header();
                let segment = Segment::new(header, header.new_incarnation(self.keys.ring()), None);
                let at = segment::DATA as u32;
                let seed = segment.incarnation.seed;
                self.segments.insert(header.number, segment);
                self.add_live_bitmap(header.number);
                let at = Address { segment: header.number, offset: at };
                (at, seed, frame::HEADER + frame::OPENING + limit)
            }
        };
        let opens = !fits;
        frame::begin(&mut buffer, opens);
        let first = self.tail.next;
        let count = 0;
        let copied = 0;
        let awaited = false;
        OpenFrame { buffer, at, seed, opens, first, count, awaited, copied, room }
    }

    /// A frame without records in the current segment; nothing if no block is left there.
    pub(super) fn empty_frame(&mut self) -> Option<OpenFrame> {
        let current = self.segments.get(&self.tail.segment)?;
        let at = Address { segment: self.tail.segment, offset: self.tail.offset };
        if current.data_end() < at.offset as usize + current.incarnation.frame_len(frame::HEADER) {
            return None;
        }
        let mut buffer = std::mem::take(&mut self.tail.buffer);
        frame::begin(&mut buffer, false);
        let seed = current.incarnation.seed;
        let first = self.tail.next;
        let opens = false;
        let awaited = true;
        let count = 0;
        let copied = 0;
        let room = 0;
        Some(OpenFrame { buffer, at, seed, opens, first, count, awaited, copied, room })
    }

    /// The header of the segment behind the newest one.
    fn next_segment_header(&self) -> SegmentHeader {
        let number = self.segments.last_key_value().map_or(1, |(number, _)| number + 1);
        SegmentHeader {
            version: self.options.segment_version(),
            number,
            epoch: self.seed.epoch(number, &self.options),
            store_id: self.store_id,
            start: self.start,
            bytes: self.space.segment_bytes(),
            engine: self.options.engine_kind(),
            key: self.keys.ring().active(),
        }
    }

    /// What the first frame of the next segment says.
    pub(super) fn opening(&self) -> Preamble {
        let Tail { segment, offset, .. } = self.tail;
        Preamble {
            log_id: self.log_id,
            start: self.start,
            prev: Some(PrevEnd { segment, end: offset, last: self.tail.durable }),
            marker: self.marker,
        }
    }
}
