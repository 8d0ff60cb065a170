//! XNACK, and the CLAIM option of XREADGROUP, which delivers released and idle entries again.

use bytes::Bytes;
use kvorum_core::Frame;

use super::groups::{Group, Pending, UNOWNED};
use super::id::Id;
use super::reply::{no_key_or_group, quoted};
use super::store::{Entry, Stream};
use crate::args::{Args, at_least, integer, is};
use crate::db::Db;
use crate::error::{Result, fail};

/// The delivery count of an entry that must not be processed again.
const FATAL: u64 = i64::MAX.unsigned_abs();

/// `XNACK key group SILENT | FAIL | FATAL IDS count id… [RETRYCOUNT count] [FORCE]`
pub(super) fn xnack(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let (mut stream, group) = Stream::open_group(db, args.at(1), args.at(2))?
        .ok_or_else(|| no_key_or_group(args.at(1), args.at(2), ""))?;
    let adjust: fn(u64) -> u64 = match args.at(3) {
        mode if is(mode, "SILENT") => |deliveries| deliveries.min(FATAL).saturating_sub(1),
        mode if is(mode, "FAIL") => |deliveries| deliveries,
        mode if is(mode, "FATAL") => |_| FATAL,
        _ => return fail("mode must be SILENT, FAIL, or FATAL"),
    };
    let mut ids = None;
    let mut retry_count = None;
    let mut is_forced = false;
    let mut words = args.rest(4);
    while let Some(word) = words.split_off_first() {
        if is(word, "FORCE") {
            is_forced = true;
            continue;
        }
        match words.split_off_first() {
            Some(count) if is(word, "IDS") => {
                ids = words
                    .split_off(..at_least(count, 1, "numids must be a positive integer")? as usize);
                if ids.is_none() {
                    return fail("number of IDs doesn't match numids");
                }
            }
            Some(count) if is(word, "RETRYCOUNT") => {
                let Ok(count) = u64::try_from(integer(count)?) else {
                    return fail("Invalid RETRYCOUNT value, must be >= 0");
                };
                retry_count = Some(count);
            }
            _ => return fail(format!("Unrecognized XNACK option {}", quoted(word))),
        }
    }
    let Some(ids) = ids else { return fail("syntax error, expected IDS keyword") };
    stream.enable_auxiliary();
    let mut released = 0;
    for id in Id::parse_all(ids)? {
        let pending = stream.groups().pending(&group, id)?;
        if pending.is_some() || is_forced && stream.contains(id)? {
            let deliveries = retry_count.unwrap_or(adjust(pending.map_or(0, |old| old.deliveries)));
            stream
                .groups()
                .assign(&group, &Pending { id, owner: UNOWNED, delivered_ms: 0, deliveries })?;
            released += 1;
        }
    }
    stream.wake();
    stream.save()?;
    Ok(Frame::Integer(released))
}

/// Gives a consumer up to `count` entries that have been idle for so long, the longest first.
pub(super) fn claim_idle(
    stream: &mut Stream<'_, '_, '_>,
    group: &mut Group,
    consumer: &Bytes,
    min_idle_ms: u64,
    count: u64,
) -> Result<Vec<Frame>> {
    stream.enable_auxiliary();
    stream.groups().index_idle(group)?;
    let now_ms = stream.now_ms();
    let mut idle = Vec::new();
    let mut rank = 0;
    while (idle.len() as u64) < count
        && let Some(pending) = stream.groups().idlest(group, rank)?
        && pending.idle_ms(now_ms) >= min_idle_ms
    {
        idle.extend(stream.entry(pending.id)?.map(|entry| (pending, entry)));
        rank += 1;
    }
    let mut claimed = Vec::new();
    for (old, entry) in idle {
        let owner = stream.activate_consumer(group, consumer)?;
        let deliveries = old.deliveries.saturating_add(1);
        stream
            .groups()
            .assign(group, &Pending { id: old.id, owner, delivered_ms: now_ms, deliveries })?;
        claimed.push(with_history(entry, now_ms.saturating_sub(old.delivered_ms), old.deliveries));
    }
    Ok(claimed)
}

/// An entry as XREADGROUP returns it with CLAIM.
pub(super) fn with_history(entry: Entry, idle_ms: u64, deliveries: u64) -> Frame {
    Frame::Array(vec![
        entry.id.into(),
        Frame::Array(entry.fields),
        Frame::count(idle_ms),
        Frame::count(deliveries),
    ])
}
