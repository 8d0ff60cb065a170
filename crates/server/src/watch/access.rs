//! The permissions of a watch: those of a get or a scan, checked again while it runs.

use std::time::Duration;

use kvorum_auth::{Authenticator, Credentials};
use kvorum_core::{EventKind, Identity, KeyEvent, Mono, Outcome, Verbs, Want};
use tokio::time::Instant;

use super::index::Target;

/// How often a busy watch checks that its token has not expired.
const TOKEN_INTERVAL: Duration = Duration::from_secs(1);

/// The caller of a watch.
#[derive(Debug)]
pub struct Access {
    authenticator: Authenticator,
    identity: Identity,
    credentials: Credentials,
    want: Want,
    /// The policy generation and time of the last check.
    checked: Option<(u64, Instant)>,
}

impl Access {
    pub fn new(
        authenticator: Authenticator,
        identity: Identity,
        credentials: Credentials,
        want: Want,
    ) -> Access {
        Access { authenticator, identity, credentials, want, checked: None }
    }

    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    pub const fn want(&self) -> Want {
        self.want
    }

    /// Authorizes a new watch and counts it as one request of its user.
    pub fn admit(&self, keyspace: &str, target: &Target, now: Mono) -> Outcome<()> {
        if let Some(user) = self.identity.user() {
            self.authenticator.charge(user, 0, now)?;
        }
        self.authorize(keyspace, target)
    }

    /// Authenticates and authorizes again if users have changed or a token may have expired.
    pub async fn renew(&mut self, keyspace: &str, target: &Target) -> Outcome<()> {
        let current = self.authenticator.generation();
        let expires = matches!(self.credentials, Credentials::Bearer(_));
        let holds = |(generation, at): (u64, Instant)| {
            generation == current && !(expires && at.elapsed() >= TOKEN_INTERVAL)
        };
        if !self.authenticator.is_required() || self.checked.is_some_and(holds) {
            return Ok(());
        }
        self.identity = self.authenticator.identify(self.credentials.clone(), None).await?.identity;
        self.checked = Some((current, Instant::now()));
        self.authorize(keyspace, target)
    }

    /// Removes the events and values that the caller may not see or did not ask for.
    pub fn filter(&self, keyspace: &str, target: &Target, events: &mut Vec<KeyEvent>) {
        let verbs = self.verbs(target);
        events.retain_mut(|event| {
            if let (EventKind::Put { value, .. }, Want::Header) = (&mut event.kind, self.want) {
                value.clear();
            }
            matches!(event.kind, EventKind::Flush { .. })
                || self.identity.may(keyspace, &event.key, verbs)
        });
    }

    /// Like a scan, a watch of a prefix needs to see only some of its keys.
    fn authorize(&self, keyspace: &str, target: &Target) -> Outcome<()> {
        let (Some(user), Some(permissions)) = (self.identity.user(), self.identity.permissions())
        else {
            return Ok(());
        };
        let verbs = self.verbs(target);
        let checked = match target {
            Target::Key(key) => permissions.check_key(keyspace, key, verbs),
            Target::Prefix(prefix) => {
                let mut granted = permissions.grants().iter().map(|grant| &grant.prefix);
                if granted.any(|inner| {
                    inner.starts_with(prefix) && permissions.allow(keyspace, inner, verbs)
                }) {
                    return Ok(());
                }
                permissions.check_prefix(keyspace, prefix, verbs)
            }
        };
        checked.map_err(|denial| {
            self.authenticator.refused(&self.identity, None, &denial.redacted().describe(user));
            denial.error(user)
        })
    }

    const fn verbs(&self, target: &Target) -> Verbs {
        match (target, self.want) {
            (Target::Key(_), _) => Verbs::READ,
            (Target::Prefix(_), Want::Header) => Verbs::SCAN,
            (Target::Prefix(_), Want::Value) => Verbs::SCAN.and(Verbs::READ),
        }
    }
}
