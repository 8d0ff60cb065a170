//! Who is here and who owns what, without I/O: placement, bootstrap, gossip.
//!
//! - [`placement`]: which nodes hold which partition, computed once and then stored as lists;
//! - [`peers`]: the list of peers an operator writes;
//! - [`bootstrap`]: how blank nodes become a cluster exactly once, and how a node that comes back
//!   with less than it once acknowledged is found out;
//! - [`membership`]: who is alive, by gossip;
//! - [`health`]: which partitions are unavailable or under-replicated;
//! - [`gateway`]: nodes that keep no copies, and what they learn from those that do;
//! - [`challenge`]: how nodes show each other that they know the cluster's secret;
//! - [`clocks`]: whether this node's clock is the one that is wrong.
//!
//! What it deliberately is not: a source of truth that changes. The list of nodes is static until
//! a control plane exists.
//!
//! **Invariant:** nothing here reads a clock, draws a random number or does I/O; what must be
//! durable goes out as bytes, and is announced to others only after the driver has said that it is.

pub mod bootstrap;
pub mod challenge;
pub mod clocks;
mod codec;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
pub mod gateway;
pub mod health;
pub mod membership;
pub mod peers;
pub mod placement;
