//! The steps of a move, as commands that the leaders of its two keyspaces interpret.
//!
//! Each has the key as its first argument. All but the first have the move's id as their second, and as
//! their third the cluster time of the step before. Each replies with its own time and its results.

use bytes::Bytes;
use kvorum_core::moves::{MoveId, MoveIntent, Receipt, Verdict};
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

/// `key destination layout-version`; replies with the id, unless the key does not exist.
pub(crate) const LOCK: Spec = row(("kv.move-lock", 4), WRITES, SOURCE, lock, "Logs an intent.");
/// Replies with the payload and its expiry, unless the intent or the key is gone.
pub(crate) const READ: Spec =
    row(("kv.move-read", 4), ("generic", &["readonly"]), first::READ, read, "Reads a locked key.");
/// `… [payload expiry]`; without those it aborts the move. Replies with the verdict.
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
/// An open receipt waits this long for its source. It stays open if the driver dies before the last step.
const OPEN_RECEIPT_MS: u64 = 365 * 24 * 60 * 60 * 1000;

fn lock(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    if db.header(args.at(1))?.is_none() {
        return Ok(reply(db, []));
    }
    if !db.evaluation.admits_move(db.keyspace) {
        return Err(CommandError::from(LOCKED).into());
    }
    let destination = u32::try_from(args.integer(2)?).map_err(|_| ErrorReply::syntax())?;
    let intent = MoveIntent {
        id: MoveId { source: db.keyspace, version: db.evaluation.version },
        destination: KeyspaceId(destination),
        layout_version: args.integer(3)?.unsigned_abs(),
    };
    let key = intent_key(db.keyspace, db.evaluation.slots, args.at(1));
    put(db, key, intent.encode(), MAX_TIME_MS, Intent::Value);
    db.evaluation.overlay.note_intent();
    Ok(reply(db, [Frame::Bulk(intent.id.encode())]))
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
    let key = receipt_key(db, args)?;
    let verdict = match (db.evaluation.stored(&key, true)?, args.rest(4)) {
        (Some(receipt), _) => {
            return Ok(reply(db, [number(Receipt::decode(receipt.bytes)?.verdict)]));
        }
        (None, []) => Verdict::Aborted,
        (None, _) if db.now_ms() > read_ms.saturating_add(PAYLOAD_VALID_MS) => {
            return fail("the key took too long to reach its destination");
        }
        (None, _) if db.header(args.at(1))?.is_some() => Verdict::Exists,
        (None, _) => {
            import_value(db, args.at(1), args.at(4), args.integer(5)?, NotifyEvent::MoveTo)?;
            Verdict::Stored
        }
    };
    put_receipt(db, key, Receipt { verdict, is_closed: false });
    Ok(reply(db, [number(verdict)]))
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
    let key = receipt_key(db, args)?;
    put_receipt(db, key, Receipt { verdict: verdict(args)?, is_closed: true });
    Ok(reply(db, []))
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
    let is_own = MoveIntent::decode(value.bytes.clone())?.id == id(args)?;
    Ok(is_own.then_some((key, value)))
}

fn receipt_key(db: &Db<'_, '_>, args: Args<'_>) -> Result<FullKey> {
    Ok((db.keyspace.pages(), Slot::of(args.at(1)), id(args)?.receipt_key()))
}

/// A receipt draws on the reserve for deletes, so that a full disk cannot keep a key locked.
fn put_receipt(db: &mut Db<'_, '_>, key: FullKey, receipt: Receipt) {
    let lifetime_ms = if receipt.is_closed { CLOSED_RECEIPT_MS } else { OPEN_RECEIPT_MS };
    put(db, key, receipt.encode(), db.evaluation.time_ms() + lifetime_ms, Intent::Delete);
}

fn put(db: &mut Db<'_, '_>, key: FullKey, bytes: Bytes, expire_ms: u64, intent: Intent) {
    let mut value = Value::new(db.evaluation.version, ValueType::STRING, bytes);
    value.header.expire_ms = expire_ms;
    db.evaluation.overlay.put(key, value, intent);
}

fn id(args: Args<'_>) -> Result<MoveId> {
    Ok(MoveId::decode(&mut args.at(2).clone())?)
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
