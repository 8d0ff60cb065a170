//! The libraries that Redis adds to Lua, and metered replacements for parts of Lua's own.

mod base;
mod bit;
mod cjson;
mod cmsgpack;
mod math;
mod pattern;
mod search;
mod string;
mod structs;

use mlua::Result;

use crate::compiler::Compiler;
use crate::native::Library;

/// What a script can change in the libraries.
pub struct Settings {
    random: math::Random,
    json: cjson::SharedOptions,
}

impl Settings {
    /// Restores the defaults.
    pub fn reset(&self, seed: i32) {
        self.random.seed(seed);
        self.json.reset();
    }
}

/// Adds the libraries to `globals`, and what the prelude builds on to `native`.
pub fn install(
    globals: &Library<'_>,
    native: &Library<'_>,
    compiler: Compiler,
) -> Result<Settings> {
    base::install(globals, native, compiler)?;
    string::install(&globals.child("string")?, &globals.child("table")?)?;
    search::install(&globals.child("string")?, native)?;
    bit::install(&globals.child("bit")?)?;
    cmsgpack::install(&globals.child("cmsgpack")?)?;
    structs::install(&globals.child("struct")?)?;
    Ok(Settings {
        random: math::install(&globals.child("math")?)?,
        json: cjson::install(&globals.child("cjson")?)?,
    })
}
