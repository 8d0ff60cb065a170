//! List commands. A list is the tree of its collection, with the elements as values.

use std::ops::Range;

use bytes::Bytes;
use kvorum_core::{Frame, NotifyEvent, ValueType};

use super::blocking::{MultiPop, timeout_ms};
use crate::args::{Args, at_least, count, index_range, integer, is};
use crate::collection::{Collection, Element};
use crate::db::Db;
use crate::error::{ErrorReply, Result, fail, syntax};
use crate::key_spec::KeySpec;
use crate::spec::{Kind, Spec, first, row};

const PUSH: Kind = ("list", &["write", "denyoom", "fast"]);
const POP: Kind = ("list", &["write", "fast"]);
const GROW: Kind = ("list", &["write", "denyoom"]);
const SHRINK: Kind = ("list", &["write"]);
const READ: Kind = ("list", &["readonly"]);
const BLOCKING_POP: Kind = ("list", &["write", "blocking"]);
const BLOCKING_MOVE: Kind = ("list", &["write", "denyoom", "blocking"]);
const MOVED: &[KeySpec] = &[KeySpec::at(1, KeySpec::POP), KeySpec::at(2, KeySpec::INSERT)];
const AWAITED: &[KeySpec] = &[KeySpec::range(1, -2, 1, KeySpec::POP)];

pub(super) const SPECS: &[Spec] = &[
    row(("lpush", -3), PUSH, first::INSERT, push::<false, true>, "Prepends elements to a list."),
    row(("rpush", -3), PUSH, first::INSERT, push::<true, true>, "Appends elements to a list."),
    row(("lpushx", -3), PUSH, first::INSERT, push::<false, false>, "Prepends to an existing list."),
    row(("rpushx", -3), PUSH, first::INSERT, push::<true, false>, "Appends to an existing list."),
    row(("lpop", -2), POP, first::POP, pop::<false>, "Removes and returns the first elements."),
    row(("rpop", -2), POP, first::POP, pop::<true>, "Removes and returns the last elements."),
    row(("llen", 2), ("list", &["readonly", "fast"]), first::INSPECT, llen, "Returns the length."),
    row(("lindex", 3), READ, first::READ, lindex, "Returns the element at an index."),
    row(("lrange", 4), READ, first::READ, lrange, "Returns a range of elements."),
    row(("lpos", -3), READ, first::READ, lpos, "Returns the indexes of equal elements."),
    row(("lset", 4), GROW, first::UPDATE, lset, "Replaces the element at an index."),
    row(("linsert", 5), GROW, first::INSERT, linsert, "Inserts an element next to another."),
    row(("lrem", 4), SHRINK, first::REMOVE, lrem, "Removes equal elements."),
    row(("ltrim", 4), SHRINK, first::REMOVE, ltrim, "Keeps a range of elements."),
    row(("lmove", 5), GROW, MOVED, lmove, "Moves an element from one list to another."),
    row(("rpoplpush", 3), GROW, MOVED, rpoplpush, "LMOVE from the right to the left."),
    row(
        ("lmpop", -4),
        SHRINK,
        &[KeySpec::counted(1, KeySpec::POP)],
        lmpop,
        "Pops from the first list that exists.",
    ),
    row(("blpop", -3), BLOCKING_POP, AWAITED, blocking_pop::<false>, "LPOP that waits."),
    row(("brpop", -3), BLOCKING_POP, AWAITED, blocking_pop::<true>, "RPOP that waits."),
    row(("blmove", 6), BLOCKING_MOVE, MOVED, blmove, "LMOVE that waits."),
    row(("brpoplpush", 4), BLOCKING_MOVE, MOVED, brpoplpush, "RPOPLPUSH that waits."),
    row(
        ("blmpop", -5),
        ("list", &["write", "blocking"]),
        &[KeySpec::counted(2, KeySpec::POP)],
        blmpop,
        "LMPOP that waits.",
    ),
];

const ENDS: [&str; 2] = ["LEFT", "RIGHT"];

pub(super) fn element(value: &Bytes) -> Element {
    Element { key: Bytes::new(), value: value.clone() }
}

