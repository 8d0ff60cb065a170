//! The value types, and the decoding of strings, lists, sets, sorted sets and hashes.

use std::io::Read;

use crate::error::{Error, ErrorKind};
use crate::header::Dialect;
use crate::input::{Input, Oversized};
use crate::item::{EXPIRING_SET, Element, Kind};
use crate::opaque;
use crate::packed::{Format, Packed, Scalar};
use crate::stream::Stream;

pub(crate) const HASH_TEMPLATE: &str = "a hash template of Redis 8.10";
const INVALID_SCORE: &str = "a score that is not a number";

/// How a value is stored, which its type byte determines.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Encoding {
    String,
    /// A count, and that many elements.
    Plain(Shape),
    /// One container.
    Packed(Shape, Format),
    /// A list as a count, and that many containers.
    Quicklist(Format),
    /// With the version of the stream format, from 1.
    Stream(u8),
    Module,
    Array,
    Bitmap,
    /// A set whose members expire, as one container or not.
    ExpiringSet {
        is_packed: bool,
    },
}

/// What one element consists of.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shape {
    ListElement,
    SetMember,
    /// Inside a container a score is always text or an integer.
    TextScored,
    BinaryScored,
    Field(FieldExpiry),
}

/// How the expiry of a hash field is stored. In a container it is always absolute and comes last.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FieldExpiry {
    Absent,
    /// Before the field; 0 means none.
    Absolute,
    /// Before the field, counted from 1 at the earliest expiry, which precedes the hash.
    Relative,
    /// After the value, in eight bytes.
    Trailing,
}

impl Encoding {
    pub(crate) fn of(type_byte: u8, dialect: Dialect) -> Result<Encoding, ErrorKind> {
        let hash = Shape::Field(FieldExpiry::Absent);
        Ok(match (type_byte, dialect) {
            (0, _) => Encoding::String,
            (1, _) => Encoding::Plain(Shape::ListElement),
            (2, _) => Encoding::Plain(Shape::SetMember),
            (3, _) => Encoding::Plain(Shape::TextScored),
            (4, _) => Encoding::Plain(hash),
            (5, _) => Encoding::Plain(Shape::BinaryScored),
            (6, _) => {
                return Err(ErrorKind::Unsupported("a module value of a Redis 4.0 prerelease"));
            }
            (7, _) => Encoding::Module,
            (9, _) => Encoding::Packed(hash, Format::Zipmap),
            (10, _) => Encoding::Packed(Shape::ListElement, Format::Ziplist),
            (11, _) => Encoding::Packed(Shape::SetMember, Format::Intset),
            (12, _) => Encoding::Packed(Shape::TextScored, Format::Ziplist),
            (13, _) => Encoding::Packed(hash, Format::Ziplist),
            (14, _) => Encoding::Quicklist(Format::Ziplist),
            (15, _) => Encoding::Stream(1),
            (16, _) => Encoding::Packed(hash, Format::Listpack),
            (17, _) => Encoding::Packed(Shape::TextScored, Format::Listpack),
            (18, _) => Encoding::Quicklist(Format::Listpack),
            (19, _) => Encoding::Stream(2),
            (20, _) => Encoding::Packed(Shape::SetMember, Format::Listpack),
            (21, _) => Encoding::Stream(3),
            (22, Dialect::Valkey) => Encoding::Plain(Shape::Field(FieldExpiry::Trailing)),
            (22, Dialect::Redis) => Encoding::Plain(Shape::Field(FieldExpiry::Absolute)),
            (23, Dialect::Redis) => {
                Encoding::Packed(Shape::Field(FieldExpiry::Absolute), Format::Listpack)
            }
            (24, Dialect::Redis) => Encoding::Plain(Shape::Field(FieldExpiry::Relative)),
            (25, Dialect::Redis) => {
                Encoding::Packed(Shape::Field(FieldExpiry::Relative), Format::Listpack)
            }
            (26, Dialect::Redis) => Encoding::Stream(4),
            (27, Dialect::Redis) => Encoding::Stream(5),
            (28, Dialect::Redis) => Encoding::Array,
            (29..=32, Dialect::Redis) => return Err(ErrorKind::Unsupported(HASH_TEMPLATE)),
            (33, Dialect::Redis) => Encoding::Bitmap,
            (34 | 35, Dialect::Redis) => Encoding::ExpiringSet { is_packed: type_byte == 34 },
            (23, Dialect::Valkey) => {
                return Err(ErrorKind::Unsupported("a path hash of Valkey 9.2"));
            }
            _ => return Err(ErrorKind::UnknownType(type_byte)),
        })
    }
}

