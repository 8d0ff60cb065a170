//! Deliberate faults: each breaks one rule, and a test proves that this is detected.
//!
//! Without the feature `mutations` the enum is empty and the checks compile away.

/// A rule to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Send votes and acknowledgements, and count the own, before what they promise is durable.
    #[cfg(any(test, feature = "mutations"))]
    PromiseBeforeDurable,
    /// Answer a read as soon as it arrives at whoever believes to lead.
    #[cfg(any(test, feature = "mutations"))]
    ReadWithoutRound,
    /// Commit what commands change without how far the log is applied.
    #[cfg(any(test, feature = "mutations"))]
    ForgetApplied,
    /// Let a replica that lost what it had promised go on under its old identity.
    #[cfg(any(test, feature = "mutations"))]
    KeepIdentity,
    /// Let each leader's own clock decide what has expired.
    #[cfg(any(test, feature = "mutations"))]
    ExpireByOwnClock,
    /// Say that what was proposed is not executed, as soon as another leads.
    #[cfg(any(test, feature = "mutations"))]
    RefuseProposed,
    /// Measure the age of a lease with the wall clock only.
    #[cfg(any(test, feature = "mutations"))]
    LeaseByWallClock,
    /// Go on with a lease after another replica was told that it is over.
    #[cfg(any(test, feature = "mutations"))]
    LeaseAfterTransfer,
    /// Let a new leader answer before the leases of earlier ones are over.
    #[cfg(any(test, feature = "mutations"))]
    NoWaitForLease,
    /// Let what a follower reads for one leader go on under the next one.
    #[cfg(any(test, feature = "mutations"))]
    FollowerReadSurvivesTerm,
    /// Let a follower answer without the leader's word.
    #[cfg(any(test, feature = "mutations"))]
    FollowerReadWithoutIndex,
    /// Take whatever is known for new enough for a read that may be old.
    #[cfg(any(test, feature = "mutations"))]
    StaleWithoutBound,
    /// Commit an entry of an older term as soon as a majority has it.
    #[cfg(any(test, feature = "mutations"))]
    CommitOlderByCount,
    /// Do a write again that is sent again.
    #[cfg(any(test, feature = "mutations"))]
    ApplyTwice,
    /// Drop cached replies on restart.
    #[cfg(any(test, feature = "mutations"))]
    ForgetSessions,
    /// Leave cached replies out of snapshots.
    #[cfg(any(test, feature = "mutations"))]
    LoseSessionsInCopy,
}

#[cfg(any(test, feature = "mutations"))]
impl Mutation {
    /// Every mutation.
    pub const ALL: [Mutation; 16] = [
        Mutation::PromiseBeforeDurable,
        Mutation::ReadWithoutRound,
        Mutation::ForgetApplied,
        Mutation::KeepIdentity,
        Mutation::ExpireByOwnClock,
        Mutation::RefuseProposed,
        Mutation::LeaseByWallClock,
        Mutation::LeaseAfterTransfer,
        Mutation::NoWaitForLease,
        Mutation::FollowerReadSurvivesTerm,
        Mutation::FollowerReadWithoutIndex,
        Mutation::StaleWithoutBound,
        Mutation::CommitOlderByCount,
        Mutation::ApplyTwice,
        Mutation::ForgetSessions,
        Mutation::LoseSessionsInCopy,
    ];
}
