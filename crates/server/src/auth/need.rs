//! What a request needs before it is looked at. What it does with keys is judged later, key by key.

use std::net::IpAddr;
use std::sync::Arc;

use http::{Extensions, HeaderMap, Request};
use kvorum_core::{Error, Identity, Outcome, Verbs};

use super::credentials::ForwardedFor;
use super::{Authenticator, Credentials, Login, client_of};

/// What a route, a method or a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Nothing: health, and what nodes say to each other.
    Nothing,
    /// To be a user who may do something.
    User,
    /// The right to see figures and the state of the cluster.
    Metrics,
    /// The right to change how the cluster works, for looking at what only administrators may see.
    Insight,
    /// The right to change how the cluster works. That it was used is recorded.
    Admin,
    /// Every right there is: to change users, who could be given any.
    Everything,
}

impl Need {
    /// Checks a user.
    ///
    /// # Errors
    /// [`Error::Forbidden`].
    pub fn check(self, identity: &Identity, what: &str) -> Outcome<()> {
        let Some(permissions) = identity.permissions() else { return Ok(()) };
        let allowed = match self {
            Need::Nothing => true,
            Need::User => !permissions.grants().is_empty(),
            Need::Metrics => permissions.all_of("*", Verbs::METRICS),
            Need::Insight | Need::Admin => permissions.all_of("*", Verbs::ADMIN),
            Need::Everything => permissions.all_of("*", Verbs::ALL),
        };
        if allowed {
            return Ok(());
        }
        let user = identity.user().unwrap_or_default();
        Err(Error::Forbidden(format!("user {user} may not use {what}")))
    }
}

impl Authenticator {
    /// Makes [`client_of`] return the client behind a trusted proxy.
    pub fn resolve_client<B>(&self, request: &mut Request<B>) {
        let proxies = &self.0.settings.trusted_proxies;
        if let Some(peer) = client_of(request.extensions()).filter(|peer| proxies.contains(*peer)) {
            let client = proxies.client(peer, request.headers());
            request.extensions_mut().insert(ForwardedFor(client));
        }
    }

    /// Lets a request of HTTP or gRPC pass that wants to do `what`, and says on whose behalf it
    /// runs.
    ///
    /// # Errors
    /// [`Error::Unauthenticated`], [`Error::Forbidden`].
    pub async fn admit(
        &self,
        need: Need,
        what: &str,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Outcome<Identity> {
        if need == Need::Nothing || !self.is_required() {
            return Ok(self.stranger().identity);
        }
        let from = client_of(extensions);
        // The listener that has verified a certificate says whose it is.
        let certified = extensions.get::<Option<Arc<str>>>().cloned().flatten();
        let shown = match (Credentials::of_headers(headers), certified) {
            (Credentials::None, Some(user)) => Credentials::Certified(user),
            (shown, _) => shown,
        };
        let Login { identity, .. } = self.identify(shown, from).await?;
        self.judge(need, what, &identity, from)?;
        Ok(identity)
    }

    /// Checks what a known user needs, and records refusals and what administrators do.
    ///
    /// # Errors
    /// [`Error::Forbidden`].
    pub fn judge(
        &self,
        need: Need,
        what: &str,
        identity: &Identity,
        from: Option<IpAddr>,
    ) -> Outcome<()> {
        let judged = need.check(identity, what);
        match &judged {
            Err(_) => self.refused(identity, from, what),
            Ok(()) if need == Need::Admin && self.is_required() => {
                self.administered(identity, from, what);
            }
            Ok(()) => {}
        }
        judged
    }
}
