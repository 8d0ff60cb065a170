//! Management of users, roles and tokens: the calls of `kvorum.v1.Users`.

use std::fmt;
use std::time::Duration;

use kvorum_proto::kvorum::v1;
use v1::change_users_request::Change;

use crate::error::Effect;
use crate::{Client, Error};

/// The least timeout of a change, which may have to wait for an election.
const MIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A client of the users service, which needs the admin role. Clones share its connections.
///
/// A change is not retried once its outcome is unknown. A grant or revocation that would have no effect
/// fails with [`Error::Invalid`].
#[derive(Clone, Debug)]
pub struct Users(Client);

/// The users and roles in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Directory {
    /// The users, sorted by name.
    pub users: Vec<User>,
    /// The roles, sorted by name, including the built-in ones.
    pub roles: Vec<Role>,
    /// The answering node reached no quorum and returned its own copy, which may be outdated.
    pub stale: bool,
}

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct User {
    /// Its name.
    pub name: String,
    /// The names of its roles.
    pub roles: Vec<String>,
    /// Whether its logins are refused.
    pub disabled: bool,
    /// Whether it can log in with a password.
    pub has_password: bool,
}

/// A role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Role {
    /// Its name.
    pub name: String,
    /// What it allows.
    pub grants: Vec<Grant>,
}

/// Permissions on a key prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// A pattern of keyspace names, in which `*` matches any characters.
    pub keyspaces: String,
    /// The start of the keys.
    pub prefix: String,
    /// Some of `read`, `write`, `delete`, `scan`, `txn`, `admin` and `metrics`.
    pub verbs: Vec<String>,
}

/// A committed change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Changed {
    /// What was changed, in the words of the audit log.
    pub description: String,
}

/// A newly issued token. `Debug` shows only its id.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Token {
    /// The token, for [`crate::Credentials::Token`].
    pub token: String,
    /// The id to revoke it by.
    pub id: String,
    /// Its expiry, in seconds since 1970.
    pub until_s: u64,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Client {
    /// The users service, on the same connections.
    #[must_use]
    pub fn users(&self) -> Users {
        Users(self.clone())
    }
}

impl Users {
    /// The users and roles in force.
    ///
    /// # Errors
    /// [`Error`]; the code is `NOUSERS` if the node does not require authentication.
    pub async fn list(&self) -> Result<Directory, Error> {
        let listed = self.0.run(Effect::Reads, |attempt| async move {
            let quorum_timeout_ms = attempt.timeout_ms().div_ceil(2);
            attempt.users().list_users(v1::ListUsersRequest { quorum_timeout_ms }).await
        });
        let v1::ListUsersResponse { users, roles, stale } = listed.await?;
        let users = users.into_iter().map(|v1::User { name, roles, disabled, has_password }| {
            User { name, roles, disabled, has_password }
        });
        let grant = |v1::Grant { keyspaces, prefix, verbs }| Grant { keyspaces, prefix, verbs };
        let roles = roles.into_iter().map(|v1::Role { name, grants }| Role {
            name,
            grants: grants.into_iter().map(grant).collect(),
        });
        Ok(Directory { users: users.collect(), roles: roles.collect(), stale })
    }

    /// Adds a user; without a password it logs in only with tokens or certificates.
    ///
    /// # Errors
    /// [`Error`]; the code is `EXISTS` if the name is taken.
    pub async fn add_user(
        &self,
        name: String,
        password: Option<String>,
        roles: Vec<String>,
    ) -> Result<Changed, Error> {
        self.change(Change::AddUser(v1::NewUser { name, password, roles })).await
    }

    /// Replaces a user's password.
    ///
    /// # Errors
    /// [`Error`]; the code is `NOTFOUND` if there is no such user.
    pub async fn set_password(&self, user: String, password: String) -> Result<Changed, Error> {
        self.change(Change::SetPassword(v1::NewPassword { user, password })).await
    }

    /// Gives a user a new password, and lets the present one work until [`Users::drop_old_password`].
    ///
    /// # Errors
    /// [`Error`]; the code is `NOTFOUND` if there is no such user, and `INVALID` if it has two passwords.
    pub async fn add_password(&self, user: String, password: String) -> Result<Changed, Error> {
        self.change(Change::AddPassword(v1::NewPassword { user, password })).await
    }

    /// Removes the older of a user's two passwords.
    ///
    /// # Errors
    /// [`Error`]; the code is `NOTFOUND` if there is no such user or password.
    pub async fn drop_old_password(&self, user: String) -> Result<Changed, Error> {
        self.change(Change::DropOldPassword(user)).await
    }

