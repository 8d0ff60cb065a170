//! Model of tombstone GC: write fence, clean comparisons and commit of the GC horizon.

mod properties;
mod rules;
mod state;

use stateright::{Model, Property};

use self::rules::{Step, World};
use self::state::{Fault, Set, State, Version};
use crate::{bound, explore, find};

/// A rule that is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutation {
    /// What is at or below the GC horizon is taken.
    HorizonRefusesNothing,
    /// Clients' writes at or below the write fence are taken.
    FenceRefusesNothing,
    /// A client's write at or below the write fence is acknowledged if it is stored already.
    LateWritesAreAcknowledged,
    /// The write fences of a majority are enough.
    RoundWithoutTheDown,
    /// One clean pair is enough.
    OneSessionForAll,
    /// A clean comparison counts for any promise, also a later one.
    SnapshotsBeforeTheFenceCount,
    /// A snapshot shows what a crash may take back.
    SnapshotsAreNotDurable,
    /// A snapshot counts though its member has lost its disk since.
    SnapshotsOfAFormerIncarnationCount,
    /// A round commits as soon as all pairs are clean, without asking all members once more.
    NoConfirmingQuestion,
    /// A member that was rebuilt counts as the one that promised.
    IncarnationsAreIgnored,
    /// A rebuilding member stores before it knows GC horizon and write fence of the cover, whatever
    /// GC horizons pages carry.
    RebuildWithoutHorizon,
    /// A rebuilding member takes pages of sources with a lower GC horizon.
    PagesOfALowerHorizonCount,
    /// A rebuilding member takes pages of sources with a higher GC horizon, and keeps its own.
    PagesOfAHigherHorizonCount,
    /// A rebuilding member keeps what its sources have purged.
    LeftoversAreKept,
}

/// The members of a partition, and one key.
#[derive(Clone, Copy)]
struct Horizon {
    /// How many members there are: three or four.
    members: usize,
    /// All members have promised the second GC horizon, and hold one write or the other.
    promised: bool,
    /// Messages between two members keep their order, so that repairs of what only a lost disk held do not
    /// arrive behind the comparisons that follow. Then more is true than clients can see.
    ordered: bool,
    /// How many writes clients send.
    writes: u8,
    /// Which of them are deletes; any if not said.
    deletes: Option<Set>,
    /// Up to which of them GC horizons are proposed; any if not said.
    only_horizon: Option<Version>,
    /// How often a member may lose its disk.
    losses: u8,
    /// How often a member may lose what is not durable.
    crashes: u8,
    /// How many snapshots may be older than what their member holds: none or one.
    snapshots: u8,
    mutation: Option<Mutation>,
}

impl Horizon {
    fn new(losses: u8, crashes: u8, snapshots: u8) -> Horizon {
        Horizon {
            members: 3,
            promised: false,
            ordered: false,
            writes: bound("MODEL_WRITES", 2),
            deletes: None,
            only_horizon: None,
            losses: bound("MODEL_LOSSES", losses),
            crashes: bound("MODEL_CRASHES", crashes),
            snapshots: bound("MODEL_SNAPSHOTS", snapshots),
            mutation: None,
        }
    }

    /// Four members that have promised: so many that a rebuilding one need not copy from all others. What
    /// happened before is left out, because it makes too many states.
    fn four_that_promised() -> Horizon {
        let four = Horizon { members: 4, promised: true, ..Horizon::new(1, 0, 0) };
        four.ordered().put_and_delete().only_horizon(2)
    }

    const fn ordered(self) -> Horizon {
        Horizon { ordered: true, ..self }
    }

    /// The second write has reached the first so many members only.
    fn half_done(&self, reached: usize) -> State {
        let mut state = State::new(self.members, 0b10);
        state.existed = if reached > 0 { 0b11 } else { 0b01 };
        state.acks[0] = state.all();
        for (number, member) in state.members.iter_mut().enumerate().take(self.members) {
            member.stored = if number < reached { 2 } else { 1 };
            (member.synced, member.fence, member.told) = (member.stored, 2, 2);
        }
        state
    }

