//! Strings as interpreted commands read and write them.

use bytes::Bytes;
use kvorum_core::{Action, Step, Txn};

use super::steps::check;
use crate::db::Db;
use crate::error::{ErrorReply, Result};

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
    db.locate(key)?;
    let mut txn = Txn::always(Step::new(key.clone(), action));
    db.evaluation.environment.offset.translate_txn(&mut txn);
    let answer = db.evaluation.within(db.keyspace, &txn, db.budget)?;
    Ok(answer.steps.iter().try_for_each(check)?)
}
