//! Operator access to this node's quarantined records.

use std::ops::RangeInclusive;

use kvorum_core::{Refused, Store, Version};
use kvorum_replication::leaderless::quarantine::{self, Discarded};

use crate::Shard;

impl Shard {
    /// How many records lie in quarantine, and how many bytes they take. The first time it looks at
    /// each of them.
    pub fn quarantined(&mut self, store: &mut dyn Store) -> (u64, usize) {
        (quarantine::len(store), self.pace.quarantine.bytes(store))
    }

    /// Drops the records of these versions from quarantine, the first thousand of them.
    ///
    /// # Errors
    /// The frame of this turn is full.
    pub fn discard(
        &mut self,
        store: &mut dyn Store,
        versions: &RangeInclusive<Version>,
    ) -> Result<Discarded, Refused> {
        quarantine::discard(store, &mut self.pace.quarantine, versions)
    }
}
