//! SORT and SORT_RO.

use std::ops::Range;

use bytes::Bytes;
use kvorum_core::{CrossSlotLog, Frame, Slot, ValueType, Verbs, limits};

use super::hash::Hash;
use super::set;
use super::sorted_set::SortedSet;
use crate::args::{Args, integer, is, parse_double};
use crate::collection::Element;
use crate::db::Db;
use crate::error::{Result, fail, syntax};
use crate::key_spec::{BeginSearch, KeySpec};
use crate::spec::{Spec, first, row};

const DESTINATION: KeySpec =
    KeySpec { begin: BeginSearch::Parsed(destination), ..KeySpec::at(0, KeySpec::OVERWRITE) };

pub(super) const SPECS: &[Spec] = &[
    row(
        ("sort", -2),
        ("generic", &["write", "denyoom"]),
        &[KeySpec::at(1, KeySpec::READ), DESTINATION],
        sort::<true>,
        "Sorts the elements of a list, set or sorted set, and may store them.",
    ),
    row(
        ("sort_ro", -2),
        ("generic", &["readonly"]),
        first::READ,
        sort::<false>,
        "Returns the sorted elements of a list, set or sorted set.",
    ),
];

/// `[BY pattern] [LIMIT offset count] [GET pattern …] [ASC | DESC] [ALPHA] [STORE destination]`
#[derive(Default)]
struct Options<'a> {
    by: Option<Pattern<'a>>,
    /// A BY pattern is constant.
    unsorted: bool,
    offset: u64,
    count: Option<u64>,
    get: Vec<Pattern<'a>>,
    descending: bool,
    alpha: bool,
    store: Option<&'a Bytes>,
}

/// How BY and GET derive a value from an element.
#[derive(Clone, Copy)]
enum Pattern<'a> {
    /// `#`
    Element,
    /// Anything else without a `*`, which yields nothing.
    Constant,
    /// `prefix*suffix` names a string, and `prefix*suffix->field` the field of a hash.
    Key { prefix: &'a [u8], suffix: &'a [u8], field: Option<&'a [u8]> },
}

fn sort<const MAY_STORE: bool>(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let options = Options::parse(args.rest(2), MAY_STORE, db.slot)?;
    let key = args.at(1);
    if Options::parse(args.rest(2), MAY_STORE, Some(Slot::of(key))).is_err() {
        db.note_for_split(CrossSlotLog::SORT, [key, key]);
    }
    let mut values = Vec::new();
    for element in select(db, args.at(1), &options)? {
        for pattern in &options.get {
            db.reserve(size_of::<Element>() + element.len())?;
            values.push(pattern.look_up(db, &element)?);
        }
    }
    let Some(key) = options.store else {
        return Ok(Frame::Array(values.into_iter().map(Frame::optional).collect()));
    };
    let element =
        |value: Option<Bytes>| Element { key: Bytes::new(), value: value.unwrap_or_default() };
    let elements: Vec<_> = values.into_iter().map(element).collect();
    let mut list = db.create(key, ValueType::LIST)?;
    list.tree(db).splice(0..0, &elements)?;
    db.save(list)?;
    Ok(Frame::count(elements.len()))
}

/// The elements within the limit, in order.
fn select(db: &mut Db<'_, '_>, key: &Bytes, options: &Options<'_>) -> Result<Vec<Bytes>> {
    let mut elements: Vec<_> = match db.header(key)?.map(|header| header.value_type) {
        Some(ValueType::SET) => return select_from_set(db, key, options),
        Some(ValueType::ZSET) => {
            let Some(mut set) = SortedSet::open(db, key)? else { return Ok(Vec::new()) };
            let members = set.range(db, options.needed(set.len()))?;
            members.into_iter().map(|member| member.name).collect()
        }
        _ => {
            let Some(mut list) = db.open(key, ValueType::LIST)? else { return Ok(Vec::new()) };
            let positions = options.needed(list.len());
            list.tree(db).range(positions)?.into_iter().map(|element| element.value).collect()
        }
    };
    if !options.unsorted {
        return Ok(options.limit(sorted(db, elements, options)?));
    }
    if options.descending {
        elements.reverse();
    }
    Ok(elements)
}

fn select_from_set(db: &mut Db<'_, '_>, key: &Bytes, options: &Options<'_>) -> Result<Vec<Bytes>> {
    let Some(mut set) = db.open(key, ValueType::SET)? else { return Ok(Vec::new()) };
    let mut members = set::members(db, &mut set)?;
    if !options.unsorted {
        members = sorted(db, members, options)?;
    } else if options.store.is_some() || db.in_script() {
        // Redis promises STORE and scripts a repeatable order.
        let by_name = Options { alpha: true, descending: options.descending, ..Options::default() };
        members = sorted(db, members, &by_name)?;
    }
    Ok(options.limit(members))
}

