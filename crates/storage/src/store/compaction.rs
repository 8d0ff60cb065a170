//! Compaction: relocates live records out of mostly dead segments so that these can be freed.
//!
//! Relocated records are ordinary log records marked as moved. A segment is freed when the index no
//! longer points into it, the records that replaced its last ones are durable, and the newest
//! checkpoint covers it, so replay does not need it.

mod relocate;
mod victim;

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use kvorum_core::{KeyspaceId, PREFETCHED, Slot, mutated};

use self::relocate::Progress;
use self::victim::Choice;
use super::Store;
use super::checkpoint::Checkpoints;
use super::contents::Contents;
use super::live_read::{BATCH_RECORDS, LiveRead, Records};
use super::space::{Space, Tier};
use super::work::{Extent, Purpose, Task};
use crate::index::{Address, Entry, Index, Search, Table};
use crate::log::record::Layout;
use crate::log::segment::{self, Segment};
use crate::options::{Mutation, Options};

/// A turn copies no further staged records after so many bytes of them. Each is assembled from its
/// members, which takes several milliseconds per MiB, and a chunk may name thousands.
const MAX_ASSEMBLED_BYTES: usize = 512 << 10;

/// Empties one segment after another, at the pace at which the log grows.
#[derive(Default)]
pub(super) struct Compactor {
    current: Option<Compaction>,
    /// How many bytes of copies the log's growth has bought since the last ones.
    owed: usize,
}

/// A segment that is being emptied.
struct Compaction {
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
    /// Bytes of staged records copied in this turn.
    assembled: usize,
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
            assembled: 0,
        }
    }

    fn copy_next(&mut self, store: &mut Store) -> Option<Progress> {
        if let Some((chunk, at)) = &mut self.chunk {
            let Some((record, offset)) = chunk.get(*at) else {
                self.chunk = None;
                return None;
            };
            if *at % PREFETCHED == 0 {
                store.prefetch_records(chunk, *at);
            }
            let progress = store.copy_record(&record, Address { segment: self.victim, offset });
            *at += usize::from(progress != Progress::NoRoom);
            if let (Progress::Copied(bytes), Layout::Staged) = (progress, record.layout) {
                self.assembled += bytes;
            }
            return Some(progress);
        }
        let leftovers = self.leftovers.as_mut()?;
        let (keyspace, slot, key) = leftovers.pop()?;
        let is_unreadable = |entry: Entry| store.values().read(&entry, &key).is_none();
        if self.unread && store.index.get(keyspace, slot, &key).is_some_and(is_unreadable) {
            // Only its frame tells whether the record is lost: it may be salvaged, or intact.
            *self = Compaction { copied: self.copied, ..Compaction::of(self.victim) };
            return None;
        }
        let progress = store.copy_leftover(self.victim, keyspace, slot, &key);
        if progress == Progress::NoRoom {
            leftovers.push((keyspace, slot, key));
        }
        Some(progress)
    }
}

impl Compactor {
    /// Counts bytes that were added to the log, which buy twice as many copies.
    pub(super) fn add_logged(&mut self, bytes: u64) {
        self.owed += usize::try_from(bytes).unwrap_or(0) * 2;
    }

    pub(super) const fn is_active(&self) -> bool {
        self.current.is_some()
    }

    /// Bytes of copies that take room until the segment is free.
    pub(super) fn copied(&self) -> u64 {
        self.current.as_ref().map_or(0, |compaction| compaction.copied as u64)
    }

    /// Gives up the segment, which is begun again later.
    pub(super) fn abandon(&mut self) {
        self.current = None;
    }

    /// Begins with another segment if enough is dead, space is short, or its key is to go.
    pub(super) fn choose(
        &mut self,
        contents: Contents<'_>,
        space: &Space,
        checkpoints: &mut Checkpoints,
    ) {
        let mut choice = Choice { contents, space, checkpoints };
        let rewrite = choice.rewrite();
        if self.current.is_none() {
            self.current = rewrite.or_else(|| choice.mostly_dead()).or_else(|| choice.retired());
        }
    }

