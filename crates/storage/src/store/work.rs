//! Background tasks that run without access to the store.

use std::io;
use std::sync::Arc;

use kvorum_core::Lsn;

use crate::checkpoint;
use crate::checkpoint::Piece;
use crate::disk::{DirectoryLock, Disk};
use crate::encryption::{BlockFile, Blocks, Incarnation, IndexDisk, Keyring, ResealCursor};
use crate::index::{Journal, Prefetch, Remains, Search, SlotIndex, Tally};
use crate::inventory::{UNFINISHED, checkpoint_name};
use crate::log::frame::{self, Frame};
use crate::log::record::{Kind, Layout};
use crate::log::segment::{DATA, SegmentHeader};
use crate::store::keys;
use crate::store::live_read::{LiveRead, Records};
use crate::store::transaction::Transaction;

/// How much of a segment is read at once, unless a frame is longer.
const CHUNK: usize = 256 << 10;

/// A background task. It may run on any thread; a driver with blocking disk I/O should offload it.
#[must_use = "the store waits for this work before it hands out more"]
pub struct Work {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) task: Task,
    /// A step of an urgent compaction, which runs after the task.
    pub(super) compaction: Option<Task>,
    pub(super) keyring: Arc<Keyring>,
    /// Nobody else opens the directory while this work may still write to it.
    pub(super) lock: Arc<DirectoryLock>,
}

/// The result of a [`Work`]; pass it to [`Store::work_done`](super::Store::work_done).
#[must_use = "pass the result to Store::work_done"]
pub struct WorkDone(pub(super) Vec<Outcome>);

/// The kind and parameters of a task.
pub(super) enum Task {
    /// Create and sync a zero-filled spare segment.
    Spare { name: String, bytes: u64 },
    /// Rename a segment that is free to a spare, or delete it.
    Free { name: String, spare: Option<String> },
    /// Write a part of a checkpoint, the first one into a new file.
    CheckpointPart(CheckpointPart),
    /// Write the last part of a checkpoint, make it valid, and delete the one before.
    CheckpointEnd(CheckpointEnd),
    /// Write what has changed into the table of the engine.
    Transaction(Transaction),
    /// Free memory.
    Forget(Box<dyn Send>),
    /// Count the slots that were cleared up to an LSN, and begin to free them.
    Reclaim(Vec<SlotIndex>, Lsn),
    /// Look for the keys whose records lie in a segment.
    Search(Search),
    /// Read leaves of the table, so that they are cached.
    Prefetch(Vec<Prefetch>),
    /// Verify a checkpoint.
    CheckpointRead { number: u64 },
    /// Verify the journal of a table.
    JournalRead,
    /// Read frames.
    Read(Purpose, Extent),
    /// Read live records for compaction.
    ReadLive(LiveRead),
    /// Replace the keyring.
    Keyring { bytes: Vec<u8> },
    /// Rewrite a part of an on-disk index with the active key.
    Reseal(IndexDisk, ResealCursor),
}

/// A part of a checkpoint.
pub(super) struct CheckpointPart {
    /// The header of the file, with its first part.
    pub(super) header: Option<Vec<u8>>,
    pub(super) pieces: Vec<Piece>,
    pub(super) incarnation: Incarnation,
    pub(super) remove_first: Option<u64>,
}

/// The last part of a checkpoint.
pub(super) struct CheckpointEnd {
    pub(super) bytes: Vec<u8>,
    pub(super) offset: u64,
    pub(super) number: u64,
    pub(super) incarnation: Incarnation,
    /// The checkpoint before.
    pub(super) old: Option<u64>,
    /// Leaves out that it is read back from the device.
    pub(super) keep_cache: bool,
}

/// The result of a task.
pub(super) enum Outcome {
    Spare(io::Result<String>),
    Free(io::Result<Option<String>>),
    CheckpointPart(io::Result<()>),
    CheckpointEnd(io::Result<()>),
    /// How many bytes the table takes.
    Transaction(io::Result<u64>),
    Forgotten,
    Prefetched,
    Reclaimed(Tally, Lsn, Vec<Remains>),
    Searched(io::Result<Search>),
    /// Whether it verified.
    CheckpointRead(io::Result<bool>),
    Read(Purpose, u32, io::Result<Chunk>),
    ReadLive(u32, io::Result<Records>),
    Keyring(io::Result<()>),
    Resealed(io::Result<Option<ResealCursor>>),
}

