//! Set commands. A set is the map of a collection, with empty values.

use bytes::Bytes;
use kvorum_core::{Frame, NotifyEvent, ValueType};

use super::scan;
use super::sorted_set::{Aggregate, Operand, Operation, cardinality_limit, intersection_size};
use crate::args::{Args, at_least, count, parse_integer, sample_count};
use crate::collection::{Collection, Element};
use crate::db::Db;
use crate::error::{ErrorReply, Result, fail, syntax};
use crate::key_spec::KeySpec;
use crate::spec::{Kind, Spec, first, row};

/// Redis lists up to so many integers in ascending order, and applications rely on it.
const MAX_INTSET: usize = 512;

const READ: Kind = ("set", &["readonly"]);
const FAST_READ: Kind = ("set", &["readonly", "fast"]);
const FAST_WRITE: Kind = ("set", &["write", "fast"]);
const ADD: Kind = ("set", &["write", "denyoom", "fast"]);
const STORE: Kind = ("set", &["write", "denyoom"]);

const MOVE_KEYS: &[KeySpec] = &[KeySpec::at(1, KeySpec::POP), KeySpec::at(2, KeySpec::INSERT)];
const OPERANDS: &[KeySpec] = &[KeySpec::range(1, -1, 1, KeySpec::READ)];
const STORE_KEYS: &[KeySpec] =
    &[KeySpec::at(1, KeySpec::OVERWRITE), KeySpec::range(2, -1, 1, KeySpec::READ)];

pub(super) const SPECS: &[Spec] = &[
    row(("sadd", -3), ADD, first::INSERT, sadd, "Adds members."),
    row(("srem", -3), FAST_WRITE, first::REMOVE, srem, "Removes members."),
    row(("smove", 4), FAST_WRITE, MOVE_KEYS, smove, "Moves a member to another set."),
    row(("spop", -2), FAST_WRITE, first::POP, spop, "Pops random members."),
    row(("scard", 2), FAST_READ, first::INSPECT, scard, "Counts the members."),
    row(("sismember", 3), FAST_READ, first::INSPECT, sismember, "Tests for a member."),
    row(("smismember", -3), FAST_READ, first::READ, smismember, "Tests for several members."),
    row(("smembers", 2), READ, first::READ, smembers, "Returns all members."),
    row(("srandmember", -2), READ, first::READ, srandmember, "Returns random members."),
    row(("sscan", -3), READ, first::READ, sscan, "Iterates over the members."),
    row(
        ("sunion", -2),
        READ,
        OPERANDS,
        |db, args| list(db, args, Operation::Union),
        "Returns the union of sets.",
    ),
    row(
        ("sinter", -2),
        READ,
        OPERANDS,
        |db, args| list(db, args, Operation::Intersection),
        "Returns the intersection of sets.",
    ),
    row(
        ("sdiff", -2),
        READ,
        OPERANDS,
        |db, args| list(db, args, Operation::Difference),
        "Returns the difference of sets.",
    ),
    row(
        ("sunionstore", -3),
        STORE,
        STORE_KEYS,
        |db, args| store(db, args, Operation::Union),
        "Stores the union of sets.",
    ),
    row(
        ("sinterstore", -3),
        STORE,
        STORE_KEYS,
        |db, args| store(db, args, Operation::Intersection),
        "Stores the intersection of sets.",
    ),
    row(
        ("sdiffstore", -3),
        STORE,
        STORE_KEYS,
        |db, args| store(db, args, Operation::Difference),
        "Stores the difference of sets.",
    ),
    row(
        ("sintercard", -3),
        READ,
        &[KeySpec::counted(1, KeySpec::READ)],
        sintercard,
        "Counts the members of an intersection.",
    ),
];

/// All members, in the order of SMEMBERS.
pub(super) fn members(db: &mut Db<'_, '_>, set: &mut Collection) -> Result<Vec<Bytes>> {
    Ok(ordered(names(set.map(db).all()?)))
}

fn sadd(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let set = db.open_or_create(args.at(1), ValueType::SET)?;
    add(db, set, args.rest(2)).map(Frame::Integer)
}

fn srem(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(set) = db.open(args.at(1), ValueType::SET)? else { return Ok(Frame::Integer(0)) };
    remove(db, set, args.rest(2)).map(Frame::Integer)
}

fn smove(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(source) = db.open(args.at(1), ValueType::SET)? else { return Ok(Frame::Integer(0)) };
    if args.at(1) == args.at(2) {
        return contains(db, &mut Some(source), args.at(3));
    }
    let destination = db.open_or_create(args.at(2), ValueType::SET)?;
    db.announce(NotifyEvent::SRem);
    let moved = remove(db, source, args.rest(3))?;
    if moved > 0 {
        db.announce(NotifyEvent::SAdd);
        add(db, destination, args.rest(3))?;
    }
    Ok(Frame::Integer(moved))
}

