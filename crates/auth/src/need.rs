//! What a request needs before it is looked at. What it does with keys is judged later, key by key.

use kvorum_core::{Error, Identity, Outcome, Verbs};

/// What a route, a method or a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Nothing: health, and what nodes say to each other.
    Nothing,
    /// To be a user who may do something.
    User,
    /// The right to see figures and the state of the cluster.
    Metrics,
    /// The right to change how the cluster works, for looking at what only administrators may see.
    Insight,
    /// The right to change how the cluster works. That it was used is recorded.
    Admin,
    /// Every right there is: to change users, who could be given any.
    Everything,
}

impl Need {
    /// Checks a user.
    ///
    /// # Errors
    /// [`Error::Forbidden`].
    pub fn check(self, identity: &Identity, what: &str) -> Outcome<()> {
        let Some(permissions) = identity.permissions() else { return Ok(()) };
        let allowed = match self {
            Need::Nothing => true,
            Need::User => !permissions.grants().is_empty(),
            Need::Metrics => permissions.all_of("*", Verbs::METRICS),
            Need::Insight | Need::Admin => permissions.all_of("*", Verbs::ADMIN),
            Need::Everything => permissions.all_of("*", Verbs::ALL),
        };
        if allowed {
            return Ok(());
        }
        let user = identity.user().unwrap_or_default();
        Err(Error::Forbidden(format!("user {user} may not use {what}")))
    }
}
