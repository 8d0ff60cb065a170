//! The durable list of the replicas that have state in this store.

use std::ops::RangeInclusive;

use kvorum_core::{KeyspaceId, Mode, PartitionId, Slot};

/// A replica as the layout that created it described it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hosted {
    pub(crate) partition: PartitionId,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) mode: Mode,
    pub(crate) slots: RangeInclusive<Slot>,
    /// The layout version at which it was added.
    pub(crate) since: u64,
}
