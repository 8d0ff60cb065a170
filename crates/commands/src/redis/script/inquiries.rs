//! INFO, PUBSUB and WAIT in scripts, which the node that runs the script answers.

use bytes::Bytes;
use kvorum_core::{CHANNELS, Denial, Frame, Permissions, Verbs, glob};

use crate::args::{Args, is};
use crate::db::Db;
use crate::error::{Result, fail};
use crate::runtime::Inquiry;

/// Their names, as ACL rules know them.
pub const INQUIRIES: [&str; 8] = [
    "info",
    "wait",
    "waitaof",
    "pubsub|channels",
    "pubsub|shardchannels",
    "pubsub|numsub",
    "pubsub|shardnumsub",
    "pubsub|numpat",
];

/// The name of the inquiry that these words are.
pub(super) fn find(args: Args<'_>) -> Option<&'static str> {
    if !is(args.at(0), "pubsub") {
        return ["info", "wait", "waitaof"].into_iter().find(|name| is(args.at(0), name));
    }
    let is_named =
        |name: &&str| name.strip_prefix("pubsub|").is_some_and(|own| is(args.at(1), own));
    INQUIRIES.into_iter().find(is_named)
}

pub(super) fn answer(db: &mut Db<'_, '_>, name: &str, args: Args<'_>) -> Result<Frame> {
    db.meter().next_command()?;
    // Its cost follows the number of clients, so the time is checked each time.
    db.work(usize::MAX)?;
    let sharded = name.contains("shard");
    let frame = match (name, args.rest(2)) {
        ("info", _) => {
            authorize(db, |permissions| permissions.check_prefix("*", b"", Verbs::METRICS))?;
            ask(db, Inquiry::Info(db.keyspace, args.rest(1).to_vec()))?
        }
        // A script cannot wait, and nothing has synced its writes before it ends.
        ("wait", [_]) => args.integer(1).and(args.integer(2)).map(|_| Frame::Integer(0))?,
        ("waitaof", [_, _]) => {
            (1..=3).try_for_each(|at| args.integer(at).map(drop))?;
            Frame::Array(vec![Frame::Integer(0); 2])
        }
        ("pubsub|numsub" | "pubsub|shardnumsub", channels) => {
            let mut counts = Vec::new();
            for channel in channels {
                authorize(db, |permissions| permissions.check_key(CHANNELS, channel, Verbs::READ))?;
                counts.push(Frame::Bulk(channel.clone()));
                counts.push(ask(db, Inquiry::Subscribers(channel.clone(), sharded))?);
            }
            Frame::Array(counts)
        }
        ("pubsub|numpat", []) => Frame::count(readable(db, Inquiry::Patterns)?.len() as u64),
        ("pubsub|channels" | "pubsub|shardchannels", [] | [_]) => {
            let mut names = readable(db, Inquiry::Channels(sharded))?;
            if let [pattern] = args.rest(2) {
                if glob::cost(pattern, names.iter().map(Bytes::len).sum()) > glob::MAX_COST {
                    return fail("the pattern is too costly for so many channels");
                }
                names.retain(|name| glob::matches(pattern, name));
            }
            Frame::bulks(names)
        }
        _ => return fail("Wrong number of args calling Redis command from script"),
    };
    db.reserve(frame.weight())?;
    Ok(frame)
}

fn authorize(
    db: &mut Db<'_, '_>,
    check: impl FnOnce(&Permissions) -> Result<(), Denial>,
) -> Result<()> {
    let Some(access) = db.command.access.as_deref() else { return Ok(()) };
    check(&access.permissions).map_err(|denial| db.deny(&denial, true).into())
}

fn ask(db: &Db<'_, '_>, inquiry: Inquiry) -> Result<Frame> {
    (db.evaluation.environment.inquire)(inquiry)
        .map_or_else(|| fail("This Redis command is not allowed from script"), Ok)
}

/// The names in the answer that the user may subscribe to.
fn readable(db: &Db<'_, '_>, inquiry: Inquiry) -> Result<Vec<Bytes>> {
    let are_patterns = inquiry == Inquiry::Patterns;
    let Frame::Array(names) = ask(db, inquiry)? else { return Ok(Vec::new()) };
    let may_read = |name: &Bytes| {
        let name: &[u8] = if are_patterns { glob::literal_prefix(name) } else { name };
        let access = db.command.access.as_deref();
        access.is_none_or(|access| access.permissions.allow(CHANNELS, name, Verbs::READ))
    };
    let names = names.into_iter().filter_map(|name| match name {
        Frame::Bulk(name) => Some(name),
        _ => None,
    });
    Ok(names.filter(may_read).collect())
}
