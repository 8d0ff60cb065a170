//! The options and replies that SCAN, HSCAN, SSCAN and ZSCAN share.

use bytes::Bytes;
use kvorum_core::{Frame, ValueType};

use crate::args::{Args, integer, is};
use crate::collection::Element;
use crate::db::Db;
use crate::error::{ErrorReply, Result, syntax};

/// `[MATCH pattern] [COUNT count] [TYPE type] [NOVALUES | NOSCORES]`
#[derive(Default)]
pub(super) struct Options<'a> {
    pub(super) pattern: Option<&'a Bytes>,
    pub(super) count: u64,
    pub(super) type_name: Option<&'a Bytes>,
    pub(super) names_only: bool,
}

impl<'a> Options<'a> {
    /// Parses the options for a collection of a type, or else for the keyspace.
    pub(super) fn parse(mut words: &'a [Bytes], of: Option<ValueType>) -> Result<Options<'a>> {
        let mut options = Options { count: 10, ..Options::default() };
        while let Some(word) = words.split_off_first() {
            if is(word, "NOVALUES") && of == Some(ValueType::HASH)
                || is(word, "NOSCORES") && of == Some(ValueType::ZSET)
            {
                options.names_only = true;
                continue;
            }
            match words.split_off_first() {
                Some(count) if is(word, "COUNT") => {
                    let count = u64::try_from(integer(count)?).ok().filter(|count| *count > 0);
                    options.count = count.ok_or_else(ErrorReply::syntax)?;
                }
                Some(pattern) if is(word, "MATCH") => options.pattern = Some(pattern),
                Some(name) if is(word, "TYPE") && of.is_none() => options.type_name = Some(name),
                _ => return syntax(),
            }
        }
        Ok(options)
    }

    /// A larger COUNT could exceed the limits of a reply.
    pub(super) fn page_len(&self) -> u64 {
        self.count.min(10_000)
    }

    /// Replies with the matching elements of a page, each followed by its `value` if it has one.
    pub(super) fn reply(
        &self,
        db: &mut Db<'_, '_>,
        (elements, next): (Vec<Element>, u64),
        value: fn(Element) -> Option<Bytes>,
    ) -> Result<Frame> {
        let mut items = Vec::new();
        for element in elements {
            if self.matches(db, &element.key)? {
                items.push(Frame::Bulk(element.key.clone()));
                items.extend(value(element).filter(|_| !self.names_only).map(Frame::Bulk));
            }
        }
        Ok(reply(next, items))
    }

    pub(super) fn matches(&self, db: &mut Db<'_, '_>, text: &[u8]) -> Result<bool> {
        self.pattern.map_or(Ok(true), |pattern| db.matches(pattern, text))
    }
}

pub(super) fn cursor(word: &[u8]) -> Result<u64, ErrorReply> {
    let text = std::str::from_utf8(word).ok();
    text.and_then(|text| text.parse().ok()).ok_or_else(|| ErrorReply::err("invalid cursor"))
}

pub(super) fn reply(cursor: u64, items: Vec<Frame>) -> Frame {
    Frame::Array(vec![Frame::Bulk(cursor.to_string().into()), Frame::Array(items)])
}

/// `xSCAN key cursor [options]` over the map of a set or sorted set.
pub(super) fn scan_map(
    db: &mut Db<'_, '_>,
    args: Args<'_>,
    value_type: ValueType,
    value: fn(Element) -> Option<Bytes>,
) -> Result<Frame> {
    let cursor = cursor(args.at(2))?;
    let Some(mut collection) = db.open(args.at(1), value_type)? else {
        return Ok(reply(0, Vec::new()));
    };
    let options = Options::parse(args.rest(3), Some(value_type))?;
    let page = collection.scan(db, cursor, options.page_len())?;
    options.reply(db, page, value)
}
