//! A Rust client of kvorum, over gRPC.
//!
//! ```no_run
//! # async fn example() -> Result<(), kvorum_client::Error> {
//! use kvorum_client::{Client, Options};
//!
//! let client = Client::new(Options::new(["127.0.0.1:50051", "127.0.0.1:50052"]))?;
//! client.put("greeting", "hello").await?;
//! assert_eq!(client.get("greeting").await?.map(|found| found.value), Some("hello".into()));
//! # Ok(())
//! # }
//! ```
//!
//! A request for a key of a strong keyspace goes to the key's leader, if that is one of the
//! endpoints. The client learns the leaders in the background, and not at all with a single
//! endpoint. Any node forwards any request, so all other requests, follower and stale reads, and
//! retries are balanced over the endpoints, skipping unresponsive ones.
//!
//! **Invariant:** a request is retried only if the previous attempt is known not to have been
//! executed, if it is a read, or if it is a write that the keyspace deduplicates by request id.
//! Strong keyspaces do: the client gives every write its own idempotency key and retries until the
//! outcome is known or the timeout expires. In an eventual keyspace a write with an unknown outcome
//! is never retried; the caller gets [`Error::Unknown`] and decides.

mod admin;
pub mod backup;
mod batch;
mod client;
mod cluster;
mod consistency;
mod credentials;
mod endpoints;
mod error;
mod health;
mod keys;
mod options;
mod quarantine;
mod records;
mod repair;
mod request_ids;
mod retry;
mod routing;
mod scan;
mod top_keys;
mod txn;
mod types;
pub mod users;
mod watch;

pub use admin::{Change, KeyspaceSettings};
pub use client::Client;
pub use cluster::{ClusterStatus, KeyspaceInfo, Loss, Member, Move, Partition, Plan, StopCheck};
pub use consistency::{Consistency, Locality};
pub use credentials::Credentials;
pub use error::Error;
pub use health::PartitionHealth;
pub use keys::{KeyChange, KeyStatus};
pub use kvorum_core::limits::{HARD_MAX_STRONG_VALUE, HARD_MAX_VALUE};
pub use kvorum_core::{Executed, Mode, ValueType, Version};
pub use kvorum_tls::{ClientFiles, ClientTls, TlsError};
pub use options::Options;
pub use quarantine::{QuarantinePage, Quarantined};
pub use records::Record;
pub use repair::{KeyspaceRepair, PeerRepair, RepairStatus};
pub use scan::Scan;
pub use top_keys::{TopKey, TopKeys};
pub use txn::{Condition, Step, StepOutcome, Txn, TxnOutcome};
pub use types::{
    Found, NodeInfo, NodeStatus, Operation, OperationResult, Pulse, PutOptions, Waiting, Written,
};
pub use watch::{Changes, Event, EventKind, Watch, Watcher};
