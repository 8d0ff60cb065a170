//! Compaction: relocates live records out of mostly dead segments so that these can be freed.
//!
//! Relocated records are ordinary log records marked as moved. A segment is freed when the index no
//! longer points into it, the records that replaced its last ones are durable, and the newest
//! checkpoint covers it, so replay does not need it.

use std::io;

use bytes::Bytes;
use kvorum_core::{KeyspaceId, PREFETCHED, Slot, Store as _, mutated};

use super::Store;
use super::capacity::{LOG_PER_DELETES, Tier};
use super::live_read::{BATCH_RECORDS, LiveRead, Records};
use super::work::{Extent, Purpose, Task};
use crate::index::{Address, Entry, Search, Table};
use crate::log::live_bitmap::LiveBitmap;
use crate::log::record::{Kind, Layout, RecordRef};
use crate::log::segment::{self, Segment, SegmentHeader};
use crate::options::Mutation;

/// A segment is not worth copying if less than one part of it in this many would be won, unless
/// deletes have no room.
const LEAST_GAIN: u64 = 10;

/// With at most so many live records, a segment is emptied through the index instead of being read.
const FEW_RECORDS: u64 = 1024;

/// Walking one key of the index costs about as much as reading and checking this many bytes of log.
/// The walk stops the turn, so it counts for more.
const BYTES_PER_WALKED_KEY: u64 = 128;

/// A walk of so many keys takes a few milliseconds.
const MAX_WALKED_KEYS: u64 = 1 << 18;

/// The memory of all live bitmaps, which is enough for the newest 4 GiB of the log.
const BITMAP_BYTES: usize = 16 << 20;

/// A segment that is being emptied.
pub(super) struct Compaction {
    victim: u32,
    /// Where to read on.
    next: u32,
    /// Records read and not looked at yet.
    chunk: Option<(Records, usize)>,
    /// Only the records in the victim's live bitmap are read.
    by_bitmap: bool,
    /// Keys that still point to the victim after all of it was read: their frames do not verify.
    leftovers: Option<Vec<(KeyspaceId, Slot, Bytes)>>,
    /// The search for those in the table of an engine.
    search: Option<Search>,
    /// The victim was not read, so all its live records are leftovers.
    unread: bool,
    /// Bytes of records copied so far.
    copied: usize,
}

impl Compaction {
    fn of(victim: u32) -> Compaction {
        let next = segment::DATA as u32;
        Compaction {
            victim,
            next,
            chunk: None,
            by_bitmap: false,
            leftovers: None,
            search: None,
            unread: false,
            copied: 0,
        }
    }

    /// Bytes of copies that take room until the segment is free.
    pub(super) fn copied(&self) -> u64 {
        self.copied as u64
    }
}

/// Whether more relocated records fit into this turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Copied(usize),
    Skipped,
    NoRoom,
}

impl Store {
    /// Appends copies to the open frame, as many as one turn may take.
    pub(super) fn copy(&mut self) {
        let owed = std::mem::take(&mut self.maintenance.owed);
        let Some(mut compaction) = self.maintenance.compaction.take() else { return };
        // The records of the turns need room in the frame as well, however many turns fill it.
        let copied = self.tail.open.as_ref().map_or(0, |open| open.copied);
        let most = (self.options.frame_bytes() / 4).saturating_sub(copied);
        // When nothing gets through, nobody has to wait for the copies; and the fewer frames they
        // are in, the less of what is won goes into padding.
        let urgent = !self.capacity().has_room(Tier::Tombstone);
        let owed = if urgent { most } else { owed };
        let mut budget = (self.options.compaction_turn_bytes as usize + owed).min(most);
        while budget > 0 && self.capacity().has_room(Tier::Copy) {
            match self.copy_next(&mut compaction) {
                Some(Progress::Copied(bytes)) => {
                    compaction.copied += bytes;
                    if let Some(open) = &mut self.tail.open {
                        open.copied += bytes;
                    }
                    budget = budget.saturating_sub(bytes);
                }
                Some(Progress::Skipped) => {}
                Some(Progress::NoRoom) | None => break,
            }
        }
        self.maintenance.compaction = Some(compaction);
    }

