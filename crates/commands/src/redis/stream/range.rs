//! Commands that inspect entries: XLEN, XRANGE and XREVRANGE.

use kvorum_core::{Frame, ValueType};

use super::id::Id;
use super::reply::array;
use super::store::Stream;
use crate::args::{Args, integer, is};
use crate::db::Db;
use crate::error::{Result, syntax};

pub(super) fn xlen(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(Frame::count(db.open(args.at(1), ValueType::STREAM)?.map_or(0, |stream| stream.len())))
}

pub(super) fn xrange(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    range(db, args, false)
}

pub(super) fn xrevrange(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    range(db, args, true)
}

fn range(db: &mut Db<'_, '_>, args: Args<'_>, reverse: bool) -> Result<Frame> {
    let (start, end) = if reverse { (3, 2) } else { (2, 3) };
    let ids = Id::parse_interval(args.at(start), args.at(end))?;
    let mut count = u64::MAX;
    for option in args.rest(4).chunks(2) {
        match option {
            [word, value] if is(word, "COUNT") => count = integer(value)?.try_into().unwrap_or(0),
            _ => return syntax(),
        }
    }
    Ok(match Stream::open(db, args.at(1))? {
        None => Frame::Array(Vec::new()),
        Some(_) if count == 0 => Frame::NullArray,
        Some(mut stream) if reverse => array(stream.newest(ids, count)?),
        Some(mut stream) => array(stream.oldest(ids, count)?),
    })
}
