//! Replica writes of eventual keyspaces that wait for the next log frame.
//!
//! A page of a move or a burst of retried requests can fill the open frame in the middle of a turn.
//! The next frame has room, so a write waits for it instead of failing. To its coordinator that is
//! the same as a delay on the network.

use std::collections::VecDeque;

use kvorum_core::{Mono, NodeId, PartitionId, Store};
use kvorum_replication::Message;

/// What a waiting write occupies besides its key and value.
const OVERHEAD: usize = size_of::<DeferredWrite>();

/// The waiting writes, oldest first. Those of peers count against `max_pending_bytes` like effects
/// that wait for the log; this node's own belong to pending requests.
#[derive(Debug, Default)]
pub(crate) struct DeferredWrites {
    queue: VecDeque<DeferredWrite>,
    bytes: usize,
}

#[derive(Debug)]
pub(crate) struct DeferredWrite {
    pub(crate) from: NodeId,
    pub(crate) partition: PartitionId,
    pub(crate) message: Message,
    pub(crate) since: Mono,
}

impl DeferredWrite {
    pub(crate) fn weight(&self) -> usize {
        match &self.message {
            Message::Write { record, .. } => OVERHEAD + record.weight(),
            _ => OVERHEAD,
        }
    }
}

impl DeferredWrites {
    pub(crate) fn count(&self) -> usize {
        self.queue.len()
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a message must wait. No write overtakes another, or small ones could starve a large one.
    pub(crate) fn must_wait(&self, message: &Message, store: &mut dyn Store) -> bool {
        let Message::Write { record, .. } = message else { return false };
        !self.queue.is_empty() || !store.fits_in_frame(record)
    }

    pub(crate) fn push(
        &mut self,
        from: NodeId,
        partition: PartitionId,
        message: Message,
        since: Mono,
    ) {
        let write = DeferredWrite { from, partition, message, since };
        self.bytes += write.weight();
        self.queue.push_back(write);
    }

    /// Drops the writes of a connection that has ended. Their operation ids mean nothing on the next.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.queue.retain(|write| write.from != node);
        self.bytes = self.queue.iter().map(DeferredWrite::weight).sum();
    }

    /// The oldest write, if the open frame has room for it.
    pub(crate) fn pop(&mut self, store: &mut dyn Store) -> Option<DeferredWrite> {
        if let Message::Write { record, .. } = &self.queue.front()?.message
            && !store.fits_in_frame(record)
        {
            return None;
        }
        let write = self.queue.pop_front()?;
        self.bytes -= write.weight();
        Some(write)
    }
}