impl Outcome {
    /// The name of its job, for the log.
    pub(super) const fn job(&self) -> &'static str {
        match self {
            Outcome::Spare(_) => "allocating a segment",
            Outcome::Free(_) => "freeing a segment",
            Outcome::CheckpointPart(_) | Outcome::CheckpointEnd(_) => "writing a checkpoint",
            Outcome::CheckpointRead(_) => "verifying a checkpoint",
            Outcome::Transaction(_)
            | Outcome::Forgotten
            | Outcome::Prefetched
            | Outcome::Reclaimed(..) => "updating the index",
            Outcome::Searched(_)
            | Outcome::ReadLive(..)
            | Outcome::Read(Purpose::Compaction, ..) => "compaction",
            Outcome::Read(Purpose::Scrub, ..) => "scrubbing",
            Outcome::Keyring(_) => "writing the keyring",
            Outcome::Resealed(_) => "rotating the key of the index",
        }
    }

    pub(super) fn error(&self) -> Option<io::ErrorKind> {
        match self {
            Outcome::Spare(Err(error))
            | Outcome::Free(Err(error))
            | Outcome::CheckpointPart(Err(error))
            | Outcome::CheckpointEnd(Err(error))
            | Outcome::CheckpointRead(Err(error))
            | Outcome::Transaction(Err(error))
            | Outcome::Searched(Err(error))
            | Outcome::Read(_, _, Err(error))
            | Outcome::ReadLive(_, Err(error))
            | Outcome::Resealed(Err(error))
            | Outcome::Keyring(Err(error)) => Some(error.kind()),
            _ => None,
        }
    }
}

/// The purpose of a segment read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Compaction,
    Scrub,
}

/// A part of a segment that is to be read, from a frame on.
pub(super) struct Extent {
    pub(super) file: BlockFile,
    pub(super) segment: u32,
    pub(super) incarnation: Incarnation,
    pub(super) offset: u32,
    /// The end of the segment's frames.
    pub(super) end: u32,
}

/// Frames that were read.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    /// Offset of the bytes in the segment.
    pub(super) offset: u32,
    pub(super) bytes: Vec<u8>,
    /// Where in the bytes verified records begin.
    pub(super) records: Vec<u32>,
    /// Where records begin whose header verifies but whose value is damaged or lost.
    pub(super) corrupt: Vec<u32>,
    /// Some records have no hashes.
    pub(super) legacy: bool,
    /// Parts of the segment without an intact frame.
    pub(super) holes: Vec<(u32, u32)>,
    /// Where to go on.
    pub(super) next: u32,
}

impl Work {
    /// Does the work.
    pub fn run(self) -> WorkDone {
        let run = |task: Task| task.run(&*self.disk, &self.keyring);
        let outcomes = std::iter::once(self.task).chain(self.compaction).map(run).collect();
        drop(self.lock);
        WorkDone(outcomes)
    }
}

impl Task {
    fn run(self, disk: &dyn Disk, keyring: &Keyring) -> Outcome {
        match self {
            Task::Spare { name, bytes } => Outcome::Spare(create_spare(disk, name, bytes)),
            Task::Free { name, spare } => Outcome::Free(free(disk, &name, spare)),
            Task::CheckpointPart(part) => Outcome::CheckpointPart(part.write(disk)),
            Task::CheckpointEnd(end) => Outcome::CheckpointEnd(end.write(disk, keyring)),
            Task::Transaction(transaction) => Outcome::Transaction(transaction.write(disk)),
            Task::Forget(memory) => {
                drop(memory);
                Outcome::Forgotten
            }
            Task::Reclaim(slots, lsn) => {
                Outcome::Reclaimed(Tally::of(&slots), lsn, Remains::of(slots))
            }
            Task::Search(mut search) => Outcome::Searched(search.run().map(|()| search)),
            Task::Prefetch(ranges) => {
                ranges.iter().for_each(|range| drop(range.run()));
                Outcome::Prefetched
            }
            Task::CheckpointRead { number } => Outcome::CheckpointRead(
                disk.open(&checkpoint_name(number))
                    .and_then(|file| checkpoint::verify(file, number, keyring)),
            ),
            Task::JournalRead => Outcome::CheckpointRead(Journal::scrub(disk)),
            Task::Read(purpose, extent) => Outcome::Read(purpose, extent.segment, extent.read()),
            Task::ReadLive(read) => Outcome::ReadLive(read.extent.segment, read.run()),
            Task::Keyring { bytes } => Outcome::Keyring(keys::write(disk, &bytes)),
            Task::Reseal(index, from) => Outcome::Resealed(index.reseal(&from)),
        }
    }
}

/// A file that nobody counts would take space until the next start, so a failed one is removed.
fn create_spare(disk: &dyn Disk, name: String, bytes: u64) -> io::Result<String> {
    let file = disk.create(&name, bytes)?;
    if let Err(error) = file.sync().and_then(|()| disk.sync_dir()) {
        // If not even that works the next start finds it.
        let _ = disk.remove(&name);
        return Err(error);
    }
    Ok(name)
}

/// The new name is durable before the file is used under yet another one.
fn free(disk: &dyn Disk, name: &str, spare: Option<String>) -> io::Result<Option<String>> {
    let spare = spare.filter(|_| disk.is_recyclable(name));
    match &spare {
        Some(spare) => disk.rename(name, spare)?,
        None => disk.remove(name)?,
    }
    disk.sync_dir()?;
    Ok(spare)
}

