//! Checks that every object of a strong keyspace is linearizable.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_core::{Consistency, Executed, Mono, limits};
use kvorum_replication::linearizability;

use super::order::{Event, is_linearizable};
use super::{Property, RunFacts, Violation};
use crate::strong::object::{ObjectEvent, Response, StepResult, TxnStep};
use crate::strong::{Completion, Operation};

/// How much longer and shorter a value may live than its expiry says, in microseconds, besides
/// what the clocks are off: they are read in whole milliseconds.
const ROUNDING: u64 = 4_000;

/// How far off clocks may be without anybody taking one of them to be wrong, in milliseconds: two
/// of them are twice as far apart, and measuring that adds something.
const TRUSTED_MS: u64 = limits::MAX_SKEW_MS / 5;
/// How many operations before an impossible one are shown with it.
const NEAR: usize = 12;

/// Checks the history of all objects. Returns the first violation of each property.
pub(super) fn check(history: &[Operation], world: RunFacts) -> Vec<Violation> {
    let mut found: BTreeMap<Property, Violation> = BTreeMap::new();
    let mut note = |property, result: Result<(), String>| {
        if let Err(details) = result {
            found.entry(property).or_insert(Violation { property, details });
        }
    };
    let mut objects: BTreeMap<usize, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        objects.entry(operation.object).or_default().push(operation);
    }
    for operations in objects.values() {
        note(Property::NotExecutedNeverShows, refused_never_shows(operations));
        note(Property::StrongRecoversAfterHealing, final_check_succeeds(operations));
        let mut until_rollback: Vec<Operation> = operations.iter().copied().cloned().collect();
        for operation in until_rollback.iter_mut().filter(|operation| operation.after_rollback) {
            operation.completed = None;
        }
        let operations: &[&Operation] = &until_rollback.iter().collect::<Vec<_>>();

        let (old, new): (Vec<&Operation>, Vec<&Operation>) =
            operations.iter().partition(|operation| may_be_old(operation).is_some());
        if !is_linearizable(events(&new, world)) {
            note(blame(&new, world), Err(counterexample(&new, world)));
        } else {
            note(Property::AnswersAreNotTooOld, none_is_too_old(&old, &new, world));
        }
        note(Property::IncrementsCountOnce, increments_count_once(operations));
    }
    found.into_values().collect()
}

/// The steps that were done, with what they told.
fn steps(operation: &Operation) -> impl Iterator<Item = (&TxnStep, &StepResult)> {
    let told = match &operation.completed {
        Some((_, Completion::Response(told))) => Some(told),
        _ => None,
    };
    told.into_iter().flat_map(|told| {
        let asked = &operation.asked;
        let steps = if told.held { &asked.then } else { &asked.otherwise };
        steps.iter().zip(&told.steps)
    })
}

fn events(operations: &[&Operation], world: RunFacts) -> Vec<Event> {
    let of = |operation: &&Operation| {
        happenings(operation, world).into_iter().zip(std::iter::repeat(operation.batch))
    };
    operations.iter().flat_map(of).collect()
}

/// The property that an impossible history violates: T1 if other expiry times explain it.
fn blame(operations: &[&Operation], world: RunFacts) -> Property {
    let timeless = RunFacts { clock_error_ms: u32::MAX.into(), ..world };
    if is_linearizable(events(operations, timeless)) {
        Property::ExpiryFollowsTrueTime
    } else if operations.iter().any(|operation| operation.batch.is_some()) {
        Property::PipelinesAreOrdered
    } else {
        Property::StrongIsLinearizable
    }
}

/// The end of the shortest impossible prefix of a history, which says more than the whole.
fn counterexample(operations: &[&Operation], world: RunFacts) -> String {
    let end = |operation: &Operation| operation.completed.as_ref().map(|(at, _)| *at);
    let mut known: Vec<&Operation> = operations.to_vec();
    known.sort_by_key(|operation| end(operation));
    let possible = known.partition_point(|last| {
        let as_of_then = |operation: &&Operation| {
            let refused =
                matches!(operation.completed, Some((_, Completion::Failed(Executed::No))));
            let completed =
                operation.completed.clone().filter(|_| refused || end(operation) <= end(last));
            Operation { completed, ..(*operation).clone() }
        };
        let begun = operations.iter().filter(|operation| Some(operation.invoked) <= end(last));
        let prefix: Vec<_> = begun.map(as_of_then).collect();
        is_linearizable(events(&prefix.iter().collect::<Vec<_>>(), world))
    });
    let last = known.get(possible).and_then(|last| end(last));
    known.retain(|operation| end(operation) <= last);
    // What is relevant is usually near.
    let lines: Vec<String> = known
        .iter()
        .skip(known.len().saturating_sub(NEAR))
        .map(|operation| line(operation))
        .collect();
    let object = operations.first().map_or(0, |first| first.object);
    format!("object {object}: nothing explains the last of\n  {}", lines.join("\n  "))
}

fn line(operation: &Operation) -> String {
    let Operation { asked, invoked, completed, .. } = operation;
    let ended = completed.as_ref().map(|(at, ending)| (at.0, ending));
    format!("{} {asked:?}: {ended:?}", invoked.0)
}

