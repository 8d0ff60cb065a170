//! The transitions of the move model.

use super::state::{Set, Stage, State};

/// A move between two replica sets.
pub(crate) struct Move {
    pub(crate) old: Set,
    pub(crate) new: Set,
    /// The write has consistency ONE instead of QUORUM.
    pub(crate) at_one: bool,
    /// The target may lose its disk. To bound the model, nodes then adopt only the newest stage, and
    /// there is no rollback.
    pub(crate) loses_disk: bool,
    pub(crate) mutation: Option<Mutation>,
}

/// A rule that is left out; the replicas have mutations of the same names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutation {
    NoJointFence,
    NoSwapFence,
    NoJointQuorum,
    CatchUpFromOneSource,
    SkipHandOver,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Advance,
    RollBack,
    Adopt(usize, Stage),
    /// The write reaches a node with this epoch.
    Write(usize, Stage),
    /// A node reads a source.
    CatchUp(usize, usize),
    EndCatchUp,
    /// A node restarts empty, with a version that it has from a stale peer.
    LoseDisk(usize, Stage),
}

impl Move {
    pub(crate) fn take(&self, state: State, step: Step) -> Option<State> {
        match step {
            Step::RollBack if self.loses_disk => None,
            Step::Adopt(_, stage) if self.loses_disk && stage != state.stage => None,
            Step::Advance => self.advance(state),
            Step::RollBack => (Stage::Joint..Stage::Cleanup)
                .contains(&state.stage)
                .then_some(State { rolled_back: true, reported: Set(0), done: Set(0), ..state }),
            Step::Adopt(node, stage) => {
                (stage > state.adopted[node]).then(|| adopt(state, node, stage))
            }
            Step::Write(node, epoch) => self.write(state, node, epoch),
            Step::CatchUp(node, source) => self.catch_up(state, node, source),
            Step::EndCatchUp => self.end_catch_up(state),
            Step::LoseDisk(node, stage) => self.lose_disk(state, node, stage),
        }
    }

    /// Whether a scan or read of this epoch may find a quorum without the write. A node that is behind
    /// counts, since it may adopt the epoch before it answers.
    pub(crate) fn may_miss(&self, state: &State, epoch: Stage) -> bool {
        let lacking = self.old.or(self.new).without(state.holds).nodes();
        let silent = lacking
            .filter(|&node| self.counts(state, node, epoch))
            .map(Set::of)
            .fold(Set(0), Set::or);
        let sets = if epoch < Stage::Swap { [self.old; 2] } else { self.sets(epoch) };
        sets.iter().all(|set| silent.is_majority_of(*set))
    }

    /// The sets of a stage's joint quorum.
    fn sets(&self, stage: Stage) -> [Set; 2] {
        match stage {
            Stage::Stable | Stage::RolledBack => [self.old; 2],
            Stage::Cleanup | Stage::Moved => [self.new; 2],
            _ => [self.old, self.new],
        }
    }

    fn is_member(&self, node: usize, stage: Stage) -> bool {
        self.sets(stage).iter().any(|set| set.has(node))
    }

    fn fence(&self, state: &State, node: usize) -> Stage {
        let stage = state.adopted[node].min(state.stage);
        if stage >= Stage::Fenced && self.mutation != Some(Mutation::NoSwapFence) {
            Stage::Swap
        } else if stage >= Stage::CatchUp && self.mutation != Some(Mutation::NoJointFence) {
            Stage::Joint
        } else {
            Stage::Stable
        }
    }

    fn counts(&self, state: &State, node: usize, epoch: Stage) -> bool {
        let stage = state.adopted[node].max(epoch);
        let joining = stage < Stage::Swap && !self.old.has(node);
        epoch >= self.fence(state, node)
            && self.is_member(node, stage)
            && (state.complete.has(node) || joining)
    }

    fn advance(&self, state: State) -> Option<State> {
        let barrier = |ready: Set| {
            state.reported.covers(self.old)
                && ready.is_majority_of(self.new)
                && self.new.without(self.old).without(ready).len() == 0
        };
        let passes = match state.stage {
            _ if state.rolled_back => false,
            Stage::Stable => true,
            Stage::CatchUp => barrier(state.done),
            Stage::Joint | Stage::Swap | Stage::Fenced => barrier(state.reported),
            Stage::Cleanup => {
                state.done.is_majority_of(self.new) || self.mutation == Some(Mutation::SkipHandOver)
            }
            Stage::Moved | Stage::RolledBack => false,
        };
        passes.then_some(State {
            stage: Stage::ALL[state.stage as usize + 1],
            reported: Set(0),
            done: Set(0),
            ..state
        })
    }

