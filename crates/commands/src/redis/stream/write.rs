//! Commands that add and remove entries: XADD, XTRIM, XDEL and XSETID.

use bytes::Bytes;
use kvorum_core::{Frame, NotifyEvent, ValueType};

use super::id::Id;
use super::producers::Idempotency;
use super::references::References;
use super::store::Stream;
use super::summary::Summary;
use crate::args::{Args, integer, is};
use crate::db::Db;
use crate::error::{ErrorReply, Result, fail, syntax};

/// The LIMIT of approximate trimming, unless one is given.
const DEFAULT_LIMIT_BLOCKS: u64 = 100;

pub(super) fn xadd(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut options = Trim::default();
    let mut words = args.rest(2);
    let mut creates = true;
    let mut idempotency = None;
    loop {
        words = options.parse(words)?;
        if let Some(option) = Idempotency::take(&mut words)? {
            if idempotency.replace(option).is_some() {
                return fail("syntax error, IDMP/IDMPAUTO specified multiple times");
            }
            continue;
        }
        let Some((_, rest)) = words.split_first().filter(|(word, _)| is(word, "NOMKSTREAM")) else {
            break;
        };
        (words, creates) = (rest, false);
    }
    let id = words.first().map(|word| NewId::parse(word)).transpose()?;
    // A followed Redis sends the option with the id that it has chosen, after it has found no duplicate.
    let is_replicated =
        idempotency.is_some() && id.is_some_and(|id| !matches!(id, NewId::Automatic));
    if is_replicated && !db.is_in_import_mode() {
        return fail("syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs");
    }
    options.check(false)?;
    let (Some(id), Some(fields @ [_, ..])) =
        (id, words.get(1..).filter(|rest| rest.len().is_multiple_of(2)))
    else {
        return Err(ErrorReply::arity("xadd").into());
    };
    if matches!(id, NewId::Exactly(Id::MIN)) {
        return fail("The ID specified in XADD must be greater than 0-0");
    }
    let collection = match db.open(args.at(1), ValueType::STREAM)? {
        Some(collection) => collection,
        None if creates => db.create(args.at(1), ValueType::STREAM)?,
        None => return Ok(Frame::Null),
    };
    let mut stream = Stream::new(db, collection)?;
    let id = id.resolve(stream.summary.last_id, stream.now_ms())?;
    if let Some(idempotency) = idempotency
        && let Some(earlier) = idempotency.deduplicate(&mut stream, fields, id)?
        && !is_replicated
    {
        return Ok(earlier.into());
    }
    stream.append(id, fields)?;
    let trimmed = options.apply(&mut stream)?;
    stream.wake();
    stream.save()?;
    if trimmed > 0 {
        db.notify(args.at(1), NotifyEvent::XTrim);
    }
    Ok(id.into())
}

pub(super) fn xtrim(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let mut options = Trim::default();
    if !options.parse(args.rest(2))?.is_empty() {
        return syntax();
    }
    options.check(true)?;
    let Some(mut stream) = Stream::open(db, args.at(1))? else { return Ok(Frame::Integer(0)) };
    let removed = options.apply(&mut stream)?;
    stream.save()?;
    Ok(Frame::count(removed))
}

pub(super) fn xdel(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let Some(mut stream) = Stream::open(db, args.at(1))? else { return Ok(Frame::Integer(0)) };
    let len = stream.summary.len;
    for id in Id::parse_all(args.rest(2))? {
        stream.delete(id)?;
    }
    let removed = len - stream.summary.len;
    stream.save()?;
    Ok(Frame::count(removed))
}

pub(super) fn xsetid(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let id = Id::parse(args.at(2))?;
    let mut entries_added = None;
    let mut max_deleted_id = Id::MIN;
    for option in args.rest(3).chunks(2) {
        match option {
            [word, value] if is(word, "ENTRIESADDED") => {
                entries_added = Some(unsigned(value, "entries_added must be positive")?);
            }
            [word, value] if is(word, "MAXDELETEDID") => {
                max_deleted_id = Id::parse(value)?;
                if id < max_deleted_id {
                    return fail(
                        "The ID specified in XSETID is smaller than the provided \
                         max_deleted_entry_id",
                    );
                }
            }
            _ => return syntax(),
        }
    }
    let Some(mut stream) = Stream::open(db, args.at(1))? else { return fail("no such key") };
    if id < stream.summary.max_deleted_id {
        return fail("The ID specified in XSETID is smaller than current max_deleted_entry_id");
    }
    if !stream.positions(id.successors())?.is_empty() {
        return fail("The ID specified in XSETID is smaller than the target stream top item");
    }
    let summary = &mut stream.summary;
    if entries_added.is_some_and(|added| added < summary.len) {
        return fail(
            "The entries_added specified in XSETID is smaller than the target stream length",
        );
    }
    summary.last_id = id;
    summary.entries_added = entries_added.unwrap_or(summary.entries_added);
    if max_deleted_id != Id::MIN {
        summary.max_deleted_id = max_deleted_id;
    }
    stream.save()?;
    Ok(Frame::OK)
}

