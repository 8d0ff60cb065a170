//! Hot reload of users and keys. An invalid file is logged, and its previous contents stay in effect.

use std::convert::Infallible;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use kvorum_core::text;
use sha2::{Digest, Sha256};

use super::changes::may_change_users;
use super::{Authenticator, Logins, Settings, now_s};
use crate::directory::Directory;
use crate::entries::Entries;
use crate::jwks::{KeySource, fetch};
use crate::policy::Policy;
use crate::tokens::{KeySet, LEEWAY_S};

/// How often files are looked at.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long keys from a server are used before they are fetched again.
const JWKS_REFRESH: Duration = Duration::from_secs(600);
/// How long keys from a server are used at most if it does not answer: one may have been withdrawn.
const JWKS_MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// How often a server is asked at most, whatever keys tokens name.
const JWKS_MIN_INTERVAL: Duration = Duration::from_secs(30);
/// How long a server may take.
const JWKS_TIMEOUT: Duration = Duration::from_secs(10);

/// Inode, modification time and length of a file, for change detection.
type FileStamp = Option<(u64, i64, i64, u64)>;

/// The stamps of the users file and the JWKS file.
pub(super) type FileStamps = (FileStamp, FileStamp);

fn file_stamp(path: &Path) -> FileStamp {
    let data = std::fs::metadata(path).ok()?;
    Some((data.ino(), data.mtime(), data.mtime_nsec(), data.len()))
}

impl Settings {
    /// How the files are now.
    pub(super) fn file_stamps(&self) -> FileStamps {
        let keys = match &self.keys {
            Some(KeySource::File(path)) => file_stamp(path),
            _ => None,
        };
        (self.users_file.as_deref().and_then(file_stamp), keys)
    }
}

impl Authenticator {
    /// Reads the users file and the JWKS file now.
    ///
    /// # Errors
    /// A message that names the setting of each unusable file.
    pub fn reload(&self) -> Result<(), String> {
        let users = self.load_users();
        // A mistake in one file does not keep a key in force that the other one has lost.
        let keys = match &self.0.settings.keys {
            Some(KeySource::File(path)) => self.load_keys(path),
            _ => Ok(()),
        };
        match (users, keys) {
            (Err(users), Err(keys)) => Err(format!("{users}; {keys}")),
            (users, keys) => users.and(keys),
        }
    }

    fn load_keys(&self, path: &Path) -> Result<(), String> {
        let text = File::open(path).and_then(text::read).map_err(|error| error.to_string());
        let keys = text.and_then(|text| KeySet::parse(text.as_bytes()));
        self.put_keys(keys.map_err(|why| format!("jwt_keys, {}: {why}", path.display()))?);
        Ok(())
    }

    pub(super) fn load_users(&self) -> Result<(), String> {
        let mut directory = self.directory();
        let before = directory.effective().entries().clone();
        let had_administrator = has_administrator(&self.policy());
        self.refresh(&mut directory, &before)?;
        let users = &directory.effective().entries().users;
        let removed = before.users.keys().filter(|name| !users.contains_key(*name));
        let removed = Vec::from_iter(removed.map(String::as_str)).join(", ");
        if !removed.is_empty() {
            tracing::warn!("users_file removes these users from the cluster: {removed}");
        }
        if had_administrator && !has_administrator(&self.policy()) {
            tracing::error!(
                "users_file has left the cluster without an administrator; undo the edit, or run \
                 `kvorum user add NAME --role admin --users-file FILE`"
            );
        }
        Ok(())
    }

