//! Skipping what has no equivalent in kvorum: the data of modules, arrays, and sets whose members expire.

use std::io::Read;

use crate::error::Error;
use crate::input::Input;

/// Skips a module's value or global data, and returns the name of its type.
pub(crate) fn skip_module(input: &mut Input<impl Read>) -> Result<String, Error> {
    // The low ten bits are the version of the module's encoding.
    let name = type_name(input.number()? >> 10, 9, ['-', '_']);
    skip_tagged_values(input)?;
    Ok(name)
}

/// Skips one class of a key's metadata, and returns its name.
pub(crate) fn skip_key_metadata(input: &mut Input<impl Read>) -> Result<String, Error> {
    // The low eight bits are a version and flags.
    let name = type_name((u32::from_le_bytes(input.array()?) >> 8).into(), 4, ['_', '-']);
    skip_tagged_values(input)?;
    Ok(format!("META-{name}"))
}

/// Skips a sparse array of Redis 8.8.
pub(crate) fn skip_array(input: &mut Input<impl Read>) -> Result<(), Error> {
    let count = input.number()?;
    let has_insert_index = input.number()? != 0;
    input.skip_numbers(has_insert_index.into())?;
    for _ in 0..count {
        let _index = input.number()?;
        let offset = input.offset();
        match input.number()? {
            0 | 3 => input.skip_string()?,
            1 | 2 => input.skip(8)?,
            _ => return Err(Error::damaged(offset, "invalid type of an array element")),
        }
    }
    Ok(())
}

/// Skips a set of Redis 8.12: its earliest expiry, and a container or the members after their expiries.
pub(crate) fn skip_expiring_set(
    input: &mut Input<impl Read>,
    is_packed: bool,
) -> Result<(), Error> {
    input.skip(8)?;
    if is_packed {
        return input.skip_string();
    }
    (0..input.number()?).try_for_each(|_| input.skip_numbers(1).and_then(|()| input.skip_string()))
}

/// A module saves each value after a tag, so that it can be skipped without the module.
fn skip_tagged_values(input: &mut Input<impl Read>) -> Result<(), Error> {
    loop {
        let offset = input.offset();
        match input.number()? {
            0 => return Ok(()),
            1 | 2 => input.skip_numbers(1)?,
            3 => input.skip(4)?,
            4 => input.skip(8)?,
            5 => input.skip_string()?,
            _ => return Err(Error::damaged(offset, "invalid tag in the data of a module")),
        }
    }
}

/// Each character takes six bits: a letter, a digit, or one of two signs.
fn type_name(bits: u64, len: u32, signs: [char; 2]) -> String {
    let alphabet = ('A'..='Z').chain('a'..='z').chain('0'..='9').chain(signs);
    (0..len).rev().filter_map(|at| alphabet.clone().nth((bits >> (6 * at)) as usize % 64)).collect()
}
