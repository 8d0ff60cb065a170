//! The backup format, and the creation, verification and restore of backups.
//!
//! A backup is a dump of each keyspace, the changes made during and after the dump, and a manifest.
//! `docs/internals/formats.md` describes its files.
//!
//! **Invariant:** the manifest is written after every file that it lists is durable. A directory
//! without one is never restored.
//!
//! **Invariant:** a restore publishes nothing before every file that it needs has been verified and
//! loaded.

mod block;
mod create;
mod dump;
mod encryption;
mod error;
mod event;
mod file;
mod flushes;
mod follow;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod inventory;
mod location;
mod manifest;
mod members;
mod names;
mod prune;
mod reader;
mod reads;
mod restore;
mod tail;
#[cfg(test)]
mod tests;
mod time;
mod traffic;
mod uploads;

pub use create::{CreateOptions, create};
pub use dump::Rate;
pub use encryption::Keys;
pub use error::Error;
pub use event::{Event, Observer};
pub use flushes::{Flush, find_flushes};
pub use follow::follow;
pub use inventory::{Listing, State, list};
pub use location::Location;
pub use manifest::Summary;
pub use members::with_members;
pub use prune::{Retention, delete, read_keyspaces};
pub use reader::verify;
pub use restore::{Restore, RestoreOptions, Restored};
pub use time::{format_time, parse_time};
