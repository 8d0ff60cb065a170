//! Recent client activity in the status: hot keys and slow requests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::KeyspaceId;

/// The recent hot keys and slow requests of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// The most requested keys, hottest first, estimated from a sample.
    pub hot_keys: Arc<[HotKey]>,
    /// The keys with the largest requests or replies of the last ten minutes, biggest first.
    pub big_keys: Arc<[BigKey]>,
    /// Requests that took long, the newest first.
    pub slow: Arc<[SlowRequest]>,
}

/// A frequently requested key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HotKey {
    /// Its keyspace.
    pub keyspace: KeyspaceId,
    /// The key.
    pub key: Bytes,
    /// How many requests per second were about it at least, over the last ten seconds or so.
    pub per_second: u64,
}

/// A key with large requests or replies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BigKey {
    /// Its keyspace.
    pub keyspace: KeyspaceId,
    /// The key.
    pub key: Bytes,
    /// The size of the largest request or reply.
    pub bytes: usize,
}

/// An entry of the slow request log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowRequest {
    /// Counts the slow requests of this process.
    pub number: u64,
    /// When it was answered, in milliseconds since 1970.
    pub at_ms: u64,
    /// Its keyspace.
    pub keyspace: KeyspaceId,
    /// The operation: `get`, `put`, `delete`, `txn`, `scan` or `count`.
    pub kind: &'static str,
    /// How its key begins; empty if it was about none.
    pub key_start: Bytes,
    /// The length of the key in bytes.
    pub key_len: usize,
    /// From its arrival to its answer.
    pub took: Duration,
    /// How much of that it waited for its turn.
    pub waited: Duration,
    /// The code of the error, if it failed.
    pub error: Option<&'static str>,
    /// Whether it came from a [session](crate::Session), and not through a handle.
    pub from_session: bool,
    /// The address of its gRPC or HTTP client. Redis commands have theirs in [`SlowCommand`].
    pub client: Option<IpAddr>,
}

/// A Redis command in the slow log.
#[derive(Clone, Debug)]
pub struct SlowCommand {
    /// When it replied, in milliseconds since 1970.
    pub at_ms: u64,
    /// Microseconds from its arrival to its reply.
    pub took_us: u64,
    /// The name of its keyspace.
    pub keyspace: String,
    /// Its name and the arguments that the reader may see, shortened.
    pub words: Vec<Bytes>,
    /// The client's address.
    pub client: SocketAddr,
    /// The name from `CLIENT SETNAME`; may be empty.
    pub client_name: String,
}
