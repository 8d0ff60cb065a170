//! Lua functions written in Rust: their registration, arguments and metered allocations.
//!
//! None of them calls a script's function, so at most one is on the stack.

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use mlua::{BorrowedBytes, Error, Lua, LuaString, MultiValue, Result, Table, Value};

use crate::failure;
use crate::meter::{Meter, VALUE};

/// The most results of one function. Lua's stack and mlua's references both end at 8000.
pub const MAX_RESULTS: usize = 7900;

/// The deepest nesting of JSON and MessagePack. A level takes up to 1.5 KiB of the thread's stack.
pub const MAX_NESTING: usize = 400;

/// A table to which functions are added.
pub struct Library<'a> {
    lua: &'a Lua,
    meter: &'a Arc<Meter>,
    table: Table,
}

impl<'a> Library<'a> {
    /// Adds to `table`.
    pub fn new(lua: &'a Lua, meter: &'a Arc<Meter>, table: Table) -> Self {
        Library { lua, meter, table }
    }

    /// The library in a field of this one, which is created if it is missing.
    pub fn child(&self, name: &str) -> Result<Self> {
        let existing: Option<Table> = self.table.raw_get(name)?;
        let table = existing.map_or_else(|| self.lua.create_table(), Ok)?;
        self.table.raw_set(name, &table)?;
        Ok(Library::new(self.lua, self.meter, table))
    }

    /// Its table.
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Adds a function with one result.
    pub fn add(
        &self,
        name: &'static str,
        body: impl Fn(&Call<'_>) -> Result<Value> + Send + 'static,
    ) -> Result<()> {
        self.register::<Value>(name, Box::new(body))
    }

    /// Adds a function with any number of results.
    pub fn add_multi(
        &self,
        name: &'static str,
        body: impl Fn(&Call<'_>) -> Result<Vec<Value>> + Send + 'static,
    ) -> Result<()> {
        self.register(name, Box::new(move |call| body(call).map(MultiValue::from_vec)))
    }

    fn register<R: mlua::IntoLuaMulti + 'static>(
        &self,
        name: &'static str,
        body: Body<R>,
    ) -> Result<()> {
        let meter = Arc::clone(self.meter);
        let function = move |lua: &Lua, args| Call::new(lua, &meter, name, args).run(&body);
        self.table.raw_set(name, self.lua.create_function(function)?)
    }
}

/// Boxed, so that mlua's generic code is compiled once for all functions.
type Body<R> = Box<dyn Fn(&Call<'_>) -> Result<R> + Send>;

/// One call of a function. Arguments are numbered from 1 and coerced as by Lua's C API.
pub struct Call<'a> {
    /// The state.
    pub lua: &'a Lua,
    /// Its meter.
    pub meter: &'a Arc<Meter>,
    name: &'static str,
    args: MultiValue,
}

impl<'a> Call<'a> {
    /// A call of the function `name`.
    pub fn new(lua: &'a Lua, meter: &'a Arc<Meter>, name: &'static str, args: MultiValue) -> Self {
        Call { lua, meter, name, args }
    }

    /// Executes the function's body on behalf of Lua code.
    pub fn run<R>(&self, body: impl FnOnce(&Self) -> Result<R>) -> Result<R> {
        self.meter.relax(self.lua)?;
        let result = catch_unwind(AssertUnwindSafe(|| {
            self.spend(VALUE + self.count())?;
            let result = body(self)?;
            self.meter.tick(self.lua, 0).map(|()| result)
        }));
        let result = result.unwrap_or_else(|panic| Err(self.meter.defer_panic(panic)));
        self.meter.enforce(self.lua)?;
        result.map_err(|error| failure::locate(self.lua, error))
    }

    /// The number of arguments.
    pub fn count(&self) -> usize {
        self.args.len()
    }

    /// An argument; nil if it is missing.
    pub fn arg(&self, at: usize) -> &Value {
        self.args.get(at.wrapping_sub(1)).unwrap_or(&Value::Nil)
    }

    /// A string argument.
    pub fn bytes(&self, at: usize) -> Result<BorrowedBytes> {
        self.coerce_bytes(self.arg(at))?.ok_or_else(|| self.wrong_type(at, "string"))
    }

    /// A number argument.
    pub fn number(&self, at: usize) -> Result<f64> {
        self.coerce_number(self.arg(at))?.ok_or_else(|| self.wrong_type(at, "number"))
    }

    /// A number argument, truncated.
    pub fn integer(&self, at: usize) -> Result<i64> {
        self.number(at).map(|number| number as i64)
    }

    /// An optional number argument, truncated.
    pub fn integer_or(&self, at: usize, default: i64) -> Result<i64> {
        if self.arg(at).is_nil() { Ok(default) } else { self.integer(at) }
    }

    /// A table argument.
    pub fn table(&self, at: usize) -> Result<&Table> {
        self.arg(at).as_table().ok_or_else(|| self.wrong_type(at, "table"))
    }

