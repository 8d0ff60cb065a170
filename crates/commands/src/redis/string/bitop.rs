//! BITOP: bitwise operations between strings.

use kvorum_core::{Action, Expiry, Frame};

use super::steps::put;
use super::stored::{load, store};
use crate::args::{Args, is};
use crate::db::Db;
use crate::error::{Result, fail, syntax};

/// `BITOP operation destination key [key …]`: shorter strings are padded with zeros.
pub(super) fn bitop(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut result = match args.at(1) {
        name if is(name, "AND") => combine(db, args, |a, b| a & b)?,
        name if is(name, "OR") => combine(db, args, |a, b| a | b)?,
        name if is(name, "XOR") => combine(db, args, |a, b| a ^ b)?,
        name if is(name, "DIFF") => against_others(db, args, |others, first| first & !others)?,
        name if is(name, "DIFF1") => against_others(db, args, |others, first| others & !first)?,
        name if is(name, "ANDOR") => against_others(db, args, |others, first| others & first)?,
        name if is(name, "ONE") => exactly_one(db, args)?,
        name if !is(name, "NOT") => return syntax(),
        _ if args.len() > 4 => return fail("BITOP NOT must be called with a single source key."),
        _ => {
            let mut result = Vec::new();
            let source = load(db, args.at(3))?;
            merge(db, &mut result, &source, |_, byte| !byte)?;
            result
        }
    };
    result.shrink_to_fit();
    let len = result.len();
    let action = if len == 0 { Action::Delete } else { put(result.into(), Expiry::Never) };
    store(db, args.at(2), action)?;
    Ok(Frame::count(len))
}

fn combine(db: &mut Db<'_, '_>, args: Args<'_>, op: impl Fn(u8, u8) -> u8) -> Result<Vec<u8>> {
    let mut result = Vec::new();
    let first = load(db, args.at(3))?;
    merge(db, &mut result, &first, |_, byte| byte)?;
    for key in args.rest(4) {
        let source = load(db, key)?;
        merge(db, &mut result, &source, &op)?;
    }
    Ok(result)
}

/// Combines the union of all sources but the first with the first.
fn against_others(
    db: &mut Db<'_, '_>,
    args: Args<'_>,
    op: impl Fn(u8, u8) -> u8,
) -> Result<Vec<u8>> {
    if args.len() < 5 {
        let name = String::from_utf8_lossy(args.at(1)).to_uppercase();
        return fail(format!("BITOP {name} must be called with at least two source keys."));
    }
    let first = load(db, args.at(3))?;
    let mut result = combine(db, Args(args.rest(1)), |a, b| a | b)?;
    merge(db, &mut result, &first, op)?;
    Ok(result)
}

/// The bits that are set in exactly one source.
fn exactly_one(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Vec<u8>> {
    let mut once = Vec::new();
    let mut seen = Vec::new();
    let mut fresh = Vec::new();
    for key in args.rest(3) {
        let source = load(db, key)?;
        merge(db, &mut fresh, &source, |_, byte| byte)?;
        merge(db, &mut fresh, &seen, |byte, seen| byte & !seen)?;
        merge(db, &mut once, &source, |once, byte| once & !byte)?;
        merge(db, &mut once, &fresh, |once, fresh| once | fresh)?;
        merge(db, &mut seen, &source, |seen, byte| seen | byte)?;
    }
    Ok(once)
}

/// Combines a source into the result, a step at a time so that the command can be suspended.
fn merge(
    db: &mut Db<'_, '_>,
    result: &mut Vec<u8>,
    source: &[u8],
    op: impl Fn(u8, u8) -> u8,
) -> Result<()> {
    const STEP: usize = 64 << 10;
    let len = result.len().max(source.len());
    db.reserve(len - result.len())?;
    result.reserve_exact(len - result.len());
    for start in (0..len).step_by(STEP) {
        let end = len.min(start + STEP);
        result.resize(result.len().max(end), 0);
        let source = source.get(start..end.min(source.len())).unwrap_or_default();
        let (both, rest) =
            result.get_mut(start..end).unwrap_or_default().split_at_mut(source.len());
        both.iter_mut().zip(source).for_each(|(byte, other)| *byte = op(*byte, *other));
        rest.iter_mut().for_each(|byte| *byte = op(*byte, 0));
        db.work(end - start)?;
    }
    Ok(())
}
