//! Writing checkpoints, block by block between turns.
//!
//! Each block is an exact copy of its slots at the LSN of the moment it was made; replay adds what
//! came later, block by block. So nothing is pinned. A large slot is a block of its own, which is
//! copied and written in pieces. The checkpoint becomes valid when the log is durable up to the newest of those LSNs.

use std::collections::BTreeMap;

use kvorum_core::{Hlc, KeyspaceId, Lsn, Mono, Slot, mutated};

use super::Seed;
use super::maintain::RETRY;
use super::turn::Tail;
use super::work::{CheckpointEnd, CheckpointPart, Task};
use crate::checkpoint::{
    Base, BlockBuilder, BlockWriter, ENTRY, FileHeader, Footer, SegmentEnd, len_with_parity,
};
use crate::encryption::{Incarnation, KeyId, Keyring};
use crate::index::{Index, PIECE_KEY_BYTES, SlotId};
use crate::log::segment::Segment;
use crate::options::{Mutation, Options};

/// What the seed is used for besides: the epochs of checkpoints.
const EPOCH: u64 = 1 << 48;

/// An idle store writes a checkpoint after logging this many times its size.
const LOG_PER_EARLY_CHECKPOINT: u64 = 4;
/// But not after less than this.
const MIN_LOG_BYTES: u64 = 32 << 10;
/// A slot with more keys, or with long ones, is copied in pieces of at most this many.
const PIECE_KEYS: usize = 8192;

/// The newest checkpoint, and the one being written.
#[derive(Default)]
pub(super) struct Checkpoints {
    newest: Option<Newest>,
    run: Option<Run>,
    /// One is to be written soon, however little was logged.
    wanted: bool,
    /// This start found the table ahead of its journal, which needs the log in between to restore it.
    /// No segment is freed until a transaction has renewed the journal, or has failed.
    unjournaled: bool,
    /// Bytes of log since the newest one was begun.
    logged: u64,
    /// The number of the next one.
    next: u64,
    /// After a failure: not before this time.
    not_before: Mono,
    /// Whether the cluster's feature level allows the newest format.
    pub(super) new_formats: bool,
}

#[derive(Clone, Copy, Debug)]
struct Newest {
    number: u64,
    bytes: u64,
    /// The LSN up to which all of it reaches.
    covered: Lsn,
    /// The data key that it is encrypted with, if it is.
    key: KeyId,
}

/// A checkpoint that is being written.
struct Run {
    header: FileHeader,
    incarnation: Incarnation,
    /// The first unit of the next block; nothing when all are written.
    next: Option<SlotId>,
    /// The block of the large slot that is being copied.
    unfinished: Option<BlockWriter>,
    /// The end of what has been handed out for writing.
    offset: u64,
    blocks: u32,
    /// The LSNs of the first and of the last block.
    min: Lsn,
    max: Lsn,
}

impl Checkpoints {
    /// Where a start left off. `numbers` are those of all files there were.
    pub(super) fn after(base: &Base, used: Option<u64>, numbers: &[u64]) -> Checkpoints {
        let Base { bytes, key, .. } = *base;
        // A table has no number.
        let used = used.or(base.index.table().and(base.store_id).map(|_| 0));
        let newest = used.map(|number| Newest { number, bytes, covered: base.min(), key });
        let next = numbers.iter().max().map_or(1, |number| number + 1);
        Checkpoints {
            newest,
            next,
            wanted: base.corrected || base.unjournaled,
            unjournaled: base.unjournaled,
            ..Checkpoints::default()
        }
    }

    /// The LSN that the newest one reaches everywhere.
    pub(super) fn covered(&self) -> Lsn {
        self.newest.map_or(Lsn(0), |newest| newest.covered)
    }

    /// Asks for one soon.
    pub(super) fn want(&mut self) {
        self.wanted |= self.run.is_none();
    }

    /// The number of the newest one.
    pub(super) fn newest(&self) -> Option<u64> {
        self.newest.map(|newest| newest.number)
    }

    /// The data keys of the newest one and of the one being written. A table changes its key in place.
    pub(super) fn keys(&self) -> impl Iterator<Item = KeyId> {
        let newest = self.newest.filter(|newest| newest.number > 0).map(|newest| newest.key);
        newest.into_iter().chain(self.run.as_ref().map(|run| run.header.key))
    }

