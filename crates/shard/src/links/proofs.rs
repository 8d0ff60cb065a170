//! How far the logs at both ends of a link are [proved](kvorum_replication::Durability), and the requests
//! for that. All of it travels in the headers of frames.

use kvorum_core::{Lsn, NodeId};

use super::Links;
use crate::frame::Header;

/// The state of one link.
#[derive(Debug, Default)]
pub(super) struct ProofExchange {
    /// How far the peer's log is proved.
    proved: Lsn,
    /// The peer's position at the last request to it.
    asked: Lsn,
    /// That request has not left yet.
    is_asking: bool,
    /// The peer has asked, and no frame has told it of a proof since.
    is_owed: bool,
}

impl ProofExchange {
    /// Takes a header of the peer.
    pub(super) fn receive(&mut self, header: &Header) {
        if header.is_proved {
            self.proved = self.proved.max(header.durable);
        }
        self.is_owed |= header.asks_for_proof;
    }

    /// Whether a frame must leave even without envelopes.
    pub(super) const fn needs_frame(&self, is_proved: bool) -> bool {
        self.is_asking || is_proved && self.is_owed
    }

    /// A frame leaves. Returns whether it asks for a proof.
    pub(super) fn send(&mut self, is_proved: bool) -> bool {
        self.is_owed &= !is_proved;
        std::mem::take(&mut self.is_asking)
    }
}

impl Links {
    /// How far a node's log is proved, as far as its frames have told.
    pub(crate) fn proved(&self, node: NodeId) -> Lsn {
        if node == self.me {
            return self.stamp.proved;
        }
        self.link(node).map_or(Lsn(0), |link| link.proofs.proved)
    }

    /// Asks a peer to prove its log, unless that is done or under way.
    pub(crate) fn ask_for_proof(&mut self, node: NodeId) {
        let Some(link) = self.link_mut(node) else { return };
        if link.durable > link.proofs.asked.max(link.proofs.proved) {
            link.proofs.asked = link.durable;
            link.proofs.is_asking = true;
        }
    }

    /// The position up to which peers wait for a proof of this node. A header can only tell that all
    /// is proved, so they also wait for what was synced after they asked.
    pub(crate) fn wanted_proof(&self) -> Lsn {
        let is_owed = self.links.iter().any(|link| link.proofs.is_owed);
        if is_owed { self.stamp.durable } else { Lsn(0) }
    }
}
