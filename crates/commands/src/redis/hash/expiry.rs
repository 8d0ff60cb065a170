//! Hash field expiry, and the other commands with a FIELDS list. Errors are worded as in Valkey.

use bytes::Bytes;
use kvorum_core::{Frame, NotifyEvent, Op, Slot, Store, ValueType};

use super::{DELETE, Hash, LOOKUP, WRITE};
use crate::args::{Args, integer, is};
use crate::collection::{cancel_timer, timer_owner};
use crate::db::Db;
use crate::error::{Result, fail, syntax};
use crate::overlay::{FullKey, Overlay};
use crate::plan::Plan;
use crate::redis::TimeUnit;
use crate::spec::{Spec, first, row};

/// The replies about one field.
const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const UNCHANGED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

/// The expired fields that the sweep deletes from one hash at a time.
const SWEEP_FIELDS: u64 = 256;
/// A command purges so many for each expiry that it sets, so that no rate of writes outruns the sweep.
const PURGED_PER_EXPIRY: u64 = 2;

const WRONG_COUNT: &str =
    "numfields should be greater than 0 and match the provided number of fields";

pub(in crate::redis) const SPECS: &[Spec] = &[
    row(
        ("hexpire", -6),
        DELETE,
        first::UPDATE,
        |db, args| hexpire(db, args, TimeUnit::Seconds),
        "Sets the time to live of fields in seconds.",
    ),
    row(
        ("httl", -5),
        LOOKUP,
        first::READ,
        |db, args| httl(db, args, TimeUnit::Seconds),
        "Returns the time to live of fields in seconds.",
    ),
    row(
        ("hpexpire", -6),
        DELETE,
        first::UPDATE,
        |db, args| hexpire(db, args, TimeUnit::Milliseconds),
        "Sets the time to live of fields in milliseconds.",
    ),
    row(
        ("hpttl", -5),
        LOOKUP,
        first::READ,
        |db, args| httl(db, args, TimeUnit::Milliseconds),
        "Returns the time to live of fields in milliseconds.",
    ),
    row(
        ("hexpireat", -6),
        DELETE,
        first::UPDATE,
        |db, args| hexpire(db, args, TimeUnit::UnixSeconds),
        "Sets the expiry of fields in Unix seconds.",
    ),
    row(
        ("hexpiretime", -5),
        LOOKUP,
        first::READ,
        |db, args| httl(db, args, TimeUnit::UnixSeconds),
        "Returns the expiry of fields in Unix seconds.",
    ),
    row(
        ("hpexpireat", -6),
        DELETE,
        first::UPDATE,
        |db, args| hexpire(db, args, TimeUnit::UnixMilliseconds),
        "Sets the expiry of fields in Unix milliseconds.",
    ),
    row(
        ("hpexpiretime", -5),
        LOOKUP,
        first::READ,
        |db, args| httl(db, args, TimeUnit::UnixMilliseconds),
        "Returns the expiry of fields in Unix milliseconds.",
    ),
    row(("hpersist", -5), DELETE, first::UPDATE, hpersist, "Removes the expiry of fields."),
    row(("hgetex", -5), DELETE, first::MODIFY, hgetex, "Returns fields and changes their expiry."),
    row(("hsetex", -6), WRITE, first::UPDATE, hsetex, "Sets fields and their expiry."),
    row(("hgetdel", -5), DELETE, first::POP, hgetdel, "Returns fields and deletes them."),
];

pub(in crate::redis) const EXPIRE_FIELDS: Spec =
    row(("kv.expire-fields", 3), DELETE, first::REMOVE, expire_fields, "Handles a timer.");

/// The operation that purges the hash of a [timer](crate::is_timer) that is due.
pub fn field_expiry_op(overlay: &Overlay, store: &mut dyn Store, timer: &FullKey) -> Option<Op> {
    let args =
        vec![EXPIRE_FIELDS.name.into(), timer_owner(overlay, store, timer)?, timer.2.clone()];
    Some(Op::Txn(Plan::command(EXPIRE_FIELDS.command(args, usize::MAX).ok()?).txn))
}

fn expire_fields(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let key = args.at(1);
    let timer = (db.keyspace.pages(), Slot::of(key), args.at(2).clone());
    cancel_timer(db.evaluation.overlay, db.evaluation.store, timer, db.evaluation.version);
    if db.header(key)?.is_some_and(|header| header.value_type == ValueType::HASH) {
        Hash::open(db, key)?.sweep(db, SWEEP_FIELDS)?;
    }
    Ok(Frame::OK)
}

