//! Idempotent producers: XADD with IDMP or IDMPAUTO adds a message only once, and XCFGSET limits for how long.
//!
//! ```text
//! second tree   key, after the greatest group number   value
//! limits        0                                      seconds | messages per producer
//! by message    1 | length | producer | message id     entry id
//! by producer   2 | length | producer | entry id       message id
//! by age        3 | entry id                           producer
//! ```

use bytes::Bytes;
use kvorum_core::Frame;
use kvorum_core::codec::{get_bytes, get_varint};
use kvorum_rdb::{Element, IdmpLimits, StreamId};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::groups::{Groups, key, varints};
use super::id::Id;
use super::store::Stream;
use crate::args::{Args, integer, is};
use crate::db::Db;
use crate::error::{Result, fail, syntax};
use crate::redis::dump::malformed;

const PRODUCERS: u64 = u64::MAX;
const LIMITS: u64 = 0;
const BY_MESSAGE: u64 = 1;
const BY_PRODUCER: u64 = 2;
const BY_AGE: u64 = 3;
/// The outdated messages that each new one removes.
const PRUNED: usize = 4;
const MAX_SECONDS: u64 = 86_400;
const MAX_MESSAGES: u64 = 10_000;

/// `IDMP producer message` or `IDMPAUTO producer`
pub(super) struct Idempotency<'w> {
    producer: &'w Bytes,
    message: Option<&'w Bytes>,
}

