//! The arguments that blocking commands share. The waiting itself is the leader's job.

use std::time::Duration;

use bytes::Bytes;

use crate::args::{Args, at_least, is, parse_double, parse_integer};
use crate::error::{ErrorReply, Result, syntax};
use crate::spec::Spec;

/// How long a command may block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockingTimeout {
    /// Until it is served.
    Forever,
    /// At most so long.
    After(Duration),
}

/// The timeout of a command; `None` if it does not block or the timeout is invalid.
#[must_use]
pub fn blocking_timeout(spec: &Spec, args: &[Bytes]) -> Option<BlockingTimeout> {
    let ms = match spec.name {
        _ if !spec.has("blocking") => return None,
        "xread" | "xreadgroup" => u64::try_from(parse_integer(block_option(args)?)?).ok()?,
        "blmpop" | "bzmpop" => timeout_ms(args.get(1)?).ok()?,
        _ => timeout_ms(args.last()?).ok()?,
    };
    Some(if ms == 0 {
        BlockingTimeout::Forever
    } else {
        BlockingTimeout::After(Duration::from_millis(ms))
    })
}

/// The argument of the last BLOCK option of XREAD or XREADGROUP.
pub(super) fn block_option(args: &[Bytes]) -> Option<&Bytes> {
    let mut words = args.iter().skip(1);
    let mut found = None;
    while let Some(word) = words.next().filter(|word| !is(word, "STREAMS")) {
        if is(word, "BLOCK") {
            found = words.next();
        } else if is(word, "COUNT") {
            words.next();
        } else if is(word, "GROUP") {
            words.nth(1);
        }
    }
    found
}

/// A timeout in seconds, as milliseconds.
pub(super) fn timeout_ms(word: &[u8]) -> Result<u64, ErrorReply> {
    let seconds = parse_double(word);
    match seconds.ok_or_else(|| ErrorReply::err("timeout is not a float or out of range"))? * 1000.0
    {
        ms if ms <= -1.0 => Err(ErrorReply::err("timeout is negative")),
        ms if ms >= i64::MAX as f64 => Err(ErrorReply::err("timeout is out of range")),
        ms => Ok(ms.ceil() as u64),
    }
}

/// `numkeys key [key …] end [COUNT count]` of LMPOP, ZMPOP and their blocking forms.
pub(super) struct MultiPop<'a> {
    pub(super) keys: &'a [Bytes],
    /// Whether `end` is the second of the two keywords.
    pub(super) from_back: bool,
    pub(super) count: u64,
}

impl<'a> MultiPop<'a> {
    /// Parses the words from `index` on.
    pub(super) fn parse(
        args: Args<'a>,
        index: usize,
        [front, back]: [&str; 2],
    ) -> Result<MultiPop<'a>> {
        let keys = at_least(args.at(index), 1, "numkeys should be greater than 0")?;
        let Some((keys, [end, options @ ..])) =
            args.rest(index + 1).split_at_checked(keys as usize)
        else {
            return syntax();
        };
        if !is(end, front) && !is(end, back) {
            return syntax();
        }
        let count = match options {
            [] => 1,
            [word, count, rest @ ..] if is(word, "COUNT") => {
                let count = at_least(count, 1, "count should be greater than 0")?;
                if rest.is_empty() { count } else { return syntax() }
            }
            _ => return syntax(),
        };
        Ok(MultiPop { keys, from_back: is(end, back), count })
    }
}
