//! Security events, for the audit log, the metrics and `ACL LOG`.

use std::net::IpAddr;
use std::time::Instant;

use kvorum_core::Identity;

use super::Authenticator;
use crate::audit::Event;
use crate::credentials;
use crate::denials::{DenialEntry, DenialReason, Denials};

impl Authenticator {
    /// Records a request that its user lacks the permission for.
    pub fn refused(&self, identity: &Identity, from: Option<IpAddr>, what: &str) {
        self.note_denial(DenialReason::Command, what, identity.user(), from);
        self.audit_refusal(identity, from, what);
    }

    /// Records a refusal in the audit log, but not among the [`Authenticator::denials`].
    pub fn audit_refusal(&self, identity: &Identity, from: Option<IpAddr>, what: &str) {
        self.record("refused", identity.user().map(str::to_owned), from, what.to_owned());
    }

    /// This node's recent denials and failed logins.
    #[must_use]
    pub fn denials(&self) -> &Denials {
        &self.0.denials
    }

    /// Records that somebody does something that only administrators may.
    pub fn administered(&self, identity: &Identity, from: Option<IpAddr>, what: &str) {
        self.record("admin", identity.user().map(str::to_owned), from, what.to_owned());
    }

    pub(super) fn record(
        &self,
        event: &'static str,
        user: Option<String>,
        address: Option<IpAddr>,
        detail: String,
    ) {
        metrics::counter!("kvorum_auth_events_total", "event" => event).increment(1);
        if event == "login_failed" {
            self.note_denial(DenialReason::Auth, "AUTH", user.as_deref(), address);
        }
        if let Some(audit) = &self.0.audit {
            let address = address.or_else(credentials::present_client);
            audit.record(Event { event, user, address, detail });
        }
    }

    fn note_denial(
        &self,
        reason: DenialReason,
        object: &str,
        user: Option<&str>,
        from: Option<IpAddr>,
    ) {
        let from = from.or_else(credentials::present_client);
        let entry = DenialEntry {
            reason,
            context: "toplevel",
            object: object.to_owned(),
            user: user.unwrap_or_default().to_owned(),
            client: from.map(|address| format!("addr={address}")).unwrap_or_default(),
        };
        self.0.denials.record(entry, Instant::now());
    }

    /// Shows in the metrics whether events are being recorded.
    pub(super) fn export_audit_health(&self) {
        if let Some(audit) = &self.0.audit {
            let failing = f64::from(u8::from(audit.is_failing()));
            metrics::gauge!("kvorum_audit_log_failing").set(failing);
        }
    }

    /// Records a login that failed elsewhere than in [`Authenticator::identify`].
    pub fn failed(&self, from: IpAddr, why: &str) {
        self.record("login_failed", None, Some(from), why.to_owned());
    }
}
