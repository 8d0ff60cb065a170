//! Keeps the users in force in step with the cluster's, and suspends logins while they may be outdated.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Error, Outcome};

use super::reload::{POLL_INTERVAL, warn_of_overridden};
use super::{Authenticator, Reason};
use crate::directory::{AccessSnapshot, AccessStore};
use crate::policy::Policy;

/// How long a login waits for a starting node to load the cluster's users.
const LOAD_TIMEOUT: Duration = Duration::from_secs(4);
/// The same while it has no cluster to load them from, so that clients learn why before they time out.
const NO_CLUSTER_TIMEOUT: Duration = Duration::from_millis(200);
/// How often a locked users file is read again.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct Suspension {
    reason: String,
    /// Whether it ends within seconds.
    brief: bool,
}

impl Authenticator {
    /// Delays logins until [`Authenticator::resume`], because the users known here may be outdated.
    pub fn suspend(&self, reason: &str) {
        if self.is_required() {
            self.0
                .suspended
                .send_replace(Some(Suspension { reason: reason.to_owned(), brief: true }));
        }
    }

    /// Like [`Authenticator::suspend`], but logins fail with the reason instead of waiting.
    pub fn suspend_indefinitely(&self, reason: String) {
        self.0.suspended.send_replace(Some(Suspension { reason, brief: false }));
    }

    /// How long the users may go unconfirmed by the cluster before [`Authenticator::expire`] is due.
    #[must_use]
    pub fn max_staleness(&self) -> Option<Duration> {
        self.0.settings.max_staleness
    }

    /// Suspends logins, and those of open connections too, until [`Authenticator::resume`].
    pub fn expire(&self, reason: String) {
        self.suspend_indefinitely(reason);
        // Under the lock of all other changes of the generation.
        let _directory = self.directory();
        self.0.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Accepts logins again.
    pub fn resume(&self) {
        warn_of_overridden(&self.directory());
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
    /// [`Error::NotServing`] if logins are still suspended.
    pub async fn await_users(&self) -> Outcome<()> {
        let mut suspended = self.0.suspended.subscribe();
        let brief = suspended.wait_for(|state| state.as_ref().is_none_or(|state| state.brief));
        if tokio::time::timeout(NO_CLUSTER_TIMEOUT, brief).await.is_ok() {
            let _ = tokio::time::timeout(LOAD_TIMEOUT, self.resumed()).await;
        }
        self.check_suspension()
    }

    /// The policy that decides a login, unless logins are suspended.
    pub(super) fn policy_for_login(&self) -> Result<Arc<Policy>, Reason> {
        // In this order: a policy that was read before a suspension ended may be the outdated one.
        match self.suspension() {
            Some(why) => Err(Reason::Suspended(why)),
            None => Ok(self.policy()),
        }
    }

    /// Checks that logins are accepted.
    pub(super) fn check_suspension(&self) -> Outcome<()> {
        self.suspension().map_or(Ok(()), |reason| Err(Error::NotServing(reason.into())))
    }

    /// Puts a version of the cluster's users in force, unless a newer one is.
    ///
    /// # Errors
    /// [`Error::NotServing`] if it cannot be decoded.
    pub fn adopt(&self, snapshot: AccessSnapshot) -> Outcome<()> {
        let mut directory = self.directory();
        let version = snapshot.version;
        let before = directory.effective().entries().clone();
        let unreadable =
            |why| Error::NotServing(format!("the cluster's users are unreadable: {why}").into());
        if !directory.adopt(snapshot).map_err(unreadable)? {
            return Ok(());
        }
        // The file is read after the snapshot, so it is never older than its baseline. If it is invalid,
        // `follow_files` reports that.
        let _ = self.refresh(&mut directory, &before);
        let after = directory.effective().entries();
        if *after != before {
            let mut changed =
                Vec::from_iter(&before.differences(after) | &after.differences(&before));
            changed.extend((before.revoked != after.revoked).then(|| "revocations".to_owned()));
            let detail = format!("metadata version {version} changed {}", changed.join(", "));
            self.record("users_changed", None, None, detail);
        }
        Ok(())
    }

    /// Sets the store that changes are committed to. Only the first call counts.
    pub fn attach(&self, store: impl AccessStore + 'static) {
        self.0.store.get_or_init(|| Box::new(store));
    }

    /// Commits the edits of the users file forever.
    pub async fn publish_edits(&self) -> Infallible {
        loop {
            self.0.edited.notified().await;
            while self.directory().awaits_write() {
                tokio::time::sleep(LOCK_POLL_INTERVAL).await;
                // `follow_files` reports an invalid file.
                let _ = self.load_users();
            }
            let mut warned = false;
            while let Err(error) = self.publish().await {
                if !std::mem::replace(&mut warned, true) {
                    tracing::warn!(
                        "users_file applies only to this node until it is replicated: {error}"
                    );
                }
                if matches!(error, Error::Invalid(_)) {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Tries once. A lost race adopts the winner, which signals `edited` again.
    pub(super) async fn publish(&self) -> Outcome<()> {
        let (base, new) = {
            let directory = self.directory();
            let pending = directory.pending().filter(|_| !directory.awaits_write());
            let Some(pending) = pending else { return Ok(()) };
            (directory.snapshot().clone(), pending.encode()?)
        };
        self.commit(base, new).await.map(drop)
    }

    /// Returns whether `new` has replaced `base`.
    pub(super) async fn commit(&self, base: AccessSnapshot, new: Bytes) -> Outcome<bool> {
        let snapshot = match self.0.store.get() {
            Some(store) => store.compare_and_set(base.value, new.clone()).await?,
            None => AccessSnapshot { version: base.version + 1, value: new.clone(), ..base },
        };
        let committed = snapshot.value == new;
        self.adopt(snapshot)?;
        Ok(committed)
    }
}