    /// Replaces a user's roles.
    ///
    /// # Errors
    /// As [`Users::set_password`].
    pub async fn set_roles(&self, user: String, roles: Vec<String>) -> Result<Changed, Error> {
        self.change(Change::SetRoles(v1::UserRoles { user, roles })).await
    }

    /// Gives a user more roles.
    ///
    /// # Errors
    /// As [`Users::set_password`].
    pub async fn grant_roles(&self, user: String, roles: Vec<String>) -> Result<Changed, Error> {
        self.change(Change::GrantRoles(v1::UserRoles { user, roles })).await
    }

    /// Takes roles from a user.
    ///
    /// # Errors
    /// As [`Users::set_password`].
    pub async fn revoke_roles(&self, user: String, roles: Vec<String>) -> Result<Changed, Error> {
        self.change(Change::RevokeRoles(v1::UserRoles { user, roles })).await
    }

    /// Removes a user and revokes its tokens.
    ///
    /// # Errors
    /// As [`Users::set_password`].
    pub async fn remove_user(&self, user: String) -> Result<Changed, Error> {
        self.change(Change::RemoveUser(user)).await
    }

    /// Adds a role.
    ///
    /// # Errors
    /// As [`Users::add_user`].
    pub async fn add_role(&self, name: String, grants: Vec<Grant>) -> Result<Changed, Error> {
        let grants = grants.into_iter().map(wire_grant).collect();
        self.change(Change::AddRole(v1::Role { name, grants })).await
    }

    /// Gives a role more verbs on a keyspace pattern and prefix.
    ///
    /// # Errors
    /// [`Error`]; the code is `NOTFOUND` if there is no such role.
    pub async fn grant(&self, role: String, grant: Grant) -> Result<Changed, Error> {
        self.change(Change::Grant(v1::RoleGrant { role, grant: Some(wire_grant(grant)) })).await
    }

    /// Takes verbs from a role's grant with exactly this pattern and prefix; all, if none are named.
    ///
    /// # Errors
    /// [`Error`]; the code is `NOTFOUND` if there is no such role or grant.
    pub async fn revoke(&self, role: String, grant: Grant) -> Result<Changed, Error> {
        self.change(Change::Revoke(v1::RoleGrant { role, grant: Some(wire_grant(grant)) })).await
    }

    /// Removes a role that no user has.
    ///
    /// # Errors
    /// As [`Users::grant`].
    pub async fn remove_role(&self, role: String) -> Result<Changed, Error> {
        self.change(Change::RemoveRole(role)).await
    }

    /// Issues a token for a user, valid for one second to 366 days.
    ///
    /// # Errors
    /// As [`Users::set_password`].
    pub async fn issue_token(&self, user: &str, ttl: Duration) -> Result<Token, Error> {
        // A token that never arrived is known to nobody, so the call can be repeated like a read.
        let issued = self.0.run_within(self.timeout(), None, Effect::Reads, |attempt| {
            let request = v1::IssueTokenRequest { user: user.to_owned(), ttl_s: ttl.as_secs() };
            async move { attempt.users().issue_token(request).await }
        });
        let v1::IssueTokenResponse { token, id, until_s } = issued.await?;
        Ok(Token { token, id, until_s })
    }

    /// Revokes a token by its `jti` claim. Without `until_s`, its `exp`, the revocation is kept forever.
    ///
    /// # Errors
    /// [`Error`]; the code is `EXISTS` if it has been revoked already.
    pub async fn revoke_token(&self, id: String, until_s: Option<u64>) -> Result<Changed, Error> {
        self.change(Change::RevokeToken(v1::RevokedToken { id, until_s })).await
    }

    /// Revokes all tokens that have been issued to a user.
    ///
    /// # Errors
    /// As [`Users::set_password`].
    pub async fn revoke_tokens_of(&self, user: String) -> Result<Changed, Error> {
        self.change(Change::RevokeTokensOf(user)).await
    }

    async fn change(&self, change: Change) -> Result<Changed, Error> {
        let changed = self.0.run_within(self.timeout(), None, Effect::WritesOnce, |attempt| {
            let quorum_timeout_ms = attempt.timeout_ms().div_ceil(2);
            let request =
                v1::ChangeUsersRequest { quorum_timeout_ms, change: Some(change.clone()) };
            async move { attempt.users().change_users(request).await }
        });
        let v1::ChangeUsersResponse { description } = changed.await?;
        Ok(Changed { description })
    }

    fn timeout(&self) -> Duration {
        self.0.options().timeout.max(MIN_TIMEOUT)
    }
}

fn wire_grant(Grant { keyspaces, prefix, verbs }: Grant) -> v1::Grant {
    v1::Grant { keyspaces, prefix, verbs }
}
