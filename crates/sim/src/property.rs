//! The properties that a run must satisfy.

use std::fmt;

/// A property that did not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{property}: {details}")]
pub struct Violation {
    /// Which property.
    pub property: Property,
    /// What contradicts it.
    pub details: String,
}

/// The properties, each with the number under which a violation is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    /// D1: A store with an unharmed disk recovers all durable records and reports no corruption.
    DurableIsRecovered,
    /// E1: After healing, no quorum-acknowledged write is lost; nor any at `ONE`, unless a disk was
    /// destroyed or a replica of the key was evicted or removed while unreachable.
    NoAcknowledgedWriteLost,
    /// E2: Replicas converge, purgeable records aside, and their digests are correct. Keys whose
    /// newest version had one copy, now lost, are exempt.
    ReplicasConverge,
    /// E3: A quorum read or scan sees every earlier quorum write. A miss may stand for a purgeable
    /// record.
    ReadsSeeAcknowledgedWrites,
    /// E4: Quorum reads are monotonic, and all reads honour their minimum version. A version that
    /// was lost with an evicted or removed node may read as a miss.
    ReadsNeverGoBack,
    /// E5: A value deleted by a quorum never reappears.
    DeletesStayDeleted,
    /// E6: Versions are unique. A value read is intact, respects its expiry, and comes from a write
    /// to that key not reported as not executed.
    ReadsReturnWhatWasWritten,
    /// E7: A quorum write has a higher version than any quorum write or read completed before it.
    LaterWritesWin,
    /// E8: On one disk the GC horizon and the write fence never decrease, and no new record appears
    /// at or below the horizon.
    HorizonsHold,
    /// E9: Hints stay within their limits.
    HintsAreBounded,
    /// E10: 20 s after the last fault, all nodes serve, rebuilds have finished and reads at `ALL`
    /// succeed, except for the keys exempt in E2.
    RecoversAfterHealing,
    /// S1: Each strong object's history is linearizable, and expiry is final. For a list, this
    /// means that each element is popped at most once and none is lost.
    StrongIsLinearizable,
    /// S2: A write reported as not executed is never seen.
    NotExecutedNeverShows,
    /// S3: A counter lies between its acknowledged and attempted increments, and no two increments
    /// return the same value.
    IncrementsCountOnce,
    /// S4: 20 s after the last fault, every node serves strong reads and writes, and replicas
    /// agree.
    StrongRecoversAfterHealing,
    /// S5: Stale reads stay within their bound.
    AnswersAreNotTooOld,
    /// S6: A pipeline is linearizable in its own order. Of an abandoned batch only a prefix takes
    /// effect, and never after a later write.
    PipelinesAreOrdered,
    /// S7: A write that is retried within its deadline gets its reply, whatever the size.
    RetriesGetTheirReply,
    /// S8: Within 10 s of the cluster settling, every replica holds the pages of its collections
    /// and no others.
    PagesHaveOwners,
    /// S9: Every command of the Redis client gets a reply. Up to a pipeline's first error, the
    /// replies are those of running its commands in order. The client stops at a recovery.
    RespRepliesMatch,
    /// S10: A value that a client has cached under `CLIENT TRACKING` is invalidated within five
    /// seconds of an acknowledged overwrite, not counting the time for which its node is paused.
    CachesAreInvalidated,
    /// S11: A key that moves between two keyspaces is never seen in both or in neither, stays if its move
    /// was not executed, and is unlocked 30 s after the last fault.
    MovesAreAtomic,
    /// W1: Between its start and its cursor, a watcher gets exactly the committed changes of each
    /// slot, in order and in whole entries. A current position covers every acknowledged write.
    FeedIsExact,
    /// W2: Within 30 s of the cluster settling, every watcher has reached the end of the feed, and
    /// the last backup is complete.
    ReadersCatchUp,
    /// W3: `COMPACTED` is returned only if the history after the position exceeded its limit and
    /// its grace period, a disk was short of space, a record is damaged on several replicas, or a
    /// recovery lost the partition.
    CompactedIsJustified,
    /// W4: A dump, with its tail replayed up to the final positions, equals the committed state at
    /// those positions, pages of collections included.
    BackupIsExact,
    /// W5: A restore of all keyspaces up to any one time has each moving key in exactly one.
    CutsAreConsistent,
    /// T1: Values expire neither early nor late by true time. In random runs E6 reports this for
    /// eventual keyspaces.
    ExpiryFollowsTrueTime,
    /// A1: During a partial network fault, every node that reaches a majority serves all keys.
    AvailableDuringFault,
    /// A2: Large values cause no election; a cut link or a flapping node causes them only at first.
    LeadershipIsStable,
    /// A3: A value with one intact copy is served through every node, and its other copies are
    /// repaired.
    IntactCopyIsServed,
    /// A4: Seconds after a full quota is emptied, more than three quarters as many values fit as at
    /// first.
    SpaceIsReclaimed,
    /// A5: Median latency is under a quarter of a round trip between regions at local levels and
    /// for repeated stale reads, and under 1.3 round trips for a strong write in the leader region.
    RequestsStayLocal,
    /// A6: Every turn ends by itself, in the shard and in each Raft replica. In half of the seeds a
    /// virtual evaluation clock makes some commands slow, so that they are suspended and others
    /// wait, until the final check. In most of those seeds, ordinary transactions also span
    /// entries.
    TurnsEnd,
    /// C1: Within 60 s of the final reads, every node's summary is settled, every partition has RF
    /// replicas on active nodes of the right regions, and no node holds records or pages of a
    /// partition that has left it or of a dropped keyspace.
    ClusterSettles,
    /// C2: One metadata version has one content, and no process adopts an older version.
    MetadataIsConsistent,
    /// C3: Once a drop or a replacing restore has returned, no member acknowledges a quorum write
    /// to the old keyspace, or answers a quorum, lease or follower read.
    DiscardedIsFenced,
    /// C4: A node that has lost its disk never creates another cluster.
    BootstrapsOnce,
}

