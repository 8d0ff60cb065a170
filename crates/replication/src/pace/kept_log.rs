//! The node-wide memory budget for retained Raft log entries.
//!
//! A group retains entries for a lagging follower, and a slow or restarted node lags in all groups
//! at once, so the groups share a budget. When it is exhausted, a group trims to its guaranteed
//! share, and a follower that needs the dropped entries gets a snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The bytes retained by all groups of a node.
#[derive(Debug, Default)]
pub struct KeptLogs(Arc<AtomicUsize>);

/// The bytes retained by one group; released on drop.
#[derive(Debug)]
pub struct KeptLog {
    all: Arc<AtomicUsize>,
    own: usize,
}

impl KeptLogs {
    /// A group that keeps nothing yet.
    #[must_use]
    pub fn group(&self) -> KeptLog {
        KeptLog { all: Arc::clone(&self.0), own: 0 }
    }

    /// Bytes that all groups keep, as they told last.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl KeptLog {
    /// The group keeps so many bytes now.
    pub fn set(&mut self, bytes: usize) {
        // Groups of a node take turns, so nobody else changes it in between.
        self.all.fetch_add(bytes, Ordering::Relaxed);
        self.all.fetch_sub(self.own, Ordering::Relaxed);
        self.own = bytes;
    }
}

impl Drop for KeptLog {
    fn drop(&mut self) {
        self.all.fetch_sub(self.own, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_group_releases_retained_bytes() {
        let all = KeptLogs::default();
        let mut one = all.group();
        let mut other = all.group();
        one.set(10);
        other.set(5);
        one.set(3);
        assert_eq!(all.bytes(), 8);
        drop(one);
        assert_eq!(all.bytes(), 5);
    }
}