/// Equal numbers are ordered by their elements; equal texts keep their order.
fn sorted(db: &mut Db<'_, '_>, elements: Vec<Bytes>, options: &Options<'_>) -> Result<Vec<Bytes>> {
    let mut rows = Vec::with_capacity(elements.len());
    for element in elements {
        db.work(100 + element.len())?;
        let weight = options.by.unwrap_or(Pattern::Element).look_up(db, &element)?;
        rows.push(match options.alpha {
            true => (0.0, weight, element),
            false => (number(&weight.unwrap_or_default())?, Some(element.clone()), element),
        });
    }
    rows.sort_by(|a, b| {
        let order = a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1));
        if options.descending { order.reverse() } else { order }
    });
    Ok(rows.into_iter().map(|(.., element)| element).collect())
}

/// A numeric weight. Adding zero makes -0 equal to 0.
fn number(text: &[u8]) -> Result<f64> {
    match parse_double(text.trim_ascii_start()) {
        Some(number) => Ok(number + 0.0),
        None if text.is_empty() => Ok(0.0),
        None => fail("One or more scores can't be converted into double"),
    }
}

/// The index of the key after the last STORE; it skips arguments as [`Options::parse`] does.
fn destination(words: &[&[u8]]) -> Option<usize> {
    let mut index = 2;
    let mut found = None;
    while let Some([word, _, ..]) = words.get(index..) {
        if is(word, "STORE") {
            found = Some(index + 1);
        }
        index += match word {
            _ if is(word, "LIMIT") => 3,
            _ if is(word, "BY") || is(word, "GET") || is(word, "STORE") => 2,
            _ => 1,
        };
    }
    found
}

impl<'a> Options<'a> {
    fn parse(mut words: &'a [Bytes], may_store: bool, slot: Option<Slot>) -> Result<Options<'a>> {
        let mut options = Options::default();
        let pattern = |option: &str, text| match Pattern::parse(text) {
            pattern if slot.is_none_or(|slot| pattern.stays_in(slot)) => Ok(pattern),
            _ => fail(format!("{option} option of SORT denied in Cluster mode.")),
        };
        while let Some(word) = words.split_off_first() {
            match words {
                _ if is(word, "ASC") => options.descending = false,
                _ if is(word, "DESC") => options.descending = true,
                _ if is(word, "ALPHA") => options.alpha = true,
                [offset, count, rest @ ..] if is(word, "LIMIT") => {
                    options.offset = u64::try_from(integer(offset)?).unwrap_or(0);
                    (options.count, words) = (u64::try_from(integer(count)?).ok(), rest);
                }
                [key, rest @ ..] if is(word, "STORE") && may_store => {
                    (options.store, words) = (Some(key), rest);
                }
                [text, rest @ ..] if is(word, "BY") => {
                    (options.by, words) = (Some(pattern("BY", text)?), rest);
                    options.unsorted |= !text.contains(&b'*');
                }
                [text, rest @ ..] if is(word, "GET") => {
                    options.get.push(pattern("GET", text)?);
                    words = rest;
                }
                _ => return syntax(),
            }
        }
        if options.get.is_empty() {
            options.get.push(Pattern::Element);
        }
        Ok(options)
    }

    /// The positions that LIMIT selects among so many sorted elements.
    fn window(&self, len: u64) -> Range<u64> {
        let start = self.offset.min(len);
        start..self.count.map_or(len, |count| len.min(start + count))
    }

    /// The positions to read from a list or sorted set.
    fn needed(&self, len: u64) -> Range<u64> {
        match self.window(len) {
            _ if !self.unsorted => 0..len,
            Range { start, end } if self.descending => len - end..len - start,
            window => window,
        }
    }

    fn limit(&self, mut elements: Vec<Bytes>) -> Vec<Bytes> {
        let Range { start, end } = self.window(elements.len() as u64);
        elements.truncate(end as usize);
        elements.split_off(start as usize)
    }
}

impl<'a> Pattern<'a> {
    fn parse(text: &'a [u8]) -> Pattern<'a> {
        let Some((prefix, rest)) = split_once(text, b"*") else {
            return if text == b"#" { Pattern::Element } else { Pattern::Constant };
        };
        match split_once(rest, b"->").filter(|(_, field)| !field.is_empty()) {
            Some((suffix, field)) => Pattern::Key { prefix, suffix, field: Some(field) },
            None => Pattern::Key { prefix, suffix: rest, field: None },
        }
    }

    /// Whether all keys that it names are in a slot, because a hash tag precedes the `*`.
    fn stays_in(self, slot: Slot) -> bool {
        let Pattern::Key { prefix, .. } = self else { return true };
        let tag = split_once(prefix, b"{").and_then(|(_, rest)| split_once(rest, b"}"));
        tag.is_some_and(|(tag, _)| !tag.is_empty()) && Slot::of(prefix) == slot
    }

    fn look_up(self, db: &mut Db<'_, '_>, element: &Bytes) -> Result<Option<Bytes>> {
        let (parts, field) = match self {
            Pattern::Element => return Ok(Some(element.clone())),
            Pattern::Constant => return Ok(None),
            Pattern::Key { prefix, suffix, field } => ([prefix, element, suffix], field),
        };
        if parts.iter().map(|part| part.len()).sum::<usize>() > limits::MAX_KEY {
            return Ok(None);
        }
        let key = Bytes::from(parts.concat());
        db.work(key.len() + field.map_or(0, <[u8]>::len))?;
        // The destination is open to a user who may only write it, but not through a pattern.
        db.authorize_key(&key, Verbs::READ)?;
        let Some(field) = field else { return db.string(&key) };
        if db.header(&key)?.is_none_or(|header| header.value_type != ValueType::HASH) {
            return Ok(None);
        }
        Hash::open(db, &key)?.get(db, field)
    }
}

fn split_once<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(separator.len()).position(|window| window == separator)?;
    text.get(..at).zip(text.get(at + separator.len()..))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use crate::testing::Client;

