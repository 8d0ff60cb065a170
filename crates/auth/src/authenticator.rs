//! Authentication and route-level authorization (RBAC), shared by all front ends.
//!
//! The [`Authenticator`] turns credentials into a [`Login`] under the current policy, throttles
//! clients and writes the audit log. Access to individual keys is checked later, by
//! [`kvorum_core::Identity`].

use std::collections::HashMap;
use std::convert::Infallible;
use std::fs::File;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use http::{Extensions, HeaderMap, Request};
use kvorum_core::{Error, Executed, Identity, Mono, Outcome, text};
use kvorum_tls::ClientTls;
use sha2::{Digest, Sha256};
use tokio::sync::{Notify, Semaphore, watch};

use crate::address_limit::{AddressLimit, AddressLimits};
use crate::audit::{Audit, Event};
use crate::credentials::{self, Credentials, ForwardedFor, client_of};
use crate::directory::{AccessSnapshot, AccessStore, Directory};
use crate::editor::{EditError, Editor};
use crate::entries::Entries;
use crate::jwks::{KeySource, fetch};
use crate::login_throttle::{LoginThrottle, Origin};
use crate::password::{Hash, HashError, PasswordCache};
use crate::policy::{Denied, Login, Policy};
use crate::privilege::Privilege;
use crate::proxies::TrustedProxies;
use crate::rate_limit::RateLimit;
use crate::tokens::{Claims, KeySet, LEEWAY_S, TokenError, Tokens};

/// How long a connection may take to log in, whatever it speaks.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How many passwords are hashed at once: each takes a core and 19 MiB.
const HASHES_AT_ONCE: usize = 2;
/// How many logins may wait for that.
const LOGINS_WAITING: usize = 256;
/// How many token warnings are logged per second; anybody can cause them.
const WARNINGS_PER_SECOND: u64 = 5;

/// How many tokens are remembered that were right.
const MAX_CACHED_TOKENS: usize = 10_000;
/// How long a client waits for a key that its token names and nobody knows yet.
const NEW_KEY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a login waits for a starting node to load the cluster's users.
const LOAD_TIMEOUT: Duration = Duration::from_secs(4);
/// The same while it has no cluster to load them from, so that clients learn why before they time out.
const NO_CLUSTER_TIMEOUT: Duration = Duration::from_millis(200);
/// How often a change of users is tried while concurrent changes win.
const CHANGE_ATTEMPTS: usize = 32;

/// How often files are looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long keys from a server are used before they are fetched again.
const JWKS_REFRESH: Duration = Duration::from_secs(600);
/// How long keys from a server are used at most if it does not answer: one may have been withdrawn.
const JWKS_MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// How often a server is asked at most, whatever keys tokens name.
const JWKS_MIN_INTERVAL: Duration = Duration::from_secs(30);
/// How long a server may take.
const JWKS_TIMEOUT: Duration = Duration::from_secs(10);
/// Settings of the [`Authenticator`].
#[derive(Debug, Default)]
pub struct Settings {
    /// Whether authentication is required.
    pub required: bool,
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
}

/// Authenticates clients against the current policy. Clones share state.
#[derive(Clone, Debug)]
pub struct Authenticator(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// How the files were before they were read for the first time.
    first: FileStamps,
    settings: Settings,
    policy: RwLock<Arc<Policy>>,
    /// The source of `policy`, locked while that is replaced.
    directory: Mutex<Directory>,
    /// Unset without a cluster; changes are then kept in memory and in the file.
    store: OnceLock<Box<dyn AccessStore>>,
    /// Why logins are suspended, if they are.
    suspended: watch::Sender<Option<Suspension>>,
    /// The file has edits to commit.
    edited: Notify,
    /// Serializes this node's changes of users.
    changing: tokio::sync::Mutex<()>,
    /// Counts the changes of the policy.
    generation: AtomicU64,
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
}

#[derive(Debug)]
struct Suspension {
    reason: String,
    /// Whether it ends within seconds.
    brief: bool,
}

/// The reason for a failed login, for the audit log.
type Reason = String;

/// A verified token, with its login under one generation of the policy.
#[derive(Clone, Debug)]
struct VerifiedToken {
    claims: Arc<Claims>,
    generation: u64,
    login: Login,
}

/// Inode, modification time and length of a file, for change detection.
type FileStamp = Option<(u64, i64, i64, u64)>;

/// The stamps of the users file and the JWKS file.
type FileStamps = (FileStamp, FileStamp);

