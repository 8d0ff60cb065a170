//! Admission control for disk space and index memory.
//!
//! Segments are preallocated, so a frame write never hits a full disk. When allocation fails,
//! values are rejected first, and tombstones once only the reserves for compaction and the next
//! start remain.
//!
//! Deletes must succeed because nothing else reclaims space. Each uses a log block and frees
//! nothing until compaction finds a sufficiently dead segment. So their reserve grows with the log
//! ([`Store::reserved`]): when it is used up, that share of the log is dead and some segment is
//! worth compacting.
//!
//! Records of local keyspaces and commits are never rejected. Some have reserved space: the caller
//! first checks capacity for all its outstanding writes, on top of the reserves that values or
//! deletes must leave. The others (votes, hard states, node metadata) are few and small and each
//! supersedes its predecessor, so compaction keeps up. They may use the compaction and startup
//! reserves rather than fail.
//!
//! Reserves are counted in segments, and segments start small ([`Store::survey_space`]). A *dormant*
//! store, nearly empty and hardly written to, has little to delete or compact and keeps only
//! [`DORMANT_FILES`] files.

use std::time::Duration;

use kvorum_core::{Intent, Mono, Record, Refused, mutated};

use super::Store;
use super::compaction::Compaction;
use super::work::Task;
use crate::log::segment::{self, Segment};
use crate::log::{BLOCK, RECORD_HEADER, frame};
use crate::options::Mutation;
use crate::store::sync::SegmentInit;
use crate::{checkpoint, parity};

/// Segments that only the next start uses.
const FOR_START: u64 = 1;
/// Segments for what compaction has copied and not freed yet.
const FOR_COMPACTION: u64 = 2;
/// Segments for deletes: one fills while the other is compacted ...
const FOR_DELETES: u64 = 2;
/// ... or one for this many of the log, if that is more.
pub(super) const LOG_PER_DELETES: u64 = 32;
/// A freed segment is recycled unless there are this many spares more than are wanted.
const EXTRA_SPARES: usize = 4;
/// Segments get their full length once live data would fill this many of them.
const GROW_AT: u64 = 16;
/// The active segment, the next one, and one for the next start.
const DORMANT_FILES: usize = 3;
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
    outgrown: Vec<String>,
    pressure: Pressure,
    dormant: bool,
    /// Bytes logged in the previous and the current [`QUIET_PERIOD`].
    logged: (u64, u64),
    period_end: Mono,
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
}

