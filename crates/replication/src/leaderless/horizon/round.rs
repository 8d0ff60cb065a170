//! The proposer's side of a round that raises the GC horizon.
//!
//! 1. Every member raises its write fence, the proposer last: if its clock is far ahead the others
//!    decline, and it must not have fenced out its own clients. A refusal or timeout ends the
//!    round.
//! 2. The members are polled until every pair has had a clean comparison.
//! 3. They are polled once more. If all respond with the incarnation in which they raised their
//!    fence, the proposer sends the commit.
//!
//! Step 3 is needed although the commit lists the incarnations: a member that loses its disk before
//! all pairs are clean may rebuild from replicas that still lack records. Its incarnation reveals
//! this only if it is polled after the last pair became clean.
//!
//! An *early* round proposes a horizon only a moment in the past. So that its fence rejects no write
//! in flight, every member first drains the operations that it coordinates.
//!
//! No round runs during a move, and all members must have the proposer's assignment.
//!
//! Round state is volatile: an abandoned round has only raised write fences.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_core::{Hlc, Mono, NodeId, Version, mutated};

use super::HorizonMessage;
use crate::OpId;
use crate::leaderless::{Mutation, Options};

/// How often members are polled in one `gc_interval`.
const POLLS: u32 = 16;
/// The pause between the polls of an early round grows by this much with each poll ...
const EARLY_PAUSE: Duration = Duration::from_millis(50);
/// ... up to this.
const MAX_EARLY_PAUSE: Duration = Duration::from_secs(2);

/// A round in flight.
#[derive(Debug)]
pub(super) struct Round {
    /// The proposed GC horizon.
    horizon: Hlc,
    /// The proposer.
    me: NodeId,
    /// All members.
    members: Vec<NodeId>,
    /// The members that have raised their fence, with their incarnations.
    incarnations: BTreeMap<NodeId, Version>,
    /// Pairs that are clean up to the GC horizon; the smaller id first.
    clean: BTreeSet<(NodeId, NodeId)>,
    /// The current pause between polls, if the round is early.
    early: Option<Duration>,
    /// What is asked now.
    question: Poll,
    /// When it is asked again, or given up.
    pub(super) wake: Mono,
}

/// A request sent to all members under one id.
#[derive(Debug)]
struct Poll {
    op: OpId,
    kind: Kind,
    /// Who has answered.
    heard: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Drain,
    Fence,
    Clean,
    /// Every pair was clean when this was asked.
    Confirm,
}

/// The next action after a response or timer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    /// All members have drained; ask the others to raise their fence.
    Propose(Hlc),
    /// All others have raised their fence; now the proposer raises its own.
    Fence(Hlc),
    /// Ask all members this.
    Ask(HorizonMessage),
    /// Tell all members, and end.
    Commit(HorizonMessage),
    /// The round has failed.
    End,
}

impl Round {
    /// A round of `me` for `horizon`, in which all `members` are asked for their write fences under
    /// `op`, after draining if it is `early`.
    pub(super) fn new(
        horizon: Hlc,
        me: NodeId,
        members: Vec<NodeId>,
        op: OpId,
        wake: Mono,
        early: bool,
    ) -> Round {
        let kind = if early { Kind::Drain } else { Kind::Fence };
        let early = early.then_some(Duration::ZERO);
        let question = Poll { op, kind, heard: BTreeSet::new() };
        let incarnations = BTreeMap::new();
        let clean = BTreeSet::new();
        Round { horizon, me, members, incarnations, clean, early, question, wake }
    }

    /// The proposed GC horizon, if the round is early.
    pub(super) fn early(&self) -> Option<Hlc> {
        self.early.map(|_| self.horizon)
    }

    /// The members, and the id under which they are asked.
    pub(super) fn asked(&self) -> (&[NodeId], OpId) {
        (&self.members, self.question.op)
    }

    /// Asks the next question under this id.
    pub(super) fn ask(&mut self, options: &Options, op: OpId, now: Mono) {
        let kind = if self.is_clean(options) { Kind::Confirm } else { Kind::Clean };
        self.question = Poll { op, kind, heard: BTreeSet::new() };
        self.early = self.early.map(|pause| (pause + EARLY_PAUSE).min(MAX_EARLY_PAUSE));
        self.wake = now + self.early.unwrap_or(options.limits.gc_interval / POLLS);
    }

    /// Takes the answer of a member.
    pub(super) fn answered(
        &mut self,
        options: &Options,
        from: NodeId,
        op: OpId,
        body: HorizonMessage,
    ) -> Step {
        if op != self.question.op || !self.members.contains(&from) {
            return Step::Wait;
        }
        match (self.question.kind, body) {
            (_, HorizonMessage::Declined) => return Step::End,
            (Kind::Drain, HorizonMessage::Drained) => {}
            (Kind::Fence, HorizonMessage::Fenced { incarnation }) => {
                self.incarnations.insert(from, incarnation);
            }
            (
                Kind::Clean | Kind::Confirm,
                HorizonMessage::Clean { epoch, incarnation, fence, with },
            ) => {
                if epoch != options.epoch() && !mutated!(options, Mutation::CollectAcrossEpochs) {
                    return Step::End;
                }
                let same =
                    self.incarnations.get(&from) == Some(&incarnation) && fence >= self.horizon;
                if !same && !mutated!(options, Mutation::CommitIgnoresIncarnation) {
                    return Step::End;
                }
                let enough = |through: Hlc| {
                    through >= self.horizon || mutated!(options, Mutation::CleanBeforeFence)
                };
                let clean = with.into_iter().filter(|(_, through)| enough(*through));
                self.clean.extend(clean.map(|(other, _)| (from.min(other), from.max(other))));
            }
            _ => return Step::Wait,
        }
        self.question.heard.insert(from);
        if self.question.heard.len() < self.members.len() {
            return self.waiting();
        }
        match self.question.kind {
            Kind::Drain => {
                self.question = Poll { op, kind: Kind::Fence, heard: BTreeSet::new() };
                Step::Propose(self.horizon)
            }
            Kind::Fence => Step::Ask(HorizonMessage::Ask),
            Kind::Clean if self.is_clean(options) => Step::Ask(HorizonMessage::Ask),
            // Asked again when it is time.
            Kind::Clean => Step::Wait,
            Kind::Confirm => Step::Commit(HorizonMessage::Commit {
                horizon: self.horizon,
                incarnations: self
                    .incarnations
                    .iter()
                    .map(|(node, incarnation)| (*node, *incarnation))
                    .collect(),
            }),
        }
    }

    /// What to do while answers are missing.
    pub(super) fn waiting(&self) -> Step {
        let Poll { kind, ref heard, .. } = self.question;
        let mut others = self.members.iter().filter(|node| **node != self.me);
        match kind == Kind::Fence && others.all(|node| heard.contains(node)) {
            true => Step::Fence(self.horizon),
            false => Step::Wait,
        }
    }

    /// The time of `wake` has come.
    pub(super) const fn waited(&self) -> Step {
        match self.question.kind {
            Kind::Drain | Kind::Fence => Step::End,
            Kind::Clean | Kind::Confirm => Step::Ask(HorizonMessage::Ask),
        }
    }

    /// Whether every pair of members is clean up to the GC horizon.
    fn is_clean(&self, options: &Options) -> bool {
        if mutated!(options, Mutation::OneSessionEnough) && !self.clean.is_empty() {
            return true;
        }
        let clean = |one: NodeId, other: NodeId| one >= other || self.clean.contains(&(one, other));
        self.members.iter().all(|one| self.members.iter().all(|other| clean(*one, *other)))
    }
}
