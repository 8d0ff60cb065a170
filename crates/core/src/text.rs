//! Decodes text files as editors and shells save them: UTF-8, or UTF-16 with a byte order mark (BOM),
//! which is what `>` writes in Windows PowerShell.

use std::io::{self, ErrorKind, Read};

/// The byte order mark.
pub const BOM: &str = "\u{feff}";
/// The size limit of a text file, so that a path such as `/dev/zero` fails quickly.
const MAX_BYTES: usize = 64 << 20;

/// Reads a whole text and drops its BOM.
///
/// # Errors
/// As [`read_with_bom`].
pub fn read(source: impl Read) -> io::Result<String> {
    read_with_bom(source).map(|text| text.trim_start_matches(BOM).to_owned())
}

/// Reads a whole text and keeps its BOM, for secrets: existing signatures and hashes may cover it.
///
/// # Errors
/// Those of `source` and of [`decode`]; the text exceeds 64 MiB.
pub fn read_with_bom(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    if source.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_BYTES {
        return Err(invalid(&format!("it exceeds the limit of {MAX_BYTES} bytes")));
    }
    decode(&bytes)
}

/// Decodes a text and keeps its BOM.
///
/// # Errors
/// The encoding is unsupported. The message quotes none of the text, which may be secret.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let unit = match bytes {
        [0xff, 0xfe, 0, 0, ..] => return Err(invalid("it is UTF-32; save the file as UTF-8")),
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => {
            return str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
                let valid = bytes.iter().take(error.valid_up_to());
                let line = valid.filter(|byte| **byte == b'\n').count() + 1;
                invalid(&format!("line {line} is not valid UTF-8; save the file as UTF-8"))
            });
        }
    };
    let (pairs, odd) = bytes.as_chunks();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    let text = text.ok().filter(|_| odd.is_empty());
    text.ok_or_else(|| invalid("it is not valid UTF-16; save the file as UTF-8"))
}

/// Removes white space and BOMs from both ends.
#[must_use]
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || BOM.contains(c))
}

/// A suffix for a syntax error at byte `at`, if its line has a character that word processors and web
/// pages substitute for an ASCII one; empty otherwise.
#[must_use]
pub fn lookalike_hint(text: &str, at: usize) -> &'static str {
    let number = text.bytes().take(at).filter(|byte| *byte == b'\n').count();
    let hint = |c: char| match c {
        '\u{a0}' | '\u{202f}' => Some(" (the line has a no-break space)"),
        '\u{200b}' | '\u{feff}' => Some(" (the line has an invisible zero-width character)"),
        '\u{2018}'..='\u{201e}' => Some(" (the line has typographic quotes)"),
        _ => None,
    };
    text.lines().nth(number).and_then(|line| line.chars().find_map(hint)).unwrap_or_default()
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bom_encodings_decode_identically() {
        let marked = "\u{feff}pässword 🔑\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
        let files: [Vec<u8>; 3] = [marked.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)];
        for file in files {
            assert_eq!(read(&file[..]).unwrap(), "pässword 🔑\r\n");
            assert_eq!(read_with_bom(&file[..]).unwrap(), marked);
        }
        assert_eq!(trim(marked), "pässword 🔑");
    }

    #[test]
    fn rejects_bad_encodings_and_endless_input() {
        for (bytes, cause) in [
            (&b"a\n\xe4"[..], "line 2 is not valid UTF-8"),
            (b"\xff\xfea", "not valid UTF-16"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            assert!(read(bytes).unwrap_err().to_string().contains(cause), "{cause}");
        }
        assert!(read(io::repeat(0)).unwrap_err().to_string().contains("limit of 67108864 bytes"));
    }
}