impl CheckpointPart {
    fn write(self, disk: &dyn Disk) -> io::Result<()> {
        if let Some(number) = self.remove_first {
            disk.remove(&checkpoint_name(number))?;
            disk.sync_dir()?;
        }
        let begins = self.header.is_some();
        let file = if begins { disk.create(UNFINISHED, 0)? } else { disk.open(UNFINISHED)? };
        let file = self.incarnation.of(file)?;
        let written =
            self.header.map_or(Ok(()), |header| file.begin(&header, &[])).and_then(|()| {
                let mut pieces = self.pieces.iter().filter(|piece| !piece.bytes.is_empty());
                pieces.try_for_each(|piece| file.write_at(&piece.bytes, piece.offset))
            });
        if written.is_err() {
            // The next attempt begins again, and until then the log may need the space.
            let _ = disk.remove(UNFINISHED);
        }
        written
    }
}

impl CheckpointEnd {
    fn write(self, disk: &dyn Disk, keyring: &Keyring) -> io::Result<()> {
        let number = self.number;
        let valid = self.make_valid(disk, keyring);
        if valid.is_err() {
            // Under either name it takes space that the next attempt, or the log, may need.
            let _ = disk.remove(UNFINISHED).or_else(|_| disk.remove(&checkpoint_name(number)));
        }
        valid
    }

    /// A checkpoint is valid when it has its name; it gets it when it was read back from the
    /// device.
    fn make_valid(self, disk: &dyn Disk, keyring: &Keyring) -> io::Result<()> {
        let file = disk.open(UNFINISHED)?;
        self.incarnation.of(Arc::clone(&file))?.write_at(&self.bytes, self.offset)?;
        checkpoint::append_parity(&*file, self.number)?;
        file.sync()?;
        if !self.keep_cache {
            file.drop_cache();
        }
        if !checkpoint::verify(file, self.number, keyring)? {
            return Err(io::ErrorKind::InvalidData.into());
        }
        disk.rename(UNFINISHED, &checkpoint_name(self.number))?;
        disk.sync_dir()?;
        // The new one is valid whatever becomes of the old one, which the next start deletes
        // anyway.
        if let Some(old) = self.old {
            let _ = disk.remove(&checkpoint_name(old)).and_then(|()| disk.sync_dir());
        }
        Ok(())
    }
}

impl Extent {
    fn read(&self) -> io::Result<Chunk> {
        let from = self.offset as usize;
        let most = CHUNK / self.incarnation.block() * self.incarnation.block();
        // Only the first frame may be longer than a chunk; a later one is left for the next.
        let blocks =
            frame::read_from(&self.file, &self.incarnation, from..self.end as usize, most)?;
        if from == DATA {
            self.incarnation.corrected.note(!SegmentHeader::is_intact(self.file.raw())?);
        }
        Ok(self.split(blocks))
    }

    fn split(&self, mut blocks: Blocks) -> Chunk {
        let start = blocks.from;
        let end = blocks.end();
        let mut at = start;
        let mut chunk = Chunk::default();
        let mut expected = start;
        while at < end {
            let read = if at == expected { Frame::expected_at } else { Frame::at };
            if let Some(frame) = read(&mut blocks, at, &self.incarnation) {
                self.incarnation.corrected.note(frame.needs_rewrite());
                chunk.add(&frame, &blocks);
                at = frame.end;
                expected = at;
                continue;
            }
            let cut = match frame::length(&mut blocks, at, &self.incarnation) {
                Some(len) => {
                    expected = at + len;
                    expected > end && expected <= self.end as usize
                }
                // The parity that restores its header may lie beyond this chunk.
                None => self.incarnation.parity && at == expected && at > start,
            };
            if cut {
                break;
            }
            let behind = at + self.incarnation.block();
            chunk.holes.push((offset_u32(at), offset_u32(behind)));
            at = behind;
        }
        let next = offset_u32(at).min(self.end);
        Chunk { offset: self.offset, bytes: blocks.bytes, next, ..chunk }
    }
}

impl Chunk {
    fn add(&mut self, frame: &Frame, blocks: &Blocks) {
        for item in frame.items(blocks) {
            let offset = offset_u32(item.offset - blocks.from);
            let record = item.record;
            if !item.damaged {
                self.records.push(offset);
            }
            if frame.is_corrupt(&item) || record.kind == Kind::Lost || record.value_type.is_lost() {
                self.corrupt.push(offset);
            }
            self.legacy |= record.layout == Layout::Legacy;
        }
        if !frame.is_intact() {
            self.holes.push((offset_u32(frame.offset), offset_u32(frame.end)));
        }
    }
}

fn offset_u32(offset: usize) -> u32 {
    u32::try_from(offset).unwrap_or(u32::MAX)
}
