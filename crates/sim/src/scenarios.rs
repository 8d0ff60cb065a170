//! Scenarios: runs with scripted instead of random faults.
//!
//! Some rules are needed only in circumstances that random schedules hardly ever meet, and liveness
//! can be checked only under one fault at a time. The seed still decides timing and limits; the
//! strong keyspace is unsharded for odd seeds.

mod clocks;
mod disk_swaps;
mod disks;
mod feed;
mod layouts;
mod local_quorums;
mod majority;
mod moves;
mod network;
mod power_cuts;
mod regions;
mod scaling;
mod seals;
mod spanning;
mod tombstones;
mod writes;

use std::time::Duration;

use clap::ValueEnum;
use kvorum_replication::leaderless::Mutation as Eventual;
use kvorum_replication::raft::Mutation as Raft;
use kvorum_shard::Mutation as Shard;
use kvorum_storage::Mutation as Log;

use crate::mutations::{KEEP_CACHES, Mutation};
use crate::property::Property::{
    self, AvailableDuringFault as A1, BackupIsExact as W4, ClusterSettles as C1,
    CompactedIsJustified as W3, DiscardedIsFenced as C3, DurableIsRecovered as D1,
    ExpiryFollowsTrueTime as T1, FeedIsExact as W1, IncrementsCountOnce as S3,
    IntactCopyIsServed as A3, LaterWritesWin as E7, LeadershipIsStable as A2,
    MetadataIsConsistent as C2, NoAcknowledgedWriteLost as E1, PipelinesAreOrdered as S6,
    ReadsSeeAcknowledgedWrites as E3, RecoversAfterHealing as E10, ReplicasConverge as E2,
    RequestsStayLocal as A5, RetriesGetTheirReply as S7, SpaceIsReclaimed as A4,
    StrongIsLinearizable as S1,
};
use crate::property::Violation;
use crate::settings::{Cache, Settings};
use crate::trace::Trace;
use crate::world::{Outcome, World};