/// The unread part of a value.
#[derive(Debug)]
pub(crate) enum Value {
    Finished,
    Plain { shape: Shape, left: u64, earliest_expiry_ms: u64 },
    Packed(Containers),
    Stream(Box<Stream>),
}

impl Value {
    /// Reads up to the first element. A value of an unsupported type is skipped entirely.
    pub(crate) fn open(
        input: &mut Input<impl Read>,
        encoding: Encoding,
    ) -> Result<(Kind, Value), Error> {
        Ok(match encoding {
            Encoding::String => {
                let shape = Shape::ListElement;
                (Kind::String, Value::Plain { shape, left: 1, earliest_expiry_ms: 0 })
            }
            Encoding::Plain(shape) => {
                let earliest_expiry_ms = shape.earliest_expiry_ms(input)?;
                (shape.kind(), Value::Plain { shape, left: input.number()?, earliest_expiry_ms })
            }
            Encoding::Packed(shape, format) => {
                shape.earliest_expiry_ms(input)?;
                let one = Containers { shape, format, tagged: false, left: 1, current: None };
                (shape.kind(), Value::Packed(one))
            }
            Encoding::Quicklist(format) => {
                let shape = Shape::ListElement;
                let tagged = format == Format::Listpack;
                let left = input.number()?;
                (
                    Kind::List,
                    Value::Packed(Containers { shape, format, tagged, left, current: None }),
                )
            }
            Encoding::Stream(version) => {
                (Kind::Stream, Value::Stream(Box::new(Stream::open(input, version)?)))
            }
            Encoding::Module => (Kind::Unsupported(opaque::skip_module(input)?), Value::Finished),
            Encoding::Array => {
                opaque::skip_array(input)?;
                (Kind::Unsupported("array".to_owned()), Value::Finished)
            }
            Encoding::Bitmap => {
                input.skip_numbers(1).and_then(|()| input.skip_string())?;
                (Kind::Unsupported("bitmap".to_owned()), Value::Finished)
            }
            Encoding::ExpiringSet { is_packed } => {
                opaque::skip_expiring_set(input, is_packed)?;
                (Kind::Unsupported(EXPIRING_SET.to_owned()), Value::Finished)
            }
        })
    }

    pub(crate) fn next(&mut self, input: &mut Input<impl Read>) -> Result<Option<Element>, Error> {
        match self {
            Value::Finished | Value::Plain { left: 0, .. } => Ok(None),
            Value::Plain { shape, left, earliest_expiry_ms } => {
                *left -= 1;
                let element = shape.read(input, *earliest_expiry_ms)?;
                Ok(Some(element.unwrap_or_else(Element::from)))
            }
            Value::Packed(containers) => containers.next(input),
            Value::Stream(stream) => stream.next(input),
        }
    }
}

/// The unread containers of a value.
#[derive(Debug)]
pub(crate) struct Containers {
    shape: Shape,
    format: Format,
    /// A tag before each says whether it is a container or one large element.
    tagged: bool,
    left: u64,
    current: Option<Packed>,
}

impl Containers {
    fn next(&mut self, input: &mut Input<impl Read>) -> Result<Option<Element>, Error> {
        const PLAIN: u64 = 1;
        const PACKED: u64 = 2;
        loop {
            if let Some(packed) = &mut self.current
                && !packed.is_finished()?
            {
                return self.shape.unpack(packed).map(Some);
            }
            self.current = None;
            if self.left == 0 {
                return Ok(None);
            }
            self.left -= 1;
            let offset = input.offset();
            let tag = if self.tagged { input.number()? } else { PACKED };
            if tag != PLAIN && tag != PACKED {
                return Err(Error::damaged(offset, "invalid type of a list node"));
            }
            match input.string()? {
                Err(oversized) => return Ok(Some(oversized.into())),
                Ok(bytes) if tag == PLAIN => return Ok(Some(Element::Value(bytes))),
                Ok(bytes) => self.current = Some(Packed::new(self.format, bytes, offset)?),
            }
        }
    }
}