impl Property {
    /// Every property.
    pub const ALL: [Property; 38] = [
        Property::DurableIsRecovered,
        Property::NoAcknowledgedWriteLost,
        Property::ReplicasConverge,
        Property::ReadsSeeAcknowledgedWrites,
        Property::ReadsNeverGoBack,
        Property::DeletesStayDeleted,
        Property::ReadsReturnWhatWasWritten,
        Property::LaterWritesWin,
        Property::HorizonsHold,
        Property::HintsAreBounded,
        Property::RecoversAfterHealing,
        Property::StrongIsLinearizable,
        Property::NotExecutedNeverShows,
        Property::IncrementsCountOnce,
        Property::StrongRecoversAfterHealing,
        Property::AnswersAreNotTooOld,
        Property::PipelinesAreOrdered,
        Property::RetriesGetTheirReply,
        Property::PagesHaveOwners,
        Property::RespRepliesMatch,
        Property::CachesAreInvalidated,
        Property::MovesAreAtomic,
        Property::FeedIsExact,
        Property::ReadersCatchUp,
        Property::CompactedIsJustified,
        Property::BackupIsExact,
        Property::CutsAreConsistent,
        Property::ExpiryFollowsTrueTime,
        Property::AvailableDuringFault,
        Property::LeadershipIsStable,
        Property::IntactCopyIsServed,
        Property::SpaceIsReclaimed,
        Property::RequestsStayLocal,
        Property::TurnsEnd,
        Property::ClusterSettles,
        Property::MetadataIsConsistent,
        Property::DiscardedIsFenced,
        Property::BootstrapsOnce,
    ];

