//! Command semantics of strong keyspaces.
//!
//! A leader runs each write once, as an [`Evaluation`] against the store and an [`Overlay`] of its
//! unapplied writes, and replicates the effects. A [`Reader`] answers reads from the store alone.
//! This crate has no log or peers, and does not deduplicate requests.
//!
//! **Invariant:** evaluation never writes to the store. Raft entries of formats 2 and 3 hold
//! commands that every replica evaluates, so the results of those commands must not change.

mod action;
mod decimal;
mod deletions;
mod evaluate;
mod overlay;
mod reader;

pub use deletions::Deletions;
pub use evaluate::{CommandError, Evaluation, command_version};
pub use overlay::{CorruptValue, FullKey, Overlay, Savepoint};
pub use reader::{ReadError, Reader, ends_batch};
