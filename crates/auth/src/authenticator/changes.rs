//! User management. It needs every permission, since its callers could grant themselves any.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{Error, Executed, Identity, Outcome, Queue};

use super::{Authenticator, now_s};
use crate::editor::{EditError, Editor};
use crate::password::{Hash, HashError};
use crate::policy::{Denied, Policy};
use crate::privilege::Privilege;
use crate::tokens::{Claims, LEEWAY_S};
use crate::users_change::UsersChange;

/// How often a change of users is tried while concurrent changes win.
const CHANGE_ATTEMPTS: usize = 32;
/// The longest lifetime of an issued token, in seconds: a year.
const MAX_TTL_S: u64 = 366 * 86_400;

/// A failure to change users or issue a token.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// Authentication is off.
    #[error("this node has no users; they need the settings auth=required and users_file")]
    NoUsers,
    /// The user exists already, or does not exist.
    #[error(transparent)]
    Edit(#[from] EditError),
    /// The result is invalid or too large, or the metadata group did not confirm it.
    #[error(transparent)]
    Commit(#[from] Error),
    /// The password cannot be one.
    #[error(transparent)]
    Password(#[from] HashError),
    /// The user may not log in, or does not exist.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// Nobody could undo it.
    #[error(
        "you cannot remove your own permission to change users; only somebody else can \
             do that"
    )]
    Own,
    /// No user would be left who may change users.
    #[error("the cluster would lose its last administrator; add another one first")]
    LastAdministrator,
    /// No token can be made, or this one cannot be revoked.
    #[error("{0}")]
    Token(String),
    /// It was broken off, and may have been made.
    #[error("the change was interrupted; check the list of users to see whether it was applied")]
    Lost,
}

impl UsersError {
    /// The stable code, the same in every protocol.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            UsersError::Commit(error) => error.code(),
            UsersError::NoUsers => "NOUSERS",
            UsersError::Edit(EditError::Exists(_)) => "EXISTS",
            UsersError::Edit(EditError::Unknown(_)) | UsersError::Denied(Denied::Unknown) => {
                "NOTFOUND"
            }
            UsersError::Edit(EditError::File { .. }) => "USERSFILE",
            UsersError::Lost => "LOST",
            UsersError::Edit(EditError::Fault { .. } | EditError::Refused(_))
            | UsersError::Password(_)
            | UsersError::Denied(_)
            | UsersError::Own
            | UsersError::LastAdministrator
            | UsersError::Token(_) => "INVALID",
        }
    }

    /// Whether the change may have been made.
    #[must_use]
    pub fn executed(&self) -> Executed {
        match self {
            UsersError::Commit(error) => error.executed(),
            UsersError::Lost => Executed::Unknown,
            _ => Executed::No,
        }
    }
}

/// The author of a change, for the audit log.
#[derive(Clone, Debug)]
pub struct Author {
    /// Who.
    pub identity: Identity,
    /// From where.
    pub from: Option<IpAddr>,
}

impl Authenticator {
    /// This node's users file, if it has one.
    ///
    /// # Errors
    /// [`UsersError::NoUsers`] if authentication is off.
    pub fn users_file(&self) -> Result<Option<&Path>, UsersError> {
        let file = self.0.settings.users_file.as_deref();
        self.is_required().then_some(file).ok_or(UsersError::NoUsers)
    }

    /// Whether tokens are accepted at all.
    #[must_use]
    pub fn takes_tokens(&self) -> bool {
        self.0.tokens.can_issue() || self.0.settings.keys.is_some()
    }

    /// Whether this node can issue tokens.
    #[must_use]
    pub fn issues_tokens(&self) -> bool {
        self.0.tokens.can_issue()
    }

