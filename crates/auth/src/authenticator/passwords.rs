//! Password logins: the cache of verified passwords, the throttle and the queue for hashing.
//!
//! **Invariant:** every password that is compared with a user's, through the cache or by hashing, is
//! one that the throttle has allowed, and counts as a failure unless it is right.

use std::net::IpAddr;
use std::sync::Arc;

use kvorum_core::{Error, Executed, Outcome, Queue};
use tokio::time::Instant;

use super::{Authenticator, HeldToken, Reason};
use crate::login_throttle::{Attempt, Origin};
use crate::password::Hash;
use crate::policy::Login;
use crate::tokens;

/// How often one login is verified while its user's hash keeps being replaced.
const MAX_VERIFICATIONS: usize = 8;

/// A login that the cache cannot decide, for [`Authenticator::verify_password`].
pub struct UnverifiedPassword {
    user: String,
    password: Vec<u8>,
    from: Option<IpAddr>,
    origin: Option<Origin>,
    /// Set if it has missed the cache: a client learns from that alone that its guess is wrong.
    attempt: Option<Attempt>,
}

impl Authenticator {
    /// Lets in a user whose password was verified a short time ago. It does not block.
    ///
    /// # Errors
    /// The login, if it must be verified.
    pub fn cached_password(
        &self,
        user: String,
        password: Vec<u8>,
        from: Option<IpAddr>,
    ) -> Result<Login, Box<UnverifiedPassword>> {
        let is_proxy = from.is_some_and(|from| self.0.settings.trusted_proxies.contains(from));
        let origin = if is_proxy { Some(Origin::proxied(&user)) } else { from.map(Origin::client) };
        let now = Instant::now();
        let mut attempt = None;
        if let Ok(policy) = self.policy_for_login(&user)
            && self.0.failures.has_room(origin, now)
        {
            let knows = |hash| self.0.passwords.knows(hash, &password, now.into_std());
            if policy.user(&user).is_some_and(|user| user.passwords.iter().any(knows))
                && let Ok(login) = policy.log_in(&user)
            {
                return Ok(login);
            }
            attempt = Some(self.0.failures.begin(origin, now));
        }
        Err(Box::new(UnverifiedPassword { user, password, from, origin, attempt }))
    }

    /// [`Authenticator::verify_password`] for a protocol without a field for tokens: the password may
    /// be the token of a user for whom `is_named` holds.
    ///
    /// # Errors
    /// As [`Authenticator::verify_password`].
    pub async fn verify_password_or_token(
        &self,
        login: UnverifiedPassword,
        is_named: impl Fn(&str) -> bool,
    ) -> Outcome<Option<(Login, Option<HeldToken>)>> {
        if let Some(token) = tokens::in_password(&login.password)
            && (login.attempt.is_some() || self.0.failures.may_try(login.origin, Instant::now()))
        {
            if self.suspension().is_some() {
                self.await_users().await?;
            }
            let outcome = match self.hold_token(is_named, token, login.from).await {
                Ok((found, token)) => Ok(Some((found, Some(token)))),
                Err(Reason::Suspended(why)) => Err(Error::NotServing(why.into())),
                Err(reason) => {
                    self.warn("token refused", login.from, &reason.to_string());
                    // A password may look like a token. This also throttles, counts and records the failure.
                    return Ok(self.verify_password(login).await?.map(|login| (login, None)));
                }
            };
            // The token is genuine, so it was no guess.
            if let Some(attempt) = login.attempt {
                attempt.succeed();
            }
            return outcome;
        }
        Ok(self.verify_password(login).await?.map(|login| (login, None)))
    }

    /// Hashes a password off the async threads. `None` if it is wrong, or its user may not log in.
    ///
    /// # Errors
    /// It was not checked: [`Error::Unauthenticated`] if its client is throttled, else
    /// [`Error::Overloaded`] or [`Error::NotServing`].
    pub async fn verify_password(&self, mut login: UnverifiedPassword) -> Outcome<Option<Login>> {
        if self.suspension().is_some() {
            self.await_users().await?;
            self.check_suspension(&login.user)?;
        }
        for _ in 0..MAX_VERIFICATIONS {
            let matched = self.matching_hash(&mut login).await?;
            if matched.is_some() {
                self.check_suspension(&login.user)?;
            }
            // The hash and the permissions come from one policy, so that both are the same user's.
            // It is read after the check, because a suspension ends with a newer policy.
            let policy = self.policy();
            let is_current =
                |hash| policy.user(&login.user).is_some_and(|user| user.passwords.contains(hash));
            let found = match &matched {
                Some(hash) if is_current(hash) => {
                    policy.log_in(&login.user).map_err(|denied| denied.to_string())
                }
                // The hash was replaced meanwhile, perhaps by the same password with another salt.
                Some(_) => continue,
                None => Err("no such user, or not its secret".to_owned()),
            };
            let failed = |reason| self.record("login_failed", Some(login.user), login.from, reason);
            return Ok(found.map_err(failed).ok());
        }
        Err(Error::NotServing("the password keeps changing; try again".into()))
    }

    /// The hash that the password matches, of those that the user had at the start of the verification.
    async fn matching_hash(&self, login: &mut UnverifiedPassword) -> Outcome<Option<Hash>> {
        let attempt = login.attempt.take();
        let origin = login.origin;
        let check_throttle = || {
            if attempt.is_some() || self.0.failures.may_try(origin, Instant::now()) {
                return Ok(());
            }
            let user = Some(login.user.clone());
            self.record("login_failed", user, login.from, "not tried".to_owned());
            let text =
                "too many logins have failed (the limit is 10 a minute); try again in a minute";
            Err(Error::Unauthenticated(text.into()))
        };
        check_throttle()?;
        let what = Queue::Other("the login queue (limit: 256)");
        let full = || Error::Overloaded { what, executed: Executed::No };
        let _place = self.0.waiting.try_acquire().map_err(|_| full())?;
        let permit = Arc::clone(&self.0.hashing).acquire_owned().await.map_err(|_| full())?;
        // The guesses ahead of it in the queue may have used up the limit.
        check_throttle()?;
        let attempt = attempt.unwrap_or_else(|| self.0.failures.begin(origin, Instant::now()));
        // An unknown user is refused as slowly as a known one.
        let hashes = self.policy().user(&login.user).map(|user| user.passwords.clone());
        let hashes =
            hashes.filter(|all| !all.is_empty()).unwrap_or_else(|| vec![Hash::of_nobody()]);
        let password = login.password.clone();
        let inner = Arc::clone(&self.0);
        let verified = tokio::task::spawn_blocking(move || {
            // Held until the attempt has been counted, even if the client has gone.
            let _permit = permit;
            let attempt = attempt;
            // Of a pool of connections that log in at once, only the first needs the hash.
            let knows =
                |hash: &&Hash| inner.passwords.knows(hash, &password, Instant::now().into_std());
            let hash = hashes.iter().find(knows).cloned().or_else(|| {
                let hash = hashes.iter().find(|hash| hash.is_of(&password))?;
                inner.passwords.remember(hash, &password, Instant::now().into_std());
                Some(hash.clone())
            })?;
            attempt.succeed();
            Some(hash)
        });
        Ok(verified.await.ok().flatten())
    }
}
