//! Authentication and route-level authorization (RBAC), shared by all front ends.
//!
//! The [`Authenticator`] turns credentials into a [`Login`] under the current policy, throttles
//! clients and writes the audit log. Access to individual keys is checked later, by
//! [`kvorum_core::Identity`].

mod admission;
mod bearer;
mod changes;
mod events;
mod passwords;
mod reload;
mod replication;
mod requirement;
mod sessions;
mod suspension;

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use kvorum_core::{Error, Identity, Outcome};
use kvorum_tls::{ClientTls, UserCertificate};
use tokio::sync::{Notify, Semaphore, watch};

pub use self::bearer::HeldToken;
use self::bearer::VerifiedToken;
pub use self::changes::{Author, UsersError};
pub use self::passwords::UnverifiedPassword;
use self::reload::FileStamps;
pub use self::requirement::Logins;
use self::suspension::Suspension;
use crate::address_limit::AddressLimits;
use crate::audit::Audit;
use crate::credentials::Credentials;
use crate::denials::Denials;
use crate::directory::{AccessStore, Directory};
use crate::jwks::KeySource;
use crate::login_throttle::LoginThrottle;
use crate::password::PasswordCache;
use crate::policy::{Denied, Login, Policy};
use crate::proxies::TrustedProxies;
use crate::rate_limit::RateLimit;
use crate::tokens::{KeySet, Tokens, now_s};

/// How long a connection may take to log in, whatever it speaks.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How many passwords are hashed at once: each takes a core and 19 MiB.
const HASHES_AT_ONCE: usize = 2;
/// How many logins may wait for that.
const LOGINS_WAITING: usize = 256;
/// How many token warnings are logged per second; anybody can cause them.
const WARNINGS_PER_SECOND: u64 = 5;

/// Settings of the [`Authenticator`].
#[derive(Debug, Default)]
pub struct Settings {
    /// Whether this node requires logins of its own accord.
    pub logins: Logins,
    /// The file of users and roles.
    pub users_file: Option<Arc<Path>>,
    /// Where public keys for tokens come from.
    pub keys: Option<KeySource>,
    /// How the connection to the server that has them is encrypted, if it is.
    pub tls: Option<ClientTls>,
    /// The log of refusals and changes.
    pub audit_log: Option<Arc<Path>>,
    /// How many requests per second an address may make; `None` for no limit.
    pub requests_per_address: Option<u64>,
    /// The reverse proxies that may report client addresses.
    pub trusted_proxies: TrustedProxies,
    /// How long users may go unconfirmed by the cluster; `None` for no limit.
    pub max_staleness: Option<Duration>,
}

/// Authenticates clients against the current policy. Clones share state.
#[derive(Clone, Debug)]
pub struct Authenticator(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// How the files were before they were read for the first time.
    first: FileStamps,
    settings: Settings,
    /// Set by the settings or by the cluster. It never goes back.
    is_required: AtomicBool,
    policy: RwLock<Arc<Policy>>,
    /// The source of `policy`, locked while that is replaced.
    directory: Mutex<Directory>,
    /// Unset without a cluster; changes are then kept in memory.
    store: OnceLock<Box<dyn AccessStore>>,
    /// Why logins are suspended, if they are.
    suspended: watch::Sender<Option<Suspension>>,
    /// The users whose credential is only in this node's file so far.
    local_users: RwLock<BTreeSet<String>>,
    /// The file has edits to commit.
    edited: Notify,
    /// Serializes this node's changes of users.
    changing: tokio::sync::Mutex<()>,
    /// Counts the changes of the policy.
    generation: AtomicU64,
    listeners: Listeners,
    /// The generation in which each user appeared. An older login of that name was somebody else's.
    added: Mutex<HashMap<String, u64>>,
    tokens: Tokens,
    keys: watch::Sender<Arc<KeySet>>,
    /// A token named a key that is not known.
    key_wanted: Notify,
    checked: Mutex<HashMap<[u8; 32], VerifiedToken>>,
    passwords: PasswordCache,
    hashing: Arc<Semaphore>,
    waiting: Semaphore,
    failures: LoginThrottle,
    /// The rate limit of token warnings, timed from `started`.
    warnings: RateLimit,
    started: Instant,
    addresses: Option<AddressLimits>,
    audit: Option<Audit>,
    denials: Denials,
}