/// A scripted run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// A disk comes back with a value whose deletion nobody remembers any more.
    OldImage,
    /// A write is so long in flight that a GC horizon is agreed on above it, and arrives just
    /// before the GC horizon does, at all members but one.
    LateWrite,
    /// While a GC horizon is being agreed on, a member loses its disk, and is rebuilt from replicas
    /// that get what it held only afterwards.
    LostInRound,
    /// Only the link between a leader and one other node is cut.
    CutLink,
    /// A leader is cut off again and again.
    FlappingNode,
    /// Large values saturate links of limited bandwidth.
    LargeValues,
    /// All copies but one of many values are damaged, on running and on stopped nodes.
    BitRot,
    /// A quota is filled repeatedly, and emptied by flush, expiry and deletes.
    Refill,
    /// One clock after the other jumps by hours.
    ClockJump,
    /// After downtime two nodes start, one of them with a wrong clock.
    WrongClockAtStart,
    /// All clocks are set back by hours.
    ClocksStepBack,
    /// A leader evaluates writes that never commit, and later leads again.
    DeposedLeader,
    /// Writes and their retries are evaluated while earlier entries wait for slow disks.
    SlowCommit,
    /// A batch with a large reply commits, and its leader dies before it can answer.
    LostReply,
    /// The first attempt of a conditional write arrives after its retry has failed the comparison.
    LateAttempt,
    /// A batch times out, and reaches the leader after its successor.
    AbandonedWrite,
    /// A watched key is created and removed again.
    WatchAbsent,
    /// All clocks are set back during a lease, and its holder is replaced.
    StaleLease,
    /// A relay loses its link to the leader after it has forwarded a write.
    LostRelay,
    /// A write is retried at a leader that knows it only from a snapshot.
    RetryAfterSnapshot,
    /// Proposals are dropped during a leadership transfer that then fails.
    FailedTransfer,
    /// A key is read as expired, and all nodes restart with their clocks set back.
    ExpiryBeforeCrash,
    /// A leader is cut off after it has sent an entry, and its successor commits that entry.
    OrphanedProposal,
    /// Failovers and membership changes fall between the parts of writes that span entries.
    InterruptedParts,
    /// Two coordinators write a key one after the other, within a millisecond.
    SameMillisecond,
    /// The power fails as a strong write is acknowledged.
    PowerCutAtStrongAck,
    /// The power fails as an eventual write is acknowledged.
    PowerCutAtEventualAck,
    /// The power fails after a restart has recovered a frame that was never synced.
    PowerCutAfterKill,
    /// The power fails as a compacted segment is freed.
    PowerCutAtFree,
    /// The same with segments that empty by themselves, before a checkpoint covers them.
    PowerCutAtEarlyFree,
    /// Data is served while the metadata group has no quorum.
    NoMetadataQuorum,
    /// A join, a drain, two splits and two RF changes fail no request in either mode.
    OnlineChanges,
    /// A single node grows to three.
    OneToThree,
    /// With the history turned off, the join of a fourth node causes traffic of at most 1.3 times
    /// its share of the data.
    JoinCost,
    /// After the fiftieth node joins and a zone of ten dies, the nodes' replica counts differ by at
    /// most one.
    FiftyNodes,
    /// Two of three disks are wiped, and the cluster is recovered.
    TwoDisksLost,
    /// All nodes change the metadata at once.
    ConcurrentCommands,
    /// Drops and restores are refused while a majority is cut off, or are interrupted.
    RefusedDrop,
    /// Drops and restores succeed while a leader is cut off, or two replicas lag in metadata.
    SealedDrop,
    /// A majority confirms the announcement of a change that has no seal, and misses the change.
    UnsealedChange,
    /// A node misses the swap of two databases.
    MissedSwap,
    /// A coordinator writes by the layout from before a move.
    StaleWriter,
    /// A coordinator reads from the old replicas after a move.
    StaleReader,
    /// A move starts from replicas that have each missed a write.
    DivergentSources,
    /// A node that lags in metadata reads from the parent of a split.
    ReadAfterSplit,
    /// The leader of a split dies when only a replica without the split entry knows of its commit.
    SplitLeaderDies,
    /// A node restarts while it has rebuilt only some replicas, and those are needed for a majority.
    RestartMidRebuild,
    /// A node's original disk returns after an empty one has acknowledged eventual writes in its place.
    OriginalDiskReturns,
    /// Two of three nodes start on empty disks, and then one or both get their original ones back.
    OriginalDiskRescues,
    /// If a node dies during a join, every partition takes writes within 5 s.
    JoinFailover,
    /// Eventual keys are deleted while their keyspace is split.
    DeleteDuringSplit,
    /// Nine nodes in three regions 80 ms apart meet the latency bounds of A5, and hold no election
    /// in five idle minutes.
    ThreeRegions,
    /// With three regions 150 ms apart, five idle minutes pass without an election, a failover
    /// stays in the leader region, and a join and a drain fail no request.
    DistantRegions,
    /// While the leader region, and then another, is cut off for three times `evict_after`, local
    /// quorums and the majority keep serving, and no node is evicted. Afterwards the replicas
    /// converge and leadership returns.
    RegionCut,
    /// A region is cut off while a keyspace moves out of it.
    RegionDropped,
    /// A region loses all its disks.
    RegionWiped,
    /// A coordinator reaches only other regions.
    LocalMinority,
    /// One of the two replicas with a local write loses its disk.
    LocalRebuild,
    /// One of the two replicas with a local write is drained.
    LocalMove,
    /// A region's only replica is cut off, evicted and replaced while it keeps running.
    LocalLease,
    /// Watchers resume at a leader that got its history in a snapshot.
    FeedAfterSnapshot,
    /// Watchers resume after two splits.
    FeedAfterSplits,
    /// The history ends while watchers and a backup are away.
    FeedCompacted,
    /// The node of a tracking client is cut off.
    CutOffCache,
    /// Keys move between two keyspaces under random faults, while those are split.
    MovesUnderFaults,
    /// Keys move between two keyspaces whose leaders' clocks differ.
    MovesWithSkew,
    /// Keys move between two keyspaces while the clocks are set, and a backup reads both.
    MovesWithClockSteps,
    /// The node that has created the cluster starts on an empty disk, out of the others' reach.
    WipedFounder,
}

