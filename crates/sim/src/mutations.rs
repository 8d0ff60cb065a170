//! Mutations, and the properties that each must violate.

use crate::checkers::Property;
use crate::settings::Settings;

/// A rule of the product that can be left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// One of the store's.
    Storage(kvorum_storage::Mutation),
    /// One of the leaderless groups'.
    Leaderless(kvorum_replication::leaderless::Mutation),
    /// One of the Raft groups'.
    Raft(kvorum_replication::raft::Mutation),
    /// One of the shard's.
    Shard(kvorum_shard::Mutation),
    /// One of the Redis sessions'.
    Resp(kvorum_resp::Mutation),
    /// The permission to bootstrap outlasts its use, and the disk.
    KeepBootstrapMarker,
    /// A backup may end with a cut during which a clock was set.
    KeepVoidCuts,
}

const OVERTAKE: Mutation = Mutation::Resp(kvorum_resp::Mutation::OvertakeLongCommands);
pub(crate) const KEEP_CACHES: Mutation = Mutation::Resp(kvorum_resp::Mutation::KeepCachesAfterGap);

impl Mutation {
    /// All mutations.
    pub fn all() -> impl Iterator<Item = Mutation> {
        let storage = kvorum_storage::Mutation::ALL.into_iter().map(Mutation::Storage);
        let leaderless = kvorum_replication::leaderless::Mutation::ALL.into_iter();
        let raft = kvorum_replication::raft::Mutation::ALL.into_iter().map(Mutation::Raft);
        let shard = kvorum_shard::Mutation::ALL.into_iter().map(Mutation::Shard);
        storage.chain(leaderless.map(Mutation::Leaderless)).chain(raft).chain(shard).chain([
            OVERTAKE,
            KEEP_CACHES,
            Mutation::KeepBootstrapMarker,
            Mutation::KeepVoidCuts,
        ])
    }

    /// The mutations that must show in whole clusters under faults, each with the properties that
    /// it must violate. The others are proven by [scenarios](crate::scenarios::PROOFS), or where they live:
    /// in the store's crash tests and in the groups' random histories.
    pub fn noticed_by_simulation() -> impl Iterator<Item = (Mutation, &'static [Property])> {
        use Property::{
            AnswersAreNotTooOld as S5, CompactedIsJustified as W3, DeletesStayDeleted as E5,
            DurableIsRecovered as D1, FeedIsExact as W1, HintsAreBounded as E9, HorizonsHold as E8,
            IncrementsCountOnce as S3, NoAcknowledgedWriteLost as E1, NotExecutedNeverShows as S2,
            PagesHaveOwners as S8, ReadersCatchUp as W2, ReadsNeverGoBack as E4,
            ReadsReturnWhatWasWritten as E6, ReadsSeeAcknowledgedWrites as E3,
            RecoversAfterHealing as E10, ReplicasConverge as E2, RespRepliesMatch as S9,
            StrongIsLinearizable as S1, StrongRecoversAfterHealing as S4, TurnsEnd as A6,
        };
        use kvorum_replication::leaderless::Mutation as Group;
        use kvorum_replication::raft::Mutation as Raft;
        use kvorum_storage::Mutation as Log;
        let storage: [(Log, &[Property]); 8] = [
            (Log::SkipSync, &[D1, E3, E10, S4, W2]),
            (Log::SkipDirectorySync, &[D1, E3]),
            (Log::ConstantEpoch, &[D1]),
            (Log::RepeatStart, &[D1]),
            (Log::FreeAboveCheckpoint, &[D1]),
            (Log::DropCheckpointFirst, &[D1]),
            (Log::CopyDead, &[D1]),
            (Log::TrustValues, &[E6]),
        ];
        let groups: [(Group, &[Property]); 8] = [
            (Group::RevealBeforeDurable, &[E1, E3]),
            (Group::NonBlockingRepair, &[E4]),
            (Group::StampWithWallClock, &[E6]),
            (Group::UnboundedHints, &[E9]),
            (Group::IgnoreDownInRound, &[E2, E5, E8]),
            (Group::OneSessionEnough, &[E2]),
            (Group::PurgeAboveHorizon, &[E3, E4]),
            (Group::CountRemoteReplicas, &[E3]),
        ];
        let raft: [(Raft, &[Property]); 12] = [
            (Raft::PromiseBeforeDurable, &[S1]),
            (Raft::ReadWithoutRound, &[S1]),
            (Raft::RefuseProposed, &[S2]),
            (Raft::FollowerReadWithoutIndex, &[S1]),
            (Raft::StaleWithoutBound, &[S5]),
            (Raft::ApplyTwice, &[S1, S3]),
            (Raft::LeakPages, &[S8]),
            (Raft::RequeueThrottledReads, &[A6]),
            (Raft::SkipReadValidation, &[S1]),
            (Raft::IgnoresHistoryFloor, &[W1]),
            (Raft::FeedIgnoresSplit, &[W3]),
            (Raft::ApplyPartsAtOnce, &[S1]),
        ];
        let storage = storage.into_iter().map(|(rule, seen)| (Mutation::Storage(rule), seen));
        let groups = groups.into_iter().map(|(rule, seen)| (Mutation::Leaderless(rule), seen));
        let raft = raft.into_iter().map(|(rule, seen)| (Mutation::Raft(rule), seen));
        storage.chain(groups).chain(raft).chain([(OVERTAKE, &[S9][..])])
    }

    /// The name of the mutation.
    #[must_use]
    pub fn name(self) -> String {
        match self {
            Mutation::Storage(mutation) => format!("{mutation:?}"),
            Mutation::Leaderless(mutation) => format!("{mutation:?}"),
            Mutation::Resp(mutation) => format!("{mutation:?}"),
            Mutation::Shard(mutation) => format!("{mutation:?}"),
            Mutation::Raft(mutation) => format!("{mutation:?}"),
            Mutation::KeepBootstrapMarker | Mutation::KeepVoidCuts => format!("{self:?}"),
        }
    }

    /// The mutation of a name.
    ///
    /// # Errors
    /// The names there are.
    pub fn named(name: &str) -> Result<Mutation, String> {
        Mutation::all().find(|mutation| mutation.name() == name).ok_or_else(|| {
            let names: Vec<String> = Mutation::all().map(Mutation::name).collect();
            format!("the mutations are {}", names.join(", "))
        })
    }
}

impl Settings {
    /// Leaves out a rule.
    pub fn leave_out(&mut self, mutation: Option<Mutation>) {
        match mutation {
            Some(Mutation::Storage(mutation)) => self.storage.mutation = Some(mutation),
            Some(Mutation::Leaderless(mutation)) => self.shard.leaderless_mutation = Some(mutation),
            Some(Mutation::Raft(mutation)) => self.shard.raft_mutation = Some(mutation),
            Some(Mutation::Shard(mutation)) => self.shard.mutation = Some(mutation),
            Some(Mutation::Resp(mutation)) => self.resp_mutation = Some(mutation),
            Some(Mutation::KeepBootstrapMarker) => self.keeps_marker = true,
            Some(Mutation::KeepVoidCuts) => self.keeps_void_cuts = true,
            None => {}
        }
    }
}
