//! The `cmsgpack` library. As in Redis, the binary and extension types are not supported.

use mlua::{Error, Result, Table, Value};
use rmp::Marker;
use rmp::encode::{self, ByteBuf};

use crate::meter::VALUE;
use crate::native::{Buffer, Call, Library, MAX_NESTING, MAX_RESULTS, number};

/// Tables at this depth are packed as nil, which ends cycles.
const MAX_PACK_DEPTH: usize = 16;

/// Adds the functions.
pub fn install(cmsgpack: &Library<'_>) -> Result<()> {
    cmsgpack.table().raw_set("_NAME", "cmsgpack")?;
    cmsgpack.table().raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    cmsgpack.add("pack", pack)?;
    cmsgpack.add_multi("unpack", |call| unpack(call, 0, 0))?;
    cmsgpack.add_multi("unpack_one", |call| unpack(call, 1, call.integer_or(2, 0)?))?;
    cmsgpack
        .add_multi("unpack_limit", |call| unpack(call, call.integer(2)?, call.integer_or(3, 0)?))
}

fn pack(call: &Call<'_>) -> Result<Value> {
    if call.count() == 0 {
        return Err(call.bad_argument(0, "MessagePack pack needs input."));
    }
    let mut packer = Packer { call, out: call.buffer(), header: ByteBuf::new() };
    (1..=call.count()).try_for_each(|at| packer.value(call.arg(at), 0))?;
    packer.out.finish()
}

struct Packer<'a> {
    call: &'a Call<'a>,
    out: Buffer<'a>,
    header: ByteBuf,
}

impl Packer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.call.spend(VALUE)?;
        match *value {
            Value::Boolean(flag) => self.write(|out| encode::write_bool(out, flag)),
            Value::Integer(number) => self.write(|out| encode::write_sint(out, number)),
            Value::Number(0.0) => self.write(|out| encode::write_sint(out, 0)),
            Value::Number(number) if f64::from(number as f32) == number => {
                self.write(|out| encode::write_f32(out, number as f32))
            }
            Value::Number(number) => self.write(|out| encode::write_f64(out, number)),
            Value::String(ref text) => {
                let text = text.as_bytes();
                self.write(|out| encode::write_str_len(out, text.len() as u32))?;
                self.out.push(&text)
            }
            Value::Table(ref table) if depth < MAX_PACK_DEPTH => self.table(table, depth),
            _ => self.write(encode::write_nil),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let mut count = 0;
        let mut highest = Some(0);
        self.call.entries(table, depth, &mut |key, _| {
            count += 1;
            let index = key.as_integer().filter(|&index| index > 0);
            highest = highest.zip(index).map(|(highest, index)| index.max(highest));
            Ok(())
        })?;
        if highest == Some(count.into()) {
            self.write(|out| encode::write_array_len(out, count))?;
            return (1..=count).try_for_each(|index| self.value(&table.raw_get(index)?, depth + 1));
        }
        self.write(|out| encode::write_map_len(out, count))?;
        self.call.entries(table, depth, &mut |key, value| {
            self.value(&key, depth + 1)?;
            self.value(&value, depth + 1)
        })
    }

    fn write<T, E>(
        &mut self,
        encode: impl FnOnce(&mut ByteBuf) -> std::result::Result<T, E>,
    ) -> Result<()> {
        self.header.as_mut_vec().clear();
        encode(&mut self.header).map_err(|_| Error::runtime("cannot encode MessagePack"))?;
        self.out.push(self.header.as_slice())
    }
}

