//! Errors on their way from Rust to a script, and from a script to the client.
//!
//! mlua raises the error of a Rust function as a userdata. Whatever catches errors passes them
//! through [`caught`], so a script sees the string or table that it would see in Redis.

use mlua::{Error, Lua, LuaString, Result, Value};

use crate::Aborted;
use crate::native::{Call, c_string, tail, type_name};

/// The chunk name of `prelude.lua`.
pub const PRELUDE: &str = "=prelude";
/// Lua's error for a failed allocation.
pub const OUT_OF_MEMORY: &[u8] = b"not enough memory";
/// Longer error replies are truncated.
const MAX_MESSAGE: usize = 1 << 20;

/// An error that a script sees as `{err = reply}`.
#[derive(Debug, thiserror::Error)]
#[error("{}", String::from_utf8_lossy(.0))]
struct ErrorReply(Vec<u8>);

/// Raises an error reply, which begins with its code.
pub fn reply(text: impl Into<Vec<u8>>) -> Error {
    Error::external(ErrorReply(text.into()))
}

/// Prefixes a message with the position of the call, like `luaL_error`.
pub fn locate(lua: &Lua, error: Error) -> Error {
    match error {
        Error::RuntimeError(message) => Error::RuntimeError(prefix(lua, false) + &message),
        other => other,
    }
}

/// Turns the first argument, a caught error, into what a script may see. Fails if the run is over.
pub fn caught(call: &Call<'_>) -> Result<Value> {
    call.meter.poll(call.lua)?;
    match call.arg(1) {
        Value::Error(error) => from_rust(call, error),
        Value::String(text) if text.as_bytes() == OUT_OF_MEMORY => {
            Err(call.meter.abort(Aborted::Memory))
        }
        Value::String(text) => match without_prelude_position(&text.as_bytes()) {
            Some(message) => call.string(message),
            None => Ok(call.arg(1).clone()),
        },
        other => Ok(other.clone()),
    }
}

/// The message handler of a whole script. It returns the error reply in two parts, between which
/// the script's SHA belongs: the message, and the position if it is known.
pub fn uncaught(call: &Call<'_>) -> Result<Value> {
    let error = caught(call)?;
    let text = call.arg(1).as_string().map(LuaString::as_bytes);
    let from_prelude = text.is_some_and(|text| without_prelude_position(&text).is_some());
    let prefix = if from_prelude { prefix(call.lua, true) } else { String::new() };
    let (code, message) = match &error {
        Value::Table(table) => match call.coerce_bytes(&table.raw_get("err")?)? {
            Some(message) => ("", truncated(&message)),
            None => ("ERR ", b"unknown error".to_vec()),
        },
        Value::Boolean(flag) => ("ERR ", flag.to_string().into_bytes()),
        other => match call.coerce_bytes(other)? {
            Some(message) => ("ERR ", truncated(&message)),
            None => ("ERR ", type_name(other).into()),
        },
    };
    let parts = call.new_table(2)?;
    parts.raw_push(call.string(&[code.as_bytes(), prefix.as_bytes(), &message].concat())?)?;
    if let Some(Position { source, line, .. }) = position(call.lua, true) {
        parts.raw_push(format!("{source}:{line}"))?;
    }
    Ok(Value::Table(parts))
}

/// Makes a text fit for a status or an error reply.
pub fn one_line(text: &[u8]) -> Vec<u8> {
    text.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }).collect()
}

fn truncated(message: &[u8]) -> Vec<u8> {
    c_string(message.get(..MAX_MESSAGE).unwrap_or(message)).to_vec()
}

fn from_rust(call: &Call<'_>, error: &Error) -> Result<Value> {
    let text = |message: &[u8]| {
        call.meter.add_garbage(message.len());
        call.string(message)
    };
    match error {
        Error::CallbackError { traceback, cause } => {
            call.meter.add_garbage(traceback.len());
            from_rust(call, cause)
        }
        Error::MemoryError(_) => Err(call.meter.abort(Aborted::Memory)),
        Error::RuntimeError(message) => text(message.as_bytes()),
        Error::StackError => text(b"too many arguments or results"),
        other => match other.downcast_ref() {
            Some(ErrorReply(reply)) => call.record("err", text(reply)?).map(Value::Table),
            None => text(other.to_string().as_bytes()),
        },
    }
}

fn without_prelude_position(message: &[u8]) -> Option<&[u8]> {
    let rest = message.strip_prefix(b"prelude:")?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    tail(rest, digits).strip_prefix(b": ")
}

struct Position {
    source: String,
    short_source: String,
    line: usize,
}

fn prefix(lua: &Lua, past_c: bool) -> String {
    let text = |at: Position| format!("{}:{}: ", at.short_source, at.line);
    position(lua, past_c).map(text).unwrap_or_default()
}

/// The innermost line of the script that is being executed. Unless `past_c`, there is none if a C
/// function such as `pcall` made the call.
fn position(lua: &Lua, past_c: bool) -> Option<Position> {
    for level in 1..16 {
        let (is_c, position) = lua.inspect_stack(level, |frame| {
            let info = frame.source();
            let source = info.source.filter(|source| source != PRELUDE);
            let position = source.zip(frame.current_line()).map(|(source, line)| Position {
                source: source.into_owned(),
                short_source: info.short_src.unwrap_or_default().into_owned(),
                line,
            });
            (info.what == "C", position)
        })?;
        if position.is_some() || (is_c && !past_c) {
            return position;
        }
    }
    None
}
