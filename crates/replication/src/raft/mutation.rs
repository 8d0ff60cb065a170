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
    /// Let a replica that lost what it had promised go on under its old identity.
    #[cfg(any(test, feature = "mutations"))]
    KeepIdentity,
    /// Return leadership to a flapping node at once.
    #[cfg(any(test, feature = "mutations"))]
    NoHoldDown,
    /// Let each leader's own clock decide what has expired.
    #[cfg(any(test, feature = "mutations"))]
    ExpireByOwnClock,
    /// Stop log time while it is ahead of cluster time.
    #[cfg(any(test, feature = "mutations"))]
    FreezeLogTime,
    /// Keep an estimate of log time that is ahead of the leader's entries.
    #[cfg(any(test, feature = "mutations"))]
    KeepTimeOffset,
    /// Grant TTLs before cluster time is confirmed.
    #[cfg(any(test, feature = "mutations"))]
    GrantTtlWhileBehind,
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
    /// Do not load the dedup tables after an election.
    #[cfg(any(test, feature = "mutations"))]
    ForgetSessions,
    /// Leave cached replies out of snapshots.
    #[cfg(any(test, feature = "mutations"))]
    LoseSessionsInCopy,
    /// Answer `CORRUPT` without asking peers for the value.
    #[cfg(any(test, feature = "mutations"))]
    FetchNoValues,
    /// Replace a corrupt value with whichever version a peer has.
    #[cfg(any(test, feature = "mutations"))]
    RepairWithAnyVersion,
    /// Treat a damaged log entry as empty.
    #[cfg(any(test, feature = "mutations"))]
    SkipDamagedEntries,
    /// Vote as if a dropped last frame had certainly been torn.
    #[cfg(any(test, feature = "mutations"))]
    TrustTail,
    /// Leave the keys of corrupt values out of snapshots.
    #[cfg(any(test, feature = "mutations"))]
    OmitLostValues,
    /// Let a snapshot's placeholder replace an intact value.
    #[cfg(any(test, feature = "mutations"))]
    EraseIntactValues,
    /// Evaluate before the first entry of the leader's term is applied.
    #[cfg(any(test, feature = "mutations"))]
    EvaluateBeforeCatchUp,
    /// Evaluate without the unapplied entries.
    #[cfg(any(test, feature = "mutations"))]
    IgnoreOverlay,
    /// Keep the overlay and the dedup tables after losing leadership.
    #[cfg(any(test, feature = "mutations"))]
    KeepOverlay,
    /// Keep evaluating on top of a proposal that was dropped during a leadership transfer.
    #[cfg(any(test, feature = "mutations"))]
    KeepDroppedEffects,
    /// Answer a request without effects at once, although it saw the overlay.
    #[cfg(any(test, feature = "mutations"))]
    ReplyBeforeCommit,
    /// Do not log the result of a write without effects.
    #[cfg(any(test, feature = "mutations"))]
    ForgetNoOpReplies,
    /// Look for duplicates in applied entries only.
    #[cfg(any(test, feature = "mutations"))]
    DedupOnlyApplied,
    /// Execute a late attempt of a write whose cached reply is deleted.
    #[cfg(any(test, feature = "mutations"))]
    ExecuteCompleted,
    /// Execute an abandoned write after its successor.
    #[cfg(any(test, feature = "mutations"))]
    IgnoreEpoch,
    /// Evaluate the reads of a retried batch again.
    #[cfg(any(test, feature = "mutations"))]
    RereadOnRetry,
    /// Keep no history of deletions for WATCH.
    #[cfg(any(test, feature = "mutations"))]
    ForgetDeletions,
    /// Restart with a configuration that is two entries behind the log.
    #[cfg(any(test, feature = "mutations"))]
    ForgetImpliedCommit,
    /// Do not forward the writes that happen during a snapshot.
    #[cfg(any(test, feature = "mutations"))]
    SkipSnapshotEffects,
    /// Let a leader carry out an assignment that is older than the logged one.
    #[cfg(any(test, feature = "mutations"))]
    FollowStaleLayout,
    /// Promote a learner that has no snapshot yet.
    #[cfg(any(test, feature = "mutations"))]
    PromoteEarly,
    /// Admit a replica that its node will tear down, because the layout has added the node anew.
    #[cfg(any(test, feature = "mutations"))]
    AdmitFormerReplica,
    /// Take the current replicas for the initial voters, even after a move.
    #[cfg(any(test, feature = "mutations"))]
    InventVoters,
    /// Repeat a forced recovery after losing the disk.
    #[cfg(any(test, feature = "mutations"))]
    ForceAgain,
    /// Keep the replica id and the term in a forced recovery, so that old members still reach it.
    #[cfg(any(test, feature = "mutations"))]
    ForceWithOldId,
    /// Let a parent answer reads after its split entry.
    #[cfg(any(test, feature = "mutations"))]
    ReadAfterSplit,
    /// Let a child answer while its parent's leader may hold a lease.
    #[cfg(any(test, feature = "mutations"))]
    NoWaitForParentLease,
    /// Ignore the parent's dedup records in a child.
    #[cfg(any(test, feature = "mutations"))]
    ForgetParentSessions,
    /// Send snapshots of a sealed parent, whose data its children have changed.
    #[cfg(any(test, feature = "mutations"))]
    SnapshotAfterSplit,
    /// Ignore the responses of a replica that was sealed without the split entry.
    #[cfg(any(test, feature = "mutations"))]
    IgnoreSealedReplicas,
    /// Discard the entries after a snapshot's position when it is installed.
    #[cfg(any(test, feature = "mutations"))]
    DropEntriesAfterSnapshot,
    /// Let a snapshot that the quorum needs wait for those of moves.
    #[cfg(any(test, feature = "mutations"))]
    QueueUrgentSnapshots,
    /// Let a child execute operations on its siblings' slots.
    #[cfg(any(test, feature = "mutations"))]
    ExecuteForeignSlots,
    /// Do not cache the reply of a blocked command that has timed out.
    #[cfg(any(test, feature = "mutations"))]
    ForgetTimeouts,
    /// Execute a blocked command that arrives after it was unblocked.
    #[cfg(any(test, feature = "mutations"))]
    ExecuteUnblocked,
    /// Sweep a garbage marker's slot without its pages.
    #[cfg(any(test, feature = "mutations"))]
    LeakPages,
    /// Make a throttled read wait for a new read index.
    #[cfg(any(test, feature = "mutations"))]
    RequeueThrottledReads,
    /// Start a read round in every pass of a turn, so that another `Ready` follows.
    #[cfg(any(test, feature = "mutations"))]
    ConfirmInEveryPass,
    /// Leave out of a snapshot the history that is recorded while it is sent.
    #[cfg(any(test, feature = "mutations"))]
    SnapshotOmitsHistoryEffects,
    /// Serve the feed from a position whose history is gone.
    #[cfg(any(test, feature = "mutations"))]
    IgnoresHistoryFloor,
    /// Let a child serve the feed as if it had never had a parent.
    #[cfg(any(test, feature = "mutations"))]
    FeedIgnoresSplit,
}

