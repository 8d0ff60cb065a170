//! Moves: why an acknowledged write is found in every stage, however stale the coordinators are.
//!
//! One write stands for puts, deletes and read repairs alike. Nodes adopt stages late, skip them, or
//! never adopt them, and the move may be rolled back until the next set becomes current.

mod rules;
mod state;

use stateright::{Model, Property};

use self::rules::{Move, Mutation, Step};
use self::state::{NODES, Set, Stage, State};
use crate::{explore, find};

const READS_FIND_IT: &str = "no quorum of any epoch misses an acknowledged write";
const IT_SURVIVES: &str = "after the move, a replica holds an acknowledged write";

const REPLACE: Move =
    Move { old: Set(0b0111), new: Set(0b1011), at_one: false, loses_disk: false, mutation: None };

impl Model for Move {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State { complete: self.old, ..State::default() }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        steps.extend([Step::Advance, Step::RollBack, Step::EndCatchUp]);
        for node in self.old.or(self.new).nodes() {
            steps.extend((0..NODES).map(|source| Step::CatchUp(node, source)));
            for stage in state.epochs() {
                steps.extend([
                    Step::Adopt(node, stage),
                    Step::Write(node, stage),
                    Step::LoseDisk(node, stage),
                ]);
            }
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        self.take(*state, step)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(READS_FIND_IT, |model: &Move, state: &State| {
                model.at_one
                    || !state.acknowledged
                    || !state.epochs().any(|epoch| model.may_miss(state, epoch))
            }),
            Property::always(IT_SURVIVES, |model: &Move, state: &State| {
                !state.acknowledged
                    || state.stage != Stage::Moved
                    || state.holds.and(model.new).len() > 0
            }),
            Property::sometimes("the move ends", |_, state: &State| {
                state.acknowledged && state.stage == Stage::Moved
            }),
        ]
    }
}

#[test]
fn a_replica_is_replaced() {
    explore("moves, 3 to 3", REPLACE);
}

#[test]
fn sets_grow_and_shrink() {
    for (old, new) in [
        (0b1, 0b10),
        (0b1, 0b11),
        (0b1, 0b111),
        (0b11, 0b111),
        (0b11, 0b101),
        (0b111, 0b11),
        (0b111, 0b1),
    ] {
        explore(
            &format!("moves, {old:b} to {new:b}"),
            Move { old: Set(old), new: Set(new), ..REPLACE },
        );
    }
}

#[test]
fn the_target_loses_its_disk() {
    explore("moves, disk loss", Move { loses_disk: true, ..REPLACE });
}

#[test]
fn a_write_at_one_is_handed_over() {
    explore("moves, at ONE", Move { at_one: true, ..REPLACE });
}

#[test]
fn every_rule_is_needed() {
    for mutation in [
        Mutation::NoJointFence,
        Mutation::NoSwapFence,
        Mutation::NoJointQuorum,
        Mutation::CatchUpFromOneSource,
    ] {
        find(&format!("{mutation:?}"), Move { mutation: Some(mutation), ..REPLACE }, READS_FIND_IT);
    }
    find(
        "SkipHandOver",
        Move { mutation: Some(Mutation::SkipHandOver), at_one: true, ..REPLACE },
        IT_SURVIVES,
    );
}
