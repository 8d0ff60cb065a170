//! Spans for gRPC and HTTP calls, possibly within a client's trace.

mod calls;
mod parent;

pub use calls::{Calls, Ending, Follower};
