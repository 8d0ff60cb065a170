//! Reauthentication of long-lived streams.

use std::time::Duration;

use kvorum_auth::{Authenticator, Credentials};
use kvorum_core::{Identity, Outcome};
use tokio::time::Instant;

/// How often a busy stream checks that its token has not expired.
const TOKEN_INTERVAL: Duration = Duration::from_secs(1);

/// The credentials with which a stream was opened.
#[derive(Debug)]
pub struct StreamLogin {
    credentials: Credentials,
    /// The policy generation and time of the last check.
    checked: Option<(u64, Instant)>,
}

impl StreamLogin {
    pub const fn new(credentials: Credentials) -> StreamLogin {
        StreamLogin { credentials, checked: None }
    }

    /// Authenticates again if users have changed or a token may have expired; `None` otherwise.
    pub async fn renew(&mut self, authenticator: &Authenticator) -> Outcome<Option<Identity>> {
        let current = authenticator.generation();
        let expires = matches!(self.credentials, Credentials::Bearer(_));
        let holds = |(generation, at): (u64, Instant)| {
            generation == current && !(expires && at.elapsed() >= TOKEN_INTERVAL)
        };
        if !authenticator.is_required() || self.checked.is_some_and(holds) {
            return Ok(None);
        }
        let identity = authenticator.identify(self.credentials.clone(), None).await?.identity;
        self.checked = Some((current, Instant::now()));
        Ok(Some(identity))
    }
}
