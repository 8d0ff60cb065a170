//! Operator requests for the quarantined records of a node.

use std::ops::RangeInclusive;

use kvorum_core::{Outcome, ScanLimit, Version};
use kvorum_replication::leaderless::quarantine::{Discarded, Entry};
use tokio::sync::oneshot;

/// A page of quarantined records, in version order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuarantinePage {
    /// The records.
    pub records: Vec<Entry>,
    /// The version from which to go on, if there are more.
    pub next: Option<Version>,
}

/// A request to list or discard quarantined records.
pub(crate) enum Quarantine {
    /// Those from this version on.
    Read { from: Version, limit: ScanLimit, answer: oneshot::Sender<Outcome<QuarantinePage>> },
    /// Some of these versions are dropped; answers when that is durable.
    Discard { versions: RangeInclusive<Version>, answer: oneshot::Sender<Outcome<Discarded>> },
}
