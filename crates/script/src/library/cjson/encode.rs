//! `cjson.encode`: a Lua value as JSON.

use kvorum_core::format_double;
use mlua::{Error, Result, Table, Value};

use super::options::{Options, Switch};
use crate::meter::VALUE;
use crate::native::{Buffer, Call, MAX_NESTING, number, tail, type_name};

/// Encodes the first argument.
pub fn encode(call: &Call<'_>, options: Options) -> Result<Value> {
    let mut encoder = Encoder { call, options, out: call.buffer() };
    encoder.value(call.arg(1), 0)?;
    encoder.out.finish()
}

struct Encoder<'a> {
    call: &'a Call<'a>,
    options: Options,
    out: Buffer<'a>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.call.spend(VALUE)?;
        match value {
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Integer(_) | Value::Number(_) => self.number(value),
            Value::Boolean(true) => self.out.push(b"true"),
            Value::Boolean(false) => self.out.push(b"false"),
            Value::Table(table) => match self.array_length(table, depth + 1)? {
                0 => self.object(table, depth + 1),
                length => self.array(table, length, depth + 1),
            },
            _ if value.is_nil() || value.is_null() => self.out.push(b"null"),
            _ => Err(refuse(type_name(value), "type not supported")),
        }
    }

    /// 0 if the table is encoded as an object.
    #[inline(never)]
    fn array_length(&self, table: &Table, depth: usize) -> Result<usize> {
        let Options { sparse_convert, sparse_ratio, sparse_safe, .. } = self.options;
        if depth > self.options.encode_max_depth.min(MAX_NESTING) {
            return Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        let mut count = 0_usize;
        let mut highest = Some(0);
        self.call.entries(table, 0, &mut |key, _| {
            count += 1;
            let index = key.as_usize().filter(|&index| index > 0);
            highest = highest.zip(index).map(|(highest, index)| index.max(highest));
            Ok(())
        })?;
        let length = highest.unwrap_or(0);
        let sparse =
            sparse_ratio > 0 && length > count.saturating_mul(sparse_ratio).max(sparse_safe);
        match sparse_convert {
            _ if !sparse => Ok(length),
            Switch::On => Ok(0),
            _ => Err(refuse("table", "excessively sparse array")),
        }
    }

    fn array(&mut self, table: &Table, length: usize, depth: usize) -> Result<()> {
        for index in 1..=length {
            self.out.push(if index == 1 { b"[" } else { b"," })?;
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.out.push(b"]")
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.out.push(b"{")?;
        let mut separator: &[u8] = b"";
        self.call.entries(table, depth, &mut |key, value| {
            self.out.push(std::mem::replace(&mut separator, b","))?;
            self.key(&key)?;
            self.value(&value, depth)
        })?;
        self.out.push(b"}")
    }

    #[inline(never)]
    fn key(&mut self, key: &Value) -> Result<()> {
        match key {
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Integer(_) | Value::Number(_) => {
                self.out.push(b"\"")?;
                self.number(key)?;
                self.out.push(b"\"")?;
            }
            _ => return Err(refuse(type_name(key), "table key must be a number or string")),
        }
        self.out.push(b":")
    }

    #[inline(never)]
    fn number(&mut self, value: &Value) -> Result<()> {
        let number = number(value).unwrap_or_default();
        match self.options.encode_invalid_numbers {
            Switch::Off if !number.is_finite() => Err(refuse("number", "must not be NaN or Inf")),
            Switch::Null if !number.is_finite() => self.out.push(b"null"),
            _ => self.out.push(format_double(number, self.options.precision).as_bytes()),
        }
    }

    #[inline(never)]
    fn string(&mut self, mut text: &[u8]) -> Result<()> {
        self.out.push(b"\"")?;
        let is_special = |byte: &u8| matches!(byte, ..0x20 | b'"' | b'\\' | b'/' | 0x7f);
        while let Some((at, &byte)) = text.iter().enumerate().find(|(_, byte)| is_special(byte)) {
            self.out.push(text.get(..at).unwrap_or_default())?;
            match byte {
                b'"' | b'\\' | b'/' => self.out.push(&[b'\\', byte])?,
                0x08 => self.out.push(b"\\b")?,
                b'\t' => self.out.push(b"\\t")?,
                b'\n' => self.out.push(b"\\n")?,
                0x0c => self.out.push(b"\\f")?,
                b'\r' => self.out.push(b"\\r")?,
                _ => self.out.push(format!("\\u{byte:04x}").as_bytes())?,
            }
            text = tail(text, at + 1);
        }
        self.out.push(text)?;
        self.out.push(b"\"")
    }
}

#[cold]
fn refuse(kind: &str, why: &str) -> Error {
    Error::runtime(format!("Cannot serialise {kind}: {why}"))
}
