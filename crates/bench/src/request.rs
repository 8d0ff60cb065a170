//! Requests, outcomes and connection settings shared by all transports.

use bytes::Bytes;
use kvorum_client::{ClientTls, Credentials};
use kvorum_core::Consistency;

/// One request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Read a key.
    Get {
        /// The key.
        key: Bytes,
    },
    /// Write a key.
    Put {
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
    },
    /// Read several items.
    Scan {
        /// Their keys begin with this.
        prefix: Bytes,
        /// At most so many.
        limit: u32,
    },
}

/// The keys of a watch.
#[derive(Clone, Debug)]
pub enum Watched {
    /// One key.
    Key(Bytes),
    /// All keys with a prefix, whose last byte is below 255.
    Prefix(Bytes),
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It did what it should.
    Done,
    /// It read a key that does not exist.
    Missing,
    /// It failed; the text begins with the code of the error.
    Failed(String),
}

/// The code at the beginning of the text of a failure.
#[must_use]
pub fn code_of(failure: &str) -> &str {
    failure.split(' ').next().unwrap_or_default()
}

/// Connection settings.
#[derive(Clone, Debug)]
pub struct ConnectOptions {
    /// Which protocol.
    pub protocol: Protocol,
    /// `host:port`, with `redis://` or `rediss://` in front or without.
    pub address: String,
    /// The certificates, if the cluster speaks TLS.
    pub tls: Option<ClientTls>,
    /// The keyspace.
    pub keyspace: String,
    /// The Redis database to select.
    pub database: Option<u32>,
    /// Whether each batch with writes is followed by Redis's `WAIT 1`.
    pub wait_for_replica: bool,
    /// How many replicas must take part, if not as many as the keyspace says.
    pub consistency: Option<Consistency>,
    /// How long a request may take.
    pub timeout: std::time::Duration,
    /// What the client shows.
    pub credentials: Credentials,
}

/// A protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Protocol {
    /// The Redis protocol: pipelined commands on one connection.
    Resp,
    /// gRPC: with --pipeline, one Batch call for all of them.
    Grpc,
    /// etcd's v3 API, to measure etcd under the same load.
    Etcd,
}
