//! The load generator of `kvorum bench`. It is a crate of its own so that it is optimised while the rest of
//! the command line is not.
//!
//! A number of clients, each with a connection of its own, run a mix of operations in a closed
//! loop for some time or for a number of operations; what they measure is merged at the end.

mod client;
mod etcd;
mod grpc;
mod keys;
mod load;
mod random;
mod recorder;
mod request;
mod resp;
mod run;
mod transport;
mod watchers;
mod workload;

pub use crate::load::Load;
pub use crate::recorder::{Failures, Percentiles, Recorder};
pub use crate::request::{ConnectOptions, Protocol};
pub use crate::run::{Measurement, run};
pub use crate::workload::{Kind, Workload};

/// Why a run has no result.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A server does not answer.
    #[error("{0}")]
    Unreachable(String),
    /// The options do not fit the server.
    #[error("{0}")]
    Usage(String),
    /// A request has failed that the run depends on.
    #[error(transparent)]
    Request(#[from] kvorum_client::Error),
    /// Anything else.
    #[error(transparent)]
    Other(anyhow::Error),
}