    fn copy_next(&mut self, compaction: &mut Compaction) -> Option<Progress> {
        if let Some((chunk, at)) = &mut compaction.chunk {
            let Some((record, offset)) = chunk.get(*at) else {
                compaction.chunk = None;
                return None;
            };
            if *at % PREFETCHED == 0 {
                self.prefetch_records(chunk, *at);
            }
            let progress =
                self.copy_record(&record, Address { segment: compaction.victim, offset });
            *at += usize::from(progress != Progress::NoRoom);
            return Some(progress);
        }
        let leftovers = compaction.leftovers.as_mut()?;
        let (keyspace, slot, key) = leftovers.pop()?;
        let is_unreadable = |entry: Entry| self.values().read(&entry, &key).is_none();
        if compaction.unread && self.index.get(keyspace, slot, &key).is_some_and(is_unreadable) {
            // Only its frame tells whether the record is lost: it may be salvaged, or intact.
            *compaction =
                Compaction { copied: compaction.copied, ..Compaction::of(compaction.victim) };
            return None;
        }
        let progress = self.copy_leftover(compaction.victim, keyspace, slot, &key);
        if progress == Progress::NoRoom {
            leftovers.push((keyspace, slot, key));
        }
        Some(progress)
    }

    fn prefetch_records(&self, chunk: &Records, first: usize) {
        let records: [_; PREFETCHED] = std::array::from_fn(|step| {
            let (record, _) = chunk.get(first + step)?;
            Some(record).filter(|it| !it.keyspace.is_local() && !it.keyspace.holds_history())
        });
        if let Some(&RecordRef { keyspace, .. }) = records.iter().flatten().next() {
            self.index.prefetch(keyspace, &records.map(|it| it.map(|it| (it.slot, it.key))));
        }
    }

    /// Copies a record if it is still what the index points to, in this very turn.
    fn copy_record(&mut self, record: &RecordRef<'_>, address: Address) -> Progress {
        let RecordRef { keyspace, slot, key, .. } = *record;
        let Some(entry) = self.index.get(keyspace, slot, key) else {
            return Progress::Skipped;
        };
        if entry.address() != address && !mutated!(self.options, Mutation::CopyDead) {
            return Progress::Skipped;
        }
        if record.layout == Layout::Staged {
            // It becomes a plain record. Members that the index points to are copied by themselves.
            return self.copy_leftover(address.segment, keyspace, slot, key);
        }
        self.append_copy(record, entry)
    }

