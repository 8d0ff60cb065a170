//! User management. It needs every permission, since its callers could grant themselves any.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{Error, Executed, Identity};

use super::Authenticator;
use crate::editor::{EditError, Editor};
use crate::password::{Hash, HashError};
use crate::policy::{Denied, Policy};
use crate::privilege::Privilege;
use crate::tokens::Claims;

/// How often a change of users is tried while concurrent changes win.
const CHANGE_ATTEMPTS: usize = 32;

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
    /// No token can be made.
    #[error("{0}")]
    Token(String),
    /// It was broken off, and may have been made.
    #[error("the change was interrupted; check the list of users to see whether it was applied")]
    Lost,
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

    /// Commits a change of the cluster's users, then repeats it in this node's file if possible. `what`
    /// goes to the audit log. Authors cannot remove their own permission to do this.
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
            if let Some(store) = this.0.store.get() {
                this.adopt(store.read().await.map_err(|error| error.for_read())?)?;
            }
            let _turn = this.0.changing.lock().await;
            let own = author.identity.user().unwrap_or_default();
            let audit =
                |what| this.record("users_changed", Some(own.to_owned()), author.from, what);
            if let Err(error) = this.commit_change(own, &change).await {
                if matches!(&error, UsersError::Commit(why) if why.executed() == Executed::Unknown)
                {
                    audit(format!("outcome unknown: {what}"));
                }
                return Err(error);
            }
            audit(what);
            this.repeat_in_file(change).await;
            Ok(())
        });
        changed.await.unwrap_or(Err(UsersError::Lost))
    }

    async fn commit_change(
        &self,
        author: &str,
        change: &impl Fn(&mut Editor) -> Result<(), EditError>,
    ) -> Result<(), UsersError> {
        // An edit of the file that has not been polled yet comes first.
        let _ = self.load_users();
        for _ in 0..CHANGE_ATTEMPTS {
            let (base, mut access) = {
                let directory = self.directory();
                (directory.snapshot().clone(), directory.effective().clone())
            };
            let mut editor =
                Editor::in_memory(Path::new("the cluster's users"), &access.entries().text())?;
            let may_before = may_change_users(&editor.policy()?, author);
            change(&mut editor)?;
            access.replace(editor.entries().map_err(|fault| Error::invalid(fault.why))?, None);
            if may_before && !may_change_users(&editor.policy()?, author) {
                return Err(UsersError::Own);
            }
            if self.commit(base, access.encode()?).await? {
                return Ok(());
            }
        }
        Err(Error::Overloaded { what: "the queue of user changes", executed: Executed::No }.into())
    }

    /// Lets `kvorum user` see a committed change. The file may be read-only or lack the user.
    async fn repeat_in_file(
        &self,
        change: impl Fn(&mut Editor) -> Result<(), EditError> + Send + 'static,
    ) {
        let Some(path) = self.0.settings.users_file.clone().filter(|path| path.exists()) else {
            return;
        };
        if self.directory().file_is_blank() {
            return;
        }
        let written = tokio::task::spawn_blocking(move || {
            let mut editor = Editor::open(&path)?;
            change(&mut editor)?;
            editor.save()
        });
        if let Ok(Err(error)) = written.await {
            tracing::info!(
                "the change of users is replicated, but not written to users_file: {error}"
            );
        } else if self.load_users().is_ok() {
            // Before the reply, or this edit could override the client's next change through another
            // node. `publish_edits` reports a failure.
            while self.directory().pending().is_some() && self.publish().await.is_ok() {}
        }
    }

    /// Makes a token with the permissions of a user.
    ///
    /// # Errors
    /// [`UsersError`].
    pub fn issue_token(
        &self,
        author: &Author,
        user: &str,
        ttl: Duration,
    ) -> Result<(String, Claims), UsersError> {
        self.users_file()?;
        self.policy().log_in(user)?;
        let (token, claims) = self.0.tokens.issue(user, ttl).map_err(UsersError::Token)?;
        let id = claims.jti.as_deref().unwrap_or_default();
        let what = format!("token {id} was issued for user {user}");
        let by = author.identity.user().map(str::to_owned);
        self.record("users_changed", by, author.from, what);
        Ok((token, claims))
    }
}

pub(super) fn may_change_users(policy: &Policy, name: &str) -> bool {
    policy.log_in(name).is_ok_and(|login| Privilege::Everything.check(&login.identity, "").is_ok())
}