fn values(elements: Vec<Element>) -> Frame {
    Frame::bulks(elements.into_iter().map(|element| element.value))
}

/// Adds elements at an end, one after the other.
fn put(
    db: &mut Db<'_, '_>,
    list: &mut Collection,
    right: bool,
    mut elements: Vec<Element>,
) -> Result<()> {
    if !right {
        elements.reverse();
    }
    let at = if right { list.len() } else { 0 };
    list.tree(db).splice(at..at, &elements)
}

/// Removes elements from an end, one after the other.
fn take(
    db: &mut Db<'_, '_>,
    list: &mut Collection,
    right: bool,
    count: u64,
) -> Result<Vec<Element>> {
    let len = list.len();
    let positions = if right { len.saturating_sub(count)..len } else { 0..count };
    let mut elements = list.tree(db).drain(positions)?;
    if right {
        elements.reverse();
    }
    Ok(elements)
}

fn push<const RIGHT: bool, const CREATES: bool>(
    db: &mut Db<'_, '_>,
    args: Args<'_>,
) -> Result<Frame> {
    let mut list = db.open_or_create(args.at(1), ValueType::LIST)?;
    if list.len() == 0 && !CREATES {
        return Ok(Frame::Integer(0));
    }
    put(db, &mut list, RIGHT, args.rest(2).iter().map(element).collect())?;
    let len = list.len();
    db.save(list).map(|()| Frame::count(len))
}

fn pop<const RIGHT: bool>(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let count = match args.rest(2) {
        [] => None,
        [word] => Some(count(word)?),
        _ => return Err(ErrorReply::arity(if RIGHT { "rpop" } else { "lpop" }).into()),
    };
    let Some(mut list) = db.open(args.at(1), ValueType::LIST)? else {
        return Ok(count.map_or(Frame::Null, |_| Frame::NullArray));
    };
    if count == Some(0) {
        return Ok(Frame::Array(Vec::new()));
    }
    let mut popped = take(db, &mut list, RIGHT, count.unwrap_or(1))?;
    db.save(list)?;
    Ok(if count.is_some() {
        values(popped)
    } else {
        Frame::optional(popped.pop().map(|one| one.value))
    })
}

fn llen(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(Frame::count(db.open(args.at(1), ValueType::LIST)?.map_or(0, |list| list.len())))
}

/// The position that an index stands for, or an empty range.
fn position(list: &Collection, word: &[u8]) -> Result<Range<u64>> {
    let index = integer(word)?;
    Ok(index_range(index, index, list.len()))
}

fn lindex(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(mut list) = db.open(args.at(1), ValueType::LIST)? else { return Ok(Frame::Null) };
    let position = position(&list, args.at(2))?;
    Ok(Frame::optional(list.tree(db).range(position)?.pop().map(|element| element.value)))
}

fn lrange(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let start = args.integer(2)?;
    let end = args.integer(3)?;
    let mut list = db.open_or_create(args.at(1), ValueType::LIST)?;
    let positions = index_range(start, end, list.len());
    list.tree(db).range(positions).map(values)
}

/// The positions of up to `most` equal elements among the `within` nearest to an end.
fn search(
    db: &mut Db<'_, '_>,
    list: &mut Collection,
    wanted: &[u8],
    (right, within): (bool, u64),
    most: u64,
) -> Result<Vec<u64>> {
    let len = list.len();
    let mut found = Vec::new();
    let positions = if right { len.saturating_sub(within)..len } else { 0..within };
    list.tree(db).visit(positions, right, |position, element| {
        found.extend((element.value == wanted).then_some(position));
        (found.len() as u64) < most
    })?;
    Ok(found)
}

/// A limit of which zero means none.
const fn limit(number: u64) -> u64 {
    if number == 0 { u64::MAX } else { number }
}

