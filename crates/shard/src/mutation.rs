//! Mutation testing of the shard: each mutation breaks one rule, and a test proves that it is
//! noticed. (Those of the groups are
//! [`leaderless::Mutation`](kvorum_replication::leaderless::Mutation).)
//!
//! The code asks with [`mutated!`](kvorum_core::mutated).

/// A rule to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Stamp writes although this node's clock is unsynchronized and ahead of its peers'.
    TrustSuspectClock,
    /// Use this node's system clock as cluster time.
    FollowOwnClock,
    /// Take the system time at startup as confirmed.
    TrustClockAtStart,
    /// Count clock readings of earlier rounds towards a majority.
    KeepClockReadings,
    /// Put more envelopes into a frame than its header can count.
    OverfillFrames,
    /// Send requests only to connected replicas.
    NoRelay,
    /// Report a relayed write as not executed when its target is lost.
    RelayLossAsRefusal,
    /// Relay a write without its request id.
    RelayWithoutId,
    /// Send large appends on the stream that carries heartbeats.
    AppendsOnDataLane,
    /// Forget how long a frame has waited here before its turn.
    IgnoreWaiting,
    /// Send a write of a strong keyspace again that may have been executed, as if it were new.
    ResendAsNew,
    /// Acknowledge earlier strong writes that are still unanswered.
    AcknowledgeIncomplete,
    /// Keep the session's epoch after abandoning a write.
    KeepEpoch,
    /// Keep the keys of a partition that has moved away.
    KeepMovedData,
    /// Write the metadata without comparing its version.
    BlindMetadataWrite,
    /// Confirm the seal of a keyspace, and go on serving it.
    IgnoreSeals,
    /// Serve `LOCAL_QUORUM` as a region's only replica without a lease.
    IgnoreLocalLease,
}

impl Mutation {
    /// Every mutation.
    pub const ALL: [Mutation; 17] = [
        Mutation::TrustSuspectClock,
        Mutation::FollowOwnClock,
        Mutation::TrustClockAtStart,
        Mutation::KeepClockReadings,
        Mutation::OverfillFrames,
        Mutation::NoRelay,
        Mutation::RelayLossAsRefusal,
        Mutation::RelayWithoutId,
        Mutation::AppendsOnDataLane,
        Mutation::IgnoreWaiting,
        Mutation::ResendAsNew,
        Mutation::AcknowledgeIncomplete,
        Mutation::KeepEpoch,
        Mutation::KeepMovedData,
        Mutation::BlindMetadataWrite,
        Mutation::IgnoreSeals,
        Mutation::IgnoreLocalLease,
    ];
}
