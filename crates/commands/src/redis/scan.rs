//! The options and replies that SCAN, HSCAN, SSCAN and ZSCAN share.

use bytes::Bytes;
use kvorum_core::{Frame, ValueType};

use crate::args::{Args, integer, is};
use crate::collection::Element;
use crate::db::Db;
use crate::error::{ErrorReply, Result, syntax};

/// `[MATCH pattern] [COUNT count] [TYPE type]`
pub(super) struct Options<'a> {
    pub(super) pattern: Option<&'a Bytes>,
    pub(super) count: u64,
    pub(super) type_name: Option<&'a Bytes>,
}

impl<'a> Options<'a> {
    pub(super) fn parse(words: &'a [Bytes], takes_type: bool) -> Result<Options<'a>> {
        let mut options = Options { pattern: None, count: 10, type_name: None };
        for pair in words.chunks(2) {
            match pair {
                [word, count] if is(word, "COUNT") => {
                    let count = u64::try_from(integer(count)?).ok().filter(|count| *count > 0);
                    options.count = count.ok_or_else(ErrorReply::syntax)?;
                }
                [word, pattern] if is(word, "MATCH") => options.pattern = Some(pattern),
                [word, name] if is(word, "TYPE") && takes_type => options.type_name = Some(name),
                _ => return syntax(),
            }
        }
        Ok(options)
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

/// `xSCAN key cursor [options]` over the map of a collection. `render` appends an element.
pub(super) fn scan_map(
    db: &mut Db<'_, '_>,
    args: Args<'_>,
    value_type: ValueType,
    render: fn(Element, &mut Vec<Frame>),
) -> Result<Frame> {
    /// A larger COUNT could exceed the limits of a reply.
    const MAX_COUNT: u64 = 10_000;
    let cursor = cursor(args.at(2))?;
    let mut items = Vec::new();
    let Some(mut collection) = db.open(args.at(1), value_type)? else { return Ok(reply(0, items)) };
    let options = Options::parse(args.rest(3), false)?;
    let (elements, next) = collection.scan(db, cursor, options.count.min(MAX_COUNT))?;
    for element in elements {
        if options.matches(db, &element.key)? {
            render(element, &mut items);
        }
    }
    Ok(reply(next, items))
}
