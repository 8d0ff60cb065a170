//! The base types of kvorum: keys and slots, versions, records, layouts, operations, errors and the
//! [`codec`] primitives.
//!
//! Every other crate uses these types, so this one stays small: a type lives here only if two
//! crates use it. Nothing here performs I/O, reads a clock or draws a random number; time is an
//! argument ([`Now`]).
//!
//! **Invariant:** a type of this crate is meaningful on every node: no pointer, no process-local
//! handle, no iteration order that differs between two runs.

mod address;
mod batch;
mod bulk;
mod cache;
mod chunk;
mod clock;
pub mod codec;
mod command;
mod consistency;
mod cross_slot;
pub mod digest;
mod error;
mod feed;
pub mod format;
mod frame;
mod function;
pub mod glob;
pub mod history;
mod identity;
mod key_stats;
mod keyspace;
pub mod layout;
pub mod limits;
#[cfg(feature = "testing")]
#[allow(clippy::indexing_slicing, clippy::panic, reason = "only tests use it")]
pub mod memory_store;
pub mod mirror;
pub mod moves;
mod mutation;
mod node;
mod notification;
mod op;
mod permissions;
mod plural;
mod queue;
mod record;
mod request_memory;
mod session;
mod slot;
mod store;
pub mod text;
mod time;
mod txn;
mod version;

pub use address::{network_of, with_default_port};
pub use batch::{BatchOp, BatchOpKind, WriteBatch};
pub use bulk::{Dump, DumpPage, Load, audit_marker};
pub use cache::{CachePolicy, Eviction, EvictionOrder};
pub use chunk::{Chunk, ChunkCounts};
pub use clock::HybridClock;
pub use command::{Access, CHANNELS, Command, CommandReply, Publication, Wait, WaiterId};
pub use consistency::{Consistency, UnknownConsistency};
pub use cross_slot::{CrossSlotLog, CrossSlotTally};
pub use error::{Error, Executed, Outcome};
pub use feed::{
    Cut, CutProgress, EventKind, FeedCursor, FeedEntry, FeedPage, FeedRead, KeyEvent, Portion,
    SeenOffset, divide_slots,
};
pub use frame::{Frame, Token, Tokens, format_double, shortest_double};
pub use function::{FunctionInfo, FunctionLibrary};
pub use identity::Identity;
pub use key_stats::KeyStats;
pub use keyspace::{ERASURE_TARGET, Keyspace, KeyspaceId, Mode};
pub use layout::{Layout, PartitionId};
pub use node::NodeId;
pub use notification::{Notification, NotifyEvent, NotifyFlags};
pub use op::{Expiry, Item, Op, Reply, Request, Want};
pub use permissions::{Denial, DeniedCall, DeniedObject, Grant, KEYS_ONLY, Permissions, Verbs};
pub use plural::counted;
pub use queue::Queue;
pub use record::{Header, Record, ValueType};
pub use request_memory::{RequestLimits, RequestMemory, Reservation};
pub use session::{IdempotencyKey, RequestId};
pub use slot::{SLOTS, Slot};
pub use store::{
    Change, ColdRead, Cursor, Intent, LookupError, Lookups, Lsn, PREFETCHED, Page, ReadError,
    Refused, ScanLimit, Store, Stored,
};
pub use time::{MAX_TIME_MS, Mono, Now, format_time};
pub use txn::{
    Action, Answer, Compare, Condition, Done, ExpiryIs, Output, RecallSource, Refusal, Step, Txn,
};
pub use version::{Hlc, Version, Writer};
