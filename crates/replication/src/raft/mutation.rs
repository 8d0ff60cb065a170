//! Deliberate faults: each breaks one rule, and a test proves that this is detected.
//!
//! The code asks with [`mutated!`](kvorum_core::mutated).

/// A rule to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Send votes and acknowledgements, and count the own, before what they promise is durable.
    PromiseBeforeDurable,
    /// Answer a read as soon as it arrives at whoever believes to lead.
    ReadWithoutRound,
    /// Let a replica that lost what it had promised go on under its old identity.
    KeepIdentity,
    /// Return leadership to a flapping node at once.
    NoHoldDown,
    /// Let each leader's own clock decide what has expired.
    ExpireByOwnClock,
    /// Stop log time while it is ahead of cluster time.
    FreezeLogTime,
    /// Keep an estimate of log time that is ahead of the leader's entries.
    KeepTimeOffset,
    /// Grant TTLs before cluster time is confirmed.
    GrantTtlWhileBehind,
    /// Say that what was proposed is not executed, as soon as another leads.
    RefuseProposed,
    /// Measure the age of a lease with the wall clock only.
    LeaseByWallClock,
    /// Go on with a lease after another replica was told that it is over.
    LeaseAfterTransfer,
    /// Let a new leader answer before the leases of earlier ones are over.
    NoWaitForLease,
    /// Let what a follower reads for one leader go on under the next one.
    FollowerReadSurvivesTerm,
    /// Let a follower answer without the leader's word.
    FollowerReadWithoutIndex,
    /// Take whatever is known for new enough for a read that may be old.
    StaleWithoutBound,
    /// Commit an entry of an older term as soon as a majority has it.
    CommitOlderByCount,
    /// Do a write again that is sent again.
    ApplyTwice,
    /// Do not load the dedup tables after an election.
    ForgetSessions,
    /// Leave cached replies out of snapshots.
    LoseSessionsInCopy,
    /// Answer `CORRUPT` without asking peers for the value.
    FetchNoValues,
    /// Replace a corrupt value with whichever version a peer has.
    RepairWithAnyVersion,
    /// Treat a damaged log entry as empty.
    SkipDamagedEntries,
    /// Vote as if a dropped last frame had certainly been torn.
    TrustTail,
    /// Leave the keys of corrupt values out of snapshots.
    OmitLostValues,
    /// Let a snapshot's placeholder replace an intact value.
    EraseIntactValues,
    /// Evaluate before the first entry of the leader's term is applied.
    EvaluateBeforeCatchUp,
    /// Evaluate without the unapplied entries.
    IgnoreOverlay,
    /// Keep the overlay and the dedup tables after losing leadership.
    KeepOverlay,
    /// Keep evaluating on top of a proposal that was dropped during a leadership transfer.
    KeepDroppedEffects,
    /// Answer a request without effects at once, although it saw the overlay.
    ReplyBeforeCommit,
    /// Do not log the result of a write without effects.
    ForgetNoOpReplies,
    /// Look for duplicates in applied entries only.
    DedupOnlyApplied,
    /// Execute a late attempt of a write whose cached reply is deleted.
    ExecuteCompleted,
    /// Execute an abandoned write after its successor.
    IgnoreEpoch,
    /// Evaluate the reads of a retried batch again.
    RereadOnRetry,
    /// Keep no history of deletions for WATCH.
    ForgetDeletions,
    /// Restart with a configuration that is two entries behind the log.
    ForgetImpliedCommit,
    /// Do not forward the writes that happen during a snapshot.
    SkipSnapshotEffects,
    /// Let a leader carry out an assignment that is older than the logged one.
    FollowStaleLayout,
    /// Promote a learner that has no snapshot yet.
    PromoteEarly,
    /// Admit a replica that its node will tear down, because the layout has added the node anew.
    AdmitFormerReplica,
    /// Take the current replicas for the initial voters, even after a move.
    InventVoters,
    /// Repeat a forced recovery after losing the disk.
    ForceAgain,
    /// Keep the replica id and the term in a forced recovery, so that old members still reach it.
    ForceWithOldId,
    /// Let a parent answer reads after its split entry.
    ReadAfterSplit,
    /// Let a child answer while its parent's leader may hold a lease.
    NoWaitForParentLease,
    /// Ignore the parent's dedup records in a child.
    ForgetParentSessions,
    /// Send snapshots of a sealed parent, whose data its children have changed.
    SnapshotAfterSplit,
    /// Ignore the responses of a replica that was sealed without the split entry.
    IgnoreSealedReplicas,
    /// Discard the entries after a snapshot's position when it is installed.
    DropEntriesAfterSnapshot,
    /// Let a snapshot that the quorum needs wait for those of moves.
    QueueUrgentSnapshots,
    /// Let a child execute operations on its siblings' slots.
    ExecuteForeignSlots,
    /// Do not cache the reply of a blocked command that has timed out.
    ForgetTimeouts,
    /// Execute a blocked command that arrives after it was unblocked.
    ExecuteUnblocked,
    /// Sweep a garbage marker's slot without its pages.
    LeakPages,
    /// Make a read that waits for evaluation time wait for a new read index.
    RequeueThrottledReads,
    /// Let a suspended read go on after a write to a key that it has read.
    SkipReadValidation,
    /// Let the deadline of a suspended request pass.
    ReportNoProgress,
    /// Start a read round in every pass of a turn, so that another `Ready` follows.
    ConfirmInEveryPass,
    /// Leave out of a snapshot the history that is recorded while it is sent.
    SnapshotOmitsHistoryEffects,
    /// Serve the feed from a position whose history is gone.
    IgnoresHistoryFloor,
    /// Let a child serve the feed as if it had never had a parent.
    FeedIgnoresSplit,
    /// Log a step of a `MOVE` although the clock has not reached the time of the step before.
    IgnoreOrderOfMove,
    /// Leave a `MOVE` alone whose driver has gone.
    AbandonStalledMoves,
    /// Apply each part of a write as soon as it is committed.
    ApplyPartsAtOnce,
    /// Apply staged parts when another entry follows them.
    KeepAbandonedParts,
    /// Go on proposing parts after another entry has got in between.
    ContinueInterruptedParts,
    /// Serve reads while the parts of a write are applied.
    ReadAmidParts,
}

impl Mutation {
    /// Every mutation.
    pub const ALL: [Mutation; 68] = [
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
        Mutation::SkipReadValidation,
        Mutation::ReportNoProgress,
        Mutation::ConfirmInEveryPass,
        Mutation::SnapshotOmitsHistoryEffects,
        Mutation::IgnoresHistoryFloor,
        Mutation::FeedIgnoresSplit,
        Mutation::IgnoreOrderOfMove,
        Mutation::AbandonStalledMoves,
        Mutation::ApplyPartsAtOnce,
        Mutation::KeepAbandonedParts,
        Mutation::ContinueInterruptedParts,
        Mutation::ReadAmidParts,
    ];
}