    fn write(&self, mut state: State, node: usize, epoch: Stage) -> Option<State> {
        let (pinned, acks) = state.attempt.unwrap_or((epoch, Set(0)));
        if state.acknowledged
            || pinned != epoch
            || epoch > state.adopted[node]
            || !self.is_member(node, epoch)
            || !self.counts(&state, node, epoch)
        {
            return None;
        }
        let acks = acks.or(Set::of(node));
        let [current, next] = self.sets(epoch).map(|set| {
            if self.at_one { acks.and(set).len() > 0 } else { acks.is_majority_of(set) }
        });
        state.holds = state.holds.or(Set::of(node));
        state.acknowledged = current && (next || self.mutation == Some(Mutation::NoJointQuorum));
        state.attempt = (!state.acknowledged).then_some((epoch, acks));
        Some(state)
    }

    /// The sets that a node must read now; `None` if it has nothing to do.
    fn sources(&self, state: &State, node: usize) -> Option<[Set; 2]> {
        let stage = state.adopted[node];
        match (stage, state.complete.has(node)) {
            _ if !self.is_member(node, stage) => None,
            (Stage::Joint, false) if !self.old.has(node) => None,
            (Stage::Joint | Stage::CatchUp, false) => Some([self.old; 2]),
            (_, false) => Some(self.sets(stage)),
            _ if stage != state.stage
                || state.rolled_back
                || state.done.has(node)
                || !self.new.has(node) =>
            {
                None
            }
            (Stage::CatchUp, true) => Some([self.old; 2]),
            (Stage::Cleanup, true) => Some([self.old.without(self.new); 2]),
            _ => None,
        }
    }

    /// A complete node is its own first source.
    fn catch_up(&self, mut state: State, node: usize, source: usize) -> Option<State> {
        let (reader, read) = state.catching_up.unwrap_or((node, state.complete.and(Set::of(node))));
        if reader != node || !state.complete.has(source) {
            return None;
        }
        let wanted =
            self.sources(&state, node)?.iter().any(|set| set.has(source)) || source == node;
        let admitted =
            (self.fence(&state, source)..=state.adopted[source]).contains(&state.adopted[node]);
        if state.holds.has(source) {
            state.holds = state.holds.or(Set::of(node));
        }
        state.catching_up = Some((node, read.or(Set::of(source))));
        (wanted && admitted).then_some(state)
    }

    fn end_catch_up(&self, mut state: State) -> Option<State> {
        let (node, read) = state.catching_up.take()?;
        let sets = self.sources(&state, node)?;
        let stage = state.adopted[node];
        let hands_over = stage == Stage::Cleanup && state.complete.has(node);
        let enough =
            |set: &Set| if hands_over { read.and(*set) == *set } else { read.covers(*set) };
        state.complete = state.complete.or(Set::of(node));
        if stage == state.stage && !state.rolled_back && (stage == Stage::CatchUp || hands_over) {
            state.done = state.done.or(Set::of(node));
        }
        (sets.iter().all(enough) || self.mutation == Some(Mutation::CatchUpFromOneSource))
            .then_some(state)
    }

    fn lose_disk(&self, mut state: State, node: usize, stage: Stage) -> Option<State> {
        if !self.loses_disk
            || self.old.has(node)
            || state.disk_lost
            || stage > state.adopted[node]
            || !state.adopted.contains(&stage)
        {
            return None;
        }
        let lost = Set::of(node);
        (state.holds, state.complete, state.disk_lost) =
            (state.holds.without(lost), state.complete.without(lost), true);
        // The coordinator loses the connection, and with it the acknowledgement.
        state.attempt = state.attempt.map(|(epoch, acks)| (epoch, acks.without(lost)));
        Some(adopt(state, node, stage))
    }
}

fn adopt(mut state: State, node: usize, stage: Stage) -> State {
    state.adopted[node] = stage;
    state.catching_up.take_if(|(reader, _)| *reader == node);
    if stage == state.stage && !state.rolled_back && (Stage::Joint..Stage::Cleanup).contains(&stage)
    {
        state.reported = state.reported.or(Set::of(node));
    }
    state
}
