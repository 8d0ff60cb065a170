//! Fixtures for tests that need users, in this crate and in the front ends.

use std::path::PathBuf;

use http::Uri;

use super::{Authenticator, Settings};
use crate::jwks::fetch;
use crate::tokens::Tokens;

/// The secret of tokens in tests.
pub const SECRET: &[u8] = b"a secret that is long enough for HS256";

/// Every user has the password "password"; its hash is cheap. `admin` may do everything, `nobody`
/// nothing, `operator` everything but data, `elsewhere` everything with keys of another keyspace or another beginning.
const USERS: &str = r#"
[users.admin]
password = "HASH"
roles = ["admin"]
[users.nobody]
password = "HASH"
[users.elsewhere]
password = "HASH"
roles = ["elsewhere"]
[users.ann]
password = "HASH"
roles = ["ann"]
[users.both]
password = "HASH"
roles = ["ann", "elsewhere"]
connections = 1
[users.operator]
password = "HASH"
roles = ["operator"]
[users.slow]
password = "HASH"
roles = ["admin"]
operations_per_second = 1
[roles.elsewhere]
grants = [
    { keyspaces = "other", verbs = ["read", "write", "delete", "scan", "txn"] },
    { keyspaces = "*", prefix = "other:", verbs = ["read", "write", "delete", "scan", "txn"] },
]
[roles.ann]
grants = [{ keyspaces = "*", prefix = "ann:", verbs = ["read", "write", "delete", "scan", "txn"] }]
"#;
const HASH: &str =
    "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4";

/// Users whose file can be changed.
pub struct World {
    /// Requires a login by one of the test users.
    pub authenticator: Authenticator,
    directory: tempfile::TempDir,
}

impl World {
    /// Writes the users file to a temporary directory.
    #[allow(clippy::new_without_default, reason = "it creates files")]
    pub fn new() -> World {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users.toml");
        std::fs::write(&path, USERS.replace("HASH", HASH)).unwrap();
        let audit_log = directory.path().join("audit.log");
        let settings = Settings {
            logins: super::Logins::Required,
            users_file: Some(path.as_path().into()),
            keys: None,
            tls: None,
            audit_log: Some(audit_log.as_path().into()),
            ..Settings::default()
        };
        let tokens = Tokens::new(Some(SECRET), "kvorum", "shop");
        World { authenticator: Authenticator::start(settings, tokens).unwrap(), directory }
    }

    /// The users file.
    pub fn file(&self) -> PathBuf {
        self.directory.path().join("users.toml")
    }

    /// What has been recorded, once the record is closed.
    pub fn record(self) -> String {
        let World { authenticator, directory } = self;
        drop(authenticator);
        std::fs::read_to_string(directory.path().join("audit.log")).unwrap()
    }
}

/// The value of a header that shows a user with a password.
pub fn basic(user: &str, password: &str) -> String {
    use base64::Engine;
    let pair = format!("{user}:{password}");
    format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair))
}

/// Runs the reload task until it has fetched a key set, and returns that set's `Debug` output.
pub async fn first_keys(authenticator: Authenticator) -> String {
    let mut keys = authenticator.0.keys.subscribe();
    let followed = tokio::spawn(authenticator.follow());
    keys.changed().await.unwrap();
    followed.abort();
    format!("{:?}", keys.borrow())
}

/// The error of fetching keys with the authenticator's TLS settings.
pub async fn fetch_error(authenticator: &Authenticator, uri: &Uri) -> String {
    fetch(uri, authenticator.0.settings.tls.as_ref()).await.unwrap_err()
}