    /// Bytes of all files.
    pub(super) fn bytes(&self) -> u64 {
        self.newest.map_or(0, |newest| newest.bytes) + self.run.as_ref().map_or(0, |run| run.offset)
    }

    /// Whether one is due after `least` bytes of log: then it has begun.
    pub(super) fn begin(&mut self, least: u64, now: Mono) -> bool {
        let due = (self.logged > least || self.wanted) && self.may_begin(now);
        if due {
            (self.wanted, self.logged) = (false, 0);
        }
        due
    }

    /// Whether no failure is too recent.
    pub(super) fn may_begin(&self, now: Mono) -> bool {
        now >= self.not_before
    }

    /// A transaction of the engine has taken the place of the newest checkpoint.
    pub(super) fn committed(&mut self, covered: Lsn, bytes: u64) {
        self.newest = Some(Newest { number: 0, bytes, covered, key: KeyId::NONE });
    }

    /// Something has failed: no attempt before a pause is over.
    pub(super) fn postpone(&mut self, now: Mono) {
        self.not_before = now + RETRY;
    }

    /// A part is written, or the run is over.
    pub(super) fn part_done(&mut self, written: bool, now: Mono) {
        if !written {
            self.failed(now);
        }
    }

    /// The new one is valid, or the old one remains.
    pub(super) fn end_done(&mut self, valid: bool, now: Mono) {
        match self.run.take() {
            Some(run) if valid => {
                let Run { header: FileHeader { number, key, .. }, offset, min, .. } = run;
                self.newest = Some(Newest { number, bytes: offset, covered: min, key });
            }
            _ => self.failed(now),
        }
    }

    fn failed(&mut self, now: Mono) {
        self.run = None;
        self.wanted = true;
        self.postpone(now);
    }

    /// Counts bytes that were added to the log.
    pub(super) const fn add_logged(&mut self, bytes: u64) {
        self.logged += bytes;
    }

    /// Whether no segment may be freed, because the table is ahead of its journal.
    pub(super) const fn awaits_journal(&self) -> bool {
        self.unjournaled
    }

    pub(super) const fn end_wait_for_journal(&mut self) {
        self.unjournaled = false;
    }

    /// Asks for one if that costs little beside the log that it covers.
    pub(super) fn want_if_cheap(&mut self, index: &Index) {
        let size = index.keys() * ENTRY as u64 + index.key_bytes();
        if self.logged > (size * LOG_PER_EARLY_CHECKPOINT).max(MIN_LOG_BYTES) {
            self.want();
        }
    }

    /// The next step of the one in flight, or the first of a new one that is due. If it `yields`, a new one
    /// begins only when it is wanted.
    pub(super) fn next_task(
        &mut self,
        mut source: Source<'_>,
        yields: bool,
        now: Mono,
    ) -> Option<Task> {
        // It is written as a whole: not before as much has changed as that is.
        let last = self.newest.map_or(0, |newest| newest.bytes);
        let least = if yields { u64::MAX } else { source.options.checkpoint_min_bytes.max(last) };
        // One that has failed may have left a copy behind.
        if let Some(index) = source.index.memory_mut().filter(|_| self.run.is_none()) {
            index.end_copy();
        }
        if self.run.is_none() && self.begin(least, now) {
            self.run = Some(source.new_run(self.next, self.new_formats));
            self.next += 1;
        }
        let previous = self.newest();
        let run = self.run.as_mut()?;
        match run.unfinished.take().or_else(|| run.next.map(|first| source.begin_block(run, first)))
        {
            Some(block) => Some(source.continue_block(run, block, previous)),
            None => source.end(run, previous),
        }
    }
}

/// What a checkpoint is made of.
pub(super) struct Source<'a> {
    pub(super) index: &'a mut Index,
    pub(super) options: &'a Options,
    pub(super) segments: &'a BTreeMap<u32, Segment>,
    pub(super) tail: &'a Tail,
    pub(super) keyring: &'a Keyring,
    pub(super) seed: Seed,
    pub(super) store_id: u128,
    pub(super) start: u32,
    pub(super) highest: Hlc,
}

