//! The steps of a move, as commands that the leaders of its two keyspaces interpret.
//!
//! Each has the key as its first argument. All but the first have the move's intent as their second, and as
//! their third the cluster time of the step before. Each replies with its own time and its results.

use kvorum_core::moves::{INTENT_PREFIX, MoveId, MoveIntent, MoveRecord, RECEIPT_PREFIX, Verdict};
use kvorum_core::{Frame, Intent, KeyspaceId, MAX_TIME_MS, NotifyEvent, Slot, ValueType};

use super::locks::{LOCKED, intent_key};
use crate::action::Value;
use crate::args::Args;
use crate::db::Db;
use crate::error::{CommandError, ErrorReply, Result, fail};
use crate::key_spec::KeySpec;
use crate::overlay::FullKey;
use crate::redis::transfer::{delete_moved, export_value, import_value};
use crate::spec::{Kind, Spec, first, row};

const WRITES: Kind = ("generic", &["write"]);
const SOURCE: &[KeySpec] = &[KeySpec::at(1, KeySpec::DELETE)];
const DESTINATION: &[KeySpec] = &[KeySpec::at(1, KeySpec::OVERWRITE)];

/// `key destination layout-version`; replies with the intent, unless the key does not exist.
pub(crate) const LOCK: Spec = row(("kv.move-lock", 4), WRITES, SOURCE, lock, "Logs an intent.");
/// Replies with the payload and its expiry, unless the intent or the key is gone.
pub(crate) const READ: Spec =
    row(("kv.move-read", 4), ("generic", &["readonly"]), first::READ, read, "Reads a locked key.");
/// `… [payload expiry flush]`; without those it aborts the move. Replies with the verdict, or with nil and
/// a flush after which the key must be read again.
pub(crate) const DECIDE: Spec =
    row(("kv.move-decide", -4), WRITES, DESTINATION, decide, "Logs a receipt.");
/// `… verdict`; replies with whether the intent was still there.
pub(crate) const UNLOCK: Spec =
    row(("kv.move-unlock", 5), WRITES, SOURCE, unlock, "Drops an intent.");
/// `… verdict`
pub(crate) const CLOSE: Spec =
    row(("kv.move-close", 5), WRITES, DESTINATION, close, "Lets a receipt expire.");

/// How long after it was read a payload may arrive. A closed receipt outlasts that, so that no delayed
/// attempt stores the key again.
const PAYLOAD_VALID_MS: u64 = 60_000;
const CLOSED_RECEIPT_MS: u64 = 3 * PAYLOAD_VALID_MS;

fn lock(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    if db.header(args.at(1))?.is_none() {
        return Ok(reply(db, []));
    }
    admit(db, INTENT_PREFIX)?;
    let destination = u32::try_from(args.integer(2)?).map_err(|_| ErrorReply::syntax())?;
    let intent = MoveIntent {
        id: MoveId { source: db.keyspace, version: db.evaluation.version },
        destination: KeyspaceId(destination),
        layout_version: args.integer(3)?.unsigned_abs(),
    };
    let key = intent_key(db.keyspace, db.evaluation.slots, args.at(1));
    let record = MoveRecord { intent, verdict: None };
    put_open(db, key, record);
    Ok(reply(db, [Frame::Bulk(record.encode())]))
}

fn read(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    if own_intent(db, args)?.is_none() {
        return Ok(reply(db, []));
    }
    let before =
        std::mem::replace(&mut db.evaluation.environment.runtime.moves.ignores_locks, true);
    let exported = export_value(db, args.at(1));
    db.evaluation.environment.runtime.moves.ignores_locks = before;
    Ok(reply(db, exported?.into_iter().flatten()))
}

fn decide(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let read_ms = await_predecessor(db, args)?;
    let [open, closed] = receipt_keys(db, args)?;
    for key in [&open, &closed] {
        if let Some(receipt) = db.evaluation.stored(key, true)? {
            return Ok(reply(db, MoveRecord::decode(receipt.bytes)?.verdict.map(number)));
        }
    }
    let verdict = if args.rest(4).is_empty() {
        Verdict::Aborted
    } else if db.now_ms() > read_ms.saturating_add(PAYLOAD_VALID_MS) {
        return fail("the key took too long to reach its destination");
    } else if let Some(flush) = unseen_flush(db, read_ms, args.integer(6)?)? {
        return Ok(reply(db, [Frame::Null, Frame::Integer(flush)]));
    } else {
        admit(db, RECEIPT_PREFIX)?;
        store(db, args)?
    };
    put_open(db, open, MoveRecord { intent: intent(args)?, verdict: Some(verdict) });
    Ok(reply(db, [number(verdict)]))
}

