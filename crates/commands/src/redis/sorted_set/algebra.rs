//! Union, intersection and difference of sets and sorted sets.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::ValueType;

use super::layout::{Member, all_members, decode_score, members_of};
use crate::collection::Collection;
use crate::db::Db;
use crate::error::Result;

/// The work of one access to the members gathered in memory, besides comparing the name.
const ACCESS_WORK: usize = 200;
/// The members that are looked up together. A limit ends an intersection after such a step.
const STEP: u64 = 64;

/// How operands are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::redis) enum Operation {
    Union,
    Intersection,
    /// The first operand without the others.
    Difference,
}

/// A set or sorted set, if its key exists, and the factor of its scores.
pub(in crate::redis) struct Operand {
    set: Option<Collection>,
    pub(super) weight: f64,
}

/// How the scores of a member in several operands become one.
#[derive(Clone, Copy)]
pub(in crate::redis) enum Aggregate {
    Sum,
    Min,
    Max,
    /// The sum of the weights.
    Count,
}

impl Operation {
    /// The resulting members, in no particular order.
    pub(in crate::redis) fn apply(
        self,
        db: &mut Db<'_, '_>,
        operands: Vec<Operand>,
        aggregate: Aggregate,
    ) -> Result<Vec<Member>> {
        let scores = match self {
            Operation::Intersection => return intersection(db, operands, aggregate, usize::MAX),
            Operation::Union => union(db, operands, aggregate)?,
            Operation::Difference => difference(db, operands)?,
        };
        Ok(scores.into_iter().map(|(name, score)| Member { name, score }).collect())
    }
}

/// The size of an intersection, up to a limit unless that is zero.
pub(in crate::redis) fn intersection_size(
    db: &mut Db<'_, '_>,
    operands: Vec<Operand>,
    limit: u64,
) -> Result<usize> {
    let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    Ok(intersection(db, operands, Aggregate::Sum, limit)?.len())
}

impl Operand {
    pub(in crate::redis) fn open(
        db: &mut Db<'_, '_>,
        key: &Bytes,
        value_type: ValueType,
    ) -> Result<Operand> {
        db.reserve(size_of::<Operand>())?;
        Ok(Operand { set: db.open(key, value_type)?, weight: 1.0 })
    }
}

impl Aggregate {
    fn weigh(self, score: f64, weight: f64) -> f64 {
        if matches!(self, Aggregate::Count) { weight } else { score * weight }
    }

    fn apply(self, total: f64, score: f64) -> f64 {
        match self {
            Aggregate::Sum | Aggregate::Count => zero_if_nan(total + score),
            Aggregate::Min if score < total => score,
            Aggregate::Max if score > total => score,
            Aggregate::Min | Aggregate::Max => total,
        }
    }
}

fn union(
    db: &mut Db<'_, '_>,
    operands: Vec<Operand>,
    aggregate: Aggregate,
) -> Result<BTreeMap<Bytes, f64>> {
    let mut scores = BTreeMap::new();
    for (mut set, weight) in smallest_first(operands) {
        for Member { name, score } in all_members(db, &mut set)? {
            db.work(ACCESS_WORK + name.len())?;
            let score = zero_if_nan(aggregate.weigh(score, weight));
            let add = |total: &mut f64| *total = aggregate.apply(*total, score);
            scores.entry(name).and_modify(add).or_insert(score);
        }
    }
    Ok(scores)
}

fn intersection(
    db: &mut Db<'_, '_>,
    operands: Vec<Operand>,
    aggregate: Aggregate,
    limit: usize,
) -> Result<Vec<Member>> {
    let mut members = Vec::new();
    let mut cursor = 0;
    if operands.iter().any(|operand| operand.set.is_none()) {
        return Ok(members);
    }
    let mut sets = smallest_first(operands);
    let Some(((smallest, weight), others)) = sets.split_first_mut() else { return Ok(members) };
    loop {
        let mut candidates;
        (candidates, cursor) = members_of(db, smallest, cursor, STEP)?;
        for Member { score, .. } in &mut candidates {
            *score = zero_if_nan(aggregate.weigh(*score, *weight));
        }
        for (other, weight) in &mut *others {
            other.map(db).read_ahead(candidates.iter().map(|member| &member.name))?;
            let mut common = Vec::with_capacity(candidates.len());
            for Member { name, score } in candidates {
                let Some(value) = other.get(db, &name)? else { continue };
                let score = aggregate.apply(score, aggregate.weigh(decode_score(&value), *weight));
                common.push(Member { name, score });
            }
            candidates = common;
        }
        members.append(&mut candidates);
        if cursor == 0 || members.len() >= limit {
            members.truncate(limit);
            return Ok(members);
        }
    }
}

fn difference(db: &mut Db<'_, '_>, mut operands: Vec<Operand>) -> Result<BTreeMap<Bytes, f64>> {
    let others = operands.split_off(operands.len().min(1));
    let mut scores = union(db, operands, Aggregate::Sum)?;
    for mut other in others.into_iter().filter_map(|operand| operand.set) {
        // Going through the smaller side keeps the total linear in the size of the operands.
        let mut common = Vec::new();
        if other.len() < scores.len() as u64 {
            common.extend(all_members(db, &mut other)?.into_iter().map(|member| member.name));
        } else {
            for names in Vec::from_iter(scores.keys()).chunks(STEP as usize) {
                other.map(db).read_ahead(names.iter().copied())?;
                for &name in names {
                    common.extend(other.get(db, name)?.map(|_| name.clone()));
                }
            }
        }
        for name in common {
            db.work(ACCESS_WORK + name.len())?;
            scores.remove(&name);
        }
    }
    Ok(scores)
}

/// The existing operands with their weights. Redis adds scores in this order, which decides how
/// their sum is rounded.
fn smallest_first(operands: Vec<Operand>) -> Vec<(Collection, f64)> {
    let mut sets: Vec<_> =
        operands.into_iter().filter_map(|Operand { set, weight }| Some((set?, weight))).collect();
    sets.sort_by_key(|(set, _)| set.len());
    sets
}

const fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
