//! XREAD and XREADGROUP.

use bytes::Bytes;
use kvorum_core::{Frame, ValueType};

use super::groups::{Group, Pending};
use super::id::Id;
use super::nack::{claim_idle, with_history};
use super::reply::{array, no_key_or_group};
use super::store::Stream;
use crate::args::{Args, integer, is, parse_integer};
use crate::db::Db;
use crate::error::{Result, fail, syntax};

/// The COUNT of a command that has blocked, unless one is given.
const WOKEN_COUNT: u64 = 1000;

pub(super) fn xread(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let request = Request::parse(db, args, false)?;
    let mut streams = Vec::new();
    let mut positions = Vec::new();
    for (key, word) in request.streams() {
        let collection = db.open_awaited(key, ValueType::STREAM)?;
        let stream = collection.map(|collection| Stream::new(db, collection)).transpose()?;
        let after = match &**word {
            b"$" | b"+" => stream.as_ref().map_or(Id::MIN, |stream| stream.summary.last_id),
            b">" => {
                return fail(
                    "The > ID can be specified only when calling XREADGROUP using the GROUP \
                     <group> <consumer> option.",
                );
            }
            word => Id::parse(word)?,
        };
        positions.push(after);
        let Some(mut stream) = stream else { continue };
        let entries = if word == "+" {
            stream.newest(Id::ALL, 1)?
        } else {
            stream.oldest(after.successors(), request.count)?
        };
        if !entries.is_empty() {
            streams.push((Frame::Bulk(key.clone()), array(entries)));
            if db.is_woken() {
                break;
            }
        }
    }
    Ok(request.reply(db, streams, || {
        let before_ids = args.0.iter().take(args.len() - positions.len()).cloned();
        before_ids.chain(positions.iter().map(|id| id.to_string().into())).collect()
    }))
}

pub(super) fn xreadgroup(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let request = Request::parse(db, args, true)?;
    let Some((name, consumer)) = request.group else {
        return fail("Missing GROUP option for XREADGROUP");
    };
    let mut streams = Vec::new();
    // An error in a later stream undoes the deliveries from the earlier ones.
    for (key, word) in request.streams() {
        if !db.has_turn(key) {
            continue;
        }
        let is_woken = db.is_woken();
        let (mut stream, mut group) = Stream::open_group(db, key, name)?
            .ok_or_else(|| no_key_or_group(key, name, " in XREADGROUP with GROUP option"))?;
        let after = match &**word {
            b"$" => {
                return fail(
                    "The $ ID is meaningless in the context of XREADGROUP: you want to read the \
                     history of this consumer by specifying a proper ID, or use the > ID to get \
                     new messages. The $ ID would just return an empty result set.",
                );
            }
            // Redis treats the greatest id as the same.
            b">" => Id::MAX,
            word => Id::parse(word)?,
        };
        let entries = match after {
            Id::MAX => deliver_new(&mut stream, &mut group, consumer, &request)?,
            _ => Some(deliver_again(&mut stream, &group, consumer, after, request.count)?),
        };
        // A consumer that stays blocked would otherwise write in every round.
        if !is_woken || entries.is_some() {
            stream.see_consumer(&group, consumer)?;
        }
        stream.save()?;
        streams.extend(entries.map(|entries| (Frame::Bulk(key.clone()), entries)));
        if db.is_woken() && !streams.is_empty() {
            break;
        }
    }
    Ok(request.reply(db, streams, || args.0.to_vec()))
}

/// Delivers the entries that the group has not read yet, if there are any.
fn deliver_new(
    stream: &mut Stream<'_, '_, '_>,
    group: &mut Group,
    consumer: &Bytes,
    request: &Request<'_>,
) -> Result<Option<Frame>> {
    let mut rows = match request.min_idle_ms {
        Some(min_idle_ms) => claim_idle(stream, group, consumer, min_idle_ms, request.count)?,
        None => Vec::new(),
    };
    let entries =
        stream.oldest(group.last_delivered.successors(), request.count - rows.len() as u64)?;
    if entries.is_empty() {
        return Ok((!rows.is_empty()).then_some(Frame::Array(rows)));
    }
    let ids: Vec<_> = entries.iter().map(|entry| entry.id).collect();
    for &id in &ids {
        group.entries_read = stream.summary.advance(group.entries_read, group.last_delivered, id);
        group.last_delivered = id;
    }
    let now_ms = stream.now_ms();
    stream.groups().update(group)?;
    if !request.no_ack {
        let owner = stream.activate_consumer(group, consumer)?;
        stream.groups().deliver(group, owner, &ids, now_ms)?;
    }
    let row = |entry| {
        if request.min_idle_ms.is_some() { with_history(entry, 0, 0) } else { Frame::from(entry) }
    };
    rows.extend(entries.into_iter().map(row));
    Ok(Some(Frame::Array(rows)))
}

