//! An in-memory tail of the log, for `/v1/log`.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use kvorum_node::LogFilter;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// How many lines are kept.
pub const LINES: usize = 1000;
/// How long a line is at most, in bytes.
const LINE_BYTES: usize = 1000;

/// The log belongs to the process, so there is one tail of it.
pub static TAIL: LogTail = LogTail::new();

/// The last lines.
#[derive(Debug)]
pub struct LogTail(Mutex<Lines>);

#[derive(Debug)]
struct Lines {
    lines: VecDeque<Line>,
    /// How many there ever were.
    count: u64,
    started_ms: u64,
}

/// A line of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Counts the lines of the process.
    pub number: u64,
    /// When it was written, in milliseconds since 1970.
    pub at_ms: u64,
    /// Its level.
    pub level: Level,
    /// What it says.
    pub text: String,
}

impl LogTail {
    const fn new() -> LogTail {
        LogTail(Mutex::new(Lines { lines: VecDeque::new(), count: 0, started_ms: 0 }))
    }

    /// Adds a line.
    fn add(&self, level: Level, text: String) {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let at_ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        let mut tail = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if tail.count == 0 {
            tail.started_ms = at_ms;
        }
        tail.count += 1;
        let number = tail.count;
        if tail.lines.len() >= LINES {
            tail.lines.pop_front();
        }
        tail.lines.push_back(Line { number, at_ms, level, text });
    }

    /// When the first line was written.
    #[must_use]
    pub fn started_ms(&self) -> u64 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).started_ms
    }

    /// Some lines, the oldest first, and the number of the newest line there is.
    #[must_use]
    pub fn read(&self, wanted: &LogFilter) -> (Vec<Line>, u64) {
        let text = wanted.text.to_lowercase();
        let tail = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fits = |line: &&Line| {
            line.number > wanted.after
                && line.level <= wanted.level
                && (text.is_empty() || line.text.to_lowercase().contains(&text))
        };
        let newest = tail.lines.iter().rev().filter(fits).take(wanted.limit);
        let mut lines: Vec<Line> = newest.cloned().collect();
        lines.reverse();
        (lines, tail.count)
    }
}

/// The tracing layer that feeds the tail.
#[derive(Clone, Copy, Debug)]
pub struct TailLayer(pub &'static LogTail);

impl<S: Subscriber> Layer<S> for TailLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut words = EventFields::default();
        event.record(&mut words);
        let EventFields { mut message, fields } = words;
        message.push_str(&fields);
        self.0.add(*event.metadata().level(), message);
    }
}

/// The message of an event, and its other fields as `name=value`.
#[derive(Default)]
struct EventFields {
    message: String,
    fields: String,
}

impl Visit for EventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let (out, name) = match field.name() {
            "message" => (&mut self.message, ""),
            name => (&mut self.fields, name),
        };
        let mut out = Bounded(out);
        // What does not fit is left out, which the writer calls an error.
        let _ = match name {
            "" => write!(out, "{value:?}"),
            name => write!(out, " {name}={value:?}"),
        };
    }
}

/// A string truncated at the maximum line length.
struct Bounded<'a>(&'a mut String);

impl fmt::Write for Bounded<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let room = LINE_BYTES.saturating_sub(self.0.len());
        let fits = text.floor_char_boundary(room);
        self.0.push_str(text.get(..fits).unwrap_or_default());
        if fits == text.len() { Ok(()) } else { Err(fmt::Error) }
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    fn wanted(after: u64, level: Level, text: &str) -> LogFilter {
        LogFilter { after, level, text: text.to_owned(), limit: 100 }
    }

    #[test]
    fn lines_are_found_by_number_level_and_text() {
        static OWN: LogTail = LogTail::new();
        let subscriber = tracing_subscriber::registry().with(TailLayer(&OWN));
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!("[GOSSIP] node 2 is alive");
            tracing::warn!(node = 3, "is {}", "Suspect");
            tracing::info!("{}", "é".repeat(LINE_BYTES));
        });
        let texts = |wanted: &LogFilter| {
            let (lines, _) = OWN.read(wanted);
            lines.into_iter().map(|line| line.text).collect::<Vec<String>>()
        };
        assert_eq!(texts(&wanted(0, Level::WARN, "")), ["is Suspect node=3"]);
        assert_eq!(texts(&wanted(0, Level::TRACE, "SUSPECT")), ["is Suspect node=3"]);
        let (lines, newest) = OWN.read(&wanted(2, Level::INFO, ""));
        assert_eq!((lines.len(), lines[0].text.len(), newest), (1, LINE_BYTES, 3));
        let newest = LogFilter { limit: 1, ..wanted(0, Level::INFO, "") };
        assert_eq!(OWN.read(&newest).0[0].number, 3);
    }

    #[test]
    fn old_lines_make_room() {
        static OWN: LogTail = LogTail::new();
        (0..LINES + 5).for_each(|_| OWN.add(Level::INFO, "x".to_owned()));
        let all = LogFilter { limit: usize::MAX, ..wanted(0, Level::INFO, "") };
        let (lines, newest) = OWN.read(&all);
        assert_eq!((lines.len(), lines[0].number, newest), (LINES, 6, LINES as u64 + 5));
    }
}
