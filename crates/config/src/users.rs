//! Settings of authentication, the audit log and client limits.

use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use kvorum_auth::{
    Authenticator, ClaimNames, KeySource, Logins, MIN_SECRET_BYTES, Tokens, TrustedProxies,
};
use kvorum_core::text;

use crate::{Config, ConfigError, Setting, parse};

/// Authentication settings.
#[derive(Clone, Debug)]
pub struct Users {
    logins: Logins,
    file: Option<PathBuf>,
    max_staleness: Duration,
    secret: Option<TokenSecret>,
    secret_file: Option<PathBuf>,
    keys: Option<KeySource>,
    issuer: String,
    audience: Option<String>,
    claims: ClaimNames,
    trusted_proxies: TrustedProxies,
    audit_log: Option<PathBuf>,
    pub(crate) json_port: Option<u16>,
    per_address: Option<usize>,
    requests_per_address: u64,
    cors_origin: Option<HeaderValue>,
}

/// The HS256 secret. `Debug` redacts it.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenSecret(Arc<[u8]>);

impl fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenSecret(hidden)")
    }
}

impl TokenSecret {
    /// The secret in a text, without white space around it.
    pub fn new(text: &str) -> Result<TokenSecret, String> {
        match text.trim() {
            "" | text::BOM => Err("the secret is empty".to_owned()),
            secret => Ok(TokenSecret(secret.as_bytes().into())),
        }
    }

    /// The bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl Default for Users {
    fn default() -> Users {
        Users {
            logins: Logins::Off,
            file: None,
            max_staleness: Duration::from_secs(30),
            secret: None,
            secret_file: None,
            keys: None,
            issuer: "kvorum".to_owned(),
            audience: None,
            claims: ClaimNames::default(),
            trusted_proxies: TrustedProxies::default(),
            audit_log: None,
            json_port: None,
            per_address: None,
            requests_per_address: 0,
            cors_origin: None,
        }
    }
}

impl Users {
    /// Whether authentication is required.
    pub const fn are_required(&self) -> bool {
        matches!(self.logins, Logins::Required)
    }

    /// The port of the JSON interface of distributed-key-value-store, and the secret of its tokens.
    pub fn json(&self) -> Option<(u16, TokenSecret)> {
        self.json_port.zip(self.secret.clone())
    }

    /// How many of so many connections of a port an address may have; 0 for no limit.
    pub fn per_address(&self, of: usize) -> usize {
        // Whoever takes them all would keep out everybody, those who ask whether the node lives included.
        self.per_address.unwrap_or((of * 3 / 4).max(1))
    }

    /// The origin whose pages may use the gateway of a3.store; `*` for all.
    pub const fn cors_origin(&self) -> Option<&HeaderValue> {
        self.cors_origin.as_ref()
    }

    /// Checks what no setting can tell alone.
    pub(crate) fn check(&self, receives_users: bool) -> Result<(), ConfigError> {
        let wrong = |text: String| Err(ConfigError::together(text));
        let length = self.secret.as_ref().map_or(MIN_SECRET_BYTES, |secret| secret.0.len());
        if length < MIN_SECRET_BYTES && self.json_port.is_none() {
            return wrong(format!(
                "jwt_secret has {length} bytes; at least {MIN_SECRET_BYTES} are needed (openssl rand \
                 -hex 32 makes one)"
            ));
        }
        if self.json_port.is_some() && self.secret.is_none() {
            return wrong("legacy_json_port needs jwt_secret, which signs its tokens".to_owned());
        }
        if self.are_required() && self.cors_origin.as_ref().is_some_and(|origin| origin == "*") {
            return wrong(
                "cors_origin is *, so any page could act for whoever is logged in: name the origin, \
                 or turn auth off"
                    .to_owned(),
            );
        }
        if self.are_required()
            && !receives_users
            && self.file.is_none()
            && self.secret.is_none()
            && self.keys.is_none()
        {
            return wrong(
                "auth is required, but nobody could log in: set users_file (`kvorum user add` \
                 makes one), jwt_secret or jwt_keys"
                    .to_owned(),
            );
        }
        Ok(())
    }
}

impl Config {
    /// The settings about users.
    pub const fn users(&self) -> &Users {
        &self.users
    }

    /// Turns the audit log off and returns its path.
    pub const fn take_audit_log(&mut self) -> Option<PathBuf> {
        self.users.audit_log.take()
    }

