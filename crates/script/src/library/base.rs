//! Replacements for the base functions that reach beyond a run or escape its limits.

use mlua::{Error, Result, Value};

use crate::Aborted;
use crate::compiler::Compiler;
use crate::native::{Call, Library};

/// Chunk names are cut to this length. Lua prints less of them.
const MAX_CHUNK_NAME: usize = 256;

/// Adds the functions.
pub fn install(globals: &Library<'_>, native: &Library<'_>, compiler: Compiler) -> Result<()> {
    native.add("shifting", shifting)?;
    native.add("before_coroutine", |call| {
        call.meter.before_coroutine(call.lua).map(|()| Value::Nil)
    })?;
    globals.add("collectgarbage", collectgarbage)?;
    globals.add_multi("loadstring", move |call| loadstring(call, &compiler))
}

fn loadstring(call: &Call<'_>, compiler: &Compiler) -> Result<Vec<Value>> {
    let code = call.bytes(1)?;
    let name = call.bytes(if call.arg(2).is_nil() { 1 } else { 2 })?;
    let name = name.get(..MAX_CHUNK_NAME).unwrap_or(&name);
    Ok(match compiler.chunk(call.lua, call.meter, &code, name)? {
        Ok(function) => vec![Value::Function(function)],
        Err(message) => vec![Value::Nil, call.string(message.as_bytes())?],
    })
}

/// Collects and counts; the collector's settings belong to the meter.
fn collectgarbage(call: &Call<'_>) -> Result<Value> {
    let option = if call.arg(1).is_nil() { None } else { Some(call.bytes(1)?) };
    let collect = || {
        call.meter.collect(call.lua);
        call.meter.poll(call.lua)
    };
    match option.as_deref().unwrap_or(b"collect") {
        b"collect" => collect().map(|()| Value::Integer(0)),
        b"step" => collect().map(|()| Value::Boolean(true)),
        b"count" => Ok(Value::Number(call.lua.used_memory() as f64 / 1024.0)),
        b"stop" | b"restart" => Ok(Value::Integer(0)),
        b"setpause" | b"setstepmul" => Ok(Value::Integer(200)),
        other => Err(call.invalid_option(other)),
    }
}

/// Accounts for the elements that `table.insert` or `table.remove` is about to move.
fn shifting(call: &Call<'_>) -> Result<Value> {
    let (Value::Table(table), Some(position)) = (call.arg(1), call.coerce_number(call.arg(2))?)
    else {
        return Ok(Value::Nil);
    };
    if !(f64::from(i32::MIN)..=f64::from(i32::MAX)).contains(&position) {
        return Err(Error::runtime("position out of bounds"));
    }
    let moved = (table.raw_len() as f64 - position) as usize;
    // More than the heap holds: a negative position or a sparse table, and up to 2^32 steps in C.
    if moved > call.lua.used_memory() / 16 {
        return Err(call.meter.abort(Aborted::Time));
    }
    call.spend(moved).map(|()| Value::Nil)
}
