//! Whether the key of a leaderless write existed, gathered over all attempts of that write.
//!
//! The newest previous version that a replica reports decides, as it would for a read.
//!
//! A replica that has stored one attempt reports that attempt as the key's previous state in the next.
//! So only the first answer in which each replica stored the write counts. A replica's answers arrive in
//! order, even if the coordinator has begun another attempt meanwhile.
//!
//! A delete that has read its key before its first attempt goes by that read alone.

use kvorum_core::{NodeId, Record, Version};

use crate::Status;

/// What the replicas have reported of a key's state before a write.
#[derive(Clone, Debug)]
pub struct PriorState {
    /// A tombstone cannot be mistaken for a live value, so a delete counts every report of one.
    deletes: bool,
    /// The version of the first attempt.
    first: Version,
    /// The replicas that may hold an attempt.
    holders: Vec<NodeId>,
    /// The newest previous version, and whether it was live.
    newest: Option<(Version, bool)>,
    /// A replica reported a live value without its version.
    any_live: bool,
    /// A quorum read has decided.
    decided: bool,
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
            decided: false,
        }
    }

    /// Whether the key had a live value before the write.
    #[must_use]
    pub const fn was_live(&self) -> bool {
        self.any_live || matches!(self.newest, Some((_, true)))
    }

    /// Takes what a replica held before the first attempt was sent.
    pub(crate) fn on_read(&mut self, version: Version, is_live: bool) {
        self.newest = self.newest.max(Some((version, is_live)));
    }

    /// A quorum has been read, so the answers to the write change nothing.
    pub(crate) const fn decide(&mut self) {
        self.decided = true;
    }

    /// Takes a replica's answer to any attempt.
    pub fn on_answer(&mut self, from: NodeId, status: Status) {
        match status {
            Status::Applied { was_live, previous } if !self.decided => {
                let may_be_own = previous == Some(self.first) || self.holders.contains(&from);
                if !may_be_own || (self.deletes && was_live) {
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
        if !self.holders.contains(&node) {
            self.holders.push(node);
        }
    }
}
