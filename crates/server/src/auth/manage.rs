//! Changes users, and issues tokens, for people who may do everything: whoever changes users could
//! give any right to themselves.
//!
//! A change is made in the file of this node, in the way of `kvorum user`, and is in force here when
//! its answer leaves. Other nodes read files of their own.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kvorum_auth::password::HashError;
use kvorum_auth::{Claims, Denied, EditError, Editor, Policy};
use kvorum_core::Identity;

use super::{Authenticator, Need};

/// Why users were not changed, or no token was issued.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// There is no file, or nobody has to say who they are.
    #[error("this node has no users; they need the settings auth=required and users_file")]
    NoUsers,
    /// The file cannot be changed in this way, or not at all.
    #[error(transparent)]
    Edit(#[from] EditError),
    /// The password cannot be one.
    #[error(transparent)]
    Password(#[from] HashError),
    /// The user may not log in, or does not exist.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// Nobody could undo it.
    #[error("this would take from you the right to change users; only somebody else can do that")]
    Own,
    /// No token can be made.
    #[error("{0}")]
    Token(String),
    /// It was broken off, and may have been made.
    #[error("the change was broken off; see in the list of users whether it was made")]
    Lost,
}

/// Who changes something, and from where: for the record.
#[derive(Clone, Debug)]
pub struct Author {
    /// Who.
    pub identity: Identity,
    /// From where.
    pub from: Option<IpAddr>,
}

impl Authenticator {
    /// The file of users that can be changed here.
    ///
    /// # Errors
    /// [`UsersError::NoUsers`].
    pub fn users_file(&self) -> Result<&Arc<Path>, UsersError> {
        let file = self.0.settings.users_file.as_ref();
        file.filter(|_| self.is_required()).ok_or(UsersError::NoUsers)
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

    /// Changes the file of users; `what` tells the record about it. Nobody can take the right to do
    /// that from themselves: the last one who has it would be gone.
    ///
    /// # Errors
    /// [`UsersError`]; unless the change was lost, the file is as it was.
    pub async fn change_users(
        &self,
        author: Author,
        what: String,
        change: impl FnOnce(&mut Editor) -> Result<(), UsersError> + Send + 'static,
    ) -> Result<(), UsersError> {
        let path = Arc::clone(self.users_file()?);
        let turn = Arc::clone(&self.0.changing).lock_owned().await;
        let authenticator = self.clone();
        let changed = tokio::task::spawn_blocking(move || {
            let mut editor = Editor::open(&path)?;
            let own = author.identity.user().unwrap_or_default();
            let may_before = may_change_users(&editor.policy()?, own);
            change(&mut editor)?;
            if may_before && !may_change_users(&editor.policy()?, own) {
                return Err(UsersError::Own);
            }
            editor.save()?;
            let user = Some(own.to_owned());
            authenticator.record("users_changed", user, author.from, what);
            // If this fails it is told and tried again by who follows the file.
            let _ = authenticator.load_users(&path);
            // Held until here, even if the client has gone.
            drop(turn);
            Ok(())
        });
        changed.await.unwrap_or(Err(UsersError::Lost))
    }

    /// Makes a token for a user of the file, with the permissions that the user has there.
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

fn may_change_users(policy: &Policy, name: &str) -> bool {
    policy.log_in(name).is_ok_and(|login| Need::Everything.check(&login.identity, "").is_ok())
}
