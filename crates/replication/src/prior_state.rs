//! Whether the key of a leaderless write existed, gathered over all attempts of that write.
//!
//! A replica that has stored one attempt reports that attempt as the key's previous state in the next.
//! So a put counts only the first answer in which each replica stored it. A replica's answers arrive in
//! order, even if the coordinator has begun another attempt meanwhile.

use kvorum_core::NodeId;

use crate::Status;

/// What the replicas have reported of a key's state before a write.
#[derive(Clone, Debug)]
pub struct PriorState {
    /// A tombstone cannot be mistaken for a live value, so every answer to a delete counts.
    deletes: bool,
    /// The replicas that may hold an attempt.
    holders: Vec<NodeId>,
    was_live: bool,
}

impl PriorState {
    /// The state before any answer to a put or, with `deletes`, to a delete.
    #[must_use]
    pub const fn new(deletes: bool) -> PriorState {
        PriorState { deletes, holders: Vec::new(), was_live: false }
    }

    /// Whether a replica held a live value before it stored the write.
    #[must_use]
    pub const fn was_live(&self) -> bool {
        self.was_live
    }

    /// Takes a replica's answer to any attempt.
    pub fn on_answer(&mut self, from: NodeId, status: Status) {
        match status {
            Status::Applied { was_live } => {
                self.was_live |= was_live && !self.holders.contains(&from);
                self.may_hold(from);
            }
            Status::Rebuilding => self.may_hold(from),
            _ => {}
        }
    }

    /// Notes a replica that may have stored an attempt without reporting what it replaced.
    pub fn may_hold(&mut self, node: NodeId) {
        if !self.deletes && !self.was_live && !self.holders.contains(&node) {
            self.holders.push(node);
        }
    }
}
