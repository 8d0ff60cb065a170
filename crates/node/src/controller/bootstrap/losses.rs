//! Asks every member for its watermark before a restarted node serves.

use kvorum_core::{Mono, NodeId};

use super::Bootstrap;
use super::stage::Stage;
use crate::options::PeerAddress;

impl Bootstrap {
    pub(super) fn note_asked(&mut self, address: &PeerAddress) {
        if let Some(canvass) = &mut self.canvass {
            canvass.note(address);
        }
    }

    /// Whether a restarted member has yet to ask some member for its watermark.
    pub(super) fn is_canvassing(&self, now: Mono) -> bool {
        let Some(canvass) = &self.canvass else { return false };
        let mut addresses: Vec<_> =
            self.peers.iter().filter(|peer| peer.id.is_none()).cloned().collect();
        for id in self.contacts().into_iter().filter(|id| !canvass.has_answered(*id)) {
            addresses.extend(self.candidates(id));
        }
        canvass.awaits(&addresses, now)
    }

    /// Whether a Hello for a node must be followed by another one.
    pub(crate) fn is_provisional(&self, to: NodeId) -> bool {
        matches!(&self.stage, Stage::Known(core) if core.is_provisional(to))
    }
}
