//! Bearer tokens, and the cache of verified ones.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use sha2::{Digest, Sha256};

use super::{Authenticator, Reason, now_s};
use crate::policy::{Denied, Login};
use crate::privilege::Privilege;
use crate::tokens::{Claims, KeySet, LEEWAY_S, TokenError};

/// How many tokens are remembered that were right.
const MAX_CACHED_TOKENS: usize = 10_000;
/// How long a client waits for a key that its token names and nobody knows yet.
const NEW_KEY_TIMEOUT: Duration = Duration::from_secs(2);

/// A verified token, with its login under one generation of the policy.
#[derive(Clone, Debug)]
pub(super) struct VerifiedToken {
    claims: Arc<Claims>,
    /// The key set at its verification. With any other, its key may have been withdrawn.
    keys: Arc<KeySet>,
    generation: u64,
    login: Login,
}

/// The token with which a connection has logged in. The login lasts only as long as it is valid.
#[derive(Clone)]
pub struct HeldToken {
    text: Box<str>,
    claims: Arc<Claims>,
    keys: Arc<KeySet>,
}

impl Authenticator {
    /// Whether a held token has not expired, and the keys have not changed since it was checked.
    #[must_use]
    pub fn is_current(&self, token: &HeldToken) -> bool {
        self.is_verified(&token.claims, &token.keys)
    }

    /// The present permissions of a held token.
    ///
    /// # Errors
    /// Why it would not log in now.
    pub fn renew_token(&self, token: &mut HeldToken) -> Result<Login, Reason> {
        if !self.is_current(token) {
            let keys = Arc::clone(&self.0.keys.borrow());
            let checked = self.0.tokens.check(&token.text, &keys);
            checked.map_err(|error| Reason::Other(error.to_string()))?;
            token.keys = keys;
        }
        self.by_claims(&token.claims)
    }

    pub(super) async fn by_token(
        &self,
        token: &str,
        from: Option<IpAddr>,
    ) -> Result<Login, Reason> {
        Ok(self.verify_token(token, from).await?.login)
    }

    /// Logs in a connection. The token must be that of a user whom the login names.
    pub(super) async fn hold_token(
        &self,
        is_named: impl Fn(&str) -> bool,
        token: &str,
        from: Option<IpAddr>,
    ) -> Result<(Login, HeldToken), Reason> {
        let VerifiedToken { claims, keys, login, .. } = self.verify_token(token, from).await?;
        if !is_named(&claims.sub) {
            return Err(Reason::Other(format!("it belongs to another user, {:?}", claims.sub)));
        }
        Ok((login, HeldToken { text: token.into(), claims, keys }))
    }

    fn is_verified(&self, claims: &Claims, keys: &Arc<KeySet>) -> bool {
        claims.exp.saturating_add(LEEWAY_S) > now_s() && Arc::ptr_eq(keys, &self.0.keys.borrow())
    }

    async fn verify_token(
        &self,
        token: &str,
        from: Option<IpAddr>,
    ) -> Result<VerifiedToken, Reason> {
        let digest: [u8; 32] = Sha256::digest(token).into();
        let known = self.checked().get(&digest).cloned();
        let known = known.filter(|known| self.is_verified(&known.claims, &known.keys));
        let generation = self.generation();
        let (claims, keys) = match known {
            Some(known) if known.generation == generation => return Ok(known),
            Some(known) => (known.claims, known.keys),
            None => self.check(token).await.map_err(|error| Reason::Other(error.to_string()))?,
        };
        // Logins may have been suspended during the wait for a key.
        let policy = self.policy_for_login(&claims.sub)?;
        let user = &claims.sub;
        let login = policy.log_in_with(&claims).map_err(|denied| match denied {
            Denied::Unknown => Reason::Other(format!(
                "{user:?} is not in users_file, and it lacks jwt_roles_claim"
            )),
            Denied::Disabled | Denied::Revoked | Denied::Superseded | Denied::WithinSkew => {
                Reason::TokenDenied(user.to_string(), denied)
            }
        })?;
        if let Some(roles) = &claims.roles
            && Privilege::User.check(&login.identity, "").is_err()
        {
            let reason =
                format!("none of the roles {roles:?} of {user:?} has a grant in users_file");
            self.warn("token grants nothing", from, &reason);
        }
        let mut checked = self.checked();
        if checked.len() >= MAX_CACHED_TOKENS {
            checked.clear();
        }
        let verified = VerifiedToken { claims, keys, generation, login };
        checked.insert(digest, verified.clone());
        Ok(verified)
    }

    /// Lets in a user of the directory by the claims of a token that was verified elsewhere.
    ///
    /// # Errors
    /// Why not, for the audit log.
    pub fn by_claims(&self, claims: &Claims) -> Result<Login, Reason> {
        self.policy_for_login(&claims.sub)?.log_in_with(claims).map_err(Reason::Denied)
    }

    /// Returns the claims, and the key set that they were checked with.
    pub(super) async fn check(
        &self,
        token: &str,
    ) -> Result<(Arc<Claims>, Arc<KeySet>), TokenError> {
        let mut changes = self.0.keys.subscribe();
        let mut keys = Arc::clone(&changes.borrow_and_update());
        let mut claims = self.0.tokens.check(token, &keys);
        if claims == Err(TokenError::UnknownKey) && self.0.settings.keys.is_some() {
            // The issuer may have a new key.
            self.0.key_wanted.notify_one();
            let deadline = tokio::time::Instant::now() + NEW_KEY_TIMEOUT;
            // A reload or fetch that was already under way may bring a set without it.
            while claims == Err(TokenError::UnknownKey)
                && let Ok(Ok(())) = tokio::time::timeout_at(deadline, changes.changed()).await
            {
                keys = Arc::clone(&changes.borrow());
                claims = self.0.tokens.check(token, &keys);
            }
        }
        Ok((Arc::new(claims?), keys))
    }

    /// Tells the operator what the client is not told.
    pub(super) fn warn(&self, what: &str, from: Option<IpAddr>, reason: &str) {
        if self.0.warnings.take(self.0.started.elapsed(), 1, 0) {
            tracing::warn!(client = from.map(tracing::field::display), "{what}: {reason}");
        }
    }

    pub(super) fn checked(&self) -> MutexGuard<'_, HashMap<[u8; 32], VerifiedToken>> {
        self.0.checked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
