//! ZUNION, ZINTER, ZDIFF, their STORE forms and ZINTERCARD.

use bytes::Bytes;
use kvorum_core::{Frame, ValueType};

use super::algebra::{Aggregate, Operand, Operation, intersection_size};
use super::layout::{Member, SortedSet};
use crate::args::{Args, at_least, is, parse_double};
use crate::db::Db;
use crate::error::{ErrorReply, Result, fail, syntax};

pub(super) fn list(db: &mut Db<'_, '_>, args: Args<'_>, operation: Operation) -> Result<Frame> {
    let (members, with_scores) = combine(db, args, operation, false)?;
    Member::reply(db, members, with_scores)
}

pub(super) fn store(db: &mut Db<'_, '_>, args: Args<'_>, operation: Operation) -> Result<Frame> {
    let (members, _) = combine(db, args, operation, true)?;
    SortedSet::store(db, args.at(1), &members)
}

pub(super) fn zintercard(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let (operands, options) = operands(db, args, 1)?;
    let limit = cardinality_limit(options)?;
    intersection_size(db, operands, limit).map(Frame::count)
}

/// `[LIMIT limit]` of SINTERCARD and ZINTERCARD.
pub(in crate::redis) fn cardinality_limit(options: &[Bytes]) -> Result<u64> {
    options.chunks(2).try_fold(0, |_, option| match option {
        [word, limit] if is(word, "LIMIT") => Ok(at_least(limit, 0, "LIMIT can't be negative")?),
        _ => syntax(),
    })
}

/// The resulting members in ascending order, and whether WITHSCORES was given.
fn combine(
    db: &mut Db<'_, '_>,
    args: Args<'_>,
    operation: Operation,
    stores: bool,
) -> Result<(Vec<Member>, bool)> {
    let (mut operands, mut words) = operands(db, args, 1 + usize::from(stores))?;
    let mut aggregate = Aggregate::Sum;
    let mut with_scores = false;
    let is_weighted = operation != Operation::Difference;
    while let Some(word) = words.split_off_first() {
        if is_weighted && is(word, "WEIGHTS") {
            let weights = words.split_off(..operands.len()).ok_or_else(ErrorReply::syntax)?;
            for (operand, weight) in operands.iter_mut().zip(weights) {
                operand.weight = parse_double(weight)
                    .ok_or_else(|| ErrorReply::err("weight value is not a float"))?;
            }
        } else if is_weighted && is(word, "AGGREGATE") {
            aggregate = match words.split_off_first() {
                Some(name) if is(name, "SUM") => Aggregate::Sum,
                Some(name) if is(name, "MIN") => Aggregate::Min,
                Some(name) if is(name, "MAX") => Aggregate::Max,
                Some(name) if is(name, "COUNT") => Aggregate::Count,
                _ => return syntax(),
            };
        } else if !stores && is(word, "WITHSCORES") {
            with_scores = true;
        } else {
            return syntax();
        }
    }
    let mut members = operation.apply(db, operands, aggregate)?;
    members.sort_unstable_by(Member::order);
    Ok((members, with_scores))
}

/// Opens `numkeys key [key …]` at an index, and returns the words after them.
fn operands<'a>(
    db: &mut Db<'_, '_>,
    args: Args<'a>,
    index: usize,
) -> Result<(Vec<Operand>, &'a [Bytes])> {
    let Ok(count @ 1..) = usize::try_from(args.integer(index)?) else {
        let name = String::from_utf8_lossy(args.at(0)).to_lowercase();
        return fail(format!("at least 1 input key is needed for '{name}' command"));
    };
    let Some((keys, options)) = args.rest(index + 1).split_at_checked(count) else {
        return syntax();
    };
    let open = |key| {
        let is_set = db.header(key)?.is_some_and(|header| header.value_type == ValueType::SET);
        Operand::open(db, key, if is_set { ValueType::SET } else { ValueType::ZSET })
    };
    Ok((keys.iter().map(open).collect::<Result<_>>()?, options))
}
