//! Commands on individual members of a sorted set.

use bytes::Bytes;
use kvorum_core::{Frame, NotifyEvent, ValueType, shortest_double};

use super::layout::{Member, SortedSet};
use crate::args::{Args, is, parse_double, sample_count};
use crate::collection::Element;
use crate::db::Db;
use crate::error::{ErrorReply, Result, fail, syntax};
use crate::redis::scan;

/// The options of ZADD.
#[derive(Clone, Copy, Default)]
struct AddOptions {
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    count_changed: bool,
    increment: bool,
}

impl AddOptions {
    /// Takes the leading options.
    fn take(mut self, words: &mut &[Bytes]) -> Result<AddOptions> {
        while let Some((word, rest)) = words.split_first() {
            *match word {
                _ if is(word, "NX") => &mut self.only_new,
                _ if is(word, "XX") => &mut self.only_existing,
                _ if is(word, "GT") => &mut self.only_greater,
                _ if is(word, "LT") => &mut self.only_less,
                _ if is(word, "CH") => &mut self.count_changed,
                _ if is(word, "INCR") => &mut self.increment,
                _ => break,
            } = true;
            *words = rest;
        }
        if words.is_empty() || words.len() % 2 == 1 {
            return syntax();
        }
        if self.only_new && self.only_existing {
            return fail("XX and NX options at the same time are not compatible");
        }
        if u8::from(self.only_new) + u8::from(self.only_greater) + u8::from(self.only_less) > 1 {
            return fail("GT, LT, and/or NX options at the same time are not compatible");
        }
        if self.increment && words.len() > 2 {
            return fail("INCR option supports a single increment-element pair");
        }
        Ok(self)
    }

    /// The score that a member gets, unless a condition fails.
    fn new_score(self, old: Option<f64>, given: f64) -> Result<Option<f64>> {
        let Some(old) = old else { return Ok((!self.only_existing).then_some(given)) };
        if self.only_new {
            return Ok(None);
        }
        let score = if self.increment { old + given } else { given };
        if score.is_nan() {
            return fail("resulting score is not a number (NaN)");
        }
        let is_refused = self.only_greater && score <= old || self.only_less && score >= old;
        Ok((!is_refused).then_some(score))
    }
}

pub(in crate::redis) fn zadd(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    add(db, args, AddOptions::default())
}

pub(super) fn zincrby(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    add(db, args, AddOptions { increment: true, ..AddOptions::default() })
}

fn add(db: &mut Db<'_, '_>, args: Args<'_>, options: AddOptions) -> Result<Frame> {
    let mut words = args.rest(2);
    let options = options.take(&mut words)?;
    let scores: Option<Vec<_>> = words.iter().step_by(2).map(|word| parse_double(word)).collect();
    let scores = scores.ok_or_else(|| ErrorReply::err("value is not a valid float"))?;
    let mut set = SortedSet::open_or_create(db, args.at(1))?;
    let len = set.len();
    let mut changed = 0;
    let mut last = None;
    for (name, given) in words.iter().skip(1).step_by(2).zip(scores) {
        let old = set.score(db, name)?;
        last = options.new_score(old, given)?;
        if let Some(score) = last.filter(|_| last != old) {
            set.put(db, name, old, score)?;
            changed += 1;
        }
    }
    let counted = if options.count_changed { changed } else { set.len() - len };
    if changed > 0 {
        db.announce(if options.increment { NotifyEvent::ZIncr } else { NotifyEvent::ZAdd });
        set.save(db)?;
    }
    Ok(if options.increment { score_reply(last) } else { Frame::count(counted) })
}

pub(super) fn zrem(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(mut set) = SortedSet::open(db, args.at(1))? else { return Ok(Frame::Integer(0)) };
    let mut removed = 0;
    for name in args.rest(2) {
        removed += i64::from(set.remove(db, name)?);
    }
    if removed > 0 {
        set.save(db)?;
    }
    Ok(Frame::Integer(removed))
}

pub(super) fn zcard(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(Frame::count(SortedSet::open(db, args.at(1))?.map_or(0, |set| set.len())))
}

pub(super) fn zscore(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(mut set) = SortedSet::open(db, args.at(1))? else { return Ok(Frame::Null) };
    set.score(db, args.at(2)).map(score_reply)
}

pub(super) fn zmscore(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut set = SortedSet::open(db, args.at(1))?;
    let score = |name: &Bytes| set.as_mut().map_or(Ok(None), |set| set.score(db, name));
    let scores = args.rest(2).iter().map(score).map(|score| score.map(score_reply));
    scores.collect::<Result<_>>().map(Frame::Array)
}

pub(super) fn zrank<const REVERSE: bool>(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let with_score = match args.rest(3) {
        [] => false,
        [word] if is(word, "WITHSCORE") => true,
        [_] => return syntax(),
        _ => return Err(ErrorReply::arity(if REVERSE { "zrevrank" } else { "zrank" }).into()),
    };
    let missing = if with_score { Frame::NullArray } else { Frame::Null };
    let Some(mut set) = SortedSet::open(db, args.at(1))? else { return Ok(missing) };
    let Some(rank) = set.rank(db, args.at(2))? else { return Ok(missing) };
    let rank = Frame::count(if REVERSE { set.len() - 1 - rank } else { rank });
    if !with_score {
        return Ok(rank);
    }
    Ok(Frame::Array(vec![rank, score_reply(set.score(db, args.at(2))?)]))
}

pub(super) fn zrandmember(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some((count, options)) = args.rest(2).split_first() else {
        let Some(mut set) = SortedSet::open(db, args.at(1))? else { return Ok(Frame::Null) };
        return Ok(Frame::optional(set.sample(db, -1)?.pop().map(|member| member.name)));
    };
    let count = sample_count(count)?;
    let with_scores = match options {
        [] => false,
        [word] if is(word, "WITHSCORES") => true,
        _ => return syntax(),
    };
    if with_scores && count.abs() > i64::MAX / 2 {
        return fail("value is out of range");
    }
    let members = SortedSet::open(db, args.at(1))?.map(|mut set| set.sample(db, count));
    Member::reply(db, members.transpose()?.unwrap_or_default(), with_scores)
}

/// A small sorted set is returned whole and in order, as by Redis.
pub(super) fn zscan(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    fn text(score: f64) -> Bytes {
        shortest_double(score).into()
    }
    scan::cursor(args.at(2))?;
    let Some(mut set) = SortedSet::open(db, args.at(1))?.filter(SortedSet::is_small) else {
        return scan::scan_map(db, args, ValueType::ZSET, |one| {
            Some(text(Member::from(one).score))
        });
    };
    let options = scan::Options::parse(args.rest(3), Some(ValueType::ZSET))?;
    let members = set.range(db, 0..set.len())?.into_iter();
    let elements = members.map(|member| Element { key: member.name, value: text(member.score) });
    options.reply(db, (elements.collect(), 0), |element| Some(element.value))
}

fn score_reply(score: Option<f64>) -> Frame {
    score.map_or(Frame::Null, Frame::double)
}
