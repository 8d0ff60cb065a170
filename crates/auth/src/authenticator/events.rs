//! Security events, for the audit log and the metrics.

use std::net::IpAddr;

use kvorum_core::Identity;

use super::Authenticator;
use crate::audit::Event;
use crate::credentials;

impl Authenticator {
    /// Records a refusal.
    pub fn refused(&self, identity: &Identity, from: Option<IpAddr>, what: &str) {
        self.record("refused", identity.user().map(str::to_owned), from, what.to_owned());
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
        if let Some(audit) = &self.0.audit {
            let address = address.or_else(credentials::present_client);
            audit.record(Event { event, user, address, detail });
        }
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
