//! The subcommands of XINFO.

use kvorum_core::Frame;

use super::groups::{Group, Groups, Pending};
use super::id::Id;
use super::producers;
use super::reply::{array, no_group, subcommand_syntax};
use super::store::Stream;
use super::summary::Summary;
use crate::args::{Args, integer, is};
use crate::db::Db;
use crate::error::{Result, fail};

/// The entries and pending entries that FULL lists, unless COUNT is given.
const DEFAULT_COUNT: u64 = 10;
const NEVER: Frame = Frame::Integer(-1);

type Field = (&'static str, Frame);

pub(super) fn stream(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut stream = open(db, args)?;
    let full = match args.rest(3) {
        [] => None,
        [full] if is(full, "FULL") => Some(DEFAULT_COUNT),
        [full, word, count] if is(full, "FULL") && is(word, "COUNT") => match integer(count)? {
            0 => Some(u64::MAX),
            count => Some(count.try_into().unwrap_or(DEFAULT_COUNT)),
        },
        _ => return Err(subcommand_syntax(args)),
    };
    let summary = stream.summary;
    // There is no radix tree; its keys would be the blocks that `~` trims.
    let blocks = summary.len.div_ceil(summary.block_len.max(1));
    let mut fields = vec![
        ("length", Frame::count(summary.len)),
        ("radix-tree-keys", Frame::count(blocks)),
        ("radix-tree-nodes", Frame::count(blocks + 1)),
        ("last-generated-id", summary.last_id.into()),
        ("max-deleted-entry-id", summary.max_deleted_id.into()),
        ("entries-added", Frame::count(summary.entries_added)),
        ("recorded-first-entry-id", summary.first_id.into()),
    ];
    fields.extend(producers::info(&mut stream)?);
    if let Some(count) = full {
        fields.push(("entries", array(stream.oldest(Id::ALL, count)?)));
        let mut groups = stream.groups();
        let all =
            groups.all()?.into_iter().map(|group| details(&mut groups, &group, &summary, count));
        fields.push(("groups", Frame::Array(all.collect::<Result<_>>()?)));
    } else {
        let groups = Frame::count(stream.groups().count()?);
        let [first, last] = [stream.oldest(Id::ALL, 1)?, stream.newest(Id::ALL, 1)?]
            .map(|mut entries| entries.pop().map_or(Frame::Null, Frame::from));
        fields.extend([("groups", groups), ("first-entry", first), ("last-entry", last)]);
    }
    Ok(map(fields))
}

pub(super) fn groups(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut stream = open(db, args)?;
    let summary = stream.summary;
    let mut groups = stream.groups();
    let mut rows = Vec::new();
    for group in groups.all()? {
        let counts = [
            ("name", Frame::Bulk(group.name.clone())),
            ("consumers", Frame::count(groups.consumer_count(&group)?)),
            ("pending", Frame::count(groups.pending_count(&group.pel())?)),
        ];
        rows.push(map(counts.into_iter().chain(progress(&group, &summary))));
    }
    Ok(Frame::Array(rows))
}

pub(super) fn consumers(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut stream = open(db, args)?;
    let now_ms = stream.now_ms();
    let mut groups = stream.groups();
    let mut rows = Vec::new();
    let group = groups.group(args.at(3))?.ok_or_else(|| no_group(args.at(2), args.at(3)))?;
    for consumer in groups.consumers(&group)? {
        rows.push(map([
            ("name", Frame::Bulk(consumer.name)),
            ("pending", Frame::count(groups.pending_count(&group.pel_of(consumer.number))?)),
            ("idle", Frame::count(now_ms.saturating_sub(consumer.seen_ms))),
            (
                "inactive",
                consumer.active_ms.map_or(NEVER, |ms| Frame::count(now_ms.saturating_sub(ms))),
            ),
        ]));
    }
    Ok(Frame::Array(rows))
}

/// A group as FULL describes it, with the first `count` entries of each PEL.
fn details(
    groups: &mut Groups<'_, '_, '_>,
    group: &Group,
    summary: &Summary,
    count: u64,
) -> Result<Frame> {
    let row = |pending: &Pending, owner: Option<Frame>| {
        let delivery = [pending.delivered_ms, pending.deliveries].map(Frame::count);
        array([Frame::from(pending.id)].into_iter().chain(owner).chain(delivery))
    };
    let mut consumers = Vec::new();
    for consumer in groups.consumers(group)? {
        let pel = group.pel_of(consumer.number);
        let pending = groups.select(&pel, Id::ALL, count, |_| true)?;
        consumers.push(map([
            ("name", Frame::Bulk(consumer.name)),
            ("seen-time", Frame::count(consumer.seen_ms)),
            ("active-time", consumer.active_ms.map_or(NEVER, Frame::count)),
            ("pel-count", Frame::count(groups.pending_count(&pel)?)),
            ("pending", array(pending.iter().map(|pending| row(pending, None)))),
        ]));
    }
    let pending = groups.select(&group.pel(), Id::ALL, count, |_| true)?;
    let rows = pending.iter().zip(groups.owner_names(group, &pending)?);
    let mut fields = vec![("name", Frame::Bulk(group.name.clone()))];
    fields.extend(progress(group, summary));
    fields.extend([
        ("pel-count", Frame::count(groups.pending_count(&group.pel())?)),
        ("pending", array(rows.map(|(pending, name)| row(pending, Some(Frame::Bulk(name)))))),
        ("consumers", Frame::Array(consumers)),
    ]);
    Ok(map(fields))
}

fn progress(group: &Group, summary: &Summary) -> [Field; 3] {
    let lag = summary.lag(group.entries_read, group.last_delivered);
    [
        ("last-delivered-id", group.last_delivered.into()),
        ("entries-read", group.entries_read.map_or(Frame::Null, Frame::count)),
        ("lag", lag.map_or(Frame::Null, Frame::Integer)),
    ]
}

fn map(fields: impl IntoIterator<Item = Field>) -> Frame {
    Frame::Map(fields.into_iter().map(|(name, value)| (Frame::text(name), value)).collect())
}

fn open<'d, 'e, 'a>(db: &'d mut Db<'e, 'a>, args: Args<'_>) -> Result<Stream<'d, 'e, 'a>> {
    Stream::open(db, args.at(2))?.map_or_else(|| fail("no such key"), Ok)
}