impl Source<'_> {
    /// Takes the small slots from `first` on that fit into a block, or begins to copy a large one.
    fn begin_block(&mut self, run: &mut Run, first: SlotId) -> BlockWriter {
        let mut block = BlockBuilder::new();
        let mut large = None;
        let slots = self.index.memory().into_iter().flat_map(|index| index.slots(first));
        run.next =
            slots.filter(|(_, _, keys)| !keys.is_empty()).find_map(|(keyspace, slot, keys)| {
                let is_large = keys.len() > PIECE_KEYS || keys.key_bytes() > PIECE_KEY_BYTES;
                if large.is_some() || block.is_full() || is_large && !block.is_empty() {
                    return Some((keyspace, slot));
                }
                if is_large {
                    block.announce((keyspace, slot), keys);
                    large = Some((keyspace, slot));
                } else {
                    block.add((keyspace, slot), keys);
                }
                None
            });
        if let Some((index, id)) = self.index.memory_mut().zip(large) {
            index.begin_copy(id);
        }
        let lsn = self.tail.last();
        let mut offset = run.offset;
        if run.blocks == 0 {
            run.min = lsn;
            offset = run.header.encode().len() as u64;
        }
        run.max = lsn;
        run.blocks += 1;
        block.begin(first, lsn, offset, &run.incarnation)
    }

    /// Copies a piece of the block's large slot, if it has one, and has what is complete written.
    fn continue_block(
        &mut self,
        run: &mut Run,
        mut block: BlockWriter,
        previous: Option<u64>,
    ) -> Task {
        let is_complete = self.index.memory_mut().is_none_or(|index| {
            index.copy_piece(PIECE_KEYS, |key, entry| block.add_key(key, entry))
        });
        let pieces = if is_complete {
            block.finish(&run.incarnation)
        } else {
            vec![run.unfinished.insert(block).take_piece(&run.incarnation)]
        };
        let header = (run.offset == 0).then(|| run.header.encode());
        let ends = pieces.iter().map(|piece| piece.offset + piece.bytes.len() as u64);
        run.offset = ends.fold(run.offset, u64::max);
        let removes = mutated!(self.options, Mutation::DropCheckpointFirst) && header.is_some();
        let remove_first = previous.filter(|_| removes);
        let incarnation = run.incarnation.clone();
        Task::CheckpointPart(CheckpointPart { header, pieces, incarnation, remove_first })
    }

    /// The end of the checkpoint, as soon as the log is durable up to it: a checkpoint never
    /// knows what the log may still lose.
    fn end(&self, run: &mut Run, previous: Option<u64>) -> Option<Task> {
        if run.max > self.tail.durable && !mutated!(self.options, Mutation::CheckpointAheadOfLog) {
            return None;
        }
        let footer =
            Footer { blocks: run.blocks, highest: self.highest, segments: ends(self.segments) };
        let bytes = footer.encode(&run.incarnation);
        let offset = run.offset;
        run.offset = len_with_parity(offset + bytes.len() as u64);
        let removed_already = mutated!(self.options, Mutation::DropCheckpointFirst);
        let old = previous.filter(|_| !removed_already);
        let keep_cache = mutated!(self.options, Mutation::ReadBackCache);
        Some(Task::CheckpointEnd(CheckpointEnd {
            bytes,
            offset,
            number: run.header.number,
            incarnation: run.incarnation.clone(),
            old,
            keep_cache,
        }))
    }

    /// A new checkpoint, with nothing written yet.
    fn new_run(&self, number: u64, new_formats: bool) -> Run {
        let header = FileHeader {
            format: FileHeader::format_for(self.keyring.active(), new_formats),
            number,
            store_id: self.store_id,
            start: self.start,
            epoch: self.seed.derive(EPOCH + number),
            key: self.keyring.active(),
        };
        let incarnation = header.new_incarnation(self.keyring);
        let next = Some((KeyspaceId(0), Slot::default()));
        Run {
            header,
            incarnation,
            next,
            unfinished: None,
            offset: 0,
            blocks: 0,
            min: Lsn(0),
            max: Lsn(0),
        }
    }
}

/// The ends of the initialized segments.
pub(super) fn ends(segments: &BTreeMap<u32, Segment>) -> BTreeMap<u32, SegmentEnd> {
    let initialized = segments.iter().filter(|(_, segment)| segment.file.is_some());
    let end = |segment: &Segment| SegmentEnd { end: segment.end, last: segment.last };
    initialized.map(|(number, segment)| (*number, end(segment))).collect()
}
