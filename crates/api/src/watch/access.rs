//! The permissions of a watch: those of a get or a scan, checked again while it runs.

use kvorum_auth::{Authenticator, Credentials, ReadHistory};
use kvorum_core::{Error, EventKind, Identity, KeyEvent, Mono, Outcome, Verbs, Want};

use super::index::Target;
use crate::stream_login::StreamLogin;

/// The caller of a watch.
#[derive(Debug)]
pub struct Access {
    authenticator: Authenticator,
    identity: Identity,
    login: StreamLogin,
    want: Want,
}

impl Access {
    pub fn new(
        authenticator: Authenticator,
        identity: Identity,
        credentials: Credentials,
        want: Want,
    ) -> Access {
        Access { authenticator, identity, login: StreamLogin::new(credentials), want }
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
        let Some(identity) = self.login.renew(&self.authenticator).await? else { return Ok(()) };
        self.identity = identity;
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

    /// Checks changes from the history, which the caller may see only if it could read when they were
    /// made. Leaving such a change out would be a gap that the client cannot notice.
    pub fn check_history(
        &self,
        keyspace: &str,
        target: &Target,
        events: &[KeyEvent],
        now_ms: u64,
    ) -> Outcome<()> {
        let history = ReadHistory::of(&self.identity, &self.authenticator.policy(), now_ms);
        let is_allowed = |event: &KeyEvent| {
            matches!(event.kind, EventKind::Flush { .. })
                || history.allowed(
                    keyspace,
                    &event.key,
                    self.verbs(target),
                    event.version.hlc.wall_ms(),
                )
        };
        if events.iter().all(is_allowed) { Ok(()) } else { Err(Error::Compacted) }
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