    /// A put, and the delete that follows.
    const fn put_and_delete(self) -> Horizon {
        Horizon { deletes: Some(0b10), ..self }
    }

    const fn only_horizon(self, horizon: Version) -> Horizon {
        Horizon { only_horizon: Some(horizon), ..self }
    }

    const fn without(self, mutation: Mutation) -> Horizon {
        Horizon { mutation: Some(mutation), ..self }
    }

    fn after(&self, before: &State, action: Action) -> Option<State> {
        let Action { step, shows } = action;
        let mut world = World { state: *before, mutation: self.mutation };
        if let Some(member) = shows
            && !world.show(member)
        {
            return None;
        }
        let shown = world.state;
        world.step(step);
        if world.state == shown {
            return None;
        }
        let mut state = world.state;
        let lost = matches!(step, Step::Lose(..));
        if let (Step::Lose(_, member), true) = (step, self.ordered) {
            state.forget_what_is_lost(member);
        }
        for (before, after) in before.members.iter().zip(&state.members) {
            if !lost && (after.horizon < before.horizon || after.fence < before.fence) {
                state.fault = Fault::WentBack;
            }
        }
        Some(state)
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let mut steps = Vec::new();
        let versions = || 1..=self.writes;
        let readings =
            || versions().filter(|reading| self.only_horizon.is_none_or(|only| only == *reading));
        for member in 0..self.members {
            steps.extend(versions().map(|version| Step::Write(version, member)));
            steps.extend(versions().map(|version| Step::Repair(version, member)));
            if state.crashes < self.crashes {
                steps.extend(versions().map(|version| Step::RepairInVain(version, member)));
            }
            steps.extend([Step::Crash(member), Step::Purge(member), Step::CompareLate(member)]);
            steps.extend(readings().map(|reading| Step::Fence(reading, member)));
            steps.extend(readings().map(|reading| Step::Commit(reading, member)));
            for other in (0..self.members).filter(|&other| other != member) {
                steps.extend([Step::Adopt(member, other), Step::Compare(member, other)]);
                steps.extend([Step::Ask(member, other), Step::Page(member, other)]);
            }
            if state.losses < self.losses {
                steps.extend((0..=self.writes).map(|image| Step::Lose(image, member)));
            }
        }
        steps
    }
}

/// A step, and whether a snapshot leaves the member that it changes just before. Showing changes no member, so
/// it may as well be done at the last moment before it matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Action {
    step: Step,
    shows: Option<usize>,
}

