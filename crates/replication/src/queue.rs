//! The queues that a group names in [`Error::Overloaded`](kvorum_core::Error::Overloaded).
//!
//! A forwarded error carries the name as text, and the node that receives it looks it up in [`ALL`].

/// The send windows of too many replicas are full, so nothing was sent.
pub const TO_REPLICA: &str = "the queue to a replica";
pub(crate) const REPLICA: &str = "a replica";
pub(crate) const LOG: &str = "the log of the partition";
pub(crate) const BLOCKED_COMMANDS: &str = "the queue of blocked commands";
pub(crate) const SLOW_COMMANDS: &str = "the queue of slow commands";
pub(crate) const REPAIR: &str = "the queue of requests that wait for a repair";

/// Every name above.
pub const ALL: [&str; 6] = [TO_REPLICA, REPLICA, LOG, BLOCKED_COMMANDS, SLOW_COMMANDS, REPAIR];