/// Each scenario with a mutation that it catches, and the properties that are then violated.
pub const PROOFS: &[(Scenario, Mutation, &[Property])] = &[
    // No quorum read shows the value: nobody else takes it any more, so the read fails.
    (Scenario::OldImage, Mutation::Leaderless(Eventual::KeepLeftovers), &[E2, E10]),
    (Scenario::LateWrite, Mutation::Leaderless(Eventual::NoFenceRefusal), &[E2]),
    (Scenario::LostInRound, Mutation::Leaderless(Eventual::CommitIgnoresIncarnation), &[E2]),
    (Scenario::CutOffCache, KEEP_CACHES, &[Property::CachesAreInvalidated]),
    (Scenario::CutLink, Mutation::Shard(Shard::NoRelay), &[A1]),
    (Scenario::FlappingNode, Mutation::Raft(Raft::NoHoldDown), &[A2]),
    (Scenario::LargeValues, Mutation::Shard(Shard::AppendsOnDataLane), &[A2]),
    (Scenario::BitRot, Mutation::Raft(Raft::FetchNoValues), &[A3]),
    (Scenario::Refill, Mutation::Leaderless(Eventual::IgnorePressure), &[A4]),
    (Scenario::ClockJump, Mutation::Shard(Shard::FollowOwnClock), &[T1]),
    (Scenario::ClockJump, Mutation::Shard(Shard::KeepClockReadings), &[T1]),
    (Scenario::WrongClockAtStart, Mutation::Shard(Shard::TrustClockAtStart), &[T1]),
    (Scenario::WrongClockAtStart, Mutation::Raft(Raft::GrantTtlWhileBehind), &[T1]),
    (Scenario::ClocksStepBack, Mutation::Raft(Raft::FreezeLogTime), &[T1]),
    (Scenario::ClocksStepBack, Mutation::Raft(Raft::KeepTimeOffset), &[T1]),
    (Scenario::ExpiryBeforeCrash, Mutation::Raft(Raft::ExpireByOwnClock), &[S1]),
    (Scenario::DeposedLeader, Mutation::Raft(Raft::KeepOverlay), &[S1]),
    (Scenario::DeposedLeader, Mutation::Raft(Raft::ReplyBeforeCommit), &[S1]),
    (Scenario::StaleLease, Mutation::Raft(Raft::LeaseByWallClock), &[S1]),
    (Scenario::StaleLease, Mutation::Raft(Raft::NoWaitForLease), &[S1]),
    (Scenario::FailedTransfer, Mutation::Raft(Raft::KeepDroppedEffects), &[S1, S3]),
    (Scenario::SlowCommit, Mutation::Raft(Raft::IgnoreOverlay), &[S1, S3]),
    (Scenario::SlowCommit, Mutation::Raft(Raft::DedupOnlyApplied), &[S1, S3]),
    (Scenario::SlowCommit, Mutation::Raft(Raft::EvaluateBeforeCatchUp), &[S1, S3]),
    (Scenario::LostReply, Mutation::Raft(Raft::RereadOnRetry), &[S6]),
    (Scenario::LostReply, Mutation::Raft(Raft::ForgetSessions), &[S6]),
    (Scenario::RetryAfterSnapshot, Mutation::Raft(Raft::LoseSessionsInCopy), &[S1, S3]),
    (Scenario::LateAttempt, Mutation::Raft(Raft::ForgetNoOpReplies), &[S1]),
    (Scenario::LateAttempt, Mutation::Raft(Raft::ExecuteCompleted), &[S1]),
    (Scenario::LostRelay, Mutation::Shard(Shard::RelayWithoutId), &[S3]),
    (Scenario::LostRelay, Mutation::Shard(Shard::RelayLossAsRefusal), &[S3]),
    (Scenario::AbandonedWrite, Mutation::Raft(Raft::IgnoreEpoch), &[S6]),
    (Scenario::AbandonedWrite, Mutation::Shard(Shard::KeepEpoch), &[S6]),
    (Scenario::AbandonedWrite, Mutation::Shard(Shard::AcknowledgeIncomplete), &[S7]),
    (Scenario::WatchAbsent, Mutation::Raft(Raft::ForgetDeletions), &[S1]),
    (Scenario::OrphanedProposal, Mutation::Raft(Raft::RefuseProposed), &[S3]),
    (Scenario::InterruptedParts, Mutation::Raft(Raft::ApplyPartsAtOnce), &[S1]),
    (Scenario::InterruptedParts, Mutation::Raft(Raft::KeepAbandonedParts), &[S1]),
    (Scenario::InterruptedParts, Mutation::Raft(Raft::ContinueInterruptedParts), &[S1]),
    (Scenario::InterruptedParts, Mutation::Raft(Raft::ReadAmidParts), &[S1]),
    (
        Scenario::SameMillisecond,
        Mutation::Leaderless(Eventual::CountSupersededInFirstAttempt),
        &[E7],
    ),
    (Scenario::PowerCutAtStrongAck, Mutation::Raft(Raft::PromiseBeforeDurable), &[S1, S3]),
    (Scenario::PowerCutAtStrongAck, Mutation::Storage(Log::SkipSync), &[S1, S3]),
    (Scenario::PowerCutAtEventualAck, Mutation::Storage(Log::SkipSync), &[E1]),
    (Scenario::PowerCutAfterKill, Mutation::Storage(Log::TrustUnproved), &[D1]),
    (Scenario::PowerCutAtFree, Mutation::Storage(Log::FreeBeforeCopies), &[D1]),
    (Scenario::PowerCutAtEarlyFree, Mutation::Storage(Log::FreeAboveCheckpoint), &[D1, E10]),
    (Scenario::OnlineChanges, Mutation::Shard(Shard::KeepMovedData), &[C1]),
    (Scenario::ConcurrentCommands, Mutation::Shard(Shard::BlindMetadataWrite), &[C2]),
    (Scenario::SealedDrop, Mutation::Shard(Shard::IgnoreSeals), &[C3]),
    (Scenario::StaleWriter, Mutation::Leaderless(Eventual::NoJointFence), &[E3]),
    (Scenario::StaleReader, Mutation::Leaderless(Eventual::NoSwapFence), &[E3]),
    (Scenario::DivergentSources, Mutation::Leaderless(Eventual::CatchUpFromOneSource), &[E3]),
    (Scenario::ReadAfterSplit, Mutation::Raft(Raft::ReadAfterSplit), &[S1]),
    (Scenario::SplitLeaderDies, Mutation::Raft(Raft::IgnoreSealedReplicas), &[A1]),
    (Scenario::ThreeRegions, Mutation::Leaderless(Eventual::LocalLevelsAreGlobal), &[A5]),
    (Scenario::LocalMinority, Mutation::Leaderless(Eventual::CountRemoteReplicas), &[E3]),
    (Scenario::LocalRebuild, Mutation::Leaderless(Eventual::RebuildIgnoresRegion), &[E3]),
    (Scenario::LocalMove, Mutation::Leaderless(Eventual::CatchUpIgnoresRegion), &[E3]),
    (Scenario::LocalLease, Mutation::Shard(Shard::IgnoreLocalLease), &[E3]),
    (Scenario::FeedAfterSnapshot, Mutation::Raft(Raft::SnapshotOmitsHistoryEffects), &[W1]),
    (Scenario::FeedAfterSplits, Mutation::Raft(Raft::FeedIgnoresSplit), &[W3]),
    (Scenario::FeedCompacted, Mutation::Raft(Raft::IgnoresHistoryFloor), &[W1, W4]),
    (
        Scenario::MovesUnderFaults,
        Mutation::Raft(Raft::AbandonStalledMoves),
        &[Property::MovesAreAtomic],
    ),
    (
        Scenario::MovesWithSkew,
        Mutation::Raft(Raft::IgnoreOrderOfMove),
        &[Property::CutsAreConsistent],
    ),
    (Scenario::MovesWithClockSteps, Mutation::KeepVoidCuts, &[Property::CutsAreConsistent]),
    (Scenario::WipedFounder, Mutation::KeepBootstrapMarker, &[Property::BootstrapsOnce]),
];