    /// Reads the users file, and puts the result of importing it in force.
    pub(super) fn refresh(
        &self,
        directory: &mut Directory,
        before: &Entries,
    ) -> Result<(), String> {
        let read = self.0.settings.users_file.as_ref().map_or(Ok(false), |path| {
            let was_blank = directory.file_is_blank();
            let read = directory.read_file(path);
            if directory.file_is_blank() && !was_blank {
                tracing::warn!(
                    "users_file, {}: it is empty, so it is ignored; to remove all its users and \
                     roles, leave the line [users] in it",
                    path.display()
                );
            }
            if read == Ok(true) {
                self.record("users_changed", None, None, format!("{} was read", path.display()));
            }
            read.map_err(|why| format!("users_file, {}: {why}", path.display()))
        });
        directory.import(self.logins() == Logins::Required, now_s().saturating_sub(LEEWAY_S));
        if directory.file_awaits_upgrade() {
            tracing::error!(
                "users_file is ignored, because old_password needs feature level 6; run \
                 `kvorum cluster upgrade`"
            );
        }
        *self.0.local_users.write().unwrap_or_else(PoisonError::into_inner) =
            directory.local_users();
        let entries = directory.effective().entries();
        let grant_times = directory.effective().grant_times();
        if entries != before
            || grant_times != self.policy().grant_times
            || self.policy().generation == 0
        {
            let policy = Policy::parse(&entries.text());
            assert!(policy.is_ok(), "an import of valid users is valid");
            let mut policy = policy.unwrap_or_default();
            policy.generation = self.generation() + 1;
            policy.grant_times = grant_times;
            let mut added = self.0.added.lock().unwrap_or_else(PoisonError::into_inner);
            added.retain(|name, _| entries.is_same_user(before, name));
            for name in entries.users.keys() {
                added.entry(name.clone()).or_insert(policy.generation);
            }
            *self.0.policy.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(policy);
            self.next_generation(directory);
        }
        if directory.pending().is_some() {
            self.0.edited.notify_one();
        }
        if read? {
            warn_of_overridden(directory);
        }
        Ok(())
    }

    pub(super) fn directory(&self) -> MutexGuard<'_, Directory> {
        self.0.directory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A fingerprint of the users in force: nodes with equal ones have the same users.
    #[must_use]
    pub fn users_digest(&self) -> String {
        let digest = Sha256::digest(self.directory().effective().entries().text());
        digest.iter().take(4).map(|byte| format!("{byte:02x}")).collect()
    }

    pub(super) fn put_keys(&self, keys: KeySet) {
        self.record("keys_changed", None, None, format!("{keys:?}"));
        self.0.keys.send_replace(Arc::new(keys));
        // Only to free the memory: each entry names the keys that it is valid with.
        self.checked().clear();
    }

    /// Follows the files and the server forever.
    pub async fn follow(self) -> Infallible {
        tokio::join!(self.follow_files(self.0.first), self.follow_server()).0
    }

    async fn follow_files(&self, mut seen: FileStamps) -> Infallible {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        loop {
            ticks.tick().await;
            self.export_audit_health();
            let now = self.0.settings.file_stamps();
            if std::mem::replace(&mut seen, now) == now {
                continue;
            }
            match self.reload() {
                Ok(()) => tracing::info!("reloaded users and keys"),
                Err(why) => tracing::error!("{why}; keeping the previous contents"),
            }
        }
    }

    async fn follow_server(&self) -> Infallible {
        let Some(KeySource::Server(uri)) = self.0.settings.keys.clone() else {
            return std::future::pending().await;
        };
        if uri.scheme_str() == Some("http") {
            tracing::warn!("jwt_keys, {uri}: keys fetched over plain HTTP can be tampered with");
        }
        let mut fetched = Instant::now();
        loop {
            let asked = Instant::now();
            match tokio::time::timeout(JWKS_TIMEOUT, fetch(&uri, self.0.settings.tls.as_ref()))
                .await
            {
                Ok(Ok(keys)) => {
                    fetched = asked;
                    self.put_keys(keys);
                }
                Ok(Err(why)) => {
                    tracing::error!("jwt_keys, {uri}: {why}; keeping the previous keys");
                }
                Err(_) => tracing::error!("jwt_keys, {uri}: timed out; keeping the previous keys"),
            }
            if fetched.elapsed() > JWKS_MAX_AGE && !self.0.keys.borrow().is_empty() {
                tracing::error!(
                    "jwt_keys, {uri}: unavailable for a day; refusing its tokens until it recovers"
                );
                self.put_keys(KeySet::default());
            }
            tokio::select! {
                () = tokio::time::sleep(JWKS_REFRESH) => {}
                () = self.0.key_wanted.notified() => {
                    tokio::time::sleep_until((asked + JWKS_MIN_INTERVAL).into()).await;
                }
            }
        }
    }
}

fn has_administrator(policy: &Policy) -> bool {
    policy.users().any(|(name, _)| may_change_users(policy, name))
}

fn warn_of_overridden(directory: &Directory) {
    let names = Vec::from_iter(directory.overridden()).join(", ");
    if !names.is_empty() {
        tracing::warn!(
            "users_file is overridden by the cluster for {names}; edit a field to apply it, or set \
             a new password to restore a removed user"
        );
    }
}