impl Model for Horizon {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        if self.promised {
            return (0..=self.members).map(|reached| self.half_done(reached)).collect();
        }
        let empty = |deletes| State::new(self.members, deletes);
        let any = || (0..1 << self.writes).map(empty).collect();
        self.deletes.map_or_else(any, |deletes| vec![empty(deletes)])
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for step in self.steps(state) {
            actions.push(Action { step, shows: None });
            let shows = step.changes_what_is_shown();
            if shows.is_some() && self.snapshots > 0 {
                actions.push(Action { step, shows });
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.after(state, action)
    }

    fn properties(&self) -> Vec<Property<Horizon>> {
        use self::properties as p;
        vec![
            Property::always(p::DELETED_STAYS_DELETED, |_, state| p::deleted_stays_deleted(state)),
            Property::always(p::ACKNOWLEDGED_IS_KEPT, |_, state| p::acknowledged_is_kept(state)),
            Property::always(p::NOTHING_BELOW_THE_HORIZON, |_, state| {
                p::nothing_below_the_horizon(state)
            }),
            Property::always(p::SETTLED_IS_THE_SAME, |model: &Horizon, state: &State| {
                !model.ordered || p::settled_is_the_same(state)
            }),
            Property::always(p::HORIZON_BELOW_FENCE, |_, state| p::horizon_below_fence(state)),
            Property::always(p::NEVER_BACK, |_, state| p::never_back(state)),
            Property::sometimes("a delete is purged", |_, state| p::delete_is_purged(state)),
            Property::sometimes("a write is late", |_, state| p::write_is_late(state)),
            Property::sometimes("a repair is below the floor", |_, state| {
                p::repair_is_below_the_horizon(state)
            }),
            Property::sometimes("a member is rebuilt", |model: &Horizon, state: &State| {
                model.losses == 0 || p::member_is_rebuilt(state)
            }),
            Property::sometimes("a leftover is found", |model: &Horizon, state: &State| {
                model.losses == 0 || p::leftover_is_found(state)
            }),
        ]
    }
}

#[test]
#[ignore = "slow"]
fn a_member_may_crash_and_messages_be_late() {
    explore("floor: a crash, late snapshots", Horizon::new(0, 1, 1));
}

#[test]
fn a_disk_may_be_lost() {
    explore("floor: a lost disk", Horizon::new(1, 0, 0));
}

#[test]
fn disk_loss_with_snapshots_in_flight_is_safe() {
    explore(
        "floor: a lost disk, late snapshots, the first floor",
        Horizon::new(1, 0, 1).only_horizon(1),
    );
    explore(
        "floor: a lost disk, late snapshots, the second floor",
        Horizon::new(1, 0, 1).ordered().only_horizon(2),
    );
}

#[test]
fn disk_loss_between_fence_and_commit_is_safe() {
    explore("floor: a lost disk of four", Horizon::four_that_promised());
}

/// Of three members a rebuilt one has copied both others: it lacks nothing that these settle between them.
#[test]
fn three_members_would_not_need_the_confirming_question() {
    let three = Horizon::new(1, 0, 0).ordered().put_and_delete().only_horizon(2);
    for mutation in [Mutation::NoConfirmingQuestion, Mutation::IncarnationsAreIgnored] {
        explore(&format!("floor: three members, {mutation:?}"), three.without(mutation));
    }
}

/// What a round has decided is on every member, so a source that has not heard of it shows nothing
/// that is deleted. That such a source is asked again makes it plain, not safe: were this to fail,
/// it would be needed.
#[test]
fn pages_from_lower_horizon_are_harmless() {
    let lower = Mutation::PagesOfALowerHorizonCount;
    let three = Horizon::new(1, 0, 0).put_and_delete().only_horizon(2);
    explore("floor: pages of a lower floor", three.without(lower));
    explore("floor: pages of a lower floor, four", Horizon::four_that_promised().without(lower));
}

#[test]
fn every_rule_of_the_horizon_is_needed() {
    use self::properties as p;
    use Mutation as M;
    let calm = Horizon::new(0, 0, 0).put_and_delete();
    let crash = Horizon::new(0, 1, 0).put_and_delete();
    let loss = Horizon::new(1, 0, 0).put_and_delete();
    let late = Horizon::new(1, 0, 1).put_and_delete();
    let four = Horizon::four_that_promised();
    for (mutation, model, violated) in [
        (M::HorizonRefusesNothing, calm, p::DELETED_STAYS_DELETED),
        (M::FenceRefusesNothing, calm, p::DELETED_STAYS_DELETED),
        (M::LateWritesAreAcknowledged, loss.only_horizon(2), p::DELETED_STAYS_DELETED),
        (M::RoundWithoutTheDown, calm, p::DELETED_STAYS_DELETED),
        (M::OneSessionForAll, calm, p::DELETED_STAYS_DELETED),
        (M::SnapshotsBeforeTheFenceCount, calm, p::DELETED_STAYS_DELETED),
        (M::SnapshotsAreNotDurable, crash, p::DELETED_STAYS_DELETED),
        (M::NoConfirmingQuestion, four, p::SETTLED_IS_THE_SAME),
        (M::IncarnationsAreIgnored, four, p::SETTLED_IS_THE_SAME),
        (M::RebuildWithoutHorizon, loss, p::HORIZON_BELOW_FENCE),
        (M::PagesOfAHigherHorizonCount, loss.only_horizon(2), p::DELETED_STAYS_DELETED),
        (M::LeftoversAreKept, loss.only_horizon(2), p::DELETED_STAYS_DELETED),
        (
            M::SnapshotsOfAFormerIncarnationCount,
            late.ordered().only_horizon(2),
            p::SETTLED_IS_THE_SAME,
        ),
    ] {
        let name = format!("floor without a rule: {mutation:?}");
        find(&name, model.without(mutation), violated);
    }
}
