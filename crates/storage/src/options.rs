//! Storage options and their validation.

use std::sync::Arc;

use kvorum_core::KeyspaceId;
use kvorum_core::format::UnknownFormat;
use kvorum_core::limits;

use crate::encryption::MasterKey;
use crate::engine::{EngineKind, OpenEngine};
use crate::error::OpenError;
use crate::log::{BLOCK, RECORD_HEADER};
use crate::parallel::Parallel;

/// See [`Options::check_format`].
pub(crate) type CheckFormat = fn(KeyspaceId, &[u8], &[u8]) -> Result<(), UnknownFormat>;

/// The layout settings and limits of a store.
#[derive(Clone, Debug)]
pub struct Options {
    /// Length of a segment file in bytes, a multiple of 4096, 64 KiB to 1 GiB. A turn's frame
    /// holds at most a quarter of it.
    pub segment_bytes: u32,
    /// Until the store is large, segments are just long enough for one frame, but not shorter than
    /// this many bytes. With `segment_bytes` or more, all segments have the full length.
    pub min_segment_bytes: u32,
    /// The longest value in bytes, at most [`limits::HARD_MAX_VALUE`].
    pub max_value: usize,
    /// How much memory the index may take before new keys are refused, in bytes; with an engine,
    /// what has changed in it since the last transaction.
    pub index_limit_bytes: u64,
    /// How much memory recently read values may take, in bytes; zero for no cache.
    pub value_cache_bytes: u64,
    /// The index engine; `None` for memory. It is fixed when the store is created.
    pub engine: Option<Arc<dyn OpenEngine>>,
    /// How much disk space all files together may take, in bytes; zero for what the disk has.
    pub max_disk_bytes: u64,
    /// A checkpoint is written after this many bytes of log, or after as many as the last
    /// checkpoint had if that is more.
    pub checkpoint_min_bytes: u64,
    /// Checks the format version of a record, given its keyspace, key and value. Opening the store
    /// calls it for every intact record of the local keyspaces before anything is written.
    pub check_format: CheckFormat,
    /// The threads that load a checkpoint.
    pub parallel: Parallel,
    /// Compaction begins when this share of the log (in percent, 1 to 99) is dead.
    pub compaction_dead_percent: u8,
    /// How many bytes of moved records compaction adds to one turn's frame, beside twice what the
    /// turn before added to the log.
    pub compaction_turn_bytes: u32,
    /// How fast old segments are read again to verify them, in bytes per second; zero for never.
    pub scrub_bytes_per_second: u64,
    /// A sync of the log is [proved](crate::Store::proved) by one of the durable-LSN file, so that a power
    /// cut cannot make a damaged last frame pass for a torn one. Otherwise every sync counts as proved.
    pub sync_durable_lsn: bool,
    /// With these the store is encrypted: the first one wraps its keyring, each one opens it.
    pub master_keys: Vec<MasterKey>,
    /// Leaves out one rule, to prove that the tests would notice.
    pub mutation: Option<Mutation>,
    /// Frames get no parity, as before version 9, so that a test can migrate them.
    #[cfg(test)]
    pub(crate) omits_parity: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_bytes: 64 << 20,
            min_segment_bytes: 4 << 20,
            max_value: limits::DEFAULT_MAX_VALUE,
            index_limit_bytes: 4 << 30,
            value_cache_bytes: 0,
            engine: None,
            max_disk_bytes: 0,
            checkpoint_min_bytes: 256 << 20,
            check_format: |_, _, _| Ok(()),
            parallel: Parallel::default(),
            compaction_dead_percent: 40,
            compaction_turn_bytes: 64 << 10,
            scrub_bytes_per_second: 4 << 20,
            sync_durable_lsn: false,
            master_keys: Vec::new(),
            mutation: None,
            #[cfg(test)]
            omits_parity: false,
        }
    }
}

impl Options {
    /// The format version of new segments.
    pub(crate) const fn segment_version(&self) -> u8 {
        #[cfg(test)]
        if self.omits_parity {
            return crate::log::segment::NO_PARITY_VERSION;
        }
        kvorum_core::format::SEGMENT.current
    }

    /// Checks the options against their ranges and against each other.
    ///
    /// # Errors
    /// [`OpenError::Options`] that names the setting and the range.
    pub fn validate(&self) -> Result<(), OpenError> {
        let refuse = |text: String| Err(OpenError::Options(text));
        let segment = self.segment_bytes as usize;
        if !segment.is_multiple_of(BLOCK) || !(64 << 10..=1 << 30).contains(&segment) {
            return refuse(format!(
                "segment_bytes is {segment}; it must be a multiple of {BLOCK} from 64 KiB to 1 GiB"
            ));
        }
        if self.max_value > limits::HARD_MAX_VALUE {
            let value = self.max_value;
            let limit = limits::HARD_MAX_VALUE;
            return refuse(format!("max_value is {value}; the limit is {limit}"));
        }
        if self.max_value + limits::MAX_KEY + RECORD_HEADER > self.frame_bytes() {
            return refuse(format!(
                "a value of max_value ({}) does not fit into a quarter of segment_bytes ({segment})",
                self.max_value
            ));
        }
        if !(1..=99).contains(&self.compaction_dead_percent) {
            let percent = self.compaction_dead_percent;
            return refuse(format!("compaction_dead_percent is {percent}; it must be 1 to 99"));
        }
        if let Some(engine) = self.engine_kind_beside_keys() {
            return refuse(format!(
                "the engine {engine} does not encrypt the keys that it holds, so there can be no \
                 master key beside it; choose the engine log or redb, or encrypt the file system"
            ));
        }
        let least = u64::from(self.segment_bytes) * 8;
        if self.max_disk_bytes != 0 && self.max_disk_bytes < least {
            let limit = self.max_disk_bytes;
            return refuse(format!("max_disk_bytes is {limit}; eight segments take {least}"));
        }
        Ok(())
    }

