//! The RBAC policy: users, roles and grants, parsed from the users file.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::text::lookalike_hint;
use kvorum_core::{Grant, Identity, Permissions, Verbs};
use kvorum_tls::UserCertificate;
use serde::Deserialize;
use toml::Spanned;

use crate::grant_times::GrantTimes;
use crate::password::Hash;
use crate::tokens::{LEEWAY_S, now_s};
use crate::user_revocation::{self, FLOOR, PROVISIONAL_S};
use crate::{Claims, RateLimit};

/// The roles that every cluster has.
const BUILT_IN: [(&str, Verbs); 3] =
    [("admin", Verbs::ALL), ("metrics", Verbs::METRICS), ("operator", OPERATOR)];
/// Everything but data.
const OPERATOR: Verbs = Verbs::ADMIN.and(Verbs::METRICS);
/// The longest name of a user or a role: the limit of an OpenID Connect subject.
pub(crate) const LONGEST_NAME: usize = 255;

/// Users, roles and revoked tokens.
#[derive(Debug, Default)]
pub struct Policy {
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Permissions>,
    /// Ids of tokens, and when they would have expired, in seconds since 1970.
    revoked: BTreeMap<String, u64>,
    /// Users whose tokens are revoked, and the last second of issue that this covers.
    revoked_users: BTreeMap<String, u64>,
    /// The same for certificates, which only a removal revokes.
    removed_users: BTreeMap<String, u64>,
    pub(crate) grant_times: GrantTimes,
    /// The generation in which it was put in force; zero if it never was.
    pub(crate) generation: u64,
}

/// A user of the file.
#[derive(Debug)]
pub struct User {
    /// Its password and, during a rotation, the old one. A user with tokens or certificates only has none.
    pub passwords: Vec<Hash>,
    /// Its roles by name.
    pub roles: Vec<String>,
    /// Whether it may not log in at present.
    pub disabled: bool,
    pub(crate) created_ms: Option<u64>,
    login: Login,
}

/// An authenticated identity and its rate limit.
#[derive(Clone, Debug)]
pub struct Login {
    /// Who, and what they may do.
    pub identity: Identity,
    /// How much they may ask for, if that is limited.
    pub rate_limit: Option<Arc<RateLimit>>,
    /// The generation of the policy that granted it, for [`crate::Authenticator::renew`].
    pub generation: u64,
}

/// The reason for a denied login. It goes to the audit log; clients learn only of [`Denied::WithinSkew`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// There is no such user.
    #[error("there is no such user")]
    Unknown,
    /// The user is disabled.
    #[error("the user is disabled")]
    Disabled,
    /// The token was revoked.
    #[error("the token was revoked")]
    Revoked,
    /// The certificate belongs to an earlier user of that name.
    #[error("the certificate was issued before a user of that name was removed")]
    Superseded,
    /// The credential is dated after a revocation, but may be an older one from a clock that is ahead.
    #[error(
        "the credential is dated within a minute after its user was removed or its tokens were \
         revoked, and clocks may differ by that much; issue a new one after that minute, or a token \
         through the cluster"
    )]
    WithinSkew,
}

