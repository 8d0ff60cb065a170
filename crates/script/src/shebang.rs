//! The first line of a script: `#!lua flags=no-writes`.

use crate::Flags;
use crate::failure::one_line;

/// Splits a source into its flags and its code, which keeps its line numbers.
pub fn split(source: &[u8]) -> Result<(Flags, &[u8]), String> {
    let mut flags = Flags::default();
    if !source.starts_with(b"#!") {
        return Ok((flags, source));
    }
    let end = memchr::memchr(b'\n', source).ok_or("ERR Invalid script shebang")?;
    let (line, code) = source.split_at(end);
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let engine = words.next().unwrap_or_default();
    if engine != b"#!lua" {
        return Err(error("Unexpected engine in script shebang", engine));
    }
    for word in words {
        let Some(names) = word.strip_prefix(b"flags=") else {
            return Err(error("Unknown lua shebang option", word));
        };
        for name in names.split(|&byte| byte == b',').filter(|_| !names.is_empty()) {
            match name {
                b"no-writes" => flags.no_writes = true,
                b"allow-oom" | b"allow-stale" | b"no-cluster" | b"allow-cross-slot-keys" => {}
                _ => return Err(error("Unexpected flag in script shebang", name)),
            }
        }
    }
    Ok((flags, code))
}

fn error(what: &str, word: &[u8]) -> String {
    let word = one_line(word.get(..128).unwrap_or(word));
    format!("ERR {what}: {}", String::from_utf8_lossy(&word))
}