fn spop(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let count = optional_count(args, count)?;
    let wanted = count.unwrap_or(1);
    let mut popped = Vec::new();
    if let Some(mut set) = db.open(args.at(1), ValueType::SET)? {
        if wanted >= set.len() {
            popped = members(db, &mut set)?;
            replace(db, args.at(1), &[])?;
        } else {
            popped = names(set.map(db).sample(wanted as i64)?);
            remove(db, set, &popped)?;
        }
    }
    Ok(if count.is_some() { set_reply(popped) } else { Frame::optional(popped.pop()) })
}

fn scard(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(Frame::count(db.open(args.at(1), ValueType::SET)?.map_or(0, |set| set.len())))
}

fn sismember(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut set = db.open(args.at(1), ValueType::SET)?;
    contains(db, &mut set, args.at(2))
}

fn smismember(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut set = db.open(args.at(1), ValueType::SET)?;
    let answers = args.rest(2).iter().map(|member| contains(db, &mut set, member));
    answers.collect::<Result<_>>().map(Frame::Array)
}

fn smembers(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let set = db.open(args.at(1), ValueType::SET)?;
    set.map_or(Ok(Vec::new()), |mut set| members(db, &mut set)).map(set_reply)
}

fn srandmember(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let count = optional_count(args, sample_count)?;
    let mut picked = match (db.open(args.at(1), ValueType::SET)?, count.unwrap_or(-1)) {
        (None, _) => Vec::new(),
        (Some(mut set), count @ 0..) if count as u64 >= set.len() => members(db, &mut set)?,
        (Some(mut set), count) => names(set.map(db).sample(count)?),
    };
    Ok(if count.is_some() { Frame::bulks(picked) } else { Frame::optional(picked.pop()) })
}

/// An intset is returned whole, as by Redis.
fn sscan(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    scan::cursor(args.at(2))?;
    let Some(integers) = intset(db, args.at(1))? else {
        return scan::scan_map(db, args, ValueType::SET, |_| None);
    };
    let options = scan::Options::parse(args.rest(3), Some(ValueType::SET))?;
    let mut items = Vec::new();
    for member in integers {
        if options.matches(db, &member)? {
            items.push(Frame::Bulk(member));
        }
    }
    Ok(scan::reply(0, items))
}

fn list(db: &mut Db<'_, '_>, args: Args<'_>, operation: Operation) -> Result<Frame> {
    Ok(set_reply(ordered(combine(db, args.rest(1), operation)?)))
}

fn store(db: &mut Db<'_, '_>, args: Args<'_>, operation: Operation) -> Result<Frame> {
    let members = combine(db, args.rest(2), operation)?;
    replace(db, args.at(1), &members)?;
    Ok(Frame::count(members.len()))
}

fn sintercard(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let count = at_least(args.at(1), 1, "numkeys should be greater than 0")?;
    let Some((keys, options)) = args.rest(2).split_at_checked(count as usize) else {
        return fail("Number of keys can't be greater than number of args");
    };
    let limit = cardinality_limit(options)?;
    let operands = operands(db, keys)?;
    intersection_size(db, operands, limit).map(Frame::count)
}

fn combine(db: &mut Db<'_, '_>, keys: &[Bytes], operation: Operation) -> Result<Vec<Bytes>> {
    let operands = operands(db, keys)?;
    let members = operation.apply(db, operands, Aggregate::Sum)?;
    Ok(members.into_iter().map(|member| member.name).collect())
}

fn operands(db: &mut Db<'_, '_>, keys: &[Bytes]) -> Result<Vec<Operand>> {
    keys.iter().map(|key| Operand::open(db, key, ValueType::SET)).collect()
}

/// Adds members and saves the set if any is new. Returns how many are.
fn add(db: &mut Db<'_, '_>, mut set: Collection, members: &[Bytes]) -> Result<i64> {
    let mut map = set.map(db);
    let mut added = 0;
    for member in members {
        // Inserting a present member would rewrite its page, which matters only if another is new.
        if members.len() == 1 || !map.contains(member)? {
            added += i64::from(map.insert(member, &Bytes::new())?);
        }
    }
    if added > 0 {
        db.save(set)?;
    }
    Ok(added)
}

/// Removes members and saves the set if any was there. Returns how many were.
fn remove(db: &mut Db<'_, '_>, mut set: Collection, members: &[Bytes]) -> Result<i64> {
    let mut removed = 0;
    for member in members {
        removed += i64::from(set.map(db).remove(member)?);
    }
    if removed > 0 {
        db.save(set)?;
    }
    Ok(removed)
}

