//! The changes of users, roles and revocations that REST, gRPC and the CLI offer.

use std::fmt;
use std::time::UNIX_EPOCH;

use kvorum_core::Verbs;

use crate::editor::{EditError, Editor, RoleGrant};
use crate::password::Hash;
use crate::policy::is_built_in;
use crate::tokens::peek;
use crate::user_revocation::{self, FOREVER_S};

/// One change. It may hold a password, so it has no `Debug`; `Display` describes it without secrets.
pub enum UsersChange {
    /// Adds a user.
    AddUser {
        /// The name.
        user: String,
        /// `None` for a user who logs in only with tokens or certificates.
        password: Option<String>,
        /// The roles.
        roles: Vec<String>,
    },
    /// Replaces a user's passwords with one.
    SetPassword {
        /// The name.
        user: String,
        /// The new password.
        password: String,
    },
    /// Gives a user a new password, and lets its present one go on working.
    AddPassword {
        /// The name.
        user: String,
        /// The new password.
        password: String,
    },
    /// Ends a rotation: the older of a user's two passwords stops working.
    DropOldPassword(String),
    /// Replaces the roles of a user.
    SetRoles(String, Vec<String>),
    /// Gives a user more roles.
    GrantRoles(String, Vec<String>),
    /// Takes roles from a user.
    RevokeRoles(String, Vec<String>),
    /// Removes a user and revokes its tokens.
    RemoveUser(String),
    /// Adds a role.
    AddRole(String, Vec<RoleGrant>),
    /// Gives a role more verbs on a keyspace pattern and prefix.
    Grant(String, RoleGrant),
    /// Takes verbs from a role's grant with exactly this pattern and prefix; all, if none are named.
    Revoke(String, RoleGrant),
    /// Removes a role that no user has.
    RemoveRole(String),
    /// Revokes a token.
    RevokeToken {
        /// Its `jti` claim.
        id: String,
        /// Its `exp` claim. Without it the revocation is kept forever.
        until_s: Option<u64>,
    },
    /// Revokes all tokens that have been issued to a user.
    RevokeTokensOf(String),
}

impl UsersChange {
    /// The password that the caller of [`UsersChange::apply`] has to hash.
    #[must_use]
    pub fn password(&self) -> Option<&str> {
        match self {
            UsersChange::AddUser { password, .. } => password.as_deref(),
            UsersChange::SetPassword { password, .. }
            | UsersChange::AddPassword { password, .. } => Some(password),
            _ => None,
        }
    }

    /// Makes the change; `hash` is that of [`UsersChange::password`].
    ///
    /// # Errors
    /// [`EditError`], also if a grant or revocation would change nothing.
    pub fn apply(&self, editor: &mut Editor, hash: Option<&Hash>) -> Result<(), EditError> {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let missing = || EditError::Refused("the password is missing".to_owned());
        let new_password = || hash.cloned().ok_or_else(missing);
        match self {
            UsersChange::AddUser { user, roles, .. } => {
                editor.add_user(user, hash, roles)?;
                editor.set_created(user, now.as_millis().try_into().unwrap_or(i64::MAX))
            }
            UsersChange::SetPassword { user, .. } => editor.set_passwords(user, &[new_password()?]),
            UsersChange::AddPassword { user, .. } => {
                let passwords = [vec![new_password()?], passwords_of(editor, user)?].concat();
                editor.set_passwords(user, &passwords)
            }
            UsersChange::DropOldPassword(user) => match &*passwords_of(editor, user)? {
                [new, _] => editor.set_passwords(user, std::slice::from_ref(new)),
                _ => Err(EditError::Unknown(format!("old password of user {user}"))),
            },
            UsersChange::SetRoles(user, roles) => editor.set_roles(user, roles),
            UsersChange::GrantRoles(user, roles) => grant_roles(editor, user, roles),
            UsersChange::RevokeRoles(user, roles) => revoke_roles(editor, user, roles),
            UsersChange::RemoveUser(user) => editor.remove_user(user),
            UsersChange::AddRole(role, grants) => editor.add_role(role, grants),
            UsersChange::Grant(role, grant) => add_verbs(editor, role, grant),
            UsersChange::Revoke(role, grant) => remove_verbs(editor, role, grant),
            UsersChange::RemoveRole(role) => remove_role(editor, role),
            UsersChange::RevokeToken { id, until_s } => {
                let until_s = until_s.unwrap_or(FOREVER_S).min(FOREVER_S);
                check_revocable(editor, id, until_s)?;
                editor.revoke(id, until_s, now.as_secs())
            }
            UsersChange::RevokeTokensOf(user) => {
                roles_of(editor, user)?;
                editor.revoke_tokens_of(user)
            }
        }
    }
}

impl fmt::Display for UsersChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UsersChange::AddUser { user, roles, .. } => {
                write!(f, "user {user} was added with the roles {roles:?}")
            }
            UsersChange::SetPassword { user, .. } => write!(f, "user {user} has another password"),
            UsersChange::AddPassword { user, .. } => write!(f, "user {user} has a second password"),
            UsersChange::DropOldPassword(user) => write!(f, "user {user} lost its old password"),
            UsersChange::SetRoles(user, roles) => {
                write!(f, "user {user} has the roles {roles:?} now")
            }
            UsersChange::GrantRoles(user, roles) => {
                write!(f, "user {user} gained the roles {roles:?}")
            }
            UsersChange::RevokeRoles(user, roles) => {
                write!(f, "user {user} lost the roles {roles:?}")
            }
            UsersChange::RemoveUser(user) => write!(f, "user {user} was removed"),
            UsersChange::AddRole(role, grants) => {
                write!(f, "role {role} was added with the grants ({})", listed(grants))
            }
            UsersChange::Grant(role, grant) => write!(f, "role {role} gained the grant ({grant})"),
            UsersChange::Revoke(role, grant) => write!(f, "role {role} lost the grant ({grant})"),
            UsersChange::RemoveRole(role) => write!(f, "role {role} was removed"),
            UsersChange::RevokeToken { id, .. } => write!(f, "token {id} was revoked"),
            UsersChange::RevokeTokensOf(user) => {
                write!(f, "the tokens of user {user} were revoked")
            }
        }
    }
}

