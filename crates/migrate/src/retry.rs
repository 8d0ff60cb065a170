//! Retries with exponential backoff, for long enough to outlast a failover or a restart.

use std::time::{Duration, Instant};

use backon::{ExponentialBuilder, RetryableWithContext};

use crate::error::{Error, Result};

const GIVE_UP_AFTER: Duration = Duration::from_secs(40);
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(20))
    .with_max_delay(Duration::from_secs(1))
    .without_max_times();

/// Runs an idempotent request until it succeeds, fails for good, or time is up.
pub(crate) async fn retry<T, R: AsyncFnMut() -> Result<T>>(request: R) -> Result<T> {
    let began = Instant::now();
    let attempt = |mut request: R| async move {
        let result = request().await;
        (request, result)
    };
    let is_retried = |error: &Error| error.is_transient() && began.elapsed() < GIVE_UP_AFTER;
    attempt.retry(BACKOFF).context(request).when(is_retried).await.1
}

/// The results of a batch, or the first error that does not concern just its key.
pub(crate) fn per_key<T>(results: Vec<Result<T, impl Into<Error>>>) -> Result<Vec<Result<T>>> {
    let classify = |result: Result<T>| match result {
        Err(error) if !error.concerns_one_key() => Err(error),
        result => Ok(result),
    };
    results.into_iter().map(|result| classify(result.map_err(Into::into))).collect()
}
