//! The RBAC check for routes, methods and commands. Access to keys is checked later, per key.

use kvorum_core::{Error, Identity, Outcome, Verbs};

/// The privilege that a route, method or command requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Privilege {
    /// Nothing: health, and what nodes say to each other.
    Nothing,
    /// To be a user who may do something.
    User,
    /// Permission to see statistics and the state of the cluster.
    Metrics,
    /// Permission to change how the cluster works, for looking at what only administrators may see.
    Insight,
    /// Permission to change how the cluster works. That it was used is recorded.
    Admin,
    /// Every permission: to change users, who could be given any.
    Everything,
}

impl Privilege {
    /// Checks a user.
    ///
    /// # Errors
    /// [`Error::Forbidden`], which names what is missing and the built-in role that has it.
    pub fn check(self, identity: &Identity, what: &str) -> Outcome<()> {
        let Some(permissions) = identity.permissions() else { return Ok(()) };
        let everywhere = |verbs, role| {
            let denial = permissions.check_prefix("*", b"", verbs).err()?;
            Some(format!("{denial} (role {role})"))
        };
        let missing = match self {
            Privilege::Nothing => None,
            Privilege::User => {
                permissions.grants().is_empty().then(|| "a role with any permission".to_owned())
            }
            Privilege::Metrics => everywhere(Verbs::METRICS, "metrics"),
            Privilege::Insight | Privilege::Admin => everywhere(Verbs::ADMIN, "operator"),
            Privilege::Everything => everywhere(Verbs::ALL, "admin"),
        };
        let Some(missing) = missing else { return Ok(()) };
        let user = identity.user().unwrap_or_default();
        Err(Error::Forbidden(format!("user {user} lacks {missing} for {what}")))
    }
}
