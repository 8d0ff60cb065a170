//! XACK and XPENDING.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_core::Frame;

use super::groups::{Group, Groups, Pending};
use super::id::Id;
use super::reply::no_key_or_group;
use super::store::Stream;
use crate::args::{Args, integer, is};
use crate::db::Db;
use crate::error::{Result, syntax};

pub(super) fn xack(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some((mut stream, group)) = Stream::open_group(db, args.at(1), args.at(2))? else {
        return Ok(Frame::Integer(0));
    };
    let mut groups = stream.groups();
    let mut acknowledged = 0;
    for id in Id::parse_all(args.rest(3))? {
        if let Some(pending) = groups.pending(&group, id)? {
            groups.release(&group, &pending)?;
            acknowledged += 1;
        }
    }
    stream.save()?;
    Ok(Frame::Integer(acknowledged))
}

pub(super) fn xpending(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let query = (args.len() > 3).then(|| Query::parse(args.rest(3))).transpose()?;
    let key = args.at(1);
    let name = args.at(2);
    let now_ms = db.now_ms();
    let (mut stream, group) =
        Stream::open_group(db, key, name)?.ok_or_else(|| no_key_or_group(key, name, ""))?;
    match query {
        Some(query) => query.run(&mut stream.groups(), &group, now_ms),
        None => totals(&mut stream.groups(), &group),
    }
}

fn totals(groups: &mut Groups<'_, '_, '_>, group: &Group) -> Result<Frame> {
    let pending = groups.pending_count(&group.pel())?;
    let total = Frame::count(pending);
    let Some([first, last]) = groups.pending_bounds(group)? else {
        return Ok(Frame::Array(vec![total, Frame::Null, Frame::Null, Frame::NullArray]));
    };
    let mut owners = Vec::new();
    let consumers = groups.consumers(group)?;
    // Counting one consumer's entries takes two searches, which cost as much as reading several entries.
    let reads_all = pending <= 4 * consumers.len() as u64;
    let counts = reads_all.then(|| groups.pending_by_owner(group)).transpose()?;
    for consumer in consumers {
        let count = match &counts {
            Some(counts) => counts.get(&consumer.number).copied().unwrap_or(0),
            None => groups.pending_count(&group.pel_of(consumer.number))?,
        };
        if count > 0 {
            owners.push(Frame::bulks([consumer.name, count.to_string().into()]));
        }
    }
    Ok(Frame::Array(vec![total, first.into(), last.into(), Frame::Array(owners)]))
}

/// `[IDLE ms] start end count [consumer]`
struct Query<'w> {
    min_idle_ms: u64,
    ids: RangeInclusive<Id>,
    count: u64,
    consumer: Option<&'w Bytes>,
}

impl<'w> Query<'w> {
    fn parse(words: &'w [Bytes]) -> Result<Query<'w>> {
        let (min_idle_ms, words) = match words {
            _ if !(3..=6).contains(&words.len()) => return syntax(),
            [word, ms, rest @ ..] if is(word, "IDLE") => {
                (integer(ms)?.try_into().unwrap_or(0), rest)
            }
            _ => (0, words),
        };
        let [start, end, count, rest @ ..] = words else { return syntax() };
        let count = integer(count)?.try_into().unwrap_or(0);
        Ok(Query {
            min_idle_ms,
            count,
            ids: Id::parse_interval(start, end)?,
            consumer: rest.first(),
        })
    }

    fn run(self, groups: &mut Groups<'_, '_, '_>, group: &Group, now_ms: u64) -> Result<Frame> {
        let pel = match self.consumer.map(|name| groups.consumer(group, name)).transpose()? {
            None => group.pel(),
            Some(Some(consumer)) => group.pel_of(consumer.number),
            Some(None) => return Ok(Frame::Array(Vec::new())),
        };
        let is_idle = |pending: &Pending| pending.idle_ms(now_ms) >= self.min_idle_ms;
        let selected = groups.select(&pel, self.ids, self.count, is_idle)?;
        let names = groups.owner_names(group, &selected)?;
        let rows = selected.iter().zip(names).map(|(pending, name)| {
            let idle = Frame::Integer(i64::try_from(pending.idle_ms(now_ms)).unwrap_or(-1));
            let deliveries = Frame::count(pending.deliveries);
            Frame::Array(vec![pending.id.into(), Frame::Bulk(name), idle, deliveries])
        });
        Ok(Frame::Array(rows.collect()))
    }
}