#[cfg(any(test, feature = "mutations"))]
impl Mutation {
    /// Every mutation.
    pub const ALL: [Mutation; 60] = [
        Mutation::PromiseBeforeDurable,
        Mutation::ReadWithoutRound,
        Mutation::KeepIdentity,
        Mutation::NoHoldDown,
        Mutation::ExpireByOwnClock,
        Mutation::FreezeLogTime,
        Mutation::KeepTimeOffset,
        Mutation::GrantTtlWhileBehind,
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
        Mutation::FetchNoValues,
        Mutation::RepairWithAnyVersion,
        Mutation::SkipDamagedEntries,
        Mutation::TrustTail,
        Mutation::OmitLostValues,
        Mutation::EraseIntactValues,
        Mutation::EvaluateBeforeCatchUp,
        Mutation::IgnoreOverlay,
        Mutation::KeepOverlay,
        Mutation::KeepDroppedEffects,
        Mutation::ReplyBeforeCommit,
        Mutation::ForgetNoOpReplies,
        Mutation::DedupOnlyApplied,
        Mutation::ExecuteCompleted,
        Mutation::IgnoreEpoch,
        Mutation::RereadOnRetry,
        Mutation::ForgetDeletions,
        Mutation::ForgetImpliedCommit,
        Mutation::SkipSnapshotEffects,
        Mutation::FollowStaleLayout,
        Mutation::PromoteEarly,
        Mutation::AdmitFormerReplica,
        Mutation::InventVoters,
        Mutation::ForceAgain,
        Mutation::ForceWithOldId,
        Mutation::ReadAfterSplit,
        Mutation::NoWaitForParentLease,
        Mutation::ForgetParentSessions,
        Mutation::SnapshotAfterSplit,
        Mutation::IgnoreSealedReplicas,
        Mutation::DropEntriesAfterSnapshot,
        Mutation::QueueUrgentSnapshots,
        Mutation::ExecuteForeignSlots,
        Mutation::ForgetTimeouts,
        Mutation::ExecuteUnblocked,
        Mutation::LeakPages,
        Mutation::RequeueThrottledReads,
        Mutation::ConfirmInEveryPass,
        Mutation::SnapshotOmitsHistoryEffects,
        Mutation::IgnoresHistoryFloor,
        Mutation::FeedIgnoresSplit,
    ];
}