fn file_stamp(path: &Path) -> FileStamp {
    let data = std::fs::metadata(path).ok()?;
    Some((data.ino(), data.mtime(), data.mtime_nsec(), data.len()))
}

impl Settings {
    /// How the files are now.
    fn file_stamps(&self) -> FileStamps {
        let keys = match &self.keys {
            Some(KeySource::File(path)) => file_stamp(path),
            _ => None,
        };
        (self.users_file.as_deref().and_then(file_stamp), keys)
    }
}

/// A failure to change users or issue a token.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// Authentication is off.
    #[error("this node has no users; they need the settings auth=required and users_file")]
    NoUsers,
    /// The user exists already, or does not exist.
    #[error(transparent)]
    Edit(#[from] EditError),
    /// The result is invalid or too large, or the metadata group did not confirm it.
    #[error(transparent)]
    Commit(#[from] Error),
    /// The password cannot be one.
    #[error(transparent)]
    Password(#[from] HashError),
    /// The user may not log in, or does not exist.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// Nobody could undo it.
    #[error(
        "you cannot remove your own permission to change users; only somebody else can \
             do that"
    )]
    Own,
    /// No token can be made.
    #[error("{0}")]
    Token(String),
    /// It was broken off, and may have been made.
    #[error("the change was interrupted; check the list of users to see whether it was applied")]
    Lost,
}

