//! The words of a Redis command, and the parsing of numbers as redis-server does it.

use bytes::Bytes;

use crate::error::ErrorReply;

static EMPTY: Bytes = Bytes::new();

/// The words of a command; its name is at index 0.
#[derive(Clone, Copy, Debug)]
pub struct Args<'a>(pub(crate) &'a [Bytes]);

impl<'a> Args<'a> {
    pub(crate) const fn len(self) -> usize {
        self.0.len()
    }

    /// The word at `index`; empty beyond the end.
    pub(crate) fn at(self, index: usize) -> &'a Bytes {
        self.0.get(index).unwrap_or(&EMPTY)
    }

    /// The words from `index` on.
    pub(crate) fn rest(self, index: usize) -> &'a [Bytes] {
        self.0.get(index..).unwrap_or_default()
    }

    pub(crate) fn integer(self, index: usize) -> Result<i64, ErrorReply> {
        integer(self.at(index))
    }
}

/// Whether a word is this keyword, in any case.
pub(crate) fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// An integer argument.
pub(crate) fn integer(word: &[u8]) -> Result<i64, ErrorReply> {
    parse_integer(word).ok_or_else(ErrorReply::not_an_integer)
}

/// An integer argument of at least `least`; `error` is the text for anything else.
pub(crate) fn at_least(word: &[u8], least: u64, error: &'static str) -> Result<u64, ErrorReply> {
    let number = parse_integer(word).and_then(|number| u64::try_from(number).ok());
    number.filter(|number| *number >= least).ok_or_else(|| ErrorReply::err(error))
}

/// A count that may be zero, as in LPOP and SPOP.
pub(crate) fn count(word: &[u8]) -> Result<u64, ErrorReply> {
    at_least(word, 0, "value is out of range, must be positive")
}

/// The count of HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.
pub(crate) fn sample_count(word: &[u8]) -> Result<i64, ErrorReply> {
    let text = || format!("value is out of range, value must between -{0} and {0}", i64::MAX);
    Some(integer(word)?).filter(|count| *count != i64::MIN).ok_or_else(|| ErrorReply::err(text()))
}

/// The positions that two inclusive indexes select; negative ones count from the end.
pub(crate) fn index_range(start: i64, end: i64, len: u64) -> std::ops::Range<u64> {
    let position = |index: i64| i128::from(index) + if index < 0 { len.into() } else { 0 };
    let clamp = |position: i128| u64::try_from(position).unwrap_or(0).min(len);
    let start = clamp(position(start));
    start..clamp(position(end) + 1).max(start)
}

/// A decimal integer without a plus sign, leading zeros or spaces.
#[must_use]
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text.split_first()? {
        (b'-', digits) => (true, digits),
        _ => (false, text),
    };
    match digits {
        [b'0'] => return (!negative).then_some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    digits.iter().try_fold(0_i64, |number, &digit| {
        let digit = i64::from(digit.is_ascii_digit().then(|| digit - b'0')?);
        let number = number.checked_mul(10)?;
        if negative { number.checked_sub(digit) } else { number.checked_add(digit) }
    })
}

/// A double other than NaN. Infinity must be spelled out, and underflow to zero is an error.
pub(crate) fn parse_double(text: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(text).ok()?;
    if let Some((sign @ ("" | "+" | "-"), digits)) = text.split_once("0x") {
        return i64::from_str_radix(&format!("{sign}0{digits}"), 16)
            .ok()
            .filter(|_| !digits.is_empty())
            .map(|n| n as f64);
    }
    let number: f64 = text.parse().ok().filter(|number: &f64| !number.is_nan())?;
    let mantissa = text.split(['e', 'E']).next()?;
    let has_digits = || mantissa.contains(|c| ('1'..='9').contains(&c));
    (!((number.is_infinite() || number == 0.0) && has_digits())).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_parsed_as_strictly_as_in_redis() {
        for number in [0, -1, i64::MAX, i64::MIN] {
            assert_eq!(parse_integer(number.to_string().as_bytes()), Some(number));
        }
        for text in ["9223372036854775808", "", "-", "-0", "01", "+1", " 1", "1 ", "1e3"] {
            assert_eq!(parse_integer(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn doubles_out_of_range_are_refused() {
        assert_eq!(parse_double(b"-inf"), Some(f64::NEG_INFINITY));
        assert_eq!(parse_double(b"0e5"), Some(0.0));
        for text in ["", "nan", " 1", "1e999", "1e-999"] {
            assert_eq!(parse_double(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn index_ranges_are_clamped() {
        let ends = [(0, -1), (-2, 9), (3, 1), (-9, -6), (i64::MIN, i64::MAX)];
        assert_eq!(
            ends.map(|(start, end)| index_range(start, end, 5)),
            [0..5, 3..5, 3..3, 0..0, 0..5]
        );
    }
}
