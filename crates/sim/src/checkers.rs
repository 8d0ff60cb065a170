//! History checkers: for eventual keyspaces here and in [`written`], for strong ones in [`strong`].
//!
//! In an eventual keyspace versions are returned to clients, so each property is a comparison of versions in real-time
//! order: O(n log n) instead of a search. Two operations are ordered in real time when one was
//! answered before the other began. An operation without an answer, or with one that says nothing
//! of its outcome, promises nothing: no other operation must see it, and any may.
//!
//! The local quorums of each region are checked like the global ones, in a pass of their own.
//!
//! [`Property`] lists the properties. All are checked even after one fails, so a mutation shows
//! every property it violates.

pub(crate) mod feed;
mod order;
mod removed;
mod strong;
mod written;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use kvorum_core::{Consistency, Mono, Version};

use crate::history::{Completion, History, Kind, Operation};
pub use crate::property::{Property, Violation};
use removed::Removals;

/// Facts about a run that the checkers need besides its history.
#[derive(Clone, Copy, Debug)]
pub struct RunFacts {
    /// When everything had settled after the last fault: reads that began later must succeed and
    /// prove that nothing was lost.
    pub healed: Mono,
    /// No disk was wiped, corrupted or replaced by an older image, so that even a write
    /// acknowledged by one replica alone must survive.
    pub disks_kept: bool,
    /// The wall-clock time, in milliseconds since 1970, at the beginning of virtual time.
    pub epoch_ms: u64,
    /// How far any wall clock has ever been off, in milliseconds, jumps of a minority aside.
    pub clock_error_ms: u64,
    /// A node had yet to learn the time while a minority's clock was wrong, so values may expire late.
    pub time_unknown: bool,
    /// From when to when log time may have stood still: a node restarted, and led a group before it
    /// reached enough nodes to learn the time.
    pub log_time_stalled: Option<(Mono, Mono)>,
    /// How long what is deleted or has expired is kept at least, in milliseconds by the clocks.
    pub gc_lag_ms: u64,
}

impl RunFacts {
    /// What the slowest clock may have shown at a time.
    fn earliest_ms(&self, at: Mono) -> u64 {
        (self.epoch_ms + at.0 / 1000).saturating_sub(self.clock_error_ms + ROUNDING_MS)
    }

    /// What the fastest clock may have shown at a time.
    const fn latest_ms(&self, at: Mono) -> u64 {
        self.epoch_ms + at.0 / 1000 + self.clock_error_ms + ROUNDING_MS
    }
}

/// The tolerance of comparisons of wall clocks besides their error, in milliseconds: clocks are
/// read in whole milliseconds.
const ROUNDING_MS: u64 = 2;

/// Checks the history of a strong keyspace. Returns the first violation of each property.
pub(crate) fn check_strong(
    history: &[crate::strong::Operation],
    circumstances: RunFacts,
) -> Vec<Violation> {
    strong::check(history, circumstances)
}

