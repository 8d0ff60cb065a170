//! Retries with exponential backoff, for long enough to outlast a failover or a restart.

use std::time::{Duration, Instant};

use crate::error::{Error, Result};

const GIVE_UP_AFTER: Duration = Duration::from_secs(40);
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Runs an idempotent request until it succeeds, fails for good, or time is up.
pub(crate) async fn retry<T>(mut request: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    let mut pause = FIRST_PAUSE;
    loop {
        match request().await {
            Err(error) if error.is_transient() && began.elapsed() < GIVE_UP_AFTER => {
                tokio::time::sleep(pause).await;
                pause = LONGEST_PAUSE.min(pause * 2);
            }
            result => return result,
        }
    }
}

/// The results of a batch, or the first error that does not concern just its key.
pub(crate) fn per_key<T>(results: Vec<Result<T, impl Into<Error>>>) -> Result<Vec<Result<T>>> {
    let classify = |result: Result<T>| match result {
        Err(error) if !error.concerns_one_key() => Err(error),
        result => Ok(result),
    };
    results.into_iter().map(|result| classify(result.map_err(Into::into))).collect()
}