impl Scenario {
    /// Plays the scenario, perhaps without a rule, and checks it like any other run.
    ///
    /// # Errors
    /// The circumstances did not come about.
    pub fn run(
        self,
        seed: u64,
        mutation: Option<Mutation>,
        trace: Trace,
    ) -> anyhow::Result<Outcome> {
        let mut settings = Settings::draw(seed, Duration::ZERO);
        (settings.nodes, settings.replicas, settings.strong.replicas) = (3, 3, 3);
        (settings.clients, settings.keys, settings.partitions) = (0, 2, 2);
        settings.cache = Cache::Protected;
        let faults = settings.faults;
        settings.disable_faults();
        if self == Scenario::MovesUnderFaults {
            moves::inject(&mut settings, faults);
        }
        (settings.strong.clients, settings.strong.objects) = (0, 0);
        settings.strong.partitions = if seed % 2 == 1 { 1 } else { 8 };
        self.configure(&mut settings);
        settings.leave_out(mutation);
        let mut world = World::new(seed, settings, trace)?;
        if self == Scenario::MovesWithSkew {
            moves::skew_clocks(&mut world);
        }
        world.begin();
        self.play(&mut world)?;
        // That script checks its own end state, in which a zone stays down.
        Ok(if self == Scenario::FiftyNodes { world.judge() } else { world.finish(0) })
    }

