//! Scrub: rereads segments at a bounded rate to find corruption while other replicas still have
//! the data, and rehashes the index to correct wrong digests.

use std::time::Duration;

use kvorum_core::Mono;

use super::Store;
use super::compaction::{extent, keys_in};
use super::maintain::RETRY;
use super::work::{Chunk, Purpose, Task};
use crate::index::Check;
use crate::log::record::RecordRef;
use crate::log::{Address, segment};

/// The progress of a scrub.
#[derive(Debug, Default)]
pub(super) struct Scrub {
    segment: u32,
    offset: u32,
    /// The end of the log when this round began.
    end: Option<Address>,
    /// The rate allows no reading before this time.
    not_before: Mono,
    /// What of the index has been hashed in this round.
    sums: Check,
    /// The number of its next pieces whose leaves have been read, with an on-disk index.
    prefetched: usize,
    /// No more is hashed before this time.
    sums_not_before: Mono,
    /// When the last round was over.
    done_at: Option<Mono>,
}

/// About how many keys are hashed again in one step.
const STEP_KEYS: usize = 1024;

/// With an on-disk index, in at most this many pieces. Each costs a search in the engine.
const STEP_PIECES: usize = 16;

/// How much time passes for each key: a thousandth of a core hashes, and ten million keys are
/// through in ten minutes.
const PER_KEY: Duration = Duration::from_micros(60);

/// The pause between two rounds.
const ROUND: Duration = Duration::from_secs(3600);

impl Scrub {
    pub(super) const fn done_at(&self) -> Option<Mono> {
        self.done_at
    }

    /// After a failed read: try the same part again later.
    pub(super) fn postpone(&mut self, now: Mono) {
        self.not_before = now + RETRY;
    }
}

impl Store {
    /// The next read, if the rate allows one: segment after segment, then the checkpoint.
    pub(super) fn scrub_task(&mut self, now: Mono) -> Option<Task> {
        if self.options.scrub_bytes_per_second == 0 || now < self.maintenance.scrub.not_before {
            return None;
        }
        self.check_sums(now);
        if let Some(task) = self.prefetch_sums() {
            return Some(task);
        }
        let Scrub { segment: at, offset, .. } = self.maintenance.scrub;
        let end = *self.maintenance.scrub.end.get_or_insert(self.tail.durable_end);
        let mut written =
            self.segments.range(at..).take_while(|(number, _)| **number <= end.segment);
        let next = written.find(|(n, segment)| {
            **n != at || (offset < segment.end && Address { segment: at, offset } < end)
        });
        let Some((number, segment)) = next else {
            if !self.maintenance.scrub.sums.is_complete() {
                return None;
            }
            // One round is over; the next begins after a pause, so that a small store is not read
            // all the time.
            let not_before = now + ROUND;
            let done_at = Some(now);
            self.maintenance.scrub = Scrub { not_before, done_at, ..Scrub::default() };
            let number = self.maintenance.checkpoints.newest()?;
            // The hashing of all keys has read the table of an engine.
            return Some(
                self.index.table().map_or(Task::CheckpointRead { number }, |_| Task::JournalRead),
            );
        };
        let from =
            if *number == at { offset.max(segment::DATA as u32) } else { segment::DATA as u32 };
        let extent = extent(*number, segment, from)?;
        self.maintenance.scrub.segment = *number;
        Some(Task::Read(Purpose::Scrub, extent))
    }

    /// Hashes the next keys of the index, if the rate allows it.
    fn check_sums(&mut self, now: Mono) {
        let scrub = &mut self.maintenance.scrub;
        if now < scrub.sums_not_before {
            return;
        }
        let is_stored = self.index.table().is_some_and(|table| !table.is_blank());
        let prefetched = std::mem::take(&mut scrub.prefetched);
        let mut hashed = 0;
        for _ in 0..if is_stored { prefetched } else { usize::MAX } {
            if hashed >= STEP_KEYS || scrub.sums.is_complete() {
                break;
            }
            let (keys, wrong) = self.index.check(&mut scrub.sums);
            hashed += keys;
            self.maintenance.wrong_sums += u64::from(wrong.is_some());
            self.maintenance.wrongly_summed.extend(wrong);
        }
        let keys = u32::try_from(hashed).unwrap_or(u32::MAX);
        scrub.sums_not_before = now + PER_KEY.saturating_mul(keys);
    }

    /// Has the leaves read that the next step will hash, so that the shard thread does not wait for them.
    fn prefetch_sums(&mut self) -> Option<Task> {
        let scrub = &mut self.maintenance.scrub;
        let table = self.index.table().filter(|table| !table.is_blank())?;
        if scrub.prefetched > 0 || scrub.sums.is_complete() {
            return None;
        }
        let ranges = scrub.sums.upcoming(table, STEP_PIECES, STEP_KEYS);
        // Without a range, one more step finds the end of the pass.
        scrub.prefetched = ranges.len().max(1);
        Some(Task::Prefetch(ranges.into_iter().map(|range| table.prefetch(range)).collect()))
    }

    /// Takes what scrub has read. Records in a part that does not verify are looked at one by one.
    pub(super) fn scrubbed(&mut self, number: u32, chunk: &Chunk, now: Mono) {
        let read = u64::from(chunk.next.saturating_sub(chunk.offset));
        let rate = self.options.scrub_bytes_per_second.max(1);
        let pause = Duration::from_micros(read.saturating_mul(1_000_000) / rate);
        let scrub = &mut self.maintenance.scrub;
        scrub.offset = chunk.next;
        scrub.not_before = now + pause;
        let Some(segment) = self.segments.get_mut(&number) else { return };
        // With a table, compaction also finds the keys in the holes.
        segment.rewrite |= chunk.legacy || !chunk.holes.is_empty();
        for &offset in &chunk.corrupt {
            let record = chunk.bytes.get(offset as usize..).and_then(RecordRef::parse);
            let Some(RecordRef { keyspace, slot, key, .. }) = record else { continue };
            let address = Address { segment: number, offset: chunk.offset + offset };
            let entry = self.index.get(keyspace, slot, key);
            if entry.is_some_and(|entry| entry.address() == address && !entry.tombstone()) {
                self.mark_corrupt(keyspace, slot, key);
                self.maintenance.report_corrupt(keyspace, slot);
            }
        }
        if chunk.holes.is_empty() {
            return;
        }
        let from = chunk.holes.first().map_or(0, |hole| hole.0);
        let to = chunk.holes.last().map_or(0, |hole| hole.1);
        for (keyspace, slot, key) in keys_in(&self.index, number, from, to) {
            let entry = self.index.get(keyspace, slot, &key);
            if entry.is_some_and(|entry| self.values().read(&entry, &key).is_none()) {
                self.mark_corrupt(keyspace, slot, &key);
            }
        }
    }
}