/// Checks the history of an eventual keyspace. Returns the first violation of each property.
#[must_use]
pub fn check(history: &History, circumstances: RunFacts) -> Vec<Violation> {
    let mut found: BTreeMap<Property, Violation> = BTreeMap::new();
    let mut note = |result: Result<(), Violation>| {
        if let Err(violation) = result {
            found.entry(violation.property).or_insert(violation);
        }
    };
    note(written::versions_are_unique(history.operations()));
    let mut keys: BTreeMap<usize, Vec<&Operation>> = BTreeMap::new();
    for operation in history.operations() {
        keys.entry(operation.key).or_default().push(operation);
    }
    for (key, operations) in &mut keys {
        // What scans told was noted when they ended.
        operations.sort_by_key(|operation| operation.invoked);
        note(written::reads_return_what_was_written(operations, circumstances));
        let removals = Removals::of(operations, circumstances);
        let local = operations.iter().filter(|one| one.consistency == Consistency::LocalQuorum);
        let regions: BTreeSet<_> = local.map(|one| Some(one.region)).chain([None]).collect();
        let passes = regions.into_iter().flat_map(|region| {
            history.epochs(*key, region).into_iter().map(move |epoch| (region, epoch))
        });
        for (region, epoch) in passes {
            let weaken = |one: &&Operation| within(&epoch, region, circumstances.healed, one);
            // During a handover, requests at ALL need not meet the region's earlier writes.
            let bypasses = |one: &Operation| history.bypasses(region, one);
            let is_write = |one: &Operation| matches!(one.kind, Kind::Put(_) | Kind::Delete);
            let judged = operations.iter().filter(|one| is_write(one) || !bypasses(one));
            let weakened: Vec<_> = judged.map(weaken).collect();
            let operations: &[&Operation] = &weakened.iter().collect::<Vec<_>>();
            let ordered = |earlier, later, property| {
                ordered(operations, (earlier, later), property, &removals)
            };
            note(ordered(acknowledged, told, Property::ReadsSeeAcknowledgedWrites));
            note(ordered(deleted, shown, Property::DeletesStayDeleted));
            note(written::unlisted_keys_are_gone(operations, acknowledged));
            note(ordered(repaired, repaired, Property::ReadsNeverGoBack));
            // A lost version cannot be told from a purged one. No version that a quorum had may be lost.
            let may_be_lost = |read: &Operation, at: Mono| {
                let mut safe = operations
                    .iter()
                    .filter_map(|other| acknowledged(other).or_else(|| repaired(other)));
                !epoch.contains(&at)
                    || history.is_abandoned(*key)
                        && !safe.any(|(since, version)| {
                            since < read.invoked && version >= read.min_version
                        })
            };
            note(tokens_are_honoured(operations, &removals, may_be_lost));
            let meeting: Vec<_> = operations.iter().copied().filter(|one| !bypasses(one)).collect();
            note(later_writes_win(&meeting));
            let is_lost = history.is_lost(*key);
            let disks_kept = circumstances.disks_kept && !history.is_abandoned(*key);
            note(nothing_is_lost(
                operations,
                RunFacts { disks_kept, ..circumstances },
                &removals,
                is_lost,
            ));
        }
    }
    found.into_values().collect()
}

/// Quorums of different recovery epochs need not intersect, nor those of different regions, nor
/// local and global ones. An operation outside the pass promises no more than one at `ONE`.
fn within(
    epoch: &RangeInclusive<Mono>,
    region: Option<usize>,
    healed: Mono,
    operation: &Operation,
) -> Operation {
    let Operation { mut kind, consistency, invoked, completed, .. } = *operation;
    let intersects = match consistency {
        Consistency::All => true,
        Consistency::Quorum => region.is_none(),
        Consistency::LocalQuorum => region == Some(operation.region),
        _ => false,
    };
    // A read at ALL repairs a global majority only: to a region it promises as much as a scan.
    if region.is_some() && (kind, consistency) == (Kind::Get, Consistency::All) && invoked < healed
    {
        kind = Kind::Scan;
    }
    let inside = epoch.contains(&invoked) && completed.is_none_or(|(at, _)| epoch.contains(&at));
    let consistency = if intersects && inside { consistency } else { Consistency::One };
    Operation { kind, consistency, ..*operation }
}

/// Extracts the version that an operation observed, and the time, if any.
type Select = fn(&Operation) -> Option<(Mono, Option<Version>)>;

/// Quorum writes.
fn acknowledged(operation: &Operation) -> Option<(Mono, Option<Version>)> {
    match operation.completed {
        Some((at, Completion::Written(version))) if operation.consistency != Consistency::One => {
            Some((at, Some(version)))
        }
        _ => None,
    }
}

/// Quorum deletions.
fn deleted(operation: &Operation) -> Option<(Mono, Option<Version>)> {
    acknowledged(operation).filter(|_| operation.kind == Kind::Delete)
}

/// Values that a quorum of replicas showed.
fn shown(operation: &Operation) -> Option<(Mono, Option<Version>)> {
    let is_value = matches!(operation.completed, Some((_, Completion::Found(_))));
    told(operation).filter(|_| is_value)
}

/// Everything that a quorum of replicas told: reads, and what scans list.
fn told(operation: &Operation) -> Option<(Mono, Option<Version>)> {
    if operation.consistency == Consistency::One {
        return None;
    }
    match operation.completed {
        Some((at, Completion::Found(seen))) => Some((at, Some(seen.version))),
        Some((at, Completion::Missing(version))) => Some((at, version)),
        _ => None,
    }
}

