//! The `struct` library: conversions between values and C structures of a little-endian LP64 host.

use mlua::{Error, Result, Value};

use crate::native::{Call, Library, MAX_RESULTS, c_string, tail};

const MAX_INTEGER_SIZE: usize = 32;
const MAX_ALIGNMENT: usize = 8;

/// Adds the functions.
pub fn install(library: &Library<'_>) -> Result<()> {
    library.add("pack", pack)?;
    library.add_multi("unpack", unpack)?;
    library.add("size", size)
}

fn pack(call: &Call<'_>) -> Result<Value> {
    let format = call.bytes(1)?;
    let mut format = Format::new(call, &format);
    let mut out = call.buffer();
    let mut at = 1;
    while let Some(field) = format.next_field(out.size())? {
        out.push([0; MAX_INTEGER_SIZE].get(..field.padding).unwrap_or_default())?;
        at += usize::from(field.kind != Kind::Padding);
        let bits = match field.kind {
            Kind::Padding => 0,
            Kind::Signed | Kind::Unsigned => match call.number(at)? {
                number if number < 0.0 => (number as i64).cast_unsigned(),
                number => number as u64,
            },
            Kind::Float => (call.number(at)? as f32).to_bits().into(),
            Kind::Double => call.number(at)?.to_bits(),
            Kind::Chars | Kind::Terminated => {
                let text = call.bytes(at)?;
                let text = text.get(..if field.size == 0 { text.len() } else { field.size });
                out.push(text.ok_or_else(|| call.bad_argument(at + 1, "string too short"))?)?;
                if field.kind == Kind::Terminated {
                    out.push(&[0])?;
                }
                continue;
            }
        };
        let mut bytes = bits.to_le_bytes().to_vec();
        bytes.resize(field.size, 0);
        if format.big_endian {
            bytes.reverse();
        }
        out.push(&bytes)?;
    }
    out.finish()
}

fn unpack(call: &Call<'_>) -> Result<Vec<Value>> {
    let format = call.bytes(1)?;
    let data = call.bytes(2)?;
    let mut offset = usize::try_from(call.integer_or(3, 1)?.saturating_sub(1))
        .map_err(|_| call.bad_argument(3, "offset must be 1 or greater"))?;
    let mut format = Format::new(call, &format);
    let mut values = Vec::new();
    while let Some(Field { kind, mut size, padding }) = format.next_field(offset)? {
        offset += padding;
        if values.len() == MAX_RESULTS {
            return Err(Error::runtime("stack overflow (too many results)"));
        }
        if kind == Kind::Chars && size == 0 {
            let previous = call.coerce_number(&values.pop().unwrap_or_default())?;
            let previous =
                previous.ok_or_else(|| Error::runtime("format 'c0' needs a previous size"))?;
            size = usize::try_from(previous as i64).unwrap_or(usize::MAX);
        }
        let bytes = data.get(offset..).and_then(|rest| rest.get(..size));
        let bytes = bytes.ok_or_else(|| call.bad_argument(2, "data string too short"))?;
        match kind {
            Kind::Padding => {}
            Kind::Chars => values.push(call.string(bytes)?),
            Kind::Terminated => {
                let text = c_string(tail(&data, offset));
                size = text.len() + 1;
                if offset + size > data.len() {
                    return Err(Error::runtime("unfinished string in data"));
                }
                values.push(call.string(text)?);
            }
            _ => values.push(Value::Number(read_number(kind, bytes, format.big_endian))),
        }
        offset += size;
    }
    values.push(Value::Number((offset + 1) as f64));
    Ok(values)
}

fn read_number(kind: Kind, bytes: &[u8], big_endian: bool) -> f64 {
    let append = |bits: u64, &byte: &u8| (bits << 8) | u64::from(byte);
    let bits =
        if big_endian { bytes.iter().fold(0, append) } else { bytes.iter().rfold(0, append) };
    match kind {
        Kind::Float => f32::from_bits(bits as u32).into(),
        Kind::Double => f64::from_bits(bits),
        Kind::Signed => {
            let unused = 64 - 8 * bytes.len().clamp(1, 8);
            ((bits << unused).cast_signed() >> unused) as f64
        }
        _ => bits as f64,
    }
}

fn size(call: &Call<'_>) -> Result<Value> {
    let format = call.bytes(1)?;
    let mut format = Format::new(call, &format);
    let mut total = 0;
    while let Some(field) = format.next_field(total)? {
        match (field.kind, field.size) {
            (Kind::Terminated, _) => {
                return Err(call.bad_argument(1, "option 's' has no fixed size"));
            }
            (Kind::Chars, 0) => return Err(call.bad_argument(1, "option 'c0' has no fixed size")),
            _ => total += field.padding + field.size,
        }
    }
    Ok(Value::Number(total as f64))
}

/// The rest of a format string, and the options read so far.
struct Format<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
    big_endian: bool,
    alignment: usize,
}

struct Field {
    kind: Kind,
    size: usize,
    /// Bytes before it, for alignment.
    padding: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Double,
    Padding,
    Chars,
    Terminated,
}

impl<'a> Format<'a> {
    fn new(call: &'a Call<'a>, format: &'a [u8]) -> Self {
        Format { call, rest: format, big_endian: false, alignment: 1 }
    }

    fn next_field(&mut self, offset: usize) -> Result<Option<Field>> {
        while let Some(&option) = self.rest.split_off_first().filter(|&&option| option != 0) {
            self.call.spend(4)?;
            let integer = if option.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
            let (kind, size) = match option {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => match self.count(4)? {
                    size @ ..=MAX_INTEGER_SIZE => (integer, size),
                    size => {
                        return Err(Error::runtime(format!(
                            "integral size {size} is larger than limit of {MAX_INTEGER_SIZE}"
                        )));
                    }
                },
                b'f' => (Kind::Float, 4),
                b'd' => (Kind::Double, 8),
                b'x' => (Kind::Padding, 1),
                b'c' => (Kind::Chars, self.count(1)?),
                b's' => (Kind::Terminated, 0),
                _ => {
                    self.set_option(option)?;
                    continue;
                }
            };
            let unit = if kind == Kind::Chars { 1 } else { size.clamp(1, self.alignment) };
            let padding = (unit - (offset & (unit - 1))) & (unit - 1);
            return Ok(Some(Field { kind, size, padding }));
        }
        Ok(None)
    }

    fn set_option(&mut self, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.big_endian = option == b'>',
            b'!' => match self.count(MAX_ALIGNMENT)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                other => {
                    return Err(Error::runtime(format!("alignment {other} is not a power of 2")));
                }
            },
            _ => {
                let why = format!("invalid format option '{}'", char::from(option));
                return Err(self.call.bad_argument(1, why));
            }
        }
        Ok(())
    }

    fn count(&mut self, default: usize) -> Result<usize> {
        let mut count = None;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            self.call.spend(1)?;
            self.rest = rest;
            count = Some(count.unwrap_or(0) * 10 + usize::from(digit - b'0'));
            if count > Some(i32::MAX as usize) {
                return Err(Error::runtime("integral size overflow"));
            }
        }
        Ok(count.unwrap_or(default))
    }
}