    /// Who knows the users, as configured.
    ///
    /// # Errors
    /// What is wrong with a file, in a sentence.
    pub fn authenticator(&self) -> Result<Authenticator, String> {
        let Users { logins, file, secret, keys, issuer, audience, audit_log, .. } = &self.users;
        let requests = self.users.requests_per_address;
        let secret = secret.as_ref().map(TokenSecret::bytes);
        if secret.is_some_and(|secret| secret.len() < MIN_SECRET_BYTES) {
            tracing::warn!(
                "jwt_secret is shorter than {MIN_SECRET_BYTES} bytes and may be guessed: its tokens \
                 are accepted only on legacy_json_port"
            );
        }
        let tokens = Tokens::new(secret, issuer, audience.as_ref().unwrap_or(&self.cluster))
            .with_claim_names(self.users.claims.clone());
        let tls = match keys {
            Some(KeySource::Server(server)) => self.tls_to(server, "http/1.1")?,
            _ => None,
        };
        let settings = kvorum_auth::Settings {
            logins: *logins,
            users_file: file.as_deref().map(Arc::from),
            keys: keys.clone(),
            tls,
            audit_log: audit_log.as_deref().map(Arc::from),
            requests_per_address: (requests > 0).then_some(requests),
            trusted_proxies: self.users.trusted_proxies.clone(),
            max_staleness: Some(self.users.max_staleness).filter(|span| !span.is_zero()),
        };
        Authenticator::start(settings, tokens)
    }
}

fn key_source(text: &str) -> Result<KeySource, String> {
    if text.starts_with("http://") || text.starts_with("https://") {
        return parse::server(text).map(KeySource::Server);
    }
    parse::path(text).map(|path| KeySource::File(path.as_path().into()))
}

/// An origin as browsers write it (RFC 6454, section 6.2), or all of them.
fn origin(text: &str) -> Result<HeaderValue, String> {
    let host = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
    let is_origin = |host: &str| !host.is_empty() && !host.contains(['/', '@', '*', ' ', ',']);
    let known = text == "*" || host.is_some_and(is_origin);
    let value = HeaderValue::from_str(text).ok().filter(|_| known);
    value.ok_or_else(|| "an origin is http://host:port, without a path, or *".to_owned())
}

fn shown(path: Option<&Path>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}

/// The names of the modes of authentication.
const MODES: [(&str, Logins); 3] =
    [("off", Logins::Off), ("required", Logins::Required), ("disabled", Logins::Disabled)];

