//! Cold reads: values that a request has missed are read into the page cache in the background.
//!
//! A job returns no bytes. The request starts again and finds them cached, so values are verified in
//! one place, and it does not matter if their record has moved or their segment is freed meanwhile.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use kvorum_core::{ColdRead, Mono};

use super::Store;
use crate::encryption::BlockFile;
use crate::log::BLOCK;

/// The misses that one request collects. Each costs a system call in the turn.
const MAX_MISSES: usize = 1024;
/// With this many jobs queued, misses wait for the disk, which slows down whoever causes them.
const MAX_JOBS: usize = 1 << 16;
/// The most blocks of one job.
const JOB_BLOCKS: u64 = 64;
/// Blocks count as just read for at least this long, ...
const RECENT_TIME: Duration = Duration::from_millis(500);
/// ... unless this many follow them.
const RECENT_BLOCKS: usize = 1 << 15;

/// A segment number, and a block number in its file.
type Block = (u32, u64);

/// The misses of the current request, and the jobs for those of earlier ones.
#[derive(Debug, Default)]
pub(super) struct ColdReads {
    pub(super) misses: Misses,
    unfinished: BTreeMap<ColdRead, Unfinished>,
    /// The cold reads take turns, so that a single value does not wait for all jobs of a scan.
    turns: VecDeque<ColdRead>,
    /// The number of queued jobs.
    queued: usize,
    last: u64,
}

/// The jobs of one cold read.
#[derive(Debug)]
struct Unfinished {
    queued: VecDeque<ReadJob>,
    running: usize,
}

/// The blocks that a request has missed.
#[derive(Debug, Default)]
pub(super) struct Misses {
    is_deferring: bool,
    blocks: BTreeSet<Block>,
    count: usize,
    /// The blocks that jobs have just read, in the current period and in the one before.
    recent: [BTreeSet<Block>; 2],
    period_end: Mono,
}

/// A read of adjacent blocks. It may run on any thread, beside others.
#[must_use = "a request waits until the job has run"]
pub struct ReadJob {
    read: ColdRead,
    segment: u32,
    /// `None` if the segment has no file, which the request will find out by itself.
    file: Option<BlockFile>,
    blocks: Range<u64>,
}

/// The end of a [`ReadJob`], for [`Store::read_done`].
#[derive(Debug)]
pub struct ReadDone {
    read: ColdRead,
    segment: u32,
    blocks: Range<u64>,
}

impl ReadJob {
    /// Reads the blocks. Errors are left to the request, which in the end reads them itself.
    #[must_use]
    pub fn run(self) -> ReadDone {
        if let Some(file) = &self.file {
            let mut buffer = vec![0; self.blocks.clone().count() * BLOCK];
            let _ = file.raw().read_at(&mut buffer, self.blocks.start * BLOCK as u64);
        }
        ReadDone { read: self.read, segment: self.segment, blocks: self.blocks }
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

    /// Whether jobs have just read these blocks. If the page cache does not have them even so, another
    /// job would not help.
    pub(super) fn is_recent(&self, segment: u32, blocks: &Range<u64>) -> bool {
        blocks.clone().all(|at| self.recent.iter().any(|set| set.contains(&(segment, at))))
    }

    /// Forgets the blocks that were read a while ago.
    pub(super) fn age(&mut self, now: Mono) {
        let [current, previous] = &mut self.recent;
        if now >= self.period_end || current.len() > RECENT_BLOCKS {
            *previous = std::mem::take(current);
            self.period_end = now + RECENT_TIME;
        }
    }

    pub(super) fn add(&mut self, segment: u32, blocks: Range<u64>) {
        self.count += 1;
        self.blocks.extend(blocks.map(|block| (segment, block)));
    }
}

impl ColdReads {
    pub(super) const fn defer(&mut self) {
        self.misses.is_deferring = self.queued < MAX_JOBS;
    }

    pub(super) fn cancel(&mut self, read: ColdRead) {
        self.queued -= self.unfinished.remove(&read).map_or(0, |jobs| jobs.queued.len());
        // Cancelled reads leave the turns lazily, but a hung disk takes no turn.
        if self.turns.len() > 2 * self.unfinished.len() {
            self.turns.retain(|read| self.unfinished.contains_key(read));
        }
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
        cold.misses.count = 0;
        for (segment, block) in std::mem::take(&mut cold.misses.blocks) {
            match runs.last_mut() {
                Some((last, run))
                    if *last == segment && run.end == block && block - run.start < JOB_BLOCKS =>
                {
                    run.end += 1;
                }
                _ => runs.push((segment, block..block + 1)),
            }
        }
        let jobs = runs.into_iter().map(|(segment, blocks)| {
            let file = self.segments.get(&segment).and_then(|segment| segment.file.clone());
            ReadJob { read, segment, file, blocks }
        });
        let queued: VecDeque<_> = jobs.collect();
        cold.queued += queued.len();
        cold.unfinished.insert(read, Unfinished { queued, running: 0 });
        cold.turns.push_back(read);
        Some(read)
    }

    /// The next job to start.
    pub fn next_read(&mut self) -> Option<ReadJob> {
        let cold = &mut self.cold;
        while let Some(read) = cold.turns.pop_front() {
            let Some(jobs) = cold.unfinished.get_mut(&read) else { continue };
            let Some(job) = jobs.queued.pop_front() else { continue };
            jobs.running += 1;
            cold.queued -= 1;
            if !jobs.queued.is_empty() {
                cold.turns.push_back(read);
            }
            return Some(job);
        }
        None
    }

    /// Takes the end of a job. Returns its cold read if that is complete now.
    pub fn read_done(&mut self, done: ReadDone) -> Option<ColdRead> {
        let ReadDone { read, segment, blocks } = done;
        self.cold.misses.age(self.maintenance.now());
        let [current, _] = &mut self.cold.misses.recent;
        current.extend(blocks.map(|block| (segment, block)));
        let jobs = self.cold.unfinished.get_mut(&read)?;
        jobs.running -= 1;
        if jobs.running > 0 || !jobs.queued.is_empty() {
            return None;
        }
        self.cold.unfinished.remove(&read);
        Some(read)
    }
}
