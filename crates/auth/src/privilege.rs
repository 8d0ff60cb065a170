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
    /// [`Error::Forbidden`].
    pub fn check(self, identity: &Identity, what: &str) -> Outcome<()> {
        let Some(permissions) = identity.permissions() else { return Ok(()) };
        let allowed = match self {
            Privilege::Nothing => true,
            Privilege::User => !permissions.grants().is_empty(),
            Privilege::Metrics => permissions.all_of("*", Verbs::METRICS),
            Privilege::Insight | Privilege::Admin => permissions.all_of("*", Verbs::ADMIN),
            Privilege::Everything => permissions.all_of("*", Verbs::ALL),
        };
        if allowed {
            return Ok(());
        }
        let user = identity.user().unwrap_or_default();
        Err(Error::Forbidden(format!("user {user} may not use {what}")))
    }
}
