//! Whether the key of a leaderless write existed, gathered over all attempts of that write.
//!
//! The newest previous version that a replica reports decides, as it would for a read.
//!
//! A replica that has stored one attempt reports that attempt as the key's previous state in the next.
//! So a put counts only the first answer in which each replica stored it. A replica's answers arrive in
//! order, even if the coordinator has begun another attempt meanwhile.

use kvorum_core::{NodeId, Record, Version};

use crate::Status;

/// What the replicas have reported of a key's state before a write.
#[derive(Clone, Debug)]
pub struct PriorState {
    /// A tombstone cannot be mistaken for a live value, so every answer to a delete counts.
    deletes: bool,
    /// The version of the first attempt.
    first: Version,
    /// The replicas that may hold an attempt.
    holders: Vec<NodeId>,
    /// The newest previous version, and whether it was live.
    newest: Option<(Version, bool)>,
    /// A replica reported a live value without its version.
    any_live: bool,
}

impl PriorState {
    /// The state before any answer to the first attempt.
    #[must_use]
    pub const fn new(first: &Record) -> PriorState {
        PriorState {
            deletes: first.value.is_none(),
            first: first.version,
            holders: Vec::new(),
            newest: None,
            any_live: false,
        }
    }

    /// Whether the key had a live value before the write.
    #[must_use]
    pub const fn was_live(&self) -> bool {
        self.any_live || matches!(self.newest, Some((_, true)))
    }

    /// Takes a replica's answer to any attempt.
    pub fn on_answer(&mut self, from: NodeId, status: Status) {
        match status {
            Status::Applied { was_live, previous } => {
                let is_later = match previous {
                    // An own attempt, or a concurrent delete that may in turn have met this one.
                    Some(version) if !was_live => version >= self.first,
                    _ => previous == Some(self.first) || self.holders.contains(&from),
                };
                if !is_later {
                    self.newest = self.newest.max(previous.map(|version| (version, was_live)));
                    self.any_live |= was_live && previous.is_none();
                }
                self.may_hold(from);
            }
            Status::Rebuilding => self.may_hold(from),
            _ => {}
        }
    }

    /// Notes a replica that may have stored an attempt without reporting what it replaced.
    pub fn may_hold(&mut self, node: NodeId) {
        if !self.deletes && !self.any_live && !self.holders.contains(&node) {
            self.holders.push(node);
        }
    }
}
