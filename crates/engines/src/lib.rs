//! Engines that hold the index of a store on the disk, where memory cannot: redb, fjall and
//! `SQLite`, each behind a feature of its own.
//!
//! What an engine must do is said by [`kvorum_storage::Engine`]; everything else about the index is
//! in `kvorum-storage`, which knows none of these libraries. So a file here says how one of them is
//! opened, read and written, and what its errors mean.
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
//! - A library that panics has found corruption: it does not take the thread with it.
//! - After an error of a transaction the library is opened anew, because all of them refuse
//!   everything from then on.

#[cfg(feature = "fjall")]
mod fjall;
#[cfg(any(feature = "fjall", feature = "sqlite"))]
mod folder;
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
