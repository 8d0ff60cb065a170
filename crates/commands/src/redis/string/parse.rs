//! The arguments of string commands: keys, values, times and the options of SET.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Expiry, limits};

use super::conditional::Comparison;
use crate::args::{Args, integer, is};
use crate::error::ErrorReply;
use crate::plan::Invocation;

pub(super) fn args(call: &Invocation) -> Args<'_> {
    Args(&call.args)
}

/// The key at `index`, if its length is valid.
pub(super) fn key(call: &Invocation, index: usize) -> Result<Bytes, ErrorReply> {
    let key = args(call).at(index);
    limits::check_key_len(key)?;
    Ok(key.clone())
}

/// The value at `index`, if its length is valid.
pub(super) fn value(call: &Invocation, index: usize) -> Result<Bytes, ErrorReply> {
    let value = args(call).at(index);
    limits::check_value(value.len(), call.max_value)?;
    Ok(value.clone())
}

/// The range that two inclusive indexes select of so many bytes or bits; negative ones count from
/// the end. `None` if it is empty.
pub(super) fn range(start: i64, end: i64, len: usize) -> Option<std::ops::Range<usize>> {
    if start < 0 && end < 0 && start > end { None } else { clamped(start, end, len) }
}

/// As [`range`], but indexes before the start select the first item even if they are reversed.
pub(super) fn clamped(start: i64, end: i64, len: usize) -> Option<std::ops::Range<usize>> {
    let len = i64::try_from(len).ok()?;
    let from_end = |at: i64| if at < 0 { at.saturating_add(len).max(0) } else { at };
    let start = from_end(start);
    let end = from_end(end).min(len - 1);
    if start > end {
        return None;
    }
    Some(usize::try_from(start).ok()?..usize::try_from(end).ok()? + 1)
}

/// The unit of an expiry argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    /// `EX`
    Seconds,
    /// `PX`
    Milliseconds,
    /// `EXAT`
    UnixSeconds,
    /// `PXAT`
    UnixMilliseconds,
}

impl TimeUnit {
    /// The expiry after or at `time`.
    ///
    /// # Errors
    /// `time` is not a positive integer, or it overflows.
    pub fn expiry(self, time: &[u8], command: &[u8], now_ms: u64) -> Result<Expiry, ErrorReply> {
        match integer(time)? {
            ..=0 => Err(invalid_time(command)),
            time => self.any_expiry(time, command, now_ms),
        }
    }

    /// As [`TimeUnit::expiry`], for a time that may have passed.
    pub(super) fn any_expiry(
        self,
        time: i64,
        command: &[u8],
        now_ms: u64,
    ) -> Result<Expiry, ErrorReply> {
        let valid = || {
            let in_seconds = matches!(self, TimeUnit::Seconds | TimeUnit::UnixSeconds);
            let ms = if in_seconds { time.checked_mul(1000)? } else { time };
            if matches!(self, TimeUnit::UnixSeconds | TimeUnit::UnixMilliseconds) {
                return Some(Expiry::At(u64::try_from(ms).unwrap_or(1)));
            }
            i64::try_from(now_ms).ok()?.checked_add(ms)?;
            let span = u64::try_from(ms).ok().filter(|&ms| ms > 0);
            Some(span.map_or(Expiry::At(1), |ms| Expiry::After(Duration::from_millis(ms))))
        };
        valid().ok_or_else(|| invalid_time(command))
    }

    /// The cluster time after or at `time`, which may be zero.
    pub(crate) fn deadline(
        self,
        time: &[u8],
        command: &[u8],
        now_ms: u64,
    ) -> Result<u64, ErrorReply> {
        let time = integer(time)?;
        match self.any_expiry(time, command, now_ms)? {
            Expiry::After(span) => Ok(now_ms + span.as_millis() as u64),
            Expiry::At(at_ms) if time >= 0 => Ok(at_ms),
            _ => Err(invalid_time(command)),
        }
    }