/// The author of a change, for the audit log.
#[derive(Clone, Debug)]
pub struct Author {
    /// Who.
    pub identity: Identity,
    /// From where.
    pub from: Option<IpAddr>,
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
            settings,
            policy: RwLock::default(),
            directory: Mutex::default(),
            store: OnceLock::new(),
            suspended: watch::Sender::default(),
            edited: Notify::new(),
            changing: tokio::sync::Mutex::default(),
            generation: AtomicU64::new(0),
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
        }))
    }

    /// Whether authentication is required.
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

    /// Who a client is that has shown nothing: anonymous, or an unauthenticated client without permissions.
    #[must_use]
    pub fn unauthenticated(&self) -> Login {
        let nobody = || Identity::named("");
        let identity = if self.is_required() { nobody() } else { Identity::ANONYMOUS };
        Login { identity, rate_limit: None }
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
        let (user, found) = match credentials {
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
            Error::Unauthenticated("the credentials are invalid or expired".into())
        })
    }

    /// Lets in a user whose name is proven, by a certificate or an earlier login.
    ///
    /// # Errors
    /// Why not, for the audit log.
    pub fn by_name(&self, user: &str) -> Result<Login, Reason> {
        self.suspension().map_or(Ok(()), Err)?;
        self.policy().log_in(user).map_err(|denied| denied.to_string())
    }

    /// Lets in a user whose password was checked a short time ago; `None` if it must be checked.
    #[must_use]
    pub fn remembered(&self, user: &str, password: &[u8]) -> Option<Login> {
        let policy = self.policy();
        let hash = policy.user(user)?.hash.as_ref()?;
        let known = self.0.passwords.knows(hash, password, Instant::now());
        policy.log_in(user).ok().filter(|_| known)
    }

    /// The error is that of a client that may not even try; the inner one is for the audit log.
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
        let what = "the login queue (limit: 256)";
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
        Err(rate_limit.exceeded("the rate limit of this user"))
    }

    /// Uses up one of the requests that an address may make.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if it has none left; nothing was executed.
    pub fn charge_address(&self, from: Option<IpAddr>) -> Outcome<()> {
        from.and_then(|from| self.address_limit(from)).map_or(Ok(()), |pace| pace.take())
    }

    /// What an address has left of the requests that it may make; `None` if there is no limit.
    #[must_use]
    pub fn address_limit(&self, from: IpAddr) -> Option<AddressLimit> {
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
    fn export_audit_health(&self) {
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

/// Admission of HTTP and gRPC requests.
impl Authenticator {
    /// Makes [`client_of`] return the client behind a trusted proxy.
    pub fn resolve_client<B>(&self, request: &mut Request<B>) {
        let proxies = &self.0.settings.trusted_proxies;
        if let Some(peer) = client_of(request.extensions()).filter(|peer| proxies.contains(*peer)) {
            let client = proxies.client(peer, request.headers());
            request.extensions_mut().insert(ForwardedFor(client));
        }
    }

    /// Lets a request of HTTP or gRPC pass that wants to do `what`, and says on whose behalf it
    /// runs.
    ///
    /// # Errors
    /// [`Error::Unauthenticated`], [`Error::Forbidden`].
    pub async fn admit(
        &self,
        privilege: Privilege,
        what: &str,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Outcome<Identity> {
        if privilege == Privilege::Nothing || !self.is_required() {
            return Ok(self.unauthenticated().identity);
        }
        let from = client_of(extensions);
        // The listener that has verified a certificate says whose it is.
        let certified = extensions.get::<Option<Arc<str>>>().cloned().flatten();
        let credentials = match (Credentials::of_headers(headers), certified) {
            (Credentials::None, Some(user)) => Credentials::Certified(user),
            (credentials, _) => credentials,
        };
        let Login { identity, .. } = self.identify(credentials, from).await?;
        self.authorize(privilege, what, &identity, from)?;
        Ok(identity)
    }

    /// Checks what a known user needs, and records refusals and what administrators do.
    ///
    /// # Errors
    /// [`Error::Forbidden`].
    pub fn authorize(
        &self,
        privilege: Privilege,
        what: &str,
        identity: &Identity,
        from: Option<IpAddr>,
    ) -> Outcome<()> {
        let judged = privilege.check(identity, what);
        match &judged {
            Err(_) => self.refused(identity, from, what),
            Ok(()) if privilege == Privilege::Admin && self.is_required() => {
                self.administered(identity, from, what);
            }
            Ok(()) => {}
        }
        judged
    }
}

/// Bearer tokens, and the cache of verified ones.
impl Authenticator {
    async fn by_token(&self, token: &str, from: Option<IpAddr>) -> Result<Login, Reason> {
        let digest: [u8; 32] = Sha256::digest(token).into();
        let known = self.checked().get(&digest).cloned();
        let now_s = now_s();
        let known = known.filter(|known| known.claims.exp.saturating_add(LEEWAY_S) > now_s);
        let generation = self.generation();
        let claims = match known {
            Some(known) if known.generation == generation => return Ok(known.login),
            Some(known) => known.claims,
            None => Arc::new(self.check(token).await.map_err(|error| error.to_string())?),
        };
        let user = &claims.sub;
        let login = self.policy().log_in_with(&claims).map_err(|denied| match denied {
            Denied::Unknown => {
                format!("{user:?} is not in users_file, and it lacks jwt_roles_claim")
            }
            Denied::Disabled | Denied::Revoked => format!("{user:?}: {denied}"),
        })?;
        if let Some(roles) = &claims.roles
            && Privilege::User.check(&login.identity, "").is_err()
        {
            let reason =
                format!("none of the roles {roles:?} of {user:?} has a grant in users_file");
            self.warn("token grants nothing", from, &reason);
        }
        let mut checked = self.checked();
        if checked.len() >= MAX_CACHED_TOKENS {
            checked.clear();
        }
        checked.insert(digest, VerifiedToken { claims, generation, login: login.clone() });
        Ok(login)
    }

    async fn check(&self, token: &str) -> Result<Claims, TokenError> {
        let mut keys = self.0.keys.subscribe();
        let present = Arc::clone(&keys.borrow_and_update());
        let first = self.0.tokens.check(token, &present);
        if first != Err(TokenError::UnknownKey) || self.0.settings.keys.is_none() {
            return first;
        }
        // The issuer may have a new key.
        self.0.key_wanted.notify_one();
        match tokio::time::timeout(NEW_KEY_TIMEOUT, keys.changed()).await {
            Ok(Ok(())) => self.0.tokens.check(token, &Arc::clone(&keys.borrow())),
            _ => first,
        }
    }

    /// Tells the operator what the client is not told.
    fn warn(&self, what: &str, from: Option<IpAddr>, reason: &str) {
        if self.0.warnings.take(self.0.started.elapsed(), 1, 0) {
            tracing::warn!(client = from.map(tracing::field::display), "{what}: {reason}");
        }
    }

    fn checked(&self) -> MutexGuard<'_, HashMap<[u8; 32], VerifiedToken>> {
        self.0.checked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Hot reload of users and keys. An invalid file is logged, and its previous contents stay in effect.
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

    fn load_users(&self) -> Result<(), String> {
        let mut directory = self.directory();
        let before = directory.effective().entries().clone();
        self.refresh(&mut directory, &before)
    }

    /// Reads the users file, and puts the result of merging it in force.
    fn refresh(&self, directory: &mut Directory, before: &Entries) -> Result<(), String> {
        let read = self.0.settings.users_file.as_ref().map_or(Ok(false), |path| {
            let read = directory.read_file(path);
            if read == Ok(true) {
                self.record("users_changed", None, None, format!("{} was read", path.display()));
            }
            read.map_err(|why| format!("users_file, {}: {why}", path.display()))
        });
        directory.merge(now_s().saturating_sub(LEEWAY_S));
        let entries = directory.effective().entries();
        if entries != before || self.generation() == 0 {
            let policy = Policy::parse(&entries.text());
            assert!(policy.is_ok(), "a merge of valid users is valid");
            *self.0.policy.write().unwrap_or_else(PoisonError::into_inner) =
                Arc::new(policy.unwrap_or_default());
            self.0.generation.fetch_add(1, Ordering::AcqRel);
        }
        if directory.pending().is_some() {
            self.0.edited.notify_one();
        }
        if read? {
            warn_of_overridden(directory);
        }
        Ok(())
    }

    fn directory(&self) -> MutexGuard<'_, Directory> {
        self.0.directory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A fingerprint of the users in force: nodes with equal ones have the same users.
    #[must_use]
    pub fn users_digest(&self) -> String {
        let digest = Sha256::digest(self.directory().effective().entries().text());
        digest.iter().take(4).map(|byte| format!("{byte:02x}")).collect()
    }

    fn put_keys(&self, keys: KeySet) {
        self.record("keys_changed", None, None, format!("{keys:?}"));
        // A token of a key that is gone is checked again.
        self.checked().clear();
        self.0.keys.send_replace(Arc::new(keys));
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

/// Replication of users.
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

    async fn await_users(&self) -> Outcome<()> {
        let mut suspended = self.0.suspended.subscribe();
        let brief = suspended.wait_for(|state| state.as_ref().is_none_or(|state| state.brief));
        if tokio::time::timeout(NO_CLUSTER_TIMEOUT, brief).await.is_ok() {
            let _ = tokio::time::timeout(LOAD_TIMEOUT, self.resumed()).await;
        }
        self.suspension().map_or(Ok(()), |reason| Err(Error::NotServing(reason.into())))
    }

    /// Puts a version of the cluster's users in force, unless a newer one is.
    ///
    /// # Errors
    /// [`Error::NotServing`] if it cannot be decoded.
    pub fn adopt(&self, snapshot: AccessSnapshot) -> Outcome<()> {
        let mut directory = self.directory();
        let (version, before) = (snapshot.version, directory.effective().entries().clone());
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
    async fn publish(&self) -> Outcome<()> {
        let (base, new) = {
            let directory = self.directory();
            let Some(pending) = directory.pending() else { return Ok(()) };
            (directory.snapshot().clone(), pending.encode()?)
        };
        self.commit(base, new).await.map(drop)
    }

    /// Returns whether `new` has replaced `base`.
    async fn commit(&self, base: AccessSnapshot, new: Bytes) -> Outcome<bool> {
        let snapshot = match self.0.store.get() {
            Some(store) => store.compare_and_set(base.value, new.clone()).await?,
            None => AccessSnapshot { version: base.version + 1, value: new.clone(), ..base },
        };
        let committed = snapshot.value == new;
        self.adopt(snapshot)?;
        Ok(committed)
    }
}

/// User management. It needs every permission, since its callers could grant themselves any.
impl Authenticator {
    /// This node's users file, if it has one.
    ///
    /// # Errors
    /// [`UsersError::NoUsers`] if authentication is off.
    pub fn users_file(&self) -> Result<Option<&Path>, UsersError> {
        let file = self.0.settings.users_file.as_deref();
        self.is_required().then_some(file).ok_or(UsersError::NoUsers)
    }

    /// Whether tokens are accepted at all.
    #[must_use]
    pub fn takes_tokens(&self) -> bool {
        self.0.tokens.can_issue() || self.0.settings.keys.is_some()
    }

    /// Whether this node can issue tokens.
    #[must_use]
    pub fn issues_tokens(&self) -> bool {
        self.0.tokens.can_issue()
    }

    /// Hashes a new password off the async threads, within the limit that logins have.
    ///
    /// # Errors
    /// [`UsersError::Password`].
    pub async fn hash(&self, password: String) -> Result<Hash, UsersError> {
        self.users_file()?;
        let permit = Arc::clone(&self.0.hashing).acquire_owned().await;
        let hashed = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            Hash::of(password.as_bytes())
        });
        Ok(hashed.await.map_err(|_| UsersError::Lost)??)
    }

    /// Commits a change of the cluster's users, then repeats it in this node's file if possible. `what`
    /// goes to the audit log. Authors cannot remove their own permission to do this.
    ///
    /// # Errors
    /// [`UsersError`]; nothing has changed unless it says that the outcome is unknown.
    pub async fn change_users(
        &self,
        author: Author,
        what: String,
        change: impl Fn(&mut Editor) -> Result<(), EditError> + Send + Sync + 'static,
    ) -> Result<(), UsersError> {
        self.users_file()?;
        let this = self.clone();
        // In a task, so that the change is audited even if the client has gone.
        let changed = tokio::spawn(async move {
            // Without a quorum, requests fail here side by side instead of queueing for the lock.
            if let Some(store) = this.0.store.get() {
                this.adopt(store.read().await.map_err(|error| error.for_read())?)?;
            }
            let _turn = this.0.changing.lock().await;
            let own = author.identity.user().unwrap_or_default();
            let audit =
                |what| this.record("users_changed", Some(own.to_owned()), author.from, what);
            if let Err(error) = this.commit_change(own, &change).await {
                if matches!(&error, UsersError::Commit(why) if why.executed() == Executed::Unknown)
                {
                    audit(format!("outcome unknown: {what}"));
                }
                return Err(error);
            }
            audit(what);
            this.repeat_in_file(change).await;
            Ok(())
        });
        changed.await.unwrap_or(Err(UsersError::Lost))
    }

    async fn commit_change(
        &self,
        author: &str,
        change: &impl Fn(&mut Editor) -> Result<(), EditError>,
    ) -> Result<(), UsersError> {
        // An edit of the file that has not been polled yet comes first.
        let _ = self.load_users();
        for _ in 0..CHANGE_ATTEMPTS {
            let (base, mut access) = {
                let directory = self.directory();
                (directory.snapshot().clone(), directory.effective().clone())
            };
            let mut editor =
                Editor::in_memory(Path::new("the cluster's users"), &access.entries().text())?;
            let may_before = may_change_users(&editor.policy()?, author);
            change(&mut editor)?;
            access.replace(editor.entries().map_err(|fault| Error::invalid(fault.why))?, None);
            if may_before && !may_change_users(&editor.policy()?, author) {
                return Err(UsersError::Own);
            }
            if self.commit(base, access.encode()?).await? {
                return Ok(());
            }
        }
        Err(Error::Overloaded { what: "the queue of user changes", executed: Executed::No }.into())
    }

    /// Lets `kvorum user` see a committed change. The file may be read-only or lack the user.
    async fn repeat_in_file(
        &self,
        change: impl Fn(&mut Editor) -> Result<(), EditError> + Send + 'static,
    ) {
        let Some(path) = self.0.settings.users_file.clone().filter(|path| path.exists()) else {
            return;
        };
        let written = tokio::task::spawn_blocking(move || {
            let mut editor = Editor::open(&path)?;
            change(&mut editor)?;
            editor.save()
        });
        if let Ok(Err(error)) = written.await {
            tracing::info!(
                "the change of users is replicated, but not written to users_file: {error}"
            );
        } else if self.load_users().is_ok() {
            // Before the reply, or this edit could override the client's next change through another
            // node. `publish_edits` reports a failure.
            while self.directory().pending().is_some() && self.publish().await.is_ok() {}
        }
    }

    /// Makes a token with the permissions of a user.
    ///
    /// # Errors
    /// [`UsersError`].
    pub fn issue_token(
        &self,
        author: &Author,
        user: &str,
        ttl: Duration,
    ) -> Result<(String, Claims), UsersError> {
        self.users_file()?;
        self.policy().log_in(user)?;
        let (token, claims) = self.0.tokens.issue(user, ttl).map_err(UsersError::Token)?;
        let id = claims.jti.as_deref().unwrap_or_default();
        let what = format!("token {id} was issued for user {user}");
        let by = author.identity.user().map(str::to_owned);
        self.record("users_changed", by, author.from, what);
        Ok((token, claims))
    }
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

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn may_change_users(policy: &Policy, name: &str) -> bool {
    policy.log_in(name).is_ok_and(|login| Privilege::Everything.check(&login.identity, "").is_ok())
}

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used)]
pub mod testing;
#[cfg(test)]
mod tests;
