//! Spare segments and the pressure on disk space. [`super::capacity`] has the rules of admission.

use std::time::Duration;

use kvorum_core::{Mono, Record, Refused, mutated};

use super::Store;
use super::capacity::{FOR_START, Tier};
use super::compaction::Compaction;
use super::work::Task;
use crate::log::RECORD_HEADER;
use crate::log::segment;
use crate::options::Mutation;
use crate::store::sync::SegmentInit;

/// Segments get their full length once live data would fill this many of them.
const GROW_AT: u64 = 16;
/// A store is dormant if its live data, and its writes in this period, ...
const QUIET_PERIOD: Duration = Duration::from_secs(15);
/// ... are each less than this fraction of a segment.
const DORMANT_FRACTION: u64 = 8;

/// Spare segments, and whether more can be allocated.
#[derive(Debug, Default)]
pub(super) struct Space {
    /// File names of zero-filled or recycled segments.
    pub(super) spares: Vec<String>,
    /// The number of the next spare file.
    pub(super) next_spare: u64,
    /// The last attempt to allocate a segment found no space, and none has succeeded since.
    pub(super) full: bool,
    /// Bytes of all checkpoint files.
    pub(super) checkpoint_bytes: u64,
    /// Files that the segment initialization in flight may use.
    pub(super) initializing: u64,
    /// Files that background work is making or freeing.
    pub(super) in_work: u64,
    /// Bytes that compaction has won and that are not free yet.
    pub(super) returning: u64,
    /// The last checkpoint found no room on the disk.
    pub(super) checkpoint_needs_room: bool,
    /// The length of the spares and of new segments.
    segment_bytes: u32,
    /// Spares of the initial length, to be deleted.
    pub(super) outgrown: Vec<String>,
    pub(super) pressure: Pressure,
    pub(super) dormant: bool,
    /// Bytes logged in the previous and the current [`QUIET_PERIOD`].
    logged: (u64, u64),
    period_end: Mono,
}

/// How much disk space is left for values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pressure {
    #[default]
    None,
    /// Less than a third of what the store occupies.
    Low,
    /// So little that a large write may be rejected.
    High,
}

impl Space {
    pub(super) fn new(segment_bytes: u32, next_spare: u64) -> Space {
        Space { segment_bytes, next_spare, ..Space::default() }
    }

    /// The length of the spares and of new segments.
    pub(super) const fn segment_bytes(&self) -> u32 {
        self.segment_bytes
    }

    /// Counts a frame that was written.
    pub(super) const fn logged(&mut self, bytes: u64) {
        self.logged.1 += bytes;
    }

    /// A new name for a spare segment.
    pub(super) fn spare_name(&mut self) -> String {
        let name = segment::spare_name(self.next_spare);
        self.next_spare += 1;
        name
    }

    /// Takes back what a segment initialization did not use.
    pub(super) fn initialized(&mut self, unused: Option<String>, no_space: bool) {
        self.spares.extend(unused);
        self.full |= no_space;
        self.initializing = 0;
    }
}

impl Store {
    /// Decides whether a record is taken.
    ///
    /// # Errors
    /// [`Refused::DiskFull`] and [`Refused::IndexFull`].
    pub(super) fn admit(&self, record: &Record) -> Result<(), Refused> {
        if RECORD_HEADER + record.weight() > self.options.frame_bytes() {
            // Front ends refuse such a value before; a peer with larger limits may still send one.
            return Err(Refused::TooLarge);
        }
        if record.keyspace.is_local() {
            return Ok(());
        }
        let tier = if record.value.is_some() { Tier::Value } else { Tier::Tombstone };
        if !(self.capacity().has_room(tier)
            || self.shrinks(record) && self.capacity().has_room(Tier::Tombstone))
        {
            return Err(Refused::DiskFull);
        }
        let limit = self.options.index_limit_bytes;
        // Deletes go on for a while: they may be of keys that only other nodes have.
        let limit = if tier == Tier::Tombstone { limit + limit / 8 } else { limit };
        if self.index.bytes() < limit {
            return Ok(());
        }
        if self.index.has_room_for(record.keyspace, record.slot, &record.key) {
            Ok(())
        } else {
            Err(Refused::IndexFull)
        }
    }

    /// Whether a record replaces a longer value. Like a delete, it then leaves more dead bytes
    /// than it writes.
    fn shrinks(&self, record: &Record) -> bool {
        let length = record.value.as_ref().map_or(0, |value| value.len());
        let old = kvorum_core::Store::header(self, record.keyspace, record.slot, &record.key);
        old.is_some_and(|old| length < old.header.value_len as usize)
    }