/// What is called after each rise of the generation.
#[derive(Default)]
struct Listeners(Mutex<Vec<Box<dyn Fn() + Send>>>);

impl std::fmt::Debug for Listeners {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Listeners").finish_non_exhaustive()
    }
}

/// The reason for a failed login, for the audit log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// The policy denies the login.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The policy denies the login of a token's user.
    #[error("{0:?}: {1}")]
    TokenDenied(String, Denied),
    /// The credential is genuine, but logins are suspended.
    #[error("{0}")]
    Suspended(String),
    /// The credential is not genuine.
    #[error("{0}")]
    Other(String),
}

impl Authenticator {
    /// Lets everybody in, as anonymous.
    #[must_use]
    pub fn open() -> Authenticator {
        Authenticator::with(Settings::default(), Tokens::new(None, "", ""), None)
    }

    /// Reads users and keys and opens the audit log.
    ///
    /// # Errors
    /// What is wrong, in a sentence with the name of the setting.
    pub fn start(settings: Settings, tokens: Tokens) -> Result<Authenticator, String> {
        let complain = |error: &std::io::Error| {
            tracing::error!(%error, "the audit log cannot be written; events are lost until it can");
        };
        let audit = settings.audit_log.as_deref().map(|path| Audit::open(path, complain));
        let audit = audit.transpose().map_err(|error| format!("audit_log: {error}"))?;
        let authenticator = Authenticator::with(settings, tokens, audit);
        authenticator.reload()?;
        Ok(authenticator)
    }

    fn with(settings: Settings, tokens: Tokens, audit: Option<Audit>) -> Authenticator {
        Authenticator(Arc::new(Inner {
            first: settings.file_stamps(),
            addresses: settings.requests_per_address.map(AddressLimits::new),
            is_required: AtomicBool::new(settings.logins == Logins::Required),
            settings,
            policy: RwLock::default(),
            local_users: RwLock::default(),
            listeners: Listeners::default(),
            directory: Mutex::default(),
            store: OnceLock::new(),
            suspended: watch::Sender::default(),
            edited: Notify::new(),
            changing: tokio::sync::Mutex::default(),
            generation: AtomicU64::new(0),
            added: Mutex::default(),
            tokens,
            keys: watch::Sender::default(),
            key_wanted: Notify::new(),
            checked: Mutex::default(),
            passwords: PasswordCache::new(),
            hashing: Arc::new(Semaphore::new(HASHES_AT_ONCE)),
            waiting: Semaphore::new(LOGINS_WAITING),
            failures: LoginThrottle::default(),
            warnings: RateLimit::new(Some(WARNINGS_PER_SECOND), None, None),
            started: Instant::now(),
            audit,
            denials: Denials::default(),
        }))
    }