/// An error in the users file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct Fault {
    /// Where, from one on.
    pub line: usize,
    /// What.
    pub why: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    users: BTreeMap<Spanned<String>, UserRow>,
    #[serde(default)]
    roles: BTreeMap<Spanned<String>, RoleRow>,
    #[serde(default)]
    revoked: BTreeMap<String, u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserRow {
    password: Option<Spanned<String>>,
    old_password: Option<Spanned<String>>,
    #[serde(default)]
    roles: Vec<Spanned<String>>,
    #[serde(default)]
    disabled: bool,
    operations_per_second: Option<u64>,
    bytes_per_second: Option<u64>,
    connections: Option<u64>,
    created: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleRow {
    grants: Vec<GrantRow>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantRow {
    keyspaces: String,
    #[serde(default)]
    prefix: String,
    verbs: Vec<Spanned<String>>,
}

impl Policy {
    /// Reads the text of a file.
    ///
    /// # Errors
    /// [`Fault`] names the line and what is wrong there.
    pub fn parse(text: &str) -> Result<Policy, Fault> {
        let document: Document = toml::from_str(text).map_err(|error| {
            let start = error.span().map_or(0, |span| span.start);
            // The library quotes the line, which may hold a password.
            fault(text, start, &[error.message(), lookalike_hint(text, start)].concat())
        })?;
        let mut policy = Policy { revoked: document.revoked, ..Policy::default() };
        for (name, verbs) in BUILT_IN {
            let grant = Grant { keyspaces: "*".into(), prefix: Bytes::new(), verbs };
            policy.roles.insert(name.to_owned(), Permissions::new(vec![grant]));
        }
        for (name, row) in document.roles {
            let at = name.span().start;
            check_name(name.get_ref()).map_err(|why| fault(text, at, why))?;
            if is_built_in(name.get_ref()) {
                let why = format!("the role {} is built in", name.get_ref());
                return Err(fault(text, at, &why));
            }
            let grants = row.grants.into_iter().map(|row| grant(text, row));
            let permissions = Permissions::new(grants.collect::<Result<_, Fault>>()?);
            policy.roles.insert(name.into_inner(), permissions);
        }
        for (name, row) in document.users {
            check_name(name.get_ref()).map_err(|why| fault(text, name.span().start, why))?;
            let user = policy.compile(text, name.get_ref(), row)?;
            policy.users.insert(name.into_inner(), user);
        }
        for (id, expiry_s) in &policy.revoked {
            let Some((user, until_s)) = user_revocation::parse(id) else { continue };
            if *expiry_s == PROVISIONAL_S && policy.users.contains_key(user) {
                continue;
            }
            let removed =
                user_revocation::is_removal(*expiry_s).then_some(&mut policy.removed_users);
            for users in removed.into_iter().chain([&mut policy.revoked_users]) {
                let known_s = users.entry(user.to_owned()).or_default();
                *known_s = until_s.max(*known_s);
            }
        }
        Ok(policy)
    }

    fn compile(&self, text: &str, name: &str, row: UserRow) -> Result<User, Fault> {
        let passwords = row.password.iter().chain(&row.old_password);
        if let Some(password) = passwords.clone().next().filter(|_| name.contains(':')) {
            let why = "a user name with a colon cannot have a password, because Basic authentication \
                       ends the name there; use a token or a certificate";
            return Err(fault(text, password.span().start, why));
        }
        let passwords = passwords.map(|password| {
            let wrong = |why: crate::password::HashError| {
                fault(text, password.span().start, &why.to_string())
            };
            password.get_ref().parse::<Hash>().map_err(wrong)
        });
        if let Some(role) = row.roles.iter().find(|role| !self.roles.contains_key(role.get_ref())) {
            let why = format!("there is no role {:?}", role.get_ref());
            return Err(fault(text, role.span().start, &why));
        }
        let limits = [row.operations_per_second, row.bytes_per_second, row.connections];
        let limited = limits.iter().any(Option::is_some);
        let [operations, bytes, connections] = limits;
        let rate_limit = RateLimit::new(operations, bytes, connections);
        let roles: Vec<String> = row.roles.into_iter().map(Spanned::into_inner).collect();
        let identity = Identity::new(name, self.permissions_of(&roles));
        let rate_limit = limited.then(|| Arc::new(rate_limit));
        let login = Login { identity, rate_limit, generation: 0 };
        let passwords = passwords.collect::<Result<_, Fault>>()?;
        Ok(User { passwords, roles, disabled: row.disabled, created_ms: row.created, login })
    }

    /// What roles allow together; those that do not exist allow nothing.
    fn permissions_of(&self, roles: &[String]) -> Permissions {
        let known = roles.iter().filter_map(|role| self.roles.get(role));
        Permissions::new(known.flat_map(|permissions| permissions.grants()).cloned().collect())
    }

    /// The users, by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (name.as_str(), user))
    }

    /// The roles, by name, those of every cluster included.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &Permissions)> {
        self.roles.iter().map(|(name, permissions)| (name.as_str(), permissions))
    }

    /// What follows `prefix` in the ids of revoked tokens that begin with it.
    pub(crate) fn revoked_under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.revoked.range(prefix.to_owned()..).map_while(move |(id, _)| id.strip_prefix(prefix))
    }

    /// The ids of revoked tokens, and until when they would have been valid.
    pub fn revoked(&self) -> impl Iterator<Item = (&str, u64)> {
        self.revoked.iter().map(|(id, until)| (id.as_str(), *until))
    }

    /// The role with a name.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&Permissions> {
        self.roles.get(name)
    }

    /// The user with a name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// Lets in a user whose name is proven.
    ///
    /// # Errors
    /// [`Denied`].
    pub fn log_in(&self, name: &str) -> Result<Login, Denied> {
        let user = self.users.get(name).ok_or(Denied::Unknown)?;
        if user.disabled {
            return Err(Denied::Disabled);
        }
        Ok(Login { generation: self.generation, ..user.login.clone() })
    }

    /// Lets in the holder of a verified certificate.
    ///
    /// # Errors
    /// [`Denied`].
    pub fn log_in_by_certificate(&self, certificate: &UserCertificate) -> Result<Login, Denied> {
        let login = self.log_in(&certificate.user)?;
        match self.removed_users.get(&*certificate.user) {
            Some(until_s) if certificate.issued_s <= *until_s => Err(Denied::Superseded),
            Some(until_s) if is_within_skew(certificate.issued_s, *until_s) => {
                Err(Denied::WithinSkew)
            }
            _ => Ok(login),
        }
    }

    /// The last second of issue up to which the tokens of a user are revoked.
    pub(crate) fn revoked_until_s(&self, user: &str) -> Option<u64> {
        let floor = self.revoked_users.get(FLOOR).filter(|_| !self.users.contains_key(user));
        self.revoked_users.get(user).max(floor).copied()
    }

    /// Lets in whoever holds a token with these claims. Roles in the token count instead of those
    /// in the file, so that users who are managed elsewhere need no line here.
    ///
    /// # Errors
    /// [`Denied`].
    pub fn log_in_with(&self, claims: &Claims) -> Result<Login, Denied> {
        let until_s = self.revoked_until_s(&claims.sub);
        if claims.jti.as_ref().is_some_and(|id| self.revoked.contains_key(id))
            || until_s.is_some_and(|until_s| claims.nbf <= until_s)
        {
            return Err(Denied::Revoked);
        }
        if !claims.is_backdated
            && until_s.is_some_and(|until_s| is_within_skew(claims.nbf, until_s))
        {
            return Err(Denied::WithinSkew);
        }
        let known = match self.log_in(&claims.sub) {
            Err(Denied::Unknown) => None,
            known => Some(known?),
        };
        let Some(roles) = &claims.roles else { return known.ok_or(Denied::Unknown) };
        // A token without a time of issue proves nothing about the past.
        let issued_s = if claims.nbf == 0 { now_s() } else { claims.nbf.min(now_s()) };
        let identity = Identity::claimed(&claims.sub, self.permissions_of(roles), issued_s * 1000);
        let rate_limit = known.and_then(|login| login.rate_limit);
        Ok(Login { identity, rate_limit, generation: self.generation })
    }
}

