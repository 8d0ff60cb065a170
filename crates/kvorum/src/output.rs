//! Text and JSON output.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::time::Duration;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvorum_server::escape;
use serde_json::Value;

/// An output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// JSON, one document per line.
    Json,
}

/// Whether standard output is still open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Printed {
    /// As far as can be told.
    Read,
    /// The reader has gone away (`kvorum scan | head`): what follows is of no use.
    Unread,
}

/// Writes bytes to standard output: escaped on a terminal, unchanged to a pipe or file.
///
/// # Errors
/// Those of the write. A reader that has gone away is not an error.
pub fn write(bytes: &[u8]) -> anyhow::Result<Printed> {
    if io::stdout().is_terminal() {
        return write_unescaped(escape::text(bytes).as_bytes());
    }
    write_unescaped(bytes)
}

/// A key or value as one column of a row: on a terminal its newlines and tabs are escaped too.
pub fn field(bytes: &[u8]) -> Vec<u8> {
    if io::stdout().is_terminal() { escape::field(bytes).into_bytes() } else { bytes.to_vec() }
}

/// Writes bytes that contain this program's own control sequences.
///
/// # Errors
/// As [`write`].
pub fn write_unescaped(bytes: &[u8]) -> anyhow::Result<Printed> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(Printed::Unread),
        result => result.map(|()| Printed::Read).context("cannot write to standard output"),
    }
}

/// Writes a line of text to standard output.
///
/// # Errors
/// As [`write`].
pub fn line(text: &str) -> anyhow::Result<Printed> {
    write(format!("{text}\n").as_bytes())
}

/// Writes a JSON document on one line to standard output.
///
/// # Errors
/// As [`write`].
pub fn json(document: &Value) -> anyhow::Result<Printed> {
    line(&document.to_string())
}

/// Writes a result in the chosen format.
///
/// # Errors
/// As [`write`].
pub fn print(format: Format, text: &str, document: &Value) -> anyhow::Result<Printed> {
    match format {
        Format::Text => line(text),
        Format::Json => json(document),
    }
}

/// An indented table with left-aligned, escaped cells. Empty cells show a dash.
pub fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let cell =
        |text: String| if text.is_empty() { "-".into() } else { escape::field(text.as_bytes()) };
    let rows: Vec<_> =
        [header.map(str::to_owned)].into_iter().chain(rows.map(|row| row.map(cell))).collect();
    let mut widths = [0; N];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    let lines = rows.iter().map(|row| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("  {cell:<width$}"));
        cells.collect::<String>().trim_end().to_owned()
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Adds bytes to a document: those that are no text as base64, as REST does.
pub fn insert_bytes(document: &mut Value, name: &str, bytes: &[u8]) {
    let Value::Object(fields) = document else { return };
    match std::str::from_utf8(bytes) {
        Ok(text) => fields.insert(name.to_owned(), text.into()),
        Err(_) => fields.insert(format!("{name}_base64"), STANDARD.encode(bytes).into()),
    };
}

/// Writes an escaped line to standard error. There is nobody to tell if that fails.
pub fn complain(text: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", escape::text(text.as_bytes()));
}

/// A size in binary units, with one decimal: `12.3 MiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    for (shift, unit) in units {
        if bytes >> shift > 0 {
            let tenths = (u128::from(bytes) * 10) >> shift;
            return format!("{}.{} {unit}", tenths / 10, tenths % 10);
        }
    }
    format!("{bytes} B")
}

/// How long ago something was, roughly: `3 s ago`.
#[must_use]
pub fn ago(age: Duration) -> String {
    let seconds = age.as_secs();
    let units = [(86400, "d"), (3600, "h"), (60, "min")];
    // Two of a unit, so that one and a half is not told as one.
    let unit = units.into_iter().find(|(length, _)| seconds >= 2 * length);
    let (length, unit) = unit.unwrap_or((1, "s"));
    format!("{} {unit} ago", seconds / length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_ages_are_read_at_a_glance() {
        let shown: Vec<String> = [0, 1023, 1536, 64 << 20, 5 << 40].map(size).into();
        assert_eq!(shown, ["0 B", "1023 B", "1.5 KiB", "64.0 MiB", "5120.0 GiB"]);
        let shown = [0, 119, 120, 7199, 7200, 400_000].map(|s| ago(Duration::from_secs(s)));
        assert_eq!(
            shown,
            ["0 s ago", "119 s ago", "2 min ago", "119 min ago", "2 h ago", "4 d ago"]
        );
    }
}
