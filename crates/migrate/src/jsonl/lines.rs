//! Splits input into numbered lines of bounded length, in UTF-8 or in UTF-16 with a BOM.

use std::io::{BufRead, Read};

use kvorum_core::text;

use crate::error::{Error, Result};

/// Room for the largest value in base64, and for one of the default limit with every byte escaped.
pub(super) const MAX_LINE_BYTES: usize = 768 << 20;

pub(super) struct Lines<R> {
    input: R,
    number: u64,
    /// The BOM of UTF-16 input.
    utf16: Option<[u8; 2]>,
}

impl<R: BufRead> Lines<R> {
    pub(super) const fn new(input: R) -> Lines<R> {
        Lines { input, number: 0, utf16: None }
    }

    /// The next line with its ending; nothing at the end of the input.
    pub(super) fn next(&mut self) -> Result<Option<String>> {
        if self.input.fill_buf()?.is_empty() {
            return Ok(None);
        }
        self.number += 1;
        let mut line = self.utf16.map(Vec::from).unwrap_or_default();
        loop {
            let room = (MAX_LINE_BYTES + 1).saturating_sub(line.len()) as u64;
            let read = self.input.by_ref().take(room).read_until(b'\n', &mut line)?;
            if self.number == 1 {
                let bom = line.first_chunk().copied();
                self.utf16 = bom.filter(|bom| matches!(bom, [0xff, 0xfe] | [0xfe, 0xff]));
            }
            let Some(bom) = self.utf16.filter(|_| read > 0) else { break };
            // The byte of a newline may be either half of another character.
            self.input.by_ref().take(line.len() as u64 % 2).read_to_end(&mut line)?;
            if line.ends_with(if bom == [0xff, 0xfe] { b"\n\0" } else { b"\0\n" }) {
                break;
            }
        }
        if line.len() > MAX_LINE_BYTES {
            return Err(self.error(format!("it exceeds the limit of {MAX_LINE_BYTES} bytes")));
        }
        let decoded = match self.utf16 {
            Some(_) => text::decode(&line).map_err(|error| error.to_string()),
            None => String::from_utf8(line)
                .map_err(|_| "it is not valid UTF-8; save the file as UTF-8".to_owned()),
        };
        decoded.map(Some).map_err(|reason| self.error(reason))
    }

    /// An error in the line that was read last.
    pub(super) const fn error(&self, reason: String) -> Error {
        Error::Line { number: self.number, reason }
    }
}