fn lpos(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut rank = 1;
    let mut count = None;
    let mut within = 0;
    for option in args.rest(3).chunks(2) {
        match option {
            [word, value] if is(word, "RANK") => {
                rank = integer(value)?;
                if rank == i64::MIN {
                    return fail(
                        "value is out of range, value must between -9223372036854775807 and 9223372036854775807",
                    );
                }
                if rank == 0 {
                    return fail(
                        "RANK can't be zero: use 1 to start from the first match, 2 from the second \
                         ... or use negative to start from the end of the list",
                    );
                }
            }
            [word, value] if is(word, "COUNT") => {
                count = Some(at_least(value, 0, "COUNT can't be negative")?);
            }
            [word, value] if is(word, "MAXLEN") => {
                within = at_least(value, 0, "MAXLEN can't be negative")?;
            }
            _ => return syntax(),
        }
    }
    let mut list = db.open_or_create(args.at(1), ValueType::LIST)?;
    let skipped = rank.unsigned_abs() - 1;
    let most = skipped.saturating_add(count.map_or(1, limit));
    let found = search(db, &mut list, args.at(2), (rank < 0, limit(within)), most)?;
    let mut found = found.into_iter().skip(skipped as usize).map(Frame::count);
    Ok(if count.is_some() {
        Frame::Array(found.collect())
    } else {
        found.next().unwrap_or(Frame::Null)
    })
}

fn lset(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(mut list) = db.open(args.at(1), ValueType::LIST)? else { return fail("no such key") };
    let position = position(&list, args.at(2))?;
    if position.is_empty() {
        return fail("index out of range");
    }
    list.tree(db).splice(position, &[element(args.at(3))])?;
    db.save(list).map(|()| Frame::OK)
}

fn linsert(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let after = choice(args.at(2), ["BEFORE", "AFTER"])?;
    let Some(mut list) = db.open(args.at(1), ValueType::LIST)? else {
        return Ok(Frame::Integer(0));
    };
    let Some(pivot) = search(db, &mut list, args.at(3), (false, u64::MAX), 1)?.pop() else {
        return Ok(Frame::Integer(-1));
    };
    let at = pivot + u64::from(after);
    list.tree(db).splice(at..at, &[element(args.at(4))])?;
    let len = list.len();
    db.save(list).map(|()| Frame::count(len))
}

fn lrem(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let count = args.integer(2)?;
    let mut list = db.open_or_create(args.at(1), ValueType::LIST)?;
    let mut found =
        search(db, &mut list, args.at(3), (count < 0, u64::MAX), limit(count.unsigned_abs()))?;
    found.sort_unstable();
    for run in found.chunk_by(|a, b| a + 1 == *b).rev() {
        let start = run.first().copied().unwrap_or_default();
        list.tree(db).splice(start..start + run.len() as u64, &[])?;
    }
    if !found.is_empty() {
        db.save(list)?;
    }
    Ok(Frame::count(found.len()))
}

fn ltrim(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let start = args.integer(2)?;
    let end = args.integer(3)?;
    let Some(mut list) = db.open(args.at(1), ValueType::LIST)? else { return Ok(Frame::OK) };
    let kept = index_range(start, end, list.len());
    if kept.is_empty() {
        list = db.create(args.at(1), ValueType::LIST)?;
    }
    for removed in
        [kept.end..list.len(), 0..kept.start].into_iter().filter(|range| !range.is_empty())
    {
        list.tree(db).splice(removed, &[])?;
    }
    db.save(list).map(|()| Frame::OK)
}

/// Whether a word is the second of two keywords.
fn choice(word: &[u8], [first, second]: [&str; 2]) -> Result<bool> {
    if is(word, first) || is(word, second) { Ok(is(word, second)) } else { syntax() }
}

/// Moves an element between the ends `[from, to]`; `None` if there is none.
fn transfer(db: &mut Db<'_, '_>, args: Args<'_>, [from, to]: [bool; 2]) -> Result<Option<Bytes>> {
    let Some(mut list) = db.open_awaited(args.at(1), ValueType::LIST)? else { return Ok(None) };
    let moved = take(db, &mut list, from, 1)?;
    let value = moved.first().map(|element| element.value.clone());
    db.announce(if to { NotifyEvent::RPush } else { NotifyEvent::LPush });
    if args.at(1) == args.at(2) {
        put(db, &mut list, to, moved)?;
        db.save(list)?;
        db.notify(args.at(1), pop_event(from));
    } else {
        let mut target = db.open_or_create(args.at(2), ValueType::LIST)?;
        put(db, &mut target, to, moved)?;
        db.save(target)?;
        db.announce(pop_event(from));
        db.save(list)?;
    }
    Ok(value)
}

