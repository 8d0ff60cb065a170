//! OBJECT and MEMORY USAGE.

use kvorum_core::{Change, EvictionOrder, Frame, Header, ValueType};

use crate::args::{Args, integer, is, parse_integer};
use crate::cache::Cache;
use crate::db::Db;
use crate::error::{Result, fail, syntax};
use crate::key_spec::KeySpec;
use crate::spec::{Kind, Run, Spec, row};

const OBJECT: Kind = ("generic", &["readonly"]);
const MEMORY: Kind = ("server", &["readonly"]);
const KEY: &[KeySpec] = &[KeySpec::at(2, KeySpec::INSPECT)];

pub(super) const SPECS: &[Spec] = &[
    Spec::new(("object", -2), OBJECT, &[], Run::Subcommands(OF_OBJECT), "Inspects a value."),
    Spec::new(("memory", -2), MEMORY, &[], Run::Subcommands(OF_MEMORY), "Reports sizes."),
];

const OF_OBJECT: &[Spec] = &[
    row(("object|encoding", 3), OBJECT, KEY, encoding, "Returns the closest encoding of Redis."),
    row(("object|refcount", 3), OBJECT, KEY, refcount, "Returns 1: values are not shared."),
    row(("object|idletime", 3), OBJECT, KEY, idletime, "Returns the seconds since the last use."),
    row(("object|freq", 3), OBJECT, KEY, freq, "Returns the access counter of an LFU cache."),
];

const OF_MEMORY: &[Spec] =
    &[row(("memory|usage", -3), MEMORY, KEY, usage, "Returns a key's bytes on one replica.")];

/// The encoding that redis-server would choose for a new string.
#[must_use]
pub fn string_encoding(value: &[u8]) -> &'static str {
    match value.len() {
        _ if parse_integer(value).is_some() => "int",
        0..=44 => "embstr",
        _ => "raw",
    }
}

fn encoding(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(header) = db.header(args.at(2))? else { return Ok(Frame::Null) };
    // So many bytes decide it.
    if let Some(value) = db.substring(args.at(2), 0, 44)? {
        return Ok(Frame::text(string_encoding(&value.bytes)));
    }
    let mut collection = db.open_or_create(args.at(2), header.value_type)?;
    Ok(Frame::text(match (header.value_type, collection.is_packed()) {
        (ValueType::LIST, _) => "quicklist",
        (ValueType::STREAM, _) => "stream",
        (ValueType::HASH | ValueType::ZSET, true) => "listpack",
        (ValueType::ZSET, false) => "skiplist",
        (_, true)
            if collection
                .map(db)
                .all()?
                .iter()
                .all(|member| parse_integer(&member.key).is_some()) =>
        {
            "intset"
        }
        _ => "hashtable",
    }))
}

fn refcount(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(db.header(args.at(2))?.map_or(Frame::Null, |_| Frame::Integer(1)))
}

fn idletime(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(header) = db.header(args.at(2))? else { return Ok(Frame::Null) };
    let used_ms =
        db.evaluation.environment.runtime.uses(db.keyspace).unused_since_ms(args.at(2), &header);
    Ok(Frame::count(log_now_ms(db).saturating_sub(used_ms) / 1000))
}

fn use_of(db: &Db<'_, '_>, key: &[u8], header: &Header) -> (u8, u64) {
    let cache = db.evaluation.environment.runtime.caches.get(&db.keyspace);
    cache.unwrap_or(&Cache::default()).usage(key, header, log_now_ms(db))
}

fn log_now_ms(db: &Db<'_, '_>) -> u64 {
    db.evaluation.environment.offset.to_log_time(db.now_ms())
}

fn freq(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(header) = db.header(args.at(2))? else { return Ok(Frame::Null) };
    let cache = db.evaluation.environment.runtime.caches.get(&db.keyspace);
    if cache.is_some_and(|cache| cache.policy.eviction.order() == Some(EvictionOrder::Lfu)) {
        return Ok(Frame::count(use_of(db, args.at(2), &header).0));
    }
    fail(
        "An LFU maxmemory policy is not selected, access frequency not tracked. Please note that \
         when switching between policies at runtime LRU and LFU data will take some time to adjust.",
    )
}

fn usage(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    for option in args.rest(3).chunks(2) {
        match option {
            [word, samples] if is(word, "SAMPLES") && integer(samples)? >= 0 => {}
            _ => return syntax(),
        }
    }
    let key = args.at(2);
    let Some(header) = db.header(key)? else { return Ok(Frame::Null) };
    let value = match header.value_type {
        ValueType::STRING => header.value_len.into(),
        ValueType::PAGED_STRING => db.paged_bytes(key)?,
        value_type => db.open_or_create(key, value_type)?.stored_bytes(),
    };
    Ok(Frame::count(value + (key.len() + Change::OVERHEAD) as u64))
}
