//! Makes a restarted member ask every other one before it serves.
//!
//! A majority is not enough: with this node it may be exactly the one that missed the writes which an old
//! disk image lacks. The member that can tell must not lose a race against the one that cannot.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_core::{Mono, NodeId};

use crate::options::PeerAddress;

/// The limit for members that keep asking for a retry, or have several addresses that time out.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The first round of Hellos of a process.
#[derive(Debug)]
pub(super) struct Canvass {
    /// The addresses at which a Hello was answered or has failed.
    asked: BTreeSet<(String, u16)>,
    /// The members that have answered, whose other addresses need not be asked.
    answered: BTreeSet<NodeId>,
    deadline: Mono,
}

impl Canvass {
    pub(super) fn new(now: Mono) -> Canvass {
        Canvass { asked: BTreeSet::new(), answered: BTreeSet::new(), deadline: now + TIMEOUT }
    }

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
    pub(super) fn awaits(&self, addresses: &[PeerAddress], now: Mono) -> bool {
        let is_asked =
            |address: &PeerAddress| self.asked.contains(&(address.host.clone(), address.port));
        now < self.deadline && !addresses.iter().all(is_asked)
    }
}
