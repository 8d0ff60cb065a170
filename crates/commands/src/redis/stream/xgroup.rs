//! The subcommands of XGROUP.

use kvorum_core::{Frame, ValueType};

use super::groups::Group;
use super::id::Id;
use super::reply::{no_group, subcommand_syntax};
use super::store::Stream;
use crate::args::{Args, integer, is};
use crate::db::Db;
use crate::error::{ErrorReply, Result, fail};

pub(super) fn create(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let (creates_stream, entries_read) = options(args, true)?;
    let mut stream = if creates_stream {
        let collection = db.open_or_create(args.at(2), ValueType::STREAM)?;
        Stream::new(db, collection)?
    } else {
        open(db, args)?
    };
    if args.len() > 8 {
        return Err(subcommand_syntax(args));
    }
    let id = if args.at(4) == "$" { stream.summary.last_id } else { Id::parse(args.at(4))? };
    if stream.groups().group(args.at(3))?.is_some() {
        return Err(ErrorReply::new("BUSYGROUP", "Consumer Group name already exists").into());
    }
    stream.groups().create(args.at(3).clone(), id, entries_read)?;
    stream.save()?;
    Ok(Frame::OK)
}

pub(super) fn set_id(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let (_, entries_read) = options(args, false)?;
    let (mut stream, mut group) = open_group(db, args)?;
    if args.len() > 7 {
        return Err(subcommand_syntax(args));
    }
    let word = args.at(4);
    group.last_delivered =
        if word == "$" { stream.summary.last_id } else { Id::parse_bound(word, 0)? };
    group.entries_read = entries_read;
    stream.groups().update(&group)?;
    stream.wake();
    stream.save()?;
    Ok(Frame::OK)
}

pub(super) fn destroy(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut stream = open(db, args)?;
    let Some(group) = stream.groups().group(args.at(3))? else { return Ok(Frame::Integer(0)) };
    stream.groups().destroy(&group)?;
    stream.wake();
    stream.save()?;
    Ok(Frame::Integer(1))
}

pub(super) fn create_consumer(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let now_ms = db.now_ms();
    let (mut stream, group) = open_group(db, args)?;
    if stream.groups().consumer(&group, args.at(4))?.is_some() {
        return Ok(Frame::Integer(0));
    }
    stream.create_consumer(&group, args.at(4), now_ms, None)?;
    stream.save()?;
    Ok(Frame::Integer(1))
}

pub(super) fn delete_consumer(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let (mut stream, group) = open_group(db, args)?;
    let Some(consumer) = stream.groups().consumer(&group, args.at(4))? else {
        return Ok(Frame::Integer(0));
    };
    let pending = stream.groups().delete_consumer(&group, &consumer)?;
    stream.save()?;
    Ok(Frame::count(pending))
}

/// Parses MKSTREAM, if it is allowed, and ENTRIESREAD.
fn options(args: Args<'_>, may_create: bool) -> Result<(bool, Option<u64>)> {
    let mut words = args.rest(5);
    let mut creates_stream = false;
    let mut entries_read = None;
    loop {
        match words {
            [] => return Ok((creates_stream, entries_read)),
            [word, rest @ ..] if may_create && is(word, "MKSTREAM") => {
                (creates_stream, words) = (true, rest);
            }
            [word, count, rest @ ..] if is(word, "ENTRIESREAD") => {
                let count = integer(count)?;
                if count < -1 {
                    return fail("value for ENTRIESREAD must be positive or -1");
                }
                (entries_read, words) = (count.try_into().ok(), rest);
            }
            _ => return Err(subcommand_syntax(args)),
        }
    }
}

fn open<'d, 'e, 'a>(db: &'d mut Db<'e, 'a>, args: Args<'_>) -> Result<Stream<'d, 'e, 'a>> {
    let text = "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want \
                to use the MKSTREAM option to create an empty stream automatically.";
    Stream::open(db, args.at(2))?.map_or_else(|| fail(text), Ok)
}

fn open_group<'d, 'e, 'a>(
    db: &'d mut Db<'e, 'a>,
    args: Args<'_>,
) -> Result<(Stream<'d, 'e, 'a>, Group)> {
    let mut stream = open(db, args)?;
    let group = stream.groups().group(args.at(3))?;
    Ok((stream, group.ok_or_else(|| no_group(args.at(2), args.at(3)))?))
}
