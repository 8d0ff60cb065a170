//! The options of `cjson`, and the functions that read and set them.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mlua::{Result, Value};

use crate::native::{Call, Library};

const MAX_INT: usize = i32::MAX as usize;

/// The options; Lua CJSON's manual describes them. `MAX_NESTING` caps both depths.
#[derive(Clone, Copy)]
pub struct Options {
    pub sparse_convert: Switch,
    pub sparse_ratio: usize,
    pub sparse_safe: usize,
    pub encode_max_depth: usize,
    pub decode_max_depth: usize,
    pub precision: usize,
    pub encode_invalid_numbers: Switch,
    pub decode_invalid_numbers: Switch,
    keep_buffer: Switch,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            sparse_convert: Switch::Off,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_max_depth: 1000,
            decode_max_depth: 1000,
            precision: 14,
            encode_invalid_numbers: Switch::Off,
            decode_invalid_numbers: Switch::On,
            keep_buffer: Switch::On,
        }
    }
}

/// A boolean option. `Null` is for `encode_invalid_numbers` only.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Switch {
    Off,
    On,
    Null,
}

/// The options of one instance of the library.
#[derive(Clone, Default)]
pub struct SharedOptions(Arc<Mutex<Options>>);

type Accessor = fn(&Call<'_>, &mut Options) -> Result<Vec<Value>>;

/// The name of each function, its number of arguments, and its body.
const ACCESSORS: [(&str, usize, Accessor); 7] = [
    ("encode_sparse_array", 3, |call, options| {
        Ok(vec![
            switch(call, &mut options.sparse_convert, false)?,
            integer(call, 2, &mut options.sparse_ratio, 0..=MAX_INT)?,
            integer(call, 3, &mut options.sparse_safe, 0..=MAX_INT)?,
        ])
    }),
    ("encode_max_depth", 1, |call, options| {
        Ok(vec![integer(call, 1, &mut options.encode_max_depth, 1..=MAX_INT)?])
    }),
    ("decode_max_depth", 1, |call, options| {
        Ok(vec![integer(call, 1, &mut options.decode_max_depth, 1..=MAX_INT)?])
    }),
    ("encode_number_precision", 1, |call, options| {
        Ok(vec![integer(call, 1, &mut options.precision, 1..=14)?])
    }),
    ("encode_keep_buffer", 1, |call, options| {
        Ok(vec![switch(call, &mut options.keep_buffer, false)?])
    }),
    ("encode_invalid_numbers", 1, |call, options| {
        Ok(vec![switch(call, &mut options.encode_invalid_numbers, true)?])
    }),
    ("decode_invalid_numbers", 1, |call, options| {
        Ok(vec![switch(call, &mut options.decode_invalid_numbers, false)?])
    }),
];

impl SharedOptions {
    /// Adds the functions that read and set new options.
    pub fn install(cjson: &Library<'_>) -> Result<SharedOptions> {
        let options = SharedOptions::default();
        for (name, arguments, accessor) in ACCESSORS {
            let options = options.clone();
            cjson.add_multi(name, move |call| match call.count() > arguments {
                true => Err(call.bad_argument(arguments + 1, "found too many arguments")),
                false => accessor(call, &mut options.lock()),
            })?;
        }
        Ok(options)
    }

    /// The current options.
    pub(super) fn get(&self) -> Options {
        *self.lock()
    }

    /// Restores the defaults.
    pub fn reset(&self) {
        *self.lock() = Options::default();
    }

    fn lock(&self) -> MutexGuard<'_, Options> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn integer(
    call: &Call<'_>,
    at: usize,
    option: &mut usize,
    range: RangeInclusive<usize>,
) -> Result<Value> {
    let chosen = usize::try_from(call.integer_or(at, *option as i64)?).ok();
    *option = chosen.filter(|chosen| range.contains(chosen)).ok_or_else(|| {
        let (least, most) = range.into_inner();
        call.bad_argument(1, format_args!("expected integer between {least} and {most}"))
    })?;
    Ok(Value::Integer(*option as i64))
}

fn switch(call: &Call<'_>, option: &mut Switch, allows_null: bool) -> Result<Value> {
    *option = match call.arg(1) {
        Value::Nil => *option,
        Value::Boolean(false) => Switch::Off,
        Value::Boolean(true) => Switch::On,
        _ => match &*call.bytes(1)? {
            b"off" => Switch::Off,
            b"on" => Switch::On,
            b"null" if allows_null => Switch::Null,
            other => return Err(call.invalid_option(other)),
        },
    };
    match *option {
        Switch::Null => call.string(b"null"),
        other => Ok(Value::Boolean(other == Switch::On)),
    }
}
