//! Keeps Raft appends in order across the two streams of a link.
//!
//! An append that overtakes its predecessor is rejected, and the leader resends everything after it.
//! So the sender keeps appends on the bulk stream until the last one there is acknowledged. When it
//! moves them onto that stream it sends a barrier, and the receiver buffers them here until the data
//! stream has caught up. Order affects only efficiency: a full buffer is released early.

use crate::Class;
use crate::wire::Envelope;

/// Ordered envelopes that have overtaken a data frame.
#[derive(Debug, Default)]
pub(super) struct ReorderBuffer {
    /// The data frame that they wait for.
    barrier: u64,
    envelopes: Vec<Envelope>,
    bytes: usize,
}

impl ReorderBuffer {
    /// Removes a frame's early envelopes, and appends those that are due. `received` is the last
    /// data frame, and `limit` is in bytes.
    pub(super) fn reorder(
        &mut self,
        class: Class,
        received: u64,
        limit: usize,
        frame: &mut Vec<Envelope>,
    ) {
        if class == Class::Bulk {
            let early = frame.extract_if(.., |envelope| {
                if let Envelope::Barrier { seq } = envelope {
                    self.barrier = *seq;
                }
                self.barrier > received && envelope.is_ordered()
            });
            self.envelopes.extend(early.inspect(|envelope| self.bytes += envelope.weight()));
        }
        if self.bytes > 0 && (self.barrier <= received || self.bytes > limit) {
            frame.append(&mut std::mem::take(self).envelopes);
        }
    }
}
