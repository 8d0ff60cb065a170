//! The front ends: Redis protocol, gRPC, HTTP; configuration and telemetry.
//!
//! What a client sends is translated, authenticated and handed to the node; what the node answers
//! is translated back. Nothing here decides where data lives or when it is safe.
//!
//! - [`Server`], [`run`]: a node with its front ends, from start to stop.
//! - [`config`]: every setting, from one table.
//! - `resp`: the Redis protocol; it runs on the node's own thread, inside its turns.
//! - `grpc`, `http`: the other two, on the runtime of the caller; both speak to the node through
//!   `data`, which resolves names and enforces limits, over `backend`, the seam to the node.
//! - `json`: the JSON interface of distributed-key-value-store, off by default.
//! - `auth`: who sends a request, and whether they may.
//! - `telemetry`, `log_tail`, `history`: logs, metrics and figures of the last minutes.
//! - `traces`: spans of single requests, for a collector; off by default.
//! - [`diagnosis`]: what is wrong with a cluster, in sentences.
//!
//! **Invariant:** the front ends do not know each other, and none knows how data is stored or
//! replicated.
//!
//! **Invariant:** every failed request tells its client whether it may have been executed.

mod auth;
mod backend;
mod certificate;
pub mod config;
mod data;
pub mod diagnosis;
pub mod escape;
mod files;
#[cfg(feature = "fuzzing")]
#[allow(clippy::expect_used)]
pub mod fuzzing;
mod grpc;
mod history;
mod http;
mod json;
mod listen;
mod log_tail;
mod outgoing;
pub mod resp;
mod server;
mod telemetry;
mod traces;

pub use server::{Endpoints, Server, ServerError, run};