/// Returns all values if both numbers are 0; otherwise the next offset and up to `limit` values.
fn unpack(call: &Call<'_>, limit: i64, offset: i64) -> Result<Vec<Value>> {
    let input = call.bytes(1)?;
    let (Ok(limit), Ok(offset)) = (usize::try_from(limit), usize::try_from(offset)) else {
        let message =
            format!("Invalid request to unpack with offset of {offset} and limit of {limit}.");
        return Err(Error::runtime(message));
    };
    let Some(rest) = input.get(offset..) else {
        let length = input.len();
        return Err(Error::runtime(format!(
            "Start offset {offset} greater than input length {length}."
        )));
    };
    let all = limit == 0 && offset == 0;
    let mut unpacker = Unpacker { call, rest };
    let mut values = Vec::new();
    while !unpacker.rest.is_empty() && (all || values.len() < limit) {
        if values.len() == MAX_RESULTS {
            return Err(Error::runtime(
                "stack overflow (too many return values at once; \
                 use unpack_one or unpack_limit instead.)",
            ));
        }
        values.push(unpacker.value(0)?);
    }
    if !all {
        let left = unpacker.rest.len();
        values.insert(0, Value::Integer(if left == 0 { -1 } else { (input.len() - left) as i64 }));
    }
    Ok(values)
}

struct Unpacker<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.call.spend(VALUE)?;
        let marker = Marker::from_u8(self.unsigned(1)? as u8);
        let length = match marker {
            Marker::FixStr(length) | Marker::FixArray(length) | Marker::FixMap(length) => {
                length.into()
            }
            Marker::Str8 => self.unsigned(1)?,
            Marker::Str16 | Marker::Array16 | Marker::Map16 => self.unsigned(2)?,
            Marker::Str32 | Marker::Array32 | Marker::Map32 => self.unsigned(4)?,
            _ => return self.scalar(marker),
        } as usize;
        match marker {
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                self.call.string(self.take(length)?)
            }
            _ if depth == MAX_NESTING => {
                Err(Error::runtime("Too many nested data structures in input."))
            }
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => self.array(length, depth),
            _ => self.map(length, depth),
        }
    }

    fn scalar(&mut self, marker: Marker) -> Result<Value> {
        Ok(match marker {
            Marker::Null => Value::Nil,
            Marker::True => Value::Boolean(true),
            Marker::False => Value::Boolean(false),
            Marker::FixPos(number) => Value::Integer(number.into()),
            Marker::FixNeg(number) => Value::Integer(number.into()),
            Marker::U8 => Value::Number(self.unsigned(1)? as f64),
            Marker::U16 => Value::Number(self.unsigned(2)? as f64),
            Marker::U32 => Value::Number(self.unsigned(4)? as f64),
            Marker::U64 => Value::Number(self.unsigned(8)? as f64),
            Marker::I8 => Value::Number((self.unsigned(1)? as i8).into()),
            Marker::I16 => Value::Number((self.unsigned(2)? as i16).into()),
            Marker::I32 => Value::Number((self.unsigned(4)? as i32).into()),
            Marker::I64 => Value::Number(self.unsigned(8)?.cast_signed() as f64),
            Marker::F32 => Value::Number(f32::from_bits(self.unsigned(4)? as u32).into()),
            Marker::F64 => Value::Number(f64::from_bits(self.unsigned(8)?)),
            _ => return Err(Error::runtime("Bad data format in input.")),
        })
    }

    /// The table grows as it does in Redis, because the length of one with nils depends on that.
    fn array(&mut self, length: usize, depth: usize) -> Result<Value> {
        let table = self.call.new_table(0)?;
        for index in 1..=length {
            table.raw_seti(index, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, length: usize, depth: usize) -> Result<Value> {
        let table = self.call.new_table(0)?;
        for _ in 0..length {
            let key = self.value(depth + 1)?;
            let value = self.value(depth + 1)?;
            if key.is_nil() {
                return Err(Error::runtime("table index is nil"));
            }
            if number(&key).is_some_and(f64::is_nan) {
                return Err(Error::runtime("table index is NaN"));
            }
            table.raw_set(key, value)?;
        }
        Ok(Value::Table(table))
    }

    fn unsigned(&mut self, size: usize) -> Result<u64> {
        Ok(self.take(size)?.iter().fold(0, |number, &byte| (number << 8) | u64::from(byte)))
    }

    fn take(&mut self, size: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..size).ok_or_else(|| Error::runtime("Missing bytes in input."))
    }
}