/// Whether a credential may be from before a revocation, if its issuer's clock is ahead.
const fn is_within_skew(issued_s: u64, until_s: u64) -> bool {
    issued_s.saturating_sub(LEEWAY_S) <= until_s
}

pub(crate) fn is_built_in(role: &str) -> bool {
    BUILT_IN.iter().any(|(name, _)| *name == role)
}

fn grant(text: &str, row: GrantRow) -> Result<Grant, Fault> {
    let mut verbs = Verbs::NONE;
    for verb in row.verbs {
        verbs |= Verbs::named(verb.get_ref()).ok_or_else(|| {
            let known = Verbs::NAMES.join(", ");
            let why = format!("there is no verb {:?}; there are {known}", verb.get_ref());
            fault(text, verb.span().start, &why)
        })?;
    }
    Ok(Grant { keyspaces: row.keyspaces.into(), prefix: row.prefix.into(), verbs })
}

/// Names include e-mail addresses and Kubernetes service accounts (`system:serviceaccount:a:b`).
pub(crate) fn check_name(name: &str) -> Result<(), &'static str> {
    let allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"\\".contains(&byte);
    if !name.is_empty() && name.len() <= LONGEST_NAME && name.bytes().all(allowed) {
        return Ok(());
    }
    Err("a name has 1 to 255 visible ASCII characters other than \" and \\")
}

fn fault(text: &str, at: usize, why: &str) -> Fault {
    let before = text.get(..at).unwrap_or(text);
    Fault { line: before.matches('\n').count() + 1, why: why.to_owned() }
}

#[cfg(test)]
mod tests;
