//! The count of the bytes that `client_buffer_limit` bounds, which all threads share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Each connection may always finish one reply, so very many can overdraw the limit: by as much again, and
/// by at least this.
const MIN_OVERDRAFT: usize = 32 << 20;

/// A share of the node's client buffers, which is released on drop.
#[derive(Debug)]
pub struct BufferShare {
    limit: usize,
    own: AtomicUsize,
    total: Arc<AtomicUsize>,
}

impl BufferShare {
    /// The first share of buffers with this limit.
    #[must_use]
    pub fn new(limit: usize) -> BufferShare {
        BufferShare { limit, own: AtomicUsize::new(0), total: Arc::default() }
    }

    /// An empty share of the same buffers.
    #[must_use]
    pub fn sibling(&self) -> BufferShare {
        BufferShare { limit: self.limit, own: AtomicUsize::new(0), total: Arc::clone(&self.total) }
    }

    pub(crate) const fn limit(&self) -> usize {
        self.limit
    }

    /// The bytes of all shares.
    pub(crate) fn total(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }

    /// Whether all shares together exceed the limit.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.total() > self.limit
    }

    /// Whether they exceed it by more than so many percent.
    #[must_use]
    pub fn is_overdrawn(&self, percent: usize) -> bool {
        self.total() > self.limit.saturating_add(self.limit / 100 * percent)
    }

    /// The total above which stalled clients are disconnected without the usual patience.
    pub(crate) fn overdraft_limit(&self) -> usize {
        self.limit.saturating_add(self.limit.max(MIN_OVERDRAFT))
    }

    /// The bytes of replies that one turn may add. Disconnecting takes a moment, in which a burst of reads
    /// would otherwise fill all memory. The room ends a little above the overdraft limit, so that stalled
    /// clients are disconnected before others lack it for long.
    pub(crate) fn reply_room(&self) -> usize {
        let ceiling = self.overdraft_limit().saturating_add(self.overdraft_limit() / 32);
        // A value exists twice while it is encoded.
        ceiling.saturating_sub(self.total()) / 2
    }

    /// Sets the size of this share.
    pub fn resize(&self, bytes: usize) {
        let before = self.own.swap(bytes, Ordering::Relaxed);
        self.total.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
    }
}

impl Drop for BufferShare {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_share_is_released() {
        let kept = BufferShare::new(100);
        let dropped = kept.sibling();
        kept.resize(60);
        dropped.resize(41);
        assert!(kept.is_full());
        drop(dropped);
        assert_eq!(kept.total(), 60);
    }
}
