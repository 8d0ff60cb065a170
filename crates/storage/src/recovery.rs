//! Crash recovery: finds the end of the log, replays it and distinguishes a torn tail from
//! corruption.
//!
//! The first frame of each segment records the proven end of the previous one. Recovery follows
//! this chain back from the newest segment to the checkpoint, then replays forward. LSNs are
//! consecutive, so missing data shows as a gap. A gap is corruption except after the last proven
//! frame of the newest segment, where an fsync may not have completed. The proof is a later frame,
//! a checkpoint or the [durable-LSN file](crate::log::durable_lsn).

mod chain;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::{Header, Hlc, Lsn, PREFETCHED, mutated};

use crate::checkpoint::Base;
use crate::corruption::{Cause, Corruption};
use crate::encryption::Blocks;
use crate::error::OpenError;
use crate::index::{Address, Entry, Index, SlotId, Tally};
use crate::inventory::{Found, Inventory};
use crate::log::frame::{self, Frame, Item, Preamble, PrevEnd};
use crate::log::record::{Kind, RecordRef};
use crate::log::segment::{self, Segment};
use crate::log::{MAX_LSN, batch};
use crate::options::{Mutation, Options};
use chain::Link;

/// The state recovered from a data directory.
pub(crate) struct Recovered {
    pub(crate) index: Index,
    /// The segments that hold a part of the log, with live records counted.
    pub(crate) segments: BTreeMap<u32, Segment>,
    /// Segments that were never initialized and hold nothing.
    pub(crate) uninitialized: Vec<u32>,
    /// Segments that hold nothing once the new one is durable: they were carried into one.
    pub(crate) carried_over: Vec<u32>,
    /// Where the new segment goes on from.
    pub(crate) prev: Option<PrevEnd>,
    /// The first frame of the new segment, with every record that is not proved durable.
    pub(crate) carried: Vec<u8>,
    pub(crate) carried_first: Lsn,
    pub(crate) carried_count: u32,
    /// The LSN of the next new record.
    pub(crate) next: Lsn,
    /// The corruption marker in the log, from an earlier start.
    pub(crate) marker: Option<Corruption>,
    /// What this start found corrupted.
    pub(crate) corruption: Option<Corruption>,
    pub(crate) log_id: Option<u128>,
    pub(crate) highest: Hlc,
    /// The slots in which replay found corrupt records.
    pub(crate) corrupt: BTreeSet<SlotId>,
    /// Files in which a bit was corrected, other than `segments`.
    pub(crate) corrected: u64,
    /// See [`kvorum_core::Store::has_ambiguous_tail`].
    pub(crate) ambiguous_tail: bool,
}

/// Recovers what the files hold. `new` is the segment that will be begun.
///
/// # Errors
/// [`OpenError::Io`]: what cannot be read now may be readable later, so it is not corruption.
pub(crate) fn recover(
    inventory: &Inventory,
    base: Base,
    options: &Options,
    new: &Segment,
) -> Result<Recovered, OpenError> {
    let mut replay = Replay::new(inventory, base, options);
    for number in &inventory.broken {
        replay.note(Cause::Header, *number, Lsn(0), Lsn(0));
    }
    let links = replay.trace()?;
    let (newest, older) = match links.split_last() {
        Some((newest, older)) => (Some(*newest), older),
        None => (None, links.as_slice()),
    };
    for link in older {
        replay.segment(*link)?;
    }
    frame::begin(&mut replay.out.carried, true);
    if let Some(newest) = newest {
        replay.newest(newest, new)?;
    }
    replay.check_durable(new);
    replay.mark_corrupt();
    replay.finish(&links, new);
    replay.extend_to_checkpoint();
    Ok(replay.out)
}

