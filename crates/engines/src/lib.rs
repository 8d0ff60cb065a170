//! On-disk index engines for stores whose index exceeds memory: redb, fjall and `SQLite`, each
//! behind a feature.
//!
//! [`kvorum_storage::Engine`] defines the contract. All other index logic is in `kvorum-storage`,
//! which depends on none of these libraries. Each adapter only opens, reads and writes its database
//! and maps its errors.
//!
//! ```
//! use std::sync::Arc;
//!
//! use kvorum_engines::Redb;
//! use kvorum_storage::{MemDisk, Options, Seed, Store};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let engine = Redb { cache_bytes: 64 << 20 };
//! let options = Options { engine: Some(Arc::new(engine)), ..Options::default() };
//! let seed = Seed { bytes: [7; 32] }; // from the operating system, in earnest
//! let (store, recovery) = Store::open(Arc::new(MemDisk::default()), options, seed)?;
//! assert!(recovery.blank && store.check_reads().is_ok());
//! # Ok(())
//! # }
//! ```
//!
//! **Invariants**
//! - A library panic is caught and treated as corruption.
//! - The database is reopened after a failed transaction, because all three libraries reject every
//!   later call.

#[cfg(any(feature = "fjall", feature = "sqlite"))]
mod directory;
#[cfg(feature = "fjall")]
mod fjall;
#[cfg(feature = "redb")]
mod redb;
#[cfg(feature = "redb")]
mod redb_file;
mod reopened;
#[cfg(feature = "sqlite")]
mod sqlite;

#[cfg(feature = "fjall")]
pub use self::fjall::Fjall;
#[cfg(feature = "redb")]
pub use self::redb::Redb;
#[cfg(feature = "sqlite")]
pub use self::sqlite::Sqlite;

#[cfg(test)]
#[cfg(all(feature = "fjall", feature = "redb", feature = "sqlite"))]
mod tests;
