//! BITOP: bitwise operations between strings.

use kvorum_core::{Action, Expiry, Frame};

use super::steps::put;
use super::stored::{load, store};
use crate::args::{Args, is};
use crate::db::Db;
use crate::error::{Result, fail, syntax};

/// `BITOP AND|OR|XOR|NOT destination key [key …]`: shorter strings are padded with zeros.
pub(super) fn bitop(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut result = match args.at(1) {
        name if is(name, "AND") => combine(db, args, |a, b| a & b)?,
        name if is(name, "OR") => combine(db, args, |a, b| a | b)?,
        name if is(name, "XOR") => combine(db, args, |a, b| a ^ b)?,
        name if !is(name, "NOT") => return syntax(),
        _ if args.len() > 4 => return fail("BITOP NOT must be called with a single source key."),
        _ => load(db, args.at(3))?.iter().map(|byte| !byte).collect(),
    };
    result.shrink_to_fit();
    let len = result.len();
    let action = if len == 0 { Action::Delete } else { put(result.into(), Expiry::Never) };
    store(db, args.at(2), action)?;
    Ok(Frame::count(len))
}

fn combine(db: &mut Db<'_, '_>, args: Args<'_>, op: impl Fn(u8, u8) -> u8) -> Result<Vec<u8>> {
    let mut result = load(db, args.at(3))?.to_vec();
    for key in args.rest(4) {
        let source = load(db, key)?;
        result.resize(result.len().max(source.len()), 0);
        db.work(result.len())?;
        let (both, rest) = result.split_at_mut(source.len());
        both.iter_mut().zip(&source).for_each(|(byte, other)| *byte = op(*byte, *other));
        rest.iter_mut().for_each(|byte| *byte = op(*byte, 0));
    }
    Ok(result)
}
