//! The entries of `ACL LOG` for what a Redis connection is denied.

use std::sync::Arc;
use std::time::Instant;

use kvorum_auth::{DenialEntry, DenialReason, Denials};
use kvorum_core::{DeniedCall, DeniedObject};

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

    /// Records what a connection or its script was denied.
    pub(crate) fn record_call(&self, denials: &Denials, user: &str, denied: &DeniedCall) {
        let reason = match denied.object {
            DeniedObject::Command(_) => DenialReason::Command,
            DeniedObject::Key(_) => DenialReason::Key,
            DeniedObject::Channel(_) => DenialReason::Channel,
        };
        let object = denied.object.name();
        if denied.in_script {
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