/// `HEXPIRE key time [NX | XX | GT | LT] FIELDS count field…`
fn hexpire(db: &mut Db<'_, '_>, args: Args<'_>, unit: TimeUnit) -> Result<Frame> {
    let (options, list) = split_options(args.rest(3));
    let condition = Condition::parse(options)?;
    let fields = fields(list, 1, WRONG_COUNT)?;
    let at_ms = unit.deadline(args.at(2), args.at(0), db.now_ms())?;
    let done = if at_ms <= db.expiry_ms() { DELETED } else { CHANGED };
    let mut hash = Hash::open(db, args.at(1))?;
    let mut replies = Vec::new();
    for field in fields {
        replies.push(if !hash.contains(db, field)? {
            NO_FIELD
        } else if condition.holds(hash.expiry(db, field)?, at_ms) {
            hash.expire(db, field, at_ms)?;
            done
        } else {
            UNCHANGED
        });
    }
    if replies.contains(&done) {
        hash.purge(db, PURGED_PER_EXPIRY * fields.len() as u64)?;
        db.announce(expiry_event(db, at_ms));
        hash.save(db)?;
    }
    Ok(integers(replies))
}

/// `HTTL key FIELDS count field…`
fn httl(db: &mut Db<'_, '_>, args: Args<'_>, unit: TimeUnit) -> Result<Frame> {
    let fields = fields(args.rest(2), 1, "syntax error")?;
    let mut hash = Hash::open(db, args.at(1))?;
    let mut replies = Vec::new();
    for field in fields {
        replies.push(match hash.contains(db, field)? {
            true => {
                hash.expiry(db, field)?.map_or(NO_EXPIRY, |at_ms| unit.express(at_ms, db.now_ms()))
            }
            false => NO_FIELD,
        });
    }
    Ok(integers(replies))
}

/// `HPERSIST key FIELDS count field…`
fn hpersist(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let fields = fields(args.rest(2), 1, WRONG_COUNT)?;
    let mut hash = Hash::open(db, args.at(1))?;
    let mut replies = Vec::new();
    for field in fields {
        replies.push(match hash.contains(db, field)? {
            true => hash.persist(db, field)?.map_or(NO_EXPIRY, |_| CHANGED),
            false => NO_FIELD,
        });
    }
    if replies.contains(&CHANGED) {
        hash.save(db)?;
    }
    Ok(integers(replies))
}

/// `HGETDEL key FIELDS count field…`
fn hgetdel(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let fields = fields(args.rest(2), 1, WRONG_COUNT)?;
    let mut hash = Hash::open(db, args.at(1))?;
    let mut values = Vec::new();
    let mut is_changed = false;
    for field in fields {
        values.push(Frame::optional(hash.get(db, field)?));
        is_changed |= hash.remove(db, field)?;
    }
    if is_changed {
        hash.save(db)?;
    }
    Ok(Frame::Array(values))
}

/// `HGETEX key [EX | PX | EXAT | PXAT time | PERSIST] FIELDS count field…`
fn hgetex(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let (options, list) = split_options(args.rest(2));
    let options = Options::parse(options, &["PERSIST"])?;
    let fields = fields(list, 1, WRONG_COUNT)?;
    let mut hash = Hash::open(db, args.at(1))?;
    let at_ms = options.deadline(db, args)?;
    let mut values = Vec::new();
    let mut is_changed = false;
    for field in fields {
        let value = hash.get(db, field)?;
        match (&value, at_ms) {
            (Some(_), Some(at_ms)) => {
                hash.expire(db, field, at_ms)?;
                is_changed = true;
            }
            (Some(_), None) if options.has("PERSIST") => {
                is_changed |= hash.persist(db, field)?.is_some();
            }
            _ => {}
        }
        values.push(Frame::optional(value));
    }
    if is_changed {
        hash.purge(db, PURGED_PER_EXPIRY * fields.len() as u64)?;
        db.announce(at_ms.map_or(NotifyEvent::HPersist, |at_ms| expiry_event(db, at_ms)));
        hash.save(db)?;
    }
    Ok(Frame::Array(values))
}

/// `HSETEX key [NX | XX] [FNX | FXX] [EX | PX | EXAT | PXAT time | KEEPTTL] FIELDS count field value…`
fn hsetex(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let key = args.at(1);
    let (options, list) = split_options(args.rest(2));
    let options = Options::parse(options, &["NX", "XX", "FNX", "FXX", "KEEPTTL"])?;
    let (pairs, _) = fields(list, 2, WRONG_COUNT)?.as_chunks();
    let mut hash = Hash::open(db, key)?;
    if options.has(if hash.len() > 0 { "NX" } else { "XX" }) {
        return Ok(Frame::Integer(0));
    }
    let at_ms = options.deadline(db, args)?;
    for [field, _] in pairs.iter().filter(|_| options.has("FNX") || options.has("FXX")) {
        if hash.contains(db, field)? == options.has("FNX") {
            return Ok(Frame::Integer(0));
        }
    }
    hash.purge(db, PURGED_PER_EXPIRY * pairs.len() as u64)?;
    for [field, value] in pairs {
        if options.has("KEEPTTL") {
            hash.update(db, field, value)?;
        } else {
            hash.insert(db, field, value)?;
        }
        if let Some(at_ms) = at_ms {
            hash.expire(db, field, at_ms)?;
        }
    }
    let event = at_ms.map(|at_ms| expiry_event(db, at_ms));
    db.announce(event.filter(|event| *event == NotifyEvent::HExpired).unwrap_or(NotifyEvent::HSet));
    hash.save(db)?;
    if event == Some(NotifyEvent::HExpire) {
        db.notify(key, NotifyEvent::HExpire);
    }
    Ok(Frame::Integer(1))
}