fn roles_of(editor: &Editor, user: &str) -> Result<Vec<String>, EditError> {
    let roles = editor.policy()?.user(user).map(|user| user.roles.clone());
    roles.ok_or_else(|| EditError::Unknown(format!("user {user}")))
}

fn passwords_of(editor: &Editor, user: &str) -> Result<Vec<Hash>, EditError> {
    let passwords = editor.policy()?.user(user).map(|user| user.passwords.clone());
    passwords.ok_or_else(|| EditError::Unknown(format!("user {user}")))
}

fn grant_roles(editor: &mut Editor, user: &str, roles: &[String]) -> Result<(), EditError> {
    let mut held = roles_of(editor, user)?;
    let before = held.len();
    for role in roles {
        if !held.contains(role) {
            held.push(role.clone());
        }
    }
    if held.len() == before {
        return Err(EditError::Refused(format!("user {user} has the roles {roles:?} already")));
    }
    editor.set_roles(user, &held)
}

fn revoke_roles(editor: &mut Editor, user: &str, roles: &[String]) -> Result<(), EditError> {
    let mut held = roles_of(editor, user)?;
    // A misspelt name among correct ones must not pass for a revocation.
    if roles.is_empty() || roles.iter().any(|role| !held.contains(role)) {
        return Err(EditError::Refused(format!(
            "user {user} cannot lose the roles {roles:?}: it has {held:?}"
        )));
    }
    held.retain(|role| !roles.contains(role));
    editor.set_roles(user, &held)
}

fn add_verbs(editor: &mut Editor, role: &str, grant: &RoleGrant) -> Result<(), EditError> {
    check_custom(role)?;
    let (mut others, held) = split(editor.grants(role)?, grant)?;
    let verbs = held | verbs_of(grant)?;
    if grant.verbs.is_empty() {
        return Err(EditError::Refused("a grant needs at least one verb".to_owned()));
    }
    if verbs == held {
        return Err(EditError::Refused(format!("role {role} has the grant ({grant}) already")));
    }
    others.push(grant.with_verbs(verbs));
    editor.set_grants(role, &others)
}

fn remove_verbs(editor: &mut Editor, role: &str, grant: &RoleGrant) -> Result<(), EditError> {
    check_custom(role)?;
    let grants = editor.grants(role)?;
    let (mut others, held) = split(grants.clone(), grant)?;
    let removed = if grant.verbs.is_empty() { held } else { verbs_of(grant)? };
    if held == Verbs::NONE || !held.contains(removed) {
        let grants = listed(&grants);
        return Err(EditError::Unknown(format!(
            "grant ({grant}) in role {role}; it has ({grants})"
        )));
    }
    let left = Verbs::from_bits(held.bits() & !removed.bits());
    others.extend((left != Verbs::NONE).then(|| grant.with_verbs(left)));
    editor.set_grants(role, &others)
}

/// The grants on other keys than `scope`, and the verbs of those on exactly the same.
fn split(grants: Vec<RoleGrant>, scope: &RoleGrant) -> Result<(Vec<RoleGrant>, Verbs), EditError> {
    let (same, others): (Vec<_>, Vec<_>) = grants
        .into_iter()
        .partition(|grant| grant.keyspaces == scope.keyspaces && grant.prefix == scope.prefix);
    let mut verbs = Verbs::NONE;
    for grant in &same {
        verbs |= verbs_of(grant)?;
    }
    Ok((others, verbs))
}

fn verbs_of(grant: &RoleGrant) -> Result<Verbs, EditError> {
    grant.verbs.iter().try_fold(Verbs::NONE, |verbs, name| {
        let known = Verbs::NAMES.join(", ");
        let unknown =
            || EditError::Refused(format!("there is no verb {name:?}; there are {known}"));
        Ok(verbs | Verbs::named(name).ok_or_else(unknown)?)
    })
}

fn remove_role(editor: &mut Editor, role: &str) -> Result<(), EditError> {
    check_custom(role)?;
    let policy = editor.policy()?;
    if let Some((user, _)) =
        policy.users().find(|(_, user)| user.roles.iter().any(|held| held == role))
    {
        return Err(EditError::Refused(format!("role {role} is in use: user {user} has it")));
    }
    editor.remove_role(role)
}

fn check_custom(role: &str) -> Result<(), EditError> {
    if is_built_in(role) {
        return Err(EditError::Refused(format!("the role {role} is built in")));
    }
    Ok(())
}

fn check_revocable(editor: &Editor, id: &str, until_s: u64) -> Result<(), EditError> {
    // A whole token in place of its id would stay valid, and be written to the audit log.
    let is_token = peek(id).is_ok_and(|claims| claims.is_object());
    if id.is_empty() || is_token || user_revocation::parse(id).is_some() {
        return Err(EditError::Refused("this is not the id (jti claim) of a token".to_owned()));
    }
    if editor.policy()?.revoked().any(|(known, known_s)| known == id && known_s >= until_s) {
        return Err(EditError::Exists(format!("a revocation of token {id}")));
    }
    Ok(())
}

fn listed(grants: &[RoleGrant]) -> String {
    Vec::from_iter(grants.iter().map(RoleGrant::to_string)).join("; ")
}

#[cfg(test)]
mod tests;