    /// Appends copies to the open frame, as many as one turn may take.
    pub(super) fn copy(&mut self, store: &mut Store) {
        let owed = std::mem::take(&mut self.owed);
        let Some(compaction) = &mut self.current else { return };
        // The records of the turns need room in the frame as well, however many turns fill it.
        let copied = store.tail.open.as_ref().map_or(0, |open| open.copied);
        let most = (store.options.frame_bytes() / 4).saturating_sub(copied);
        // When nothing gets through, nobody has to wait for the copies; and the fewer frames they
        // are in, the less of what is won goes into padding.
        let urgent = !store.capacity().has_room(Tier::Tombstone);
        let owed = if urgent { most } else { owed };
        let mut budget = (store.options.compaction_turn_bytes as usize + owed).min(most);
        compaction.assembled = 0;
        while budget > 0
            && (urgent || compaction.assembled < MAX_ASSEMBLED_BYTES)
            && store.capacity().has_room(Tier::Copy)
        {
            match compaction.copy_next(store) {
                Some(Progress::Copied(bytes)) => {
                    compaction.copied += bytes;
                    if let Some(open) = &mut store.tail.open {
                        open.copied += bytes;
                    }
                    budget = budget.saturating_sub(bytes);
                }
                Some(Progress::Skipped) => {}
                Some(Progress::NoRoom) | None => break,
            }
        }
    }

    /// The next read of the segment that is being emptied.
    pub(super) fn next_task(
        &mut self,
        segments: &mut BTreeMap<u32, Segment>,
        index: &Index,
        options: &Options,
        checkpoints: &mut Checkpoints,
    ) -> Option<Task> {
        let mut compaction = self.current.take()?;
        // One chunk at a time: the last one has not been relocated yet.
        if compaction.chunk.is_some() {
            self.current = Some(compaction);
            return None;
        }
        let segment = segments.get_mut(&compaction.victim)?;
        if compaction.by_bitmap {
            let granules =
                segment.live_bitmap.iter().flat_map(|it| it.granules_from(compaction.next));
            let granules: Vec<_> = granules.take(BATCH_RECORDS).collect();
            if segment.live == 0 {
                return None;
            }
            if !granules.is_empty() {
                let extent = extent(compaction.victim, segment, compaction.next)?;
                self.current = Some(compaction);
                return Some(Task::ReadLive(LiveRead { extent, granules }));
            }
            // A record did not verify, and its frame may repair it.
            segment.live_bitmap = None;
            compaction =
                Compaction { copied: compaction.copied, ..Compaction::of(compaction.victim) };
        }

        if compaction.next < segment.end {
            let extent = extent(compaction.victim, segment, compaction.next)?;
            self.current = Some(compaction);
            return Some(Task::Read(Purpose::Compaction, extent));
        }
        // Nothing is left to read. Records that are still live were in unreadable frames, or the
        // segment was not read at all, so only the index can name their keys.
        match &compaction.leftovers {
            None if segment.live > 0 && !mutated!(options, Mutation::DropCorrupt) => {
                let begin = |table: &Table| table.search(compaction.victim);
                let search = compaction.search.take().or_else(|| index.table().map(begin));
                if search.is_none() {
                    compaction.leftovers = Some(keys_in(index, compaction.victim, 0, u32::MAX));
                }
                self.current = Some(compaction);
                return search.map(Task::Search);
            }
            Some(keys) if !keys.is_empty() => self.current = Some(compaction),
            _ => {
                if segment.live > 0 && index.table().is_some() {
                    // A search sees recently applied batches only after the next transaction.
                    checkpoints.want();
                }
                if mutated!(options, Mutation::DropCorrupt) {
                    segment.live = 0;
                }
            }
        }
        None
    }

    /// Takes what was read for compaction.
    pub(super) fn take_chunk(&mut self, segment: u32, chunk: Records) {
        let compaction = self.current.as_mut();
        if let Some(compaction) = compaction.filter(|compaction| compaction.victim == segment) {
            compaction.next = chunk.next;
            compaction.chunk = Some((chunk, 0));
        }
    }

    /// Takes what a search in the table has found so far, and tells whether it failed. What cannot
    /// be read there must not pass for nothing.
    pub(super) fn take_search(&mut self, searched: io::Result<Search>, index: &Index) -> bool {
        match (searched, &mut self.current) {
            (Ok(search), Some(compaction)) => {
                match search.finish() {
                    Ok(found) => compaction.leftovers = Some(found),
                    Err(search) => compaction.search = Some(search),
                }
                false
            }
            (Ok(_), None) => false,
            (Err(error), _) => {
                if let Some(table) = index.table() {
                    table.fail(error);
                }
                true
            }
        }
    }
}

/// The keys whose records lie in a part of a segment; of an index in memory.
pub(super) fn keys_in(
    index: &Index,
    segment: u32,
    from: u32,
    to: u32,
) -> Vec<(KeyspaceId, Slot, Bytes)> {
    let mut keys = Vec::new();
    let Some(index) = index.memory() else { return keys };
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
