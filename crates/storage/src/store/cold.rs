//! Cold reads: values that a request has missed are read into the page cache in the background.
//!
//! A job returns no bytes. The request starts again and finds them cached, so values are verified in
//! one place, and it does not matter if their record has moved or their segment is freed meanwhile.
//!
//! The leaves of an on-disk index are read in the same way. Such a job is followed by those for the
//! values that it has found, so that the request starts again only once.

mod lookups;
mod warm_keys;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use kvorum_core::{ColdRead, Mono};

use self::lookups::Lookup;
use self::warm_keys::{Tag, WarmKeys};
use super::Store;
use crate::encryption::BlockFile;
use crate::index::{Entry, Prefetch};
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
    warm_keys: WarmKeys,
}

/// The jobs of one cold read.
#[derive(Debug, Default)]
struct Unfinished {
    queued: VecDeque<ReadJob>,
    running: usize,
}

/// The blocks and leaves that a request has missed.
#[derive(Debug, Default)]
pub(super) struct Misses {
    is_deferring: bool,
    blocks: BTreeSet<Block>,
    count: usize,
    lookups: BTreeMap<Tag, Lookup>,
    /// The blocks that jobs have just read, in the current period and in the one before.
    recent: [BTreeSet<Block>; 2],
    period_end: Mono,
}

/// A read of adjacent blocks, or of leaves of the index. It may run on any thread, beside others.
#[must_use = "a request waits until the job has run"]
pub struct ReadJob {
    read: ColdRead,
    target: Target,
}

enum Target {
    /// Without a file if the segment has none, which the request will find out by itself.
    Blocks {
        segment: u32,
        blocks: Range<u64>,
        file: Option<BlockFile>,
    },
    Leaves {
        tag: Tag,
        prefetch: Prefetch,
        value_bytes: usize,
    },
}

/// The end of a [`ReadJob`], for [`Store::read_done`].
#[derive(Debug)]
pub struct ReadDone {
    read: ColdRead,
    result: Cached,
    /// The caller may set this if it knows that the job has read nothing from the disk.
    pub was_cached: bool,
}

#[derive(Debug)]
enum Cached {
    Blocks {
        segment: u32,
        blocks: Range<u64>,
    },
    /// With the entries whose values are wanted, and the lengths of their keys.
    Leaves {
        tag: Tag,
        values: Vec<(Entry, usize)>,
    },
}

impl ReadJob {
    /// Whether it reads the index, so that [`ReadDone::was_cached`] matters.
    pub const fn reads_index(&self) -> bool {
        matches!(self.target, Target::Leaves { .. })
    }

    /// Does the reading. Errors are left to the request, which in the end reads by itself.
    #[must_use]
    pub fn run(self) -> ReadDone {
        let result = match self.target {
            Target::Blocks { segment, blocks, file } => {
                if let Some(file) = file {
                    let mut buffer = vec![0; blocks.clone().count() * BLOCK];
                    let _ = file.raw().read_at(&mut buffer, blocks.start * BLOCK as u64);
                }
                Cached::Blocks { segment, blocks }
            }
            Target::Leaves { tag, prefetch, value_bytes } => {
                let mut left = value_bytes;
                let mut values = prefetch.run();
                values.retain(|(entry, _)| {
                    let is_wanted = left > 0 && !entry.tombstone();
                    left = left.saturating_sub(entry.header().value_len as usize);
                    is_wanted
                });
                Cached::Leaves { tag, values }
            }
        };
        ReadDone { read: self.read, result, was_cached: false }
    }
}

impl fmt::Debug for ReadJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadJob").field("read", &self.read).finish_non_exhaustive()
    }
}

impl Misses {
    pub(super) const fn is_deferring(&self) -> bool {
        self.is_deferring
    }

    pub(super) fn any(&self) -> bool {
        !self.blocks.is_empty() || !self.lookups.is_empty()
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
    fn enqueue(&mut self, read: ColdRead, targets: Vec<Target>) {
        let jobs = self.unfinished.entry(read).or_default();
        if jobs.queued.is_empty() && !targets.is_empty() {
            self.turns.push_back(read);
        }
        self.queued += targets.len();
        jobs.queued.extend(targets.into_iter().map(|target| ReadJob { read, target }));
    }

    const fn next_id(&mut self) -> ColdRead {
        self.last += 1;
        ColdRead(self.last)
    }

    pub(super) const fn defer(&mut self) {
        self.misses.is_deferring = self.queued < MAX_JOBS;
    }

    pub(super) fn is_unfinished(&self, read: ColdRead) -> bool {
        self.unfinished.contains_key(&read)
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
        let misses = &mut self.cold.misses;
        misses.is_deferring = false;
        if !misses.any() {
            return None;
        }
        misses.count = 0;
        let blocks = std::mem::take(&mut misses.blocks);
        let lookups = std::mem::take(&mut misses.lookups);
        let mut targets = self.block_targets(blocks);
        if let Some(table) = self.index.table() {
            targets.extend(lookups.into_iter().map(|(tag, Lookup { range, value_bytes })| {
                Target::Leaves { tag, prefetch: table.prefetch(range), value_bytes }
            }));
        }
        let read = self.cold.next_id();
        self.cold.enqueue(read, targets);
        Some(read)
    }

    /// Joins adjacent blocks into jobs.
    fn block_targets(&self, blocks: BTreeSet<Block>) -> Vec<Target> {
        let mut runs: Vec<(u32, Range<u64>)> = Vec::new();
        for (segment, block) in blocks {
            match runs.last_mut() {
                Some((last, run))
                    if *last == segment && run.end == block && block - run.start < JOB_BLOCKS =>
                {
                    run.end += 1;
                }
                _ => runs.push((segment, block..block + 1)),
            }
        }
        let targets = runs.into_iter().map(|(segment, blocks)| {
            let file = self.segments.get(&segment).and_then(|segment| segment.file.clone());
            Target::Blocks { segment, blocks, file }
        });
        targets.collect()
    }

    /// The blocks of a record, unless an outdated entry points to none.
    fn blocks_of(&self, entry: &Entry, key_len: usize) -> Option<impl Iterator<Item = Block>> {
        let address = entry.address();
        let len = entry.stored_len(key_len);
        let segment = self.segments.get(&address.segment)?;
        let file = segment.file.as_ref().filter(|_| segment.holds(address.offset, len as u64))?;
        Some(file.raw_blocks(address.offset.into(), len).map(move |block| (address.segment, block)))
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
        let ReadDone { read, result, was_cached } = done;
        match result {
            Cached::Blocks { segment, blocks } => {
                self.cold.misses.age(self.maintenance.now());
                let [current, _] = &mut self.cold.misses.recent;
                current.extend(blocks.map(|block| (segment, block)));
            }
            Cached::Leaves { tag, values } => {
                self.cold.warm_keys.prefetched(tag, was_cached);
                if self.cold.unfinished.contains_key(&read) && self.cold.queued < MAX_JOBS {
                    let blocks =
                        values.iter().filter_map(|(entry, len)| self.blocks_of(entry, *len));
                    let targets = self.block_targets(blocks.flatten().collect());
                    self.cold.enqueue(read, targets);
                }
            }
        }
        let jobs = self.cold.unfinished.get_mut(&read)?;
        jobs.running -= 1;
        if jobs.running > 0 || !jobs.queued.is_empty() {
            return None;
        }
        self.cold.unfinished.remove(&read);
        Some(read)
    }
}
