//! The right to exceed a full store's limits for the repairs that an early GC round needs.
//!
//! A sixteenth of the partitions have it at a time. If all shared the headroom, none might finish
//! its round.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_core::{Mono, PartitionId};

/// How long a partition keeps the overdraft after its last use, if its round does not complete.
const HOLD: Duration = Duration::from_secs(3);

/// The holders of the overdraft, and what each partition has drawn.
#[derive(Debug, Default)]
pub struct Overdraft {
    /// Partitions take turns within a lane.
    lanes: BTreeMap<u16, (PartitionId, Mono)>,
    live: BTreeMap<PartitionId, u64>,
}

impl Overdraft {
    /// Takes or renews the overdraft for one record, unless another partition holds it.
    pub(crate) fn draw(
        &mut self,
        partition: PartitionId,
        partitions: u16,
        is_live: bool,
        now: Mono,
    ) -> bool {
        let lane = partition.number % partitions.div_ceil(16);
        if self.lanes.get(&lane).is_some_and(|&(holder, until)| holder != partition && now < until)
        {
            return false;
        }
        self.lanes.insert(lane, (partition, now + HOLD));
        *self.live.entry(partition).or_default() += u64::from(is_live);
        true
    }

    /// The live records that a partition has drawn since its last complete round.
    pub(crate) fn live(&self, partition: PartitionId) -> u64 {
        self.live.get(&partition).copied().unwrap_or(0)
    }

    /// A partition has completed a round.
    pub(crate) fn release(&mut self, partition: PartitionId) {
        self.lanes.retain(|_, (holder, _)| *holder != partition);
        self.live.remove(&partition);
    }
}