/// Replaces a key with a set, or without members deletes it.
fn replace(db: &mut Db<'_, '_>, key: &Bytes, members: &[Bytes]) -> Result<()> {
    let mut set = db.create(key, ValueType::SET)?;
    for member in members {
        set.map(db).insert(member, &Bytes::new())?;
    }
    db.save(set)
}

fn contains(db: &mut Db<'_, '_>, set: &mut Option<Collection>, member: &[u8]) -> Result<Frame> {
    let found = set.as_mut().map_or(Ok(false), |set| set.map(db).contains(member))?;
    Ok(Frame::Integer(found.into()))
}

/// The members of an intset in order. Of another set it reads little.
fn intset(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Option<Vec<Bytes>>> {
    let set = db.open(key, ValueType::SET)?.filter(|set| set.len() <= MAX_INTSET as u64);
    let Some(mut set) = set else { return Ok(None) };
    let mut integers = Vec::new();
    let mut cursor = 0;
    loop {
        let elements;
        (elements, cursor) = set.map(db).scan(cursor, 1)?;
        let members = names(elements);
        if !is_intset(&members) {
            return Ok(None);
        }
        integers.extend(members);
        if cursor == 0 {
            return Ok(Some(ordered(integers)));
        }
    }
}

fn optional_count<T>(
    args: Args<'_>,
    parse: fn(&[u8]) -> Result<T, ErrorReply>,
) -> Result<Option<T>> {
    match args.rest(2) {
        [] => Ok(None),
        [word] => Ok(Some(parse(word)?)),
        _ => syntax(),
    }
}

/// Whether Redis would keep these members as an intset.
fn is_intset(members: &[Bytes]) -> bool {
    members.len() <= MAX_INTSET && members.iter().all(|member| parse_integer(member).is_some())
}

fn ordered(mut members: Vec<Bytes>) -> Vec<Bytes> {
    if is_intset(&members) {
        members.sort_by_cached_key(|member| parse_integer(member));
    }
    members
}

fn names(elements: Vec<Element>) -> Vec<Bytes> {
    elements.into_iter().map(|element| element.key).collect()
}

fn set_reply(members: Vec<Bytes>) -> Frame {
    Frame::Set(members.into_iter().map(Frame::Bulk).collect())
}

#[cfg(test)]
mod tests {
    use crate::testing::Client;

    fn numbers(numbers: impl Iterator<Item = i32>) -> String {
        numbers.map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn members_are_added_moved_and_popped() {
        Client::default().check(&[
            ("SADD s a b a", "2"),
            ("SMISMEMBER s a c", "[1 0]"),
            ("SET text 1", "OK"),
            ("SMOVE missing text a", "0"),
            (
                "SMOVE s text a",
                "-WRONGTYPE Operation against a key holding the wrong kind of value",
            ),
            ("SMOVE s s a", "1"),
            ("SMOVE s t a", "1"),
            ("SRANDMEMBER t -3", "[a a a]"),
            ("SRANDMEMBER t 3", "[a]"),
            ("SSCAN t 0", "[0 [a]]"),
            ("SPOP s 1 2", "-ERR syntax error"),
            ("SPOP s", "b"),
            ("SPOP s", "nil"),
            ("SREM t a b", "1"),
            ("EXISTS s t", "0"),
        ]);
    }

    #[test]
    fn integers_are_listed_in_ascending_order() {
        let all = format!("[{}]", numbers(-12..500));
        Client::default().check(&[
            (&format!("SADD s {}", numbers((-12..500).rev())), "512"),
            ("SMEMBERS s", &all),
            ("SUNION s missing", &all),
            ("SSCAN s 0 COUNT 1", &format!("[0 {all}]")),
            ("SPOP s 9223372036854775807", &all),
        ]);
    }

    #[test]
    fn large_sets_are_combined() {
        let mut client = Client::default();
        client.check(&[
            (&format!("SADD a {}", numbers(0..1000)), "1000"),
            (&format!("SADD b {}", numbers(3..2000)), "1997"),
            ("SDIFF a missing b", "[0 1 2]"),
            ("SINTER a missing", "[]"),
            ("SINTERCARD 2 b a", "997"),
            ("SINTERCARD 2 b a LIMIT 100", "100"),
            ("SINTERCARD 3 b a", "-ERR Number of keys can't be greater than number of args"),
            ("SINTERCARD 1 a LIMIT -1", "-ERR LIMIT can't be negative"),
            ("SDIFFSTORE c b a", "1000"),
            ("SUNIONSTORE a a c", "2000"),
            ("SDIFFSTORE c b a", "0"),
            ("EXISTS c", "0"),
        ]);
        let popped = client.run("SPOP a 30");
        client.check(&[
            ("SCARD a", "1970"),
            (&format!("SADD a {}", popped.trim_matches(['[', ']'])), "30"),
        ]);
    }
}
