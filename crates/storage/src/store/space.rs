//! Spare segments and the pressure on disk space. [`capacity`] has the rules of admission.

mod capacity;

use std::io;
use std::time::Duration;

use kvorum_core::{Lsn, Mono, mutated};

use self::capacity::FOR_START;
pub(super) use self::capacity::{Capacity, LOG_PER_DELETES, Tier};
use super::contents::Contents;
use super::maintain::RETRY;
use super::sync::SegmentInit;
use super::work::Task;
use crate::log::segment;
use crate::options::Mutation;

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
    spares: Vec<String>,
    /// The number of the next spare file.
    next_spare: u64,
    /// The last attempt to allocate a segment found no space, and none has succeeded since.
    full: bool,
    /// Bytes of all checkpoint files.
    checkpoint_bytes: u64,
    /// Files that the segment initialization in flight may use.
    initializing: u64,
    /// Files that background work is making or freeing.
    in_work: u64,
    /// Bytes that compaction has won and that are not free yet.
    returning: u64,
    /// The last checkpoint found no room on the disk.
    checkpoint_needs_room: bool,
    /// The length of the spares and of new segments.
    segment_bytes: u32,
    /// Spares of the initial length, to be deleted.
    outgrown: Vec<String>,
    pressure: Pressure,
    dormant: bool,
    /// Bytes logged in the previous and the current [`QUIET_PERIOD`].
    logged: (u64, u64),
    period_end: Mono,
    /// No spare is made before this time unless it is needed soon.
    spare_not_before: Mono,
}

