//! Admission control for disk space and index memory.
//!
//! Segments are preallocated, so a frame write never hits a full disk. When allocation fails,
//! values are rejected first, and tombstones once only the reserves for compaction and the next
//! start remain.
//!
//! Deletes must succeed because nothing else reclaims space. Each uses a log block and frees
//! nothing until compaction finds a sufficiently dead segment. So their reserve grows with the log
//! ([`Capacity::reserved`]): when it is used up, that share of the log is dead and some segment is
//! worth compacting.
//!
//! Records of local keyspaces and commits are never rejected. Some have reserved space: the caller
//! first checks capacity for all its outstanding writes, on top of the reserves that values or
//! deletes must leave. The others (votes, hard states, node metadata) are few and small and each
//! supersedes its predecessor, so compaction keeps up. They may use the compaction and startup
//! reserves rather than fail.
//!
//! Reserves are counted in segments, and segments start small ([`Space::survey`]). A *dormant*
//! store, nearly empty and hardly written to, has little to delete or compact and keeps only
//! [`DORMANT_FILES`] files.

use kvorum_core::{Intent, Record, Refused, mutated};

use super::{Pressure, Space};
use crate::log::segment::Segment;
use crate::log::{BLOCK, RECORD_HEADER, frame};
use crate::options::Mutation;
use crate::store::contents::Contents;
use crate::{checkpoint, parity};

/// Segments that only the next start uses.
pub(in crate::store) const FOR_START: u64 = 1;
/// Segments for what compaction has copied and not freed yet.
const FOR_COMPACTION: u64 = 2;
/// Segments for deletes: one fills while the other is compacted ...
const FOR_DELETES: u64 = 2;
/// ... or one for this many of the log, if that is more.
pub(in crate::store) const LOG_PER_DELETES: u64 = 32;
/// Freed segments are recycled until there are at least this many spares more than are wanted.
const EXTRA_SPARES: usize = 4;
/// The active segment, the next one, and one for the next start.
const DORMANT_FILES: usize = 3;

/// The space priority of a record; later tiers are rejected last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Tier {
    Value,
    /// Values that a Raft leader has admitted already.
    Replicated,
    /// The bookkeeping of consumers. It goes on a little longer than any other value.
    Consumer,
    Tombstone,
    Copy,
}

/// A read-only view of what decides how much more the store can take.
pub(in crate::store) struct Capacity<'a> {
    pub(super) space: &'a Space,
    pub(super) contents: Contents<'a>,
}

