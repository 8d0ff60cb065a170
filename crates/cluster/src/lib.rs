//! Placement, bootstrap and gossip, without I/O.
//!
//! - [`placement`]: the assignment of partitions to nodes, computed once and stored as lists;
//! - [`peers`]: the configured peer list;
//! - [`bootstrap`]: cluster formation, joins, and detection of nodes that have lost data;
//! - [`membership`]: gossip and failure detection;
//! - [`health`]: unavailable and under-replicated partitions;
//! - [`gateway`]: registration of nodes without replicas;
//! - [`challenge`]: authentication with the cluster secret;
//!
//! The list of members comes from the metadata of [`kvorum_control`].
//!
//! **Invariant:** nothing here reads a clock, draws a random number or does I/O. Durable state is
//! handed to the driver as bytes, and announced to peers only after the driver has persisted it.

pub mod bootstrap;
pub mod challenge;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod gateway;
pub mod health;
pub mod membership;
pub mod peers;
pub mod placement;
