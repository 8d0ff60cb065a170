//! A log-structured store. One log per node is both the write-ahead log (WAL) and the home of all
//! data and metadata. An ordered index maps each key to its newest record.
//!
//! A turn of the node: the shard puts records ([`kvorum_core::Store`]), the driver seals them into
//! one frame ([`Store::seal`]), runs the [`SyncJob`] (inline, on a thread, or with a simulated
//! delay) and completes it ([`Store::complete`]); from then on the records are durable. One job is
//! in flight; meanwhile the next turns fill the next frame. [`Store::maintain`] hands out the
//! background work: spare segments, checkpoints, compaction, scrub.
//!
//! ```
//! use std::sync::Arc;
//!
//! use kvorum_core::{KeyspaceId, Mono, Record, Slot, Store as _, ValueType, Version};
//! use kvorum_storage::{MemDisk, Options, Seed, Store};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let options = Options { segment_bytes: 1 << 20, max_value: 1 << 16, ..Options::default() };
//! let seed = Seed { bytes: [7; 32] }; // from the operating system, in earnest
//! let (mut store, recovery) = Store::open(Arc::new(MemDisk::default()), options, seed)?;
//! assert!(recovery.blank);
//!
//! let slot = Slot::of(b"key");
//! let lsn = store.put(Record {
//!     keyspace: KeyspaceId::DEFAULT,
//!     slot,
//!     key: "key".into(),
//!     version: Version::default(),
//!     value_type: ValueType::STRING,
//!     tag: 0,
//!     expire_ms: 0,
//!     value: Some("value".into()),
//! })?;
//! if let Some(job) = store.seal() {
//!     let done = job.run();
//!     assert!(store.complete(done)? >= lsn);
//! }
//! if let Some(work) = store.maintain(Mono(0)) {
//!     let done = work.run();
//!     store.work_done(done);
//! }
//! let (stored, value) = store.value(KeyspaceId::DEFAULT, slot, b"key")?.ok_or("absent")?;
//! assert_eq!((stored.pending, value.as_ref()), (None, &b"value"[..]));
//! # Ok(())
//! # }
//! ```
//!
//! An index that exceeds memory goes into an [`Engine`] ([`Options::engine`]); the log is the same.
//!
//! This crate has no version rules (the caller compares), no replication, no clock, no random
//! numbers, no threads. All I/O goes through [`Disk`], so the same code runs on a real disk and on
//! [`SimDisk`].
//!
//! **Invariants**
//! - No block is written twice in one incarnation of a segment. Each incarnation has a new epoch
//!   that seeds all checksums, so stale data never verifies.
//! - Recovery trusts only frames that a later frame proves synced; it rewrites the rest first.
//! - A segment is freed only when its relocated records are durable and its newest record is
//!   covered by the newest checkpoint.
//! - Encryption changes only the payload size of a block. The nonce is the block's position in a
//!   file incarnation, which has its own key.
//! - A checksum failure causes an error or a repair, never an absent key. A single-bit error is
//!   corrected, if an independent check confirms the result. One bad block of a frame, or of each
//!   mebibyte of a checkpoint, is rebuilt from parity.
//! - With an engine, no read result may leave the node before [`Store::check_reads`] succeeds.
//! - After [`Store::seed_digests`], the digests equal a full rehash of the index; scrub verifies
//!   this.
//!
//! The layout of every file is in `docs/internals/formats.md`, the reasons in
//! `docs/design/0001-the-log-is-the-store.md` and `docs/design/0013-the-index-on-disk.md`.

mod cache;
mod checkpoint;
mod checksum;
mod corruption;
mod disk;
mod encryption;
mod engine;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
#[allow(clippy::expect_used, clippy::indexing_slicing)]
pub mod fuzzing;
mod index;
mod inventory;
mod log;
mod options;
mod parallel;
mod parity;
mod recovery;
mod store;

// The adapter for redb runs over any disk: here over one on which the power goes at every call.
#[cfg(test)]
extern crate self as kvorum_storage;
#[cfg(test)]
#[path = "../../engines/src/redb_file.rs"]
mod redb_file;
#[cfg(test)]
#[path = "../../engines/src/reopened.rs"]
mod reopened;

pub use corruption::{Cause, Corruption};
pub use disk::{DirectoryLock, Disk, DiskFile, MemDisk, RealDisk, SimDisk, Survival};
pub use encryption::{KeyId, MasterKey};
pub use engine::{Batch, Engine, EngineKind, Fill, OpenEngine, Visit};
pub use error::{Fatal, OpenError};
pub use options::{Mutation, Options};
pub use parallel::Parallel;
pub use store::{
    KeyStatus, ReadDone, ReadJob, Recovery, Seed, Stats, Store, SyncDone, SyncJob, Work, WorkDone,
};
