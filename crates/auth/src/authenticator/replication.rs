//! Keeps the users in force in step with the cluster's.

use std::convert::Infallible;

use bytes::Bytes;
use kvorum_core::{Error, Outcome};

use super::Authenticator;
use super::reload::POLL_INTERVAL;
use crate::directory::{AccessSnapshot, AccessStore};

impl Authenticator {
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

    /// Whether it has a store, and so follows the cluster's users.
    #[must_use]
    pub fn is_attached(&self) -> bool {
        self.0.store.get().is_some()
    }

    /// Commits the edits of the users file forever.
    pub async fn publish_edits(&self) -> Infallible {
        loop {
            self.0.edited.notified().await;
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
            let Some(pending) = directory.pending() else { return Ok(()) };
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
