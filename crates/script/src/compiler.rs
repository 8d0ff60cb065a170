//! Compiles source text, never bytecode, within the limits of a run.

use mlua::{Function, Lua, Result, Value};

use crate::failure::{OUT_OF_MEMORY, one_line};
use crate::meter::Meter;
use crate::{Aborted, MAX_SOURCE, shebang};

/// Lua's parser takes quadratic time for some sources, so it is fed pieces of this size, with a
/// look at the clock before each.
const PIECE: usize = 512;

/// A function, or why the source is invalid.
pub type Compiled = std::result::Result<Function, String>;

/// Lua's `load`, which scripts cannot reach.
#[derive(Clone)]
pub struct Compiler(Function);

impl Compiler {
    /// Takes `load` from a new state.
    pub fn new(lua: &Lua) -> Result<Compiler> {
        lua.globals().raw_get("load").map(Compiler)
    }

    /// Compiles the source of EVAL. The message of an invalid one is a whole error reply.
    pub fn script(&self, lua: &Lua, meter: &Meter, source: &[u8]) -> Result<Compiled> {
        const FAILED: &str = "ERR Error compiling script (new function)";
        if source.len() > MAX_SOURCE {
            return Ok(Err(format!("{FAILED}: the script is longer than {MAX_SOURCE} bytes")));
        }
        let code = match shebang::split(source) {
            Ok((_, code)) => code,
            Err(reply) => return Ok(Err(reply)),
        };
        Ok(self.chunk(lua, meter, code, b"@user_script")?.map_err(|message| {
            format!("{FAILED}: {}", String::from_utf8_lossy(&one_line(message.as_bytes())))
        }))
    }

    /// The same for a function library, whose first line has been checked.
    pub fn library(&self, lua: &Lua, meter: &Meter, source: &[u8]) -> Result<Compiled> {
        let (_, code) = source.split_at(memchr::memchr(b'\n', source).unwrap_or(0));
        Ok(self.chunk(lua, meter, code, b"@user_function")?.map_err(|message| {
            let message = one_line(message.as_bytes());
            format!("ERR Error compiling function: {}", String::from_utf8_lossy(&message))
        }))
    }

    /// Compiles a chunk.
    pub fn chunk(&self, lua: &Lua, meter: &Meter, code: &[u8], name: &[u8]) -> Result<Compiled> {
        let name = lua.create_string(name)?;
        // The parser skips the space, and the signature of bytecode is a syntax error after it.
        let mut pieces = [b" ".as_slice()].into_iter().chain(code.chunks(PIECE));
        let mut jumps = 0;
        let (function, message): (Option<Function>, Value) = lua.scope(|scope| {
            let reader = scope.create_function_mut(|lua, ()| {
                let piece = pieces.next().unwrap_or_default();
                // For a run without a clock: at worst, each jump walks the list of all before it.
                let more = count_jumps(piece);
                jumps += more;
                meter.check_time(piece.len() + more * jumps)?;
                lua.create_string(piece)
            })?;
            meter.enforce(lua)?;
            let loaded = self.0.call((reader, name));
            meter.relax(lua)?;
            loaded
        })?;
        meter.check_time(0)?;
        match (function, message) {
            (Some(function), _) => Ok(Ok(function)),
            (None, Value::String(message)) if message.as_bytes() != OUT_OF_MEMORY => {
                Ok(Err(message.to_string_lossy()))
            }
            _ => Err(meter.abort(Aborted::Memory)),
        }
    }
}

fn count_jumps(code: &[u8]) -> usize {
    let words = code.split(|byte| !byte.is_ascii_alphabetic());
    words.filter(|word| matches!(*word, b"and" | b"or" | b"elseif" | b"break")).count()
}
