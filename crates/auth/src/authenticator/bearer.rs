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

impl Authenticator {
    pub(super) async fn by_token(
        &self,
        token: &str,
        from: Option<IpAddr>,
    ) -> Result<Login, Reason> {
        let digest: [u8; 32] = Sha256::digest(token).into();
        let known = self.checked().get(&digest).cloned();
        let now_s = now_s();
        let known = known.filter(|known| {
            known.claims.exp.saturating_add(LEEWAY_S) > now_s
                && Arc::ptr_eq(&known.keys, &self.0.keys.borrow())
        });
        let generation = self.generation();
        let (claims, keys) = match known {
            Some(known) if known.generation == generation => return Ok(known.login),
            Some(known) => (known.claims, known.keys),
            None => self.check(token).await.map_err(|error| error.to_string())?,
        };
        let user = &claims.sub;
        let login = self.policy().log_in_with(&claims).map_err(|denied| match denied {
            Denied::Unknown => {
                format!("{user:?} is not in users_file, and it lacks jwt_roles_claim")
            }
            Denied::Disabled | Denied::Revoked => format!("{user:?}: {denied}"),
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
        checked.insert(digest, VerifiedToken { claims, keys, generation, login: login.clone() });
        Ok(login)
    }

    /// Returns the claims, and the key set that they were checked with.
    async fn check(&self, token: &str) -> Result<(Arc<Claims>, Arc<KeySet>), TokenError> {
        let mut changes = self.0.keys.subscribe();
        let mut keys = Arc::clone(&changes.borrow_and_update());
        let mut claims = self.0.tokens.check(token, &keys);
        if claims == Err(TokenError::UnknownKey) && self.0.settings.keys.is_some() {
            // The issuer may have a new key.
            self.0.key_wanted.notify_one();
            if let Ok(Ok(())) = tokio::time::timeout(NEW_KEY_TIMEOUT, changes.changed()).await {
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
