//! The entries of `ACL LOG` for what a Redis connection is denied.

use std::sync::Arc;
use std::time::Instant;

use kvorum_auth::{DenialEntry, DenialReason, Denials};

use crate::clients::Entry;

/// Describes the denials of one connection.
pub(crate) struct DenialRecorder {
    connection: Arc<Entry>,
    /// Its current command comes after MULTI.
    pub(super) in_transaction: bool,
}

impl DenialRecorder {
    pub(crate) const fn new(connection: Arc<Entry>) -> DenialRecorder {
        DenialRecorder { connection, in_transaction: false }
    }

    /// Records the denial of a command, key or channel.
    pub(crate) fn record(&self, denials: &Denials, user: &str, reason: DenialReason, object: &str) {
        let context = if self.in_transaction { "multi" } else { "toplevel" };
        denials.record(self.entry(user, reason, object, context), Instant::now());
    }

    /// Records a denial by its text, which is all that a leader returns. That quotes the object.
    pub(crate) fn record_text(&self, denials: &Denials, user: &str, text: &str) {
        let quoted = text.split_once('"');
        let quoted = quoted.and_then(|(before, rest)| Some((before, rest.rsplit_once('"')?)));
        let (reason, object, after) = match quoted {
            Some((before, (name, after))) if before.contains("channel") => {
                (DenialReason::Channel, name, after)
            }
            Some((before, (name, after))) if before.contains("key") => {
                (DenialReason::Key, name, after)
            }
            Some((_, (name, after))) => (DenialReason::Command, name, after),
            None => (DenialReason::Command, text, text),
        };
        if after.contains(" script: ") {
            denials.record(self.entry(user, reason, object, "lua"), Instant::now());
        } else {
            self.record(denials, user, reason, object);
        }
    }

    fn entry(
        &self,
        user: &str,
        reason: DenialReason,
        object: &str,
        context: &'static str,
    ) -> DenialEntry {
        let client = self.connection.line();
        DenialEntry { reason, context, object: object.to_owned(), user: user.to_owned(), client }
    }
}
