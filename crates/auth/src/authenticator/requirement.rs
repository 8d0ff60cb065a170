//! Whether logins are required. A node requires them if its settings or its cluster say so.

use std::sync::atomic::Ordering;

use super::Authenticator;
use crate::directory::AccessSnapshot;

/// What a node's own settings say about logins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Logins {
    /// Nothing, so the cluster decides.
    #[default]
    Off,
    /// They are required. A member makes that a requirement of the whole cluster.
    Required,
    /// A member withdraws its own requirement, but heeds those of the others.
    Disabled,
}

impl Authenticator {
    /// Whether authentication is required.
    #[must_use]
    pub fn is_required(&self) -> bool {
        self.0.is_required.load(Ordering::Acquire)
    }

    /// What this node's own settings say.
    #[must_use]
    pub fn logins(&self) -> Logins {
        self.0.settings.logins
    }

    /// Requires logins from now on if the cluster does, and ends those of anonymous clients. Logins
    /// are suspended until [`Authenticator::resume`], for this reason.
    pub fn adopt_requirement(&self, snapshot: &AccessSnapshot, reason: &str) {
        if !self.is_required() && snapshot.requires_logins(self.logins() == Logins::Disabled) {
            self.0.is_required.store(true, Ordering::Release);
            self.suspend(reason);
            self.next_generation(&self.directory());
        }
    }
}