    /// The kind of index.
    #[must_use]
    pub fn engine_kind(&self) -> EngineKind {
        self.engine.as_ref().map_or(EngineKind::Log, |engine| engine.kind())
    }

    /// An engine that is to hold what should be encrypted, but does not write through the store's disk.
    fn engine_kind_beside_keys(&self) -> Option<EngineKind> {
        let kind = self.engine_kind();
        (matches!(kind, EngineKind::Fjall | EngineKind::Sqlite) && !self.master_keys.is_empty())
            .then_some(kind)
    }

    /// How many bytes of records a frame may hold.
    pub(crate) const fn frame_bytes(&self) -> usize {
        self.segment_bytes as usize / 4
    }

    /// The length of a new store's segments: the largest frame, encryption overhead and headers.
    pub(crate) fn initial_segment_bytes(&self) -> u32 {
        let frame = self.segment_bytes / 4;
        let block = BLOCK as u32;
        let bytes = (frame + frame / 16 + 5 * block).max(self.min_segment_bytes);
        bytes.min(self.segment_bytes).next_multiple_of(block)
    }
}

/// A rule that can be left out, to prove that the tests would notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// A frame counts as durable without a sync. Only the next one syncs it, so that a power cut
    /// leaves a log that looks whole.
    SkipSync,
    /// A new segment's name is not synced before its first frame.
    SkipDirectorySync,
    /// Every incarnation of every segment has the same epoch, so frames of former incarnations
    /// verify.
    ConstantEpoch,
    /// Recovery counts the last frame as durable because it could be read.
    TrustUnproved,
    /// Recovery takes every hole of the last segment for a torn tail.
    HolesAreTails,
    /// Recovery forgets an earlier corruption marker.
    ForgetMarker,
    /// Every start uses the same start number.
    RepeatStart,
    /// A segment is freed before the copies of its records are durable.
    FreeBeforeCopies,
    /// A segment is freed although its newest record is not below the checkpoint.
    FreeAboveCheckpoint,
    /// A checkpoint becomes valid before the log is durable up to it.
    CheckpointAheadOfLog,
    /// The old checkpoint is deleted before the new one is complete.
    DropCheckpointFirst,
    /// Replay of a moved record creates keys that are not there.
    MovedCreates,
    /// Compaction does not look again whether a record is still live when it copies it.
    CopyDead,
    /// Values are returned without looking at their checksum.
    TrustValues,
    /// Compaction drops live records that fail their checksum.
    DropCorrupt,
    /// A record that is not durable does not say so.
    RevealPending,
    /// Records are taken however little space is left.
    IgnoreSpace,
    /// Values are taken until deletes have only the room of compaction left.
    NoRoomForDeletes,
    /// A new checkpoint is read back from the cache, not from the device.
    ReadBackCache,
    /// A checkpoint that scrub finds corrupted is left as it is.
    KeepBadCheckpoint,
    /// The corruption marker is voided while the log that a start replays is still corrupted.
    VoidMarkerEarly,
    /// A commit begins in a frame that has no room for all of it.
    CommitInPart,
    /// Replay does not remove what was removed.
    ForgetRemovals,
    /// A segment is freed before the removal of what was in it is durable.
    FreeBeforeRemovals,
    /// The hash of a record that is replaced stays in the sums.
    KeepReplaced,
    /// A data key is forgotten while files are still encrypted with it.
    DropKeysEarly,
    /// A data key is used before the keyring that holds it is durable.
    UseKeysEarly,
    /// Segments from before the store was encrypted become spares.
    RecyclePlain,
    /// Recovery keeps a last frame whose values may be torn.
    KeepTornValues,
    /// An applied record still points to where its batch was before recovery rewrote the tail.
    KeepStagedAddress,
    /// Replay clears slots whose checkpoint block is newer than the record.
    ClearCovered,
}

impl Mutation {
    /// Every mutation.
    pub const ALL: [Mutation; 31] = [
        Mutation::SkipSync,
        Mutation::SkipDirectorySync,
        Mutation::ConstantEpoch,
        Mutation::TrustUnproved,
        Mutation::HolesAreTails,
        Mutation::ForgetMarker,
        Mutation::RepeatStart,
        Mutation::FreeBeforeCopies,
        Mutation::FreeAboveCheckpoint,
        Mutation::CheckpointAheadOfLog,
        Mutation::DropCheckpointFirst,
        Mutation::MovedCreates,
        Mutation::CopyDead,
        Mutation::TrustValues,
        Mutation::DropCorrupt,
        Mutation::RevealPending,
        Mutation::IgnoreSpace,
        Mutation::NoRoomForDeletes,
        Mutation::ReadBackCache,
        Mutation::KeepBadCheckpoint,
        Mutation::VoidMarkerEarly,
        Mutation::CommitInPart,
        Mutation::ForgetRemovals,
        Mutation::FreeBeforeRemovals,
        Mutation::KeepReplaced,
        Mutation::DropKeysEarly,
        Mutation::UseKeysEarly,
        Mutation::RecyclePlain,
        Mutation::KeepTornValues,
        Mutation::KeepStagedAddress,
        Mutation::ClearCovered,
    ];
}
