//! Strings as interpreted commands read and write them.

use bytes::Bytes;
use kvorum_core::{Action, Step, Txn};

use super::steps::check;
use crate::db::Db;
use crate::error::{ErrorReply, Result};

/// The string of a key, empty if there is none; WRONGTYPE for a collection.
pub(super) fn load(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Bytes> {
    match db.string(key)? {
        None if db.header(key)?.is_some() => Err(ErrorReply::wrong_type().into()),
        string => Ok(string.unwrap_or_default()),
    }
}

/// Writes a key that the command declares, so its permissions have been checked.
pub(super) fn store(db: &mut Db<'_, '_>, key: &Bytes, action: Action) -> Result<()> {
    db.locate(key)?;
    let txn = Txn::always(Step::new(key.clone(), action));
    let answer = db.evaluation.within(db.keyspace, &txn, db.budget)?;
    Ok(answer.steps.iter().try_for_each(check)?)
}