/// The settings, in documentation order.
pub(crate) static SETTINGS: [Setting; 17] = [
    Setting {
        name: "auth",
        compat: &[],
        help: "Client authentication: `off`, or `required` for everything except health checks. \
               Once a member requires it, no node starts with `off`. To turn it off again, \
               restart every member with `disabled`, and then with `off`.",
        default: "off",
        switch: false,
        apply: |config, text| {
            parse::choice(text, &MODES).map(|logins| config.users.logins = logins)
        },
        show: |config| parse::name_of(&config.users.logins, &MODES),
    },
    Setting {
        name: "users_file",
        compat: &[],
        help: "The file with the first users and roles, edited by `kvorum user` and `kvorum role`. \
               Edits reach all nodes within a second; an invalid file is logged and ignored. \
               The node never writes it.",
        default: "",
        switch: false,
        apply: |config, text| parse::path(text).map(|path| config.users.file = Some(path)),
        show: |config| shown(config.users.file.as_deref()),
    },
    Setting {
        name: "users_max_staleness",
        compat: &[],
        help: "How long a node that reaches neither the metadata quorum nor a majority of the \
               members goes on accepting the cluster's credentials: at least 5s, or 0 for no limit.",
        default: "30s",
        switch: false,
        apply: |config, text| {
            parse::users_max_staleness(text).map(|span| config.users.max_staleness = span)
        },
        show: |config| crate::duration::format(config.users.max_staleness),
    },
    Setting {
        name: "jwt_secret",
        compat: &[],
        help: "The HS256 secret for tokens, at least 32 bytes. It has no flag, \
               which other processes could read.",
        default: "",
        switch: false,
        apply: |config, text| {
            TokenSecret::new(text).map(|secret| config.users.secret = Some(secret))
        },
        show: |config| match (&config.users.secret, &config.users.secret_file) {
            (Some(_), None) => "(set)".to_owned(),
            _ => String::new(),
        },
    },
    Setting {
        name: "jwt_secret_file",
        compat: &[],
        help: "A file that contains `jwt_secret`. Surrounding whitespace is ignored.",
        default: "",
        switch: false,
        apply: |config, text| {
            let path = parse::path(text)?;
            let read = File::open(&path).and_then(text::read_with_bom);
            let secret = read.map_err(|why| format!("it cannot be read: {why}"))?;
            if config.users.secret.is_some() {
                return Err("jwt_secret is set as well".to_owned());
            }
            config.users.secret = Some(TokenSecret::new(&secret)?);
            config.users.secret_file = Some(path);
            Ok(())
        },
        show: |config| shown(config.users.secret_file.as_deref()),
    },
    Setting {
        name: "jwt_keys",
        compat: &[],
        help: "A JSON Web Key Set for RS256 and ES256 tokens: a file, or an http:// or https:// \
               URL. Reloaded on change, or when a token names an unknown key.",
        default: "",
        switch: false,
        apply: |config, text| key_source(text).map(|source| config.users.keys = Some(source)),
        show: |config| match &config.users.keys {
            Some(KeySource::File(path)) => shown(Some(path)),
            Some(KeySource::Server(uri)) => uri.to_string(),
            None => String::new(),
        },
    },
    Setting {
        name: "jwt_issuer",
        compat: &[],
        help: "The required `iss` claim of tokens.",
        default: "kvorum",
        switch: false,
        apply: |config, text| parse::word_or_address(text).map(|name| config.users.issuer = name),
        show: |config| config.users.issuer.clone(),
    },
    Setting {
        name: "jwt_audience",
        compat: &[],
        help: "The audience that tokens must name. A token for another cluster is refused.",
        default: "the value of cluster",
        switch: false,
        apply: |config, text| {
            parse::word_or_address(text).map(|name| config.users.audience = Some(name))
        },
        show: |config| config.users.audience.clone().unwrap_or_else(|| config.cluster.clone()),
    },
    Setting {
        name: "jwt_user_claim",
        compat: &[],
        help: "The token claim with the user name, such as `email` or `preferred_username`.",
        default: "sub",
        switch: false,
        apply: |config, text| {
            parse::word_or_address(text).map(|name| config.users.claims.user = name)
        },
        show: |config| config.users.claims.user.clone(),
    },
    Setting {
        name: "jwt_roles_claim",
        compat: &[],
        help: "The token claim with the roles. Dots lead into nested claims: `realm_access.roles`.",
        default: "roles",
        switch: false,
        apply: |config, text| {
            parse::word_or_address(text).map(|name| config.users.claims.roles = name)
        },
        show: |config| config.users.claims.roles.clone(),
    },
    Setting {
        name: "jwt_audience_claim",
        compat: &[],
        help: "The token claim that must contain `jwt_audience`, such as `azp` or `client_id`.",
        default: "aud",
        switch: false,
        apply: |config, text| {
            parse::word_or_address(text).map(|name| config.users.claims.audience = name)
        },
        show: |config| config.users.claims.audience.clone(),
    },
    Setting {
        name: "trusted_proxies",
        compat: &[],
        help: "Addresses or CIDR networks of reverse proxies. On the HTTP port, their `X-Forwarded-For` \
               header gives the client address for login throttling, `requests_per_address` and the audit log.",
        default: "",
        switch: false,
        apply: |config, text| text.parse().map(|proxies| config.users.trusted_proxies = proxies),
        show: |config| config.users.trusted_proxies.to_string(),
    },
    Setting {
        name: "audit_log",
        compat: &[],
        help: "The audit log file: failed logins, denied requests, admin actions, and changes to \
               users and keys. `kvorum audit verify` detects tampering.",
        default: "",
        switch: false,
        apply: |config, text| parse::path(text).map(|path| config.users.audit_log = Some(path)),
        show: |config| shown(config.users.audit_log.as_deref()),
    },
    Setting {
        name: "legacy_json_port",
        compat: &[],
        help: "The port of the JSON interface of distributed-key-value-store. Its tokens are \
               signed with `jwt_secret`, which may be short for this port, and need no expiry.",
        default: "",
        switch: false,
        apply: |config, text| parse::port(text).map(|port| config.users.json_port = Some(port)),
        show: |config| config.users.json_port.map(|port| port.to_string()).unwrap_or_default(),
    },
    Setting {
        name: "max_connections_per_address",
        compat: &[],
        help: "The connection limit per address (or IPv6 /64) on each client port; 0 for none. \
               Clients behind a proxy share its address.",
        default: "three quarters of max_connections",
        switch: false,
        apply: |config, text| {
            parse::number(text, 0, 1_000_000).map(|limit| config.users.per_address = Some(limit))
        },
        show: |config| config.users.per_address(config.max_connections).to_string(),
    },
    Setting {
        name: "requests_per_address",
        compat: &[],
        help: "The rate limit per address (or IPv6 /64) on this node, in requests per second with \
               a one-second burst; 0 for none. Counts Redis commands, HTTP requests and gRPC \
               calls, except health checks.",
        default: "0",
        switch: false,
        apply: |config, text| {
            parse::number(text, 0, 1_000_000_000)
                .map(|limit| config.users.requests_per_address = limit)
        },
        show: |config| config.users.requests_per_address.to_string(),
    },
    Setting {
        name: "cors_origin",
        compat: &["CORS_ALLOWED_ORIGIN"],
        help: "The CORS origin allowed on the paths under `/api/`, such as \
               `http://localhost:5173`, or `*` if `auth` is off.",
        default: "",
        switch: false,
        apply: |config, text| origin(text).map(|origin| config.users.cors_origin = Some(origin)),
        show: |config| {
            let origin = config.users.cors_origin.as_ref();
            origin.and_then(|origin| origin.to_str().ok()).unwrap_or_default().to_owned()
        },
    },
];