/// Quorum reads: a majority held what they showed before they showed it. A scan repairs nothing.
fn repaired(operation: &Operation) -> Option<(Mono, Option<Version>)> {
    if operation.kind == Kind::Scan { None } else { told(operation) }
}

/// Each operation selected as `later`, with the largest version of all operations selected as
/// `earlier` that were answered before it began.
fn lower_bounds<'a>(
    operations: &'a [&'a Operation],
    earlier: impl Fn(&Operation) -> Option<(Mono, Option<Version>)>,
) -> impl Iterator<Item = (&'a Operation, Option<Version>)> {
    let mut answered: Vec<(Mono, Option<Version>)> =
        operations.iter().filter_map(|operation| earlier(operation)).collect();
    answered.sort_unstable();
    let mut bound = None;
    let mut answered = answered.into_iter().peekable();
    operations.iter().map(move |operation| {
        while let Some((_, version)) = answered.next_if(|(at, _)| *at < operation.invoked) {
            bound = bound.max(version);
        }
        (*operation, bound)
    })
}

fn ordered(
    operations: &[&Operation],
    (earlier, later): (Select, Select),
    property: Property,
    removals: &Removals,
) -> Result<(), Violation> {
    for (operation, bound) in lower_bounds(operations, earlier) {
        let below_it = |(at, version)| version < bound && !removals.explain(version, bound, at);
        if later(operation).is_some_and(below_it) {
            return Err(below(property, operation, bound));
        }
    }
    Ok(())
}

/// A read that names a version shows at least that one, at any consistency.
fn tokens_are_honoured(
    operations: &[&Operation],
    removals: &Removals,
    may_be_lost: impl Fn(&Operation, Mono) -> bool,
) -> Result<(), Violation> {
    for operation in operations {
        let (at, shown) = match operation.completed {
            Some((at, Completion::Found(seen))) => (at, Some(seen.version)),
            Some((at, Completion::Missing(version))) => (at, version),
            _ => continue,
        };
        let wanted = operation.min_version;
        if shown < wanted
            && !removals.explain(shown, wanted, at)
            && (shown.is_some() || !may_be_lost(operation, at))
        {
            return Err(below(Property::ReadsNeverGoBack, operation, operation.min_version));
        }
    }
    Ok(())
}

/// A quorum read left its version on a majority, so a later write must get above it as well.
fn later_writes_win(operations: &[&Operation]) -> Result<(), Violation> {
    let earlier = |operation: &Operation| acknowledged(operation).or_else(|| repaired(operation));
    for (operation, bound) in lower_bounds(operations, earlier) {
        if acknowledged(operation).is_some_and(|(_, version)| version <= bound) {
            return Err(below(Property::LaterWritesWin, operation, bound));
        }
    }
    Ok(())
}

fn nothing_is_lost(
    operations: &[&Operation],
    world: RunFacts,
    removals: &Removals,
    may_fail: bool,
) -> Result<(), Violation> {
    let must_survive = |operation: &&Operation| match operation.completed {
        Some((at, Completion::Written(version)))
            if at < world.healed
                && (world.disks_kept || operation.consistency != Consistency::One) =>
        {
            Some(version)
        }
        _ => None,
    };
    let bound = operations.iter().filter_map(must_survive).max();
    for operation in operations {
        let final_check = operation.invoked >= world.healed
            && operation.kind == Kind::Get
            && operation.consistency == Consistency::All;
        if !final_check {
            continue;
        }
        let Some((at, seen)) = repaired(operation) else {
            if may_fail {
                continue;
            }
            return Err(Violation {
                property: Property::RecoversAfterHealing,
                details: format!("the read of key {} failed: {operation:?}", operation.key),
            });
        };
        if seen < bound && !removals.explain(seen, bound, at) {
            return Err(below(Property::NoAcknowledgedWriteLost, operation, bound));
        }
    }
    Ok(())
}

fn below(property: Property, operation: &Operation, bound: Option<Version>) -> Violation {
    let bound = bound.map_or_else(|| "nothing".to_owned(), |version| version.to_string());
    let details = format!("key {}: {operation:?} is below {bound}", operation.key);
    Violation { property, details }
}

#[cfg(test)]
mod tests;
