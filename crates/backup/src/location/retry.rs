//! Retries of S3 requests, which are all idempotent.
//!
//! The S3 client retries by count, for a few seconds, and not after every transient error.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable};
use object_store::client::HttpError;
use tokio::time::{Instant, timeout};

use super::responses::{Busy, error_text};

/// No attempt begins later than this after the first.
const RETRY_PERIOD: Duration = Duration::from_secs(300);
/// It doubles after each timeout, so that a large file passes a slow link.
const FIRST_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(250))
    .with_max_delay(Duration::from_secs(4))
    .without_max_times();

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
    let limit = Cell::new(FIRST_TIMEOUT);
    let attempt = || async {
        timeout(limit.get(), request()).await.unwrap_or_else(|_| {
            limit.set(2 * limit.get());
            Err(Failure::timeout())
        })
    };
    let mut note = Some(note);
    let retries = attempt
        .retry(BACKOFF)
        .when(|failure| failure.kind != Kind::Permanent && Instant::now() < deadline)
        .notify(|Failure { message, .. }, _| {
            if let Some(note) = note.take() {
                note(&format!("{message}; retrying for {} minutes", RETRY_PERIOD.as_secs() / 60));
            }
        });
    retries.await.map_err(|failure| io::Error::other(failure.message))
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
    fn from(error: object_store::Error) -> Failure {
        let causes =
            || std::iter::successors(std::error::Error::source(&error), |cause| (*cause).source());
        let kind = if causes().any(|cause| cause.is::<Busy>()) {
            Kind::Busy
        } else if causes().any(|cause| cause.is::<HttpError>()) {
            Kind::Transport
        } else {
            Kind::Permanent
        };
        let text = error.to_string();
        let root = || format!("{:.300}", causes().last().map_or(text.clone(), ToString::to_string));
        Failure { kind, message: error_text(&text).unwrap_or_else(root) }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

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
