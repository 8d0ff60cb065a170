//! The repository's own tools: its checks and its measurements.
//!
//! [`tidy`] is the style guide as a program: what a reviewer would otherwise say again and again is
//! a [`tidy::Rule`]. It is not a second linter: whatever rustfmt, clippy or cargo-deny can check
//! stays with them. `cargo test` runs it too.
//!
//! [`bench`] measures a cluster beside redis-server and writes docs/reference/benchmarks.md.
//!
//! [`coverage`] tells how much of the product the tests reach.
//!
//! [`monitoring`] writes the dashboard of Grafana, and asks a real Prometheus whether it shows anything.
//!
//! [`redis_suite`] runs the test suite of Redis or Valkey against a cluster.

pub mod bench;
pub mod coverage;
pub mod monitoring;
pub mod redis_suite;
mod server;
pub mod tidy;