impl Capacity<'_> {
    /// Decides whether a record is taken.
    ///
    /// # Errors
    /// [`Refused::DiskFull`] and [`Refused::IndexFull`].
    pub(in crate::store) fn admit(
        &self,
        record: &Record,
        shrinks: impl FnOnce() -> bool,
    ) -> Result<(), Refused> {
        if RECORD_HEADER + record.weight() > self.contents.options.frame_bytes() {
            // Front ends refuse such a value before; a peer with larger limits may still send one.
            return Err(Refused::TooLarge);
        }
        if record.keyspace.is_local() {
            return Ok(());
        }
        let tier = if record.value.is_some() { Tier::Value } else { Tier::Tombstone };
        if !(self.has_room(tier) || shrinks() && self.has_room(Tier::Tombstone)) {
            return Err(Refused::DiskFull);
        }
        let limit = self.contents.options.index_limit_bytes;
        // Deletes go on for a while: they may be of keys that only other nodes have.
        let limit = if tier == Tier::Tombstone { limit + limit / 8 } else { limit };
        if self.contents.index.bytes() < limit {
            return Ok(());
        }
        if self.contents.index.has_room_for(record.keyspace, record.slot, &record.key) {
            Ok(())
        } else {
            Err(Refused::IndexFull)
        }
    }

    /// Decides whether something may be promised that will be written later.
    ///
    /// # Errors
    /// [`Refused::DiskFull`] and [`Refused::IndexFull`].
    pub(in crate::store) fn admit_later(
        &self,
        intent: Intent,
        commits: usize,
        bytes: usize,
    ) -> Result<(), Refused> {
        let limit = self.contents.options.index_limit_bytes;
        let (tier, limit) = match intent {
            Intent::NewKey => (Tier::Value, limit),
            Intent::Value => (Tier::Value, limit + limit / 8),
            // What is in the entries was admitted by the leader, and they do not stay.
            Intent::Append => (Tier::Replicated, limit + limit / 4),
            Intent::Consume => (Tier::Consumer, limit + limit / 8 * 3),
            // An engine holds removals in memory until it has written them.
            Intent::Delete if self.contents.index.table().is_some() => {
                (Tier::Tombstone, limit + limit / 2)
            }
            Intent::Delete => (Tier::Tombstone, u64::MAX),
        };
        // Each commit may be alone in a frame, and the end of a segment stays empty when the next
        // frame does not fit: less than a third of a full-length segment, or half of a short one.
        let parity = parity::CHECKSUM + BLOCK;
        let padding = commits.saturating_mul(BLOCK + frame::HEADER + frame::OPENING + parity);
        let unused = if self.has_short_segments() { bytes } else { bytes / 2 };
        let need = bytes.saturating_add(unused).saturating_add(padding) as u64;
        if !self.has_room_beside(tier, need) {
            return Err(Refused::DiskFull);
        }
        if self.contents.index.bytes() < limit { Ok(()) } else { Err(Refused::IndexFull) }
    }

    /// Whether records of a tier are taken.
    pub(in crate::store) fn has_room(&self, tier: Tier) -> bool {
        if !self.space.full || mutated!(self.contents.options, Mutation::IgnoreSpace) {
            return true;
        }
        self.room_of(tier) >= self.left_alone(tier)
    }

    /// Whether `bytes` more can be written and records of a tier are still taken then.
    pub(in crate::store) fn has_room_beside(&self, tier: Tier, bytes: u64) -> bool {
        let needed = self.left_alone(tier).saturating_add(bytes);
        let missing = needed.saturating_sub(self.room_of(tier)).div_ceil(self.usable_bytes());
        let allocatable = |segments: u64| {
            !self.space.full && self.may_allocate(segments.saturating_mul(self.segment_bytes()))
        };
        missing == 0
            || allocatable(missing)
            || mutated!(self.contents.options, Mutation::IgnoreSpace)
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
    pub(in crate::store) fn left_alone(&self, tier: Tier) -> u64 {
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

    /// See [`crate::Store::capacity_bytes`].
    pub(in crate::store) fn max_live_bytes(&self) -> u64 {
        let log =
            self.allocatable().saturating_add(self.used_bytes() - self.space.checkpoint_bytes);
        let segments = (log / self.segment_bytes()).saturating_sub(self.reserved() + 1);
        segments * self.usable_bytes() / 8 * 7
    }

    /// How many spare segments values leave alone.
    pub(in crate::store) fn reserved(&self) -> u64 {
        let for_deletes = FOR_DELETES.max(self.contents.segments.len() as u64 / LOG_PER_DELETES);
        let for_deletes = if mutated!(self.contents.options, Mutation::NoRoomForDeletes) {
            0
        } else {
            for_deletes
        };
        FOR_START + FOR_COMPACTION + for_deletes
    }

    /// How many spare segments are kept ready.
    pub(in crate::store) fn wanted_spares(&self) -> usize {
        if self.space.dormant {
            return DORMANT_FILES.saturating_sub(self.contents.segments.len()).max(1);
        }
        usize::try_from(self.reserved() + 1).unwrap_or(usize::MAX)
    }

    /// How many spare segments are kept at most.
    pub(in crate::store) fn max_spares(&self) -> usize {
        // Under pressure, something else might take the space that is given back.
        let shrinks = self.space.dormant && self.space.pressure == Pressure::None;
        let reserve = usize::try_from(self.reserved() + 1).unwrap_or(usize::MAX);
        if shrinks {
            return DORMANT_FILES - 1;
        }
        // A checkpoint frees a whole interval of the log at once, and the next interval needs as much.
        // A segment that is deleted instead must be filled with zeros again.
        let interval = self.contents.options.checkpoint_min_bytes.div_ceil(self.segment_bytes());
        let interval = if self.space.pressure == Pressure::None { interval } else { 0 };
        reserve.saturating_add(EXTRA_SPARES.max(usize::try_from(interval).unwrap_or(usize::MAX)))
    }

    pub(in crate::store) fn has_short_segments(&self) -> bool {
        self.space.segment_bytes() < self.contents.options.segment_bytes
    }

    /// See [`kvorum_core::Store::is_under_pressure`]. An engine's memory is only a write buffer.
    pub(in crate::store) fn is_short_of_space(&self) -> bool {
        let index = self.contents.index.table().is_none()
            && self.contents.index.bytes() >= self.contents.options.index_limit_bytes / 4 * 3;
        index || self.space.full || self.space.pressure != Pressure::None
    }

    /// See [`kvorum_core::Store::is_crowded`]. The last third of the log keeps compaction cheap.
    pub(in crate::store) fn is_crowded(&self, live_bytes: u64) -> bool {
        let index = self.contents.index.table().is_none()
            && self.contents.index.bytes() >= self.contents.options.index_limit_bytes / 8 * 7;
        index || live_bytes > self.max_live_bytes() / 3 * 2
    }

    /// Whether values are being rejected for lack of disk space, or soon may be.
    pub(in crate::store) fn is_nearly_full(&self) -> bool {
        self.space.full || self.space.pressure == Pressure::High
    }

    /// Whether dead records are worth a checkpoint and compaction ahead of schedule.
    pub(in crate::store) const fn must_reclaim(&self, mostly_dead: bool) -> bool {
        let pressed = match self.space.pressure {
            Pressure::None => false,
            Pressure::Low => mostly_dead,
            Pressure::High => true,
        };
        pressed || self.space.full || self.space.dormant
    }

    /// Bytes of a segment that frames can lie in.
    pub(in crate::store) fn usable_bytes(&self) -> u64 {
        (self.segment_bytes() / BLOCK as u64 - 2) * self.contents.keys.ring().block() as u64
    }

    /// Bytes that can be written without allocating anything.
    pub(in crate::store) fn room(&self) -> u64 {
        let spares = self.space.spares.len() as u64;
        let spare_bytes = self.usable_bytes();
        let left = |segment: Option<&Segment>, used: usize| {
            segment.map_or(0, |segment| segment.data_end().saturating_sub(used) as u64)
        };
        match &self.contents.tail.open {
            Some(open) if open.opens => {
                let used = open.at.offset as usize + open.buffer.len();
                let current = left(self.contents.segments.get(&open.at.segment), used);
                current + spares.saturating_sub(1) * spare_bytes
            }
            open => {
                let pending = open.as_ref().map_or(0, |open| open.buffer.len());
                let used = self.contents.tail.offset as usize + pending;
                left(self.contents.segments.get(&self.contents.tail.segment), used)
                    + spares * spare_bytes
            }
        }
    }

    pub(in crate::store) fn segment_bytes(&self) -> u64 {
        u64::from(self.space.segment_bytes())
    }

    /// Bytes of all files of the store.
    pub(in crate::store) fn used_bytes(&self) -> u64 {
        let initialized = self.contents.segments.values().filter(|segment| segment.file.is_some());
        let segments: u64 = initialized.map(|segment| u64::from(segment.header.bytes)).sum();
        let others = self.space.spares.len() as u64 + self.space.initializing + self.space.in_work;
        let outgrown = self.space.outgrown.len() as u64
            * u64::from(self.contents.options.initial_segment_bytes());
        segments + outgrown + others * self.segment_bytes() + self.space.checkpoint_bytes
    }

    /// Whether the limit and the disk have room for `bytes` more, and for a checkpoint.
    pub(in crate::store) fn may_allocate(&self, bytes: u64) -> bool {
        bytes <= self.allocatable()
    }

    /// Bytes that the limit and the disk leave beside the next checkpoint.
    pub(in crate::store) fn allocatable(&self) -> u64 {
        let allowed = match self.contents.options.max_disk_bytes {
            0 => u64::MAX,
            limit => limit.saturating_sub(self.used_bytes()),
        };
        // A disk that cannot say how much is free may still have it.
        let free = self.contents.disk.free_bytes().unwrap_or(u64::MAX);
        allowed.min(free).saturating_sub(self.checkpoint_reserve())
    }

    /// Room to be left for the next checkpoint: a quarter more than it would take now. A transaction
    /// may write the whole table again, but not more than some ten times what its changes take in
    /// memory.
    fn checkpoint_reserve(&self) -> u64 {
        let size = self.contents.index.keys() * 48 + self.contents.index.key_bytes();
        let reserve = size + size / 4 + BLOCK as u64;
        let reserve = checkpoint::len_with_parity(reserve);
        match self.contents.index.table() {
            None => reserve,
            Some(_) => {
                let most = self.contents.options.index_limit_bytes.saturating_mul(10);
                reserve.max(self.space.checkpoint_bytes).min(most)
            }
        }
    }
}
