//! Recent load samples from gossiped health reports, so that charts have data when they are opened.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kvorum_core::NodeId;
use kvorum_node::{Load, MemberState, Status};

use crate::data::Data;

/// How often the nodes are looked at.
const PERIOD: Duration = Duration::from_secs(2);
/// How many samples are kept: ten minutes.
const SAMPLES: usize = 300;
/// How many loads of single nodes are kept in all; a larger cluster has a shorter history.
const LOADS: usize = 20_000;

/// The load of the nodes at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// The nodes that were alive.
    pub nodes: Vec<(NodeId, Load)>,
}

/// The samples. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct History(Arc<Mutex<VecDeque<Arc<Sample>>>>);

impl History {
    /// Takes a sample every two seconds, forever.
    pub async fn keep(self, data: Data) -> Infallible {
        let mut ticks = tokio::time::interval(PERIOD);
        loop {
            ticks.tick().await;
            self.add(&data.status(), data.wall_ms());
        }
    }

    /// Takes a sample.
    pub fn add(&self, status: &Status, at_ms: u64) {
        let alive =
            status.nodes.iter().filter(|node| node.standing == MemberState::Alive && node.up);
        let nodes: Vec<(NodeId, Load)> =
            alive.filter_map(|node| Some((node.id, node.pulse?.load))).collect();
        let kept = SAMPLES.min(LOADS / nodes.len().max(1)).max(1);
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        samples.push_back(Arc::new(Sample { at_ms, nodes }));
        let surplus = samples.len().saturating_sub(kept);
        samples.drain(..surplus);
    }

    /// The samples after a moment, the oldest first.
    #[must_use]
    pub fn after(&self, at_ms: u64) -> Vec<Arc<Sample>> {
        let samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        samples.iter().filter(|sample| sample.at_ms > at_ms).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Backend;
    use crate::backend::memory::Memory;

    #[test]
    fn keeps_ten_minutes_of_live_node_samples() {
        let memory = Memory::new();
        memory.change_status(|status| status.nodes[2].standing = MemberState::Suspect);
        let backend: &dyn Backend = &*memory;
        let history = History::default();
        let status = backend.status();
        for second in 1..=400 {
            history.add(&status, second * 1000);
        }
        let samples = history.after(0);
        assert_eq!((samples.len(), samples[0].at_ms, samples[0].nodes.len()), (300, 101_000, 2));
        assert_eq!(history.after(399_000).len(), 1);
    }
}