/// A flush that may have deleted the closed receipt of this move, unless the driver has read the key after
/// it was told of that flush. The intent was then still there, so no receipt had been closed.
fn unseen_flush(db: &Db<'_, '_>, read_ms: u64, seen: i64) -> Result<Option<i64>> {
    let evaluation = &db.evaluation;
    if evaluation.overlay.has_flush(db.keyspace.pages()) {
        return Err(CommandError::from(LOCKED).into());
    }
    let flushed = evaluation.deletions.flushed_pages();
    let is_recent = flushed.wall_ms().saturating_add(PAYLOAD_VALID_MS)
        >= evaluation.environment.offset.to_log_time(read_ms);
    Ok((is_recent && flushed.0 > seen.cast_unsigned()).then_some(flushed.0.cast_signed()))
}

fn store(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Verdict> {
    if db.header(args.at(1))?.is_some() {
        return Ok(Verdict::Exists);
    }
    import_value(db, args.at(1), args.at(4), args.integer(5)?, NotifyEvent::MoveTo)?;
    Ok(Verdict::Stored)
}

fn unlock(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    await_predecessor(db, args)?;
    let Some((key, intent)) = own_intent(db, args)? else {
        return Ok(reply(db, [Frame::Integer(0)]));
    };
    db.evaluation.overlay.delete(key, &intent.header, db.evaluation.version);
    // It may have expired or been evicted meanwhile.
    if verdict(args)? == Verdict::Stored && db.header(args.at(1))?.is_some() {
        delete_moved(db, args.at(1))?;
    }
    Ok(reply(db, [Frame::Integer(1)]))
}

fn close(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    await_predecessor(db, args)?;
    let [open, closed] = receipt_keys(db, args)?;
    if let Some(receipt) = db.evaluation.stored(&open, false)? {
        db.evaluation.overlay.delete(open, &receipt.header, db.evaluation.version);
    }
    let receipt = MoveRecord { intent: intent(args)?, verdict: Some(verdict(args)?) };
    put(db, closed, receipt, db.evaluation.time_ms() + CLOSED_RECEIPT_MS);
    Ok(reply(db, []))
}

fn admit(db: &mut Db<'_, '_>, prefix: &'static [u8]) -> Result<()> {
    let is_admitted = db.evaluation.admits_move(db.keyspace, prefix);
    if is_admitted { Ok(()) } else { Err(CommandError::from(LOCKED).into()) }
}

/// Returns the time of the step before, once this leader's clock has reached it.
fn await_predecessor(db: &Db<'_, '_>, args: Args<'_>) -> Result<u64> {
    let time_ms = args.integer(3)?.unsigned_abs();
    if db.now_ms() < time_ms && !db.evaluation.environment.runtime.moves.ignores_order {
        return Err(CommandError::from(LOCKED).into());
    }
    Ok(time_ms)
}

/// The record of the key's intent, if it is that of this move.
fn own_intent(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Option<(FullKey, Value)>> {
    let key = intent_key(db.keyspace, db.evaluation.slots, args.at(1));
    let Some(value) = db.evaluation.stored(&key, true)? else { return Ok(None) };
    let is_own = MoveRecord::decode(value.bytes.clone())?.intent == intent(args)?;
    Ok(is_own.then_some((key, value)))
}

/// Where the receipt lies while it is open, and once it is closed.
fn receipt_keys(db: &Db<'_, '_>, args: Args<'_>) -> Result<[FullKey; 2]> {
    let pages = db.keyspace.pages();
    let id = intent(args)?.id;
    Ok([
        (pages, *db.evaluation.slots.start(), id.open_receipt_key(args.at(1))),
        (pages, Slot::of(args.at(1)), id.closed_receipt_key()),
    ])
}

fn put_open(db: &mut Db<'_, '_>, key: FullKey, record: MoveRecord) {
    put(db, key, record, MAX_TIME_MS);
    db.evaluation.overlay.note_intent();
}

/// The records draw on the reserve for deletes, so that a key can leave a full keyspace, and a full disk
/// keeps none locked.
fn put(db: &mut Db<'_, '_>, key: FullKey, record: MoveRecord, expire_ms: u64) {
    let mut value = Value::new(db.evaluation.version, ValueType::STRING, record.encode());
    value.header.expire_ms = expire_ms;
    db.evaluation.overlay.put(key, value, Intent::Delete);
}

fn intent(args: Args<'_>) -> Result<MoveIntent> {
    Ok(MoveRecord::decode(args.at(2).clone())?.intent)
}

fn verdict(args: Args<'_>) -> Result<Verdict> {
    Ok(Verdict::of(args.integer(4)?).ok_or_else(ErrorReply::syntax)?)
}

const fn number(verdict: Verdict) -> Frame {
    Frame::Integer(verdict as i64)
}

fn reply(db: &Db<'_, '_>, results: impl IntoIterator<Item = Frame>) -> Frame {
    Frame::Array(std::iter::once(Frame::count(db.now_ms())).chain(results).collect())
}
