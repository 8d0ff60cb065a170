//! Who sends a request, and whether they may: every front end asks here.
//!
//! - [`Authenticator`]: turns credentials into a [`Login`], and knows the policy in force.
//! - [`credentials`]: what clients show, in headers, certificates and logins.
//! - [`bearer`]: logins with tokens.
//! - [`need`]: what a route or a method needs that is about no key.
//! - [`failures`]: slows down whoever guesses passwords.
//! - [`addresses`]: how many requests an address may make.
//! - [`proxies`]: the client address behind a reverse proxy.
//! - [`follow`]: takes over users and keys when their files change.
//! - [`manage`]: changes users and issues tokens, for those who may.
//!
//! What a request may do with keys is decided where it is made, by `kvorum_core::Identity`.

mod addresses;
mod bearer;
mod credentials;
mod failures;
mod follow;
mod manage;
mod need;
mod proxies;

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use kvorum_auth::audit::{Audit, Event};
use kvorum_auth::password::{Hash, Memory};
use kvorum_auth::{KeySet, Policy, RateLimit, Tokens};
use kvorum_core::{Error, Executed, Identity, Mono, Outcome};
use kvorum_tls::ClientTls;
use tokio::sync::{Notify, Semaphore, watch};

use addresses::Addresses;
use bearer::Checked;
use failures::{Failures, Origin};

pub use addresses::Pace;
pub use credentials::{Credentials, client_of, on_behalf_of};
pub use follow::KeySource;
pub use kvorum_auth::Login;
pub use manage::{Author, UsersError};
pub use need::Need;
pub use proxies::TrustedProxies;

/// How long a connection may take to log in, whatever it speaks.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How many passwords are hashed at once: each takes a core and 19 MiB.
const HASHES_AT_ONCE: usize = 2;
/// How many logins may wait for that.
const LOGINS_WAITING: usize = 256;
/// How many token warnings are logged per second; anybody can cause them.
const WARNINGS_PER_SECOND: u64 = 5;

/// What is configured about users.
#[derive(Debug, Default)]
pub struct Settings {
    /// Whether everybody has to say who they are.
    pub required: bool,
    /// The file of users and roles.
    pub users_file: Option<Arc<Path>>,
    /// Where public keys for tokens come from.
    pub keys: Option<KeySource>,
    /// How the connection to the server that has them is encrypted, if it is.
    pub tls: Option<ClientTls>,
    /// The log of refusals and changes.
    pub audit_log: Option<Arc<Path>>,
    /// How many requests per second an address may make; nothing for no limit.
    pub requests_per_address: Option<u64>,
    /// The reverse proxies that may report client addresses.
    pub trusted_proxies: TrustedProxies,
}

/// Knows who clients are. Clones share it.
#[derive(Clone, Debug)]
pub struct Authenticator(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// How the files were before they were read for the first time.
    first: follow::Marks,
    settings: Settings,
    policy: RwLock<Arc<Policy>>,
    /// The digest of the file that says so, held while that is read: nothing older replaces it.
    loaded: Mutex<Option<[u8; 32]>>,
    /// Held by who changes that file.
    changing: Arc<tokio::sync::Mutex<()>>,
    /// Counts the changes of the policy.
    generation: AtomicU64,
    tokens: Tokens,
    keys: watch::Sender<Arc<KeySet>>,
    /// A token named a key that is not known.
    key_wanted: Notify,
    checked: Mutex<HashMap<[u8; 32], Checked>>,
    passwords: Memory,
    hashing: Arc<Semaphore>,
    waiting: Semaphore,
    failures: Failures,
    /// The rate limit of token warnings, timed from `started`.
    warnings: RateLimit,
    started: Instant,
    addresses: Option<Addresses>,
    audit: Option<Audit>,
}

/// Why nobody is let in, as the record tells it.
type Reason = String;