/// What an operation may do to its object: itself, and later the end of what it stores.
fn happenings(
    operation: &Operation,
    world: RunFacts,
) -> Vec<linearizability::Operation<ObjectEvent>> {
    let asked = operation.asked.clone();
    let (ended, told) = match &operation.completed {
        Some((at, Completion::Response(told))) => (Some(*at), Some(told.clone())),
        Some((_, Completion::Failed(Executed::No))) => return Vec::new(),
        Some((_, Completion::Failed(Executed::Unknown))) | None => (None, None),
    };
    if ended.is_none() && !asked.is_write() {
        return Vec::new();
    }
    // Where clocks disagree, log time may miss the downtime between two leaders.
    let time_passes = world.clock_error_ms <= TRUSTED_MS;
    let off = 2 * world.clock_error_ms * 1_000 + ROUNDING;
    let began = operation.invoked.0;
    let stored: BTreeSet<u64> = steps(operation)
        .filter_map(|(doing, _)| match doing {
            TxnStep::Put(_, written) | TxnStep::Expire(_, written) => Some(written.number),
            _ => None,
        })
        .collect();
    let expiring = asked.values().filter(|(_, written)| written.ttl_ms > 0);
    let expiring = expiring.map(|(at, written)| linearizability::Operation {
        began: (began + written.ttl_ms * 1_000).saturating_sub(off).max(began),
        ended: ended
            .filter(|_| time_passes && stored.contains(&written.number))
            .map(|Mono(at)| at + written.ttl_ms * 1_000 + off)
            .map(|due| match world.log_time_stalled {
                Some((from, to)) if due >= from.0 => due.max(to.0),
                _ => due,
            }),
        act: ObjectEvent::Expires(at, written.number),
    });
    let mut all: Vec<_> = expiring.collect();
    let act = ObjectEvent::Invocation(asked, told);
    all.push(linearizability::Operation { began, ended: ended.map(|at| at.0), act });
    all
}

/// How old the answer to an operation may be, in microseconds; nothing if not at all.
fn may_be_old(operation: &Operation) -> Option<u64> {
    match operation.level {
        Some(Consistency::Stale { max_ms }) => Some(u64::from(max_ms) * 1_000),
        _ => None,
    }
}

/// S5: each answer that may be old shows what was there at some moment, no longer before the
/// question than it allows. It may also be ahead of what others are told for now.
fn none_is_too_old(old: &[&Operation], new: &[&Operation], world: RunFacts) -> Result<(), String> {
    let others = events(new, world);
    for operation in old {
        let Some(max) = may_be_old(operation) else { continue };
        let mut with = others.clone();
        with.extend(happenings(operation, world).into_iter().map(|happening| {
            let began = happening.began.saturating_sub(max);
            (linearizability::Operation { began, ended: Some(u64::MAX), ..happening }, None)
        }));
        if !is_linearizable(with) {
            let object = operation.object;
            return Err(format!("object {object}: too old is {}", line(operation)));
        }
    }
    Ok(())
}

/// S2.
fn refused_never_shows(operations: &[&Operation]) -> Result<(), String> {
    let refused = operations.iter().filter(|operation| {
        matches!(operation.completed, Some((_, Completion::Failed(Executed::No))))
    });
    let refused: BTreeSet<u64> =
        refused.flat_map(|o| o.asked.values()).map(|(_, written)| written.number).collect();
    for operation in operations {
        let mut shown = steps(operation).filter_map(|(_, saw)| saw.before.flatten());
        if let Some(number) = shown.find(|number| refused.contains(number)) {
            return Err(format!("the value {number} was refused and is seen: {operation:?}"));
        }
    }
    Ok(())
}

/// S3: a counter stands at least at what was acknowledged and at most at what was asked for, and no
/// two were told the same sum.
fn increments_count_once(operations: &[&Operation]) -> Result<(), String> {
    // A flush resets the counter. Linearizability covers that case.
    if operations.iter().any(|operation| operation.asked.then.contains(&TxnStep::Delete(0))) {
        return Ok(());
    }
    let adds = |operation: &&&Operation| operation.asked.then == [TxnStep::Add(0)];
    let mut sums = BTreeSet::new();
    let mut acknowledged = 0;
    let mut possible = 0;
    for operation in operations.iter().filter(adds) {
        match &operation.completed {
            Some((_, Completion::Response(Response { steps, .. }))) => {
                acknowledged += 1;
                possible += 1;
                let sum = steps.first().and_then(|saw| saw.sum);
                if !sums.insert(sum) {
                    return Err(format!("two increments were told one sum: {operation:?}"));
                }
            }
            Some((_, Completion::Failed(Executed::No))) => {}
            Some((_, Completion::Failed(Executed::Unknown))) | None => possible += 1,
        }
    }
    if possible == 0 {
        return Ok(());
    }
    let final_check = operations.iter().filter(|operation| operation.final_check);
    for operation in final_check {
        let Some((TxnStep::Read(0), StepResult { before: Some(count), .. })) =
            steps(operation).next()
        else {
            continue;
        };
        let count = count.unwrap_or(0);
        if !(acknowledged..=possible).contains(&count) {
            return Err(format!(
                "{acknowledged} increments were acknowledged and {} more perhaps done; the \
                 counter stands at {count}: {operation:?}",
                possible - acknowledged
            ));
        }
    }
    Ok(())
}

/// S4, as far as clients can tell: the last write and the last read of the final check, each tried a
/// few times, succeeded.
fn final_check_succeeds(operations: &[&Operation]) -> Result<(), String> {
    for write in [true, false] {
        let of_kind = |o: &&&Operation| o.final_check && o.asked.is_write() == write;
        let last = operations.iter().rfind(of_kind);
        if let Some(operation) = last.filter(|operation| operation.failed()) {
            return Err(format!("the last look failed: {operation:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