    /// Copies a record whose frame does not verify: the record itself may. If it does not, the log
    /// says that it is lost, so that its key is never taken for absent.
    fn copy_leftover(
        &mut self,
        victim: u32,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Progress {
        let Some(entry) = self.index.get(keyspace, slot, key) else {
            return Progress::Skipped;
        };
        if entry.address().segment != victim {
            return Progress::Skipped;
        }
        let value = self.values().read(&entry, key);
        let mut record = RecordRef::put(
            keyspace,
            slot,
            key,
            &entry.header(),
            value.as_deref().unwrap_or_default(),
        );
        if value.is_none() {
            self.mark_corrupt(keyspace, slot, key);
            if entry.layout() == Layout::Staged
                && let Some(salvaged) = self.salvage(slot, key)
            {
                // Its other operations may be the only copy.
                let value_type = record.value_type.lost();
                return self
                    .append_copy(&RecordRef { value_type, value: &salvaged, ..record }, entry);
            }
            record.kind = Kind::Lost;
        }
        self.append_copy(&record, entry)
    }

    fn append_copy(&mut self, record: &RecordRef<'_>, old: Entry) -> Progress {
        let record = &mut RecordRef { moved: true, layout: Layout::Plain, ..*record };
        if record.len() > self.options.frame_bytes() {
            record.layout = Layout::Legacy;
        }
        let Ok((_, address)) = self.append(record) else { return Progress::NoRoom };
        let RecordRef { keyspace, slot, key, .. } = *record;
        self.count_dead(&old, key.len());
        let mut entry = old;
        entry.move_to(record, address);
        entry.mark_copied();
        self.count_live(&entry, key.len());
        self.index.update(keyspace, slot, key, |place| *place = entry);
        Progress::Copied(record.len())
    }

    /// The next read of the segment that is being emptied.
    pub(super) fn compaction_task(&mut self) -> Option<Task> {
        let mut compaction = self.maintenance.compaction.take()?;
        // One chunk at a time: the last one has not been relocated yet.
        if compaction.chunk.is_some() {
            self.maintenance.compaction = Some(compaction);
            return None;
        }
        let segment = self.segments.get_mut(&compaction.victim)?;
        if compaction.by_bitmap {
            let granules =
                segment.live_bitmap.iter().flat_map(|it| it.granules_from(compaction.next));
            let granules: Vec<_> = granules.take(BATCH_RECORDS).collect();
            if segment.live == 0 {
                return None;
            }
            if !granules.is_empty() {
                let extent = extent(compaction.victim, segment, compaction.next)?;
                self.maintenance.compaction = Some(compaction);
                return Some(Task::ReadLive(LiveRead { extent, granules }));
            }
            // A record did not verify, and its frame may repair it.
            segment.live_bitmap = None;
            compaction =
                Compaction { copied: compaction.copied, ..Compaction::of(compaction.victim) };
        }
        let segment = self.segments.get(&compaction.victim)?;
        if compaction.next < segment.end {
            let extent = extent(compaction.victim, segment, compaction.next)?;
            self.maintenance.compaction = Some(compaction);
            return Some(Task::Read(Purpose::Compaction, extent));
        }
        // Nothing is left to read. Records that are still live were in unreadable frames, or the
        // segment was not read at all, so only the index can name their keys.
        match &compaction.leftovers {
            None if segment.live > 0 && !mutated!(self.options, Mutation::DropCorrupt) => {
                let begin = |table: &Table| table.search(compaction.victim);
                let search = compaction.search.take().or_else(|| self.index.table().map(begin));
                if search.is_none() {
                    compaction.leftovers = Some(self.keys_in(compaction.victim, 0, u32::MAX));
                }
                self.maintenance.compaction = Some(compaction);
                return search.map(Task::Search);
            }
            Some(keys) if !keys.is_empty() => self.maintenance.compaction = Some(compaction),
            _ => {
                if segment.live > 0 && self.index.table().is_some() {
                    // A search sees recently applied batches only after the next transaction.
                    self.maintenance.checkpoints.want();
                }
                if mutated!(self.options, Mutation::DropCorrupt) {
                    self.forget_live(compaction.victim);
                }
            }
        }
        None
    }

    fn forget_live(&mut self, victim: u32) {
        if let Some(segment) = self.segments.get_mut(&victim) {
            segment.live = 0;
        }
    }

    /// Takes what was read for compaction.
    pub(super) fn compaction_read(&mut self, segment: u32, chunk: Records) {
        let compaction = self.maintenance.compaction.as_mut();
        if let Some(compaction) = compaction.filter(|compaction| compaction.victim == segment) {
            compaction.next = chunk.next;
            compaction.chunk = Some((chunk, 0));
        }
    }

    /// Takes what a search in the table has found so far, and tells whether it failed. What cannot
    /// be read there must not pass for nothing.
    pub(super) fn compaction_searched(&mut self, searched: io::Result<Search>) -> bool {
        match (searched, &mut self.maintenance.compaction) {
            (Ok(search), Some(compaction)) => {
                match search.finish() {
                    Ok(found) => compaction.leftovers = Some(found),
                    Err(search) => compaction.search = Some(search),
                }
                false
            }
            (Ok(_), None) => false,
            (Err(error), _) => {
                if let Some(table) = self.index.table() {
                    table.fail(error);
                }
                true
            }
        }
    }

    /// The keys whose records lie in a part of a segment; of an index in memory.
    pub(super) fn keys_in(
        &self,
        segment: u32,
        from: u32,
        to: u32,
    ) -> Vec<(KeyspaceId, Slot, Bytes)> {
        let mut keys = Vec::new();
        let Some(index) = self.index.memory() else { return keys };
        for (keyspace, slot, entries) in index.slots((KeyspaceId(0), Slot::default())) {
            for (key, entry) in entries.unordered() {
                let Address { segment: at, offset } = entry.address();
                if at == segment && (from..to).contains(&offset) {
                    keys.push((keyspace, slot, Bytes::copy_from_slice(key.as_slice())));
                }
            }
        }
        keys
    }

    /// Begins with another segment if enough is dead, space is short, or its key is to go.
    pub(super) fn choose_victim(&mut self) {
        self.note_corrections();
        self.choose_rewrite();
        if self.maintenance.compaction.is_none() {
            self.choose_mostly_dead();
        }
        if self.maintenance.compaction.is_none() {
            self.maintenance.compaction = self.retired_segment().map(Compaction::of);
        }
    }

    /// Counts new single-bit corrections and has what they were in rewritten.
    fn note_corrections(&mut self) {
        for segment in self.segments.values_mut() {
            if !segment.corrected && segment.incarnation.corrected.get() {
                (segment.corrected, segment.rewrite) = (true, true);
                self.maintenance.corrected += 1;
            }
        }
        let rows = self.index.table().map_or(0, Table::take_corrected);
        if rows > 0 {
            self.maintenance.corrected += rows;
            self.maintenance.checkpoints.want();
        }
    }

    /// Chooses a segment that is to be rewritten, once a checkpoint covers it. On a full disk the
    /// space counts more.
    fn choose_rewrite(&mut self) {
        let maintenance = &mut self.maintenance;
        // Segments of an older format have no parity. They too need the checkpoint, which at once
        // confines a bad block to its values, but are compacted only when no other is.
        let is_due =
            |it: &Segment| it.rewrite || it.header.version < self.options.segment_version();
        for (number, segment) in
            self.segments.range(..self.tail.segment).filter(|(_, it)| is_due(it))
        {
            if segment.last > maintenance.checkpoints.covered() {
                maintenance.checkpoints.want();
            } else if segment.rewrite && segment.live > 0 && !self.space.full {
                maintenance.compaction.get_or_insert_with(|| Compaction::of(*number));
            }
        }
    }

    fn choose_mostly_dead(&mut self) {
        let used: u64 = self.segments.values().map(Segment::used).sum();
        let live: u64 = self.segments.values().map(|segment| segment.live_bytes).sum();
        let percent = u64::from(self.options.compaction_dead_percent);
        let mostly_dead = used.saturating_sub(live) * 100 > used * percent;
        let urgent = self.capacity().must_reclaim(mostly_dead);
        if !mostly_dead && !urgent {
            return;
        }
        let least =
            if self.capacity().has_room(Tier::Tombstone) { LEAST_GAIN } else { LOG_PER_DELETES };
        let worth = |segment: &&Segment| {
            // A restart closes a segment however little of it is used.
            segment.live_bytes * 8 < u64::from(segment.header.bytes)
                || segment.used().saturating_sub(segment.live_bytes) * least >= segment.used()
        };
        let covered = self.maintenance.checkpoints.covered();
        let closed = self.segments.range(..self.tail.segment).map(|(_, segment)| segment);
        let (ready, blocked): (Vec<_>, Vec<_>) =
            closed.filter(worth).partition(|segment| segment.last <= covered);
        let least_live = |segments: Vec<&Segment>| {
            let filled = segments.into_iter().map(|it| (it.live_bytes, it.header.number));
            filled.min()
        };
        // Young records are often overwritten soon, which frees their segment without a copy.
        let young = self.first_young_segment();
        let is_due = |it: &&Segment| urgent || it.header.number < young || it.live <= FEW_RECORDS;
        let victim =
            least_live(ready.into_iter().filter(|it| it.live > 0).filter(is_due).collect());
        let blocked = least_live(blocked);
        self.maintenance.compaction = victim.map(|(_, number)| self.begin_compaction(number));
        // What no checkpoint covers cannot be freed. The next one comes with the log's growth,
        // unless there is no space to wait for it and nothing as good to be done meanwhile.
        let better = blocked.is_some_and(|blocked| victim.is_none_or(|victim| blocked < victim));
        if better && urgent {
            self.maintenance.checkpoints.want();
        }
    }

    /// The first segment within the last checkpoint interval of the log.
    fn first_young_segment(&self) -> u32 {
        let mut bytes = 0;
        let young = self.segments.values().rev().take_while(|segment| {
            bytes += segment.used();
            bytes <= self.options.checkpoint_min_bytes
        });
        young.last().map_or(u32::MAX, |segment| segment.header.number)
    }

    /// Gives a new segment a live bitmap, and takes away the oldest ones beyond the limit.
    pub(super) fn add_live_bitmap(&mut self, number: u32) {
        if let Some(segment) = self.segments.get_mut(&number) {
            segment.live_bitmap = Some(LiveBitmap::new(segment.header.bytes));
        }
        let mut bytes = 0;
        for segment in self.segments.values_mut().rev() {
            segment.live_bitmap.take_if(|bitmap| {
                bytes += bitmap.bytes();
                bytes > BITMAP_BYTES
            });
        }
    }

    /// Finds the live records by the segment's bitmap; without one in the index if they are few, and
    /// otherwise by reading all frames.
    fn begin_compaction(&self, victim: u32) -> Compaction {
        let has_bitmap = self.segments.get(&victim).is_some_and(|it| it.live_bitmap.is_some());
        if has_bitmap && !mutated!(self.options, Mutation::CopyDead) {
            return Compaction { by_bitmap: true, ..Compaction::of(victim) };
        }
        let is_walked = |segment: &&Segment| {
            segment.live <= FEW_RECORDS
                && segment.live_bytes <= segment.used() / 64
                && self.index.memory().is_some()
                && self.index.keys() <= (segment.used() / BYTES_PER_WALKED_KEY).min(MAX_WALKED_KEYS)
        };
        match self.segments.get(&victim).filter(is_walked) {
            Some(segment) => {
                Compaction { next: segment.end, unread: true, ..Compaction::of(victim) }
            }
            None => Compaction::of(victim),
        }
    }

    /// The segments that nothing in the index points to and that replay needs no more.
    pub(super) fn emptied(&self) -> impl Iterator<Item = &Segment> {
        let covered = self.maintenance.checkpoints.covered();
        let below_checkpoint = !mutated!(self.options, Mutation::FreeAboveCheckpoint);
        let closed = self.segments.range(..self.tail.segment).map(|(_, segment)| segment);
        closed.filter(move |segment| {
            segment.live == 0 && (segment.last <= covered || !below_checkpoint)
        })
    }

    /// A segment that nothing needs any more, to be made a spare: it is empty, durably.
    pub(super) fn free_task(&mut self) -> Option<Task> {
        if self.maintenance.checkpoints.unjournaled {
            return None;
        }
        let copies_first = !mutated!(self.options, Mutation::FreeBeforeCopies);
        let durable = self.tail.durable;
        // The log ends in a segment until the first frame of the next one is durable.
        let end = self.tail.durable_end.segment;
        let free = self
            .emptied()
            .find(|it| it.header.number < end && (it.left_at <= durable || !copies_first));
        let SegmentHeader { number, bytes, key, .. } = free?.header;
        let damaged = self.segments.remove(&number)?.incarnation.corrected.get();
        let keep = bytes == self.space.segment_bytes()
            && !damaged
            && self.keys.may_recycle(key, &self.options)
            && self.space.spares.len() < self.capacity().max_spares();
        let spare = keep.then(|| self.space.spare_name());
        Some(Task::Free { name: segment::name(number), spare })
    }
}

/// The part of a segment from `offset` on.
pub(super) fn extent(number: u32, segment: &Segment, offset: u32) -> Option<Extent> {
    Some(Extent {
        file: segment.file.clone()?,
        segment: number,
        incarnation: segment.incarnation.clone(),
        offset,
        end: segment.end,
    })
}
