//! The `cjson` library, with the behaviour and the messages of Lua CJSON 2.1.0.

mod decode;
mod encode;
mod options;

use mlua::{Result, Value};

use crate::native::{Call, Library};

pub use options::SharedOptions;

/// Adds the functions and returns their options.
pub fn install(cjson: &Library<'_>) -> Result<SharedOptions> {
    cjson.table().raw_set("null", Value::NULL)?;
    cjson.table().raw_set("_NAME", "cjson")?;
    cjson.table().raw_set("_VERSION", "2.1.0")?;
    let options = SharedOptions::install(cjson)?;
    let encoding = options.clone();
    let decoding = options.clone();
    cjson.add("encode", move |call| encode::encode(one_argument(call)?, encoding.get()))?;
    cjson.add("decode", move |call| decode::decode(one_argument(call)?, decoding.get()))?;
    cjson.add("new", |call| {
        let instance = Library::new(call.lua, call.meter, call.new_table(0)?);
        install(&instance)?;
        call.spend(1024).map(|()| Value::Table(instance.table().clone()))
    })?;
    Ok(options)
}

fn one_argument<'a>(call: &'a Call<'a>) -> Result<&'a Call<'a>> {
    if call.count() == 1 { Ok(call) } else { Err(call.bad_argument(1, "expected 1 argument")) }
}
