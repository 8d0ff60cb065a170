//! Commands without keys, as scripts and MULTI run them.

use kvorum_core::{Frame, Publication};

use crate::args::Args;
use crate::db::Db;
use crate::error::{ErrorReply, Result};
use crate::runtime::Inquiry;
use crate::spec::{Kind, Spec, row};

const CONNECTION: Kind = ("connection", &["loading", "stale", "fast"]);
const PUBLISH: Kind = ("pubsub", &["pubsub", "loading", "stale", "fast", "may_replicate"]);

pub(super) const SPECS: &[Spec] = &[
    row(("ping", -1), CONNECTION, &[], ping, "Answers PONG."),
    row(("echo", 2), CONNECTION, &[], echo, "Answers with its argument."),
    row(("time", 1), ("server", &["loading", "stale", "fast"]), &[], time, "Returns the time."),
    row(("publish", 3), PUBLISH, &[], publish::<false>, "Sends a message to a channel."),
    row(("spublish", 3), PUBLISH, &[], publish::<true>, "Sends a message to a shard channel."),
];

fn ping(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    match args.len() {
        1 => Ok(Frame::simple("PONG")),
        2 => echo(db, args),
        _ => Err(ErrorReply::arity("ping").into()),
    }
}

fn echo(_: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    Ok(Frame::Bulk(args.at(1).clone()))
}

fn time(db: &mut Db<'_, '_>, _: Args<'_>) -> Result<Frame> {
    let now_ms = db.now_ms();
    Ok(Frame::bulks([now_ms / 1000, now_ms % 1000 * 1000].map(|part| part.to_string().into())))
}

/// The message leaves with the reply, so only once the writes beside it are committed.
fn publish<const SHARDED: bool>(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let channel = args.at(1).clone();
    let message = args.at(2).clone();
    let limit = db.evaluation.environment.runtime.max_value;
    kvorum_core::limits::check_value(message.len().max(channel.len()), limit)
        .map_err(|error| crate::ErrorReply::invalid(&error))?;
    db.authorize(|permissions, _| Publication::check_channel(permissions, &channel))?;
    // The count matches every pattern in the cluster, so the time is checked each time.
    db.work(usize::MAX)?;
    let receivers =
        (db.evaluation.environment.inquire)(Inquiry::Receivers(channel.clone(), SHARDED));
    let publication = Publication { channel, message, sharded: SHARDED };
    db.meter().reply(publication.weight())?;
    db.published.push(publication);
    Ok(receivers.unwrap_or(Frame::Integer(0)))
}