    /// Overrides the settings that the script depends on.
    pub(crate) fn configure(self, settings: &mut Settings) {
        (settings.scripted, settings.skew_ms, settings.sync_micros) = (true, 0, 2_000);
        match self {
            Scenario::OldImage | Scenario::LateWrite => tombstones::configure(settings, false),
            Scenario::LostInRound => tombstones::configure(settings, true),
            Scenario::LargeValues => network::narrow_windows(settings),
            Scenario::Refill => disks::set_quota(settings),
            Scenario::AbandonedWrite => settings.shard.bulk_bytes = writes::LARGE as usize,
            Scenario::RetryAfterSnapshot => writes::compact_eagerly(settings),
            // The lease must outlast the election of any successor.
            Scenario::StaleLease => settings.shard.raft.min_lease = settings.shard.raft.lease,
            Scenario::DeposedLeader => settings.nodes = 5,
            Scenario::InterruptedParts => spanning::configure(settings),
            Scenario::LateAttempt => settings.shard.raft.reply_cache_bytes = 2 << 10,
            Scenario::PowerCutAtStrongAck
            | Scenario::PowerCutAtEventualAck
            | Scenario::PowerCutAfterKill
            | Scenario::PowerCutAtEarlyFree => power_cuts::configure(settings, 2 << 20),
            Scenario::PowerCutAtFree => power_cuts::configure(settings, 16 << 10),
            Scenario::NoMetadataQuorum => scaling::configure(settings, 5, 16),
            Scenario::OnlineChanges => scaling::configure(settings, 3, 1),
            Scenario::OneToThree | Scenario::WipedFounder => {
                scaling::configure(settings, 1, settings.strong.partitions);
            }
            Scenario::RefusedDrop | Scenario::SealedDrop | Scenario::MissedSwap => {
                seals::configure(settings);
            }
            Scenario::UnsealedChange => seals::configure(settings),
            Scenario::JoinCost => scaling::configure_join(settings),
            Scenario::SplitLeaderDies => majority::configure(settings, 3, 1),
            Scenario::RestartMidRebuild | Scenario::OriginalDiskReturns => {
                majority::configure(settings, 4, 16);
            }
            Scenario::OriginalDiskRescues => majority::configure(settings, 3, 2),
            Scenario::JoinFailover => majority::configure(settings, 3, 16),
            Scenario::DeleteDuringSplit => majority::configure(settings, 4, 2),
            Scenario::FiftyNodes => scaling::configure_large(settings),
            Scenario::StaleWriter | Scenario::StaleReader => layouts::configure(settings, 4, 3),
            Scenario::DivergentSources => layouts::configure(settings, 5, 5),
            Scenario::ThreeRegions
            | Scenario::RegionCut
            | Scenario::RegionDropped
            | Scenario::RegionWiped => {
                regions::configure(settings, 80);
            }
            Scenario::DistantRegions => regions::configure(settings, 150),
            Scenario::LocalMinority
            | Scenario::LocalRebuild
            | Scenario::LocalMove
            | Scenario::LocalLease => {
                local_quorums::configure(settings);
            }
            Scenario::FeedAfterSnapshot | Scenario::FeedAfterSplits | Scenario::CutOffCache => {
                feed::keep_history(settings);
            }
            Scenario::FeedCompacted => feed::shorten_history(settings),
            // With another count, many slots have different leaders in the two keyspaces.
            Scenario::MovesWithSkew | Scenario::MovesWithClockSteps => {
                settings.script_partitions = Some(4);
            }
            _ => {}
        }
    }

