//! Retries of failed exports, by the OTLP specification ("Failures", "OTLP/gRPC Throttling").

use std::error::Error;
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable};
use tokio::time::Instant;
use tonic::{Code, Status};
use tonic_types::StatusExt;

const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// No attempt begins later than this after the first.
const MAX_ELAPSED: Duration = Duration::from_secs(300);

/// Runs `attempt` until it succeeds, fails for good or runs out of time. `retrying` sees each error
/// that is followed by another attempt.
pub async fn with_backoff<T, F: Future<Output = Result<T, Status>>>(
    attempt: impl FnMut() -> F,
    mut retrying: impl FnMut(&Status),
) -> Result<T, Status> {
    let begun = Instant::now();
    // Jitter adds up to as much again, so that nodes do not retry in step.
    let backoff = ExponentialBuilder::new()
        .with_min_delay(Duration::from_millis(500))
        .with_max_delay(MAX_BACKOFF / 2)
        .with_jitter()
        .without_max_times();
    let throttled = |error: &Status, delay: Option<Duration>| {
        let throttle = error.get_details_retry_info().and_then(|info| info.retry_delay);
        delay.max(throttle).filter(|delay| begun.elapsed().saturating_add(*delay) <= MAX_ELAPSED)
    };
    let retries = attempt.retry(backoff).when(is_retryable).adjust(throttled);
    retries.notify(|error, _| retrying(error)).await
}

fn is_retryable(error: &Status) -> bool {
    match error.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        Code::ResourceExhausted => error.get_details_retry_info().is_some(),
        // tonic reports a broken connection under various codes. A status from the collector has no source.
        _ => error.source().is_some(),
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use tonic_types::ErrorDetails;

    use super::*;

    /// Whether an export gets through to a collector that fails so often, and the virtual time it takes.
    async fn export(error: Status, failures: usize) -> (bool, Duration) {
        let begun = Instant::now();
        let mut errors = std::iter::repeat_n(error, failures);
        let result = with_backoff(|| ready(errors.next().map_or(Ok(()), Err)), |_| {}).await;
        (result.is_ok(), begun.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn only_otlp_retryable_codes_and_resets_are_retried() {
        for code in 1..=16 {
            let (sent, _) = export(Status::new(code.into(), ""), 3).await;
            assert_eq!(sent, [1, 4, 10, 11, 14, 15].contains(&code), "{code}");
        }
        let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert!(export(Status::from_error(reset.into()), 3).await.0);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_back_off_obey_the_collector_and_end() {
        let delay = Duration::from_secs(40);
        let details = ErrorDetails::with_retry_info(Some(delay));
        let throttled = Status::with_error_details(Code::ResourceExhausted, "", details);
        assert_eq!(export(throttled, 2).await, (true, 2 * delay));
        let (sent, took) = export(Status::unavailable(""), 40).await;
        assert!(!sent && took > MAX_ELAPSED - MAX_BACKOFF, "{took:?}");
    }
}
