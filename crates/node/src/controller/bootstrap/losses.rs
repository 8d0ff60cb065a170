//! Drives the detection of lost data: asks every member for its watermark, records theirs, and reports
//! the progress of a rebuild.

use kvorum_core::{Lsn, Mono, NodeId};
use kvorum_storage::Store;

use super::stage::Stage;
use super::{Bootstrap, Occasion};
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

    /// Every replica knows that it is incomplete, so the store's corruption marker has done its job.
    pub(crate) fn replicas_reset(&mut self, store: &mut Store) {
        store.rebuilt();
        if let Stage::Known(core) = &mut self.stage {
            core.replicas_reset();
        }
    }

    /// Whether the shard must mark its eventual replicas as stale now.
    pub(crate) fn must_mark_stale(&mut self) -> bool {
        let Stage::Known(core) = &mut self.stage else { return false };
        core.must_mark_stale()
    }

    /// They have all logged that.
    pub(crate) fn marked_stale(&mut self) {
        if let Stage::Known(core) = &mut self.stage {
            core.marked_stale();
        }
    }

    /// Everything this node holds is complete again.
    pub(crate) fn all_rebuilt(&mut self) {
        if let Stage::Known(core) = &mut self.stage {
            core.rebuilt();
        }
    }

    /// Records the durable LSN from a connected peer's frames.
    pub(crate) fn told(&mut self, node: NodeId, durable: Lsn) {
        if let Stage::Known(core) = &mut self.stage {
            core.told(node, durable);
        }
    }

    /// Writes the other nodes' watermarks if it is time.
    pub(crate) fn keep_watermarks(&mut self, store: &mut Store, occasion: Occasion, now: Mono) {
        if let Stage::Known(core) = &mut self.stage {
            self.records.write_watermarks(core, store, occasion, now);
        }
    }
}