    /// A spare to be deleted: something else has filled the disk, and without a checkpoint
    /// nothing that was deleted comes back. The next start and compaction keep one each.
    pub(super) fn room_for_checkpoint(&mut self) -> Option<Task> {
        let spares = self.space.spares.len() as u64;
        if !self.space.checkpoint_needs_room || spares <= FOR_START + 1 {
            return None;
        }
        self.space.checkpoint_needs_room = false;
        Some(Task::Free { name: self.space.spares.pop()?, spare: None })
    }

    /// A spare that is no longer needed, to be deleted.
    pub(super) fn surplus_task(&mut self) -> Option<Task> {
        let surplus = self.space.spares.len() > self.capacity().max_spares();
        let name = if surplus { self.space.spares.pop() } else { self.space.outgrown.pop() }?;
        Some(Task::Free { name, spare: None })
    }

    /// Updates pressure, dormancy and the segment length. No background work may be in flight.
    pub(super) fn survey_space(&mut self, now: Mono) {
        let live: u64 = self.segments.values().map(|segment| segment.live_bytes).sum();
        let allocatable = self.capacity().allocatable();
        let full_length = u64::from(self.options.segment_bytes);
        let left = allocatable
            .saturating_add(self.capacity().room())
            .saturating_sub(self.capacity().left_alone(Tier::Value));
        self.space.pressure = if left < full_length {
            Pressure::High
        } else if left < self.capacity().used_bytes() / 3 {
            Pressure::Low
        } else {
            Pressure::None
        };

        if now >= self.space.period_end {
            self.space.period_end = now + QUIET_PERIOD;
            self.space.logged = (self.space.logged.1, 0);
        }
        let activity = live.max(self.space.logged.0).max(self.space.logged.1);
        self.space.dormant = self.options.initial_segment_bytes() < self.options.segment_bytes
            && activity < self.capacity().segment_bytes() / DORMANT_FRACTION;

        // A segment that is being opened has its length already, and may need a spare of it.
        let opening = self.segments.last_key_value().is_some_and(|(_, last)| last.file.is_none());
        if self.capacity().has_short_segments()
            && live.min(allocatable / 2) >= GROW_AT * full_length
            && !opening
        {
            self.space.segment_bytes = self.options.segment_bytes;
            self.space.outgrown = std::mem::take(&mut self.space.spares);
        }
    }

    /// Looks again at what compaction has won: the segments it has emptied, and what it has copied
    /// out of the one it is at.
    pub(super) fn count_returning(&mut self) {
        if self.space.full {
            let emptied = self.emptied().count() as u64 + self.space.in_work;
            let copied = self.maintenance.compaction.as_ref().map_or(0, Compaction::copied);
            self.space.returning = emptied * self.capacity().usable_bytes() + copied;
        }
    }

    /// Plans the next segment: from a spare if there are more than the reserve, else from a new
    /// file as long as the disk has space.
    pub(super) fn init(&mut self, number: u32) -> Option<SegmentInit> {
        let segment = self.segments.get(&number)?;
        let header = segment.header;
        let incarnation = segment.incarnation.clone();
        let reserved = if self.space.dormant { FOR_START } else { self.capacity().reserved() };
        let plenty = self.space.spares.len() as u64 > reserved;
        if !plenty && !self.capacity().may_allocate(self.capacity().segment_bytes()) {
            // From here on the reserve is used. The background would notice too, but perhaps only
            // when it is used up and even deletes have no room.
            self.space.full = true;
        }
        let create = (!plenty && !self.space.full).then(|| self.space.spare_name());
        let spare = self.space.spares.pop();
        // Without a spare the attempt must be made, whatever the limits say.
        let create = match (&create, &spare) {
            (None, None) => Some(self.space.spare_name()),
            _ => create,
        };
        self.space.initializing = u64::from(create.is_some()) + u64::from(spare.is_some());
        Some(SegmentInit {
            disk: self.disk.clone(),
            header,
            incarnation,
            create,
            spare,
            skip_directory_sync: mutated!(self.options, Mutation::SkipDirectorySync),
        })
    }

    /// An estimate of the live bytes that fit before the disk is full: the segments beside the spares
    /// and checkpoints, less an eighth for padding and dead records.
    #[must_use]
    pub fn capacity_bytes(&self) -> u64 {
        self.capacity().max_live_bytes()
    }
}