    /// An expiry in this unit, rounded to the nearest.
    pub(crate) fn express(self, at_ms: u64, now_ms: u64) -> i64 {
        let time = match self {
            TimeUnit::Seconds => at_ms.saturating_sub(now_ms).saturating_add(500) / 1000,
            TimeUnit::Milliseconds => at_ms.saturating_sub(now_ms),
            TimeUnit::UnixSeconds => at_ms.saturating_add(500) / 1000,
            TimeUnit::UnixMilliseconds => at_ms,
        };
        i64::try_from(time).unwrap_or(i64::MAX)
    }

    /// The unit with this name among the options of SET.
    pub(crate) fn named(word: &[u8]) -> Option<TimeUnit> {
        [
            ("EX", TimeUnit::Seconds),
            ("PX", TimeUnit::Milliseconds),
            ("EXAT", TimeUnit::UnixSeconds),
            ("PXAT", TimeUnit::UnixMilliseconds),
        ]
        .into_iter()
        .find_map(|(name, unit)| is(word, name).then_some(unit))
    }
}

fn invalid_time(command: &[u8]) -> ErrorReply {
    let name = String::from_utf8_lossy(command).to_ascii_lowercase();
    ErrorReply::err(format!("invalid expire time in '{name}' command"))
}

/// The options of SET.
#[derive(Clone, Copy, Debug, Default)]
pub struct SetOptions {
    /// When the value expires; `None` for `KEEPTTL`.
    pub expiry: Option<Expiry>,
    /// Whether the key must exist (`XX`) or must not (`NX`).
    pub exists: Option<bool>,
    /// The reply is the previous value.
    pub get: bool,
    /// The index of IFEQ or another comparison among the options. Its operand follows it.
    pub comparison: Option<usize>,
}

impl SetOptions {
    /// Parses the words after the value.
    ///
    /// # Errors
    /// They conflict, or the time is invalid.
    pub fn parse(words: &[impl AsRef<[u8]>], now_ms: u64) -> Result<SetOptions, ErrorReply> {
        SetOptions::parse_for(b"set", words, now_ms)
    }

    pub(super) fn parse_for(
        command: &[u8],
        words: &[impl AsRef<[u8]>],
        now_ms: u64,
    ) -> Result<SetOptions, ErrorReply> {
        let mut options = SetOptions::default();
        let mut time = None;
        let mut keep_ttl = false;
        let count = words.len();
        let mut words = words.iter().map(AsRef::as_ref);
        while let Some(word) = words.next() {
            if is(word, "NX") && options.exists != Some(true) {
                options.exists = Some(false);
            } else if is(word, "XX") && options.exists != Some(false) {
                options.exists = Some(true);
            } else if Comparison::named(word).is_some() && options.comparison.is_none() {
                options.comparison = Some(count - words.len() - 1);
                words.next().ok_or_else(ErrorReply::syntax)?;
            } else if is(word, "GET") {
                options.get = true;
            } else if is(word, "KEEPTTL") && time.is_none() {
                keep_ttl = true;
            } else if let Some(unit) = TimeUnit::named(word)
                && !keep_ttl
                && time.is_none_or(|(earlier, _)| earlier == unit)
            {
                time = Some((unit, words.next().ok_or_else(ErrorReply::syntax)?));
            } else {
                return Err(ErrorReply::syntax());
            }
        }
        if options.comparison.is_some() && options.exists.is_some() {
            return Err(ErrorReply::syntax());
        }
        // Syntax errors come first, as in redis-server.
        options.expiry = match time {
            Some((unit, time)) => Some(unit.expiry(time, command, now_ms)?),
            None => (!keep_ttl).then_some(Expiry::Never),
        };
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_those_of_redis() {
        for (start, end, expected) in [
            (0, 3, Some(0..4)),
            (0, -1, Some(0..5)),
            (-3, -1, Some(2..5)),
            (-100, 1, Some(0..2)),
            (2, 100, Some(2..5)),
            (5, 100, None),
            (3, 2, None),
            (-1, -3, None),
            (0, -100, Some(0..1)),
            (i64::MIN, i64::MAX, Some(0..5)),
        ] {
            assert_eq!(range(start, end, 5), expected, "{start} {end}");
        }
        assert_eq!(range(0, -1, 0), None);
    }
}
