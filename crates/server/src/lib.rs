//! The server: starts a node and its front ends, and serves the administrative APIs.
//!
//! No request for data runs code of this crate, so the release profile does not optimise it.
//!
//! - [`Server`], [`run`]: startup and shutdown.
//! - `grpc`, `http`: the administrative services and routes, and the UI. Those for data are in
//!   [`kvorum_api`].
//! - `users`: replication of users through the metadata.
//! - `traces`: OpenTelemetry export, off by default.

mod certificate;
mod file_limit;
mod grpc;
mod http;
mod server;
mod traces;
mod users;

pub use kvorum_api::{diagnosis, escape};
pub use kvorum_config as config;
pub use server::{Endpoints, Server, ServerError, run};
