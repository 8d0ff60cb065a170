//! The client session of a node or gateway: request ids for its strong writes.
//!
//! Each attempt acknowledges the completed writes of its partition and carries an epoch that fences
//! off abandoned ones.

use std::collections::{BTreeMap, VecDeque};

use kvorum_core::PartitionId;

/// The sequence numbers and the epoch of a session.
#[derive(Debug, Default)]
pub(super) struct Session {
    last_seq: u64,
    epoch: u64,
    /// The unanswered writes, ascending. They complete mostly in order, so removal is cheap.
    incomplete: BTreeMap<PartitionId, VecDeque<u64>>,
}

impl Session {
    /// Numbers a new write.
    pub(super) fn begin(&mut self, partition: PartitionId) -> u64 {
        self.last_seq += 1;
        self.incomplete.entry(partition).or_default().push_back(self.last_seq);
        self.last_seq
    }

    /// A write is answered and will not be sent again. An `abandoned` one may still be in transit.
    pub(super) fn complete(&mut self, partition: PartitionId, seq: u64, abandoned: bool) {
        self.epoch += u64::from(abandoned);
        if let Some(incomplete) = self.incomplete.get_mut(&partition)
            && incomplete.pop_front_if(|first| *first == seq).is_none()
            && let Ok(at) = incomplete.binary_search(&seq)
        {
            incomplete.remove(at);
        }
    }

    pub(super) fn first_incomplete(&self, partition: PartitionId) -> Option<u64> {
        self.incomplete.get(&partition)?.front().copied()
    }

    pub(super) const fn epoch(&self) -> u64 {
        self.epoch
    }
}