    /// The policy in force.
    #[must_use]
    pub fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.0.policy.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Rises with every change of the policy: whoever keeps a [`Login`] asks again then.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }

    /// Has `listener` called whenever the generation has risen, for connections that wait. It must not
    /// block or use the authenticator.
    pub fn on_change(&self, listener: impl Fn() + Send + 'static) {
        self.0.listeners.0.lock().unwrap_or_else(PoisonError::into_inner).push(Box::new(listener));
    }

    /// Makes every login ask again. The lock of the directory orders all changes of the generation.
    fn next_generation(&self, _locked: &Directory) {
        self.0.generation.fetch_add(1, Ordering::AcqRel);
        let listeners = self.0.listeners.0.lock().unwrap_or_else(PoisonError::into_inner);
        listeners.iter().for_each(|listener| listener());
    }

    /// Who a client is that has shown nothing: anonymous, or an unauthenticated client without permissions.
    #[must_use]
    pub fn unauthenticated(&self) -> Login {
        let nobody = || Identity::named("");
        let identity = if self.is_required() { nobody() } else { Identity::ANONYMOUS };
        Login { identity, rate_limit: None, generation: 0 }
    }

    /// Lets in whoever has shown the right credentials.
    ///
    /// # Errors
    /// [`Error::Unauthenticated`], in words that do not tell what exactly was wrong;
    /// [`Error::NotServing`] while logins are suspended.
    pub async fn identify(&self, credentials: Credentials, from: Option<IpAddr>) -> Outcome<Login> {
        if !self.is_required() {
            return Ok(self.unauthenticated());
        }
        if !matches!(credentials, Credentials::None) && self.suspension().is_some() {
            self.await_users().await?;
        }
        let invalid = || Error::Unauthenticated("the credentials are invalid or expired".into());
        let (user, found) = match credentials {
            Credentials::None => {
                let text = "this needs credentials: a token or a user with a password";
                return Err(Error::Unauthenticated(text.into()));
            }
            Credentials::Bearer(token) => {
                let found = self.by_token(&token, from).await;
                (
                    None,
                    found.inspect_err(|reason| {
                        self.warn("token refused", from, &reason.to_string());
                    }),
                )
            }
            Credentials::Certified(certificate) => {
                (Some(certificate.user.to_string()), self.by_certificate(&certificate))
            }
            Credentials::Password { user, password } => {
                return match self.cached_password(user, password, from) {
                    Ok(login) => Ok(login),
                    Err(login) => self.verify_password(*login).await?.ok_or_else(invalid),
                };
            }
        };
        found.map_err(|reason| {
            let error = match reason {
                Reason::Suspended(why) => return Error::NotServing(why.into()),
                // Its holder has a genuine credential, which may be new, and has to know how to get a valid one.
                Reason::Denied(Denied::WithinSkew) | Reason::TokenDenied(_, Denied::WithinSkew) => {
                    Error::Unauthenticated(Denied::WithinSkew.to_string().into())
                }
                _ => invalid(),
            };
            self.record("login_failed", user, from, reason.to_string());
            error
        })
    }

    /// The present permissions of a user whose [`Login::generation`] is `generation`.
    ///
    /// # Errors
    /// That user has been removed or disabled since, or logins are suspended.
    pub fn renew(&self, user: &str, generation: u64) -> Result<Login, Reason> {
        let login = self.by_name(user)?;
        let added = self.0.added.lock().unwrap_or_else(PoisonError::into_inner);
        let is_same_user = added.get(user).is_some_and(|added| *added <= generation);
        is_same_user.then_some(login).ok_or(Reason::Denied(Denied::Unknown))
    }

    /// Lets in the holder of a verified certificate.
    ///
    /// # Errors
    /// Why not, for the audit log.
    pub fn by_certificate(&self, certificate: &UserCertificate) -> Result<Login, Reason> {
        self.policy_for_login(&certificate.user)?.log_in_by_certificate(certificate).map_err(
            |denied| {
                if denied == Denied::WithinSkew {
                    // A Redis client is only told to log in.
                    self.warn(
                        "certificate refused",
                        None,
                        &format!("{:?}: {denied}", certificate.user),
                    );
                }
                Reason::Denied(denied)
            },
        )
    }

    /// Lets in a user whose name is proven. It checks no revocation.
    ///
    /// # Errors
    /// Why not, for the audit log.
    pub fn by_name(&self, user: &str) -> Result<Login, Reason> {
        self.policy_for_login(user)?.log_in(user).map_err(Reason::Denied)
    }
}

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used)]
pub mod testing;
#[cfg(test)]
mod tests;
