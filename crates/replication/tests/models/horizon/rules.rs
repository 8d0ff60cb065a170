//! Transitions of the GC horizon model.

use std::cmp::Ordering;

use super::Mutation;
use super::state::{
    Duty, Fault, MOST_WRITES, Member, Set, Snapshot, State, Version, just, only, pair,
};

/// One thing that happens. A member is told by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A client's write reaches a member, however late. One that never does is lost.
    Write(Version, usize),
    /// A repair of what somebody once stored reaches a member, however late.
    Repair(Version, usize),
    /// The same, and the member will crash before it is durable.
    RepairInVain(Version, usize),
    /// A member loses what is not durable.
    Crash(usize),
    /// A member promises.
    Fence(Version, usize),
    /// Two members compare what they hold.
    Compare(usize, usize),
    /// A member compares what it holds with the snapshot that is in flight.
    CompareLate(usize),
    /// The commit of this GC horizon reaches a member.
    Commit(Version, usize),
    /// The first of two members learns the GC horizon of the other at the beginning of a session.
    Adopt(usize, usize),
    /// A member removes its tombstone.
    Purge(usize),
    /// A member's disk is blank, or as old as when this was the newest record.
    Lose(Version, usize),
    /// A rebuilding member asks another for GC horizon and write fence.
    Ask(usize, usize),
    /// A rebuilding member copies what another holds.
    Page(usize, usize),
}

impl Step {
    /// The member whose snapshot would be another after the step.
    pub(super) const fn changes_what_is_shown(self) -> Option<usize> {
        match self {
            Step::Write(_, member)
            | Step::Repair(_, member)
            | Step::RepairInVain(_, member)
            | Step::Crash(member)
            | Step::Fence(_, member)
            | Step::Purge(member)
            | Step::Lose(_, member) => Some(member),
            Step::Compare(..)
            | Step::CompareLate(_)
            | Step::Commit(..)
            | Step::Adopt(..)
            | Step::Ask(..)
            | Step::Page(..) => None,
        }
    }
}

/// A state, the rules that hold in it, and its change.
pub(super) struct World {
    pub(super) state: State,
    pub(super) mutation: Option<Mutation>,
}

impl World {
    /// Does a step. The state stays as it is if a rule forbids the step.
    pub(super) fn step(&mut self, step: Step) {
        match step {
            Step::Write(version, to) => self.write(version, to),
            Step::Repair(version, to) => self.repair(version, to),
            Step::RepairInVain(version, to) => self.repair_in_vain(version, to),
            Step::Crash(member) => self.member(member).stored = self.state.members[member].synced,
            Step::Fence(reading, member) => self.fence(reading, member),
            Step::Compare(one, other) => self.compare_now(one, other),
            Step::CompareLate(member) => self.compare_late(member),
            Step::Commit(reading, member) => self.commit(reading, member),
            Step::Adopt(member, from) => self.adopt(member, from),
            Step::Purge(member) => self.purge(member),
            Step::Lose(image, member) => self.lose(image, member),
            Step::Ask(member, whom) => self.ask(member, whom),
            Step::Page(member, from) => self.page(member, from),
        }
        self.decide();
    }

    fn member(&mut self, member: usize) -> &mut Member {
        &mut self.state.members[member]
    }