impl Shape {
    fn kind(self) -> Kind {
        match self {
            Shape::ListElement => Kind::List,
            Shape::SetMember => Kind::Set,
            Shape::TextScored | Shape::BinaryScored => Kind::SortedSet,
            Shape::Field(_) => Kind::Hash,
        }
    }

    fn earliest_expiry_ms(self, input: &mut Input<impl Read>) -> Result<u64, Error> {
        match self {
            Shape::Field(FieldExpiry::Relative) => input.array().map(u64::from_le_bytes),
            _ => Ok(0),
        }
    }

    /// Reads an element from the file.
    fn read(
        self,
        input: &mut Input<impl Read>,
        earliest_expiry_ms: u64,
    ) -> Result<Result<Element, Oversized>, Error> {
        let offset = input.offset();
        let (member, score) = match self {
            Shape::ListElement | Shape::SetMember => {
                return Ok(input.string()?.map(Element::Value));
            }
            Shape::Field(expiry) => return read_field(input, expiry, earliest_expiry_ms),
            Shape::TextScored => (input.string()?, read_text_score(input)?),
            Shape::BinaryScored => (input.string()?, f64::from_le_bytes(input.array()?)),
        };
        if score.is_nan() {
            return Err(Error::damaged(offset, INVALID_SCORE));
        }
        Ok(member.map(|member| Element::Scored { member, score }))
    }

    /// Takes an element from a container.
    fn unpack(self, packed: &mut Packed) -> Result<Element, Error> {
        let first = packed.string()?;
        Ok(match self {
            Shape::ListElement | Shape::SetMember => Element::Value(first),
            Shape::TextScored | Shape::BinaryScored => {
                let score = match packed.scalar()? {
                    Scalar::Integer(integer) => integer as f64,
                    Scalar::String(text) => parse_score(&text),
                };
                if score.is_nan() {
                    return Err(packed.damaged(INVALID_SCORE));
                }
                Element::Scored { member: first, score }
            }
            Shape::Field(expiry) => {
                let value = packed.string()?;
                let expires_at_ms = match expiry {
                    FieldExpiry::Absent => None,
                    _ => Some(packed.unsigned()?).filter(|ms| *ms != 0),
                };
                Element::Field { name: first, value, expires_at_ms }
            }
        })
    }
}

fn read_field(
    input: &mut Input<impl Read>,
    expiry: FieldExpiry,
    earliest_expiry_ms: u64,
) -> Result<Result<Element, Oversized>, Error> {
    let mut expires_at_ms = match expiry {
        FieldExpiry::Absent | FieldExpiry::Trailing => None,
        FieldExpiry::Absolute => Some(input.number()?).filter(|ms| *ms != 0),
        // Redis subtracts without a check, so a stale earliest expiry makes the difference wrap.
        FieldExpiry::Relative => {
            input.number()?.checked_sub(1).map(|ms| ms.wrapping_add(earliest_expiry_ms))
        }
    };
    let name = input.string()?;
    let value = input.string()?;
    if let FieldExpiry::Trailing = expiry {
        expires_at_ms = input.expiry()?;
    }
    Ok(name.and_then(|name| Ok(Element::Field { name, value: value?, expires_at_ms })))
}

fn read_text_score(input: &mut Input<impl Read>) -> Result<f64, Error> {
    Ok(match input.byte()? {
        253 => f64::NAN,
        254 => f64::INFINITY,
        255 => f64::NEG_INFINITY,
        len => parse_score(&input.bytes(len.into())?),
    })
}

/// NaN unless the text is a number.
fn parse_score(text: &[u8]) -> f64 {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}