    /// Hashes a new password off the async threads, within the limit that logins have.
    ///
    /// # Errors
    /// [`UsersError::Password`].
    pub async fn hash(&self, password: String) -> Result<Hash, UsersError> {
        self.users_file()?;
        let permit = Arc::clone(&self.0.hashing).acquire_owned().await;
        let hashed = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            Hash::of(password.as_bytes())
        });
        Ok(hashed.await.map_err(|_| UsersError::Lost)??)
    }

    /// Reads the committed users and puts them in force, so that [`Authenticator::policy`] shows every
    /// change that any node has acknowledged.
    ///
    /// # Errors
    /// Those of a metadata read; nothing was executed.
    pub async fn read_users(&self) -> Outcome<()> {
        match self.0.store.get() {
            Some(store) => self.adopt(store.read().await.map_err(|error| error.for_read())?),
            None => Ok(()),
        }
    }

    /// Commits one of the changes that the APIs offer.
    ///
    /// # Errors
    /// As [`Authenticator::change_users`].
    pub async fn apply(&self, author: Author, change: UsersChange) -> Result<(), UsersError> {
        let hash = match change.password() {
            Some(password) => Some(self.hash(password.to_owned()).await?),
            None => None,
        };
        let what = change.to_string();
        self.change_users(author, what, move |editor| change.apply(editor, hash.as_ref())).await
    }

    /// Commits a change of the cluster's users. `what` goes to the audit log.
    /// Authors cannot remove their own permission to do this, and nobody can
    /// remove that of the last administrator.
    ///
    /// # Errors
    /// [`UsersError`]; nothing has changed unless it says that the outcome is unknown.
    pub async fn change_users(
        &self,
        author: Author,
        what: String,
        change: impl Fn(&mut Editor) -> Result<(), EditError> + Send + Sync + 'static,
    ) -> Result<(), UsersError> {
        self.users_file()?;
        let this = self.clone();
        // In a task, so that the change is audited even if the client has gone.
        let changed = tokio::spawn(async move {
            // Without a quorum, requests fail here side by side instead of queueing for the lock.
            this.confirm(&author).await?;
            let turn = this.0.changing.lock().await;
            let own = author.identity.user().unwrap_or_default();
            let audit =
                |what| this.record("users_changed", Some(own.to_owned()), author.from, what);
            let locks_out = this.commit_change(own, &change).await.inspect_err(|error| {
                if error.executed() == Executed::Unknown {
                    audit(format!("outcome unknown: {what}"));
                }
            })?;
            audit(what);
            drop(turn);
            // What is written after the reply must not go to a blocked client on another node.
            if let Some(store) = this.0.store.get().filter(|_| locks_out) {
                let version = this.directory().snapshot().version;
                store.propagate(version).await;
            }
            Ok(())
        });
        changed.await.unwrap_or(Err(UsersError::Lost))
    }

    /// Reads the committed users, and checks that they do not lock out an author who was admitted by
    /// this node's older copy.
    async fn confirm(&self, author: &Author) -> Outcome<()> {
        let old = self.policy();
        self.read_users().await?;
        let new = self.policy();
        let name = author.identity.user().unwrap_or_default();
        if new.revoked_until_s(name) > old.revoked_until_s(name)
            || may_change_users(&old, name) && !may_change_users(&new, name)
        {
            return Err(Error::Unauthenticated("the login has ended".into()));
        }
        Ok(())
    }

    /// Returns whether the change has ended the logins of a user.
    async fn commit_change(
        &self,
        author: &str,
        change: &impl Fn(&mut Editor) -> Result<(), EditError>,
    ) -> Result<bool, UsersError> {
        // An edit of the file that has not been polled yet comes first.
        let _ = self.load_users();
        for _ in 0..CHANGE_ATTEMPTS {
            let (base, previous) = {
                let directory = self.directory();
                (directory.snapshot().clone(), directory.effective().clone())
            };
            let before = previous.entries();
            let mut access = previous.clone();
            let mut editor = Editor::in_memory(Path::new("the cluster's users"), &before.text())?;
            let old = editor.policy()?;
            change(&mut editor)?;
            let after = editor.entries().map_err(|fault| Error::invalid(fault.why))?;
            let new = editor.policy()?;
            check_administrators(&old, &new, author)?;
            access.replace(after, None);
            access.revoke_predecessors(&previous, now_s());
            if self.commit(base, access.encode()?).await? {
                let is_out = |name| old.log_in(name).is_ok() && new.log_in(name).is_err();
                return Ok(old.users().any(|(name, _)| is_out(name)));
            }
        }
        Err(Error::Overloaded {
            what: Queue::Other("the queue of user changes"),
            executed: Executed::No,
        }
        .into())
    }

    /// Makes a token with the permissions of a user, valid for `ttl_s` seconds.
    ///
    /// # Errors
    /// [`UsersError`].
    pub async fn issue_token(
        &self,
        author: &Author,
        user: &str,
        ttl_s: u64,
    ) -> Result<(String, Claims), UsersError> {
        self.users_file()?;
        if !(1..=MAX_TTL_S).contains(&ttl_s) {
            let text = format!("ttl_s is {ttl_s}; a token is valid for 1 to {MAX_TTL_S} seconds");
            return Err(UsersError::Token(text));
        }
        // A token outlasts this request, so no copy of the users that may be outdated can vouch for it.
        self.confirm(author).await?;
        let policy = self.policy();
        policy.log_in(user)?;
        // Backdated as far as the last revocation allows, so that the next one covers the token even if it
        // is made by a clock that is behind.
        let now_s = now_s();
        let earliest_s = now_s.saturating_sub(LEEWAY_S);
        let unrevoked_s =
            policy.revoked_until_s(user).map_or(0, |until_s| until_s.saturating_add(1));
        if unrevoked_s > now_s + LEEWAY_S {
            return Err(UsersError::Token(format!(
                "the tokens of user {user} are revoked up to a time that this node's clock has not \
                 passed yet; try again"
            )));
        }
        let issued_s = Some(earliest_s.max(unrevoked_s));
        let issued = self.0.tokens.issue_as_of(user, Duration::from_secs(ttl_s), issued_s);
        let (token, claims) = issued.map_err(UsersError::Token)?;
        let id = claims.jti.as_deref().unwrap_or_default();
        let what = format!("token {id} was issued for user {user}");
        let by = author.identity.user().map(str::to_owned);
        self.record("users_changed", by, author.from, what);
        Ok((token, claims))
    }

    /// The change that revokes a whole token.
    ///
    /// # Errors
    /// [`UsersError::Token`] unless it is a valid token with an id.
    pub async fn revocation_of(&self, token: &str) -> Result<UsersChange, UsersError> {
        let refused = |why: &str| UsersError::Token(format!("the token cannot be revoked: {why}"));
        let (claims, _) = self.check(token).await.map_err(|error| refused(&error.to_string()))?;
        let id = claims.jti.clone();
        let id =
            id.ok_or_else(|| refused("it has no id; revoke all tokens of its user instead"))?;
        Ok(UsersChange::RevokeToken { id, until_s: Some(claims.exp) })
    }

    /// Checks a password against a hash, within the limit that logins have.
    ///
    /// # Errors
    /// [`UsersError::Lost`] if the runtime is stopping.
    pub async fn verify(&self, hash: Hash, password: String) -> Result<bool, UsersError> {
        let permit = Arc::clone(&self.0.hashing).acquire_owned().await;
        let verified = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            hash.is_of(password.as_bytes())
        });
        verified.await.map_err(|_| UsersError::Lost)
    }
}

/// Refuses a change that its author, or anybody, could not undo.
fn check_administrators(old: &Policy, new: &Policy, author: &str) -> Result<(), UsersError> {
    if may_change_users(old, author) && !may_change_users(new, author) {
        return Err(UsersError::Own);
    }
    // The author's permissions may come from a token, or have been removed by a concurrent change.
    let has_one = |policy: &Policy| policy.users().any(|(name, _)| may_change_users(policy, name));
    if has_one(old) && !has_one(new) {
        return Err(UsersError::LastAdministrator);
    }
    Ok(())
}

pub(super) fn may_change_users(policy: &Policy, name: &str) -> bool {
    policy.log_in(name).is_ok_and(|login| Privilege::Everything.check(&login.identity, "").is_ok())
}

#[cfg(test)]
mod tests;
