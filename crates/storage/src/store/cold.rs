//! Cold reads: values that a request has missed are read into the page cache in the background.
//!
//! A job returns no bytes. The request starts again and finds them cached, so values are verified in
//! one place, and it does not matter if their record has moved or their segment is freed meanwhile.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::ops::Range;

use kvorum_core::ColdRead;

use super::Store;
use crate::encryption::BlockFile;
use crate::log::BLOCK;

/// The misses that one request collects. Each costs a system call in the turn.
const MAX_MISSES: usize = 1024;
/// With this many jobs unfinished, misses wait for the disk, which slows down whoever causes them.
const MAX_JOBS: usize = 1 << 16;
/// The most blocks of one job.
const JOB_BLOCKS: u64 = 64;

/// The misses of the current request, and the jobs for those of earlier ones.
#[derive(Debug, Default)]
pub(super) struct ColdReads {
    pub(super) misses: Misses,
    queue: VecDeque<ReadJob>,
    /// The number of unfinished jobs of each cold read.
    unfinished: BTreeMap<ColdRead, usize>,
    /// Their sum.
    jobs: usize,
    last: u64,
}

/// The blocks that a request has missed.
#[derive(Debug, Default)]
pub(super) struct Misses {
    is_deferring: bool,
    /// Segment numbers, and block numbers in their files.
    blocks: BTreeSet<(u32, u64)>,
    count: usize,
}

/// A read of adjacent blocks. It may run on any thread, beside others.
#[must_use = "a request waits until the job has run"]
pub struct ReadJob {
    read: ColdRead,
    /// `None` if the segment has no file, which the request will find out by itself.
    file: Option<BlockFile>,
    blocks: Range<u64>,
}

/// The end of a [`ReadJob`], for [`Store::read_done`].
#[derive(Debug)]
pub struct ReadDone(ColdRead);

impl ReadJob {
    /// Reads the blocks. Errors are left to the request, which in the end reads them itself.
    #[must_use]
    pub fn run(self) -> ReadDone {
        if let Some(file) = &self.file {
            let mut buffer = vec![0; self.blocks.clone().count() * BLOCK];
            let _ = file.raw().read_at(&mut buffer, self.blocks.start * BLOCK as u64);
        }
        ReadDone(self.read)
    }
}

impl fmt::Debug for ReadJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadJob").field("blocks", &self.blocks).finish_non_exhaustive()
    }
}

impl Misses {
    pub(super) const fn is_deferring(&self) -> bool {
        self.is_deferring
    }

    pub(super) fn any(&self) -> bool {
        !self.blocks.is_empty()
    }

    /// Whether it is not worth asking the page cache for these blocks.
    pub(super) fn is_certain(&self, segment: u32, blocks: &Range<u64>) -> bool {
        self.count >= MAX_MISSES || blocks.clone().all(|at| self.blocks.contains(&(segment, at)))
    }

    pub(super) fn add(&mut self, segment: u32, blocks: Range<u64>) {
        self.count += 1;
        self.blocks.extend(blocks.map(|block| (segment, block)));
    }
}

impl ColdReads {
    pub(super) const fn defer(&mut self) {
        self.misses.is_deferring = self.jobs < MAX_JOBS;
    }
}

impl Store {
    /// See [`kvorum_core::Store::read_misses`].
    pub(super) fn queue_misses(&mut self) -> Option<ColdRead> {
        let cold = &mut self.cold;
        cold.misses.is_deferring = false;
        if !cold.misses.any() {
            return None;
        }
        cold.last += 1;
        let read = ColdRead(cold.last);
        let mut runs: Vec<(u32, Range<u64>)> = Vec::new();
        for (segment, block) in std::mem::take(&mut cold.misses).blocks {
            match runs.last_mut() {
                Some((last, run))
                    if *last == segment && run.end == block && block - run.start < JOB_BLOCKS =>
                {
                    run.end += 1;
                }
                _ => runs.push((segment, block..block + 1)),
            }
        }
        cold.jobs += runs.len();
        cold.unfinished.insert(read, runs.len());
        for (segment, blocks) in runs {
            let file = self.segments.get(&segment).and_then(|segment| segment.file.clone());
            cold.queue.push_back(ReadJob { read, file, blocks });
        }
        Some(read)
    }

    /// The oldest read that has not been started.
    pub fn next_read(&mut self) -> Option<ReadJob> {
        self.cold.queue.pop_front()
    }

    /// Takes the end of a job. Returns its cold read if that is complete now.
    pub fn read_done(&mut self, ReadDone(read): ReadDone) -> Option<ColdRead> {
        let unfinished = self.cold.unfinished.get_mut(&read)?;
        *unfinished -= 1;
        self.cold.jobs -= 1;
        if *unfinished > 0 {
            return None;
        }
        self.cold.unfinished.remove(&read);
        Some(read)
    }
}
