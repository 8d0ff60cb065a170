//! Paged reads of the elements of a collection, by the Redis commands of its type.

use bytes::Bytes;
use kvorum_core::{
    Done, Error, Frame, Header, Identity, Op, Outcome, Output, Reply, Request, Step, Txn,
    ValueType, Version,
};

use super::{Call, Data, Lookup, answer};

/// The page to read.
#[derive(Clone, Copy, Debug)]
pub struct Paging<'a> {
    /// The cursor of the previous page; empty for the first.
    pub cursor: &'a str,
    /// How many elements are wanted, at least one. For hashes and sets it is a hint, as in SCAN.
    pub limit: usize,
    /// Whether a sorted set or stream is read from its end.
    pub reverse: bool,
}

/// What a key holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contents {
    /// A collection.
    Page(CollectionPage),
    /// A string, or another type than a moment before.
    WrongType(ValueType),
    /// Nothing; the version of the deletion, if any.
    Missing(Option<Version>),
}

/// A page of a collection. All its fields are of one version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CollectionPage {
    /// Type, version and expiry.
    pub header: Header,
    /// The number of elements in the whole collection.
    pub size: u64,
    /// The elements of this page.
    pub elements: Vec<Element>,
    /// The cursor of the next page, if there is one.
    pub cursor: Option<String>,
}

/// An element of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Element {
    /// A field of a hash and its value.
    Field(Bytes, Bytes),
    /// An index of a list and its value.
    Indexed(u64, Bytes),
    /// A member of a set.
    Member(Bytes),
    /// A member of a sorted set and its score.
    Scored(Bytes, String),
    /// The id of a stream entry, and its fields and values.
    Entry(String, Vec<(Bytes, Bytes)>),
}

impl Data {
    /// Reads a page of a collection. `call` is the read of the key's header.
    ///
    /// # Errors
    /// Those of the reads, and [`Error::Invalid`] for a cursor that no page of this type has.
    pub async fn collection(
        &self,
        identity: &Identity,
        call: Call,
        paging: Paging<'_>,
    ) -> Outcome<Contents> {
        let request = self.request(identity, call)?;
        // That a collection exists also shows that every node understands commands.
        let item = match self.backend.run(request.clone()).await?.try_into()? {
            Lookup::Missing(version) => return Ok(Contents::Missing(version)),
            Lookup::Found(item) => item,
        };
        let value_type = item.header.value_type;
        let Some(mut range) = Range::of(value_type, paging)? else {
            return Ok(Contents::WrongType(value_type));
        };
        loop {
            let op = Op::Txn(range.transaction(&item.key)?);
            let reply = self.backend.run(Request { op, ..request.clone() }).await;
            match reply.and_then(|reply| range.contents(value_type, reply)) {
                // The commands are valid, so the page has exceeded the size limit of a reply.
                Err(Error::Invalid(_)) if range.limit > 1 => range.limit = range.limit.div_ceil(8),
                Err(Error::Invalid(_)) if range.looks_ahead => range.looks_ahead = false,
                outcome => return outcome,
            }
        }
    }
}

/// A page in the terms of its collection's type.
struct Range {
    start: Start,
    limit: usize,
    /// Whether the stream entry after the page is read too.
    looks_ahead: bool,
    reverse: bool,
}

/// Where a page starts: a scan cursor, a rank or a stream id.
enum Start {
    Hash(u64),
    Set(u64),
    List(u64),
    Zset(u64),
    Stream(u64, u64),
}