    /// Its number.
    #[must_use]
    pub const fn number(self) -> &'static str {
        match self {
            Property::DurableIsRecovered => "D1",
            Property::NoAcknowledgedWriteLost => "E1",
            Property::ReplicasConverge => "E2",
            Property::ReadsSeeAcknowledgedWrites => "E3",
            Property::ReadsNeverGoBack => "E4",
            Property::DeletesStayDeleted => "E5",
            Property::ReadsReturnWhatWasWritten => "E6",
            Property::LaterWritesWin => "E7",
            Property::HorizonsHold => "E8",
            Property::HintsAreBounded => "E9",
            Property::RecoversAfterHealing => "E10",
            Property::StrongIsLinearizable => "S1",
            Property::NotExecutedNeverShows => "S2",
            Property::IncrementsCountOnce => "S3",
            Property::StrongRecoversAfterHealing => "S4",
            Property::AnswersAreNotTooOld => "S5",
            Property::PipelinesAreOrdered => "S6",
            Property::RetriesGetTheirReply => "S7",
            Property::PagesHaveOwners => "S8",
            Property::RespRepliesMatch => "S9",
            Property::CachesAreInvalidated => "S10",
            Property::MovesAreAtomic => "S11",
            Property::FeedIsExact => "W1",
            Property::ReadersCatchUp => "W2",
            Property::CompactedIsJustified => "W3",
            Property::BackupIsExact => "W4",
            Property::CutsAreConsistent => "W5",
            Property::ExpiryFollowsTrueTime => "T1",
            Property::AvailableDuringFault => "A1",
            Property::LeadershipIsStable => "A2",
            Property::IntactCopyIsServed => "A3",
            Property::SpaceIsReclaimed => "A4",
            Property::RequestsStayLocal => "A5",
            Property::TurnsEnd => "A6",
            Property::ClusterSettles => "C1",
            Property::MetadataIsConsistent => "C2",
            Property::DiscardedIsFenced => "C3",
            Property::BootstrapsOnce => "C4",
        }
    }
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Property::DurableIsRecovered => "what was durable is recovered",
            Property::NoAcknowledgedWriteLost => "no acknowledged write is lost",
            Property::ReplicasConverge => "replicas converge after healing",
            Property::ReadsSeeAcknowledgedWrites => "quorum reads see acknowledged writes",
            Property::ReadsNeverGoBack => "reads never go back",
            Property::DeletesStayDeleted => "deletes stay deleted",
            Property::ReadsReturnWhatWasWritten => "reads return what was written",
            Property::LaterWritesWin => "later quorum writes win",
            Property::HorizonsHold => "GC horizons hold",
            Property::HintsAreBounded => "hints stay within their limits",
            Property::RecoversAfterHealing => "operations succeed after healing",
            Property::StrongIsLinearizable => "strong operations happen one after the other",
            Property::NotExecutedNeverShows => "what was not executed never shows",
            Property::IncrementsCountOnce => "increments count once",
            Property::StrongRecoversAfterHealing => "strong groups are whole after healing",
            Property::AnswersAreNotTooOld => "no answer is older than it may be",
            Property::PipelinesAreOrdered => "pipelines execute in order",
            Property::RetriesGetTheirReply => "retried writes get their reply",
            Property::PagesHaveOwners => "no page is orphaned or missing",
            Property::RespRepliesMatch => "Redis commands reply as if run in order",
            Property::CachesAreInvalidated => "client-side caches keep no stale value",
            Property::MovesAreAtomic => "a moving key is in one keyspace",
            Property::FeedIsExact => "watchers see the committed changes",
            Property::ReadersCatchUp => "watchers and backups finish after healing",
            Property::CompactedIsJustified => "the history is kept",
            Property::BackupIsExact => "a backup restores the committed state",
            Property::CutsAreConsistent => "a backup is one moment of all keyspaces",
            Property::ExpiryFollowsTrueTime => "expiry follows true time",
            Property::AvailableDuringFault => "requests succeed during a partial fault",
            Property::LeadershipIsStable => "leadership is stable",
            Property::IntactCopyIsServed => "an intact copy is served and repairs the others",
            Property::SpaceIsReclaimed => "space is reclaimed",
            Property::RequestsStayLocal => "requests stay in their region",
            Property::TurnsEnd => "every turn ends",
            Property::ClusterSettles => "the cluster settles",
            Property::MetadataIsConsistent => "metadata is consistent",
            Property::DiscardedIsFenced => "a dropped or replaced keyspace is not served",
            Property::BootstrapsOnce => "a cluster is created once",
        };
        write!(f, "{} {text}", self.number())
    }
}
