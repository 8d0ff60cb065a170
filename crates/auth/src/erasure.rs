//! The log line for an action that erases a keyspace: a flush, a drop or a restore. It is written
//! whatever the log level and with or without users, because undoing the action needs its time.

use std::time::{Duration, UNIX_EPOCH};

use kvorum_core::Executed;

use crate::Author;

/// The `tracing` target of these lines, which the log filter always enables.
pub const ERASURE_TARGET: &str = "kvorum::erasure";

/// The end of the year 9999, the last time that RFC 3339 can express.
const MAX_TIME_MS: u64 = 253_402_300_799_999;

/// An action that erases keyspaces.
#[derive(Clone, Debug)]
pub struct Erasure {
    /// Who asked for it.
    pub author: Author,
    /// `FLUSHDB`, `drop` and so on.
    pub action: &'static str,
    /// The names of the keyspaces.
    pub keyspaces: Vec<String>,
    /// A cluster time just before it took effect, in milliseconds since 1970.
    pub before_ms: u64,
}

impl Erasure {
    /// Writes the line, unless the action failed and nothing was executed.
    pub fn log(&self, failure: Option<Executed>) {
        let outcome = match failure {
            None => "done",
            Some(Executed::Unknown) => "unknown",
            Some(Executed::No) => return,
        };
        let before = UNIX_EPOCH + Duration::from_millis(self.before_ms.min(MAX_TIME_MS));
        tracing::info!(
            target: ERASURE_TARGET,
            action = self.action,
            keyspace = format!("{:.1024}", self.keyspaces.join(",")),
            user = self.author.identity.user().unwrap_or("anonymous"),
            client = self.author.from.map(tracing::field::display),
            outcome,
            restore_at = %humantime::format_rfc3339_millis(before),
            "erasing data"
        );
    }
}
