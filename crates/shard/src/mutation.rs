//! Mutation testing of the shard: each mutation breaks one rule, and a test proves that it is
//! noticed. (Those of the groups are
//! [`leaderless::Mutation`](kvorum_replication::leaderless::Mutation).)
//!
//! Without the `mutations` feature the enum is empty and every check compiles to `false`.

use crate::Options;

/// A rule to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Stamp writes although this node's clock is far from the others'.
    #[cfg(any(test, feature = "mutations"))]
    TrustSuspectClock,
    /// Put more envelopes into a frame than its header can count.
    #[cfg(any(test, feature = "mutations"))]
    OverfillFrames,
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
}

#[cfg(any(test, feature = "mutations"))]
impl Mutation {
    /// Every mutation.
    pub const ALL: [Mutation; 6] = [
        Mutation::TrustSuspectClock,
        Mutation::OverfillFrames,
        Mutation::IgnoreWaiting,
        Mutation::ResendAsNew,
        Mutation::AcknowledgeIncomplete,
        Mutation::KeepEpoch,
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
    overfills_frames asks OverfillFrames;
    ignores_waiting asks IgnoreWaiting;
    resends_as_new asks ResendAsNew;
    acknowledges_incomplete asks AcknowledgeIncomplete;
    keeps_epoch asks KeepEpoch;
}