impl<'w> Idempotency<'w> {
    /// Takes the option if the words begin with it.
    pub(super) fn take(words: &mut &'w [Bytes]) -> Result<Option<Idempotency<'w>>> {
        let (name, producer, message, rest) = match *words {
            [word, producer, message, rest @ ..] if is(word, "IDMP") => {
                ("IDMP", producer, Some(message), rest)
            }
            [word, producer, rest @ ..] if is(word, "IDMPAUTO") => {
                ("IDMPAUTO", producer, None, rest)
            }
            _ => return Ok(None),
        };
        if producer.is_empty() {
            return fail(format!("syntax error, {name} requires a non-empty producer ID"));
        }
        if message.is_some_and(Bytes::is_empty) {
            return fail("syntax error, IDMP requires a non-empty idempotent ID");
        }
        *words = rest;
        Ok(Some(Idempotency { producer, message }))
    }

    /// Returns the id that the message already has, or else remembers that it gets `id`.
    pub(super) fn deduplicate(
        &self,
        stream: &mut Stream<'_, '_, '_>,
        fields: &[Bytes],
        id: Id,
    ) -> Result<Option<Id>> {
        stream.enable_auxiliary();
        let now_ms = stream.now_ms();
        let groups = &mut stream.groups();
        let limits = read_limits(groups)?;
        let message = self.message.cloned().unwrap_or_else(|| content_hash(fields));
        let message_key = key(&prefix(BY_MESSAGE, self.producer), &message);
        if let Some(mut earlier) = groups.tree.find(&message_key)?.1 {
            let earlier = Id::decode(&mut earlier)?;
            if !is_outdated(limits, earlier, now_ms) {
                return Ok(Some(earlier));
            }
            forget(groups, earlier)?;
        }
        remember(groups, limits, self.producer, message, id, now_ms)?;
        Ok(None)
    }
}

/// `XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE messages]`: a change forgets all messages.
pub(super) fn xcfgset(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(mut stream) = Stream::open(db, args.at(1))? else { return fail("no such key") };
    let mut seconds = None;
    let mut messages = None;
    for option in args.rest(2).chunks(2) {
        let [word, value] = option else { return syntax() };
        let (name, given, most, unit) = match word {
            _ if is(word, "IDMP-DURATION") => {
                ("IDMP-DURATION", &mut seconds, MAX_SECONDS, "seconds")
            }
            _ if is(word, "IDMP-MAXSIZE") => {
                ("IDMP-MAXSIZE", &mut messages, MAX_MESSAGES, "entries")
            }
            _ => return syntax(),
        };
        if given.is_some() {
            return fail(format!("{name} specified multiple times"));
        }
        *given = u64::try_from(integer(value)?).ok().filter(|number| (1..=most).contains(number));
        if given.is_none() {
            return fail(format!("{name} must be between 1 and {most} {unit}"));
        }
    }
    if seconds.or(messages).is_none() {
        return fail("At least one parameter must be specified");
    }
    stream.enable_auxiliary();
    let mut groups = stream.groups();
    let old = read_limits(&mut groups)?;
    let new = IdmpLimits {
        seconds: seconds.unwrap_or(old.seconds),
        messages: messages.unwrap_or(old.messages),
    };
    if new != old {
        let all = groups.with_prefix(&varints(&[PRODUCERS]))?;
        groups.splice(all, &[])?;
        write_limits(&mut groups, new)?;
    }
    stream.save().map(|()| Frame::OK)
}

/// The limits, unless they are the defaults, and the messages that are not outdated.
pub(super) fn export(stream: &mut Stream<'_, '_, '_>) -> Result<Vec<Element>> {
    let now_ms = stream.now_ms();
    let groups = &mut stream.groups();
    let limits = read_limits(groups)?;
    let messages = groups.list(&varints(&[PRODUCERS, BY_PRODUCER]), |mut rest, message| {
        let producer = get_bytes(&mut rest)?;
        let id = Id::decode(&mut rest)?;
        let element = Element::IdmpMessage { producer, message, id: id.into() };
        Ok((!is_outdated(limits, id, now_ms)).then_some(element))
    })?;
    let changed = (limits != IdmpLimits::DEFAULT).then_some(Element::IdmpLimits(limits));
    Ok(changed.into_iter().chain(messages.into_iter().flatten()).collect())
}

/// The fields of `XINFO STREAM`; none with the default limits and no current message.
pub(super) fn info(stream: &mut Stream<'_, '_, '_>) -> Result<Vec<(&'static str, Frame)>> {
    let now_ms = stream.now_ms();
    let groups = &mut stream.groups();
    let limits = read_limits(groups)?;
    let by_age = varints(&[PRODUCERS, BY_AGE]);
    let first = Id::from(StreamId { ms: now_ms.saturating_sub(limits.seconds * 1000), seq: 0 });
    let (start, _) = groups.tree.find(&key(&by_age, &first.encode()))?;
    let tracked = groups.with_prefix(&by_age)?.end - start;
    if limits == IdmpLimits::DEFAULT && tracked == 0 {
        return Ok(Vec::new());
    }
    Ok(vec![
        ("idmp-duration", Frame::count(limits.seconds)),
        ("idmp-maxsize", Frame::count(limits.messages)),
        ("iids-tracked", Frame::count(tracked)),
    ])
}

/// Sets the limits of a payload, which precede its messages.
pub(super) fn import_limits(stream: &mut Stream<'_, '_, '_>, limits: IdmpLimits) -> Result<()> {
    if !(1..=MAX_SECONDS).contains(&limits.seconds)
        || !(1..=MAX_MESSAGES).contains(&limits.messages)
    {
        return malformed();
    }
    stream.enable_auxiliary();
    write_limits(&mut stream.groups(), limits)
}

/// Remembers a message of a payload within the stream's limits, as XADD does.
pub(super) fn import_message(
    stream: &mut Stream<'_, '_, '_>,
    producer: &Bytes,
    message: Bytes,
    id: Id,
) -> Result<()> {
    if producer.is_empty() || message.is_empty() {
        return malformed();
    }
    let now_ms = stream.now_ms();
    let limits = read_limits(&mut stream.groups())?;
    if is_outdated(limits, id, now_ms) {
        return Ok(());
    }
    stream.enable_auxiliary();
    let groups = &mut stream.groups();
    if groups.tree.find(&key(&prefix(BY_MESSAGE, producer), &message))?.1.is_some() {
        return malformed();
    }
    remember(groups, limits, producer, message, id, now_ms)
}

fn read_limits(groups: &mut Groups<'_, '_, '_>) -> Result<IdmpLimits> {
    Ok(match groups.tree.find(&varints(&[PRODUCERS, LIMITS]))?.1 {
        Some(mut value) => {
            IdmpLimits { seconds: get_varint(&mut value)?, messages: get_varint(&mut value)? }
        }
        None => IdmpLimits::DEFAULT,
    })
}

fn write_limits(groups: &mut Groups<'_, '_, '_>, limits: IdmpLimits) -> Result<()> {
    groups.put(varints(&[PRODUCERS, LIMITS]), varints(&[limits.seconds, limits.messages]))
}

const fn is_outdated(limits: IdmpLimits, id: Id, now_ms: u64) -> bool {
    now_ms.saturating_sub(id.ms()) > limits.seconds * 1000
}

/// A message id that does not depend on the order of the fields.
fn content_hash(fields: &[Bytes]) -> Bytes {
    let hashes =
        fields.as_chunks().0.iter().map(|[name, value]| xxh3_128_with_seed(value, xxh3_64(name)));
    Bytes::copy_from_slice(&hashes.fold(0, u128::wrapping_add).to_be_bytes())
}

/// The first entry id under a prefix, and the number of them.
fn oldest(groups: &mut Groups<'_, '_, '_>, prefix: &[u8]) -> Result<Option<(Id, u64)>> {
    let positions = groups.with_prefix(prefix)?;
    let Some(first) = groups.tree.at(positions.start)?.filter(|_| !positions.is_empty()) else {
        return Ok(None);
    };
    Ok(Some((Id::decode(&mut first.key.slice(prefix.len()..))?, positions.end - positions.start)))
}

/// Adds a new message, and evicts others as the limits demand.
fn remember(
    groups: &mut Groups<'_, '_, '_>,
    limits: IdmpLimits,
    producer: &Bytes,
    message: Bytes,
    id: Id,
    now_ms: u64,
) -> Result<()> {
    // XSETID can make a stream use an id again.
    forget(groups, id)?;
    let own = prefix(BY_PRODUCER, producer);
    if let Some((oldest, _)) = oldest(groups, &own)?.filter(|(_, count)| *count >= limits.messages)
    {
        forget(groups, oldest)?;
    }
    let by_age = varints(&[PRODUCERS, BY_AGE]);
    for _ in 0..PRUNED {
        let Some((oldest, _)) =
            oldest(groups, &by_age)?.filter(|(id, _)| is_outdated(limits, *id, now_ms))
        else {
            break;
        };
        forget(groups, oldest)?;
    }
    groups
        .put(key(&prefix(BY_MESSAGE, producer), &message), Bytes::copy_from_slice(&id.encode()))?;
    groups.put(key(&own, &id.encode()), message)?;
    groups.put(key(&by_age, &id.encode()), producer.clone())
}

fn forget(groups: &mut Groups<'_, '_, '_>, id: Id) -> Result<()> {
    let by_age = key(&varints(&[PRODUCERS, BY_AGE]), &id.encode());
    let Some(producer) = groups.tree.find(&by_age)?.1 else { return Ok(()) };
    let by_producer = key(&prefix(BY_PRODUCER, &producer), &id.encode());
    let message = groups.tree.find(&by_producer)?.1.unwrap_or_default();
    groups.delete(&key(&prefix(BY_MESSAGE, &producer), &message))?;
    groups.delete(&by_producer)?;
    groups.delete(&by_age)
}

fn prefix(index: u64, producer: &[u8]) -> Bytes {
    key(&varints(&[PRODUCERS, index, producer.len() as u64]), producer)
}