    fn without(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    /// A client's write is refused as late at or below the write fence.
    fn write(&mut self, version: Version, to: usize) {
        let late = version <= self.state.members[to].fence;
        if (!late || self.without(Mutation::FenceRefusesNothing)) && self.takes(version, to) {
            self.store(version, to);
        }
    }

    /// A repair is taken below the write fence: somebody held it when he promised, or holds
    /// something newer.
    fn repair(&mut self, version: Version, to: usize) {
        if self.state.existed & just(version) != 0 && self.takes(version, to) {
            self.store(version, to);
        }
    }

    /// Whoever waits for the log waits in vain: nothing follows here but the crash.
    fn repair_in_vain(&mut self, version: Version, to: usize) {
        if self.state.existed & just(version) != 0 && self.takes(version, to) {
            self.member(to).stored = version;
            self.state.crashes += 1;
        }
    }

    /// Whether a record would change something and may: not at or below the GC horizon, and nothing
    /// at all before a rebuilding member knows its GC horizon.
    fn takes(&self, version: Version, to: usize) -> bool {
        let Member { stored, synced, horizon, duty, .. } = self.state.members[to];
        version > stored
            && stored == synced
            && !matches!(duty, Duty::Asking(_))
            && (version > horizon || self.without(Mutation::HorizonRefusesNothing))
    }

    fn store(&mut self, version: Version, to: usize) {
        let Member { horizon, duty, .. } = self.state.members[to];
        if version <= horizon && duty == Duty::Whole {
            self.state.fault = Fault::StoredBelowHorizon;
        }
        self.member(to).stored = version;
        self.member(to).synced = version;
        self.state.existed |= just(version);
        self.acknowledge(to);
    }

    /// Whoever is whole and holds a write durably acknowledges it, unless it is late by now: a repair may
    /// have brought it after the write fence, and then no comparison has seen it. That it is always
    /// acknowledged is the worst case: nothing but what must be kept depends on it.
    fn acknowledge(&mut self, member: usize) {
        let Member { synced, fence, duty, .. } = self.state.members[member];
        let majority = self.state.majority();
        let all = self.state.all();
        let late = synced <= fence
            && !self.without(Mutation::LateWritesAreAcknowledged)
            && !self.without(Mutation::FenceRefusesNothing);
        if synced > 0 && !late && duty == Duty::Whole {
            let acks = &mut self.state.acks[usize::from(synced) - 1];
            *acks |= only(member);
            if acks.count_ones() >= majority {
                *acks = all;
            }
        }
    }

    /// A promise is told once it is durable, and with it all that was stored before. What a rebuilt member has
    /// learned of promises does not count as its own.
    fn fence(&mut self, reading: Version, member: usize) {
        if self.state.is_settled(member) && reading > self.state.members[member].fence {
            self.member(member).fence = reading;
            self.member(member).told = reading;
        }
    }

    /// What leaves a member in a session is durable there.
    fn shows(&self, member: usize) -> bool {
        self.state.is_settled(member)
            || self.state.is_whole(member) && self.without(Mutation::SnapshotsAreNotDurable)
    }

    /// Puts the snapshot that a member has just sent in flight.
    pub(super) fn show(&mut self, of: usize) -> bool {
        let Member { stored, fence, .. } = self.state.members[of];
        self.state.snapshot = Some(Snapshot { of, stored, fence });
        self.shows(of)
    }

    fn compare_now(&mut self, one: usize, other: usize) {
        if self.shows(one) {
            let Member { stored, fence, .. } = self.state.members[one];
            self.compare(Snapshot { of: one, stored, fence }, other);
        }
    }

    fn compare_late(&mut self, member: usize) {
        if let Some(snapshot) = self.state.snapshot.filter(|snapshot| snapshot.of != member) {
            self.compare(snapshot, member);
        }
    }

    /// Two members are clean with each other if for every record at or below the smaller promise the
    /// other shows it or a newer one.
    fn compare(&mut self, snapshot: Snapshot, member: usize) {
        let Snapshot { of, stored: shown, fence } = snapshot;
        let here = self.state.members[member];
        if !self.shows(member) {
            return;
        }
        let both = fence.min(here.fence);
        // What may be purged here is left out: the other may have purged it, or not yet.
        let purged = |version| self.state.is_delete(version) && version <= here.horizon;
        let lacks = |version, held| version > held && version <= both && !purged(version);
        if !lacks(shown, here.stored) && !lacks(here.stored, shown) {
            let any = self.without(Mutation::SnapshotsBeforeTheFenceCount);
            let clean = &mut self.state.clean[pair(of, member)];
            *clean = if any { MOST_WRITES } else { both.max(*clean) };
        }
    }

    /// What every step may lead to: a round finds that all members have promised, that every pair
    /// is clean up to there, and that each member, asked once more, still has the incarnation in
    /// which it promised.
    ///
    /// All answers to the last question are given after the last pair was clean, so there is a moment, this
    /// one, in which all of it is true at once. What happens to a member behind it does not matter any more.
    fn decide(&mut self) {
        for reading in 1..=MOST_WRITES {
            if self.is_agreed(reading) {
                self.state.decided |= just(reading);
            }
        }
    }

    fn is_agreed(&self, reading: Version) -> bool {
        let state = &self.state;
        let promised = |member: usize| {
            // Who is being rebuilt declines the last question.
            let answers = state.is_whole(member) || self.without(Mutation::NoConfirmingQuestion);
            answers && state.members[member].told >= reading
        };
        let promisers = (0..state.count).filter(|&member| promised(member)).count();
        let both = |&(one, other): &(usize, usize)| promised(one) && promised(other);
        let mut clean =
            state.pairs().filter(both).map(|(one, other)| state.clean[pair(one, other)] >= reading);
        let need = match self.without(Mutation::RoundWithoutTheDown) {
            true => state.majority() as usize,
            false => state.count,
        };
        promisers >= need
            && match self.without(Mutation::OneSessionForAll) {
                true => clean.any(|clean| clean),
                false => clean.all(|clean| clean),
            }
    }

    /// A commit names the incarnations that promised. A member that has begun another since adopts
    /// the GC horizon from the next that it meets instead, which comes to the same.
    fn commit(&mut self, reading: Version, member: usize) {
        let Member { horizon, fence, .. } = self.state.members[member];
        let decided = self.state.decided & just(reading) != 0;
        if decided && self.state.is_settled(member) && horizon < reading && reading <= fence {
            self.member(member).horizon = reading;
        }
    }

    /// The GC horizon of the other is one that was committed, and this member had a part in it: it
    /// promised.
    fn adopt(&mut self, member: usize, from: usize) {
        if self.state.is_whole(from) {
            self.hear(member, self.state.members[from].horizon);
        }
    }

    fn hear(&mut self, member: usize, horizon: Version) {
        let Member { horizon: own, fence, .. } = self.state.members[member];
        if self.state.is_settled(member) && own < horizon && horizon <= fence {
            self.member(member).horizon = horizon;
        }
    }

    fn purge(&mut self, member: usize) {
        let Member { stored, horizon, .. } = self.state.members[member];
        if self.state.is_delete(stored) && stored <= horizon {
            self.member(member).stored = 0;
            self.member(member).synced = 0;
        }
    }

    /// The connection to the member is lost with its disk, and with it the acknowledgements that were not
    /// enough yet, and the messages in flight.
    fn lose(&mut self, image: Version, member: usize) {
        let before = self.state.members[member];
        if before.duty != Duty::Whole || (image > 0 && self.state.existed & just(image) == 0) {
            return;
        }
        let asks = !self.without(Mutation::RebuildWithoutHorizon);
        // A round asks once more, and ends when it finds another incarnation: so nothing counts
        // that it was told of the former one.
        let forgets = !self.without(Mutation::NoConfirmingQuestion)
            && !self.without(Mutation::IncarnationsAreIgnored);
        *self.member(member) = Member {
            stored: image,
            synced: image,
            horizon: 0,
            fence: 0,
            told: if forgets { 0 } else { before.told },
            duty: if asks { Duty::Asking(0) } else { Duty::Copying(0) },
        };
        self.state.losses += 1;
        let all = self.state.all();
        let others: Set = all & !only(member);
        for acks in &mut self.state.acks {
            *acks = if *acks == all { all } else { *acks & others };
        }
        for other in (0..self.state.count).filter(|&other| other != member && forgets) {
            self.state.clean[pair(member, other)] = 0;
        }
        if !self.without(Mutation::SnapshotsOfAFormerIncarnationCount) {
            self.state.snapshot = self.state.snapshot.filter(|snapshot| snapshot.of != member);
        }
    }

    fn ask(&mut self, member: usize, whom: usize) {
        let Member { horizon, fence, .. } = self.state.members[whom];
        let Duty::Asking(asked) = self.state.members[member].duty else { return };
        if !self.state.is_settled(whom) || asked & only(whom) != 0 {
            return;
        }
        let asked = asked | only(whom);
        self.learn(member, horizon, fence);
        let enough = asked.count_ones() >= self.state.cover();
        self.member(member).duty = if enough { Duty::Copying(0) } else { Duty::Asking(asked) };
    }

    fn learn(&mut self, member: usize, horizon: Version, fence: Version) {
        let here = self.member(member);
        here.horizon = here.horizon.max(horizon);
        here.fence = here.fence.max(fence);
    }

    /// A page carries the GC horizon of its source, and counts only if that is the member's own: a
    /// source with a lower one is told it, and asked again; a higher one is adopted, and everything
    /// begins again.
    fn page(&mut self, member: usize, from: usize) {
        let Duty::Copying(copied) = self.state.members[member].duty else { return };
        let settled = self.state.members[member].stored == self.state.members[member].synced;
        if !settled || !self.state.is_settled(from) || copied & only(from) != 0 {
            return;
        }
        let Member { stored: shown, horizon, fence, .. } = self.state.members[from];
        let own = self.state.members[member].horizon;
        match horizon.cmp(&own) {
            _ if self.without(Mutation::RebuildWithoutHorizon) => {}
            Ordering::Less if self.without(Mutation::PagesOfALowerHorizonCount) => {}
            Ordering::Greater if self.without(Mutation::PagesOfAHigherHorizonCount) => {}
            Ordering::Less => return self.hear(from, own),
            Ordering::Greater => {
                self.learn(member, horizon, fence);
                self.member(member).duty = Duty::Copying(0);
                return;
            }
            Ordering::Equal => self.learn(member, horizon, fence),
        }
        self.copy(shown, member);
        let copied = copied | only(from);
        let enough = copied.count_ones() >= self.state.cover();
        self.member(member).duty = if enough { Duty::Whole } else { Duty::Copying(copied) };
        self.acknowledge(member);
    }

    /// What is in a page is taken whatever the GC horizon says. What is here at or below the GC
    /// horizon, and the source does not hold, was deleted or overwritten for good.
    fn copy(&mut self, shown: Version, member: usize) {
        let keeps = self.without(Mutation::LeftoversAreKept);
        let here = self.member(member);
        if here.stored <= here.horizon && here.stored > shown && !keeps {
            here.stored = 0;
        }
        here.stored = here.stored.max(shown);
        here.synced = here.stored;
    }
}