/// How much disk space is left for values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Pressure {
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

    pub(super) const fn capacity<'a>(&'a self, contents: Contents<'a>) -> Capacity<'a> {
        Capacity { space: self, contents }
    }

    /// Whether the last attempt to allocate a segment found no space.
    pub(super) const fn is_full(&self) -> bool {
        self.full
    }

    pub(super) const fn spares(&self) -> usize {
        self.spares.len()
    }

    pub(super) fn add_spares(&mut self, names: impl IntoIterator<Item = String>) {
        self.spares.extend(names);
    }

    pub(super) fn take_spare(&mut self) -> Option<String> {
        self.spares.pop()
    }

    pub(super) fn spare_failed(&mut self, error: &io::Error) {
        self.full |= error.kind() == io::ErrorKind::StorageFull;
    }

    /// Notes the background work in flight, and the bytes of all checkpoint files.
    pub(super) fn set_work(&mut self, task: Option<&Task>, checkpoint_bytes: u64) {
        self.in_work = u64::from(matches!(task, Some(Task::Spare { .. } | Task::Free { .. })));
        self.checkpoint_bytes = checkpoint_bytes;
    }

    /// Notes whether a checkpoint has failed for lack of room.
    pub(super) const fn checkpoint_ended(&mut self, lacked_room: bool) {
        self.checkpoint_needs_room |= lacked_room;
    }

    /// A spare to be deleted: something else has filled the disk, and without a checkpoint
    /// nothing that was deleted comes back. The next start and compaction keep one each.
    pub(super) fn room_for_checkpoint(&mut self) -> Option<Task> {
        let spares = self.spares.len() as u64;
        if !self.checkpoint_needs_room || spares <= FOR_START + 1 {
            return None;
        }
        self.checkpoint_needs_room = false;
        Some(Task::Free { name: self.spares.pop()?, spare: None })
    }

    /// A spare that is no longer needed, to be deleted.
    pub(super) fn surplus_task(&mut self, contents: Contents<'_>) -> Option<Task> {
        let surplus = self.spares.len() > self.capacity(contents).max_spares();
        let name = if surplus { self.spares.pop() } else { self.outgrown.pop() }?;
        Some(Task::Free { name, spare: None })
    }

    /// Updates pressure, dormancy and the segment length. No background work may be in flight.
    pub(super) fn survey(&mut self, contents: Contents<'_>, now: Mono) {
        let live: u64 = contents.segments.values().map(|segment| segment.live_bytes).sum();
        let allocatable = self.capacity(contents).allocatable();
        let full_length = u64::from(contents.options.segment_bytes);
        let left = allocatable
            .saturating_add(self.capacity(contents).room())
            .saturating_sub(self.capacity(contents).left_alone(Tier::Value));
        self.pressure = if left < full_length {
            Pressure::High
        } else if left < self.capacity(contents).used_bytes() / 3 {
            Pressure::Low
        } else {
            Pressure::None
        };

        if now >= self.period_end {
            self.period_end = now + QUIET_PERIOD;
            self.logged = (self.logged.1, 0);
        }
        let activity = live.max(self.logged.0).max(self.logged.1);
        self.dormant = contents.options.initial_segment_bytes() < contents.options.segment_bytes
            && activity < self.capacity(contents).segment_bytes() / DORMANT_FRACTION;

        // A segment that is being opened has its length already, and may need a spare of it.
        let opening =
            contents.segments.last_key_value().is_some_and(|(_, last)| last.file.is_none());
        if self.capacity(contents).has_short_segments()
            && live.min(allocatable / 2) >= GROW_AT * full_length
            && !opening
        {
            self.segment_bytes = contents.options.segment_bytes;
            self.outgrown = std::mem::take(&mut self.spares);
        }
    }

    /// Looks again at what compaction has won: the segments it has emptied, and what it has copied
    /// out of the one it is at.
    pub(super) fn count_returning(&mut self, contents: Contents<'_>, covered: Lsn, copied: u64) {
        if self.full {
            let emptied = contents.emptied(covered).count() as u64 + self.in_work;

            self.returning = emptied * self.capacity(contents).usable_bytes() + copied;
        }
    }

    /// Plans the next segment: from a spare if there are more than the reserve, else from a new
    /// file as long as the disk has space.
    pub(super) fn plan_segment(
        &mut self,
        contents: Contents<'_>,
        number: u32,
    ) -> Option<SegmentInit> {
        let segment = contents.segments.get(&number)?;
        let header = segment.header;
        let incarnation = segment.incarnation.clone();
        let reserved = if self.dormant { FOR_START } else { self.capacity(contents).reserved() };
        let plenty = self.spares.len() as u64 > reserved;
        if !plenty && !self.capacity(contents).may_allocate(self.capacity(contents).segment_bytes())
        {
            // From here on the reserve is used. The background would notice too, but perhaps only
            // when it is used up and even deletes have no room.
            self.full = true;
        }
        let create = (!plenty && !self.full).then(|| self.spare_name());
        let spare = self.spares.pop();
        // Without a spare the attempt must be made, whatever the limits say.
        let create = match (&create, &spare) {
            (None, None) => Some(self.spare_name()),
            _ => create,
        };
        self.initializing = u64::from(create.is_some()) + u64::from(spare.is_some());
        Some(SegmentInit {
            disk: contents.disk.clone(),
            header,
            incarnation,
            create,
            spare,
            skip_directory_sync: mutated!(contents.options, Mutation::SkipDirectorySync),
        })
    }

    /// The allocation of a spare, if one is wanted and due.
    pub(super) fn spare_task(&mut self, contents: Contents<'_>, now: Mono) -> Option<Task> {
        if self.spares.len() >= self.capacity(contents).wanted_spares() {
            self.full = false;
            return None;
        }
        // A spare is a burst of writing. As long as the next one is not needed soon, there is a
        // pause between two.
        let soon = self.full || contents.tail.offset > self.segment_bytes() / 2;
        if !soon && now < self.spare_not_before {
            return None;
        }
        let bytes = self.capacity(contents).segment_bytes();
        if !self.capacity(contents).may_allocate(bytes) {
            self.full = true;
            return None;
        }
        self.spare_not_before = now + RETRY;
        let name = self.spare_name();
        Some(Task::Spare { name, bytes })
    }
}
