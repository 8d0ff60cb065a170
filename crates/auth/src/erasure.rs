//! The log lines for an action that erases a keyspace: a flush, a drop or a restore. They are written
//! whatever the log level and with or without users, because undoing the action needs its time.

use kvorum_core::{ERASURE_TARGET, Executed, format_time};

use crate::Author;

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
    /// Writes the line that precedes the action, so that a crash cannot leave it unlogged.
    pub fn log_intent(&self) {
        self.write("started", true);
    }

    /// Writes the line that follows the action. If nothing was executed, there is no time to restore.
    pub fn log_outcome(&self, failure: Option<Executed>) {
        match failure {
            None => self.write("done", true),
            Some(Executed::Unknown) => self.write("unknown", true),
            Some(Executed::No) => self.write("not executed", false),
        }
    }

    fn write(&self, outcome: &str, has_time: bool) {
        let restore_at = has_time.then(|| format_time(self.before_ms));
        tracing::info!(
            target: ERASURE_TARGET,
            action = self.action,
            keyspace = format!("{:.1024}", self.keyspaces.join(",")),
            user = self.author.identity.user().unwrap_or("anonymous"),
            client = self.author.from.map(tracing::field::display),
            outcome,
            restore_at = restore_at.map(tracing::field::display),
            "erasing data"
        );
    }
}
