//! Commands on a whole keyspace, as scripts and MULTI run them. They need an unsharded keyspace;
//! on their own, the front end runs them partition by partition.

use bytes::Bytes;
use kvorum_core::{CrossSlotLog, Cursor, Frame, SLOTS, Slot, ValueType, Verbs, glob};

use super::scan::{self, Options};
use crate::args::{Args, is};
use crate::db::Db;
use crate::error::{Result, fail, syntax};
use crate::spec::{Kind, Spec, row};

const WALK: Kind = ("generic", &["readonly"]);
/// The slot is in the high bits of a cursor, as in those of the front end.
const CURSOR_SHIFT: u32 = 39;
/// Applying a flush visits every slot, so an entry has room for few of them.
const FLUSH_WEIGHT: usize = 16 << 10;

pub(super) const SPECS: &[Spec] = &[
    row(("keys", 2), WALK, &[], keys, "Returns all keys that match a pattern."),
    row(("scan", -2), WALK, &[], scan, "Iterates over the keys, with MATCH, COUNT and TYPE."),
    row(("randomkey", 1), WALK, &[], randomkey, "Returns some key of the keyspace."),
    row(
        ("dbsize", 1),
        ("server", &["readonly", "fast"]),
        &[],
        dbsize,
        "Counts the keys; on the cluster port, those of this node's slots.",
    ),
    row(("flushdb", -1), ("server", &["write"]), &[], flushdb, "Deletes all keys of the keyspace."),
];

fn check(db: &mut Db<'_, '_>, verbs: Verbs) -> Result<()> {
    if db.slot.is_some() {
        return fail("in a sharded keyspace this command is not allowed in scripts or MULTI");
    }
    db.note_for_split(CrossSlotLog::ALL_KEYS, [b"*", b"*"]);
    if verbs == Verbs::NONE {
        return Ok(());
    }
    db.authorize(|permissions, keyspace| permissions.check_prefix(keyspace, b"", verbs))
}

/// The matching keys of whole slots from `first` on, until `count` are examined, and the next slot.
fn walk(db: &mut Db<'_, '_>, first: Slot, options: &Options<'_>) -> Result<(Vec<Bytes>, u16)> {
    check(db, Verbs::NONE)?;
    let prefix = glob::literal_prefix(options.pattern.map_or(&[], |pattern| pattern));
    let mut next = Some(Cursor::start_of(first));
    let mut found = Vec::new();
    let mut examined = 0;
    let mut last = first;
    while let Some(from) = next {
        let keys;
        (keys, next) = db.list(&from, prefix)?;
        for ((_, slot, key), header) in keys {
            if examined >= options.count && slot != last {
                return Ok((found, slot.get()));
            }
            (examined, last) = (examined + 1, slot);
            let has_type = options
                .type_name
                .is_none_or(|name| ValueType::named(name) == Some(header.value_type.visible()));
            if has_type && options.matches(db, &key)? {
                found.push(key);
            }
        }
    }
    Ok((found, 0))
}

fn keys(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let options = Options { pattern: Some(args.at(1)), count: u64::MAX, ..Options::default() };
    Ok(Frame::bulks(walk(db, Slot::default(), &options)?.0))
}

fn scan(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let slot = u16::try_from(scan::cursor(args.at(1))? >> CURSOR_SHIFT).ok().and_then(Slot::new);
    let Some(slot) = slot else { return fail("invalid cursor") };
    let (keys, next) = walk(db, slot, &Options::parse(args.rest(2), None)?)?;
    Ok(scan::reply(u64::from(next) << CURSOR_SHIFT, keys.into_iter().map(Frame::Bulk).collect()))
}

fn randomkey(db: &mut Db<'_, '_>, _: Args<'_>) -> Result<Frame> {
    let options = Options { count: 10, ..Options::default() };
    for first in [Slot::new(db.random(SLOTS.into()) as u16).unwrap_or_default(), Slot::default()] {
        let (keys, _) = walk(db, first, &options)?;
        if let Some(key) = keys.get(db.random(keys.len() as u64) as usize) {
            return Ok(Frame::Bulk(key.clone()));
        }
    }
    Ok(Frame::Null)
}

fn dbsize(db: &mut Db<'_, '_>, _: Args<'_>) -> Result<Frame> {
    check(db, Verbs::SCAN)?;
    db.work(usize::MAX)?;
    let evaluation = &*db.evaluation;
    Ok(Frame::count(evaluation.overlay.count(evaluation.store, db.keyspace, evaluation.slots)))
}

fn flushdb(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    check(db, Verbs::ADMIN | Verbs::DELETE | Verbs::SCAN)?;
    match args.rest(1) {
        [] => {}
        [word] if is(word, "ASYNC") || is(word, "SYNC") => {}
        _ => return syntax(),
    }
    db.work(usize::MAX)?;
    db.evaluation.flush(db.keyspace)?;
    db.evaluation.overlay.add_weight(FLUSH_WEIGHT);
    Ok(Frame::OK)
}

#[cfg(test)]
mod tests {
    use crate::testing::Client;

    #[test]
    fn listings_see_unapplied_writes_and_flushes() {
        let mut client = Client::default();
        client.check(&[("SADD {a}1 x", "1"), ("HSET {a}2 f v", "1")]);
        client.gathers = true;
        client.check(&[
            ("SREM {a}1 x", "1"),
            ("RPUSH {a}3 x", "1"),
            ("KEYS *", "[{a}2 {a}3]"),
            ("SCAN 0 TYPE list", "[0 [{a}3]]"),
            ("DBSIZE", "2"),
            ("FLUSHDB", "OK"),
            ("RPUSH b x", "1"),
            ("DBSIZE", "1"),
        ]);
        client.apply();
        client.check(&[("KEYS *", "[b]"), ("RANDOMKEY", "b")]);
    }
}
