//! The client history of a run: requests and responses.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use kvorum_core::{Consistency, Executed, Mono, Version};

/// A client operation on one key.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// The client that ran it.
    pub client: usize,
    /// The region of the node that received it.
    pub region: usize,
    /// The key, by number.
    pub key: usize,
    /// What it was.
    pub kind: Kind,
    /// At which consistency.
    pub consistency: Consistency,
    /// For reads: the version that the answer must not be older than.
    pub min_version: Option<Version>,
    /// When it began.
    pub invoked: Mono,
    /// When and how it ended; nothing if it never did.
    pub completed: Option<(Mono, Completion)>,
}

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A write of a value that no other write of the run has.
    Put(Written),
    /// A deletion.
    Delete,
    /// A read.
    Get,
    /// What a page of a scan told about a key that lay in its range.
    Scan,
}

/// A value that was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The number that names it.
    pub number: u64,
    /// Its length in bytes.
    pub len: u32,
    /// How long after the write it expires, in milliseconds; zero for never.
    pub ttl_ms: u64,
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    /// A write took effect under this version.
    Written(Version),
    /// A read found this.
    Found(Seen),
    /// A read found nothing; perhaps a tombstone or an expired value of this version.
    Missing(Option<Version>),
    /// A scan passed by the key without a word.
    Unlisted,
    /// It failed.
    Failed(Executed),
}

/// A value that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Its version.
    pub version: Version,
    /// The number that names it, [`Seen::GARBLED`] if its bytes are not those of any write;
    /// nothing if only the header was read.
    pub number: Option<u64>,
    /// Its length in bytes.
    pub len: u32,
    /// When it expires, in milliseconds since 1970; zero for never.
    pub expire_ms: u64,
}

impl Seen {
    /// The number of bytes that nobody wrote.
    pub const GARBLED: u64 = 0;
}

/// All operations of a run by start time, except that scan results are recorded on completion.
#[derive(Debug, Default)]
pub struct History {
    operations: Vec<Operation>,
    /// Keys whose newest version is lost for good.
    lost: BTreeSet<usize>,
    /// Keys of which an unreachable replica was dropped without a handover.
    abandoned: BTreeSet<usize>,
    /// The keys whose earlier writes a recovery may have lost, and its time.
    rollbacks: BTreeSet<(usize, Mono)>,
    /// By key and region, the periods of each excuse.
    excuses: BTreeMap<(usize, usize, Excuse), Vec<(Mono, Mono)>>,
}

/// Why a region's replicas promise less for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Excuse {
    /// A whole local quorum is lost or given up.
    Exposed,
    /// Its last replicas have left the replica set, and still hand over their writes.
    Handover,
}

impl History {
    /// Notes the beginning of an operation and returns its number.
    pub fn invoke(&mut self, operation: Operation) -> usize {
        self.operations.push(operation);
        self.operations.len() - 1
    }

    /// Notes the end of an operation.
    pub fn complete(&mut self, number: usize, at: Mono, ending: Completion) {
        if let Some(operation) = self.operations.get_mut(number) {
            operation.completed = Some((at, ending));
        }
    }

    /// The newest version of a key was on one disk, which has lost its value.
    pub fn lose(&mut self, key: usize) {
        self.lost.insert(key);
    }

    /// Whether reads of a key that ask all replicas must fail.
    #[must_use]
    pub fn is_lost(&self, key: usize) -> bool {
        self.lost.contains(&key)
    }

    /// A move or recovery has given up on an unreachable replica of a key, which is like losing its disk.
    pub fn abandon(&mut self, key: usize) {
        self.abandoned.insert(key);
    }

    /// Whether writes that only one replica had may be lost that way.
    #[must_use]
    pub fn is_abandoned(&self, key: usize) -> bool {
        self.abandoned.contains(&key)
    }

    /// A recovery has named the partition of a key as lost.
    pub fn roll_back(&mut self, key: usize, at: Mono) {
        self.rollbacks.insert((key, at));
    }

    /// Notes a period in which a region's replicas of a key promise less.
    pub fn excuse(&mut self, key: usize, region: usize, why: Excuse, (from, to): (Mono, Mono)) {
        let periods = self.excuses.entry((key, region, why)).or_default();
        match periods.last_mut().filter(|(_, end)| *end >= from) {
            Some((_, end)) => *end = to,
            None => periods.push((from, to)),
        }
    }

    /// Whether an operation at `ALL` went past the last replicas of a region, which were leaving.
    #[must_use]
    pub fn bypasses(&self, region: Option<usize>, operation: &Operation) -> bool {
        let Operation { key, consistency, invoked, completed, .. } = *operation;
        let overlaps = |(from, to)| invoked <= to && completed.is_none_or(|(at, _)| at >= from);
        consistency == Consistency::All && self.periods(key, region, Excuse::Handover).any(overlaps)
    }

    fn periods(
        &self,
        key: usize,
        region: Option<usize>,
        why: Excuse,
    ) -> impl Iterator<Item = (Mono, Mono)> {
        let periods = region.and_then(|region| self.excuses.get(&(key, region, why)));
        periods.into_iter().flatten().copied()
    }

    /// The periods between the rollbacks of a key, and between its exposures in a region; the whole
    /// run if there was none.
    #[must_use]
    pub fn epochs(&self, key: usize, region: Option<usize>) -> Vec<RangeInclusive<Mono>> {
        let mut from = Mono(0);
        let last = Mono(u64::MAX);
        let rollbacks = self.rollbacks.range((key, from)..=(key, last)).map(|(_, at)| (*at, *at));
        let mut gaps: Vec<_> =
            rollbacks.chain(self.periods(key, region, Excuse::Exposed)).collect();
        gaps.sort_unstable();
        let mut epochs = Vec::new();
        for (begin, end) in gaps {
            // The turn that adopts a recovery already answers waiting reads from the survivors.
            epochs.push(from..=Mono(begin.0.saturating_sub(1)));
            from = from.max(end);
        }
        epochs.push(from..=last);
        epochs
    }

    /// All operations.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// How many operations succeeded.
    #[must_use]
    pub fn succeeded(&self) -> usize {
        let good = |operation: &&Operation| matches!(operation.completed, Some((_, ending)) if !matches!(ending, Completion::Failed(_)));
        self.operations.iter().filter(good).count()
    }
}
