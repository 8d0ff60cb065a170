//! The reply to a Redis command, independent of the protocol version.

mod tokens;

use bytes::{Buf, BufMut, Bytes, BytesMut};

pub use self::tokens::{Token, Tokens};
use crate::codec::{DecodeError, get_bytes, get_flag, get_size, put_bytes, put_flag, put_size};

/// A RESP3 value. Each variant says what it becomes in RESP2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A null bulk string.
    Null,
    /// A null array.
    NullArray,
    /// A status such as `OK`.
    Simple(Bytes),
    /// An error: its code, a space and a text.
    Error(Bytes),
    /// An integer.
    Integer(i64),
    /// A byte string.
    Bulk(Bytes),
    /// A formatted [double](Frame::double); a bulk string.
    Double(Bytes),
    /// Decimal digits; a bulk string.
    BigNumber(Bytes),
    /// A format of three letters, a colon and a text; a bulk string of the text.
    Verbatim(Bytes),
    /// 1 or 0.
    Boolean(bool),
    /// An array.
    Array(Vec<Frame>),
    /// An array.
    Set(Vec<Frame>),
    /// A flat array of keys and values.
    Map(Vec<(Frame, Frame)>),
    /// An array of pairs in RESP3, a flat array in RESP2: members with their scores.
    Pairs(Vec<(Frame, Frame)>),
    /// A map in RESP3, an array of pairs in RESP2: the streams of XREAD.
    Keyed(Vec<(Frame, Frame)>),
}

impl Frame {
    /// `+OK`
    pub const OK: Frame = Frame::simple("OK");
    /// The deepest nesting; a frame without children has depth 1.
    pub const MAX_DEPTH: usize = 128;
    /// What each frame adds to [`Frame::weight`], besides its bytes.
    pub const OVERHEAD: usize = 10;

    /// A status.
    #[must_use]
    pub const fn simple(text: &'static str) -> Frame {
        Frame::Simple(Bytes::from_static(text.as_bytes()))
    }

    /// A constant bulk string.
    #[must_use]
    pub const fn text(text: &'static str) -> Frame {
        Frame::Bulk(Bytes::from_static(text.as_bytes()))
    }

    /// A count as an integer.
    pub fn count(count: impl TryInto<i64>) -> Frame {
        Frame::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// A bulk string or a null.
    #[must_use]
    pub fn optional(bytes: Option<Bytes>) -> Frame {
        bytes.map_or(Frame::Null, Frame::Bulk)
    }

    /// An array of bulk strings.
    pub fn bulks(items: impl IntoIterator<Item = Bytes>) -> Frame {
        Frame::Array(items.into_iter().map(Frame::Bulk).collect())
    }

    /// A double as Redis prints it.
    #[must_use]
    pub fn double(number: f64) -> Frame {
        Frame::Double(shortest_double(number).into())
    }

    /// Upper bound on its encoded size.
    #[must_use]
    #[inline]
    pub fn weight(&self) -> usize {
        match self {
            // Most items of a long reply are such, and need no call.
            Frame::Bulk(bytes) => Frame::OVERHEAD + bytes.len(),
            _ => Frame::OVERHEAD + self.content_weight(),
        }
    }

    fn content_weight(&self) -> usize {
        match self {
            Frame::Null | Frame::NullArray | Frame::Integer(_) | Frame::Boolean(_) => 0,
            Frame::Simple(bytes)
            | Frame::Error(bytes)
            | Frame::Bulk(bytes)
            | Frame::Double(bytes)
            | Frame::BigNumber(bytes)
            | Frame::Verbatim(bytes) => bytes.len(),
            Frame::Array(items) | Frame::Set(items) => items.iter().map(Frame::weight).sum(),
            Frame::Map(pairs) | Frame::Pairs(pairs) | Frame::Keyed(pairs) => {
                pairs.iter().map(|(key, value)| key.weight() + value.weight()).sum()
            }
        }
    }

    /// Appends its wire format: a kind byte and its fields.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u8(self.kind());
        match self {
            Frame::Null | Frame::NullArray => {}
            Frame::Integer(number) => out.put_i64_le(*number),
            Frame::Boolean(flag) => put_flag(out, *flag),
            Frame::Simple(bytes)
            | Frame::Error(bytes)
            | Frame::Bulk(bytes)
            | Frame::Double(bytes)
            | Frame::BigNumber(bytes)
            | Frame::Verbatim(bytes) => put_bytes(out, bytes),
            Frame::Array(items) | Frame::Set(items) => {
                put_size(out, items.len());
                items.iter().for_each(|item| item.encode(out));
            }
            Frame::Map(pairs) | Frame::Pairs(pairs) | Frame::Keyed(pairs) => {
                put_size(out, pairs.len());
                pairs.iter().flat_map(|(key, value)| [key, value]).for_each(|one| one.encode(out));
            }
        }
    }

    /// Appends what precedes the children of a container like this one with so many.
    fn encode_header(&self, len: usize, out: &mut BytesMut) {
        out.put_u8(self.kind());
        put_size(out, len);
    }

    const fn kind(&self) -> u8 {
        match self {
            Frame::Null => 1,
            Frame::NullArray => 2,
            Frame::Simple(_) => 3,
            Frame::Error(_) => 4,
            Frame::Integer(_) => 5,
            Frame::Bulk(_) => 6,
            Frame::Double(_) => 7,
            Frame::BigNumber(_) => 8,
            Frame::Verbatim(_) => 9,
            Frame::Boolean(_) => 10,
            Frame::Array(_) => 11,
            Frame::Set(_) => 12,
            Frame::Map(_) => 13,
            Frame::Pairs(_) => 14,
            Frame::Keyed(_) => 15,
        }
    }

