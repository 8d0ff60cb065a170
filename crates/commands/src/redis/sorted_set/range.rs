//! Commands that list, store, count or remove an interval of a sorted set.

use std::ops::Range;

use kvorum_core::Frame;

use super::interval::{By, Interval};
use super::layout::{Member, SortedSet};
use crate::args::{Args, integer, is};
use crate::db::Db;
use crate::error::{Result, fail, syntax};

/// `from to [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`
struct Query<'a> {
    interval: Interval<'a>,
    reverse: bool,
    offset: i64,
    /// Negative for all.
    count: i64,
    with_scores: bool,
}

/// The order that a command's name implies, and whether it is reversed.
pub(super) type Implied = Option<(By, bool)>;

impl<'a> Query<'a> {
    fn parse(args: Args<'a>, implied: Implied, stores: bool) -> Result<Query<'a>> {
        let first = 2 + usize::from(stores);
        let (mut by, mut reverse) = implied.unzip();
        let mut offset = 0;
        let mut count = -1;
        let mut with_scores = false;
        let mut words = args.rest(first + 2);
        while let Some(word) = words.split_off_first() {
            match words {
                [skipped, taken, rest @ ..] if is(word, "LIMIT") => {
                    (offset, count, words) = (integer(skipped)?, integer(taken)?, rest);
                }
                _ if is(word, "WITHSCORES") && !stores => with_scores = true,
                _ if is(word, "REV") && reverse.is_none() => reverse = Some(true),
                _ if is(word, "BYSCORE") && by.is_none() => by = Some(By::Score),
                _ if is(word, "BYLEX") && by.is_none() => by = Some(By::Lex),
                _ => return syntax(),
            }
        }
        let by = by.unwrap_or(By::Rank);
        let reverse = reverse.unwrap_or(false);
        match by {
            By::Rank if count != -1 => {
                return fail(
                    "syntax error, LIMIT is only supported in combination with either BYSCORE or \
                     BYLEX",
                );
            }
            By::Rank => offset = 0,
            By::Lex if with_scores => {
                return fail("syntax error, WITHSCORES not supported in combination with BYLEX");
            }
            By::Lex | By::Score => {}
        }
        let interval = Interval::parse(by, args.at(first), args.at(first + 1), reverse)?;
        Ok(Query { interval, reverse, offset, count, with_scores })
    }

    /// The selected members in ascending order.
    fn members(&self, db: &mut Db<'_, '_>, set: Option<SortedSet>) -> Result<Vec<Member>> {
        let Some(mut set) = set else { return Ok(Vec::new()) };
        let Range { start, end } = self.interval.ranks(db, &mut set)?;
        // A negative offset skips everything, and a negative count takes everything.
        let at_most = |number: i64, all: u64| u64::try_from(number).map_or(all, |n| n.min(all));
        let offset = at_most(self.offset, end - start);
        let count = at_most(self.count, end - start - offset);
        let first = if self.reverse { end - offset - count } else { start + offset };
        set.range(db, first..first + count)
    }
}

pub(super) fn list(db: &mut Db<'_, '_>, args: Args<'_>, implied: Implied) -> Result<Frame> {
    let query = Query::parse(args, implied, false)?;
    let set = SortedSet::open(db, args.at(1))?;
    let mut members = query.members(db, set)?;
    if query.reverse {
        members.reverse();
    }
    Member::reply(db, members, query.with_scores)
}

pub(super) fn store(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let query = Query::parse(args, None, true)?;
    let set = SortedSet::open(db, args.at(2))?;
    let members = query.members(db, set)?;
    SortedSet::store(db, args.at(1), &members)
}

pub(super) fn count(db: &mut Db<'_, '_>, args: Args<'_>, by: By) -> Result<Frame> {
    Ok(Frame::count(select(db, args, by)?.map_or(0, |(_, ranks)| ranks.end - ranks.start)))
}

pub(super) fn remove(db: &mut Db<'_, '_>, args: Args<'_>, by: By) -> Result<Frame> {
    let Some((set, ranks)) = select(db, args, by)? else { return Ok(Frame::Integer(0)) };
    set.remove_range(db, ranks.clone())?;
    Ok(Frame::count(ranks.end - ranks.start))
}

/// `key min max`
fn select(db: &mut Db<'_, '_>, args: Args<'_>, by: By) -> Result<Option<(SortedSet, Range<u64>)>> {
    let interval = Interval::parse(by, args.at(2), args.at(3), false)?;
    let Some(mut set) = SortedSet::open(db, args.at(1))? else { return Ok(None) };
    let ranks = interval.ranks(db, &mut set)?;
    Ok(Some((set, ranks)))
}
