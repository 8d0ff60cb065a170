//! Suspends logins while the users that this node knows may be outdated.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use kvorum_core::{Error, Outcome};

use super::{Authenticator, Reason};
use crate::policy::Policy;

/// How long a login waits for a starting node to load the cluster's users.
const LOAD_TIMEOUT: Duration = Duration::from_secs(4);
/// The same while it has no cluster to load them from, so that clients learn why before they time out.
const NO_CLUSTER_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Suspension {
    reason: String,
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// It ends within seconds.
    Loading,
    NoCluster,
    /// The cluster has not confirmed the users for too long. Those that only this node's file has
    /// cannot have been removed elsewhere, and are the operator's way in.
    Stale,
}

impl Authenticator {
    /// Delays logins until [`Authenticator::resume`], because the users known here may be outdated.
    pub fn suspend(&self, reason: &str) {
        if self.is_required() {
            self.0.suspended.send_replace(Some(Suspension {
                reason: reason.to_owned(),
                cause: Cause::Loading,
            }));
        }
    }

    /// Like [`Authenticator::suspend`], but logins fail with the reason instead of waiting.
    pub fn suspend_indefinitely(&self, reason: String) {
        self.0.suspended.send_replace(Some(Suspension { reason, cause: Cause::NoCluster }));
    }

    /// How long the users may go unconfirmed by the cluster before [`Authenticator::expire`] is due.
    #[must_use]
    pub fn max_staleness(&self) -> Option<Duration> {
        self.0.settings.max_staleness
    }

    /// Suspends the logins of replicated users, also on open connections, until [`Authenticator::resume`].
    pub fn expire(&self, reason: String) {
        self.0.suspended.send_replace(Some(Suspension { reason, cause: Cause::Stale }));
        self.next_generation(&self.directory());
    }

    /// Accepts logins again.
    pub fn resume(&self) {
        let names = Vec::from_iter(self.directory().overridden()).join(", ");
        if !names.is_empty() {
            tracing::info!("users_file is overridden by the cluster for {names}");
        }
        self.0.suspended.send_replace(None);
    }

    /// Why logins are suspended, if they are.
    #[must_use]
    pub fn suspension(&self) -> Option<String> {
        self.0.suspended.borrow().as_ref().map(|suspension| suspension.reason.clone())
    }

    /// Waits until logins are not suspended.
    pub async fn resumed(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.suspended.subscribe().wait_for(Option::is_none).await;
    }

    /// Waits a few seconds for a starting node to load the cluster's users.
    ///
    /// # Errors
    /// [`Error::NotServing`] if all logins are still suspended.
    pub async fn await_users(&self) -> Outcome<()> {
        if self.spares(|_| true) {
            return Ok(());
        }
        let mut suspended = self.0.suspended.subscribe();
        let brief = suspended
            .wait_for(|state| state.as_ref().is_none_or(|state| state.cause == Cause::Loading));
        if tokio::time::timeout(NO_CLUSTER_TIMEOUT, brief).await.is_ok() {
            let _ = tokio::time::timeout(LOAD_TIMEOUT, self.resumed()).await;
        }
        self.suspension().map_or(Ok(()), |reason| Err(Error::NotServing(reason.into())))
    }

    /// The policy that decides a user's login, unless that is suspended.
    pub(super) fn policy_for_login(&self, user: &str) -> Result<Arc<Policy>, Reason> {
        // In this order: a policy that was read before a suspension ended may be the outdated one.
        match self.suspension_of(user) {
            Some(why) => Err(Reason::Suspended(why)),
            None => Ok(self.policy()),
        }
    }

    /// Checks that a user's logins are not suspended.
    pub(super) fn check_suspension(&self, user: &str) -> Outcome<()> {
        self.suspension_of(user).map_or(Ok(()), |reason| Err(Error::NotServing(reason.into())))
    }

    fn suspension_of(&self, user: &str) -> Option<String> {
        self.suspension().filter(|_| !self.spares(|local| local == user))
    }

    /// Whether the present suspension leaves out a user that fits.
    fn spares(&self, fits: impl Fn(&str) -> bool) -> bool {
        let cause = self.0.suspended.borrow().as_ref().map(|suspension| suspension.cause);
        let local = self.0.local_users.read().unwrap_or_else(PoisonError::into_inner);
        // Without a cluster, every user is only in the file.
        self.0.store.get().is_some()
            && cause == Some(Cause::Stale)
            && local.iter().any(|user| fits(user))
    }
}
