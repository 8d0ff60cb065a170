//! Takes over users and keys when they change. What cannot be read is told, and what was in force
//! before stays.

use std::convert::Infallible;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use http::header::HOST;
use http::{Request, StatusCode, Uri};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use kvorum_auth::{KeySet, Policy};
use kvorum_core::text;
use kvorum_tls::ClientTls;
use sha2::{Digest, Sha256};

use super::{Authenticator, Settings};
use crate::outgoing::{connect, reasons};

/// How often files are looked at.
const LOOK: Duration = Duration::from_millis(500);
/// How long keys from a server are used before they are fetched again.
const FRESH: Duration = Duration::from_secs(600);
/// How long keys from a server are used at most if it does not answer: one may have been withdrawn.
const STALE: Duration = Duration::from_secs(24 * 3600);
/// How often a server is asked at most, whatever keys tokens name.
const PAUSE: Duration = Duration::from_secs(30);
/// How long a server may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest set of keys, in bytes.
const LONGEST: usize = 1 << 20;

/// Where public keys come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// A file.
    File(Arc<Path>),
    /// A server.
    Server(Uri),
}

/// What tells one state of a file from another.
type Mark = Option<(u64, i64, i64, u64)>;

/// The states of the files of users and of keys.
pub(super) type Marks = (Mark, Mark);

fn mark(path: &Path) -> Mark {
    let data = std::fs::metadata(path).ok()?;
    Some((data.ino(), data.mtime(), data.mtime_nsec(), data.len()))
}

impl Settings {
    /// How the files are now.
    pub(super) fn marks(&self) -> Marks {
        let keys = match &self.keys {
            Some(KeySource::File(path)) => mark(path),
            _ => None,
        };
        (self.users_file.as_deref().and_then(mark), keys)
    }
}

impl Authenticator {
    /// Reads the files.
    pub(super) fn load(&self) -> Result<(), String> {
        let users =
            self.0.settings.users_file.as_ref().map_or(Ok(()), |path| self.load_users(path));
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

    pub(super) fn load_users(&self, path: &Path) -> Result<(), String> {
        let wrong = |why: String| format!("users_file, {}: {why}", path.display());
        let mut loaded = self.0.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let text =
            File::open(path).and_then(text::read).map_err(|error| wrong(error.to_string()))?;
        let digest: [u8; 32] = Sha256::digest(&text).into();
        if *loaded == Some(digest) {
            return Ok(());
        }
        let policy = Policy::parse(&text).map_err(|fault| wrong(fault.to_string()))?;
        *self.0.policy.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(policy);
        *loaded = Some(digest);
        self.0.generation.fetch_add(1, Ordering::AcqRel);
        self.record("users_changed", None, None, format!("{} was read", path.display()));
        Ok(())
    }

    /// A short name for what the file of users says: nodes with equal ones have the same users.
    #[must_use]
    pub fn users_digest(&self) -> String {
        let loaded = self.0.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        loaded.iter().flatten().take(4).map(|byte| format!("{byte:02x}")).collect()
    }

    fn put_keys(&self, keys: KeySet) {
        self.record("keys_changed", None, None, format!("{keys:?}"));
        // A token of a key that is gone is checked again.
        self.checked().clear();
        self.0.keys.send_replace(Arc::new(keys));
    }

    /// Follows the files and the server for ever.
    pub async fn follow(self) -> Infallible {
        tokio::join!(self.follow_files(self.0.first), self.follow_server()).0
    }

    async fn follow_files(&self, mut seen: Marks) -> Infallible {
        let mut ticks = tokio::time::interval(LOOK);
        loop {
            ticks.tick().await;
            self.tell_of_the_record();
            let now = self.0.settings.marks();
            if std::mem::replace(&mut seen, now) == now {
                continue;
            }
            match self.load() {
                Ok(()) => tracing::info!("users and keys were read"),
                Err(why) => tracing::error!("{why}; what was in force before stays in force"),
            }
        }
    }

    async fn follow_server(&self) -> Infallible {
        let Some(KeySource::Server(uri)) = self.0.settings.keys.clone() else {
            return std::future::pending().await;
        };
        if uri.scheme_str() == Some("http") {
            tracing::warn!(
                "jwt_keys, {uri}: whoever is between here and there can change the keys"
            );
        }
        let mut fetched = Instant::now();
        loop {
            let asked = Instant::now();
            match tokio::time::timeout(TIMEOUT, fetch(&uri, self.0.settings.tls.as_ref())).await {
                Ok(Ok(keys)) => {
                    fetched = asked;
                    self.put_keys(keys);
                }
                Ok(Err(why)) => tracing::error!("jwt_keys, {uri}: {why}; the last keys stay"),
                Err(_) => tracing::error!("jwt_keys, {uri}: no answer in time; the last keys stay"),
            }
            if fetched.elapsed() > STALE && !self.0.keys.borrow().is_empty() {
                tracing::error!(
                    "jwt_keys, {uri}: no answer for a day; tokens are refused until then"
                );
                self.put_keys(KeySet::default());
            }
            tokio::select! {
                () = tokio::time::sleep(FRESH) => {}
                () = self.0.key_wanted.notified() => {
                    tokio::time::sleep_until((asked + PAUSE).into()).await;
                }
            }
        }
    }
}

/// Asks a server for its set of keys.
pub(super) async fn fetch(uri: &Uri, tls: Option<&ClientTls>) -> Result<KeySet, String> {
    let stream = connect(uri, tls).await.map_err(|error| reasons(&error))?;
    let opened = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = opened.map_err(|error| reasons(&error))?;
    // It ends with the answer, which tells of its errors, or when nobody waits for that any more.
    tokio::spawn(connection);
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let host = uri.authority().map_or("", |authority| authority.as_str());
    let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
    let request = Request::get(path).header(HOST, host).body(Body::empty());
    let answer = sender.send_request(request.map_err(|error| error.to_string())?).await;
    let answer = answer.map_err(|error| reasons(&error))?;
    if answer.status() != StatusCode::OK {
        return Err(format!("the server answers {}", answer.status()));
    }
    let body = to_bytes(Body::new(answer.into_body()), LONGEST).await;
    KeySet::parse(&body.map_err(|error| reasons(&error))?)
}
