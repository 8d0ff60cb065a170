//! Messages of the GC horizon protocol.

use kvorum_core::{Hlc, NodeId, Version};

/// A request or response of the GC horizon protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HorizonMessage {
    /// Asks the proposer for an early round, which overrides `gc_lag`.
    Pressure,
    /// Opens an early round: finish the operations that a write fence at this timestamp could affect.
    Drain(Hlc),
    /// The response to [`HorizonMessage::Drain`].
    Drained,
    /// All members of an early round have this write fence: run anti-entropy now.
    Expedite(Hlc),
    /// Take no new writes of clients up to this reading.
    Propose(Hlc),
    /// The response to [`HorizonMessage::Propose`]: the write fence is raised and durable.
    Fenced {
        /// The incarnation of the replica's data.
        incarnation: Version,
    },
    /// With whom are you clean, and up to which write fence?
    Ask,
    /// The answer to [`HorizonMessage::Ask`].
    Clean {
        /// The version of its assignment.
        epoch: u64,
        /// The incarnation of the replica's data.
        incarnation: Version,
        /// Its write fence.
        fence: Hlc,
        /// The other members with which a comparison was clean, and the smaller of both write
        /// fences when it was made. No more than there are members.
        with: Vec<(NodeId, Hlc)>,
    },
    /// Raises the GC horizon to `horizon`, unless the receiver's incarnation has changed.
    Commit {
        /// The new GC horizon.
        horizon: Hlc,
        /// The incarnations in which the replicas raised their fences.
        incarnations: Vec<(NodeId, Version)>,
    },
    /// My GC horizon is this; which are your GC horizon and your write fence?
    Compare(Hlc),
    /// The answer to [`HorizonMessage::Compare`].
    Told {
        /// The replica's GC horizon.
        horizon: Hlc,
        /// Its write fence.
        fence: Hlc,
    },
    /// Refuses any request: the replica is rebuilding, its clock is skewed, or its fence is higher.
    Declined,
}

impl HorizonMessage {
    /// Whether the receiver is to do something.
    pub(crate) const fn asks(&self) -> bool {
        matches!(
            self,
            HorizonMessage::Propose(_)
                | HorizonMessage::Pressure
                | HorizonMessage::Drain(_)
                | HorizonMessage::Expedite(_)
                | HorizonMessage::Ask
                | HorizonMessage::Commit { .. }
                | HorizonMessage::Compare(_)
        )
    }
}
