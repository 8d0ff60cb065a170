//! The store: the log, the index and their interface to the node's driver.

mod checkpoint;
mod cold;
mod commit;
mod compaction;
mod contents;
mod keys;
mod live_read;
mod load;
mod maintain;
mod open;
mod read;
mod reclaim;
mod scrub;
mod space;
mod sync;
mod transaction;
mod turn;
mod values;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_core::{Hlc, KeyspaceId, Lsn, Mono, Slot};

use crate::cache::ValueCache;
use crate::corruption::Corruption;
use crate::disk::{DirectoryLock, Disk};
use crate::index::Index;
use crate::log::Address;
use crate::log::durable_lsn::DurableLsnFile;
use crate::log::segment::Segment;
use crate::options::Options;
use cold::ColdReads;
use keys::Keys;
use maintain::Maintenance;
use space::{Capacity, Space, Tier};
use turn::Tail;

pub use cold::{ReadDone, ReadJob};
pub use keys::KeyStatus;
pub use sync::{SyncDone, SyncJob};
pub use work::{Work, WorkDone};

/// Randomness from the caller, new at every start: the store draws none itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Seed {
    /// Bytes that no one can guess and that never were used before.
    pub bytes: [u8; 32],
}

/// The recovery report from opening a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// Identifies this incarnation of the log: new whenever the store was blank or lost something.
    pub log_id: u128,
    /// Counts the starts of this store, from one; durable before anybody sees it.
    pub start: u32,
    /// Everything up to here is durable now.
    pub recovered: Lsn,
    /// The store did not exist before.
    pub blank: bool,
    /// Durable records are missing, since this start or an earlier one.
    pub corruption: Option<Corruption>,
    /// The largest clock reading of any version in the store.
    pub highest: Hlc,
}

/// The store of one node over one [`Disk`].
pub struct Store {
    disk: Arc<dyn Disk>,
    options: Options,
    seed: Seed,
    keys: Keys,
    store_id: u128,
    log_id: u128,
    start: u32,
    marker: Option<Corruption>,
    ambiguous_tail: bool,
    highest: Hlc,
    index: Index,
    cache: ValueCache,
    cold: ColdReads,
    segments: BTreeMap<u32, Segment>,
    tail: Tail,
    durable_file: Arc<DurableLsnFile>,
    space: Space,
    maintenance: Maintenance,
    syncs: u64,
    /// A buffer for the values of applied records.
    outline: BytesMut,
    /// The addresses of the aliases that are not in the index yet. After a restart their batches are
    /// copied instead.
    aliases: BTreeMap<(KeyspaceId, Slot, Bytes), Address>,
    /// Bytes of the records that commits and puts have appended.
    logged_bytes: u64,
    /// The directory is ours as long as the store or one of its jobs lives. It is let go last: an
    /// engine writes when it is closed.
    lock: Arc<DirectoryLock>,
}

/// Store statistics for operators and metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Bytes of all files: segments, spares, checkpoints.
    pub disk_bytes: u64,
    /// The configured limit of those; zero for none.
    pub disk_limit_bytes: u64,
    /// Bytes that can still be allocated on the disk.
    pub free_bytes: u64,
    /// No segment can be allocated: values are or will soon be refused.
    pub disk_full: bool,
    /// Segments that hold a part of the log.
    pub segments: u64,
    /// Segments ready to be used.
    pub spares: u64,
    /// Bytes of records that the index points to.
    pub live_bytes: u64,
    /// Bytes of frames that it does not point to: dead records, headers, padding.
    pub dead_bytes: u64,
    /// Keys, tombstones included.
    pub keys: u64,
    /// Memory of the index, estimated.
    pub index_bytes: u64,
    /// The configured limit of it.
    pub index_limit_bytes: u64,
    /// Memory of the value cache.
    pub cache_bytes: u64,
    /// The LSN that the newest checkpoint reaches everywhere; zero without one.
    pub checkpoint: Lsn,
    /// Bytes of log that a start would replay.
    pub replay_bytes: u64,
    /// Bytes of the records that were appended since the start, without those of compaction.
    pub logged_bytes: u64,
    /// Frames synced since the start.
    pub syncs: u64,
    /// Background work that failed since the start.
    pub failures: u64,
    /// The last of those jobs, and its error.
    pub last_failure: Option<(&'static str, std::io::ErrorKind)>,
    /// Records found corrupt since the start.
    pub corrupt: u64,
    /// Files and table rows in which a single-bit error was corrected since the start.
    pub corrected: u64,
    /// Slots whose sums scrub has found wrong, and put right, since the start.
    pub wrong_sums: u64,
    /// How fast scrub may read, in bytes per second; zero for never.
    pub scrub_bytes_per_second: u64,
    /// When scrub had last read and hashed everything; nothing while its first round goes on.
    pub scrubbed: Option<Mono>,
}

impl Store {
    const fn capacity(&self) -> Capacity<'_> {
        self.space.capacity(self.contents())
    }

    /// An estimate of the live bytes that fit before the disk is full: the segments beside the spares
    /// and checkpoints, less an eighth for padding and dead records.
    #[must_use]
    pub fn capacity_bytes(&self) -> u64 {
        self.capacity().max_live_bytes()
    }

    /// The corruption marker that stands, if any; see [`Store::rebuilt`].
    #[must_use]
    pub const fn corruption(&self) -> Option<Corruption> {
        self.marker
    }

    /// Current statistics. Queries the disk for its free space.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let live_bytes = kvorum_core::Store::live_bytes(self);
        let used: u64 = self.segments.values().map(Segment::used).sum();
        Stats {
            disk_bytes: self.capacity().used_bytes(),
            disk_limit_bytes: self.options.max_disk_bytes,
            free_bytes: self.disk.free_bytes().unwrap_or(0),
            // A dormant store tries no allocation, but refuses values if it could not make its reserve.
            disk_full: self.space.is_full() || !self.capacity().has_room_beside(Tier::Value, 0),
            segments: self.segments.len() as u64,
            spares: self.space.spares() as u64,
            live_bytes,
            dead_bytes: used.saturating_sub(live_bytes),
            keys: self.index.keys(),
            index_bytes: self.index.bytes(),
            cache_bytes: self.cache.bytes(),
            index_limit_bytes: self.options.index_limit_bytes,
            checkpoint: self.maintenance.checkpoints.covered(),
            replay_bytes: self.replay_bytes(),
            logged_bytes: self.logged_bytes,
            syncs: self.syncs,
            failures: self.maintenance.failures,
            last_failure: self.maintenance.last_failure,
            corrupt: self.maintenance.corrupt,
            corrected: self.maintenance.corrected,
            wrong_sums: self.maintenance.wrong_sums,
            scrub_bytes_per_second: self.options.scrub_bytes_per_second,
            scrubbed: self.maintenance.scrub.done_at(),
        }
    }
}

#[cfg(test)]
mod tests;
