//! Conversions between replies and Lua values.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_core::Frame;
use mlua::{Error, Lua, LuaString, Result, Table, Value};

use crate::Aborted;
use crate::failure::one_line;
use crate::meter::VALUE;
use crate::native::{Call, c_string, number, tail};

/// The weight from which a table is remembered, so that further references to it cost nothing.
const HEAVY: usize = 1024;

/// The reply of a command as a script sees it.
pub fn to_lua(call: &Call<'_>, resp3: bool, frame: &Frame) -> Result<Value> {
    let convert = |frame| to_lua(call, resp3, frame);
    let record = |field, value| call.record(field, value).map(Value::Table);
    let pair = |(key, value): &(Frame, Frame)| {
        sequence(call, 2, &mut [key, value].into_iter().map(|one| to_lua(call, resp3, one)))
    };
    match (frame, resp3) {
        (Frame::Null | Frame::NullArray, false) => Ok(Value::Boolean(false)),
        (Frame::Null | Frame::NullArray, true) => Ok(Value::Nil),
        (Frame::Simple(text), _) => record("ok", call.string(text)?),
        (Frame::Error(text), _) => record("err", call.string(&with_code(text))?),
        (Frame::Integer(number), _) => Ok(Value::Number(*number as f64)),
        (Frame::Bulk(text), _) | (Frame::Double(text) | Frame::BigNumber(text), false) => {
            call.string(text)
        }
        (Frame::Double(text), true) => {
            let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
            record("double", Value::Number(number.unwrap_or(f64::NAN)))
        }
        (Frame::BigNumber(text), true) => record("big_number", call.string(text)?),
        (Frame::Verbatim(text), false) => call.string(tail(text, 4)),
        (Frame::Verbatim(text), true) => {
            let verbatim = call.record("string", call.string(tail(text, 4))?)?;
            verbatim.raw_set("format", call.string(text.get(..3).unwrap_or_default())?)?;
            record("verbatim_string", Value::Table(verbatim))
        }
        (Frame::Boolean(flag), false) => Ok(Value::Integer((*flag).into())),
        (Frame::Boolean(flag), true) => Ok(Value::Boolean(*flag)),
        (Frame::Array(items), _) | (Frame::Set(items), false) => {
            sequence(call, items.len(), &mut items.iter().map(convert))
        }
        (Frame::Set(items), true) => {
            let mut entries = items.iter().map(|item| Ok((convert(item)?, Value::Boolean(true))));
            record("set", map(call, &mut entries)?)
        }
        (Frame::Map(pairs) | Frame::Pairs(pairs), false) => {
            let flat = pairs.iter().flat_map(|(key, value)| [key, value]);
            sequence(call, 2 * pairs.len(), &mut flat.map(convert))
        }
        (Frame::Map(pairs) | Frame::Keyed(pairs), true) => {
            let mut entries = pairs.iter().map(|(key, value)| Ok((convert(key)?, convert(value)?)));
            record("map", map(call, &mut entries)?)
        }
        (Frame::Pairs(pairs), true) | (Frame::Keyed(pairs), false) => {
            sequence(call, pairs.len(), &mut pairs.iter().map(pair))
        }
    }
}

/// An error text with `ERR` in front if it is a single word.
pub fn with_code(text: &[u8]) -> Vec<u8> {
    let (code, message) = match memchr::memchr(b' ', text) {
        Some(space) => text.split_at(space + 1),
        None => (b"ERR ".as_slice(), text),
    };
    [code, trim_newlines(message)].concat()
}

fn trim_newlines(mut text: &[u8]) -> &[u8] {
    while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = text {
        text = rest;
    }
    text
}

fn sequence(
    call: &Call<'_>,
    length: usize,
    items: &mut dyn Iterator<Item = Result<Value>>,
) -> Result<Value> {
    let table = call.new_table(length)?;
    (1..).zip(items).try_for_each(|(index, item)| table.raw_seti(index, item?))?;
    Ok(Value::Table(table))
}

fn map(
    call: &Call<'_>,
    entries: &mut dyn Iterator<Item = Result<(Value, Value)>>,
) -> Result<Value> {
    let table = call.new_table(0)?;
    for entry in entries {
        let (key, value) = entry?;
        call.spend(VALUE)?;
        table.raw_set(key, value)?;
    }
    Ok(Value::Table(table))
}

/// The result of a script as a reply. One that is too deep becomes an error reply, as in Redis.
pub fn from_lua(call: &Call<'_>, fields: &Fields, resp3: bool, value: &Value) -> Result<Frame> {
    let start = |heavy| Conversion { call, fields, resp3, weight: 0, heavy, incomplete: false };
    let mut first = start(Some(BTreeMap::new()));
    let mut frame = first.value(value, 1);
    if frame.is_ok() && first.incomplete {
        frame = start(None).value(value, 1);
    }
    frame.or_else(|error| match error.downcast_ref::<TooDeep>() {
        Some(too_deep) => Ok(Frame::Error(too_deep.to_string().into())),
        None => Err(error),
    })
}

/// The names of the fields that give a table a special meaning, interned once.
pub struct Fields([(Field, LuaString); 7]);

#[derive(Clone, Copy)]
enum Field {
    Error,
    Status,
    Double,
    BigNumber,
    Verbatim,
    Map,
    Set,
}

