//! Escaping of untrusted text for terminals and text logs.

use std::fmt::{self, Write};

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// Escapes control characters, bidirectional overrides and invalid UTF-8, but keeps newlines and
/// tabs. A JSON document keeps its meaning: what JSON allows unescaped gets a `\u` escape.
#[must_use]
pub fn text(bytes: &[u8]) -> String {
    let mut escaped = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            // Writing to a string cannot fail.
            let _ = match c {
                '\n' | '\t' => escaped.write_char(c),
                '\0'..' ' => write!(escaped, "{}", (c as u8).escape_ascii()),
                '\x7f'..='\u{9f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                    write!(escaped, "\\u{:04x}", u32::from(c))
                }
                _ => escaped.write_char(c),
            };
        }
        escaped.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    escaped
}

/// Like [`text`], and escapes newlines and tabs too, so that a field cannot forge a row or column.
#[must_use]
pub fn field(bytes: &[u8]) -> String {
    text(bytes).replace('\n', "\\n").replace('\t', "\\t")
}

/// Formats the message and fields of a log event as one escaped line.
#[derive(Debug)]
pub struct LogFields;

impl<'writer> FormatFields<'writer> for LogFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'writer>, fields: R) -> fmt::Result {
        let mut line = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut line), fields)?;
        out.write_str(&field(line.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_are_escaped_and_ordinary_text_is_kept() {
        assert_eq!(text(b"\x1b[2J\x07\r\0\x9b\xff"), r"\x1b[2J\x07\r\x00\x9b\xff");
        assert_eq!(text("\x7f\u{9b}\u{202e}".as_bytes()), r"\u007f\u009b\u202e");
        let plain = "größe 日本語 \"C:\\dir\"\n\tnext";
        assert_eq!(text(plain.as_bytes()), plain);
        assert_eq!(field(b"a\tb\nc"), r"a\tb\nc");
    }

    #[test]
    fn json_round_trips_without_control_characters() {
        let all: String = ('\0'..'\u{3000}').collect();
        let escaped = text(&serde_json::to_vec(&all).unwrap());
        assert!(!escaped.contains(char::is_control));
        assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), all);
    }
}