    /// Takes what [`Frame::encode`] appended.
    ///
    /// # Errors
    /// [`DecodeError`] if it is malformed or nested too deep.
    pub fn decode(input: &mut Bytes) -> Result<Frame, DecodeError> {
        Frame::decode_within(input, Frame::MAX_DEPTH)
    }

    fn decode_within(input: &mut Bytes, depth: usize) -> Result<Frame, DecodeError> {
        let depth = depth.checked_sub(1).ok_or(DecodeError("a reply is nested too deep"))?;
        let child = |input: &mut Bytes| Frame::decode_within(input, depth);
        let items = |input: &mut Bytes| -> Result<Vec<_>, DecodeError> {
            (0..get_size(input)?).map(|_| child(input)).collect()
        };
        let pairs = |input: &mut Bytes| -> Result<Vec<_>, DecodeError> {
            (0..get_size(input)?).map(|_| Ok((child(input)?, child(input)?))).collect()
        };
        Ok(match input.try_get_u8()? {
            1 => Frame::Null,
            2 => Frame::NullArray,
            3 => Frame::Simple(get_bytes(input)?),
            4 => Frame::Error(get_bytes(input)?),
            5 => Frame::Integer(input.try_get_i64_le()?),
            6 => Frame::Bulk(get_bytes(input)?),
            7 => Frame::Double(get_bytes(input)?),
            8 => Frame::BigNumber(get_bytes(input)?),
            9 => Frame::Verbatim(get_bytes(input)?),
            10 => Frame::Boolean(get_flag(input)?),
            11 => Frame::Array(items(input)?),
            12 => Frame::Set(items(input)?),
            13 => Frame::Map(pairs(input)?),
            14 => Frame::Pairs(pairs(input)?),
            15 => Frame::Keyed(pairs(input)?),
            _ => return Err(DecodeError("unknown kind of reply")),
        })
    }
}

/// A number in the fewest digits that identify it, laid out as by Redis.
#[must_use]
pub fn shortest_double(number: f64) -> String {
    if !number.is_finite() || number == 0.0 {
        return number.to_string().to_lowercase();
    }
    if number.fract() == 0.0 && number.abs() <= (1_u64 << 62) as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or_default();
    let exponent: isize = exponent.parse().unwrap_or_default();
    let decimals =
        mantissa.split_once('.').map_or(0, |(_, digits)| digits.len().cast_signed()) - exponent;
    // Up to seven zeros may end an integer, and six decimals any number that is not close to one.
    if (-7..7).contains(&decimals) || exponent.abs() < 4 {
        number.to_string()
    } else {
        format!("{mantissa}e{exponent:+}")
    }
}

/// A number as C's `%.{precision}g` prints it.
#[must_use]
pub fn format_double(number: f64, precision: usize) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }
    if precision >= 14 && number.fract() == 0.0 && number.abs() < 1e14 && number != 0.0 {
        return (number as i64).to_string();
    }
    let trimmed = |digits: &str| match digits.contains('.') {
        true => digits.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => digits.to_owned(),
    };
    let decimals = precision.saturating_sub(1);
    let scientific = format!("{number:.decimals$e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or_default();
    let exponent: isize = exponent.parse().unwrap_or_default();
    match decimals.checked_add_signed(-exponent).filter(|_| exponent >= -4) {
        Some(decimals) => trimmed(&format!("{number:.decimals$}")),
        None => format!("{}e{exponent:+03}", trimmed(mantissa)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_are_printed_as_by_printf() {
        for (number, text) in [
            (0.0, "0"),
            (-0.0, "-0"),
            (-12.0, "-12"),
            (1.5, "1.5"),
            (1.1, "1.1000000000000001"),
            (1e16, "10000000000000000"),
            (1e17, "1e+17"),
            (0.0001, "0.0001"),
            (0.00001, "1.0000000000000001e-05"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::MAX, "1.7976931348623157e+308"),
        ] {
            assert_eq!(format_double(number, 17), text);
        }
        assert_eq!(format_double(1.1, 14), "1.1");
    }

    #[test]
    fn doubles_are_printed_as_by_redis() {
        for text in [
            "0",
            "-0",
            "-12",
            "1.1",
            "0.000001",
            "1e-7",
            "1.2345678e-5",
            "0.0012345678",
            "100000000000000000",
            "1e+21",
            "1.23456789012e+4",
            "-inf",
            "nan",
        ] {
            assert_eq!(shortest_double(text.parse().unwrap()), text);
        }
    }

    #[test]
    fn frames_round_trip_up_to_the_depth_limit() {
        let pairs = || vec![(Frame::text("a"), Frame::double(0.5))];
        let mut frame = Frame::Set(vec![
            Frame::Null,
            Frame::NullArray,
            Frame::OK,
            Frame::Error("ERR x".into()),
            Frame::Integer(-1),
            Frame::BigNumber("12".into()),
            Frame::Verbatim("txt:a".into()),
            Frame::Boolean(true),
            Frame::Map(pairs()),
            Frame::Pairs(pairs()),
            Frame::Keyed(pairs()),
        ]);
        for depth in 3..=Frame::MAX_DEPTH + 1 {
            let mut out = BytesMut::new();
            frame.encode(&mut out);
            assert!(out.len() <= frame.weight());
            let decoded = Frame::decode(&mut out.freeze()).ok();
            assert_eq!(decoded.as_ref(), (depth <= Frame::MAX_DEPTH).then_some(&frame));
            frame = Frame::Array(vec![frame]);
        }
    }
}