/// The id argument of XADD.
#[derive(Clone, Copy)]
enum NewId {
    /// `*`
    Automatic,
    /// `ms-*`
    Within(u64),
    Exactly(Id),
}

impl NewId {
    fn parse(word: &[u8]) -> Result<NewId> {
        Ok(match word.strip_suffix(b"-*") {
            _ if word == b"*" => NewId::Automatic,
            Some(ms) if !ms.contains(&b'-') => NewId::Within(Id::parse(ms)?.ms()),
            _ => NewId::Exactly(Id::parse(word)?),
        })
    }

    fn resolve(self, last: Id, now_ms: u64) -> Result<Id> {
        let Some(next) = last.next() else {
            return fail("The stream has exhausted the last possible ID, unable to add more items");
        };
        match self {
            NewId::Automatic => Ok(next.max(Id::new(now_ms, 0))),
            NewId::Within(ms) if ms >= next.ms() => Ok(next.max(Id::new(ms, 0))),
            NewId::Exactly(id) if id >= next => Ok(id),
            _ => {
                fail("The ID specified in XADD is equal or smaller than the target stream top item")
            }
        }
    }
}

/// `MAXLEN|MINID [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]`
#[derive(Default)]
struct Trim {
    threshold: Option<Threshold>,
    approximate: bool,
    /// Zero is no limit.
    limit: Option<u64>,
    references: Option<References>,
}

#[derive(Clone, Copy)]
enum Threshold {
    MaxLen(u64),
    MinId(Id),
}

impl Trim {
    /// Parses leading options and returns the other words.
    fn parse<'w>(&mut self, mut words: &'w [Bytes]) -> Result<&'w [Bytes]> {
        while let [word, rest @ ..] = words {
            if let Some(named) = References::named(word).filter(|_| self.references.is_none()) {
                self.references = Some(named);
                words = rest;
                continue;
            }
            let [value, rest @ ..] = rest else { break };
            if is(word, "LIMIT") {
                self.limit = Some(unsigned(value, "The LIMIT argument must be >= 0.")?);
                words = rest;
                continue;
            }
            if !is(word, "MAXLEN") && !is(word, "MINID") {
                break;
            }
            if self.threshold.is_some() {
                return fail(
                    "syntax error, MAXLEN and MINID options at the same time are not compatible",
                );
            }
            let threshold;
            (self.approximate, threshold, words) = match (&**value, rest) {
                (b"~" | b"=", [threshold, rest @ ..]) => (value == "~", threshold, rest),
                _ => (false, value, rest),
            };
            self.threshold = Some(if is(word, "MAXLEN") {
                Threshold::MaxLen(unsigned(threshold, "The MAXLEN argument must be >= 0.")?)
            } else {
                Threshold::MinId(Id::parse(threshold)?)
            });
        }
        Ok(words)
    }

    fn check(&self, needs_threshold: bool) -> Result<()> {
        match (self.threshold, self.limit) {
            (None, Some(1..)) => {
                fail("syntax error, LIMIT cannot be used without specifying a trimming strategy")
            }
            (None, _) if needs_threshold => {
                fail("syntax error, XTRIM must be called with a trimming strategy")
            }
            (_, Some(_)) if !self.approximate => {
                fail("syntax error, LIMIT cannot be used without the special ~ option")
            }
            _ => Ok(()),
        }
    }

    /// Removes the oldest entries and returns their number.
    fn apply(&self, stream: &mut Stream<'_, '_, '_>) -> Result<u64> {
        let Summary { len, trimmed, block_len, .. } = stream.summary;
        let mut count = match self.threshold {
            None => 0,
            Some(Threshold::MaxLen(max)) => len.saturating_sub(max),
            Some(Threshold::MinId(min)) => {
                let kept = stream.positions(min..=Id::MAX)?;
                len - (kept.end - kept.start)
            }
        };
        // To reach a length, later entries go in place of those that a group still needs.
        let candidates =
            if matches!(self.threshold, Some(Threshold::MaxLen(_))) { len } else { count };
        if self.approximate {
            let limit = self.limit.unwrap_or(DEFAULT_LIMIT_BLOCKS * stream.block_entries());
            if limit > 0 {
                count = count.min(limit);
            }
            // Emptying the stream also removes its last block, which may be incomplete.
            if count < len {
                count = count.saturating_sub((trimmed + count) % block_len.max(1));
            }
        }
        self.references.unwrap_or_default().trim(stream, count, candidates)
    }
}

/// An integer argument; `error` is the text for a negative one.
fn unsigned(word: &[u8], error: &'static str) -> Result<u64> {
    u64::try_from(integer(word)?).or_else(|_| fail(error))
}
