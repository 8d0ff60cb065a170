//! What metrics show of the peers.

use std::time::Duration;

use kvorum_core::NodeId;
use kvorum_replication::pace::PendingHints;

use super::Links;

impl Links {
    /// Shows how many bytes are in flight to a peer.
    pub(crate) fn set_in_flight(&self, id: NodeId, bytes: usize) {
        if let Some(peer) = self.peers.borrow().get(&id) {
            peer.metrics.in_flight.set(bytes as f64);
        }
    }

    /// Shows what waits for a node that has missed writes.
    pub(crate) fn set_hints(&self, hints: &PendingHints) {
        if let Some(peer) = self.peers.borrow().get(&hints.node) {
            peer.metrics.hint_keys.set(hints.keys as f64);
            peer.metrics.hint_bytes.set(hints.bytes as f64);
            peer.metrics.dirty_slots.set(hints.dirty_slots as f64);
        }
    }

    /// Shows how many bytes the streams have not taken yet.
    pub(crate) fn show_queues(&self) {
        for peer in self.peers.borrow().values() {
            let queued =
                peer.link.as_ref().map_or(0, |link| link.data.queued() + link.bulk.queued());
            peer.metrics.queued.set(queued as f64);
        }
    }

    /// Shows how long a peer took to answer.
    pub(crate) fn show_round_trip(&self, id: NodeId, took: Duration) {
        if let Some(peer) = self.peers.borrow().get(&id) {
            peer.metrics.round_trip.record(took.as_secs_f64());
        }
    }
}