    /// Plays the script in a world that has just begun, up to its first violation.
    pub(crate) fn play(self, world: &mut World) -> anyhow::Result<()> {
        world.trace.note(world.now, || format!("scenario {self:?}"));
        world.network.steady((1_000, 2_000));
        world.wait("all nodes serve", World::is_complete)?;
        let script = match self {
            Scenario::OldImage => tombstones::old_image,
            Scenario::LateWrite => tombstones::late_write,
            Scenario::LostInRound => tombstones::lost_in_round,
            Scenario::CutLink => network::cut_link,
            Scenario::FlappingNode => network::flapping_node,
            Scenario::LargeValues => network::large_values,
            Scenario::BitRot => disks::bit_rot,
            Scenario::Refill => disks::refill,
            Scenario::ClockJump => clocks::minority_jump,
            Scenario::WrongClockAtStart => clocks::wrong_at_start,
            Scenario::ClocksStepBack => clocks::all_step_back,
            Scenario::DeposedLeader => writes::deposed_leader,
            Scenario::SlowCommit => writes::slow_commit,
            Scenario::LostReply => writes::lost_reply,
            Scenario::LateAttempt => writes::late_attempt,
            Scenario::AbandonedWrite => writes::abandoned_write,
            Scenario::WatchAbsent => writes::watch_absent,
            Scenario::StaleLease => writes::stale_lease,
            Scenario::LostRelay => writes::lost_relay,
            Scenario::RetryAfterSnapshot => writes::retry_after_snapshot,
            Scenario::FailedTransfer => writes::failed_transfer,
            Scenario::ExpiryBeforeCrash => writes::expiry_before_crash,
            Scenario::OrphanedProposal => writes::orphaned_proposal,
            Scenario::InterruptedParts => spanning::interrupted_parts,
            Scenario::SameMillisecond => clocks::same_millisecond,
            Scenario::PowerCutAtStrongAck => power_cuts::at_strong_ack,
            Scenario::PowerCutAtEventualAck => power_cuts::at_eventual_ack,
            Scenario::PowerCutAfterKill => power_cuts::after_kill,
            Scenario::PowerCutAtFree => {
                |world: &mut World| power_cuts::at_segment_free(world, true)
            }
            Scenario::PowerCutAtEarlyFree => {
                |world: &mut World| power_cuts::at_segment_free(world, false)
            }
            Scenario::ReadAfterSplit => writes::read_after_split,
            Scenario::SplitLeaderDies => majority::split_leader_dies,
            Scenario::RestartMidRebuild => majority::restart_mid_rebuild,
            Scenario::OriginalDiskReturns => disk_swaps::original_returns,
            Scenario::OriginalDiskRescues => disk_swaps::original_rescues,
            Scenario::JoinFailover => majority::join_failover,
            Scenario::DeleteDuringSplit => majority::delete_during_split,
            Scenario::StaleWriter => layouts::stale_writer,
            Scenario::StaleReader => layouts::stale_reader,
            Scenario::DivergentSources => layouts::divergent_sources,
            Scenario::NoMetadataQuorum => scaling::no_metadata_quorum,
            Scenario::OnlineChanges => scaling::online_changes,
            Scenario::OneToThree => scaling::one_to_three,
            Scenario::JoinCost => scaling::join_cost,
            Scenario::FiftyNodes => scaling::fifty_nodes,
            Scenario::TwoDisksLost => scaling::two_disks_lost,
            Scenario::ConcurrentCommands => scaling::concurrent_commands,
            Scenario::RefusedDrop => seals::refused_drop,
            Scenario::SealedDrop => seals::sealed_drop,
            Scenario::UnsealedChange => seals::unsealed_change,
            Scenario::MissedSwap => seals::missed_swap,
            Scenario::ThreeRegions => regions::three_regions,
            Scenario::DistantRegions => regions::distant_regions,
            Scenario::RegionCut => regions::region_cut,
            Scenario::RegionDropped => regions::region_dropped,
            Scenario::RegionWiped => regions::region_wiped,
            Scenario::LocalMinority => local_quorums::minority,
            Scenario::LocalRebuild => local_quorums::rebuild,
            Scenario::LocalMove => local_quorums::drain,
            Scenario::LocalLease => local_quorums::replaced_while_running,
            Scenario::FeedAfterSnapshot => feed::after_snapshot,
            Scenario::FeedAfterSplits => feed::after_splits,
            Scenario::FeedCompacted => feed::compacted,
            Scenario::CutOffCache => feed::cut_off_cache,
            Scenario::MovesUnderFaults => moves::under_faults,
            Scenario::MovesWithSkew => moves::with_skew,
            Scenario::MovesWithClockSteps => moves::with_clock_steps,
            Scenario::WipedFounder => scaling::wiped_founder,
        };
        if world.settings.scripted {
            // The first elections, moves and leadership transfers.
            world.settle()?;
            world.pass_ms(6_000)?;
        }
        if let Err(error) = script(world) {
            let Violation { property, details } = error.downcast()?;
            world.violated(property, format!("{self:?}: {details}"));
        }
        Ok(())
    }
}