impl Range {
    /// `None` for a type without elements.
    fn of(
        value_type: ValueType,
        Paging { cursor, limit, reverse }: Paging<'_>,
    ) -> Outcome<Option<Range>> {
        let wrong = || Error::invalid(format!("the cursor is not one of a {}", value_type.name()));
        let number = |text: &str| match cursor {
            "" => Ok(0),
            _ => text.parse::<u64>().map_err(|_| wrong()),
        };
        // Ranks are signed in Redis, and no collection is nearly this long.
        let rank = || number(cursor).map(|rank| rank.min(1 << 62));
        let start = match value_type {
            ValueType::HASH | ValueType::SET | ValueType::LIST if reverse => {
                return Err(Error::invalid("reverse needs a sorted set or a stream"));
            }
            ValueType::HASH => Start::Hash(number(cursor)?),
            ValueType::SET => Start::Set(number(cursor)?),
            ValueType::LIST => Start::List(rank()?),
            ValueType::ZSET => Start::Zset(rank()?),
            ValueType::STREAM if reverse && cursor.is_empty() => Start::Stream(u64::MAX, u64::MAX),
            ValueType::STREAM => {
                let (ms, sequence) = cursor.split_once('-').unwrap_or_default();
                Start::Stream(number(ms)?, number(sequence)?)
            }
            _ => return Ok(None),
        };
        Ok(Some(Range { start, limit, reverse, looks_ahead: value_type == ValueType::STREAM }))
    }

    /// Reads the header, the size and the elements in one step.
    fn transaction(&self, key: &Bytes) -> Outcome<Txn> {
        let limit = self.limit as u64;
        let (size, read, arguments) = match self.start {
            Start::Hash(cursor) => ("HLEN", "HSCAN", format!("{cursor} COUNT {limit}")),
            Start::Set(cursor) => ("SCARD", "SSCAN", format!("{cursor} COUNT {limit}")),
            Start::List(rank) => ("LLEN", "LRANGE", format!("{rank} {}", rank + limit - 1)),
            Start::Zset(rank) => {
                let read = if self.reverse { "ZREVRANGE" } else { "ZRANGE" };
                ("ZCARD", read, format!("{rank} {} WITHSCORES", rank + limit - 1))
            }
            // The entry after the page is the next cursor.
            Start::Stream(ms, sequence) if self.reverse => (
                "XLEN",
                "XREVRANGE",
                format!("{ms}-{sequence} - COUNT {}", limit + u64::from(self.looks_ahead)),
            ),
            Start::Stream(ms, sequence) => (
                "XLEN",
                "XRANGE",
                format!("{ms}-{sequence} + COUNT {}", limit + u64::from(self.looks_ahead)),
            ),
        };
        let mut txn = Txn::always(Step::read(key.clone()));
        for (name, arguments) in [(size, ""), (read, arguments.as_str())] {
            let arguments = arguments.split_whitespace().map(|word| word.to_owned().into());
            let words = [name.into(), key.clone()].into_iter().chain(arguments).collect();
            let command = kvorum_commands::transaction(words);
            txn.then.extend(command.map_err(|_| answer::lost(false))?.then);
        }
        Ok(txn)
    }

    fn contents(&self, expected: ValueType, reply: Reply) -> Outcome<Contents> {
        let lost = || answer::lost(false);
        let Reply::Txn(answer) = reply else { return Err(lost()) };
        let [found, size, elements] = answer.steps.try_into().map_err(|_| lost())?;
        let header = match found {
            Done { existed: false, .. } => return Ok(Contents::Missing(None)),
            // Only the value of a string can be too long to return.
            Done { previous: None, .. } => return Ok(Contents::WrongType(ValueType::STRING)),
            Done { previous: Some(item), .. } => item.header,
        };
        if header.value_type != expected {
            return Ok(Contents::WrongType(header.value_type));
        }
        let Frame::Integer(size) = frame(size)? else { return Err(lost()) };
        let size = size.unsigned_abs();
        let (elements, cursor) = self.page(frame(elements)?, size).ok_or_else(lost)?;
        Ok(Contents::Page(CollectionPage { header, size, elements, cursor }))
    }

