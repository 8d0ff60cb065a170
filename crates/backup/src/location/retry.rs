//! Retries of S3 requests, which are all idempotent.
//!
//! The S3 client retries by count, for a few seconds, and not after every transient error.

use std::io;
use std::time::Duration;

use object_store::client::HttpError;
use tokio::time::{Instant, sleep, timeout};

/// No attempt begins later than this after the first.
const RETRY_PERIOD: Duration = Duration::from_secs(300);
/// It doubles after each timeout, so that a large file passes a slow link.
const FIRST_TIMEOUT: Duration = Duration::from_secs(30);
const FIRST_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(4);

/// Why an attempt failed.
pub(super) struct Failure {
    kind: Kind,
    message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The server is overloaded or has an internal error.
    Busy,
    /// There was no complete response.
    Transport,
    Permanent,
}

/// Repeats a request until it succeeds, fails permanently, or the retry period ends. `note` is called
/// before the first retry.
pub(super) async fn retry<T>(
    request: impl AsyncFn() -> Result<T, Failure>,
    note: impl Fn(&str),
) -> io::Result<T> {
    let deadline = Instant::now() + RETRY_PERIOD;
    let mut limit = FIRST_TIMEOUT;
    let mut backoff = FIRST_BACKOFF;
    loop {
        let Failure { kind, message } = match timeout(limit, request()).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(failure)) => failure,
            Err(_) => {
                limit *= 2;
                Failure::timeout()
            }
        };
        if kind == Kind::Permanent || Instant::now() >= deadline {
            return Err(io::Error::other(message));
        }
        if backoff == FIRST_BACKOFF {
            note(&format!("{message}; retrying for {} minutes", RETRY_PERIOD.as_secs() / 60));
        }
        sleep(backoff).await;
        backoff = MAX_BACKOFF.min(backoff * 2);
    }
}

impl Failure {
    pub(super) fn timeout() -> Failure {
        Failure { kind: Kind::Transport, message: "timed out".to_owned() }
    }

    /// For the first request: a server that has never responded is probably a wrong address.
    pub(super) fn permanent_unless_busy(self) -> Failure {
        if self.kind == Kind::Busy { self } else { Failure { kind: Kind::Permanent, ..self } }
    }
}

impl From<object_store::Error> for Failure {
    /// The client has the status and the body of a response only in the text of its error.
    fn from(error: object_store::Error) -> Failure {
        let text = error.to_string();
        let element = |name: &str| {
            let (_, rest) = text.split_once(&format!("<{name}>"))?;
            Some(rest.split_once('<')?.0)
        };
        let causes =
            || std::iter::successors(std::error::Error::source(&error), |cause| (*cause).source());
        let status = text.split_once("status code: ").and_then(|(_, rest)| rest.get(..3));
        let kind = match (status.and_then(|digits| digits.parse::<u16>().ok()), element("Code")) {
            (Some(408 | 429 | 500 | 502..), _) | (_, Some("RequestTimeout")) => Kind::Busy,
            _ if causes().any(|cause| cause.is::<HttpError>()) => Kind::Transport,
            _ => Kind::Permanent,
        };
        let message = match (element("Code"), element("Message")) {
            (Some(code), Some(message)) => format!("{message:.300} ({code:.60})"),
            _ => {
                format!(
                    "{:.300}",
                    causes().last().map_or_else(|| text.clone(), ToString::to_string)
                )
            }
        };
        Failure { kind, message }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Whether a request succeeds that fails in this way for so many seconds, and the number of notes.
    async fn outlasts(kind: Kind, seconds: u64) -> (bool, u32) {
        let end = Instant::now() + Duration::from_secs(seconds);
        let notes = Cell::new(0);
        let request = async || {
            let failure = Failure { kind, message: String::new() };
            if Instant::now() < end { Err(failure) } else { Ok(()) }
        };
        let outcome = retry(request, |_| notes.set(notes.get() + 1)).await;
        (outcome.is_ok(), notes.get())
    }

    #[tokio::test(start_paused = true)]
    async fn transient_errors_are_retried_for_five_minutes() {
        assert_eq!(outlasts(Kind::Busy, 299).await, (true, 1));
        assert_eq!(outlasts(Kind::Transport, 299).await, (true, 1));
        assert_eq!(outlasts(Kind::Busy, 310).await, (false, 1));
        assert_eq!(outlasts(Kind::Permanent, 1).await, (false, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_transfer_succeeds_and_hung_one_fails() {
        for (seconds, succeeds) in [(200, true), (3600, false)] {
            let request = async || {
                sleep(Duration::from_secs(seconds)).await;
                Ok(())
            };
            assert_eq!(retry(request, |_| ()).await.is_ok(), succeeds);
        }
    }
}
