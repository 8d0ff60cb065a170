//! Keeps Raft appends in order across the two streams of a link.
//!
//! An append that overtakes its predecessor is rejected, and the leader resends everything after it.
//! So the sender sends a barrier when it moves appends to the other stream, and the receiver buffers
//! them here until the stream that they have left has caught up. Order affects only efficiency: a
//! full buffer is released early.

use crate::wire::Envelope;

/// The ordered envelopes of one stream that have overtaken a frame of the other.
#[derive(Debug, Default)]
pub(super) struct ReorderBuffer {
    /// The frame that they wait for.
    barrier: u64,
    envelopes: Vec<Envelope>,
    bytes: usize,
}

impl ReorderBuffer {
    /// Removes a frame's early envelopes. `received` is the last frame of the other stream.
    pub(super) fn hold(&mut self, received: u64, frame: &mut Vec<Envelope>) {
        let early = frame.extract_if(.., |envelope| {
            if let Envelope::Barrier { seq } = envelope {
                self.barrier = *seq;
            }
            self.barrier > received && envelope.is_ordered()
        });
        self.envelopes.extend(early.inspect(|envelope| self.bytes += envelope.weight()));
    }

    /// Appends the envelopes to a frame if they are due, or take more than `limit` bytes.
    pub(super) fn release(&mut self, received: u64, limit: usize, frame: &mut Vec<Envelope>) {
        if self.bytes > 0 && (self.barrier <= received || self.bytes > limit) {
            frame.append(&mut std::mem::take(self).envelopes);
        }
    }
}
