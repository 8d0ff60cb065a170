//! Mutation testing: each mutation breaks one protocol rule, and a test must detect it.
//!
//! The code asks with [`mutated!`](kvorum_core::mutated).

use std::collections::BTreeMap;

use kvorum_core::mutated;

use super::Options;
use crate::OpId;

/// A rule to break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// Answer reads and writes before the record is durable.
    RevealBeforeDurable,
    /// Count "I hold a newer version" as an acknowledgement of the first attempt.
    CountSupersededInFirstAttempt,
    /// Count acknowledgements of the first attempt for the second.
    CountLateAcks,
    /// Answer a quorum read before a majority holds what it shows.
    NonBlockingRepair,
    /// Let a rebuilding replica count in write quorums.
    AckWhileRebuilding,
    /// Count what a member answered before it was lost, and with it perhaps its disk.
    CountLostMembers,
    /// Store versions that lie far in the future.
    AcceptTheFuture,
    /// Do work that nobody waits for any more.
    ServeTooLate,
    /// Stamp with the wall clock alone: two writes of one millisecond share a version.
    StampWithWallClock,
    /// Forget a hint when it is sent, and not when it is answered.
    DropHintWhenSent,
    /// Remember hints only for members that were not sent the write at all.
    HintOnlyWhoWasNotSent,
    /// Remember any number of hints.
    UnboundedHints,
    /// Forget in a crash which slots are dirty.
    ForgetDirtySlots,
    /// Let a session replace newer records of the other replica by older ones.
    SendOlder,
    /// Repair writes that are still in flight.
    SkipSettle,
    /// Call two replicas clean before what one of them has shown is durable.
    CleanBeforeDurable,
    /// Compare records that cannot be read as if they could.
    IgnoreCorrupt,
    /// Take clients' writes below the write fence.
    NoFenceRefusal,
    /// Take repair writes below the GC horizon.
    NoHorizonRefusal,
    /// Raise the GC horizon without the members that are down.
    IgnoreDownInRound,
    /// Raise the GC horizon when one pair of members is clean.
    OneSessionEnough,
    /// Count comparisons whose snapshots were taken before the write fences.
    CleanBeforeFence,
    /// Raise the GC horizon of a replica that lost data after raising its fence.
    CommitIgnoresIncarnation,
    /// Rebuild without asking what is settled.
    RebuildWithoutHorizon,
    /// Keep what only a replica that is rebuilt still holds.
    KeepLeftovers,
    /// Remove tombstones as soon as they are there.
    PurgeAboveHorizon,
    /// Wait for `gc_lag` however short space is.
    IgnorePressure,
    /// Raise the write fence of an early round over writes in flight.
    FenceWithoutDrain,
    /// Under pressure, drop values that only the local clock considers expired.
    DropValuesByOwnClock,
    /// Serve coordinators from before a move while its targets catch up.
    NoJointFence,
    /// Serve coordinators from before `Swap` while a move ends.
    NoSwapFence,
    /// Count only the current set during a move.
    NoJointQuorum,
    /// End a catch-up after its first source.
    CatchUpFromOneSource,
    /// Drop a leaving replica without fetching what only it holds.
    SkipHandOver,
    /// Let a proposer with an outdated replica set raise the GC horizon.
    CollectAcrossEpochs,
    /// Wait for the replicas of all regions at a local level.
    LocalLevelsAreGlobal,
    /// Let replicas of other regions count in a local quorum.
    CountRemoteReplicas,
    /// End a rebuild without a cover of this region.
    RebuildIgnoresRegion,
    /// End a catch-up without a cover of this region.
    CatchUpIgnoresRegion,
    /// Re-stamp a write at ALL above a majority only, which may miss a local quorum.
    RestampAllAfterMajority,
    /// Serve local quorums alone in a region whose last replicas are about to leave.
    ServeDroppedRegion,
}

impl Mutation {
    /// Every mutation.
    pub const ALL: [Mutation; 41] = [
        Mutation::RevealBeforeDurable,
        Mutation::CountSupersededInFirstAttempt,
        Mutation::CountLateAcks,
        Mutation::NonBlockingRepair,
        Mutation::AckWhileRebuilding,
        Mutation::CountLostMembers,
        Mutation::AcceptTheFuture,
        Mutation::ServeTooLate,
        Mutation::StampWithWallClock,
        Mutation::DropHintWhenSent,
        Mutation::HintOnlyWhoWasNotSent,
        Mutation::UnboundedHints,
        Mutation::ForgetDirtySlots,
        Mutation::SendOlder,
        Mutation::SkipSettle,
        Mutation::CleanBeforeDurable,
        Mutation::IgnoreCorrupt,
        Mutation::NoFenceRefusal,
        Mutation::NoHorizonRefusal,
        Mutation::IgnoreDownInRound,
        Mutation::OneSessionEnough,
        Mutation::CleanBeforeFence,
        Mutation::CommitIgnoresIncarnation,
        Mutation::RebuildWithoutHorizon,
        Mutation::KeepLeftovers,
        Mutation::PurgeAboveHorizon,
        Mutation::IgnorePressure,
        Mutation::FenceWithoutDrain,
        Mutation::DropValuesByOwnClock,
        Mutation::NoJointFence,
        Mutation::NoSwapFence,
        Mutation::NoJointQuorum,
        Mutation::CatchUpFromOneSource,
        Mutation::SkipHandOver,
        Mutation::CollectAcrossEpochs,
        Mutation::LocalLevelsAreGlobal,
        Mutation::CountRemoteReplicas,
        Mutation::RebuildIgnoresRegion,
        Mutation::CatchUpIgnoresRegion,
        Mutation::RestampAllAfterMajority,
        Mutation::ServeDroppedRegion,
    ];
}

/// Ids of a write's earlier attempts. Empty except under the mutation that counts stale responses.
#[derive(Debug, Default)]
pub(super) struct DeadIds {
    successors: BTreeMap<OpId, OpId>,
}

impl DeadIds {
    pub(super) fn bury(&mut self, options: &Options, dead: OpId, successor: OpId) {
        if mutated!(options, Mutation::CountLateAcks) {
            self.successors.insert(dead, successor);
        }
    }

    pub(super) fn resolve(&self, op: OpId) -> OpId {
        self.successors.get(&op).copied().unwrap_or(op)
    }
}
