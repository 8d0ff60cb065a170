//! Password logins: the cache of verified passwords, the throttle and the queue for hashing.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use kvorum_core::{Error, Executed, Outcome};

use super::{Authenticator, Reason};
use crate::login_throttle::Origin;
use crate::password::Hash;
use crate::policy::Login;

impl Authenticator {
    /// Lets in a user whose password was checked a short time ago; `None` if it must be checked.
    #[must_use]
    pub fn remembered(&self, user: &str, password: &[u8]) -> Option<Login> {
        let policy = self.policy();
        let hash = policy.user(user)?.hash.as_ref()?;
        let known = self.0.passwords.knows(hash, password, Instant::now());
        policy.log_in(user).ok().filter(|_| known)
    }

    /// The error is that of a client that may not even try; the inner one is for the audit log.
    pub(super) async fn by_password(
        &self,
        user: &str,
        password: Vec<u8>,
        from: Option<IpAddr>,
    ) -> Outcome<Result<Login, Reason>> {
        if let Some(login) = self.remembered(user, &password) {
            return Ok(Ok(login));
        }
        let is_proxy = from.is_some_and(|from| self.0.settings.trusted_proxies.contains(from));
        let origin = if is_proxy { Some(Origin::proxied(user)) } else { from.map(Origin::client) };
        if !self.0.failures.may_try(origin, Instant::now()) {
            self.record("login_failed", Some(user.to_owned()), from, "not tried".to_owned());
            let text =
                "too many logins have failed (the limit is 10 a minute); try again in a minute";
            return Err(Error::Unauthenticated(text.into()));
        }
        let hash = self.policy().user(user).and_then(|user| user.hash.clone());
        // Who does not exist is refused as slowly as who does.
        let hash = hash.unwrap_or_else(Hash::of_nobody);
        let what = "the login queue (limit: 256)";
        let full = || Error::Overloaded { what, executed: Executed::No };
        let _place = self.0.waiting.try_acquire().map_err(|_| full())?;
        let permit = Arc::clone(&self.0.hashing).acquire_owned().await.map_err(|_| full())?;
        let inner = Arc::clone(&self.0);
        let checked = tokio::task::spawn_blocking(move || {
            let right = hash.is_of(&password);
            if right {
                inner.passwords.remember(&hash, &password, Instant::now());
            }
            // Held until here, even if the client has gone.
            drop(permit);
            right
        });
        if checked.await.unwrap_or(false) {
            return Ok(self.by_name(user));
        }
        self.0.failures.note(origin, Instant::now());
        Ok(Err("no such user, or not its secret".to_owned()))
    }
}
