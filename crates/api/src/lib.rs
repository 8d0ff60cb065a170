//! The data path of gRPC and HTTP.
//!
//! Front ends authenticate and translate requests and replies. They decide nothing about placement
//! or durability. The Redis front end is [`kvorum_resp`], which runs on the node's own thread.
//! `kvorum-server` starts them all, and adds the administrative routes and services.
//!
//! - `grpc`, `http`: front ends on the caller's runtime. Both use `data`, which resolves keyspaces
//!   and enforces limits, on top of `backend`, the interface to the node.
//! - `watch`: watches of strong keyspaces, for both.
//! - `json`: the JSON interface of distributed-key-value-store, off by default.
//! - `diagnosis`: cluster problems and their remedies.
//! - `telemetry`, `log_tail`, `history`, `traces`: logs, metrics, recent statistics and spans.
//!
//! **Invariant:** the front ends do not know each other, and none knows how data is stored or
//! replicated.
//!
//! **Invariant:** every failed request tells its client whether it may have been executed.
//!
//! **Invariant:** each listener returns a boxed future. An `async fn` is compiled with the crate that
//! polls it, and only this one is optimised.

#![allow(missing_docs, clippy::new_without_default, reason = "only kvorum-server uses this crate")]

pub mod backend;
pub mod data;
pub mod diagnosis;
pub mod escape;
#[cfg(feature = "fuzzing")]
#[allow(clippy::expect_used)]
pub mod fuzzing;
pub mod grpc;
pub mod history;
pub mod http;
pub mod json;
pub mod listen;
pub mod log_tail;
mod stream_login;
pub mod telemetry;
pub mod traces;
pub mod watch;