/// The space priority of a record; later tiers are rejected last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tier {
    Value,
    /// Values that a Raft leader has admitted already.
    Replicated,
    /// The bookkeeping of consumers. It goes on a little longer than any other value.
    Consumer,
    Tombstone,
    Copy,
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
        if !(self.has_room(tier) || self.shrinks(record) && self.has_room(Tier::Tombstone)) {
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

    /// Decides whether something may be promised that will be written later.
    ///
    /// # Errors
    /// [`Refused::DiskFull`] and [`Refused::IndexFull`].
    pub(super) fn admit_later(
        &self,
        intent: Intent,
        commits: usize,
        bytes: usize,
    ) -> Result<(), Refused> {
        let limit = self.options.index_limit_bytes;
        let (tier, limit) = match intent {
            Intent::NewKey => (Tier::Value, limit),
            Intent::Value => (Tier::Value, limit + limit / 8),
            // What is in the entries was admitted by the leader, and they do not stay.
            Intent::Append => (Tier::Replicated, limit + limit / 4),
            Intent::Consume => (Tier::Consumer, limit + limit / 8 * 3),
            // An engine holds removals in memory until it has written them.
            Intent::Delete if self.index.table().is_some() => (Tier::Tombstone, limit + limit / 2),
            Intent::Delete => (Tier::Tombstone, u64::MAX),
        };
        // Each commit may be alone in a frame, and the end of a segment stays empty when the next
        // frame does not fit: less than a third of a full-length segment, or half of a short one.
        let parity = if self.has_parity() { parity::CHECKSUM + BLOCK } else { 0 };
        let padding = commits.saturating_mul(BLOCK + frame::HEADER + frame::OPENING + parity);
        let unused = if self.has_short_segments() { bytes } else { bytes / 2 };
        let need = bytes.saturating_add(unused).saturating_add(padding) as u64;
        if !self.has_room_beside(tier, need) {
            return Err(Refused::DiskFull);
        }
        if self.index.bytes() < limit { Ok(()) } else { Err(Refused::IndexFull) }
    }

    /// Whether records of a tier are taken.
    pub(super) fn has_room(&self, tier: Tier) -> bool {
        if !self.space.full || mutated!(self.options, Mutation::IgnoreSpace) {
            return true;
        }
        self.room_of(tier) >= self.left_alone(tier)
    }

    /// Whether `bytes` more can be written and records of a tier are still taken then.
    fn has_room_beside(&self, tier: Tier, bytes: u64) -> bool {
        let needed = self.left_alone(tier).saturating_add(bytes);
        let missing = needed.saturating_sub(self.room_of(tier)).div_ceil(self.usable_bytes());
        let allocatable = |segments: u64| {
            !self.space.full && self.may_allocate(segments.saturating_mul(self.segment_bytes()))
        };
        missing == 0 || allocatable(missing) || mutated!(self.options, Mutation::IgnoreSpace)
    }

    /// What counts as room for records of a tier, in bytes.
    fn room_of(&self, tier: Tier) -> u64 {
        match tier {
            // What compaction has taken for its copies and gives back soon takes nothing away
            // from deletes.
            Tier::Consumer | Tier::Tombstone if self.space.full => {
                self.room() + self.space.returning.min(FOR_COMPACTION * self.usable_bytes())
            }
            _ => self.room(),
        }
    }

    /// How many bytes of it records of a tier leave alone.
    fn left_alone(&self, tier: Tier) -> u64 {
        let segment = self.usable_bytes();
        match tier {
            Tier::Value => self.reserved() * segment,
            Tier::Replicated => (self.reserved() - 1) * segment,
            Tier::Consumer => (self.reserved() - 1) * segment - segment / 2,
            Tier::Tombstone if self.space.dormant => (FOR_START + 1) * segment,
            Tier::Tombstone => (FOR_START + FOR_COMPACTION) * segment,
            Tier::Copy if self.has_short_segments() => FOR_START * segment + segment / 2,
            Tier::Copy => FOR_START * segment + segment / 4,
        }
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

    /// An estimate of the live bytes that fit before the disk is full: the segments beside the spares
    /// and checkpoints, less an eighth for padding and dead records.
    #[must_use]
    pub fn capacity_bytes(&self) -> u64 {
        let log =
            self.allocatable().saturating_add(self.used_bytes() - self.space.checkpoint_bytes);
        let segments = (log / self.segment_bytes()).saturating_sub(self.reserved() + 1);
        segments * self.usable_bytes() / 8 * 7
    }

    /// How many spare segments values leave alone.
    fn reserved(&self) -> u64 {
        let for_deletes = FOR_DELETES.max(self.segments.len() as u64 / LOG_PER_DELETES);
        let for_deletes =
            if mutated!(self.options, Mutation::NoRoomForDeletes) { 0 } else { for_deletes };
        FOR_START + FOR_COMPACTION + for_deletes
    }

    /// How many spare segments are kept ready.
    pub(super) fn wanted_spares(&self) -> usize {
        if self.space.dormant {
            return DORMANT_FILES.saturating_sub(self.segments.len()).max(1);
        }
        usize::try_from(self.reserved() + 1).unwrap_or(usize::MAX)
    }

    /// How many spare segments are kept at most.
    pub(super) fn max_spares(&self) -> usize {
        // Under pressure, something else might take the space that is given back.
        let shrinks = self.space.dormant && self.space.pressure == Pressure::None;
        let reserve = usize::try_from(self.reserved() + 1).unwrap_or(usize::MAX);
        if shrinks { DORMANT_FILES - 1 } else { reserve + EXTRA_SPARES }
    }

    /// A spare that is no longer needed, to be deleted.
    pub(super) fn surplus_task(&mut self) -> Option<Task> {
        let surplus = self.space.spares.len() > self.max_spares();
        let name = if surplus { self.space.spares.pop() } else { self.space.outgrown.pop() }?;
        Some(Task::Free { name, spare: None })
    }

    /// Updates pressure, dormancy and the segment length. No background work may be in flight.
    pub(super) fn survey_space(&mut self, now: Mono) {
        let live: u64 = self.segments.values().map(|segment| segment.live_bytes).sum();
        let allocatable = self.allocatable();
        let full_length = u64::from(self.options.segment_bytes);
        let left =
            allocatable.saturating_add(self.room()).saturating_sub(self.left_alone(Tier::Value));
        self.space.pressure = if left < full_length {
            Pressure::High
        } else if left < self.used_bytes() / 3 {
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
            && activity < self.segment_bytes() / DORMANT_FRACTION;

        // A segment that is being opened has its length already, and may need a spare of it.
        let opening = self.segments.last_key_value().is_some_and(|(_, last)| last.file.is_none());
        if self.has_short_segments()
            && live.min(allocatable / 2) >= GROW_AT * full_length
            && !opening
        {
            self.space.segment_bytes = self.options.segment_bytes;
            self.space.outgrown = std::mem::take(&mut self.space.spares);
        }
    }

    fn has_short_segments(&self) -> bool {
        self.space.segment_bytes < self.options.segment_bytes
    }

    /// See [`kvorum_core::Store::is_under_pressure`]. An engine's memory is only a write buffer.
    pub(super) fn is_short_of_space(&self) -> bool {
        let index = self.index.table().is_none()
            && self.index.bytes() >= self.options.index_limit_bytes / 4 * 3;
        index || self.space.full || self.space.pressure != Pressure::None
    }

    /// Whether values are being rejected for lack of disk space, or soon may be.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.space.full || self.space.pressure == Pressure::High
    }

    /// Whether dead records are worth a checkpoint and compaction ahead of schedule.
    pub(super) const fn must_reclaim(&self, mostly_dead: bool) -> bool {
        let pressed = match self.space.pressure {
            Pressure::None => false,
            Pressure::Low => mostly_dead,
            Pressure::High => true,
        };
        pressed || self.space.full || self.space.dormant
    }

    /// Bytes of a segment that frames can lie in.
    fn usable_bytes(&self) -> u64 {
        (self.segment_bytes() / BLOCK as u64 - 2) * self.keys.ring().block() as u64
    }

    /// Looks again at what compaction has won: the segments it has emptied, and what it has copied
    /// out of the one it is at.
    pub(super) fn count_returning(&mut self) {
        if self.space.full {
            let emptied = self.emptied().count() as u64 + self.space.in_work;
            let copied = self.maintenance.compaction.as_ref().map_or(0, Compaction::copied);
            self.space.returning = emptied * self.usable_bytes() + copied;
        }
    }

    /// Bytes that can be written without allocating anything.
    fn room(&self) -> u64 {
        let spares = self.space.spares.len() as u64;
        let spare_bytes = self.usable_bytes();
        let left = |segment: Option<&Segment>, used: usize| {
            segment.map_or(0, |segment| segment.data_end().saturating_sub(used) as u64)
        };
        match &self.tail.open {
            Some(open) if open.opens => {
                let used = open.at.offset as usize + open.buffer.len();
                let current = left(self.segments.get(&open.at.segment), used);
                current + spares.saturating_sub(1) * spare_bytes
            }
            open => {
                let pending = open.as_ref().map_or(0, |open| open.buffer.len());
                let used = self.tail.offset as usize + pending;
                left(self.segments.get(&self.tail.segment), used) + spares * spare_bytes
            }
        }
    }

    /// Plans the next segment: from a spare if there are more than the reserve, else from a new
    /// file as long as the disk has space.
    pub(super) fn init(&mut self, number: u32) -> Option<SegmentInit> {
        let Segment { header, incarnation, .. } = self.segments.get(&number)?.clone();
        let reserved = if self.space.dormant { FOR_START } else { self.reserved() };
        let plenty = self.space.spares.len() as u64 > reserved;
        if !plenty && !self.may_allocate(self.segment_bytes()) {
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

    pub(super) fn segment_bytes(&self) -> u64 {
        u64::from(self.space.segment_bytes)
    }

    /// Bytes of all files of the store.
    pub(super) fn used_bytes(&self) -> u64 {
        let initialized = self.segments.values().filter(|segment| segment.file.is_some());
        let segments: u64 = initialized.map(|segment| u64::from(segment.header.bytes)).sum();
        let others = self.space.spares.len() as u64 + self.space.initializing + self.space.in_work;
        let outgrown =
            self.space.outgrown.len() as u64 * u64::from(self.options.initial_segment_bytes());
        segments + outgrown + others * self.segment_bytes() + self.space.checkpoint_bytes
    }

    /// Whether the limit and the disk have room for `bytes` more, and for a checkpoint.
    pub(super) fn may_allocate(&self, bytes: u64) -> bool {
        bytes <= self.allocatable()
    }

    /// Bytes that the limit and the disk leave beside the next checkpoint.
    fn allocatable(&self) -> u64 {
        let allowed = match self.options.max_disk_bytes {
            0 => u64::MAX,
            limit => limit.saturating_sub(self.used_bytes()),
        };
        // A disk that cannot say how much is free may still have it.
        let free = self.disk.free_bytes().unwrap_or(u64::MAX);
        allowed.min(free).saturating_sub(self.checkpoint_reserve())
    }

    /// Room to be left for the next checkpoint: a quarter more than it would take now. A transaction
    /// may write the whole table again, but not more than some ten times what its changes take in
    /// memory.
    fn checkpoint_reserve(&self) -> u64 {
        let size = self.index.keys() * 48 + self.index.key_bytes();
        let reserve = size + size / 4 + BLOCK as u64;
        let reserve =
            if self.has_parity() { checkpoint::len_with_parity(reserve) } else { reserve };
        match self.index.table() {
            None => reserve,
            Some(_) => {
                let most = self.options.index_limit_bytes.saturating_mul(10);
                reserve.max(self.space.checkpoint_bytes).min(most)
            }
        }
    }
}
