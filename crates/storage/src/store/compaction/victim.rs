//! Chooses the segment that compaction empties next.

use kvorum_core::mutated;

use super::Compaction;
use crate::log::segment::Segment;
use crate::options::Mutation;
use crate::store::checkpoint::Checkpoints;
use crate::store::contents::Contents;
use crate::store::space::{LOG_PER_DELETES, Space, Tier};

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

/// Only a segment that a checkpoint covers can be freed, so each rule may ask for a checkpoint instead.
pub(super) struct Choice<'a> {
    pub(super) contents: Contents<'a>,
    pub(super) space: &'a Space,
    pub(super) checkpoints: &'a mut Checkpoints,
}

impl Choice<'_> {
    /// The first segment that is to be rewritten. On a full disk the space counts more.
    pub(super) fn rewrite(&mut self) -> Option<Compaction> {
        // Segments of an older format have no parity. They too need the checkpoint, which at once
        // confines a bad block to its values, but are compacted only when no other is.
        let version = self.contents.options.segment_version();
        let mut first = None;
        for segment in self.contents.closed().filter(|it| it.rewrite || it.header.version < version)
        {
            if segment.last > self.checkpoints.covered() {
                self.checkpoints.want();
            } else if segment.rewrite && segment.live > 0 && !self.space.is_full() {
                first.get_or_insert(segment.header.number);
            }
        }
        first.map(Compaction::of)
    }

    /// The segment with the least to copy among those whose key or format is to go.
    pub(super) fn retired(&self) -> Option<Compaction> {
        let covered = self.checkpoints.covered();
        let is_retired = |it: &&Segment| !it.rewrite && self.contents.is_retired(it, self.space);
        let ready = self
            .contents
            .closed()
            .filter(is_retired)
            .filter(|it| it.last <= covered && it.live > 0);
        ready
            .map(|it| (it.live_bytes, it.header.number))
            .min()
            .map(|(_, number)| Compaction::of(number))
    }

    /// The emptiest segment, if enough is dead or space is short.
    pub(super) fn mostly_dead(&mut self) -> Option<Compaction> {
        let used: u64 = self.contents.segments.values().map(Segment::used).sum();
        let live: u64 = self.contents.segments.values().map(|segment| segment.live_bytes).sum();
        let percent = u64::from(self.contents.options.compaction_dead_percent);
        let mostly_dead = used.saturating_sub(live) * 100 > used * percent;
        let urgent = self.space.capacity(self.contents).must_reclaim(mostly_dead);
        if !mostly_dead && !urgent {
            return None;
        }
        let least = if self.space.capacity(self.contents).has_room(Tier::Tombstone) {
            LEAST_GAIN
        } else {
            LOG_PER_DELETES
        };
        let worth = |segment: &&Segment| {
            // A restart closes a segment however little of it is used.
            segment.live_bytes * 8 < u64::from(segment.header.bytes)
                || segment.used().saturating_sub(segment.live_bytes) * least >= segment.used()
        };
        let covered = self.checkpoints.covered();
        let closed = self.contents.closed();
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

        // What no checkpoint covers cannot be freed. The next one comes with the log's growth,
        // unless there is no space to wait for it and nothing as good to be done meanwhile.
        let better = blocked.is_some_and(|blocked| victim.is_none_or(|victim| blocked < victim));
        if better && urgent {
            self.checkpoints.want();
        }
        victim.map(|(_, number)| self.begin_compaction(number))
    }

    /// The first segment within the last checkpoint interval of the log.
    fn first_young_segment(&self) -> u32 {
        let mut bytes = 0;
        let young = self.contents.segments.values().rev().take_while(|segment| {
            bytes += segment.used();
            bytes <= self.contents.options.checkpoint_min_bytes
        });
        young.last().map_or(u32::MAX, |segment| segment.header.number)
    }

    /// Finds the live records by the segment's bitmap; without one in the index if they are few, and
    /// otherwise by reading all frames.
    fn begin_compaction(&self, victim: u32) -> Compaction {
        let has_bitmap =
            self.contents.segments.get(&victim).is_some_and(|it| it.live_bitmap.is_some());
        if has_bitmap && !mutated!(self.contents.options, Mutation::CopyDead) {
            return Compaction { by_bitmap: true, ..Compaction::of(victim) };
        }
        let is_walked = |segment: &&Segment| {
            segment.live <= FEW_RECORDS
                && segment.live_bytes <= segment.used() / 64
                && self.contents.index.memory().is_some()
                && self.contents.index.keys()
                    <= (segment.used() / BYTES_PER_WALKED_KEY).min(MAX_WALKED_KEYS)
        };
        match self.contents.segments.get(&victim).filter(is_walked) {
            Some(segment) => {
                Compaction { next: segment.end, unread: true, ..Compaction::of(victim) }
            }
            None => Compaction::of(victim),
        }
    }
}
