//! Admission of requests: rate limits, and the login and privilege check of HTTP and gRPC.

use std::net::IpAddr;
use std::time::Duration;

use http::{Extensions, HeaderMap, Request};
use kvorum_core::{Identity, Mono, Outcome};

use super::Authenticator;
use crate::address_limit::AddressLimit;
use crate::credentials::{Credentials, ForwardedFor, client_of};
use crate::policy::Login;
use crate::privilege::Privilege;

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
        privilege: Privilege,
        what: &str,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Outcome<Identity> {
        if privilege == Privilege::Nothing || !self.is_required() {
            return Ok(self.unauthenticated().identity);
        }
        let from = client_of(extensions);
        let credentials = Credentials::of_request(headers, extensions);
        let Login { identity, .. } = self.identify(credentials, from).await?;
        self.authorize(privilege, what, &identity, from)?;
        Ok(identity)
    }

    /// Checks what a known user needs, and records refusals and what administrators do.
    ///
    /// # Errors
    /// [`Error::Forbidden`].
    pub fn authorize(
        &self,
        privilege: Privilege,
        what: &str,
        identity: &Identity,
        from: Option<IpAddr>,
    ) -> Outcome<()> {
        let judged = privilege.check(identity, what);
        match &judged {
            Err(_) => self.refused(identity, from, what),
            Ok(()) if privilege == Privilege::Admin && self.is_required() => {
                self.administered(identity, from, what);
            }
            Ok(()) => {}
        }
        judged
    }

    /// Uses up an operation with so many bytes of what a user may ask for, at a time of the node's
    /// clock.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if nothing is left; nothing was executed.
    pub fn charge(&self, user: &str, bytes: usize, now: Mono) -> Outcome<()> {
        let login = self.policy().log_in(user).ok();
        let Some(rate_limit) = login.and_then(|login| login.rate_limit) else { return Ok(()) };
        if rate_limit.take(Duration::from_micros(now.0), 1, bytes as u64) {
            return Ok(());
        }
        Err(rate_limit.exceeded("the rate limit of this user"))
    }

    /// Uses up one of the requests that an address may make.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if it has none left; nothing was executed.
    pub fn charge_address(&self, from: Option<IpAddr>) -> Outcome<()> {
        from.and_then(|from| self.address_limit(from)).map_or(Ok(()), |pace| pace.take())
    }

    /// What an address has left of the requests that it may make; `None` if there is no limit.
    #[must_use]
    pub fn address_limit(&self, from: IpAddr) -> Option<AddressLimit> {
        self.0.addresses.as_ref().map(|addresses| addresses.of(from))
    }
}
