//! The steps with which the front end copies or moves a key to another keyspace.

use bytes::Bytes;
use kvorum_core::{
    Action, Answer, Compare, Condition, Done, Frame, NotifyEvent, Output, Step, Txn, Version,
};

use super::dump::{deserialize, serialize};
use super::string::store;
use crate::args::Args;
use crate::db::Db;
use crate::error::{ErrorReply, Result};
use crate::key_spec::KeySpec;
use crate::plan::Plan;
use crate::spec::{Kind, Spec, first, row};

const WRITE: Kind = ("generic", &["write"]);

pub(super) const EXPORT: Spec = row(
    ("kv.export", 2),
    ("generic", &["readonly"]),
    first::READ,
    run_export,
    "Returns a payload and its expiry.",
);
pub(super) const IMPORT: Spec =
    row(("kv.import", 5), WRITE, &[KeySpec::at(1, KeySpec::OVERWRITE)], run_import, "Stores them.");
pub(super) const REMOVE: Spec = row(
    ("kv.move-from", 2),
    WRITE,
    &[KeySpec::at(1, KeySpec::DELETE)],
    run_remove,
    "Deletes a key that has moved.",
);

/// A key as it was read from its source.
#[derive(Debug)]
pub struct Exported {
    /// Its version there.
    pub version: Version,
    payload: Bytes,
    expire_ms: i64,
}

/// The transaction that reads a key.
///
/// # Errors
/// The key is too long.
pub fn export(key: &Bytes) -> Result<Txn, ErrorReply> {
    let mut txn = transaction(&EXPORT, key, &[], None)?;
    txn.then.push(Step::new(key.clone(), Action::Watch));
    Ok(txn)
}

/// The transaction that deletes the source of a move, unless it has changed.
///
/// # Errors
/// The key is too long.
pub fn remove(key: &Bytes, version: Version) -> Result<Txn, ErrorReply> {
    transaction(&REMOVE, key, &[], Some(Condition::Version(version)))
}

impl Exported {
    /// Reads the answer to [`export`]; `None` if the key does not exist.
    #[must_use]
    pub fn of(answer: &Answer) -> Option<Exported> {
        let [Done { output: Output::Command(reply), .. }, watch] = &*answer.steps else {
            return None;
        };
        let Frame::Array(parts) = &reply.frame else { return None };
        let [Frame::Bulk(payload), Frame::Integer(expire_ms)] = &**parts else { return None };
        Some(Exported { version: watch.version?, payload: payload.clone(), expire_ms: *expire_ms })
    }

    /// The transaction that stores it under a key, if a condition on that key holds.
    ///
    /// # Errors
    /// The key is too long.
    pub fn import(
        self,
        key: &Bytes,
        condition: Option<Condition>,
        event: NotifyEvent,
    ) -> Result<Txn, ErrorReply> {
        transaction(
            &IMPORT,
            key,
            &[self.payload, self.expire_ms.to_string().into(), event.name().into()],
            condition,
        )
    }
}

fn transaction(
    spec: &Spec,
    key: &Bytes,
    rest: &[Bytes],
    condition: Option<Condition>,
) -> Result<Txn, ErrorReply> {
    let command = spec.command([&[spec.name.into(), key.clone()], rest].concat(), usize::MAX)?;
    let compare = condition.map(|condition| Compare { key: key.clone(), condition });
    Ok(Txn { compare: compare.into_iter().collect(), ..Plan::command(command).txn })
}

fn run_export(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(export_value(db, args.at(1))?.map_or(Frame::Null, |parts| Frame::Array(parts.into())))
}

fn run_import(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let event =
        NotifyEvent::named(&String::from_utf8_lossy(args.at(4))).ok_or_else(ErrorReply::syntax)?;
    import_value(db, args.at(1), args.at(2), args.integer(3)?, event).map(|()| Frame::OK)
}

fn run_remove(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    delete_moved(db, args.at(1)).map(|()| Frame::OK)
}

/// The payload of a key, and its expiry in cluster time.
pub(crate) fn export_value(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Option<[Frame; 2]>> {
    let Some((header, payload)) = db.header(key)?.zip(serialize(db, key)?) else { return Ok(None) };
    let expire_ms = header.expire_ms.saturating_sub(db.evaluation.environment.offset.0);
    Ok(Some([Frame::Bulk(payload), Frame::count(expire_ms)]))
}

/// Stores what [`export_value`] has returned.
pub(crate) fn import_value(
    db: &mut Db<'_, '_>,
    key: &Bytes,
    payload: &[u8],
    expire_ms: i64,
    event: NotifyEvent,
) -> Result<()> {
    deserialize(db, key, payload, expire_ms.unsigned_abs(), event)
}

pub(crate) fn delete_moved(db: &mut Db<'_, '_>, key: &Bytes) -> Result<()> {
    store(db, key, Action::Delete)?;
    db.relabel(NotifyEvent::MoveFrom)
}
