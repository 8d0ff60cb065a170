//! Hash commands.

mod expiry;
mod layout;

use bytes::Bytes;
use kvorum_core::{Frame, Refusal, ValueType};

pub use self::expiry::field_expiry_op;
pub(super) use self::expiry::{EXPIRE_FIELDS, SPECS as EXPIRY_SPECS};
pub(super) use self::layout::Hash;
use super::scan::{self, Options};
use crate::args::{Args, is, parse_integer, sample_count};
use crate::collection::Element;
use crate::db::Db;
use crate::decimal;
use crate::error::{ErrorReply, Result, fail, syntax};
use crate::spec::{Kind, Spec, first, row};

const WRITE: Kind = ("hash", &["write", "denyoom", "fast"]);
const DELETE: Kind = ("hash", &["write", "fast"]);
const LOOKUP: Kind = ("hash", &["readonly", "fast"]);
const READ: Kind = ("hash", &["readonly"]);

pub(super) const SPECS: &[Spec] = &[
    row(("hset", -4), WRITE, first::UPDATE, hset, "Sets fields of a hash."),
    row(("hmset", -4), WRITE, first::UPDATE, hmset, "Sets fields of a hash, and answers OK."),
    row(("hsetnx", 4), WRITE, first::INSERT, hsetnx, "Sets a field if it does not exist."),
    row(("hincrby", 4), WRITE, first::MODIFY, hincrby, "Adds an integer to a field."),
    row(("hincrbyfloat", 4), WRITE, first::MODIFY, hincrbyfloat, "Adds a decimal to a field."),
    row(("hdel", -3), DELETE, first::REMOVE, hdel, "Deletes fields of a hash."),
    row(("hget", 3), LOOKUP, first::READ, hget, "Returns the value of a field."),
    row(("hmget", -3), LOOKUP, first::READ, hmget, "Returns the values of several fields."),
    row(("hexists", 3), LOOKUP, first::INSPECT, hexists, "Tells whether a field exists."),
    row(("hstrlen", 3), LOOKUP, first::INSPECT, hstrlen, "Returns the length of a field's value."),
    row(("hlen", 2), LOOKUP, first::INSPECT, hlen, "Returns the number of fields."),
    row(("hgetall", 2), READ, first::READ, hgetall, "Returns all fields and values."),
    row(("hkeys", 2), READ, first::READ, hkeys, "Returns all fields."),
    row(("hvals", 2), READ, first::READ, hvals, "Returns all values."),
    row(("hrandfield", -2), READ, first::READ, hrandfield, "Returns random fields."),
    row(("hscan", -3), READ, first::READ, hscan, "Iterates over fields and values."),
];

fn hset(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    set_fields(db, args, "hset").map(Frame::Integer)
}

fn hmset(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    set_fields(db, args, "hmset").map(|_| Frame::OK)
}

fn set_fields(db: &mut Db<'_, '_>, args: Args<'_>, name: &str) -> Result<i64> {
    let (pairs, []) = args.rest(2).as_chunks() else { return Err(ErrorReply::arity(name).into()) };
    let mut hash = Hash::open(db, args.at(1))?;
    let mut added = 0;
    for [field, value] in pairs {
        added += i64::from(hash.insert(db, field, value)?);
    }
    hash.save(db).map(|()| added)
}

fn hsetnx(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut hash = Hash::open(db, args.at(1))?;
    if hash.contains(db, args.at(2))? {
        return Ok(Frame::Integer(0));
    }
    hash.insert(db, args.at(2), args.at(3))?;
    hash.save(db).map(|()| Frame::Integer(1))
}

fn hincrby(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let by = args.integer(3)?;
    let mut hash = Hash::open(db, args.at(1))?;
    let old = hash.get(db, args.at(2))?.map_or(Some(0), |old| parse_integer(&old));
    let Some(old) = old else { return fail("hash value is not an integer") };
    let Some(sum) = old.checked_add(by) else { return fail(Refusal::Overflow.to_string()) };
    hash.update(db, args.at(2), &sum.to_string().into())?;
    hash.save(db).map(|()| Frame::Integer(sum))
}

