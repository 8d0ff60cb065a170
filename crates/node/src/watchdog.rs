//! Ends the wait of gRPC and REST calls for a shard thread that is stuck, for example on its disk.
//!
//! The shard enforces deadlines itself, and extends them while a request makes progress. But these calls
//! have their own threads, which would go on answering the client's keep-alive.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_core::{Error, Executed, Outcome};
use tokio::time::Instant;

/// An idle shard takes several turns a second.
const STUCK_AFTER: Duration = Duration::from_secs(3);
/// The deadline of a call that has none of its own.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);

/// Counts the turns of the shard loop.
#[derive(Default)]
pub(crate) struct Watchdog(AtomicU64);

impl Watchdog {
    pub(crate) fn feed(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// As [`Watchdog::guard`], for a call to the controller.
    pub(crate) async fn guard_control<T>(
        &self,
        executed: Executed,
        call: impl Future<Output = Outcome<T>>,
    ) -> Outcome<T> {
        let start = Instant::now();
        let answer = self.guard(call, || start.elapsed() >= CONTROL_TIMEOUT).await;
        answer.unwrap_or(Err(Error::CoordinatorLost { executed }))
    }

    /// Waits for an answer, or until the shard is stuck and the call `is_overdue`.
    pub(crate) async fn guard<T>(
        &self,
        answer: impl Future<Output = T>,
        is_overdue: impl Fn() -> bool,
    ) -> Option<T> {
        let mut answer = pin!(answer);
        loop {
            let turns = self.0.load(Ordering::Relaxed);
            if let Ok(answer) = tokio::time::timeout(STUCK_AFTER, &mut answer).await {
                return Some(answer);
            }
            if self.0.load(Ordering::Relaxed) == turns && is_overdue() {
                return None;
            }
        }
    }
}
