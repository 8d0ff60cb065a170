//! Tracks the first Hello of a restarted member to every other one.

use std::collections::BTreeSet;

use kvorum_core::NodeId;

use crate::options::PeerAddress;

/// The first round of Hellos of a process.
#[derive(Debug, Default)]
pub(super) struct FirstRound {
    /// The addresses at which a Hello was answered or has failed.
    asked: BTreeSet<(String, u16)>,
    /// The members that have answered, whose other addresses need not be asked.
    answered: BTreeSet<NodeId>,
}

impl FirstRound {
    pub(super) fn note(&mut self, address: &PeerAddress) {
        self.asked.insert((address.host.clone(), address.port));
    }

    pub(super) fn note_answer(&mut self, member: NodeId) {
        self.answered.insert(member);
    }

    pub(super) fn has_answered(&self, member: NodeId) -> bool {
        self.answered.contains(&member)
    }

    /// Whether any of these addresses is still to be asked.
    pub(super) fn awaits(&self, addresses: &[PeerAddress]) -> bool {
        let is_asked =
            |address: &PeerAddress| self.asked.contains(&(address.host.clone(), address.port));
        !addresses.iter().all(is_asked)
    }
}