    /// The elements in a reply and the next cursor; `None` if it has another shape.
    fn page(&self, reply: Frame, size: u64) -> Option<(Vec<Element>, Option<String>)> {
        let after = |rank: u64, elements: Vec<Element>| {
            let next = rank + elements.len() as u64;
            (elements, (next < size).then(|| next.to_string()))
        };
        Some(match self.start {
            Start::Hash(_) => {
                let (fields, cursor) = scanned(reply)?;
                let field = |(field, value)| Element::Field(field, value);
                (pairs(fields)?.into_iter().map(field).collect(), cursor)
            }
            Start::Set(_) => {
                let (members, cursor) = scanned(reply)?;
                (strings(members)?.into_iter().map(Element::Member).collect(), cursor)
            }
            Start::List(rank) => {
                let indexed = |(index, value)| Element::Indexed(index, value);
                after(rank, (rank..).zip(strings(reply)?).map(indexed).collect())
            }
            Start::Zset(rank) => {
                let scored = |(member, score)| Some(Element::Scored(member, text(score)?));
                after(rank, pairs(reply)?.into_iter().map(scored).collect::<Option<_>>()?)
            }
            Start::Stream(..) => {
                let mut entries = children(reply)?.into_iter().map(|entry| {
                    let [id, fields] = children(entry)?.try_into().ok()?;
                    Some((text(string(id)?)?, pairs(fields)?))
                });
                let page = entries.by_ref().take(self.limit);
                let page = page.map(|entry| entry.map(|(id, fields)| Element::Entry(id, fields)));
                let page: Vec<_> = page.collect::<Option<_>>()?;
                let next = match page.last() {
                    Some(Element::Entry(id, _)) if !self.looks_ahead => {
                        if self.reverse {
                            predecessor(id)
                        } else {
                            successor(id)
                        }
                    }
                    _ => entries.next().flatten().map(|(id, _)| id),
                };
                (page, next)
            }
        })
    }
}

/// The least stream id above this one.
fn successor(id: &str) -> Option<String> {
    let (ms, sequence) = id.split_once('-')?;
    let (sequence, carry) = sequence.parse::<u64>().ok()?.overflowing_add(1);
    Some(format!("{}-{sequence}", ms.parse::<u64>().ok()?.checked_add(carry.into())?))
}

/// The greatest stream id below this one.
fn predecessor(id: &str) -> Option<String> {
    let (ms, sequence) = id.split_once('-')?;
    let (sequence, borrow) = sequence.parse::<u64>().ok()?.overflowing_sub(1);
    Some(format!("{}-{sequence}", ms.parse::<u64>().ok()?.checked_sub(borrow.into())?))
}

/// The reply of a command's step.
fn frame(done: Done) -> Outcome<Frame> {
    match done.output {
        Output::Command(reply) => match reply.frame {
            Frame::Error(text) => Err(Error::invalid(String::from_utf8_lossy(&text).into_owned())),
            frame => Ok(frame),
        },
        Output::Refused(refusal) => Err(Error::invalid(refusal.to_string())),
        _ => Err(answer::lost(false)),
    }
}

/// The elements and the next cursor in the reply of HSCAN or SSCAN.
fn scanned(reply: Frame) -> Option<(Frame, Option<String>)> {
    let [cursor, elements] = children(reply)?.try_into().ok()?;
    let cursor = text(string(cursor)?)?;
    Some((elements, (cursor != "0").then_some(cursor)))
}

/// The elements of an aggregate, flattened as in RESP2.
fn children(frame: Frame) -> Option<Vec<Frame>> {
    match frame {
        Frame::Array(items) | Frame::Set(items) => Some(items),
        Frame::Map(pairs) | Frame::Pairs(pairs) => {
            Some(pairs.into_iter().flat_map(<[Frame; 2]>::from).collect())
        }
        _ => None,
    }
}

fn pairs(frame: Frame) -> Option<Vec<(Bytes, Bytes)>> {
    let mut strings = strings(frame)?.into_iter();
    Some(std::iter::from_fn(|| strings.next().zip(strings.next())).collect())
}

fn strings(frame: Frame) -> Option<Vec<Bytes>> {
    children(frame)?.into_iter().map(string).collect()
}

fn string(frame: Frame) -> Option<Bytes> {
    match frame {
        Frame::Bulk(bytes) | Frame::Double(bytes) => Some(bytes),
        _ => None,
    }
}

fn text(bytes: Bytes) -> Option<String> {
    String::from_utf8(bytes.into()).ok()
}
