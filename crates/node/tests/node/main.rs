//! Nodes in one process, over real sockets on loopback and real files in temporary directories.

// A test may panic: that is how it fails.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

mod bootstrap;
mod cluster;
mod formats;
mod gateways;
mod membership;
mod replication;
mod sessions;
mod world;
