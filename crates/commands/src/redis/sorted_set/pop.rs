//! Commands that pop the lowest or highest members of a sorted set.

use bytes::Bytes;
use kvorum_core::{Frame, NotifyEvent};

use super::layout::{Member, SortedSet};
use crate::args::{Args, count};
use crate::db::Db;
use crate::error::{Result, syntax};
use crate::redis::blocking::{MultiPop, timeout_ms};

const ENDS: [&str; 2] = ["MIN", "MAX"];

pub(super) fn zpop<const MAX: bool>(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let count = match args.rest(2) {
        [] => None,
        [word] => Some(count(word)?),
        _ => return syntax(),
    };
    let from = MultiPop { keys: std::slice::from_ref(args.at(1)), from_back: MAX, count: 1 };
    let popped = pop(db, &MultiPop { count: count.unwrap_or(1), ..from })?;
    let members = popped.map(|(_, members)| members).unwrap_or_default();
    match count {
        Some(_) => Member::reply(db, members, true),
        None => Ok(Frame::Array(members.into_iter().flat_map(frames).collect())),
    }
}

pub(super) fn bzpop<const MAX: bool>(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some((timeout, keys)) = args.rest(1).split_last() else { return syntax() };
    timeout_ms(timeout)?;
    let Some((key, members)) = pop(db, &MultiPop { keys, from_back: MAX, count: 1 })? else {
        return Ok(db.block(args.rest(0).to_vec(), Frame::NullArray));
    };
    let items = members.into_iter().flat_map(frames);
    Ok(Frame::Array(std::iter::once(Frame::Bulk(key)).chain(items).collect()))
}

pub(super) fn zmpop(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(pop(db, &MultiPop::parse(args, 1, ENDS)?)?.map_or(Frame::NullArray, nested))
}

pub(super) fn bzmpop(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let from = MultiPop::parse(args, 2, ENDS)?;
    timeout_ms(args.at(1))?;
    Ok(pop(db, &from)?.map_or_else(|| db.block(args.rest(0).to_vec(), Frame::NullArray), nested))
}

/// Pops from the first key that exists.
fn pop(db: &mut Db<'_, '_>, from: &MultiPop<'_>) -> Result<Option<(Bytes, Vec<Member>)>> {
    for key in from.keys {
        if !db.has_turn(key) {
            continue;
        }
        let Some(mut set) = SortedSet::open_awaited(db, key)? else { continue };
        let len = set.len();
        let count = from.count.min(set.len());
        let ranks = if from.from_back { len - count..len } else { 0..count };
        let mut members = set.range(db, ranks.clone())?;
        db.announce(if from.from_back { NotifyEvent::ZPopMax } else { NotifyEvent::ZPopMin });
        set.remove_range(db, ranks)?;
        if from.from_back {
            members.reverse();
        }
        return Ok(Some((key.clone(), members)));
    }
    Ok(None)
}

/// The reply of ZMPOP, whose pairs are arrays in RESP2 too.
fn nested((key, members): (Bytes, Vec<Member>)) -> Frame {
    let pairs = members.into_iter().map(|member| Frame::Array(frames(member).into()));
    Frame::Array(vec![Frame::Bulk(key), Frame::Array(pairs.collect())])
}

fn frames(member: Member) -> [Frame; 2] {
    member.into_frames().into()
}
