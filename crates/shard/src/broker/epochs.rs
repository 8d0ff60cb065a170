//! The highest stream epoch seen of each process, which fences its older streams.
//!
//! An epoch outlives its stream and the link: an older stream may still be queued at a relay, even
//! one that is not yet known to reach the process.

use std::collections::VecDeque;

use kvorum_core::NodeId;

/// How many processes are remembered, at 24 bytes each.
const MAX_PROCESSES: usize = 4096;

/// Ordered by when a process last opened a stream; the first one is evicted.
#[derive(Debug, Default)]
pub(super) struct Epochs(VecDeque<Seen>);

#[derive(Debug)]
struct Seen {
    peer: NodeId,
    process: u64,
    epoch: u64,
}

impl Epochs {
    /// Records the epoch of a new stream. False if the process has opened a later one.
    pub(super) fn advance(&mut self, peer: NodeId, process: u64, epoch: u64) -> bool {
        let is_same = |seen: &Seen| (seen.peer, seen.process) == (peer, process);
        if self.0.iter().any(|seen| is_same(seen) && seen.epoch > epoch) {
            return false;
        }
        self.0.retain(|seen| !is_same(seen));
        if self.0.len() == MAX_PROCESSES {
            self.0.pop_front();
        }
        self.0.push_back(Seen { peer, process, epoch });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_process_with_least_recent_stream() {
        let mut epochs = Epochs::default();
        let peer = NodeId::new(1).unwrap();
        assert!((0..MAX_PROCESSES as u64).all(|process| epochs.advance(peer, process, 2)));
        assert!(epochs.advance(peer, 0, 3));
        assert!(epochs.advance(peer, u64::MAX, 1));
        assert_eq!(epochs.0.len(), MAX_PROCESSES);
        assert_eq!([0, 2, 1].map(|process| epochs.advance(peer, process, 1)), [false, false, true]);
    }
}