    #[test]
    fn orders_by_value_or_external_keys() {
        Client::default().check(&[
            ("RPUSH l 10 2 1.5 02", "4"),
            ("SORT l", "[1.5 02 2 10]"),
            ("SORT_RO l ALPHA DESC LIMIT -5 3", "[2 10 1.5]"),
            ("SORT l LIMIT 9223372036854775807 9223372036854775807", "[]"),
            ("SORT l BY nosort DESC LIMIT 1 2", "[1.5 2]"),
            ("MSET w10 -1 w2 5", "OK"),
            ("HSET h2 f x", "1"),
            ("SORT l BY w* GET # GET h*->f", "[10 nil 02 nil 1.5 nil 2 x]"),
            ("SORT l BY h*->f", "-ERR One or more scores can't be converted into double"),
            ("SORT l BY h*->f ALPHA", "[10 1.5 02 2]"),
            ("SORT l LIMIT 1 2 GET w* STORE l", "2"),
            ("LRANGE l 0 -1", "[ 5]"),
            ("SORT_RO l STORE out", "-ERR syntax error"),
            ("SORT h2", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("SORT missing STORE l", "0"),
            ("EXISTS l", "0"),
        ]);
    }

    #[test]
    fn constant_pattern_keeps_native_order() {
        Client::default().check(&[
            ("ZADD z 1 c 2 a 3 b", "3"),
            ("SORT z BY nosort DESC LIMIT 0 2", "[b a]"),
            ("SADD s 10 9", "2"),
            ("SORT s BY nosort", "[9 10]"),
            ("SORT s BY nosort STORE out", "2"),
            ("LRANGE out 0 -1", "[10 9]"),
        ]);
    }

    #[test]
    fn patterns_must_share_slot_when_sharded() {
        let mut client = Client::default();
        client.sharded = true;
        client.check(&[
            ("RPUSH {a}l 1 2", "2"),
            ("SET {a}w1 3", "OK"),
            ("SORT {a}l BY {a}w* GET #", "[2 1]"),
            ("SORT {a}l BY {b}w*", "-ERR BY option of SORT denied in Cluster mode."),
            ("SORT {a}l GET {a*}", "-ERR GET option of SORT denied in Cluster mode."),
            ("SORT {a}l GET a*", "-ERR GET option of SORT denied in Cluster mode."),
        ]);
    }

    #[test]
    fn declared_keys_include_effective_store_destination() {
        for (line, expected) in [
            ("SORT k STORE a STORE b", "k b"),
            ("SORT k BY store GET store", "k"),
            ("SORT k LIMIT 0 1 STORE store DESC", "k store"),
            ("SORT store ALPHA STORE", "store"),
        ] {
            let args: Vec<_> = line.split(' ').map(Bytes::from).collect();
            let command = crate::find(&args).unwrap().command(args, 100).unwrap();
            let keys: Vec<_> = command.keys.into_iter().map(|(key, _)| key).collect();
            assert_eq!(keys, expected.split(' ').collect::<Vec<_>>(), "{line}");
        }
    }
}
