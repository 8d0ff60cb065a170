//! The client session of a node or gateway: request ids for its strong writes.
//!
//! Each attempt acknowledges the completed writes of its partition and carries an epoch that fences
//! off abandoned ones.

use std::collections::{BTreeMap, VecDeque};

use kvorum_core::{Layout, PartitionId};

use crate::groups::is_splitting;

/// The sequence numbers and the epoch of a session.
#[derive(Debug, Default)]
pub(super) struct Session {
    last_seq: u64,
    epoch: u64,
    /// The unanswered writes, ascending. They complete mostly in order, so removal is cheap.
    incomplete: BTreeMap<PartitionId, VecDeque<u64>>,
    /// A parent may still execute writes that are meant for its children.
    splitting: bool,
    /// The last write that was numbered for a partition which a split has replaced.
    last_rerouted: Option<u64>,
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

    /// Begins a new epoch. Once a write of it is logged, no attempt sent so far is executed.
    pub(super) const fn fence(&mut self) {
        self.epoch += 1;
    }

    pub(super) fn first_incomplete(&mut self, partition: PartitionId) -> Option<u64> {
        if !self.splitting && self.last_rerouted.is_none() {
            return self.incomplete.get(&partition)?.front().copied();
        }
        // Around a split, a write may run in another group than it was numbered for.
        let first = self.incomplete.values().filter_map(VecDeque::front).min().copied();
        self.last_rerouted.take_if(|last| first.is_none_or(|first| first > *last));
        first
    }

    pub(super) fn switch_layout(&mut self, layout: &Layout) {
        self.incomplete.retain(|_, writes| !writes.is_empty());
        self.splitting =
            layout.keyspaces().iter().any(|keyspace| is_splitting(layout, keyspace.placement));
        let replaced = self
            .incomplete
            .iter()
            .filter(|(partition, _)| layout.assignment(**partition).is_none());
        self.last_rerouted = replaced.filter_map(|(_, writes)| writes.back()).max().copied();
    }

    pub(super) const fn epoch(&self) -> u64 {
        self.epoch
    }
}