fn expiry_event(db: &Db<'_, '_>, at_ms: u64) -> NotifyEvent {
    if at_ms <= db.expiry_ms() { NotifyEvent::HExpired } else { NotifyEvent::HExpire }
}

fn integers(numbers: Vec<i64>) -> Frame {
    Frame::Array(numbers.into_iter().map(Frame::Integer).collect())
}

/// Splits words before FIELDS. Without that word, both parts are empty.
fn split_options(words: &[Bytes]) -> (&[Bytes], &[Bytes]) {
    words
        .iter()
        .position(|word| is(word, "FIELDS"))
        .map(|at| words.split_at(at))
        .unwrap_or_default()
}

/// Parses `FIELDS count …`, with `width` words for each field.
fn fields<'w>(list: &'w [Bytes], width: i64, wrong_count: &'static str) -> Result<&'w [Bytes]> {
    let [keyword, count, fields @ ..] = list else { return fail(wrong_count) };
    if integer(count)?.checked_mul(width) != i64::try_from(fields.len()).ok() || fields.is_empty() {
        return fail(wrong_count);
    }
    if !is(keyword, "FIELDS") {
        return fail("Mandatory argument FIELDS is missing or not at the right position");
    }
    Ok(fields)
}

/// When HEXPIRE changes a field.
#[derive(Default)]
struct Condition {
    only_persistent: bool,
    only_volatile: bool,
    only_later: bool,
    only_earlier: bool,
}

impl Condition {
    fn parse(words: &[Bytes]) -> Result<Condition> {
        let mut condition = Condition::default();
        for word in words {
            *match word {
                _ if is(word, "NX") => &mut condition.only_persistent,
                _ if is(word, "XX") => &mut condition.only_volatile,
                _ if is(word, "GT") => &mut condition.only_later,
                _ if is(word, "LT") => &mut condition.only_earlier,
                _ => {
                    return fail(format!(
                        "Unsupported option {:.128}",
                        String::from_utf8_lossy(word)
                    ));
                }
            } = true;
        }
        let Condition { only_persistent, only_volatile, only_later, only_earlier } = condition;
        if only_persistent && (only_volatile || only_later || only_earlier) {
            return fail("NX and XX, GT or LT options at the same time are not compatible");
        }
        if only_later && only_earlier {
            return fail("GT and LT options at the same time are not compatible");
        }
        Ok(condition)
    }

    fn holds(&self, old: Option<u64>, new: u64) -> bool {
        match old {
            None => !self.only_volatile && !self.only_later,
            Some(old) => {
                !(self.only_persistent
                    || self.only_later && new <= old
                    || self.only_earlier && new >= old)
            }
        }
    }
}

/// The options of HGETEX and HSETEX.
#[derive(Default)]
struct Options<'w> {
    flags: Vec<&'static str>,
    time: Option<(TimeUnit, &'w Bytes)>,
}

impl<'w> Options<'w> {
    fn parse(mut words: &'w [Bytes], known: &[&'static str]) -> Result<Options<'w>> {
        let mut options = Options::default();
        while let Some(word) = words.split_off_first() {
            if let Some(flag) = known.iter().find(|flag| is(word, flag)) {
                if !options.has(flag) {
                    options.flags.push(flag);
                }
                continue;
            }
            match TimeUnit::named(word).zip(words.split_off_first()) {
                Some(time) if options.time.is_none_or(|(unit, _)| unit == time.0) => {
                    options.time = Some(time);
                }
                _ => return syntax(),
            }
        }
        let has = |flag| options.has(flag);
        if has("NX") && has("XX")
            || has("FNX") && has("FXX")
            || options.time.is_some() && (has("PERSIST") || has("KEEPTTL"))
        {
            return syntax();
        }
        Ok(options)
    }

    fn has(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    fn deadline(&self, db: &Db<'_, '_>, args: Args<'_>) -> Result<Option<u64>> {
        Ok(self
            .time
            .map(|(unit, time)| unit.deadline(time, args.at(0), db.now_ms()))
            .transpose()?)
    }
}