fn hincrbyfloat(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    match decimal::add(None, args.at(3)) {
        Ok(_) => {}
        Err(Refusal::NotFinite) => return fail("value is NaN or Infinity"),
        Err(refusal) => return fail(refusal.to_string()),
    }
    let mut hash = Hash::open(db, args.at(1))?;
    let sum = match decimal::add(hash.get(db, args.at(2))?.as_deref(), args.at(3)) {
        Ok(sum) => sum,
        Err(Refusal::NotANumber) => return fail("hash value is not a float"),
        Err(refusal) => return fail(refusal.to_string()),
    };
    hash.update(db, args.at(2), &sum)?;
    hash.save(db).map(|()| Frame::Bulk(sum))
}

fn hdel(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut hash = Hash::open(db, args.at(1))?;
    let mut removed = 0;
    for field in args.rest(2) {
        removed += i64::from(hash.remove(db, field)?);
    }
    if removed > 0 {
        hash.save(db)?;
    }
    Ok(Frame::Integer(removed))
}

fn hget(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Hash::open(db, args.at(1))?.get(db, args.at(2)).map(Frame::optional)
}

fn hmget(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut hash = Hash::open(db, args.at(1))?;
    let values = args.rest(2).iter().map(|field| hash.get(db, field).map(Frame::optional));
    values.collect::<Result<_>>().map(Frame::Array)
}

fn hexists(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Hash::open(db, args.at(1))?.contains(db, args.at(2)).map(Frame::count)
}

fn hstrlen(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let value = Hash::open(db, args.at(1))?.get(db, args.at(2))?;
    Ok(Frame::count(value.as_ref().map_or(0, Bytes::len)))
}

fn hlen(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(Frame::count(Hash::open(db, args.at(1))?.len()))
}

fn hgetall(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(Frame::Map(pairs(Hash::open(db, args.at(1))?.all(db)?)))
}

fn hkeys(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(Frame::bulks(Hash::open(db, args.at(1))?.all(db)?.into_iter().map(|field| field.key)))
}

fn hvals(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(Frame::bulks(Hash::open(db, args.at(1))?.all(db)?.into_iter().map(|field| field.value)))
}

fn hrandfield(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    if args.len() == 2 {
        let field = Hash::open(db, args.at(1))?.sample(db, 1)?.pop();
        return Ok(Frame::optional(field.map(|field| field.key)));
    }
    let count = sample_count(args.at(2))?;
    match args.rest(3) {
        [] => Ok(Frame::bulks(
            Hash::open(db, args.at(1))?.sample(db, count)?.into_iter().map(|field| field.key),
        )),
        [word] if is(word, "WITHVALUES") && count.abs() > i64::MAX / 2 => {
            fail("value is out of range")
        }
        [word] if is(word, "WITHVALUES") => {
            Ok(Frame::Pairs(pairs(Hash::open(db, args.at(1))?.sample(db, count)?)))
        }
        _ => syntax(),
    }
}

fn hscan(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let cursor = scan::cursor(args.at(2))?;
    let mut hash = Hash::open(db, args.at(1))?;
    if hash.len() == 0 {
        return Ok(scan::reply(0, Vec::new()));
    }
    let options = Options::parse(args.rest(3), Some(ValueType::HASH))?;
    let page = hash.scan(db, cursor, options.page_len())?;
    options.reply(db, page, |field| Some(field.value))
}

fn pairs(fields: Vec<Element>) -> Vec<(Frame, Frame)> {
    fields
        .into_iter()
        .map(|Element { key, value }| (Frame::Bulk(key), Frame::Bulk(value)))
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::testing::Client;

    #[test]
    fn small_hash_keeps_insertion_order() {
        Client::default().check(&[
            ("HSET h b 1 a 2 b 3", "2"),
            ("HSETNX h a 9", "0"),
            ("HINCRBY h c -4", "-4"),
            ("HINCRBYFLOAT h a 0.1", "2.1"),
            ("HINCRBY h a 1", "-ERR hash value is not an integer"),
            ("HGETALL h", "[b 3 a 2.1 c -4]"),
            ("HMGET h c x", "[-4 nil]"),
            ("HSCAN h 0 MATCH [ab]", "[0 [b 3 a 2.1]]"),
            ("HSET h a 1 b", "-ERR wrong number of arguments for 'hset' command"),
            ("LPUSH h x", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("HDEL h a b c x", "3"),
            ("LPUSH h x", "1"),
        ]);
    }
}
