//! Command semantics of strong keyspaces.
//!
//! A leader runs each write once, as an [`Evaluation`] against the store and an [`Overlay`] of its
//! unapplied writes, and replicates the effects. A [`Reader`] answers reads from the store alone.
//! An evaluation that outlasts a slice of time starts again as a [`Task`], which can be suspended.
//! This crate has no log or peers, and does not deduplicate requests.
//!
//! Each Redis data command is a [`Spec`] that yields a [`Plan`]: a transaction and the rendering of
//! its answer. The front end, MULTI and `redis.call` all run that plan. String commands consist of
//! ordinary steps; the others are one step that the leader interprets against `collection`s.
//!
//! **Invariant:** evaluation never writes to the store. Raft entries of formats 2 and 3 hold
//! commands that every replica evaluates, so the results of those commands must not change.

mod action;
mod args;
mod bulk;
mod cache;
mod collection;
mod db;
mod decimal;
mod deletions;
mod empty;
mod error;
mod error_codes;
mod evaluate;
mod import_mode;
mod key_spec;
mod meter;
pub mod moves;
mod names;
mod notify;
mod overlay;
mod plan;
mod prefetch;
mod read_set;
mod reader;
mod redis;
mod runtime;
mod spec;
mod strings;
mod task;
#[cfg(test)]
mod testing;
mod time_offset;
mod time_share;
mod view;

pub use args::parse_integer;
pub use cache::Cache;
pub use collection::{
    Defect, GARBAGE, PAGE, PageSizes, Rewind, ValueCache, audited_pages, evict, expire,
    is_retained, is_timer, is_unlink_marker, page_prefix, pages_of_collection, pages_of_garbage,
    unlinked_keys, verify_collection,
};
pub use deletions::Deletions;
pub use empty::{evaluate_empty, read_empty};
pub use error::{CommandError, ErrorReply};
pub use evaluate::{Evaluation, command_version};
pub use import_mode::ImportMode;
pub use key_spec::{BeginSearch, FindKeys, KeySpec};
pub use meter::Suspender;
pub use names::Names;
pub use overlay::{CorruptValue, FullKey, Growth, Overlay, Savepoint};
pub use plan::{Invocation, Plan, Render};
pub use prefetch::{Prefetcher, collect_misses, defer_misses};
pub use reader::{ReadError, Reader, ends_batch};
pub use redis::{BlockingTimeout, blocking_timeout, find, specs, string_encoding, transaction};
pub use redis::{
    INQUIRIES, SetOptions, TimeUnit, field_expiry_op, time_to_live, trace_calls, transfer,
};
pub use runtime::{Environment, Inquiry, Runtime};
pub use spec::{Run, Spec, carries_payload};
pub use strings::paged_len;
pub use task::{Finished, Task, TaskPermit};
pub use time_offset::TimeOffset;
pub use time_share::{Place, TimeShare};
