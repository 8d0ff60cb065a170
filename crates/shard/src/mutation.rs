//! Mutation testing of the shard: each mutation breaks one rule, and a test proves that it is
//! noticed. (Those of the groups are
//! [`leaderless::Mutation`](kvorum_replication::leaderless::Mutation).)
//!
//! Without the `mutations` feature the enum is empty and every check compiles to `false`.

use crate::Options;

/// A rule to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Stamp writes although this node's clock is unsynchronized and ahead of its peers'.
    #[cfg(any(test, feature = "mutations"))]
    TrustSuspectClock,
    /// Use this node's system clock as cluster time.
    #[cfg(any(test, feature = "mutations"))]
    FollowOwnClock,
    /// Take the system time at startup as confirmed.
    #[cfg(any(test, feature = "mutations"))]
    TrustClockAtStart,
    /// Count clock readings of earlier rounds towards a majority.
    #[cfg(any(test, feature = "mutations"))]
    KeepClockReadings,
    /// Put more envelopes into a frame than its header can count.
    #[cfg(any(test, feature = "mutations"))]
    OverfillFrames,
    /// Send requests only to connected replicas.
    #[cfg(any(test, feature = "mutations"))]
    NoRelay,
    /// Report a relayed write as not executed when its target is lost.
    #[cfg(any(test, feature = "mutations"))]
    RelayLossAsRefusal,
    /// Relay a write without its request id.
    #[cfg(any(test, feature = "mutations"))]
    RelayWithoutId,
    /// Send large appends on the stream that carries heartbeats.
    #[cfg(any(test, feature = "mutations"))]
    AppendsOnDataLane,
    /// Forget how long a frame has waited here before its turn.
    #[cfg(any(test, feature = "mutations"))]
    IgnoreWaiting,
    /// Send a write of a strong keyspace again that may have been executed, as if it were new.
    #[cfg(any(test, feature = "mutations"))]
    ResendAsNew,
    /// Acknowledge earlier strong writes that are still unanswered.
    #[cfg(any(test, feature = "mutations"))]
    AcknowledgeIncomplete,
    /// Keep the session's epoch after abandoning a write.
    #[cfg(any(test, feature = "mutations"))]
    KeepEpoch,
    /// Keep the keys of a partition that has moved away.
    #[cfg(any(test, feature = "mutations"))]
    KeepMovedData,
    /// Write the metadata without comparing its version.
    #[cfg(any(test, feature = "mutations"))]
    BlindMetadataWrite,
    /// Confirm the seal of a keyspace, and go on serving it.
    #[cfg(any(test, feature = "mutations"))]
    IgnoreSeals,
    /// Serve `LOCAL_QUORUM` as a region's only replica without a lease.
    #[cfg(any(test, feature = "mutations"))]
    IgnoreLocalLease,
}

#[cfg(any(test, feature = "mutations"))]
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

macro_rules! questions {
    ($($question:ident asks $mutation:ident;)*) => {
        impl Options {$(
            pub(crate) const fn $question(&self) -> bool {
                #[cfg(any(test, feature = "mutations"))]
                return matches!(self.shard_mutation, Some(Mutation::$mutation));
                #[cfg(not(any(test, feature = "mutations")))]
                return false;
            }
        )*}
    };
}

questions! {
    trusts_suspect_clock asks TrustSuspectClock;
    follows_own_clock asks FollowOwnClock;
    trusts_clock_at_start asks TrustClockAtStart;
    keeps_clock_readings asks KeepClockReadings;
    overfills_frames asks OverfillFrames;
    never_relays asks NoRelay;
    refuses_lost_relays asks RelayLossAsRefusal;
    relays_without_id asks RelayWithoutId;
    appends_on_data_lane asks AppendsOnDataLane;
    ignores_waiting asks IgnoreWaiting;
    resends_as_new asks ResendAsNew;
    acknowledges_incomplete asks AcknowledgeIncomplete;
    keeps_epoch asks KeepEpoch;
    keeps_moved_data asks KeepMovedData;
    writes_metadata_blindly asks BlindMetadataWrite;
    ignores_seals asks IgnoreSeals;
    ignores_local_lease asks IgnoreLocalLease;
}
