//! Strings as interpreted commands read and write them.

use bytes::Bytes;
use kvorum_core::{Action, NotifyEvent, Step, Txn};

use super::steps::check;
use crate::db::Db;
use crate::error::{ErrorReply, Result};
use crate::strings::StringWrite;

/// The string of a key, empty if there is none; WRONGTYPE for a collection.
pub(in crate::redis) fn load(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Bytes> {
    Ok(load_range(db, key, 0, -1)?.1)
}

/// The same, but `None` if there is none.
pub(in crate::redis) fn load_existing(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Option<Bytes>> {
    db.header(key)?.map(|_| load(db, key)).transpose()
}

/// Its length, and its bytes between two inclusive indexes.
pub(in crate::redis) fn load_range(
    db: &mut Db<'_, '_>,
    key: &Bytes,
    start: i64,
    end: i64,
) -> Result<(usize, Bytes)> {
    match db.substring(key, start, end)? {
        Some(value) => Ok((value.header.value_len as usize, value.bytes)),
        None if db.header(key)?.is_some() => Err(ErrorReply::wrong_type().into()),
        None => Ok((0, Bytes::new())),
    }
}

/// Writes a key that the command declares, so its permissions have been checked.
pub(in crate::redis) fn store(db: &mut Db<'_, '_>, key: &Bytes, action: Action) -> Result<()> {
    store_as(db, key, action, StringWrite::Ordinary)
}

/// Overwrites the bytes at several offsets, as one change with one notification.
pub(in crate::redis) fn store_ranges(
    db: &mut Db<'_, '_>,
    key: &Bytes,
    ranges: Vec<(usize, Vec<u8>)>,
    event: NotifyEvent,
) -> Result<()> {
    let count = ranges.len();
    for (number, (offset, bytes)) in (1..).zip(ranges) {
        let write = if number < count { StringWrite::Intermediate } else { StringWrite::Ordinary };
        store_as(db, key, Action::SetRange { offset: offset as u64, bytes: bytes.into() }, write)?;
        match number {
            1 => db.evaluation.overlay.relabel_notification(event),
            _ => db.evaluation.overlay.retract_notification(),
        }
    }
    Ok(())
}

/// As [`store`], in a given way.
pub(in crate::redis) fn store_as(
    db: &mut Db<'_, '_>,
    key: &Bytes,
    action: Action,
    write: StringWrite,
) -> Result<()> {
    db.locate(key)?;
    let mut txn = Txn::always(Step::new(key.clone(), action));
    db.evaluation.environment.offset.translate_txn(&mut txn);
    db.budget.string_write = write;
    let answer = db.evaluation.within(db.keyspace, &txn, db.budget);
    db.budget.string_write = StringWrite::Ordinary;
    Ok(answer?.steps.iter().try_for_each(check)?)
}
