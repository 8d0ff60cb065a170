//! The server: a node with its gRPC and HTTP front ends, listeners and telemetry.
//!
//! Front ends authenticate and translate requests and replies. They decide nothing about placement
//! or durability. The Redis front end is [`kvorum_resp`], which runs on the node's own thread.
//!
//! - [`Server`], [`run`]: startup and shutdown.
//! - `grpc`, `http`: front ends on the caller's runtime. Both use `data`, which resolves keyspaces
//!   and enforces limits, on top of `backend`, the interface to the node.
//! - `watch`: watches of strong keyspaces, for both.
//! - `json`: the JSON interface of distributed-key-value-store, off by default.
//! - `telemetry`, `log_tail`, `history`: logs, metrics and recent statistics.
//! - `users`: replication of users through the metadata.
//! - `traces`: OpenTelemetry export, off by default.
//! - [`diagnosis`]: cluster problems and their remedies.
//!
//! **Invariant:** the front ends do not know each other, and none knows how data is stored or
//! replicated.
//!
//! **Invariant:** every failed request tells its client whether it may have been executed.

mod backend;
mod certificate;
mod data;
pub mod diagnosis;
pub mod escape;
mod file_limit;
#[cfg(feature = "fuzzing")]
#[allow(clippy::expect_used)]
pub mod fuzzing;
mod grpc;
mod history;
mod http;
mod json;
mod listen;
mod log_tail;
mod server;
mod stream_login;
mod telemetry;
mod traces;
mod users;
mod watch;

pub use kvorum_config as config;
pub use server::{Endpoints, Server, ServerError, run};
