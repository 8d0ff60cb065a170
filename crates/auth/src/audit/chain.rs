//! The hash chain of the audit log.

use std::fmt::Write;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use sha2::{Digest, Sha256};

/// What stands between a line and its hash.
const SEAL: &str = ",\"hash\":\"";
/// What the first line of the first file has for the hash before it.
const BEGINNING: &str = "";
/// Far longer than any line that a node writes.
const MAX_LINE_BYTES: usize = 16 << 20;

/// An audit log with an intact hash chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// How many lines it has.
    pub lines: usize,
    /// The hash that its first line names: the last one of the file before it, or nothing.
    pub previous: String,
    /// The hash of its last line.
    pub last: String,
}

/// A verification failure.
#[derive(Debug, thiserror::Error)]
pub enum ChainError {
    /// It cannot be read.
    #[error("it cannot be read: {0}")]
    Unreadable(#[from] io::Error),
    /// A line was changed.
    #[error("line {0} is not what was written")]
    Changed(usize),
    /// Lines were removed, inserted or moved.
    #[error("line {0} does not follow the line before it")]
    Order(usize),
    /// A line is too long to have been written by a node.
    #[error("line {0} exceeds the limit of {MAX_LINE_BYTES} bytes")]
    TooLong(usize),
}

/// Checks the chain of a file.
///
/// # Errors
/// [`ChainError`] names the first line that is wrong.
pub fn verify(path: &Path) -> Result<Verified, ChainError> {
    let mut seen =
        Verified { lines: 0, previous: BEGINNING.to_owned(), last: BEGINNING.to_owned() };
    let mut reader = BufReader::new(File::open(path)?);
    while let Some(line) = reader.by_ref().take(MAX_LINE_BYTES as u64 + 1).lines().next() {
        let line = line?;
        let number = seen.lines + 1;
        if line.len() > MAX_LINE_BYTES {
            return Err(ChainError::TooLong(number));
        }
        let (previous, hash) = opened(&line).ok_or(ChainError::Changed(number))?;
        if seen.lines == 0 {
            seen.previous = previous;
        } else if previous != seen.last {
            return Err(ChainError::Order(number));
        }
        (seen.lines, seen.last) = (number, hash);
    }
    Ok(seen)
}

/// A line with its hash and its end, and the hash.
pub(super) fn sealed(body: &str) -> (String, String) {
    let hash = hash(body);
    let open = body.strip_suffix('}').unwrap_or(body);
    (format!("{open}{SEAL}{hash}\"}}\n"), hash)
}

/// The hash that a line names for the line before it, and its own; `None` if that is wrong.
fn opened(line: &str) -> Option<(String, String)> {
    let (open, seal) = line.rsplit_once(SEAL)?;
    let told = seal.strip_suffix("\"}")?;
    let body = format!("{open}}}");
    let document: serde_json::Value = serde_json::from_str(&body).ok()?;
    let previous = document.get("previous")?.as_str()?.to_owned();
    (hash(&body) == told).then(|| (previous, told.to_owned()))
}

fn hash(body: &str) -> String {
    Sha256::digest(body).iter().fold(String::new(), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// How long a log is without a line that was cut off, and its last hash.
pub(super) fn end_of(path: &Path) -> io::Result<(u64, String)> {
    let mut reader = BufReader::new(File::open(path)?);
    let mut whole = 0;
    let mut last = BEGINNING.to_owned();
    let mut line = Vec::new();
    while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
        whole += line.len() as u64;
        let text = String::from_utf8_lossy(&line);
        if let Some((_, seal)) = text.trim_end().rsplit_once(SEAL) {
            last = seal.trim_end_matches("\"}").to_owned();
        }
        line.clear();
    }
    Ok((whole, last))
}
