//! Import and export of live Redis servers, RDB files and JSON Lines.
//!
//! Keys travel as records from a source (`source`, `rdb`, `jsonl`, `export`) to a sink
//! (`import`, `export`), a large collection in several. kvorum's strings are read and written over gRPC, which
//! has their tags, and its collections over RESP, which has their elements. `follow` applies the
//! commands of a live Redis after such an import, and the exports to Redis's formats move `DUMP` payloads.
//!
//! **Invariant:** the source is only read.
//!
//! **Invariant:** a key appears under its name whole or not at all, and no retry duplicates an element.
//!
//! **Invariant:** every key that is found is copied, exists with the same contents, has expired, or
//! is reported as skipped, unless the run ends with an error.

mod check;
mod cluster;
mod error;
mod export;
mod fetch;
mod follow;
mod functions;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod import;
mod input;
mod jsonl;
mod link;
mod rdb;
mod record;
mod retry;
mod session;
mod sink;
mod source;

pub use check::{Finding, Verdict, check_redis};
pub use cluster::Cluster;
pub use error::Error;
pub use export::{Copying, Selection, export, export_rdb, export_redis};
pub use follow::follow_redis;
pub use import::{Existing, import_lines};
pub use input::Input;
pub use kvorum_rdb::Target;
pub use rdb::{Rdb, import_rdb};
pub use sink::{Ending, Event};
pub use source::{Extra, Source, import_redis};