const fn pop_event(right: bool) -> NotifyEvent {
    if right { NotifyEvent::RPop } else { NotifyEvent::LPop }
}

fn ends(args: Args<'_>) -> Result<[bool; 2]> {
    Ok([choice(args.at(3), ENDS)?, choice(args.at(4), ENDS)?])
}

fn lmove(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    transfer(db, args, ends(args)?).map(Frame::optional)
}

fn rpoplpush(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    transfer(db, args, [true, false]).map(Frame::optional)
}

fn blmove(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    blocking_transfer(db, args, ends(args)?)
}

fn brpoplpush(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    blocking_transfer(db, args, [true, false])
}

fn blocking_transfer(db: &mut Db<'_, '_>, args: Args<'_>, ends: [bool; 2]) -> Result<Frame> {
    timeout_ms(args.at(args.len() - 1))?;
    Ok(transfer(db, args, ends)?
        .map_or_else(|| db.block(args.0.to_vec(), Frame::Null), Frame::Bulk))
}

/// Pops from the first of the lists that exists.
fn pop_first(db: &mut Db<'_, '_>, pop: &MultiPop<'_>) -> Result<Option<(Frame, Vec<Element>)>> {
    for key in pop.keys {
        if db.has_turn(key)
            && let Some(mut list) = db.open_awaited(key, ValueType::LIST)?
        {
            let popped = take(db, &mut list, pop.from_back, pop.count)?;
            db.announce(pop_event(pop.from_back));
            return db.save(list).map(|()| Some((Frame::Bulk(key.clone()), popped)));
        }
    }
    Ok(None)
}

fn blocking_pop<const RIGHT: bool>(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let [_, keys @ .., timeout] = args.0 else { return syntax() };
    timeout_ms(timeout)?;
    Ok(match pop_first(db, &MultiPop { keys, from_back: RIGHT, count: 1 })? {
        Some((key, mut popped)) => {
            Frame::Array(vec![key, Frame::optional(popped.pop().map(|one| one.value))])
        }
        None => db.block(args.0.to_vec(), Frame::NullArray),
    })
}

fn lmpop(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let popped = pop_first(db, &MultiPop::parse(args, 1, ENDS)?)?;
    Ok(popped.map_or(Frame::NullArray, |(key, popped)| Frame::Array(vec![key, values(popped)])))
}

fn blmpop(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let pop = MultiPop::parse(args, 2, ENDS)?;
    timeout_ms(args.at(1))?;
    Ok(match pop_first(db, &pop)? {
        Some((key, popped)) => Frame::Array(vec![key, values(popped)]),
        None => db.block(args.0.to_vec(), Frame::NullArray),
    })
}

#[cfg(test)]
mod tests {
    use crate::testing::Client;

    #[test]
    fn push_find_and_move_at_both_ends() {
        Client::default().check(&[
            ("LPUSHX l a", "0"),
            ("LPUSH l b a", "2"),
            ("RPUSH l c a a", "5"),
            ("LPOS l a RANK -2 COUNT 0", "[3 0]"),
            ("LINSERT l AFTER c d", "6"),
            ("LREM l -2 a", "2"),
            ("LSET l -5 x", "-ERR index out of range"),
            ("LMOVE l l LEFT RIGHT", "a"),
            ("LRANGE l 0 -1", "[b c d a]"),
            ("HSET h f v", "1"),
            ("RPOPLPUSH l h", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("LMPOP 2 x l RIGHT COUNT 2", "[l [a d]]"),
            ("BLPOP x l 0", "[l b]"),
            ("LTRIM l 1 0", "OK"),
            ("BLPOP l 0", "nil"),
        ]);
    }
}