/// Delivers a consumer's pending entries. A deleted one has null for its fields.
fn deliver_again(
    stream: &mut Stream<'_, '_, '_>,
    group: &Group,
    consumer: &Bytes,
    after: Id,
    count: u64,
) -> Result<Frame> {
    let now_ms = stream.now_ms();
    let pel = group.pel_of(stream.see_consumer(group, consumer)?);
    let history = stream.groups().select(&pel, after.successors(), count, |_| true)?;
    let mut entries = Vec::new();
    for pending in history {
        let Some(entry) = stream.entry(pending.id)? else {
            entries.push(Frame::Array(vec![pending.id.into(), Frame::NullArray]));
            continue;
        };
        let deliveries = pending.deliveries.saturating_add(1);
        stream.groups().assign(group, &Pending { delivered_ms: now_ms, deliveries, ..pending })?;
        entries.push(entry.into());
    }
    Ok(Frame::Array(entries))
}

/// The arguments of either command.
#[derive(Default)]
struct Request<'w> {
    /// The names of the group and the consumer.
    group: Option<(&'w Bytes, &'w Bytes)>,
    count: u64,
    blocks: bool,
    no_ack: bool,
    /// CLAIM.
    min_idle_ms: Option<u64>,
    keys: &'w [Bytes],
    ids: &'w [Bytes],
}

impl<'w> Request<'w> {
    fn parse(db: &Db<'_, '_>, args: Args<'w>, grouped: bool) -> Result<Request<'w>> {
        let mut request = Request::default();
        let mut words = args.rest(1);
        let only_grouped = |option: &str| match grouped {
            true => Ok(()),
            false => fail(format!(
                "The {option} option is only supported by XREADGROUP. You called XREAD instead."
            )),
        };
        let streams = loop {
            words = match words {
                [word, timeout, rest @ ..] if is(word, "BLOCK") => {
                    check_timeout(timeout)?;
                    request.blocks = true;
                    rest
                }
                [word, count, rest @ ..] if is(word, "COUNT") => {
                    request.count = integer(count)?.try_into().unwrap_or(0);
                    rest
                }
                [word, group, consumer, rest @ ..] if is(word, "GROUP") => {
                    only_grouped("GROUP")?;
                    request.group = Some((group, consumer));
                    rest
                }
                [word, ms, rest @ ..] if is(word, "CLAIM") => {
                    only_grouped("CLAIM")?;
                    request.min_idle_ms = match parse_integer(ms) {
                        None => return fail("min-idle-time is not an integer or out of range"),
                        Some(..0) => return fail("min-idle-time must be a positive integer"),
                        Some(ms) => Some(ms.unsigned_abs()),
                    };
                    rest
                }
                [word, rest @ ..] if is(word, "NOACK") => {
                    only_grouped("NOACK")?;
                    request.no_ack = true;
                    rest
                }
                [word, rest @ ..] if is(word, "STREAMS") && !rest.is_empty() => break rest,
                _ => return syntax(),
            };
        };
        (request.keys, request.ids) = streams.split_at(streams.len() / 2);
        if request.keys.len() != request.ids.len() {
            let (command, id) = if grouped { ("xreadgroup", '>') } else { ("xread", '$') };
            return fail(format!(
                "Unbalanced '{command}' list of streams: for each stream key an ID or '{id}' must be specified."
            ));
        }
        if request.count == 0 {
            request.count = if db.is_woken() { WOKEN_COUNT } else { u64::MAX };
        }
        Ok(request)
    }

    /// Each key with its id.
    fn streams(&self) -> impl Iterator<Item = (&'w Bytes, &'w Bytes)> + use<'w> {
        self.keys.iter().zip(self.ids)
    }

    /// Returns the entries by stream, or blocks if there are none, to be tried with `retry`.
    fn reply(
        &self,
        db: &mut Db<'_, '_>,
        streams: Vec<(Frame, Frame)>,
        retry: impl FnOnce() -> Vec<Bytes>,
    ) -> Frame {
        match streams.is_empty() {
            false => Frame::Keyed(streams),
            true if self.blocks => db.block(retry(), Frame::NullArray),
            true => Frame::NullArray,
        }
    }
}

fn check_timeout(timeout: &[u8]) -> Result<()> {
    match parse_integer(timeout) {
        None => fail("timeout is not an integer or out of range"),
        Some(..0) => fail("timeout is negative"),
        Some(_) => Ok(()),
    }
}
