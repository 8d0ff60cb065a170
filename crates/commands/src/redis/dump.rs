//! DUMP and RESTORE: values as the payloads that Redis exchanges.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::{Action, Expiry, Frame, NotifyEvent, ValueType};
use kvorum_rdb::{Element, Kind, PayloadError, Progress, decode_value, encode_value};

use super::hash::Hash;
use super::sorted_set::{Member, SortedSet};
use super::string::store;
use super::{list, stream};
use crate::args::{Args, integer, is};
use crate::db::Db;
use crate::error::{ErrorReply, Result, fail, syntax};
use crate::key_spec::KeySpec;
use crate::spec::{Spec, first, row};

/// The elements that are appended to a list at a time.
const LIST_STEP: usize = 4096;

/// The RDB type of a stream from before Redis 7.0, whose groups do not count what they have read.
const LEGACY_STREAM: u8 = 15;

pub(super) const SPECS: &[Spec] = &[
    row(("dump", 2), ("generic", &["readonly"]), first::READ, dump, "Serializes a value."),
    row(
        ("restore", -4),
        ("generic", &["write", "denyoom"]),
        &[KeySpec::at(1, KeySpec::OVERWRITE)],
        restore,
        "Creates a key from a serialized value.",
    ),
];

fn dump(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    serialize(db, args.at(1)).map(Frame::optional)
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds | FREQ frequency]`
fn restore(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut replaces = false;
    let mut is_absolute = false;
    let mut usage = None;
    let mut words = args.rest(4);
    while let Some(word) = words.split_off_first() {
        if is(word, "REPLACE") {
            replaces = true;
            continue;
        }
        if is(word, "ABSTTL") {
            is_absolute = true;
            continue;
        }
        // These two are checked and ignored: a restored key counts as just written.
        let (most, error) = match word {
            _ if is(word, "IDLETIME") => (i64::MAX, "Invalid IDLETIME value, must be >= 0"),
            _ if is(word, "FREQ") => (255, "Invalid FREQ value, must be >= 0 and <= 255"),
            _ => return syntax(),
        };
        let is_consistent = usage.get_or_insert(word).eq_ignore_ascii_case(word);
        let Some(number) = words.split_off_first().filter(|_| is_consistent) else {
            return syntax();
        };
        if !(0..=most).contains(&integer(number)?) {
            return fail(error);
        }
    }
    if !replaces && db.header(args.at(1))?.is_some() {
        return Err(ErrorReply::new("BUSYKEY", "Target key name already exists.").into());
    }
    let Ok(ttl_ms) = u64::try_from(args.integer(2)?) else {
        return fail("Invalid TTL value, must be >= 0");
    };
    let expire_ms = if is_absolute || ttl_ms == 0 { ttl_ms } else { db.now_ms() + ttl_ms };
    deserialize(db, args.at(1), args.at(3), expire_ms, NotifyEvent::Restore).map(|()| Frame::OK)
}

/// The payload of a key, if it exists.
pub(super) fn serialize(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Option<Bytes>> {
    let Some(header) = db.header(key)? else { return Ok(None) };
    let (kind, elements) = read(db, key, header.value_type)?;
    if elements.is_empty() {
        return Ok(None);
    }
    let payload = metered(db, |progress| encode_value(&kind, &elements, progress))?;
    Ok(Some(payload.ok_or_else(ErrorReply::incomplete)?))
}

/// Replaces a key with a payload. `expire_ms` is a cluster time, or zero for none.
pub(super) fn deserialize(
    db: &mut Db<'_, '_>,
    key: &Bytes,
    payload: &[u8],
    expire_ms: u64,
    event: NotifyEvent,
) -> Result<()> {
    let runtime = &db.evaluation.environment.runtime;
    let limit = runtime.memory.max_value();
    let decoded = metered(db, |progress| decode_value(payload, limit, progress))?;
    let (kind, elements) = decoded.or_else(|error| fail(error.to_string()))?;
    if (1..=db.expiry_ms()).contains(&expire_ms) {
        return store(db, key, Action::Delete);
    }
    db.announce(event);
    match (kind, &*elements) {
        (Kind::String, [Element::Value(value)]) => {
            store(
                db,
                key,
                Action::Put { value: value.clone(), expiry: Some(Expiry::Never), tag: 0 },
            )?;
            db.relabel(event)?;
        }
        (Kind::List, _) => write_list(db, key, &elements)?,
        (Kind::Set, _) => write_set(db, key, &elements)?,
        (Kind::SortedSet, _) => write_sorted_set(db, key, elements)?,
        (Kind::Hash, _) => write_hash(db, key, elements)?,
        (Kind::Stream, _) => {
            stream::import(db, key, elements, payload.first() == Some(&LEGACY_STREAM))?;
        }
        _ => return malformed(),
    }
    // All fields of a hash may have expired.
    if expire_ms != 0 && db.header(key)?.is_some() {
        store(db, key, Action::Expire { expiry: Expiry::At(expire_ms), only: Vec::new() })?;
        db.evaluation.overlay.retract_notification();
    }
    Ok(())
}

/// The error of a payload that no server could have written.
pub(super) fn malformed<T>() -> Result<T> {
    fail(PayloadError::Format.to_string())
}

/// Runs the codec within the time and memory of the request.
fn metered<T>(db: &mut Db<'_, '_>, run: impl FnOnce(Progress<'_>) -> T) -> Result<T> {
    let mut outcome = Ok(());
    let result = run(&mut |bytes| {
        outcome = db.reserve(bytes);
        outcome.is_ok()
    });
    outcome.map(|()| result)
}

fn read(db: &mut Db<'_, '_>, key: &Bytes, value_type: ValueType) -> Result<(Kind, Vec<Element>)> {
    let mut elements = Vec::new();
    let kind = match value_type {
        ValueType::LIST => {
            let mut list = db.open_or_create(key, value_type)?;
            let positions = 0..list.len();
            elements.extend(
                list.tree(db).range(positions)?.into_iter().map(|one| Element::Value(one.value)),
            );
            Kind::List
        }
        ValueType::SET => {
            let members = db.open_or_create(key, value_type)?.map(db).all()?;
            elements.extend(members.into_iter().map(|member| Element::Value(member.key)));
            Kind::Set
        }
        ValueType::ZSET => {
            let mut set = SortedSet::open(db, key)?.ok_or_else(ErrorReply::incomplete)?;
            let members = set.range(db, 0..set.len())?.into_iter();
            elements.extend(
                members.map(|Member { name, score }| Element::Scored { member: name, score }),
            );
            Kind::SortedSet
        }
        ValueType::HASH => {
            let mut hash = Hash::open(db, key)?;
            let fields = hash.all(db)?;
            elements.reserve_exact(fields.len());
            for field in fields {
                db.work(200)?;
                let expires_at_ms = hash.expiry(db, &field.key)?;
                elements.push(Element::Field {
                    name: field.key,
                    value: field.value,
                    expires_at_ms,
                });
            }
            Kind::Hash
        }
        ValueType::STREAM => {
            elements = stream::export(db, key)?;
            Kind::Stream
        }
        _ => {
            elements.extend(db.string(key)?.map(Element::Value));
            Kind::String
        }
    };
    Ok((kind, elements))
}

fn values(elements: &[Element]) -> impl Iterator<Item = &Bytes> {
    elements
        .iter()
        .filter_map(|element| if let Element::Value(value) = element { Some(value) } else { None })
}

fn write_list(db: &mut Db<'_, '_>, key: &Bytes, elements: &[Element]) -> Result<()> {
    let mut list = db.create(key, ValueType::LIST)?;
    for step in elements.chunks(LIST_STEP) {
        let end = list.len();
        list.tree(db).splice(end..end, &values(step).map(list::element).collect::<Vec<_>>())?;
    }
    db.save(list)
}

fn write_set(db: &mut Db<'_, '_>, key: &Bytes, elements: &[Element]) -> Result<()> {
    let mut set = db.create(key, ValueType::SET)?;
    for member in values(elements) {
        if !set.map(db).insert(member, &Bytes::new())? {
            return malformed();
        }
    }
    db.save(set)
}

fn write_sorted_set(db: &mut Db<'_, '_>, key: &Bytes, elements: Vec<Element>) -> Result<()> {
    let mut names = BTreeSet::new();
    let mut members = Vec::new();
    for element in elements {
        db.work(500)?;
        match element {
            Element::Scored { member, score } if names.insert(member.clone()) => {
                members.push(Member { name: member, score });
            }
            _ => return malformed(),
        }
    }
    members.sort_unstable_by(Member::order);
    SortedSet::store(db, key, &members).map(drop)
}

fn write_hash(db: &mut Db<'_, '_>, key: &Bytes, elements: Vec<Element>) -> Result<()> {
    let mut hash = Hash::create(db, key)?;
    for element in elements {
        let Element::Field { name, value, expires_at_ms } = element else { return malformed() };
        if !hash.insert(db, &name, &value)? {
            return malformed();
        }
        if let Some(at_ms) = expires_at_ms {
            hash.expire(db, &name, at_ms)?;
        }
    }
    hash.save(db)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use kvorum_core::Frame;

    use crate::testing::Client;

    thread_local!(static CLOCK_READS: Cell<usize> = const { Cell::new(0) });

    #[test]
    fn dump_can_be_suspended_at_each_field() {
        let mut client = Client::default();
        for field in 0..1000 {
            client.run(&format!("HSET h {field} v"));
        }
        client.runtime.check_interval = 1;
        client.runtime.stopwatch = Some(|| {
            CLOCK_READS.set(CLOCK_READS.get() + 1);
            Duration::ZERO
        });
        assert!(matches!(client.call(["DUMP", "h"]), Frame::Bulk(_)));
        assert!(CLOCK_READS.get() >= 1000, "{}", CLOCK_READS.get());
    }
}
