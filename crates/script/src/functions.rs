//! Validates a function library, and finds out what it registers.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::{Frame, FunctionInfo, FunctionLibrary};

use crate::{Aborted, EntryPoint, Host, Interpreter, Script, sha1};

const INVALID_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) and \
                            must be at least one character long";

/// Runs the body of a library, for a fixed number of instructions at most.
///
/// # Errors
/// The text of the error reply, without its code.
pub fn load_library(source: Bytes) -> Result<FunctionLibrary, String> {
    let name = library_name(&source)?;
    let sha = sha1(&source);
    let script = Script {
        sha: sha.as_bytes(),
        source: &source,
        keys: &[],
        args: &[],
        entry: EntryPoint::Library,
    };
    let rows = match Interpreter::default().run(script, &mut NoHost, None) {
        Ok(Frame::Array(rows)) => rows,
        Ok(Frame::Error(text)) => {
            return Err(
                String::from_utf8_lossy(text.strip_prefix(b"ERR ").unwrap_or(&text)).into_owned()
            );
        }
        Err(Aborted::Time) => return Err(registration_error("FUNCTION LOAD timeout")),
        _ => return Err(registration_error("the library needs too much memory")),
    };
    let functions: Vec<_> = rows.iter().filter_map(function_info).collect();
    let mut names = BTreeSet::new();
    for FunctionInfo { name, .. } in &functions {
        if !is_valid_name(name) {
            return Err(registration_error(INVALID_NAME));
        }
        if !names.insert(name.to_ascii_lowercase()) {
            return Err(registration_error("Function already exists in the library"));
        }
    }
    if functions.is_empty() {
        return Err("No functions registered".to_owned());
    }
    Ok(FunctionLibrary { name, source, functions })
}

/// Parses the first line, `#!lua name=mylib`.
fn library_name(source: &[u8]) -> Result<String, String> {
    let rest = source.strip_prefix(b"#!").ok_or("Missing library metadata")?;
    let (line, _) = rest.split_at(memchr::memchr(b'\n', rest).ok_or("Invalid library metadata")?);
    let line = String::from_utf8_lossy(line);
    let (engine, options) = line.split_once(char::is_whitespace).unwrap_or((&line, ""));
    let mut name = None;
    for option in options.split_whitespace() {
        let Some((_, value)) =
            option.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name"))
        else {
            return Err(format!("Invalid metadata value given: {option:.128}"));
        };
        let unquoted = ['"', '\'']
            .into_iter()
            .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        if name.replace(unquoted.unwrap_or(value)).is_some() {
            return Err("Invalid metadata value, name argument was given multiple times".to_owned());
        }
    }
    let name = name.ok_or("Library name was not given")?;
    if !is_valid_name(name.as_bytes()) {
        return Err(INVALID_NAME.to_owned());
    }
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("Engine '{engine:.128}' not found"));
    }
    Ok(name.to_owned())
}

fn is_valid_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

fn function_info(row: &Frame) -> Option<FunctionInfo> {
    let Frame::Array(row) = row else { return None };
    let [Frame::Bulk(name), description, Frame::Integer(flags)] = &**row else { return None };
    let description = if let Frame::Bulk(text) = description { Some(text.clone()) } else { None };
    Some(FunctionInfo { name: name.clone(), description, flags: u8::try_from(*flags).ok()? })
}

fn registration_error(text: &str) -> String {
    format!("Error registering functions: ERR {text}")
}

/// The body of a library cannot call commands.
struct NoHost;

impl Host for NoHost {
    fn call(&mut self, _: Vec<Bytes>) -> Option<Frame> {
        None
    }

    fn may_call(&mut self, _: Vec<Bytes>) -> Option<bool> {
        None
    }
}