impl Authenticator {
    /// Lets everybody in, as nobody in particular.
    #[must_use]
    pub fn open() -> Authenticator {
        Authenticator::with(Settings::default(), Tokens::new(None, "", ""), None)
    }

    /// Reads users and keys and opens the record.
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
        authenticator.load()?;
        Ok(authenticator)
    }

    fn with(settings: Settings, tokens: Tokens, audit: Option<Audit>) -> Authenticator {
        Authenticator(Arc::new(Inner {
            first: settings.marks(),
            addresses: settings.requests_per_address.map(Addresses::new),
            settings,
            policy: RwLock::default(),
            loaded: Mutex::default(),
            changing: Arc::default(),
            generation: AtomicU64::new(0),
            tokens,
            keys: watch::Sender::default(),
            key_wanted: Notify::new(),
            checked: Mutex::default(),
            passwords: Memory::new(),
            hashing: Arc::new(Semaphore::new(HASHES_AT_ONCE)),
            waiting: Semaphore::new(LOGINS_WAITING),
            failures: Failures::default(),
            warnings: RateLimit::new(Some(WARNINGS_PER_SECOND), None, None),
            started: Instant::now(),
            audit,
        }))
    }

    /// Whether everybody has to say who they are.
    #[must_use]
    pub fn is_required(&self) -> bool {
        self.0.settings.required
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

    /// Who a client is that has shown nothing: nobody in particular, or a stranger without permissions.
    #[must_use]
    pub fn stranger(&self) -> Login {
        let nobody = || Identity::named("");
        let identity = if self.is_required() { nobody() } else { Identity::ANONYMOUS };
        Login { identity, rate_limit: None }
    }

    /// Lets in whoever has shown the right credentials.
    ///
    /// # Errors
    /// [`Error::Unauthenticated`], in words that do not tell what exactly was wrong.
    pub async fn identify(&self, shown: Credentials, from: Option<IpAddr>) -> Outcome<Login> {
        if !self.is_required() {
            return Ok(self.stranger());
        }
        let (user, found) = match shown {
            Credentials::None => {
                let text = "this needs credentials: a token or a user with a password";
                return Err(Error::Unauthenticated(text.into()));
            }
            Credentials::Bearer(token) => {
                let found = self.by_token(&token, from).await;
                (None, found.inspect_err(|reason| self.warn("token refused", from, reason)))
            }
            Credentials::Certified(user) => (Some(user.to_string()), self.by_name(&user)),
            Credentials::Password { user, password } => {
                let found = self.by_password(&user, password, from).await?;
                (Some(user), found)
            }
        };
        found.map_err(|reason| {
            self.record("login_failed", user, from, reason);
            Error::Unauthenticated("the credentials are wrong or not valid any more".into())
        })
    }

    /// Lets in a user whose name is proven, by a certificate or an earlier login.
    ///
    /// # Errors
    /// Why not, for the record.
    pub fn by_name(&self, user: &str) -> Result<Login, Reason> {
        self.policy().log_in(user).map_err(|denied| denied.to_string())
    }

    /// Lets in a user whose password was checked a short time ago; nothing if it must be checked.
    #[must_use]
    pub fn remembered(&self, user: &str, password: &[u8]) -> Option<Login> {
        let policy = self.policy();
        let hash = policy.user(user)?.hash.as_ref()?;
        let known = self.0.passwords.knows(hash, password, Instant::now());
        policy.log_in(user).ok().filter(|_| known)
    }

    /// The error is that of a client that may not even try; the inner one is for the record.
    async fn by_password(
        &self,
        user: &str,
        password: Vec<u8>,
        from: Option<IpAddr>,
    ) -> Outcome<Result<Login, Reason>> {
        if let Some(login) = self.remembered(user, &password) {
            return Ok(Ok(login));
        }
        let is_proxy = from.is_some_and(|from| self.0.settings.trusted_proxies.contains(from));
        let origin = if is_proxy { Some(Origin::proxied(user)) } else { from.map(Origin::client) };
        if !self.0.failures.may_try(origin, Instant::now()) {
            self.record("login_failed", Some(user.to_owned()), from, "not tried".to_owned());
            let text =
                "too many logins have failed (the limit is 10 a minute); try again in a minute";
            return Err(Error::Unauthenticated(text.into()));
        }
        let hash = self.policy().user(user).and_then(|user| user.hash.clone());
        // Who does not exist is refused as slowly as who does.
        let hash = hash.unwrap_or_else(Hash::of_nobody);
        let what = "the queue of logins (limit: 256)";
        let full = || Error::Overloaded { what, executed: Executed::No };
        let _place = self.0.waiting.try_acquire().map_err(|_| full())?;
        let permit = Arc::clone(&self.0.hashing).acquire_owned().await.map_err(|_| full())?;
        let inner = Arc::clone(&self.0);
        let checked = tokio::task::spawn_blocking(move || {
            let right = hash.is_of(&password);
            if right {
                inner.passwords.remember(&hash, &password, Instant::now());
            }
            // Held until here, even if the client has gone.
            drop(permit);
            right
        });
        if checked.await.unwrap_or(false) {
            return Ok(self.by_name(user));
        }
        self.0.failures.note(origin, Instant::now());
        Ok(Err("no such user, or not its secret".to_owned()))
    }

    /// Uses up an operation with so many bytes of what a user may ask for, at a time of the node's
    /// clock.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if nothing is left; nothing was executed.
    pub fn charge(&self, user: &str, bytes: usize, now: Mono) -> Outcome<()> {
        let login = self.policy().log_in(user).ok();
        let Some(rate_limit) = login.and_then(|login| login.rate_limit) else { return Ok(()) };
        if rate_limit.take(Duration::from_micros(now.0), 1, bytes as u64) {
            return Ok(());
        }
        Err(rate_limit.exceeded("the allowance of this user"))
    }

    /// Uses up one of the requests that an address may make.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if it has none left; nothing was executed.
    pub fn pace(&self, from: Option<IpAddr>) -> Outcome<()> {
        from.and_then(|from| self.pace_of(from)).map_or(Ok(()), |pace| pace.take())
    }

    /// What an address has left of the requests that it may make; nothing if there is no limit.
    #[must_use]
    pub fn pace_of(&self, from: IpAddr) -> Option<Pace> {
        self.0.addresses.as_ref().map(|addresses| addresses.of(from))
    }

    /// Records a refusal.
    pub fn refused(&self, identity: &Identity, from: Option<IpAddr>, what: &str) {
        self.record("refused", identity.user().map(str::to_owned), from, what.to_owned());
    }

    /// Records that somebody does something that only administrators may.
    pub fn administered(&self, identity: &Identity, from: Option<IpAddr>, what: &str) {
        self.record("admin", identity.user().map(str::to_owned), from, what.to_owned());
    }

    fn record(
        &self,
        event: &'static str,
        user: Option<String>,
        address: Option<IpAddr>,
        detail: String,
    ) {
        metrics::counter!("kvorum_auth_events_total", "event" => event).increment(1);
        if let Some(audit) = &self.0.audit {
            let address = address.or_else(credentials::present_client);
            audit.record(Event { event, user, address, detail });
        }
    }

    /// Shows in the metrics whether events are being recorded.
    fn tell_of_the_record(&self) {
        if let Some(audit) = &self.0.audit {
            let failing = f64::from(u8::from(audit.is_failing()));
            metrics::gauge!("kvorum_audit_log_failing").set(failing);
        }
    }

    /// Records a login that failed elsewhere than in [`Authenticator::identify`].
    pub fn failed(&self, from: IpAddr, why: &str) {
        self.record("login_failed", None, Some(from), why.to_owned());
    }
}

#[cfg(test)]
impl Authenticator {
    /// Reads the files without waiting for the next look at them.
    pub fn read_again(&self) -> Result<(), String> {
        self.load()
    }
}

#[cfg(test)]
pub mod tests;