/// The state of log replay.
struct Replay<'a> {
    inventory: &'a Inventory,
    base: Base,
    options: &'a Options,
    out: Recovered,
    /// The start that last wrote the corruption marker down.
    marker_start: u32,
    /// The LSN that the next frame should begin with.
    expected: Option<Lsn>,
    /// The highest LSN of any frame.
    seen: Lsn,
    /// How far the newest segment is proved durable.
    synced: Lsn,
    /// The end of the segment replayed last.
    last_end: Option<PrevEnd>,
    buffer: Blocks,
    /// The old and new address of the first record of each carried frame.
    relocated: BTreeMap<Address, Address>,
    /// Records and members whose values cannot be read.
    corrupt: Vec<(SlotId, Vec<u8>, Address)>,
}

impl<'a> Replay<'a> {
    fn new(inventory: &'a Inventory, mut base: Base, options: &'a Options) -> Replay<'a> {
        let out = Recovered {
            index: std::mem::take(&mut base.index),
            segments: BTreeMap::new(),
            uninitialized: Vec::new(),
            carried_over: Vec::new(),
            prev: None,
            carried: Vec::new(),
            carried_first: Lsn(0),
            carried_count: 0,
            next: Lsn(base.max().0 + 1),
            marker: None,
            corruption: None,
            log_id: None,
            highest: base.highest,
            corrupt: BTreeSet::new(),
            corrected: base.corrected.into(),
            ambiguous_tail: false,
        };
        Replay {
            inventory,
            base,
            options,
            out,
            marker_start: 0,
            expected: None,
            seen: Lsn(0),
            synced: Lsn(0),
            last_end: None,
            buffer: Blocks::default(),
            relocated: BTreeMap::new(),
            corrupt: Vec::new(),
        }
    }

    fn note(&mut self, cause: Cause, segment: u32, first: Lsn, last: Lsn) {
        let found = Corruption { cause, segment, first, last: last.max(first) };
        self.out.corruption = Some(Corruption::merge(self.out.corruption, found));
    }

    /// Reads the part of a segment that frames may lie in.
    fn load(&mut self, found: &Found, limit: Option<u32>) -> Result<Blocks, OpenError> {
        let end = limit.map_or(found.end, |limit| found.end.min(limit as usize));
        let mut blocks = std::mem::take(&mut self.buffer);
        let read =
            found.file.read_blocks(&mut blocks, segment::DATA, end.saturating_sub(segment::DATA));
        let name = segment::name(found.header.number);
        read.map_err(OpenError::io(format!("read {name}")))?;
        Ok(blocks)
    }

    /// Replays a segment that another one follows: all of it up to the proved end.
    fn segment(&mut self, link: Link) -> Result<(), OpenError> {
        let Some(found) = self.inventory.segments.get(&link.number) else { return Ok(()) };
        let mut bytes = self.load(found, link.limit)?;
        let frames = frame::scan(&mut bytes, &found.incarnation, MAX_LSN);
        self.begin(found, &mut bytes, frames.first());
        for frame in &frames {
            self.expect(link.number, frame);
            self.apply(link.number, frame, &bytes);
        }
        let end = link.limit.unwrap_or_else(|| end_of(&frames));
        self.register(found, &frames, end);
        self.buffer = bytes;
        Ok(())
    }

    /// The frames of a segment that may end in a torn write.
    fn scan_newest(&mut self, blocks: &mut Blocks, found: &Found) -> Vec<Frame> {
        // The proof holds for one segment: a later start may have torn its copy of those records.
        let durable = self.inventory.durable.filter(|it| it.epoch == found.header.epoch);
        let durable = durable.map_or(Lsn(0), |it| it.lsn);
        let proved = if mutated!(self.options, Mutation::KeepTornValues) {
            MAX_LSN
        } else {
            self.base.max().max(durable)
        };
        let (frames, synced) = frame::scan_with_proof(blocks, &found.incarnation, proved);
        self.synced = synced.max(durable);
        frames
    }

    /// Checks that the log reaches the durable LSN, also if its newest segment is gone or blank.
    fn check_durable(&mut self, new: &Segment) {
        let durable = self.inventory.durable.filter(|it| it.store_id == new.header.store_id);
        let durable = durable.filter(|_| !self.inventory.is_blank()).map(|it| it.lsn);
        // The checkpoint's segment list also proves the frames synced while it was written.
        let listed = self.base.segments.values().map(|known| known.last).max();
        let Some(durable) = durable.max(listed.filter(|last| *last > self.base.max())) else {
            return;
        };
        let expected = self.expected.unwrap_or(Lsn(1));
        if expected <= durable {
            self.missing(self.inventory.highest(), expected, durable);
            self.seen = self.seen.max(durable);
        }
    }

    /// Decides whether durable frames may have followed the last one of the newest segment.
    fn check_end(&mut self, found: &Found, frames: &[Frame], blocks: &mut Blocks) {
        if frames.last().is_some_and(|last| last.summary.closes) {
            return;
        }
        // After a power cut, a frame that the disk has dropped looks like one never written.
        self.out.ambiguous_tail = true;
        // No crash shortens a file. Unless blank blocks precede the cut, it took any number of frames.
        let end = end_of(frames) as usize;
        if found.is_truncated()
            && (found.end < end + 2 * found.incarnation.block()
                || frame::length(blocks, end, &found.incarnation).is_some())
        {
            let first = self.expected.unwrap_or_default();
            self.note(Cause::Truncated, found.header.number, first, first);
        }
    }

    /// Replays the newest segment, and carries what is not proved into the new one.
    fn newest(&mut self, link: Link, new: &Segment) -> Result<(), OpenError> {
        let Some(found) = self.inventory.segments.get(&link.number) else { return Ok(()) };
        let mut bytes = self.load(found, None)?;
        let mut frames = self.scan_newest(&mut bytes, found);
        let corruption_before = self.out.corruption;
        let opening = self.begin(found, &mut bytes, frames.first());
        let seen_before = self.seen;
        self.cut_tail(link.number, &mut frames);
        self.check_end(found, &frames, &mut bytes);
        let whole = corruption_before == self.out.corruption && frames.iter().all(Frame::is_intact);
        let carry = self.carried_from(&frames, whole);
        for (at, frame) in frames.iter().enumerate() {
            if at < carry {
                self.apply(link.number, frame, &bytes);
            } else {
                self.carry(link.number, frame, &bytes, new);
            }
        }
        let kept = frames.get(..carry).unwrap_or_default();
        // A gap before the carried frames sets no marker if the checkpoint covers it. It must then stay
        // in the chain, so that a replay without that checkpoint reports it.
        let before_carried = frames
            .get(carry)
            .filter(|frame| frame.opening.is_none())
            .map(|frame| (frame.offset, Lsn(frame.summary.first.0.saturating_sub(1))))
            .filter(|(_, last)| *last <= self.base.min());
        let after_kept = kept.last().map(|frame| (frame.end, frame.summary.last()));
        // Even without a valid frame, the segment stays if the checkpoint may point into it.
        let checkpointed = self.base.segments.contains_key(&link.number)
            && opening.is_none_or(|(_, first)| first <= self.base.max());
        let without_frames = checkpointed.then_some((segment::DATA, seen_before));
        match before_carried.or(after_kept).or(without_frames) {
            None => {
                self.out.prev = opening.map_or(self.last_end, |(opening, _)| opening.prev);
                self.out.carried_over.push(link.number);
                self.out.corrected += u64::from(found.incarnation.corrected.get());
            }
            Some((end, last)) => {
                let end = u32::try_from(end).unwrap_or(u32::MAX);
                self.out.prev = Some(PrevEnd { segment: link.number, end, last });
                self.register(found, kept, end);
            }
        }
        self.buffer = bytes;
        Ok(())
    }

    /// Takes over what the first frame of a segment says about the log. If only its records are
    /// unreadable, they are a gap like any other, which the checkpoint may cover. Returns that frame's
    /// preamble and first LSN.
    fn begin(
        &mut self,
        found: &Found,
        blocks: &mut Blocks,
        first: Option<&Frame>,
    ) -> Option<(Preamble, Lsn)> {
        let number = found.header.number;
        let opening = frame::peek_opening(blocks, segment::DATA, &found.incarnation);
        let Some((opening, first_lsn)) = opening else {
            let from = self.expected.unwrap_or_default();
            let to = first.map_or(from, |frame| Lsn(frame.summary.first.0.saturating_sub(1)));
            self.note(Cause::Frames, number, from, to);
            self.expected = first.map(|frame| frame.summary.first);
            return None;
        };
        // A log that begins above LSN 1 has lost all of its earlier segments.
        let proved = opening.prev.map_or(Lsn(first_lsn.0.saturating_sub(1)), |prev| prev.last);
        match self.expected {
            Some(expected) if expected <= proved => self.missing(number, expected, proved),
            _ => {}
        }
        // Behind corruption LSNs go on above every one that was seen; such a jump is said here.
        self.expected = Some(first_lsn);
        if !mutated!(self.options, Mutation::ForgetMarker) {
            self.out.marker = opening.marker;
            self.marker_start = opening.start;
        }
        self.out.log_id = Some(opening.log_id);
        Some((opening, first_lsn))
    }

    /// Compares a frame with what should come next. A hole that took no records is harmless.
    fn expect(&mut self, number: u32, frame: &Frame) {
        let first = frame.summary.first;
        if let Some(expected) = self.expected.filter(|expected| *expected != first) {
            self.missing(number, expected, Lsn(first.0.saturating_sub(1)));
        }
        let last = frame.summary.last();
        self.expected = Some(Lsn(last.0 + 1));
        self.seen = self.seen.max(last);
    }

    /// Records are missing. It is no corruption if the checkpoint has all of them: what the index
    /// says is right then, and a value that is gone is found corrupt when it is read.
    fn missing(&mut self, number: u32, first: Lsn, last: Lsn) {
        if last > self.base.min() || last < first {
            self.note(Cause::Frames, number, first, last);
        }
    }

    /// Drops the frames behind a torn one. A jump is a tear if nothing behind it proves that what
    /// is missing was durable, else corruption.
    fn cut_tail(&mut self, number: u32, frames: &mut Vec<Frame>) {
        let tear = |expected: Option<Lsn>, frame: &Frame, proved: Lsn| {
            expected.is_some_and(|expected| frame.summary.first != expected && proved < expected)
        };
        let proved =
            if mutated!(self.options, Mutation::HolesAreTails) { Lsn(0) } else { self.synced };
        for at in 0..frames.len() {
            let Some(frame) = frames.get(at) else { break };
            if tear(self.expected, frame, proved) {
                frames.truncate(at);
                break;
            }
            self.expect(number, frame);
        }
        if let Some(expected) = self.expected.filter(|expected| *expected <= proved) {
            self.missing(number, expected, proved);
            self.seen = self.seen.max(proved);
        }
    }

    /// How many frames of the newest segment stay where they are. The rest is written again.
    ///
    /// All of it is, if it fits into one frame: then starts leave no segments behind. A record
    /// that a checkpoint may point to stays.
    fn carried_from(&self, frames: &[Frame], whole: bool) -> usize {
        let payload: usize = frames.iter().map(Frame::payload).sum();
        let first = frames.first().map_or(Lsn(0), |frame| frame.summary.first);
        let opens = frames.first().is_some_and(|frame| frame.opening.is_some());
        if mutated!(self.options, Mutation::TrustUnproved) {
            return frames.len();
        }
        if whole && opens && payload <= self.options.frame_bytes() && first > self.base.max() {
            return 0;
        }
        // A checkpoint proves as well: it was not valid before the log was durable up to it.
        let proved = self.synced.max(self.base.max());
        let unproved = frames.iter().rev().take_while(|frame| frame.summary.first > proved);
        // A frame without records proves others and needs no proof itself.
        frames.len() - unproved.filter(|frame| frame.summary.count > 0).count()
    }

    fn apply(&mut self, number: u32, frame: &Frame, blocks: &Blocks) {
        let items: Vec<_> = frame.items(blocks).collect();
        for group in items.chunks(PREFETCHED) {
            // Members are looked up when their entry is applied.
            self.prefetch(group.iter().filter(|it| it.lsn.is_some()).map(|it| &it.record));
            for item in group {
                self.item(frame, item, address(number, item.offset));
            }
        }
    }

    /// Copies a frame's records to the new segment. They keep their lengths.
    fn carry(&mut self, number: u32, frame: &Frame, blocks: &Blocks, new: &Segment) {
        if self.out.carried_count == 0 {
            self.out.carried_first = frame.summary.first;
        }
        self.out.carried_count += frame.summary.count;
        let start = address(new.header.number, segment::DATA + self.out.carried.len());
        self.relocated.insert(address(number, frame.records_at()), start);
        for mut item in frame.items(blocks) {
            if item.record.kind == Kind::Applied
                && !mutated!(self.options, Mutation::KeepStagedAddress)
            {
                let members = self.relocate(batch::members_of(&item.record));
                item.record = batch::with_members(&item.record, members);
            }
            let encode = if item.damaged { RecordRef::encode_damaged } else { RecordRef::encode };
            encode(&item.record, new.incarnation.seed, &mut self.out.carried);
            self.item(frame, &item, start.after(item.offset - frame.records_at()));
        }
    }

    /// An address after carrying, which moves a suffix of the log.
    fn relocate(&self, old: Address) -> Address {
        let frame = self
            .relocated
            .range(..=old)
            .next_back()
            .filter(|(from, _)| from.segment == old.segment);
        frame.map_or(old, |(from, to)| to.after((old.offset - from.offset) as usize))
    }

    fn item(&mut self, frame: &Frame, item: &Item<'_>, address: Address) {
        let record = &item.record;
        if frame.is_corrupt(item) || record.kind == Kind::Lost || record.value_type.is_lost() {
            self.corrupt.push(((record.keyspace, record.slot), record.key.to_vec(), address));
        }
        let Some(lsn) = item.lsn else { return };
        if record.kind != Kind::Applied {
            return self.record(lsn, record, &record.header(), address);
        }
        let replayed = batch::replay(record, |op, header, at, ahead| {
            self.prefetch(ahead.iter());
            self.record(lsn, op, header, at);
        });
        if replayed.is_none() {
            self.missing(address.segment, lsn, lsn);
        }
    }

    /// Prefetches the keys of the first records.
    fn prefetch<'r>(&self, records: impl Iterator<Item = &'r RecordRef<'r>>) {
        let mut records = records.filter(|record| !record.keyspace.is_local()).peekable();
        if let Some(keyspace) = records.peek().map(|record| record.keyspace) {
            let keys = std::array::from_fn(|_| records.next().map(|it| (it.slot, it.key)));
            self.out.index.prefetch(keyspace, &keys);
        }
    }

    fn record(&mut self, lsn: Lsn, record: &RecordRef<'_>, header: &Header, address: Address) {
        if record.kind == Kind::Cleared {
            return self.clear(lsn, record);
        }
        if !record.keyspace.is_local() {
            self.out.highest = self.out.highest.max(record.version.hlc);
        }
        if record.kind == Kind::Removed && mutated!(self.options, Mutation::ForgetRemovals) {
            return;
        }
        if record.kind == Kind::Rebuilt && record.tag >= self.marker_start {
            self.out.marker = None;
        }
        if lsn > self.base.covers(record.keyspace, record.slot) {
            let creates = mutated!(self.options, Mutation::MovedCreates);
            self.out.index.replay(record, header, address, creates);
            if self.base.store_id.is_none() {
                self.out.index.relieve(self.options.index_limit_bytes / 2);
            }
        }
    }

    /// The slots of one record may lie in checkpoint blocks from before and after it.
    fn clear(&mut self, lsn: Lsn, record: &RecordRef<'_>) {
        let index = &mut self.out.index;
        for slot in record.cleared_slots() {
            if lsn > self.base.covers(record.keyspace, slot)
                || mutated!(self.options, Mutation::ClearCovered)
            {
                index.clear((record.keyspace, slot));
            }
        }
        let tally = Tally::of(&index.take_cleared());
        index.reclaimed(&tally);
    }

    /// Marks the unreadable records that the index still points to.
    fn mark_corrupt(&mut self) {
        let Recovered { index, corrupt, .. } = &mut self.out;
        for ((keyspace, slot), key, address) in self.corrupt.drain(..) {
            let entry = index.get(keyspace, slot, &key);
            if entry.is_some_and(|entry| entry.address() == address && !entry.tombstone()) {
                index.update(keyspace, slot, &key, Entry::mark_corrupt);
                corrupt.insert((keyspace, slot));
            }
        }
    }

    fn register(&mut self, found: &Found, frames: &[Frame], end: u32) {
        let mut segment = found.segment();
        segment.last = frames.last().map_or(Lsn(0), |frame| frame.summary.last());
        let number = found.header.number;
        // The checkpoint may point into damaged frames after these. Records have their own checksums,
        // so the intact ones stay readable, as in a segment that is not replayed.
        let checkpointed_end = match self.base.segments.get(&number) {
            Some(known) if segment.last < known.last.min(self.base.max()) => known.end,
            _ => 0,
        };
        segment.end = end.max(checkpointed_end).min(u32::try_from(found.end).unwrap_or(u32::MAX));
        self.last_end = Some(PrevEnd { segment: number, end, last: segment.last });
        self.out.segments.insert(number, segment);
    }

    /// Adds the segments that were not replayed, settles the LSNs and checks every address.
    fn finish(&mut self, links: &[Link], new: &Segment) {
        let replayed_from = links.first().map_or(u32::MAX, |link| link.number);
        for (number, found) in &self.inventory.segments {
            let held_nothing = |segments: &[u32]| segments.contains(number);
            if self.out.segments.contains_key(number)
                || held_nothing(&self.out.uninitialized)
                || held_nothing(&self.out.carried_over)
            {
                continue;
            }
            if *number > replayed_from {
                self.out.carried_over.push(*number);
                continue;
            }
            let known = self.base.segments.get(number);
            let mut segment = found.segment();
            let data_end = u32::try_from(found.end).unwrap_or(u32::MAX);
            segment.end = known.map_or(data_end, |known| known.end.min(data_end));
            segment.last = known.map_or(self.base.min(), |known| known.last);
            self.out.segments.insert(*number, segment);
        }
        let end = self.expected.unwrap_or_default();
        if end < self.out.next && self.out.next > Lsn(1) {
            let last = Lsn(self.out.next.0 - 1);
            self.note(Cause::Truncated, 0, end, last);
        }
        self.out.next = self.out.next.max(end).max(Lsn(self.seen.0 + 1));
        if self.out.carried_count == 0 {
            self.out.carried_first = self.out.next;
        }
        let mut segment = new.clone();
        segment.end = u32::try_from(segment::DATA + self.out.carried.len()).unwrap_or(u32::MAX);
        self.out.segments.insert(new.header.number, segment);
        let covered = self.base.max();
        let known = &self.base.segments;
        if let Some(segment) = self.out.index.settle(&mut self.out.segments, known, covered) {
            self.note(Cause::Address, segment, Lsn(0), covered);
        }
    }

    /// Counts damaged frames that the checkpoint covers as part of the log, so that the next
    /// checkpoint keeps their records and a replay without one reports the gap. This follows
    /// [`Index::settle`], which recognizes a damaged segment by its short LSN.
    fn extend_to_checkpoint(&mut self) {
        let covered = self.base.max();
        if let Some(prev) = &mut self.out.prev {
            prev.last = prev.last.max(covered);
            // The segment must not be freed while replay follows this link.
            if let Some(segment) = self.out.segments.get_mut(&prev.segment) {
                segment.last = segment.last.max(prev.last);
            }
        }
        for (number, known) in &self.base.segments {
            if let Some(segment) = self.out.segments.get_mut(number) {
                segment.last = segment.last.max(known.last.min(covered));
            }
        }
    }
}

/// The offset behind the last frame.
fn end_of(frames: &[Frame]) -> u32 {
    let end = frames.last().map_or(segment::DATA, |frame| frame.end);
    u32::try_from(end).unwrap_or(u32::MAX)
}

fn address(segment: u32, offset: usize) -> Address {
    Address { segment, offset: 0 }.after(offset)
}