impl Fields {
    /// Interns them, in order of precedence.
    pub fn new(lua: &Lua) -> Result<Fields> {
        Ok(Fields([
            (Field::Error, lua.create_string("err")?),
            (Field::Status, lua.create_string("ok")?),
            (Field::Double, lua.create_string("double")?),
            (Field::BigNumber, lua.create_string("big_number")?),
            (Field::Verbatim, lua.create_string("verbatim_string")?),
            (Field::Map, lua.create_string("map")?),
            (Field::Set, lua.create_string("set")?),
        ]))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("ERR reached lua stack limit")]
struct TooDeep;

struct Conversion<'a> {
    call: &'a Call<'a>,
    fields: &'a Fields,
    resp3: bool,
    weight: usize,
    /// The weights of heavy tables by address. A few tables that refer to each other can stand for
    /// an enormous reply, so the first pass only weighs a table that it meets again.
    heavy: Option<BTreeMap<usize, usize>>,
    incomplete: bool,
}

impl Conversion<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<Frame> {
        if depth > Frame::MAX_DEPTH {
            return Err(Error::external(TooDeep));
        }
        self.add(Frame::OVERHEAD)?;
        Ok(match value {
            Value::String(text) => Frame::Bulk(self.copy(&text.as_bytes(), <[u8]>::to_vec)?),
            Value::Boolean(flag) if self.resp3 => Frame::Boolean(*flag),
            Value::Boolean(true) => Frame::Integer(1),
            Value::Integer(number) => Frame::Integer(*number),
            // What the conversion in C gives on x86-64.
            Value::Number(number) if number.is_nan() || *number >= i64::MAX as f64 => {
                Frame::Integer(i64::MIN)
            }
            Value::Number(number) => Frame::Integer(*number as i64),
            Value::Table(table) => self.table_once(table, depth)?,
            _ => Frame::Null,
        })
    }

    fn table_once(&mut self, table: &Table, depth: usize) -> Result<Frame> {
        let address = table.to_pointer().addr();
        if let Some(&weight) = self.heavy.as_ref().and_then(|heavy| heavy.get(&address)) {
            self.incomplete = true;
            return self.add(weight).map(|()| Frame::Null);
        }
        let before = self.weight;
        let frame = self.table(table, depth)?;
        if let Some(heavy) = self.heavy.as_mut().filter(|_| self.weight - before >= HEAVY) {
            heavy.insert(address, self.weight - before);
        }
        Ok(frame)
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<Frame> {
        self.call.spend(4 * VALUE)?;
        for (field, name) in &self.fields.0 {
            if let Some(frame) = self.special(*field, &table.raw_get(name)?, depth)? {
                return Ok(frame);
            }
        }
        let mut items = Vec::new();
        loop {
            match table.raw_get(items.len() + 1)? {
                Value::Nil => return Ok(Frame::Array(items)),
                item => items.push(self.value(&item, depth + 1)?),
            }
        }
    }

    fn special(&mut self, field: Field, value: &Value, depth: usize) -> Result<Option<Frame>> {
        Ok(Some(match (field, value) {
            (Field::Error, Value::String(text)) => {
                Frame::Error(self.copy(trim_newlines(c_string(&text.as_bytes())), one_line)?)
            }
            (Field::Status, Value::String(text)) => {
                Frame::Simple(self.copy(c_string(&text.as_bytes()), one_line)?)
            }
            (Field::Double, Value::Integer(_) | Value::Number(_)) => {
                let frame = Frame::double(number(value).unwrap_or_default());
                self.add(frame.weight() - Frame::OVERHEAD)?;
                frame
            }
            (Field::BigNumber, Value::String(text)) => {
                Frame::BigNumber(self.copy(&text.as_bytes(), one_line)?)
            }
            (Field::Verbatim, Value::Table(verbatim)) => {
                let parts = (verbatim.raw_get("format")?, verbatim.raw_get("string")?);
                let (Value::String(format), Value::String(text)) = parts else { return Ok(None) };
                let format = format.as_bytes();
                let text = text.as_bytes();
                self.add(4 + text.len())?;
                let format = format.iter().chain(b"   ").take(3);
                Frame::Verbatim(format.chain(b":").chain(text.iter()).copied().collect())
            }
            (Field::Map, Value::Table(map)) => {
                let mut pairs = Vec::new();
                self.call.entries(map, depth, &mut |key, value| {
                    pairs.push((self.value(&key, depth + 1)?, self.value(&value, depth + 1)?));
                    Ok(())
                })?;
                Frame::Map(pairs)
            }
            (Field::Set, Value::Table(set)) => {
                let mut items = Vec::new();
                self.call.entries(set, depth, &mut |key, _| {
                    items.push(self.value(&key, depth + 1)?);
                    Ok(())
                })?;
                Frame::Set(items)
            }
            _ => return Ok(None),
        }))
    }

    fn copy(&mut self, text: &[u8], copy: fn(&[u8]) -> Vec<u8>) -> Result<Bytes> {
        self.add(text.len()).map(|()| copy(text).into())
    }

    fn add(&mut self, weight: usize) -> Result<()> {
        self.weight += weight;
        if self.weight > self.call.meter.reply_limit() {
            return Err(self.call.meter.abort(Aborted::Reply));
        }
        self.call.spend(VALUE / 2 + weight / 64)
    }
}
