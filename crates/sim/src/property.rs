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

/// The properties, numbered as in the documentation of the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    /// D1: a log recovers everything it has called durable, and nothing is wrong with it, unless
    /// its disk was harmed. The only property that the machines tell and not the clients.
    DurableIsRecovered,
    /// E1: after healing, a key's version is at least that of every write acknowledged by a
    /// quorum.
    NoAcknowledgedWriteLost,
    /// E2: after healing, all replicas of a partition come to hold the same, and the sums by which
    /// they are compared are those of what they hold.
    ReplicasConverge,
    /// E3: a quorum read sees every write acknowledged by a quorum before it began.
    ReadsSeeAcknowledgedWrites,
    /// E4: quorum reads never go back, and no read goes behind the version it names itself.
    ReadsNeverGoBack,
    /// E5: what a quorum has deleted is never seen again, unless it is written again.
    DeletesStayDeleted,
    /// E6: a version names one write, and what is read is what that write wrote, to that key, and
    /// as long as it was to last.
    ReadsReturnWhatWasWritten,
    /// E7: a quorum write that began after another one, or a quorum read, was answered has the
    /// larger version.
    LaterWritesWin,
    /// E8: the GC horizon and the promise of a replica never go back while its disk is kept, and
    /// nothing that a replica did not hold appears at or below its GC horizon.
    HorizonsHold,
    /// E9: what a node remembers for members that have missed writes stays within its limits.
    HintsAreBounded,
    /// E10: after healing, operations succeed.
    RecoversAfterHealing,
    /// S1: what was asked of an object of a strong keyspace could have happened one operation
    /// after the other, each while its client waited.
    StrongIsLinearizable,
    /// S2: what was reported "not executed" is never seen.
    NotExecutedNeverShows,
    /// S3: no acknowledged increment is lost and none is done twice.
    IncrementsCountOnce,
    /// S4: after healing, every node takes strong operations, and all replicas of a group hold the
    /// same.
    StrongRecoversAfterHealing,
    /// S5: a strong read that may be old shows what was there no longer ago than it allows.
    AnswersAreNotTooOld,
    /// S6: a pipeline executes in order, and an abandoned write never lands after a later one.
    PipelinesAreOrdered,
    /// S7: a write that is retried within its deadline gets its reply, whatever the size.
    RetriesGetTheirReply,
    /// S8: after healing, every replica holds the pages of its collections and no others.
    PagesHaveOwners,
    /// S9: every command of the Redis protocol gets a reply. Up to the first error, the replies are
    /// those that Redis gives when it runs the commands in order.
    RespRepliesMatch,
    /// S10: a value that a tracking client has cached is invalidated soon after it is overwritten.
    CachesAreInvalidated,
    /// W1: a watcher's events are exactly the committed changes between its start and its cursor.
    FeedIsExact,
    /// W2: after healing, every watcher reaches the end of the feed, and a backup completes.
    ReadersCatchUp,
    /// W3: the history ends only where it outgrew its limit, a disk was short of space, or a record
    /// is damaged on several replicas.
    CompactedIsJustified,
    /// W4: a dump and its tail give the committed state at the final positions.
    BackupIsExact,
    /// T1: no value expires early or late, whatever a minority of the clocks shows.
    ExpiryFollowsTrueTime,
    /// A1: every node that reaches a majority serves all keys during a partial network fault.
    AvailableDuringFault,
    /// A2: load, a cut link and a flapping node cause no repeated elections.
    LeadershipIsStable,
    /// A3: a value with one intact copy is served, and the other copies are repaired.
    IntactCopyIsServed,
    /// A4: the space of deleted and expired values can be used again within seconds.
    SpaceIsReclaimed,
    /// A5: a request crosses regions no more often than its level needs.
    RequestsStayLocal,
    /// A6: every turn ends by itself, without reaching the shard's bound on its passes.
    TurnsEnd,
    /// C1: after healing, the layout reaches its target, and nodes store only their own partitions.
    ClusterSettles,
    /// C2: one metadata version has one content, and no process adopts an older one.
    MetadataIsConsistent,
    /// C3: once a drop or a replacing restore has returned, no member serves the old keyspace.
    DiscardedIsFenced,
}

impl Property {
    /// Every property.
    pub const ALL: [Property; 35] = [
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
        Property::FeedIsExact,
        Property::ReadersCatchUp,
        Property::CompactedIsJustified,
        Property::BackupIsExact,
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
            Property::FeedIsExact => "W1",
            Property::ReadersCatchUp => "W2",
            Property::CompactedIsJustified => "W3",
            Property::BackupIsExact => "W4",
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
            Property::FeedIsExact => "watchers see the committed changes",
            Property::ReadersCatchUp => "watchers and backups finish after healing",
            Property::CompactedIsJustified => "the history is kept",
            Property::BackupIsExact => "a backup restores the committed state",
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
        };
        write!(f, "{} {text}", self.number())
    }
}
