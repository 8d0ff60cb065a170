//! JSON Lines: reads records and checks that consecutive lines fit together.

mod elements;
mod line;
mod lines;
#[cfg(test)]
mod tests;

use std::io::BufRead;

use bytes::Bytes;
use kvorum_core::{ValueType, text};

use crate::error::{Error, Result};
use crate::record::{Id, Record, Stream, Value};

pub(crate) use line::write;
use lines::Lines;

/// Checks a whole input without importing it, and returns the number of its keys.
///
/// # Errors
/// [`Error::Line`] for the first bad line, or [`Error::Io`].
pub(crate) fn check_lines(input: impl BufRead) -> Result<u64, Error> {
    let mut reader = Reader::new(input);
    let mut keys = 0;
    while let Some(record) = reader.next()? {
        keys += u64::from(!record.more);
    }
    Ok(keys)
}

pub(crate) struct Reader<R> {
    lines: Lines<R>,
    /// The key whose previous line had `more`.
    open: Option<OpenKey>,
}

impl<R: BufRead> Reader<R> {
    pub(crate) const fn new(input: R) -> Reader<R> {
        Reader { lines: Lines::new(input), open: None }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Record>> {
        while let Some(line) = self.lines.next()? {
            let json = text::trim(&line);
            if !json.is_empty() {
                return self.parse(json).map(Some).map_err(|reason| self.lines.error(reason));
            }
        }
        match self.open {
            Some(_) => {
                Err(self.lines.error("the input is truncated after a line with `more`".into()))
            }
            None => Ok(None),
        }
    }

    fn parse(&mut self, json: &str) -> Result<Record, String> {
        let record = line::parse(json)?;
        let value_type = record.value.value_type();
        let mut open = self.open.take().unwrap_or_else(|| OpenKey {
            key: record.key.clone(),
            value_type,
            last_id: Id::MIN,
            entries: 0,
        });
        if open.key != record.key || open.value_type != value_type {
            return Err("the line before has `more`, but this one has another key or type".into());
        }
        if record.value.is_void() {
            return Err(format!("a {} cannot be empty", value_type.name()));
        }
        if let Value::Stream(stream) = &record.value {
            open.check(stream)?;
        }
        self.open = record.more.then_some(open);
        Ok(record)
    }
}

struct OpenKey {
    key: Bytes,
    value_type: ValueType,
    /// Of a stream, so far.
    last_id: Id,
    entries: u64,
}

impl OpenKey {
    /// Checks what the stream commands would refuse.
    fn check(&mut self, stream: &Stream) -> Result<(), String> {
        if self.last_id > Id::MIN && !stream.groups.is_empty() {
            return Err("`groups` cannot follow a line with entries".into());
        }
        let pending = || stream.groups.iter().flat_map(|group| &group.pending);
        if pending().any(|pending| pending.id == Id::MIN) {
            return Err("a pending entry cannot have the id 0-0".into());
        }
        let mut counters = (pending().flat_map(|one| [one.deliveries, one.delivered_at_ms]))
            .chain(stream.groups.iter().filter_map(|group| group.entries_read))
            .chain(stream.entries_added);
        if let Some(counter) = counters.find(|counter| i64::try_from(*counter).is_err()) {
            return Err(format!("{counter} exceeds the limit of {}", i64::MAX));
        }
        for entry in &stream.entries {
            if entry.id <= self.last_id {
                return Err(format!("entry {} must have an id above {}", entry.id, self.last_id));
            }
            if entry.fields.0.is_empty() {
                return Err(format!("entry {} has no fields", entry.id));
            }
            (self.last_id, self.entries) = (entry.id, self.entries + 1);
        }
        let problem = match stream.last_id {
            None if stream.entries_added.is_some() || stream.max_deleted_id.is_some() => {
                "`entries_added` and `max_deleted_id` need `last_id`"
            }
            Some(id) if id < self.last_id => "`last_id` is below the id of the last entry",
            id if id < stream.max_deleted_id => "`last_id` is below `max_deleted_id`",
            _ if stream.entries_added.is_some_and(|added| added < self.entries) => {
                "`entries_added` is below the number of entries"
            }
            id => {
                self.last_id = id.unwrap_or(self.last_id);
                return Ok(());
            }
        };
        Err(problem.into())
    }
}