    /// The text of a string or a number.
    pub fn coerce_bytes(&self, value: &Value) -> Result<Option<BorrowedBytes>> {
        Ok(match value {
            Value::String(text) => Some(text.as_bytes()),
            Value::Integer(_) | Value::Number(_) => {
                self.lua.coerce_string(value.clone())?.as_ref().map(LuaString::as_bytes)
            }
            _ => None,
        })
    }

    /// The value of a number or a numeric string.
    pub fn coerce_number(&self, value: &Value) -> Result<Option<f64>> {
        let Value::String(text) = value else { return Ok(number(value)) };
        self.spend(VALUE + text.as_bytes().len())?;
        self.lua.coerce_number(value.clone())
    }

    /// The error for an invalid argument.
    pub fn bad_argument(&self, at: usize, why: impl Display) -> Error {
        Error::runtime(format!("bad argument #{at} to '{}' ({why})", self.name))
    }

    /// The error for a first argument that names no option.
    pub fn invalid_option(&self, name: &[u8]) -> Error {
        let name = String::from_utf8_lossy(name.get(..64).unwrap_or(name));
        self.bad_argument(1, format_args!("invalid option '{name}'"))
    }

    /// The error for an argument of another type.
    pub fn wrong_type(&self, at: usize, expected: &str) -> Error {
        let got = if at > self.count() { "no value" } else { type_name(self.arg(at)) };
        self.bad_argument(at, format_args!("{expected} expected, got {got}"))
    }

    /// See [`Meter::spend`].
    pub fn spend(&self, work: usize) -> Result<()> {
        self.meter.spend(self.lua, work)
    }

    /// See [`Meter::reserve`].
    pub fn reserve(&self, bytes: usize) -> Result<()> {
        self.meter.reserve(self.lua, bytes)
    }

    /// Creates a string.
    pub fn string(&self, bytes: &[u8]) -> Result<Value> {
        self.reserve(bytes.len())?;
        self.lua.create_string(bytes).map(Value::String)
    }

    /// Creates a table with room for a sequence.
    pub fn new_table(&self, capacity: usize) -> Result<Table> {
        self.reserve(capacity.saturating_mul(16))?;
        self.lua.create_table_with_capacity(capacity, 0)
    }

    /// Creates a table with one field.
    pub fn record(&self, field: &str, value: Value) -> Result<Table> {
        self.spend(2 * VALUE)?;
        let table = self.lua.create_table_with_capacity(0, 1)?;
        table.raw_set(field, value)?;
        Ok(table)
    }

    /// Visits the entries of a table from within `depth` other visits.
    pub fn entries(
        &self,
        table: &Table,
        depth: usize,
        visit: &mut dyn FnMut(Value, Value) -> Result<()>,
    ) -> Result<()> {
        // A table without entries may still have millions of slots.
        self.meter.poll(self.lua)?;
        let mut visit = |key, value| self.spend(VALUE).and_then(|()| visit(key, value));
        // The faster way nests a C call, of which Lua allows 200.
        if depth < 16 {
            return table.for_each(visit);
        }
        table.pairs().try_for_each(|entry| entry.and_then(|(key, value)| visit(key, value)))
    }

    /// An empty buffer.
    pub fn buffer(&self) -> Buffer<'_> {
        Buffer { call: self, bytes: Vec::new() }
    }
}

/// A string under construction, which counts against the memory limit.
pub struct Buffer<'a> {
    call: &'a Call<'a>,
    bytes: Vec<u8>,
}

impl Buffer<'_> {
    /// Appends.
    pub fn push(&mut self, more: &[u8]) -> Result<()> {
        let needed = self.bytes.len() + more.len();
        if needed > self.bytes.capacity() {
            let capacity = needed.max(self.bytes.len() / 2 * 3).max(128);
            self.call.reserve(capacity)?;
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.bytes.extend_from_slice(more);
        self.call.spend(1 + more.len() / 8)
    }

    /// The bytes so far.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Copies it into a Lua string.
    pub fn finish(self) -> Result<Value> {
        self.call.reserve(2 * self.bytes.len())?;
        self.call.lua.create_string(&self.bytes).map(Value::String)
    }
}

/// The value of a number. mlua presents whole numbers as integers.
pub fn number(value: &Value) -> Option<f64> {
    match *value {
        Value::Integer(number) => Some(number as f64),
        Value::Number(number) => Some(number),
        _ => None,
    }
}

/// What Lua's `type` returns.
pub fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}

/// What C sees of a string: the bytes before the first zero.
pub fn c_string(bytes: &[u8]) -> &[u8] {
    memchr::memchr(0, bytes).and_then(|end| bytes.get(..end)).unwrap_or(bytes)
}

/// The bytes from an offset on; empty if it is out of range.
pub fn tail(bytes: &[u8], from: usize) -> &[u8] {
    bytes.get(from..).unwrap_or_default()
}
