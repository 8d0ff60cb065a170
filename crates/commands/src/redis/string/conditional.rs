//! Compare-and-set and compare-and-delete: SET with IFEQ and its kin, DELEX, DELIFEQ and DIGEST.

use bytes::Bytes;
use kvorum_core::{Action, Frame};
use xxhash_rust::xxh3::Xxh3;

use super::parse::SetOptions;
use super::stored::{load_existing, store};
use crate::args::{Args, is};
use crate::db::Db;
use crate::error::{ErrorReply, Result, fail};

/// IFEQ, IFNE, IFDEQ or IFDNE.
#[derive(Clone, Copy)]
pub(super) struct Comparison {
    by_digest: bool,
    wants_equal: bool,
}

impl Comparison {
    pub(super) fn named(word: &[u8]) -> Option<Comparison> {
        let by_digest = is(word, "IFDEQ") || is(word, "IFDNE");
        let wants_equal = is(word, "IFEQ") || is(word, "IFDEQ");
        (by_digest || wants_equal || is(word, "IFNE"))
            .then_some(Comparison { by_digest, wants_equal })
    }

    fn holds(self, db: &mut Db<'_, '_>, value: Option<&Bytes>, operand: &Bytes) -> Result<bool> {
        let is_equal = match value {
            None => false,
            Some(value) if !self.by_digest => value == operand,
            Some(_) if operand.len() != 16 => {
                return fail("must be exactly 16 hexadecimal characters");
            }
            Some(value) => is(operand, &digest_of(db, value)?),
        };
        Ok(is_equal == self.wants_equal)
    }
}

pub(super) fn set_if(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let options = SetOptions::parse(args.rest(3), db.now_ms())?;
    let at = 3 + options.comparison.ok_or_else(ErrorReply::syntax)?;
    let comparison = Comparison::named(args.at(at)).ok_or_else(ErrorReply::syntax)?;
    let old = load_existing(db, args.at(1))?;
    let holds = comparison.holds(db, old.as_ref(), args.at(at + 1))?;
    if holds {
        store(
            db,
            args.at(1),
            Action::Put { value: args.at(2).clone(), expiry: options.expiry, tag: 0 },
        )?;
    }
    Ok(match (options.get, holds) {
        (true, _) => Frame::optional(old),
        (false, true) => Frame::OK,
        (false, false) => Frame::Null,
    })
}

/// `DELIFEQ key value`
pub(super) fn delifeq(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let holds = load_existing(db, args.at(1))?.as_ref() == Some(args.at(2));
    delete_if(db, args.at(1), holds)
}

/// `DELEX key [IFEQ | IFNE | IFDEQ | IFDNE operand]`
pub(super) fn delex(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let key = args.at(1);
    let exists = db.header(key)?.is_some();
    let holds = match args.rest(2) {
        [word, operand] if exists => {
            let Some(value) = db.string(key)? else {
                return fail("Key should be of string type if conditions are specified");
            };
            let Some(comparison) = Comparison::named(word) else {
                return fail("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
            };
            comparison.holds(db, Some(&value), operand)?
        }
        [] | [_, _] => exists,
        _ => return Err(ErrorReply::arity("delex").into()),
    };
    delete_if(db, key, holds)
}

/// `DIGEST key`
pub(super) fn digest(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(value) = load_existing(db, args.at(1))? else { return Ok(Frame::Null) };
    Ok(Frame::Bulk(digest_of(db, &value)?.into()))
}

fn delete_if(db: &mut Db<'_, '_>, key: &Bytes, holds: bool) -> Result<Frame> {
    if holds {
        store(db, key, Action::Delete)?;
    }
    Ok(Frame::count(holds))
}

fn digest_of(db: &mut Db<'_, '_>, value: &[u8]) -> Result<String> {
    let mut hasher = Xxh3::new();
    for chunk in value.chunks(1 << 20) {
        db.work(chunk.len())?;
        hasher.update(chunk);
    }
    Ok(format!("{:016x}", hasher.digest()))
}
